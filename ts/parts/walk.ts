/** Runs an operation on many keys with bounded concurrency. */
import { readAll } from "../base/flow/read-all.ts";

/** The batch size for a stream of keys. */
const STREAM_BATCH_KEYS = 100;
/** The batch size for a list whose caller waits for all results. */
const LIST_BATCH_KEYS = 1_000;

/** Maps keys to results in order, in batches that leave the node capacity for other calls. */
export async function mapInBatches<Key, Found>(
  given: readonly Key[],
  read: (key: Key) => Promise<Found>,
): Promise<Found[]> {
  return readAll(given.slice(), LIST_BATCH_KEYS, read);
}

/** Yields each key with the result of `read`, skipping `undefined` results. */
export async function* walk<Key, Found>(
  keys: AsyncIterable<Key>,
  read: (key: Key) => Promise<Found | undefined>,
): AsyncGenerator<[key: Key, found: Found], void, undefined> {
  let batch: Key[] = [];
  for await (const key of keys) {
    if (batch.push(key) < STREAM_BATCH_KEYS) continue;
    yield* readBatch(batch, read);
    batch = [];
  }
  yield* readBatch(batch, read);
}

async function* readBatch<Key, Found>(
  keys: readonly Key[],
  read: (key: Key) => Promise<Found | undefined>,
): AsyncGenerator<[key: Key, found: Found], void, undefined> {
  const results = await Promise.all(keys.map(async (key) => [key, await read(key)] as const));
  for (const [key, value] of results) if (value !== undefined) yield [key, value];
}
