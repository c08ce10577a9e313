/** Early snapshots, which keep a node's logs within its replay budget of 32 MiB. */
import { expect, it } from "vitest";
import { letters, MIB, open, write } from "./support/bulk-data.ts";
import { coreOf } from "./support/internals.ts";
import { scratchDirectory } from "./support/nodes.ts";

const IDLE = 15;

it("idle keyspaces give up their share of the budget, so a busy one writes few snapshots", async () => {
  const node = await open(scratchDirectory(), { memory: 1024 * MIB });
  for (let at = 0; at < IDLE; at++) {
    await node.kv.openKeyspace(`idle${at}`, letters, null, { maxShards: 1 });
    await write(node, [0, 2], "a", `idle${at}`);
  }
  for (const letter of "abcdef") await write(node, [0, 16], letter);

  // Alone, the busy keyspace writes three. Within the remaining 2 MiB, it would write about 48.
  const { snapshots } = coreOf(node).engine.statistics();
  expect(snapshots).toBeLessThanOrEqual(IDLE + 8);
  expect(snapshots).toBeGreaterThanOrEqual(IDLE / 2);
});
