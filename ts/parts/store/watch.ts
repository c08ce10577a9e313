/** Ties a keyspace's watch to the lifetime of a store. */
import type { Change, Key, Watch } from "../../node/core-api.ts";
import { rejectClosed, type StoreLifecycle } from "./lifecycle.ts";

/** The change stream returned by `Store.watch`. It ends when the store closes. */
export interface StoreWatch<Value = unknown> extends AsyncIterable<Change<Key, Value>> {
  /** Marks the changes delivered so far. Pass it as `from` to resume, in any process. */
  readonly token: string;
}

/** Starts a watch. On a closed store, its iteration rejects with `CLOSED`. */
export function watchUntilClosed<Value>(
  lifecycle: StoreLifecycle,
  open: () => Watch<Key, Value>,
): StoreWatch<Value> {
  const watch = lifecycle.isClosed ? undefined : open();
  return {
    get token() {
      return watch?.token ?? "";
    },
    [Symbol.asyncIterator]: () =>
      watch === undefined || lifecycle.isClosed
        ? { next: rejectClosed }
        : iterate(lifecycle, watch[Symbol.asyncIterator]()),
  };
}

/** Not a generator, because that would queue `return` behind a `next` that may never resolve. */
function iterate<T>(lifecycle: StoreLifecycle, changes: AsyncGenerator<T, void>): AsyncIterator<T> {
  const end = () => {
    lifecycle.onClose.delete(end);
    return changes.return();
  };
  lifecycle.onClose.add(end);
  return {
    async next() {
      if (lifecycle.isClosed) return { done: true, value: undefined };
      try {
        return await lifecycle.run(() => changes.next());
      } catch (error) {
        lifecycle.onClose.delete(end);
        throw error;
      }
    },
    return: end,
  };
}
