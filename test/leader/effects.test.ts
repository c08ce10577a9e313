/** The engine may be ahead of a host that makes the calls of a hook: by its own entries, or those of another leader. */
import { expect, it } from "vitest";
import { encodeValue, Writer, writeKey } from "../../ts/codec/index.ts";
import { Effects } from "../../ts/leader/effects.ts";
import { EFFECTS_WAITING_MAX } from "../../ts/limits.ts";
import type { ShardObserver } from "../../ts/shard/observer.ts";

/** As the engine gives commands on one key, whose argument is the index of their entry. */
function page(indexes: readonly number[], from: number, bytes: number): Buffer {
  const head = Buffer.alloc(32);
  head.writeDoubleLE(indexes.length);
  head.writeDoubleLE(indexes[0] ?? 0, 24);
  const writer = new Writer(16);
  writeKey(writer, "a");
  const part = (it: Uint8Array) => [it.length, ...it];
  const calls = indexes
    .slice(from, from + bytes)
    .flatMap((index) => [index, ...part(writer.copy()), ...part(encodeValue(index)), 0, 0, 0]);
  return Buffer.concat([head, Buffer.from(calls)]);
}

it("passes none by where another leader has noted the first ones as done", async () => {
  let untold = [1, 2];
  const called: unknown[] = [];
  let goOn = (): void => undefined;
  const stillStanding = new Promise<void>((resolve) => {
    goOn = resolve;
  });
  const effect: ShardObserver["effect"] = ({ argument }) => {
    called.push(argument);
    return stillStanding;
  };
  const told = {
    hookedUpTo: 0,
    toldHook(index: number) {
      told.hookedUpTo = index;
    },
  };
  const effects = new Effects({
    engine: {
      untold: (_group, after, from, bytes) =>
        page(
          untold.filter((index) => index > after),
          from,
          bytes,
        ),
    },
    ...{ group: 1, told, observer: () => ({ effect }) as ShardObserver },
  });
  effects.begin();
  await expect.poll(() => called).toEqual([1]);
  untold = [3, 4, 5];
  effects.come(1);
  goOn();
  await expect.poll(() => told.hookedUpTo).toBe(5);
  expect(called.slice(-3)).toEqual([3, 4, 5]);
});

it("refuses no command for calls that it has counted before it heard of them", async () => {
  const untold = new Array<number>(EFFECTS_WAITING_MAX - 1).fill(1);
  const effect: ShardObserver["effect"] = () => new Promise(() => undefined);
  const effects = new Effects({
    engine: { untold: (_group, _after, from, bytes) => page(untold, from, Math.min(bytes, 100)) },
    told: { hookedUpTo: 0, toldHook: () => undefined },
    ...{ group: 1, observer: () => ({ effect }) as ShardObserver },
  });
  effects.begin();
  await expect.poll(() => effects.waiting).toBe(untold.length);
  effects.come(100);
  expect(effects.refusal).toBeNull();
  untold.push(2);
  effects.come(1);
  expect(effects.refusal?.code).toBe("COMMAND_FAILED");
  effects.stop();
});
