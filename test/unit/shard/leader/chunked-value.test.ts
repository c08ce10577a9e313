/** Chunked values: the chunks always encode the current value, and failures are rolled back. */
import { fc, test } from "@fast-check/vitest";
import { expect } from "vitest";
import { checkStorable } from "../../../../ts/base/codec/storable.ts";
import { decodeValue, encodeValue } from "../../../../ts/base/codec/value.ts";
import { CHUNKED_MAP_ENTRIES_MIN } from "../../../../ts/base/limits.ts";
import { ChunkedValue, chunksOf } from "../../../../ts/shard/cache/chunked-value.ts";
import { WatchedMap } from "../../../../ts/shard/cache/watched-map.ts";
import type { ValueChunk } from "../../../../ts/shard/format/entry.ts";

interface Board {
  title: string;
  scores: Map<string, number>;
  players: Map<number, { name: string; tags: string[] }>;
  best: string[];
}

function board(): Board {
  const count = CHUNKED_MAP_ENTRIES_MIN + 5;
  const numbers = Array.from({ length: count }, (_, at) => at);
  return {
    title: "first",
    scores: new Map(numbers.map((at) => [`player ${at}`, at])),
    players: new Map(numbers.map((at) => [at, { name: `name ${at}`, tags: [] }])),
    best: [],
  };
}

/** Models the engine's storage of one value. */
class Store {
  readonly pieces: Map<number, Uint8Array>;

  constructor(value: unknown) {
    this.pieces = new Map(chunksOf(value) as [number, Uint8Array][]);
  }

  get sorted(): [number, Uint8Array][] {
    return [...this.pieces].sort(([a], [b]) => a - b);
  }

  get value(): unknown {
    return decodeValue(Buffer.concat(this.sorted.map(([, content]) => content)));
  }

  take(changes: readonly ValueChunk[]): void {
    for (const [number, content] of changes) {
      if (content === null) this.pieces.delete(number);
      else this.pieces.set(number, content);
    }
  }

  read(): ChunkedValue {
    return new ChunkedValue(this.sorted, 1, (numbers) =>
      numbers.map((number) => this.pieces.get(number) ?? null),
    );
  }
}

/** Actions that mutate or replace a board; `at` selects entries. */
const ACTS: readonly ((board: Board, at: number) => Board | undefined)[] = [
  ({ scores }, at) => void scores.set(`player ${at}`, -at),
  ({ scores }, at) => void scores.set(`new ${at}`, at),
  ({ scores }, at) => void scores.delete(`player ${at}`),
  ({ scores }, at) => {
    scores.delete(`player ${at}`);
    scores.set(`player ${at}`, 1);
  },
  ({ players }, at) => void players.get(at)?.tags.push("handed out"),
  ({ players }, at) => void players.get(at),
  ({ players }, at) => {
    for (const [id, player] of players) if (id === at) player.name = "found";
  },
  ({ players }, at) => {
    players.forEach((player, id) => {
      if (id === at) player.tags.pop();
    });
  },
  ({ players }) => void players.values().next().value?.tags.push("the first"),
  ({ players }, at) => void players.set(at, { name: "another", tags: ["x"] }),
  (before, at) => ({ ...before, best: [...before.best.slice(-3), `player ${at}`] }),
  (before, at) => void before.best.push(`player ${at}`),
  (before, at) => ({ ...before, title: `title ${at}` }),
];

const acts = fc.array(fc.tuple(fc.nat(ACTS.length - 1), fc.nat(CHUNKED_MAP_ENTRIES_MIN + 10)), {
  maxLength: 8,
});
/** The commands between two commits. Some fail after making their changes. */
const commands = fc.array(fc.tuple(acts, fc.boolean()), { minLength: 1, maxLength: 6 });

test.prop([fc.array(commands, { minLength: 1, maxLength: 5 })], { numRuns: 30 })(
  "the chunks reflect exactly the successful commands, including entry order",
  (batches) => {
    const store = new Store(board());
    const [chunked, follower] = [store.read(), store.read()];
    let expected = board();
    let value = chunked.root as Board;
    for (const batch of batches) {
      for (const [did, fails] of batch) {
        const before = decodeValue(encodeValue(expected)) as Board;
        chunked.watch(true);
        for (const [act, at] of did) {
          value = (ACTS[act]?.(value, at) as Board | undefined) ?? value;
          expected = ACTS[act]?.(expected, at) ?? expected;
        }
        chunked.watch(false);
        if (fails) {
          value = chunked.revert() as Board;
          expected = before;
        } else {
          expect(chunked.capture(value, 1)).toBe(true);
          value = chunked.root as Board;
        }
        expect(encodeValue(value)).toEqual(encodeValue(expected));
      }
      const changes = chunked.takeChanges();
      store.take(changes);
      chunked.committed(follower);
      expect(encodeValue(follower.root)).toEqual(encodeValue(expected));
      expect(encodeValue(store.value)).toEqual(encodeValue(expected));
    }
    expect(encodeValue(store.read().root)).toEqual(encodeValue(expected));
  },
);

