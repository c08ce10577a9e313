/** Commands on one key that were not awaited take effect in the order of the calls. */
import { expect, it, vi } from "vitest";
import { RetryBatcher } from "../../../../ts/calls/write/retries.ts";
import { RangeTransfer } from "../../../../ts/cluster/resharding/transfer.ts";
import { bypassFastPath } from "../support/fast-path.ts";
import { coreOf } from "../support/internals.ts";
import { sequenceModule } from "../support/modules.ts";
import { openNode, QUICK, scratchDirectory } from "../support/nodes.ts";
import { eventually, sleep } from "../support/waiting.ts";

const KEYS = 60;
const ROUNDS_MIN = 150;
/** The minimum number of splits and merges in a run, however slow the machine is. */
const MOVES_MIN = 3;
const BURST = 20;
/** Caps the calls in flight so that they do not time out on a busy machine. */
const IN_FLIGHT_MAX = 5 * BURST * KEYS;
const many = { maxShards: 8, maxKeysPerShard: 5 };
const few = { maxShards: 8, maxKeysPerShard: 1_000_000 };

for (const place of ["memory", "disk"] as const) {
  it(`commands keep call order per key through splits and merges (${place})`, async () => {
    const dataDir = place === "memory" ? ":memory:" : scratchDirectory();
    const node = await openNode({ ...QUICK, dataDir });
    const keyspace = await node.kv.registerKeyspace("seq", sequenceModule, null, few);
    bypassFastPath(coreOf(node), (number) => (number as number) % 7 === 3);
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
      await Promise.all(calls.splice(0, calls.length - IN_FLIGHT_MAX));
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

it("commands keep call order on keys cached by a new shard before the directory lists it", async () => {
  const node = await openNode();
  const keyspace = await node.kv.registerKeyspace("seq", sequenceModule, null, { maxShards: 2 });
  const keys = Array.from({ length: KEYS }, (_, key) => key);
  const call = (key: number, number: number) => keyspace.command(key, number, { timeout: 60_000 });
  const { handOver } = RangeTransfer.prototype;
  let list: (() => void) | undefined;
  using _ = vi.spyOn(RangeTransfer.prototype, "handOver").mockImplementation(async function (
    this: RangeTransfer,
  ) {
    await handOver.call(this);
    await new Promise<void>((resolve) => {
      list = resolve;
    });
  });
  const split = node.fleet.admin.split("seq_0");
  await eventually("an open shard", () => list !== undefined);
  await Promise.all(keys.map((key) => call(key, 0)));

  // Command 2 waits for command 1 until the routes change, and is in flight when 3 is called.
  using held = vi.spyOn(RetryBatcher.prototype, "flush").mockReturnValue();
  using again = vi.spyOn(RetryBatcher.prototype, "add");
  const calls = keys.flatMap((key) => [call(key, 1).then(() => call(key, 3)), call(key, 2)]);
  await eventually("commands to be retried", () => again.mock.calls.length > 0);
  list?.();
  await split;
  held.mockRestore();
  coreOf(node).client.flush();
  await Promise.all(calls);
  for (const key of keys)
    expect(await keyspace.query(key, "get")).toEqual({ next: 4, firstWrong: null });
});
