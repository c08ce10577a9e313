/** The program that wrote the stored directories, and goes on with them in the tests. */

/**
 * Commands that set a value, and that count.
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
 * What the keyspace "values" has, in several shards.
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

/** How often each of the keys 0, 1 and 2 of the keyspace "counts" was added to. */
export const COUNT = 100;

/** What the key "large" of that keyspace has, from format 4 on. */
export const LARGE = "large ".repeat(20_000);

/** From format 5 on the keyspace "layers" had that under so many keys, until a layer of its snapshot said that the first is gone. */
export const LAYERED = 10;
