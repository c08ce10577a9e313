/** The time in which a program holds its own event loop is not taken from its calls. */
import { expect, it } from "vitest";
import { startCluster } from "../support/cluster.ts";
import { inPlace } from "../support/placement.ts";

const HASTY = { timeout: 1_000, retry: 0 };
const numbers = {
  command: (_old: unknown, _size: number, _key: string, n: number) => [n, 1, n, 1] as const,
  query: (n: number) => [n, 1] as const,
};

it("commands and queries of all nodes are answered behind it", async () => {
  const { nodes } = await startCluster(3, { electionTimeout: 3_000 });
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.openKeyspace("kv", numbers, null, { maxShards: 1 });
  await inPlace(nodes);
  await nodes[0]!.kv.command("kv", "read", 1);
  const calls = nodes.flatMap(({ kv }) => [
    kv.query("kv", "read", null, HASTY),
    kv.command("kv", "written", 2, HASTY),
  ]);
  await new Promise(setImmediate);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1.2 * HASTY.timeout);
  expect(await Promise.all(calls)).toEqual([1, 2, 1, 2, 1, 2]);
});
