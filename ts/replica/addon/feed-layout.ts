/** Finds the items of a change feed. The layout is defined in `crates/engine/src/shards/feed`. */

/** The kind of item that is a change of a key. */
export const CHANGED = 0;
/** Kind, log index, and the change's sequence number or the transfer id. */
export const HEAD_BYTES = 17;
/** Size and length before a value. */
export const VALUE_HEAD_BYTES = 12;
/** The log index and the next hash, before the items of a page. */
export const PAGE_HEAD_BYTES = 12;
/** The status, the next log index and the hash range, before the items of a batch of changes. */
const BATCH_HEAD_BYTES = 17;
/** The statuses of a batch whose changes are no longer retained, and of one that ends inside an entry. */
const [GONE, PARTIAL] = [1, 2];

/** The offset after an item. */
export function endOfItem(view: DataView, start: number): number {
  let at = start + HEAD_BYTES + 4;
  if (view.getUint8(start) !== CHANGED) return at;
  at += 4 + view.getUint32(at, true);
  return endOfValue(view, endOfValue(view, at));
}

/** The offset after a value, which starts with a presence byte. */
export function endOfValue(view: DataView, start: number): number {
  const at = start + 1 + VALUE_HEAD_BYTES;
  return view.getUint8(start) === 1 ? at + view.getUint32(at - 4, true) : start + 1;
}

/** The encoded keys in a result of the engine's `currentRecords`. */
export function keysOfPage(page: Uint8Array): Uint8Array[] {
  const view = new DataView(page.buffer, page.byteOffset, page.byteLength);
  const keys: Uint8Array[] = [];
  for (let at = PAGE_HEAD_BYTES; at < page.length; at = endOfItem(view, at)) {
    const start = at + HEAD_BYTES + 8;
    keys.push(page.subarray(start, start + view.getUint32(start - 4, true)));
  }
  return keys;
}

/** The encoded keys and values in a result of `currentRecords`. */
export function* recordsOfPage(
  page: Uint8Array,
): Generator<{ hash: number; version: number; key: Uint8Array; stored: Uint8Array }> {
  const view = new DataView(page.buffer, page.byteOffset, page.byteLength);
  for (let at = PAGE_HEAD_BYTES; at < page.length; at = endOfItem(view, at)) {
    const keyStart = at + HEAD_BYTES + 8;
    const keyEnd = keyStart + view.getUint32(keyStart - 4, true);
    const after = endOfValue(view, keyEnd);
    const stored = page.subarray(after + 1 + VALUE_HEAD_BYTES, endOfValue(view, after));
    yield {
      hash: view.getUint32(at + HEAD_BYTES, true),
      version: view.getFloat64(at + HEAD_BYTES - 8, true),
      key: page.subarray(keyStart, keyEnd),
      stored,
    };
  }
}

/** The hash at which the page after a result of `currentRecords` starts. */
export function nextHashOfPage(page: Buffer): number {
  return page.readUInt32LE(PAGE_HEAD_BYTES - 4);
}

/** A result of the engine's `changes`, reduced to the values that were written. */
export interface WrittenValues {
  /** `null` if changes are missing, or a range has moved. */
  readonly values: readonly { readonly hash: number; readonly stored: Uint8Array }[] | null;
  /** The `after` and `known` with which to read on. */
  readonly next: number;
  readonly known: number;
  /** The shard's range, unless more changes follow. */
  readonly start: number;
  readonly end: number;
}

/** Decodes a result of the engine's `changes`. */
export function writtenValuesOf(batch: Uint8Array): WrittenValues {
  const view = new DataView(batch.buffer, batch.byteOffset, batch.byteLength);
  const status = view.getUint8(0);
  const head = {
    next: view.getFloat64(1, true),
    known: 0,
    start: view.getUint32(9, true),
    end: view.getUint32(13, true),
  };
  const values: { hash: number; stored: Uint8Array }[] = [];
  for (let at = BATCH_HEAD_BYTES; at < batch.length; at = endOfItem(view, at)) {
    if (view.getUint8(at) !== CHANGED) return { ...head, values: null };
    if (status === PARTIAL) head.known = view.getFloat64(at + HEAD_BYTES - 8, true);
    const keyStart = at + HEAD_BYTES + 8;
    const after = endOfValue(view, keyStart + view.getUint32(keyStart - 4, true));
    if (view.getUint8(after) !== 1) continue;
    const stored = batch.subarray(after + 1 + VALUE_HEAD_BYTES, endOfValue(view, after));
    values.push({ hash: view.getUint32(at + HEAD_BYTES, true), stored });
  }
  return { ...head, values: status === GONE ? null : values };
}
