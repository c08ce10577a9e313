/** Makes the many reads of one call, as few at a time as the cluster needs. */
import { RaftKVError } from "../errors.ts";

/** The share by which the batch size grows back after a batch that was answered in time. */
const GROWTH = 1 / 8;

/**
 * Reads all keys in batches, and returns the results in order. The first batch starts at once.
 *
 * A read that times out or is shed while others of its batch are answered may only have waited for
 * them, so it is repeated in a smaller batch. This ends because every batch must answer a read.
 *
 * @throws The first error of another kind, or that of a batch without any answer.
 */
export async function readAll<Key, Result>(
  keys: readonly Key[],
  batchMax: number,
  read: (key: Key) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = Array.from({ length: keys.length });
  let late: number[] = [];
  for (let [next, size] = [0, batchMax]; next < keys.length || late.length > 0;) {
    const batch = late.splice(0, size);
    while (batch.length < size && next < keys.length) batch.push(next++);
    const failures = new Map<number, unknown>();
    await Promise.all(
      batch.map(async (at) => {
        try {
          results[at] = await read(keys[at] as Key);
        } catch (error) {
          if (!isLate(error)) throw error;
          failures.set(at, error);
        }
      }),
    );
    const answered = batch.length - failures.size;
    if (answered === 0) throw failures.get(batch[0] as number);
    late = [...failures.keys(), ...late];
    size = Math.min(batchMax, Math.ceil(failures.size > 0 ? answered / 2 : size * (1 + GROWTH)));
  }
  return results;
}

function isLate(error: unknown): boolean {
  return error instanceof RaftKVError && (error.code === "TIMEOUT" || error.code === "OVERLOADED");
}