/** Transactions between two commits. One that is refused may have left its last command uncaptured. */
const transactions = fc.array(
  fc.tuple(fc.array(acts, { maxLength: 3 }), fc.option(acts, { freq: 2 })),
  { minLength: 1, maxLength: 5 },
);

test.prop([fc.array(transactions, { minLength: 1, maxLength: 3 })], { numRuns: 30 })(
  "a rollback undoes all commands since the savepoint, including their weight",
  (batches) => {
    const store = new Store(board());
    const chunked = store.read();
    let expected = board();
    const run = (did: readonly [number, number][]) => {
      let value = chunked.root as Board;
      chunked.watch(true);
      for (const [act, at] of did) {
        value = ACTS[act]?.(value, at) ?? value;
        expected = ACTS[act]?.(expected, at) ?? expected;
      }
      chunked.watch(false);
      return value;
    };
    for (const batch of batches) {
      const kept: ValueChunk[] = [];
      const committed = encodeValue(expected);
      for (const [passing, failing] of batch) {
        const [before, { bytes }] = [encodeValue(expected), chunked];
        chunked.savepoint();
        const changes = passing.flatMap((did) => {
          expect(chunked.capture(run(did), 1)).toBe(true);
          return chunked.takeChanges();
        });
        if (failing === null) {
          kept.push(...changes);
          continue;
        }
        run(failing);
        expected = decodeValue(before) as Board;
        expect(encodeValue(chunked.rollBack())).toEqual(before);
        expect(chunked.bytes).toBe(bytes);
      }
      if (batch.length % 3 === 2) {
        chunked.rollBackAll();
        expect(encodeValue(chunked.root)).toEqual(committed);
        expected = decodeValue(committed) as Board;
      } else store.take(kept);
      chunked.releaseSavepoints();
      chunked.committed(null);
      expect(encodeValue(store.value)).toEqual(encodeValue(expected));
    }
  },
);

test("a patch is rejected if it would change entry keys or their order", () => {
  const first = board();
  const pieces = new Store(first).pieces;
  const [number, next] = [...pieces.keys()].slice(3) as [number, number];
  const chunked = new Store(first).read();
  expect(chunked.canFollow([[number, pieces.get(number)!]])).toBe(true);
  expect(chunked.canFollow([[number, pieces.get(next)!]])).toBe(false);
  chunked.follow([[number, null]]);
  expect(chunked.canFollow([[number, pieces.get(number)!]])).toBe(false);
});

test("adding and deleting an entry removes no other entry from a patched copy", () => {
  const store = new Store(new Map<unknown, number>(board().scores).set(undefined, 1));
  const [chunked, follower] = [store.read(), store.read()];
  const scores = chunked.root as Map<unknown, number>;
  chunked.watch(true);
  chunked.capture(scores.set("guest", 0), 1);
  scores.delete("guest");
  chunked.capture(scores, 1);
  chunked.committed(follower);
  expect(follower.root).toEqual(scores);
});

test("changing one entry changes one chunk", () => {
  const store = new Store(board());
  const chunked = store.read();
  const value = chunked.root as Board;
  chunked.watch(true);
  value.scores.set("player 7", 700);
  value.players.get(3);
  chunked.capture(value, 1);
  expect(chunked.takeChanges()).toHaveLength(1);
});

test("an iterator touches only visited entries and can resume after an early exit", () => {
  const chunked = new Store(board()).read();
  const { players } = chunked.root as Board;
  chunked.watch(true);
  const walk = players.values();
  const [[first], [second], [entry]] = [walk, walk, players];
  expect([first?.name, second?.name, entry]).toEqual(["name 0", "name 1", [0, first]]);
  expect([...WatchedMap.trackingOf(players as WatchedMap).touched.keys()]).toEqual([0, 1]);
  expect([String(walk), [...walk].length]).toEqual([String(new Map().values()), players.size - 2]);
});

