/** What a snapshot's view shows on one node, and its limits. */
import { expect, expectTypeOf, it, vi } from "vitest";
import { HELD_SNAPSHOTS_MAX } from "../../../../ts/cluster/snapshots/read-views.ts";
import { defineModel, type Key, openStore, type StoreSnapshot } from "../../../../ts/index.ts";
import { SNAPSHOTS_MAX } from "../../../../ts/node/keyspaces/snapshots.ts";
import { FOUR_SHARDS, range } from "../listing/support.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf, waitForEvictedKeys } from "../support/internals.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { collect, eventually, sleep, waitForShards } from "../support/waiting.ts";

const ONE_SHARD = { maxShards: 1 };

const User = defineModel({
  initial: (_key: string) => ({ email: "", visits: 0 }),
  commands: {
    rename(user, email: string) {
      user.email = email;
    },
  },
  queries: {
    email: (user) => user.email,
    visits: (user) => user.visits,
    fail: (): never => {
      throw new Error("broken");
    },
  },
  indexes: { email: { fields: ["email"], unique: true } },
});

it("every read of a store shows the state at the call, whatever is written meanwhile", async () => {
  const node = await openNode();
  const indexes = { n: { fields: ["n"], unique: true } };
  const store = await openStore({ kv: node.kv, policy: FOUR_SHARDS, ordered: true, indexes });
  await waitForShards(node, "store", 4);
  const entries = range(0, 500).map((n) => ({ key: [n % 2 ? "odd" : "even", n], value: { n } }));
  await store.setMany(entries.map(({ key, value }) => [key, value]));
  await store.list({ limit: 1 }); // Waits for every shard's index.
  await store.snapshot(async (view) => {
    await store.clear({ prefix: ["odd"] });
    await store.set(["even", 0], { n: -1 });
    await store.set("new", { n: 1 });
    expect(await view.get(["even", 0])).toEqual({ n: 0 });
    expect(await view.getMany([["odd", 1], "new"])).toEqual([{ n: 1 }, undefined]);
    expect([await view.count(), await view.count({ prefix: ["odd"] })]).toEqual([500, 250]);
    expect(await collect(view.keys())).toHaveLength(500);
    const odd = entries.filter(({ value }) => value.n % 2);
    expect(await collect(view.entries({ prefix: ["odd"] }))).toEqual(odd);
    const { cursor } = await view.list({ reverse: true, limit: 1 });
    expect((await view.list({ reverse: true, limit: 1, cursor })).entries).toEqual([odd.at(-2)]);
    expect(await collect(view.index("n").entries())).toEqual(entries);
    expect(await view.index("n").count({ start: [400] })).toBe(100);
    expect(await view.index("n").get(1)).toEqual(entries[1]);
    expect(await view.index("n").get(-1)).toBeUndefined();
    expect(view).not.toHaveProperty("set");
  });
  expect(await store.snapshot((view) => view.count())).toBe(251);
  await eventually("the views to be freed", () => coreOf(node).snapshots.views.size === 0);
});

it("reads models and stores together, with their types", async () => {
  const { kv } = await openNode();
  const users = await kv.openKeyspace("users", User, { ordered: true });
  const store = await openStore<number>({ kv });
  await Promise.all([users.at("ada").rename("old"), store.set("n", 1)]);
  const result = await kv.snapshot([users, store, "users"], async (view) => {
    await Promise.all([users.at("ada").rename("new"), store.set("n", 2)]);
    const pinned = view.keyspace(users);
    const email = await pinned.at("ada").email();
    expectTypeOf(email).toEqualTypeOf<string | undefined>();
    const visits = await view.query(users, "ada", "visits");
    expectTypeOf(visits).toEqualTypeOf<number | undefined>();
    const { entries } = await pinned.list({ query: "email" });
    expectTypeOf(entries[0]!.value).toEqualTypeOf<string>();
    const found = await pinned.index("email").get("old", { query: "visits" });
    expectTypeOf(found!.value).toEqualTypeOf<number>();
    expectTypeOf(store.in(view)).toEqualTypeOf<StoreSnapshot<number>>();
    expect(await view.keyspace("users").queryMany(["ada"], "email")).toEqual(["old"]);
    // @ts-expect-error A view has no commands.
    await expectCode(() => pinned.at("ada").rename("x"), "INVALID_ARGUMENT");
    // @ts-expect-error The model has no such query.
    await expectCode(() => pinned.query("ada", "age"), "INVALID_ARGUMENT");
    // @ts-expect-error The model has no such index.
    await expectCode(() => pinned.index("age").list(), "NO_SUCH_INDEX");
    await expectCode(() => pinned.query("ada", "fail"), "QUERY_FAILED");
    return [email, visits, entries, found?.key, await store.in(view).get("n")];
  });
  expect(result).toEqual(["old", 0, [{ key: "ada", value: "old" }], "ada", 1]);
});

