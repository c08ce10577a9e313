/** Work on a large Map is proportional to the entries touched, and failures are rolled back. */
import { inspect, isDeepStrictEqual } from "node:util";
import { expect, it, vi } from "vitest";
import { objectsDecoded } from "../../../../ts/base/codec/decoder.ts";
import { LazyMap } from "../../../../ts/base/codec/lazy-map.ts";
import { copyValue, type ValuePerKey } from "../../../../ts/index.ts";
import { ChunkedValue, chunksOf } from "../../../../ts/shard/cache/chunked-value.ts";
import { HOOK_COPY_ENTRIES_MAX, HookView } from "../../../../ts/shard/cache/hook-view.ts";
import { WatchedMap } from "../../../../ts/shard/cache/watched-map.ts";
import { openNode } from "../../../integration/node/support/nodes.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const ENTRIES = 1_000;

interface Board {
  readonly moves: number;
  readonly fields: Map<number, unknown>;
}

/** Sets a field and optionally stores a function, throws, or sets an alarm. */
type Move = readonly [field: number, also?: "function" | "throw" | "alarm"];

let looks = 0;
const watched = {
  get looks() {
    return looks++;
  },
};

const boards: ValuePerKey<Board, number, Move, number, "all" | "moves", unknown> = {
  command(before, _size, _key, [field, also], context) {
    const fields: Board["fields"] =
      before?.fields ?? new Map(Array.from({ length: ENTRIES }, (_, at) => [at, { at }]));
    const moves = (before?.moves ?? 0) + 1;
    if (field < 0) fields.delete(-field);
    else fields.set(field, field === 2 * ENTRIES ? watched : { moves });
    if (also === "alarm") context.alarms = { late: context.now + 3_600_000 };
    if (also === "throw") throw new Error("on purpose");
    if (also === "function") fields.set(ENTRIES - 1, { undo: () => undefined });
    const after = { moves, fields };
    return [moves, 1, also === "alarm" ? Object.assign(before as Board, after) : after, 1];
  },
  alarm: (board) => [0, 1, board, 1],
  query: (board, _size, _key, what) => [what === "all" ? board : board.moves, 1],
};

async function open(hasHook = false) {
  const { kv } = await openNode();
  const hook = hasHook ? { onCommandCommitted: () => undefined } : null;
  const keyspace = await kv.openKeyspace("boards", boards, hook, { maxShards: 1 });
  for (const field of [0, 1]) await keyspace.command(0, [field]);
  return keyspace;
}

it("queries during commands see committed state without decoding the Map each time", async () => {
  const keyspace = await open();
  const decoded = objectsDecoded();
  for (let moves = 2; moves < 50; moves++) {
    const commanded = keyspace.command(0, [moves % 3 === 0 ? -moves : 20 * moves + 500]);
    expect(await keyspace.query(0, "moves")).toBeOneOf([moves, moves + 1]);
    await commanded;
  }
  expect(objectsDecoded() - decoded).toBeLessThan(4 * ENTRIES);
  const committed = (await keyspace.query(0, "all")) as Board;
  const [, meanwhile] = await Promise.all([keyspace.command(0, [0]), keyspace.query(0, "all")]);
  expect([...(meanwhile as Board).fields]).toEqual([...committed.fields]);
});

it("replacing the enclosing object does not traverse the Map", async () => {
  const keyspace = await open();
  looks = 0;
  await keyspace.command(0, [2 * ENTRIES]);
  expect(looks).toBe(1);
});

it.each([false, true])(
  "a command that stores a function is rolled back, even among other failures (hook: %s)",
  async (hasHook) => {
    const keyspace = await open(hasHook);
    const moves: Move[] = [[2], [3, "function"], [4, "throw"], [5], [6, "function"], [7]];
    const outcomes = moves.map((move) => keyspace.command(0, move).catch(({ code }) => code));
    const failed = "COMMAND_FAILED";
    expect(await Promise.all(outcomes)).toEqual([3, failed, failed, 4, failed, 5]);
    const { moves: count, fields } = (await keyspace.query(0, "all")) as Board;
    const found = [2, 3, 4, 5, 6, 7, ENTRIES - 1].map((field) => fields.get(field));
    const [moved, still] = [(moves: number) => ({ moves }), (at: number) => ({ at })];
    const expected = [
      moved(3),
      still(3),
      still(4),
      moved(4),
      still(6),
      moved(5),
      still(ENTRIES - 1),
    ];
    expect([count, found]).toEqual([5, expected]);
  },
);

