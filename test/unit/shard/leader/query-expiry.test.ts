/** The effect of queries on TTLs while a bulk command blocks the shard. */
import { expect, it, onTestFinished, vi } from "vitest";
import type { ValuePerKey } from "../../../../ts/index.ts";
import { ExpiryScanner } from "../../../../ts/shard/leader/expiry/expiry.ts";
import { BulkOperations } from "../../../../ts/shard/leader/write/bulk-operations.ts";
import { createTestCluster, type TestNode } from "../../../../ts/tools/testing/index.ts";

const MINUTE_MS = 60_000;
const KEYS = Array.from({ length: 100 }, (_, at) => at);

const sessions: ValuePerKey<string, number, "begin" | "pass", null, null, true> = {
  command(_before, _size, _key, what) {
    if (what === "pass") throw new Error("renews nothing");
    return [null, 1, "x".repeat(50_000), 1];
  },
  query: () => [true, 1],
};

async function open() {
  const cluster = await createTestCluster({ nodes: 1, options: { memory: "16 MiB" } });
  onTestFinished(() => cluster.close());
  const [{ kv }] = cluster.nodes as [TestNode];
  const expiry = { after: 30 * MINUTE_MS, since: "use" } as const;
  const keyspace = await kv.openKeyspace("sessions", sessions, null, { maxShards: 1 }, { expiry });
  const whileHeld = async (work: () => Promise<unknown>) => {
    using advance = vi.spyOn(BulkOperations.prototype, "advance").mockReturnValue();
    const swept = keyspace.commandOnAllKeys("pass", { timeout: MINUTE_MS });
    const holding = () =>
      (advance.mock.contexts as BulkOperations[]).find(({ isBlocking: isHolding }) => isHolding);
    const sweeps = await vi.waitUntil(holding, MINUTE_MS);
    await work();
    advance.mockRestore();
    sweeps.advance();
    await swept.catch(({ code }) => expect(code).toBe("COMMAND_FAILED"));
    await keyspace.command(-1, "begin");
  };
  return { cluster, keyspace, whileHeld };
}

it("queries extend TTLs during a bulk command, even for more keys than the cache holds", async () => {
  const { cluster, keyspace, whileHeld } = await open();
  await Promise.all(KEYS.map((key) => keyspace.command(key, "begin")));
  const askAll = async () => {
    for (const key of KEYS) expect(await keyspace.query(key, null)).toBe(true);
  };
  cluster.advanceTime(20 * MINUTE_MS);
  await whileHeld(askAll);
  cluster.advanceTime(20 * MINUTE_MS);
  await askAll();
});

it("a value that a query found expired is deleted before the next bulk command", async () => {
  // Disable the expiry scanner, which would not reach the key in time on a large shard.
  using _ = vi.spyOn(ExpiryScanner.prototype, "start").mockReturnValue();
  const { cluster, keyspace, whileHeld } = await open();
  await keyspace.command(0, "begin");
  cluster.advanceTime(40 * MINUTE_MS);
  await whileHeld(() => keyspace.query(0, null).catch(() => undefined));
  await whileHeld(() => expect(keyspace.query(0, null)).resolves.toBe(undefined));
});
