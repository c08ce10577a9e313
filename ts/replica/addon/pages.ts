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

/** Reads pages for a shortcut, whose regular path waits for the disk and reports errors. */
export class ImmediatePages {
  /** While the disk is being read, further attempts would only double that work. */
  private isWaiting = false;

  /** Returns `null` unless the page is available at once. */
  read(scan: () => Page): Buffer | null {
    if (this.isWaiting) return null;
    try {
      const page = scan();
      if (!(page instanceof Promise)) return page;
      this.isWaiting = true;
      const end = () => {
        this.isWaiting = false;
      };
      page.then(end, end);
    } catch {
      // The regular path meets the same failure.
    }
    return null;
  }
}
