/** Hook delivery while the engine is ahead of the host, by its own or another leader's entries. */
import { expect, it } from "vitest";
import { encodeValue, Writer, writeKey } from "../../../../ts/base/codec/index.ts";
import { HOOK_BACKLOG_MAX, HookRetryQueue } from "../../../../ts/shard/leader/hooks/retry-queue.ts";
import type { ShardObserver } from "../../../../ts/shard/module/observer.ts";

/** Encodes a page of hook events on one key. Each argument is its entry's index. */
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

it("the retry queue skips no event when another leader has delivered the first ones", async () => {
  let pendingEvents = [1, 2];
  const called: unknown[] = [];
  let resume = (): void => undefined;
  const blocked = new Promise<void>((resolve) => {
    resume = resolve;
  });
  const effect: ShardObserver["effect"] = ({ argument }) => {
    called.push(argument);
    return blocked;
  };
  const told = {
    deliveredUpTo: 0,
    markDelivered(index: number) {
      told.deliveredUpTo = index;
    },
  };
  const effects = new HookRetryQueue({
    engine: {
      pendingHookEvents: (_group, after, from, bytes) =>
        page(
          pendingEvents.filter((index) => index > after),
          from,
          bytes,
        ),
    },
    expose: () => undefined,
    ...{ group: 1, mark: told, observer: () => ({ effect }) as ShardObserver },
  });
  effects.begin();
  await expect.poll(() => called).toEqual([1]);
  pendingEvents = [3, 4, 5];
  effects.announce(1);
  resume();
  await expect.poll(() => told.deliveredUpTo).toBe(5);
  expect(called.slice(-3)).toEqual([3, 4, 5]);
});

it("the retry queue does not double-count events that it read before their notification", async () => {
  const pendingEvents = new Array<number>(HOOK_BACKLOG_MAX - 1).fill(1);
  const effect: ShardObserver["effect"] = () => new Promise(() => undefined);
  const effects = new HookRetryQueue({
    engine: {
      pendingHookEvents: (_group, _after, from, bytes) =>
        page(pendingEvents, from, Math.min(bytes, 100)),
    },
    mark: { deliveredUpTo: 0, markDelivered: () => undefined },
    expose: () => undefined,
    ...{ group: 1, observer: () => ({ effect }) as ShardObserver },
  });
  effects.begin();
  await expect.poll(() => effects.waiting).toBe(pendingEvents.length);
  effects.announce(100);
  expect(effects.refusal).toBeNull();
  pendingEvents.push(2);
  effects.announce(1);
  expect(effects.refusal?.code).toBe("COMMAND_FAILED");
  effects.stop();
});