test("an application object is copied even if it equals the one it replaces", () => {
  const none: string[] = [];
  const puts: ((value: Board) => unknown)[] = [
    (value) => Object.assign(value, { best: none }),
    ({ players }) => players.set(1, { name: "name 1", tags: none }),
    ({ players }) => Object.assign(players.get(2)!, { tags: none }),
  ];
  for (const put of puts) {
    const chunked = new Store(board()).read();
    chunked.watch(true);
    put(chunked.root as Board);
    chunked.capture(chunked.root, 1);
    none.push("of another key");
    expect([chunked.root, chunked.takeChanges()]).toEqual([board(), []]);
    none.pop();
  }
});

test("validating a value does not mark its entries as touched", () => {
  const chunked = new Store(board()).read();
  const value = chunked.root as Board;
  const { touched } = WatchedMap.trackingOf(value.players as WatchedMap);
  chunked.watch(true);
  expect(checkStorable(value, value)).toBe(null);
  expect(touched.size).toBe(0);
  value.players.get(3);
  expect(touched.size).toBe(1);
});

test("a value whose structure changed is rewritten in full", () => {
  const change = (change: (value: Board) => unknown) => {
    const chunked = new Store(board()).read();
    chunked.watch(true);
    return chunked.capture(change(chunked.root as Board), 1);
  };
  expect(change((value) => value)).toBe(true);
  expect(change((value) => ({ ...value, scores: new Map(value.scores) }))).toBe(false);
  expect(change(({ scores }) => scores)).toBe(false);
  expect(change((value) => ({ ...value, again: value.scores }))).toBe(false);
  // Only a full encoding can preserve shared references.
  expect(change((value) => ({ ...value, first: value.players.get(0) }))).toBe(false);
  const doubled = (value: Board) => {
    value.players.set(1, value.players.get(2)!);
    return value;
  };
  expect(change(doubled)).toBe(false);
});

test("a Map that grows large is chunked, however slowly it grows", () => {
  const chunked = new Store({ ...board(), late: new Map() }).read();
  let entries = 0;
  for (let isChunked = true; isChunked; entries++) {
    chunked.watch(true);
    const value = chunked.root as { readonly late: Map<number, string> };
    value.late.set(entries, "x".repeat(100));
    isChunked = chunked.capture(value, 1);
    expect(entries).toBeLessThan(1_000);
  }
  expect(chunksOf(chunked.root)?.length).toBeGreaterThan(entries);
});

test("watched Maps behave like ordinary Maps", () => {
  const { scores } = new Store(board()).read().root as Board;
  expect(scores).toBeInstanceOf(Map);
  expect(scores.constructor).toBe(Map);
  expect(scores).toStrictEqual(board().scores);
  expect(structuredClone(scores)).toStrictEqual(board().scores);
  expect([...scores.keys()]).toEqual([...board().scores.keys()]);
});

test("small values and values with shared references are not chunked", () => {
  expect(chunksOf({ few: new Map([["a", 1]]) })).toBeNull();
  const { players } = board();
  expect(chunksOf(players)).not.toBeNull();
  expect(chunksOf({ players, first: players.get(0) })).toBeNull();
  expect(chunksOf(new Map([...players].map(([id, player]) => [player, id])))).toBeNull();
});

/** Map methods added in newer versions of Node.js. */
type NewerMap<K, V> = Map<K, V> & {
  getOrInsert(key: K, value: V): V;
  getOrInsertComputed(key: K, compute: (key: K) => V): V;
};

const player = (id: number) => ({ name: `new ${id}`, tags: [] as string[] });

test("changes made through getOrInsert are stored", () => {
  const store = new Store(board());
  const chunked = store.read();
  const players = (chunked.root as Board).players as NewerMap<number, ReturnType<typeof player>>;
  chunked.watch(true);
  for (const id of [1, 101]) players.getOrInsert(id, player(id)).tags.push("given");
  for (const id of [2, 102]) players.getOrInsertComputed(id, player).tags.push("given");
  expect(chunked.capture(chunked.root, 1)).toBe(true);
  store.take(chunked.takeChanges());
  const expected = board();
  for (const id of [101, 102]) expected.players.set(id, player(id));
  for (const id of [1, 2, 101, 102]) expected.players.get(id)!.tags.push("given");
  expect(store.value).toEqual(expected);
});

test.each<(scores: Board["scores"]) => unknown>([
  (scores) => Map.prototype.set.call(scores, "new", 1),
  (scores) => Map.prototype.delete.call(scores, "player 3"),
])("untracked insertions and deletions force a full write and can be rolled back: %#", (act) => {
  const chunked = new Store(board()).read();
  act((chunked.root as Board).scores);
  expect(chunked.capture(chunked.root, 1)).toBe(false);
  expect([...(chunked.revert() as Board).scores]).toEqual([...board().scores]);
  expect(chunked.capture(chunked.root, 1)).toBe(true);
});
