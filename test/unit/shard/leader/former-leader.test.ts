/** A deposed leader cannot commit an expiry, so it must not report the value as expired. */
import { afterEach, expect, it, vi } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { ExpiryScanner } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { replicaOf } from "../../../integration/node/support/internals.ts";
import { sleep } from "../../../integration/node/support/waiting.ts";

const brief: ValuePerKey<string, string, string, null, null, string> = {
  command: (_before, _size, _key, text, context) => {
    context.endsAt = context.now + 1;
    return [null, 1, text, 1];
  },
  query: (text) => [text, 1],
};

afterEach(() => void vi.restoreAllMocks());

it.each([
  ["its own callers", "under its lease"],
  ["its own callers", "during a read-index round"],
  ["other nodes", "under its lease"],
  ["other nodes", "during a read-index round"],
])("a leader reports no expiry to %s if it is deposed %s", async (whom, when) => {
  vi.spyOn(ExpiryScanner.prototype, "start").mockReturnValue();
  await using cluster = await createTestCluster({
    start: ({ kv }) => kv.openKeyspace("kv", brief, null, { maxShards: 1 }),
  });
  await cluster.settled();
  // Prevent a real election.
  await cluster.nodes[0]?.kv.setKeyspaceOptions("kv", { electionTimeout: 30_000 });
  await cluster.settled();
  const leader = await cluster.leaderOf("kv_0");
  await leader.kv.command("kv", "key", "text");
  await sleep(5);
  const replica = replicaOf(leader, "kv_0");
  const stepDown = async () => {
    replica.leading = false;
    replica.native?.lead(false, false);
  };
  if (when === "under its lease") {
    await stepDown();
  } else {
    vi.spyOn(replica, "canRead").mockReturnValue(false);
    vi.spyOn(replica, "readable").mockImplementation(stepDown);
  }
  const { kv } =
    whom === "other nodes" ? (cluster.nodes.find((it) => it !== leader) as TestNode) : leader;
  const asked = kv.query("kv", "key", null, { timeout: 200, retry: 0 });
  await expect(asked).rejects.toMatchObject({ code: expect.stringMatching(/NO_LEADER|TIMEOUT/) });
});
