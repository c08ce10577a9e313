/** Pages of a shard scan. An engine thread reads the pages that need disk I/O. */
import { callNative, callNativeAsync } from "./errors.ts";

/** A value, or a promise if it has to be read from disk. */
export type MaybePromise<T> = T | Promise<T>;

/** One page of a scan. Never a promise if the caller passed `blocking`. */
export type Page = MaybePromise<Buffer | null>;

/** Reads a page from the addon, converting both thrown errors and rejections. */
export function readNativePage(read: () => Page): Page {
  const page = callNative(read);
  // Not `instanceof`: the addon's values may come from another realm.
  return page === null || ArrayBuffer.isView(page) ? page : callNativeAsync(() => page);
}

/** Like `then`, but runs synchronously if the value is already available. */
export function andThen<T, Result>(
  read: MaybePromise<T>,
  transform: (read: T) => MaybePromise<Result>,
): MaybePromise<Result> {
  return read instanceof Promise ? read.then(transform) : transform(read);
}
