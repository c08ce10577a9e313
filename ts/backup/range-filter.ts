/** Filters backup entries by hash range. */
import { Reader } from "../base/codec/index.ts";
import { readEntry } from "../shard/protocol/entry-codec.ts";
import type { HashRange } from "../shard/protocol/status.ts";
import type { EntryChunk } from "./ports.ts";

/** Returns the chunk's entries that are within the range. There may be none. */
export function filterChunk({ start, end }: HashRange, { entries }: EntryChunk): EntryChunk {
  const own: Uint8Array[] = [];
  for (const reader = new Reader(entries); reader.at < entries.length;) {
    const from = reader.at;
    const { hash } = readEntry(reader);
    if (start <= hash && hash < end) own.push(entries.subarray(from, reader.at));
  }
  return { count: own.length, entries: Buffer.concat(own) };
}

/** Yields the entries within the range, and never an empty chunk. */
export async function* filterRange(
  range: HashRange,
  chunks: AsyncIterable<EntryChunk>,
): AsyncGenerator<EntryChunk, void, undefined> {
  for await (const chunk of chunks) {
    const own = filterChunk(range, chunk);
    if (own.count > 0) yield own;
  }
}
