/** Commands on one key that were not awaited take effect in the order of the calls. */
import { expect, it } from "vitest";
import { coreOf } from "../support/checksums.ts";
import { sequenceModule } from "../support/modules.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { sendSome } from "../support/sending.ts";
import { sleep } from "../support/waiting.ts";

const KEYS = 60;
const ROUNDS_MIN = 150;
/** Splits and merges that have to fall into a run, however slow the machine is. */
const MOVES_MIN = 3;
const BURST = 20;
/** How many calls are under way at most: a busy machine answers no more than these in time. */
const UNDER_WAY_MAX = 5 * BURST * KEYS;
const many = { maxShards: 8, maxKeysPerShard: 5 };
const few = { maxShards: 8, maxKeysPerShard: 1_000_000 };

for (const place of ["memory", "disk"] as const) {
  it(`keeps call order per key through splits and merges, in ${place}`, async () => {
    const dataDir = place === "memory" ? ":memory:" : scratchDirectory();
    const node = await openNode({ ...QUICK, dataDir });
    const keyspace = await node.kv.registerKeyspace("seq", sequenceModule, null, few);
    sendSome(coreOf(node), (number) => (number as number) % 7 === 3);
    let moves = 0;
    node.kv.events.on("split", () => moves++);
    node.kv.events.on("merge", () => moves++);
    const calls: Promise<number>[] = [];
    const next = new Array<number>(KEYS).fill(0);
    for (let round = 0; round < ROUNDS_MIN || moves < MOVES_MIN; round++) {
      if (round >= ROUNDS_MIN) await Promise.all(calls);
      if (round % 30 === 0) {
        await node.kv.setKeyspacePolicy("seq", round % 60 === 0 ? many : few);
      }
      for (let at = 0; at < BURST; at++) {
        for (let key = 0; key < KEYS; key++) {
          const number = next[key] as number;
          next[key] = number + 1;
          const options = number % 5 === 3 ? { timeout: 5_000 } : undefined;
          calls.push(keyspace.command(`key-${key}`, number, options));
        }
        if (at % 7 === 6) await null;
      }
      await Promise.all(calls.splice(0, calls.length - UNDER_WAY_MAX));
      await sleep(10);
    }
    await Promise.all(calls);
    for (let key = 0; key < KEYS; key++) {
      const { next: count, firstWrong } = (await keyspace.query(`key-${key}`, "get")) ?? {};
      expect(firstWrong, `the first number of key ${key} out of order`).toBeNull();
      expect(count).toBe(next[key]);
    }
  });
}
