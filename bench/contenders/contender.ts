/** The interface shared by all measured stores, and the data of a comparison of two builds. */

export const KEYS = 10_000;

export interface Contender {
  /** Resolves when the write is as durable as this store makes it. */
  set(key: string, value: string): Promise<unknown>;
  get(key: string): Promise<unknown>;
}

/**
 * The key for the nth operation. The stride scatters accesses as real traffic does; sequential
 * access would benefit from CPU prefetching.
 */
export function keyOf(turn: number): string {
  return `key-${(turn * 7919) % KEYS}`;
}

/** A prime, so that successive passes write different values to a key. */
const VALUES = 997;

/** Returns a generator of values of `bytes` bytes, with which every write changes its key. */
export function valuesOf(bytes: number): () => string {
  const values = Array.from({ length: VALUES }, (_, at) =>
    String(at).padStart(bytes, "0").slice(-bytes),
  );
  let next = 0;
  return () => values[next++ % VALUES] ?? "";
}

/** Writes every key, so that reads measure hits. */
export async function fill(store: Pick<Contender, "set">): Promise<void> {
  await Promise.all(Array.from({ length: KEYS }, (_, at) => store.set(keyOf(at), "filled")));
}