it("changes made before an alarm was set survive a later failed command", async () => {
  const keyspace = await open();
  const moves: Move[] = [[2], [3, "throw"], [4, "alarm"], [5, "throw"], [6]];
  const outcomes = moves.map((move) => keyspace.command(0, move).catch(() => "failed"));
  expect(await Promise.all(outcomes)).toEqual([3, "failed", 4, "failed", 5]);
  expect(((await keyspace.query(0, "all")) as Board).fields.get(2)).toEqual({ moves: 3 });
});

it("failed commands after a deletion do not each re-sort the Map", async () => {
  const { kv } = await openNode();
  const stock: ValuePerKey<Map<number, string>, number, number, null, null, number[]> = {
    command(before, _size, _key, item) {
      const items = before ?? new Map(Array.from({ length: ENTRIES }, (_, at) => [at, "a lamp"]));
      if (!items.delete(item)) throw new Error("sold out");
      return [null, 1, items, 1];
    },
    query: (items) => [[...items.keys()], 1],
  };
  const keyspace = await kv.openKeyspace("stock", stock, null, { maxShards: 1 });
  await keyspace.command(0, 0);
  using sort = vi.spyOn(WatchedMap, "sort");
  const sales = Array.from({ length: 100 }, (_, at) => keyspace.command(0, 1 + (at >> 1)));
  const sold = (await Promise.allSettled(sales)).map(({ status }) => status === "fulfilled");
  expect(sold).toEqual(sales.map((_, at) => at % 2 === 0));
  expect(await keyspace.query(0, null)).toEqual([...new Array(ENTRIES).keys()].slice(51));
  expect(sort.mock.calls.length).toBeLessThan(2);
});

it("a large unchunked value is decoded once per command", async () => {
  const { kv } = await openNode();
  const lists: ValuePerKey<object[], number, number, number, null, null> = {
    command(list = Array.from({ length: ENTRIES }, (_, at) => ({ at })), _size, _key, at) {
      return [list.push({ at }), 1, list, 1];
    },
    query: () => [null, 1],
  };
  const keyspace = await kv.openKeyspace("lists", lists, null, { maxShards: 1 });
  const decoded = objectsDecoded();
  for (let at = 0; at < 10; at++) await keyspace.command(0, at);
  expect(objectsDecoded() - decoded).toBeLessThan(12 * ENTRIES);
});

it("evicted Maps are decoded once for all waiting queries, one per turn", async () => {
  const [keys, rows] = [5, 20 * ENTRIES];
  const { kv } = await openNode({ memory: "16 MiB" });
  const tables: ValuePerKey<Map<number, object>, number, null, null, number, unknown> = {
    command: (_before, _size, key) => {
      return [null, 1, new Map(Array.from({ length: rows }, (_, at) => [at, { key, at }])), 1];
    },
    query: (table, _size, _key, at) => [table.get(at), 1],
  };
  const keyspace = await kv.openKeyspace("tables", tables, null, { maxShards: 1 });
  for (let key = 0; key < keys; key++) await keyspace.command(key, null);
  for (let key = 0; key < keys; key++) await keyspace.query(key, 0);
  const decoded = objectsDecoded();
  const sought = Array.from({ length: 10 * keys }, (_, at) => ({ key: at % keys, at }));
  const answers = sought.map(({ key, at }) => keyspace.query(key, at));
  expect(objectsDecoded() - decoded).toBeLessThan(2 * rows);
  expect(await Promise.all(answers)).toEqual(sought);
  expect(objectsDecoded() - decoded).toBeLessThan((keys + 1) * rows);
});

it("a large Map expires even after a failed command", async () => {
  const { kv } = await openNode();
  const ending: typeof boards = {
    ...boards,
    command(before, size, key, move, context) {
      if (move[0] === 1) context.endsAt = context.now + 1_000;
      return boards.command(before, size, key, move, context);
    },
  };
  let answer: Promise<unknown> | undefined;
  const onValueExpired = () => {
    answer = keyspace.query(0, "moves").catch((error) => error);
  };
  const keyspace = await kv.openKeyspace("boards", ending, { onValueExpired }, { maxShards: 1 });
  for (const field of [0, 1]) await keyspace.command(0, [field]);
  await expect(keyspace.command(0, [2, "throw"])).rejects.toThrow("on purpose");
  await eventually("the expiry", () => answer !== undefined);
  expect(await answer).toBeUndefined();
});