it("judges TTLs at its own moment", async () => {
  const store = await openStore({ kv: (await openNode()).kv, ordered: true });
  await store.set("gone", 1, { ttl: 1 });
  await store.set("stays", 1, { ttl: 600_000 });
  await sleep(5);
  await store.snapshot(async (view) => {
    const ttl = await view.ttl("stays");
    await store.expire("stays", 1);
    await eventually("the key to expire", async () => (await store.count()) === 0);
    expect(await view.ttl("stays")).toBe(ttl);
    expect(await view.getMany(["gone", "stays"])).toEqual([undefined, 1]);
    expect([await view.count(), await collect(view.keys())]).toEqual([1, ["stays"]]);
    expect((await view.list()).entries).toEqual([{ key: "stays", value: 1 }]);
  });
});

it("runs the callback again once the first listing has built the store's index", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: FOUR_SHARDS });
  await store.setMany(range(0, 50).map((n) => [n, n]));
  expect(await store.snapshot((view) => collect(view.entries()))).toHaveLength(50);
});

it("outlives splits and merges", async () => {
  const node = await openNode();
  const policy = { minShards: 1, maxShards: 4 };
  const store = await openStore({ kv: node.kv, policy, ordered: true });
  const entries = range(0, 300).map((n) => ({ key: n, value: n }));
  await store.setMany(entries.map(({ key, value }) => [key, value]));
  const expectAll = async (view: StoreSnapshot) => {
    expect(await collect(view.entries())).toEqual(entries);
    expect([await view.count(), (await collect(view.keys())).length]).toEqual([300, 300]);
    expect(await view.getMany(range(0, 300))).toEqual(range(0, 300));
  };
  const run = vi.fn(async (whole: StoreSnapshot) => {
    await node.fleet.admin.split("store_0");
    await store.list({ limit: 1 }); // Waits for every shard's index.
    await store.snapshot(async (halves) => {
      await store.clear();
      // The planner may merge the empty shards first.
      await eventually("the merge", async () => {
        const second = (await node.kv.shards("store"))[1];
        if (second !== undefined) await node.fleet.admin.merge(second.name).catch(() => undefined);
        return second === undefined;
      });
      await expectAll(halves);
    });
    await expectAll(whole);
  });
  await store.snapshot(run);
  expect(run).toHaveBeenCalledOnce();
});

it("reads evicted keys and large values that have since been deleted", async () => {
  const node = await openNode({ dataDir: scratchDirectory(), memory: "16 MiB" });
  const store = await openStore({ kv: node.kv, policy: ONE_SHARD, ordered: true });
  const map = new Map(range(0, 5_000).map((n) => [n, { text: `${n}`.repeat(20) }]));
  await store.set(["map"], map);
  const keys = range(0, 600);
  const fill = (ids: Key[]) =>
    store.setMany(
      ids.map((id) => [id, "x".repeat(20_000)]),
      { timeout: 60_000 },
    );
  await fill(keys);
  await waitForEvictedKeys(node, "store_0", keys.length / 4);
  await store.snapshot(async (view) => {
    await store.clear();
    // This teaches the live index to skip the deleted keys.
    expect((await store.list()).entries).toEqual([]);
    const listed = await collect(view.entries());
    expect(listed.map(({ key }) => key)).toEqual([...keys, ["map"]]);
    expect(listed.at(-1)?.value).toEqual(map);
    expect(await view.get(["map"])).toEqual(map);
    expect(await view.get(7)).toHaveLength(20_000);
    expect(await view.count({ start: 100, end: 200 })).toBe(100);
  });
});

