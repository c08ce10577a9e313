/** Stale queries on large values see the local replica's state and decode only the changes. */
import { fc } from "@fast-check/vitest";
import { expect, it, vi } from "vitest";
import { objectsDecoded } from "../../../../ts/base/codec/decoder.ts";
import type { DataModule, RaftKVNode, ValuePerKey } from "../../../../ts/index.ts";
import { startCluster } from "../../../integration/node/support/cluster.ts";
import { coreOf } from "../../../integration/node/support/internals.ts";
import { waitForPlacement } from "../../../integration/node/support/placement.ts";
import { eventually } from "../../../integration/node/support/waiting.ts";

const ENTRIES = 300;
const STALE = { consistency: "stale" } as const;

type Rows = Map<unknown, { text: string }>;
type Tables = readonly [Rows, ...unknown[]];

const rowsOf = (length: number, width = 20): Rows =>
  new Map(Array.from({ length }, (_, at) => [at, { text: `${at}`.padEnd(width) }]));

/** An action returns the new value, `undefined` to keep the object, or `null` to delete it. */
const ACTS = {
  set: ([rows], at) => void rows.set(at, { text: `of ${rows.size}` }),
  remove: ([rows], at) => void rows.delete(at),
  removeLast: ([rows]) => void rows.delete([...rows.keys()].at(-1)),
  copy: ([rows, ...rest]) => [new Map(rows), ...rest],
  turn: ([rows, ...rest]) => [new Map([...rows].reverse()), ...rest],
  second: ([rows, other]) => (other ? [rows] : [rows, rowsOf(100)]),
  note: (tables, at) => [...tables, at],
  whole: () => [rowsOf(1), [...rowsOf(ENTRIES).values()]],
  small: () => [rowsOf(1)],
  wide: () => [rowsOf(ENTRIES, 1_000)],
  gone: () => null,
} satisfies Record<string, (tables: Tables, at: number) => Tables | null | undefined>;

type Act = readonly [name: keyof typeof ACTS, at: number];

const listed = (_name: string, part: unknown) => (part instanceof Map ? [...part] : part);

const tables: ValuePerKey<Tables, number, Act, null, null, string> = {
  command(before = [rowsOf(ENTRIES)], size, _key, [name, at], context) {
    const left = ACTS[name](before, at);
    context.endsAt = 4e12 + at;
    return [null, 1, left === null ? undefined : (left ?? before), size + 1];
  },
  query: (value, size, _key, _, { endsAt }) => [JSON.stringify([size, endsAt, value], listed), 1],
};

async function rolesIn(nodes: readonly RaftKVNode[], name: string) {
  await waitForPlacement(nodes);
  const group = coreOf(nodes[0]!).group(name)!.id;
  const replicaOf = (node: RaftKVNode) => coreOf(node).host.replica(group)!;
  const leader = await eventually("a leader", () => nodes.find((it) => replicaOf(it).leading));
  const follower = nodes.find((node) => node !== leader)!;
  const caughtUp = () =>
    eventually("the follower", () => replicaOf(follower).reached >= replicaOf(leader).reached);
  return { leader, follower, caughtUp };
}

async function start(memory = "1 GiB") {
  const { nodes } = await startCluster(3, { memory });
  await Promise.all(nodes.map(({ kv }) => kv.init()));
  for (const { kv } of nodes) await kv.openKeyspace("kv", tables, null, { maxShards: 1 });
  const { leader, follower, caughtUp } = await rolesIn(nodes, "kv_0");
  /** Runs the actions, checks the follower's answer, and returns how many objects it decoded. */
  const play = async (key: number, ...acts: Act[]): Promise<number> => {
    for (const act of acts) await leader.kv.command("kv", key, act);
    const expected = await leader.kv.query("kv", key, null);
    await caughtUp();
    const before = objectsDecoded();
    const answer = follower.kv.query("kv", key, null, STALE);
    const made = objectsDecoded() - before;
    expect(await answer).toBe(expected);
    return made;
  };
  return { follower, play };
}

it("a follower's answer matches the leader's after any sequence of changes", async () => {
  const { play } = await start();
  const names = fc.oneof(
    fc.constantFrom("set", "remove", "removeLast", "copy"),
    fc.constantFrom(...(Object.keys(ACTS) as Act[0][])),
  );
  const acts = fc.array(fc.tuple(names, fc.nat(5)), { maxLength: 3 });
  let key = 0;
  const property = fc.property(fc.array(acts, { minLength: 4, maxLength: 8 }), async (all) => {
    key++;
    for (const some of all) await play(key, ...some);
  });
  await fc.assert(property, { numRuns: 30 });
});

it("a follower decodes only the changed entries of a large Map, and no unchanged value", async () => {
  const { play } = await start();
  await play(0, ["set", 0]);
  expect(await play(0, ["set", 1], ["remove", 2], ["set", 2], ["note", 0])).toBeLessThan(10);
  await play(1, ["whole", 0]);
  expect(await play(1)).toBeLessThan(10);
});

it("the follower cache stays within its memory limit", async () => {
  const { play } = await start("16 MiB");
  for (let key = 0; key < 10; key++) await play(key, ["wide", 0]);
  let made = 0;
  for (let key = 0; key < 10; key++) made += await play(key);
  expect(made).toBeGreaterThan(4 * ENTRIES);
});

it("a follower does not report a key as missing if it moves during the lookup", async () => {
  const { follower, play } = await start();
  await play(0, ["small", 0]);
  const { engine } = coreOf(follower);
  vi.spyOn(engine, "tryFindRecord").mockImplementationOnce((group) => {
    const reach = engine.shardSummary(group)!;
    vi.spyOn(engine, "shardSummary").mockReturnValueOnce({ ...reach, end: 0 });
    return null;
  });
  expect(await follower.kv.query("kv", 0, null, STALE)).toBeTypeOf("string");
});

it("a follower decodes only the changes to a consensus group's state", async () => {
  const module: DataModule<Rows, string, null, null, string> = {
    init: () => rowsOf(10 * ENTRIES),
    command: (rows, text) => [null, rows.set(0, { text })],
    query: (rows) => rows.get(0)!.text,
  };
  const { nodes } = await startCluster(3);
  for (const { fleet } of nodes) await fleet.bindGroupModule("rows", module);
  await nodes[0]!.fleet.addConsensusGroup("rows", 3, { module });
  const { leader, follower, caughtUp } = await rolesIn(nodes, "rows");
  let made = 0;
  for (const text of ["first", "second", "third"]) {
    await leader.fleet.command("rows", text);
    await caughtUp();
    const before = objectsDecoded();
    expect(await follower.fleet.queryNonLeader("rows", null)).toBe(text);
    made = objectsDecoded() - before;
  }
  expect(made).toBeLessThan(ENTRIES);
});