it("a value that replaces a large Map is copied", async () => {
  const { kv } = await openNode();
  const empty: Board = { moves: 0, fields: new Map() };
  const resetting: typeof boards = {
    ...boards,
    command: (before, size, key, move, context) =>
      move[0] === ENTRIES ? [0, 1, empty, 1] : boards.command(before, size, key, move, context),
  };
  const keyspace = await kv.openKeyspace("boards", resetting, null, { maxShards: 1 });
  for (const field of [0, 1]) await keyspace.command(0, [field]);
  await Promise.all([ENTRIES, 7].map((field) => keyspace.command(0, [field])));
  expect(await keyspace.query(0, "all")).toEqual({
    moves: 1,
    fields: new Map([[7, { moves: 1 }]]),
  });
  expect(empty.fields.size).toBe(0);
});

const MARKS: Record<string, (map: Map<number, number>) => unknown> = {
  "a property": (map) => Object.assign(map, { note: 1, [Symbol.iterator]: null }),
  "one that hides a function": (map) => Object.assign(map, { keys: null, has: null }),
  "one that cannot be deleted": (map) => Object.defineProperty(map, "size", { value: 0 }),
  "a lock": Object.freeze,
  "another prototype": (map) => Object.setPrototypeOf(map, Map.prototype),
};

it.each(Object.entries(MARKS))(
  "a call that throws leaves no change on the Map object itself: %s",
  async (_name, mark) => {
    const { kv } = await openNode();
    const look = (map: Map<number, number>) =>
      [Reflect.ownKeys(map).length, map.has(1), map.size, map.get(0)] as const;
    const fail = (map: Map<number, number>) => {
      mark(map);
      throw new Error("on purpose");
    };
    const tallies: ValuePerKey<Map<number, number>, number, boolean, unknown, boolean, unknown> = {
      command(before, _size, _key, fails) {
        const map = before ?? new Map(Array.from({ length: 2 * ENTRIES }, (_, at) => [at, 0]));
        map.set(0, (map.get(0) as number) + 1);
        return [fails ? fail(map) : look(map), 1, map, 1];
      },
      query: (map, _size, _key, fails) => [fails ? fail(map) : look(map), 1],
    };
    const keyspace = await kv.openKeyspace("tallies", tallies, null, { maxShards: 1 });
    const unmarked = (tally: number) => [0, true, 2 * ENTRIES, tally];
    for (const tally of [1, 2]) expect(await keyspace.command(0, false)).toEqual(unmarked(tally));
    await expect(keyspace.command(0, true)).rejects.toMatchObject({ code: "COMMAND_FAILED" });
    expect(await keyspace.query(0, false)).toEqual(unmarked(2));
    expect(await keyspace.command(0, false)).toEqual(unmarked(3));
    await expect(keyspace.query(0, true)).rejects.toMatchObject({ code: "QUERY_FAILED" });
    expect(await keyspace.query(0, false)).toEqual(unmarked(3));
    // A failure restores the value from the engine.
    const calls = [false, true, false].map((fails) => keyspace.command(0, fails).catch(() => null));
    expect(await Promise.all(calls)).toEqual([unmarked(4), null, unmarked(5)]);
  },
);

/** Joins and leaves a room of some size, and returns what the hook received for each command. */
async function hookCalls(size: number, isInTransaction: boolean) {
  const rooms: ValuePerKey<Map<number, object>, string, number, null, null, null> = {
    command(room, _size, _key, member) {
      const members = room ?? new Map(Array.from({ length: size }, (_, at) => [at, { at }]));
      if (room !== undefined && !members.delete(member)) members.set(member, { at: member });
      return [null, 1, members, 1];
    },
    query: () => [null, 1],
  };
  type Room = Map<number, object> | undefined;
  const calls: { before: Room; after: Room; member: number; seen: unknown[] }[] = [];
  const onCommandCommitted = (
    before: Room,
    ...[, , member, , after]: [number, string, number, null, Room, number]
  ) => {
    const seen = [before?.has(member), after?.has(member), before?.size, after?.size];
    calls.push({ before, after, member, seen });
  };
  const { kv } = await openNode();
  const keyspace = await kv.openKeyspace("rooms", rooms, { onCommandCommitted }, { maxShards: 1 });
  await keyspace.command("lobby", 0);
  const send = (member: number) =>
    isInTransaction
      ? kv.atomic().command(keyspace, "lobby", member).commit()
      : keyspace.command("lobby", member);
  const decoded = objectsDecoded();
  for (const member of [-1, -2]) await send(member);
  await Promise.all([-3, -1, -2, -3, 5, 5].map(send));
  await eventually("all hook calls", () => calls.length === 9);
  return { calls: calls.slice(1), decoded: objectsDecoded() - decoded };
}