it("ends when it retains too much memory, but not for sharing much", async () => {
  const node = await openNode({ memory: "16 MiB" });
  const store = await openStore({ kv: node.kv, policy: ONE_SHARD });
  const fill = (text: string) => store.setMany(range(0, 60).map((n) => [n, text.repeat(100_000)]));
  const measured = vi.spyOn(coreOf(node).engine, "bytesRetained");
  await fill("a");
  const reading = store.snapshot((oldest) =>
    store.snapshot(async (older) => {
      await eventually("two measurements", () => measured.mock.calls.length > 2);
      expect(await oldest.get(0)).toHaveLength(100_000);
      await fill("b");
      await store.snapshot(async (newer) => {
        await fill("c");
        const error = await eventually("the older snapshot to end", () =>
          older.get(0).then(
            () => undefined,
            (it) => it,
          ),
        );
        expect(await newer.get(0)).toMatch(/^b/);
        throw error;
      });
    }),
  );
  expect((await expectCode(() => reading, "SNAPSHOT_EXPIRED")).message).toContain("memory");
});

it("ends with its callback, its timeout or its signal", async () => {
  const node = await openNode();
  const store = await openStore({ kv: node.kv, ordered: true });
  const view = await store.snapshot((it) => it);
  const reads = [() => view.get(1), view.list, view.count, () => collect(view.keys())];
  for (const read of reads) await expectCode(read, "SNAPSHOT_EXPIRED");
  const hang = () => new Promise<never>(() => undefined);
  await expectCode(() => store.snapshot(hang, { timeout: 300 }), "SNAPSHOT_EXPIRED", "TIMEOUT");
  const aborts = new AbortController();
  const abort = () => {
    aborts.abort();
    return hang();
  };
  await expectCode(() => store.snapshot(abort, { signal: aborts.signal }), "ABORTED");
  await expect(store.snapshot(() => Promise.reject("own"))).rejects.toBe("own");
  await eventually("the views to be freed", () => coreOf(node).snapshots.views.size === 0);
});

it.each([
  { limit: "member", count: HELD_SNAPSHOTS_MAX, atOnce: 1 },
  { limit: "process", count: SNAPSHOTS_MAX, atOnce: 1_000 },
])("refuses snapshots beyond the limit of a $limit", async ({ limit, count, atOnce }) => {
  const store = await openStore({ kv: (await openNode()).kv, policy: ONE_SHARD });
  const finishes: (() => void)[] = [];
  const held: Promise<void>[] = [];
  const hold = () =>
    new Promise<void>((started) => {
      const wait = (finish: () => void) => {
        finishes.push(finish);
        started();
      };
      held.push(store.snapshot(() => new Promise<void>(wait), { timeout: 600_000 }));
    });
  while (held.length < count) await Promise.all(range(0, atOnce).map(hold));
  const error = await expectCode(() => store.snapshot(() => 1), "OVERLOADED");
  expect(error).toMatchObject({ budget: "snapshots", message: expect.stringContaining(limit) });
  for (const finish of finishes) finish();
  await Promise.all(held);
  expect(await store.snapshot(() => 1)).toBe(1);
});

it("rejects invalid arguments", async () => {
  const [{ kv }, other] = [await openNode(), await openNode()];
  const store = await openStore({ kv });
  const [unnamed, foreign] = [
    await openStore({ kv, name: "b" }),
    await openStore({ kv: other.kv }),
  ];
  const nothing = () => undefined;
  for (const keyspaces of [[], "store", [7], [null], [foreign], nothing])
    await expectCode(() => kv.snapshot(keyspaces as never, nothing), "INVALID_ARGUMENT");
  await expectCode(() => kv.snapshot([store], 7 as never), "INVALID_ARGUMENT");
  await expectCode(() => kv.snapshot(["none"], nothing), "NO_SUCH_KEYSPACE");
  for (const options of [{ timeout: 0 }, { timeout: 3_600_001 }, { id: "a" }, null])
    await expectCode(() => store.snapshot(nothing, options as never), "INVALID_OPTION");
  for (const outside of [unnamed, foreign])
    await expectCode(() => kv.snapshot([store], (view) => outside.in(view)), "INVALID_ARGUMENT");
  await expectCode(() => store.snapshot((view) => view.get({} as never)), "INVALID_KEY");
});
