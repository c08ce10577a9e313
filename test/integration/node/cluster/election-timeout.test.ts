/** Overriding `electionTimeout` for a keyspace or group. */
import { expect, it } from "vitest";
import type { RaftKVError } from "../../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";
import { counterModule, registerModule } from "../support/modules.ts";
import { openNode } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const POLICY = { maxShards: 1 };
const LONG = { electionTimeout: 600_000 };
const NODE_DEFAULT = { electionTimeout: 1_000 };
const GROUPS = ["usual_0", "patient_0", "patient"];

it("electionTimeout applies per keyspace or group and can be changed while it has no leader", async () => {
  await using cluster = await createTestCluster({
    start: async ({ kv, fleet }) => {
      await kv.openKeyspace("usual", counterModule, null, POLICY);
      await kv.openKeyspace("patient", counterModule, null, POLICY, LONG);
      await fleet.bindGroupModule("patient", registerModule);
    },
  });
  const nodes = cluster.nodes as [TestNode, TestNode, TestNode];
  const [first, second, third] = nodes;
  await first.fleet.addConsensusGroup("patient", 3, { module: registerModule, ...LONG });
  const name = await third.fleet.nodeName();
  for (const group of GROUPS) await first.fleet.admin.transferLeader(group, name);
  for (const { fleet } of nodes) {
    for (const group of GROUPS) {
      await eventually(
        `the new leader of ${group}`,
        async () => (await fleet.whereisLeader(group)) === name,
      );
    }
  }
  expect(await first.kv.command("patient", "key", "add")).toBe(1);

  await cluster.kill(third);
  expect(await first.kv.command("usual", "key", "add")).toBe(1);
  const once = { retry: 0 };
  const codeOf = (call: Promise<unknown>) => call.catch((error: RaftKVError) => error.code);
  expect(await codeOf(second.kv.query("patient", "key", "get", once))).toBe("NO_LEADER");
  expect(await codeOf(second.fleet.query("patient", "read", once))).toBe("NO_LEADER");

  await first.kv.setKeyspaceOptions("patient", NODE_DEFAULT);
  await first.fleet.setConsensusGroupOptions("patient", NODE_DEFAULT);
  await eventually("a leader of the shard", async () => {
    return (await codeOf(second.kv.query("patient", "key", "get"))) === 1;
  });
  await eventually("a leader of the group", async () => {
    return (await codeOf(second.fleet.command("patient", { write: "text" }))) !== "NO_LEADER";
  });
  const views = await first.fleet.admin.keyspaces();
  const timeouts = views.map(({ name, electionTimeout }) => [name, electionTimeout]);
  expect(timeouts).toEqual([
    ["patient", 1_000],
    ["usual", null],
  ]);
});

it("electionTimeout must be a valid duration no shorter than the node's", async () => {
  const { kv, fleet } = await openNode({ electionTimeout: 2_000 });
  await kv.openKeyspace("kv", counterModule, null, POLICY);
  const module = registerModule;
  await fleet.addConsensusGroup("group", 1, { module });
  for (const electionTimeout of [1_999, 0, 2_000.5, 2 ** 31, Number.NaN, "3000"]) {
    const wrong = { electionTimeout } as { electionTimeout: number };
    for (const call of [
      () => kv.openKeyspace("new", counterModule, null, POLICY, wrong),
      () => kv.setKeyspaceOptions("kv", wrong),
      () => fleet.addConsensusGroup("new", 1, { module, ...wrong }),
      () => fleet.setConsensusGroupOptions("group", wrong),
    ]) {
      await expect(call()).rejects.toMatchObject({
        code: "INVALID_OPTION",
        message: expect.stringContaining("electionTimeout"),
      });
    }
  }
  expect(await kv.listKeyspaces()).toEqual(["kv"]);
});
