/** Many keys of a shard in their order. Where that needs the disk, a thread of the engine reads them. */
import { typed, typedAsync } from "./failures.ts";

/** What is there at once, unless a disk has to be waited for. */
export type Soon<T> = T | Promise<T>;

/** It is never a promise for a caller that `waits`. */
export type Page = Soon<Buffer | null>;

/** Asks the addon for one: its errors are typed, whenever they come. */
export function typedPage(read: () => Page): Page {
  const page = typed(read);
  // Not `instanceof`: what the addon gives may be of another realm.
  return page === null || ArrayBuffer.isView(page) ? page : typedAsync(() => page);
}

/** Goes on with something once it is there: at once if it is. */
export function onceRead<T, Made>(read: Soon<T>, make: (read: T) => Soon<Made>): Soon<Made> {
  return read instanceof Promise ? read.then(make) : make(read);
}