it.each(
  [ENTRIES, HOOK_COPY_ENTRIES_MAX - 1, 2 * HOOK_COPY_ENTRIES_MAX].flatMap((size) => [
    [size, false] as const,
    [size, true] as const,
  ]),
)(
  "a hook sees a Map of %i before and after each command (transactions: %s)",
  async (size, isInTransaction) => {
    const { calls, decoded } = await hookCalls(size, isInTransaction);
    const sizes = [0, 1, 2, 3, 2, 1, 0, -1, 0].map((added) => size + added);
    const expected = calls.map((_, at) => {
      const [before, after] = [sizes[at]!, sizes[at + 1]!];
      return [after < before, after > before, before, after];
    });
    expect(calls.map(({ seen }) => seen)).toEqual(expected);
    // The leader and its hook each decode the value once.
    if (!isInTransaction) expect(decoded).toBeLessThan(3 * size);
    const kept = calls.map(({ before, after, member }) => [
      before?.has(member),
      after?.has(member),
      before?.size,
      after?.size,
    ]);
    expect(kept).toEqual(expected);
  },
);

type Numbers = Map<number, number>;

/** A large Map as its leader changes it, and as its hook follows it. */
function followedMap() {
  const model: Numbers = new Map(
    Array.from({ length: 2 * HOOK_COPY_ENTRIES_MAX }, (_, at) => [at, at]),
  );
  const load = () => new ChunkedValue(chunksOf(model)!, 1, () => []);
  const [leader, view] = [load(), new HookView(load())];
  leader.watch(true);
  const change = (edit: (map: Numbers) => void) => {
    edit(model);
    edit(leader.root as Numbers);
    leader.capture(leader.root, 1);
    return view.follow(leader.takeChanges()) as [Numbers, Numbers];
  };
  return { model, change };
}

it("the Maps that a hook keeps never change, and lookups copy none of them", () => {
  const { model, change } = followedMap();
  const kept: [version: Numbers, expected: Numbers][] = [];
  using fill = vi.spyOn(LazyMap, "fill");
  // Enough changes to start new histories.
  for (let step = 0; step < 3 * HOOK_COPY_ENTRIES_MAX; step++) {
    const key = (step * 7) % 1_000;
    const was = model.get(key);
    const [before, after] = change((map) => {
      if (step % 3 !== 0) map.delete(key);
      if (step % 3 !== 1) map.set(key, -step);
    });
    const isRight = before.get(key) === was && after.get(key) === model.get(key);
    if (!isRight || after.size !== model.size) expect.fail(`step ${step}`);
    if (step % 2_000 === 0) kept.push([after, new Map(model)]);
  }
  expect(fill.mock.calls.filter(([map]) => map instanceof LazyMap).length).toBe(0);
  for (const [version, expected] of kept) {
    const keys = Array.from({ length: 1_000 }, (_, key) => key);
    expect(keys.map((key) => version.get(key))).toEqual(keys.map((key) => expected.get(key)));
    expect([...version].join()).toBe([...expected].join());
  }
});

it("a hook's large Map can be compared, shown, stored and changed, and never clones as empty", () => {
  const { model, change } = followedMap();
  const next = () => change((map) => map.set(0, map.get(0)! + 1));
  expect(isDeepStrictEqual(...next())).toBe(false);
  expect(inspect(next()[1])).toContain("0 => 2,");
  expect(isDeepStrictEqual(copyValue(next()[1]), model)).toBe(true);
  expect(isDeepStrictEqual(new Map(next()[1]), model)).toBe(true);
  expect(() => structuredClone(next()[1])).toThrow("Pass copyValue(value)");
  next()[0].clear();
  expect(next()[1].size).toBe(model.size);
});
