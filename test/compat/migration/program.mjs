/** The application that wrote the sample data directories. The tests reopen them with it. */

/**
 * A module whose commands set or increment a value.
 * @type {import("raft-kv").ValuePerKey<unknown, unknown, { set: unknown } | { add: number }, unknown, null, unknown>}
 */
export const values = {
  command(value, _size, _key, command) {
    if ("set" in command) return ["set", 1, command.set, 2];
    const sum = Number(value ?? 0) + command.add;
    return [sum, 1, sum, 1];
  },
  query: (value) => [value, 1],
};

/** @type {import("raft-kv").DataModule<number, number, number>} */
export const sum = {
  init: () => 0,
  command: (state, by) => [state + by, state + by],
  query: (state) => state,
};

/**
 * The contents of the keyspace "values", which has several shards.
 * @type {readonly [import("raft-kv").Key, unknown][]}
 */
export const contents = [
  [0, 5],
  [1, "text"],
  [2, null],
  [3, true],
  [4, 7n],
  [5, [1, { a: new Date(3) }]],
  [6, new Map([["a", new Set([1])]])],
  ["a text", "ä value"],
  ["a date", new Date(86_400_000)],
  [12n, new Uint8Array([1, 2, 3])],
  [["an", "array", 1], { name: "n", list: [1, 2] }],
];

/** The number of increments of each of the keys 0, 1 and 2 in the keyspace "counts". */
export const COUNT = 100;

/** The value of the key "large" in "counts", from format 4 on. */
export const LARGE = "large ".repeat(20_000);

/**
 * From format 5 on, the number of keys in "layers" that were set to `LARGE`. An incremental
 * snapshot then deletes key 0.
 */
export const LAYERED = 10;

/** In the cluster samples, the keyspace "split" maps each integer below this to itself. */
export const SPLIT_KEYS = 200;

/** The waiting jobs in the cluster samples from 0.3.0 on. */
export const JOBS = [0, 1, 2].map((at) => ({ id: `job-${at}`, data: { at: new Date(at) } }));

/** The addresses of the cluster samples' nodes. Their ports are below those of other tests. */
export const ADDRESSES = ["127.0.0.1:9471", "127.0.0.1:9472", "127.0.0.1:9473"];
