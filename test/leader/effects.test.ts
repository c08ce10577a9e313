/** A host that stood still may go on with the calls of its hook before it hears that another one leads. */
import { expect, it } from "vitest";
import { encodeValue, Writer, writeKey } from "../../ts/codec/index.ts";
import { Effects } from "../../ts/leader/effects.ts";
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

it("passes none by where that one has noted the first ones as done", async () => {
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
