/** Counting and clearing a store's keys. */
import { expect, expectTypeOf, it, onTestFinished, vi } from "vitest";
import { connect, type Key, openStore, RaftKVError, type Store } from "../../../ts/index.ts";
import { BulkCommands } from "../../../ts/node/keyspaces/bulk-commands.ts";
import { queueModule } from "../../../ts/parts/queue/module.ts";
import type { KeyCache } from "../../../ts/shard/cache/key-cache.ts";
import { ExpiryScanner } from "../../../ts/shard/leader/expiry/expiry.ts";
import { Leadership } from "../../../ts/shard/leader/leadership.ts";
import type { NativeShard } from "../../../ts/shard/leader/native-shard.ts";
import { CLEARED_KEYS_PER_ENTRY } from "../../../ts/shard/leader/write/bulk-clear.ts";
import { createTestCluster } from "../../../ts/tools/testing/index.ts";
import { newClient, startMembers } from "../clients/members.ts";
import { FOUR_SHARDS, fill, openOrdered, range } from "../node/listing/support.ts";
import { coreOf } from "../node/support/internals.ts";
import { mapModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";

const ONE_SHARD = { maxShards: 1 };
const PATIENT = { retry: 30 };
const STEPS = 3;
const MANY = STEPS * CLEARED_KEYS_PER_ENTRY;

const under = (name: string, count: number) => range(0, count).map((at) => [name, at]);

async function setAll(store: Store, keys: readonly Key[], ttl?: number): Promise<void> {
  for (let at = 0; at < keys.length; at += 1_000)
    await Promise.all(keys.slice(at, at + 1_000).map((key) => store.set(key, 1, { ttl })));
}

/** Runs `before` ahead of each command of a `clear`. */
function beforeEachStep(before: (step: number) => unknown): void {
  const { send } = BulkCommands.prototype;
  let step = 0;
  const spy = vi.spyOn(BulkCommands.prototype, "send");
  spy.mockImplementation(async function (this: BulkCommands, ...call) {
    await before(step++);
    return send.apply(this, call);
  });
  onTestFinished(() => spy.mockRestore());
}

it("selects the keys that a listing does", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: FOUR_SHARDS });
  const bytes = (...content: number[]) => Uint8Array.from(content);
  const keys = [
    ...["user", "user:", "user:1", "user:é", "user:😀", "user;", 1, 2, 3, true],
    ...[["user"], ["user", 1], ["user", 1, "a"], ["user", 2], ["users", 1], [["user"], 1]],
    ...[bytes(1), bytes(1, 255), bytes(2)],
  ];
  const cases = [
    [{ prefix: "user:" }, 4],
    [{ prefix: ["user"] }, 3],
    [{ prefix: ["user"], start: ["user", 2] }, 1],
    [{ prefix: bytes(1) }, 2],
    [{ start: 1, end: 3 }, 2],
    [{ start: 3, end: 1 }, 0],
    [{ prefix: "none" }, 0],
    [{}, keys.length],
  ] as const;
  for (const [selector, count] of cases) {
    await setAll(store, keys);
    const { entries } = await store.list({ ...selector, values: false });
    expect(entries.map(({ value }) => value)).toEqual(Array(count).fill(undefined));
    expect(await store.count(selector)).toBe(count);
    expect(await store.clear(selector)).toBe(count);
    expect(await store.getMany(entries.map(({ key }) => key))).toEqual(
      entries.map(() => undefined),
    );
    expect(await store.count()).toBe(keys.length - count);
  }
  const { entries } = await store.list({ prefix: ["user"], values: false });
  expectTypeOf(entries[0]?.key).toEqualTypeOf<readonly Key[] | undefined>();
  await expect(store.list({ values: 0 as never })).rejects.toMatchObject({
    code: "INVALID_OPTION",
  });
});

it("covers the whole store without an index, and builds one for a prefix", async () => {
  const { kv } = await openNode();
  const store = await openStore({ kv, policy: ONE_SHARD, ordered: false });
  await setAll(store, under("a", MANY));
  expect([await store.count(), await store.clear(), await store.count()]).toEqual([MANY, MANY, 0]);
  await setAll(store, ["a1", "b1"]);
  for (const call of [store.count({ prefix: "a" }), store.clear({ prefix: "a" })].map((it) =>
    it.catch((error) => error.code),
  ))
    expect(await call).toBe("NOT_ORDERED");
  expect(await (await openStore({ kv, policy: ONE_SHARD })).clear({ prefix: "a" })).toBe(1);
});

it("never takes a mistake for the wish to clear everything", async () => {
  const store = await openStore({ kv: (await openNode()).kv });
  await setAll(store, ["user:1", ["user", 1]]);
  const mistakes = [
    ...["user:", ["user"], undefined, null, 0, /user/, new Map(), Promise.resolve({}), () => true],
    ...[{ prefx: "user:" }, { prefx: undefined }, Object.create({ prefx: "user:" })],
    ...[undefined, null, "", [], new Uint8Array(0), 1].map((prefix) => ({ prefix })),
    ...[{ start: undefined }, { end: undefined }, { limit: 1 }, { consistency: "stale" }],
  ].map((argument) => [argument]);
  for (const args of [...mistakes, [{}, { prefix: "user:" }]]) {
    await expect(Reflect.apply(store.clear, store, args)).rejects.toMatchObject({
      code: "INVALID_OPTION",
      outcome: "not applied",
    });
  }
  const partial = store.clear({ prefix: ["user", undefined as never] });
  await expect(partial).rejects.toMatchObject({ code: "INVALID_KEY" });
  await expect(store.count("user:" as never)).rejects.toMatchObject({ code: "INVALID_OPTION" });
  expect(await store.clear(Object.create({ prefix: "other" }))).toBe(0);
  expect(await store.count()).toBe(2);
});

it("leaves expired keys out of both numbers", async () => {
  const scanner = vi.spyOn(ExpiryScanner.prototype, "start").mockReturnValue();
  onTestFinished(() => scanner.mockRestore());
  await using cluster = await createTestCluster({ nodes: 1 });
  const store = await openStore({ kv: cluster.nodes[0]!.kv });
  for (const selector of [{ prefix: ["a"] }, {}]) {
    await setAll(store, under("a", 300), 60_000);
    await setAll(store, under("a", 100), 600_000);
    cluster.advanceTime(60_001);
    expect([await store.count(selector), await store.clear(selector)]).toEqual([100, 100]);
  }
});

it("lets other calls run between steps, and counts only its own deletions", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: ONE_SHARD, ordered: true });
  await setAll(store, under("a", MANY));
  beforeEachStep(async (step) => {
    // The key by which the first step is routed, and one behind and one ahead of the third.
    if (step === 0) await store.delete(["a", 0]);
    if (step === 2)
      await setAll(store, [
        ["a", 1],
        ["a", MANY],
      ]);
  });
  expect(await store.clear({ prefix: ["a"] })).toBe(MANY);
  expect((await store.list()).entries).toEqual([{ key: ["a", 1], value: 1 }]);

  await setAll(store, under("b", MANY));
  const counts = await Promise.all(range(0, 4).map(() => store.clear({ prefix: ["b"] })));
  expect(counts.reduce((sum, count) => sum + count)).toBe(MANY);
});

it("drops a key that a query caches while its deletion is in flight", async () => {
  const node = await openNode();
  const map = await openOrdered(node, ONE_SHARD);
  await fill(map, ["a"]);
  const { engine, host } = coreOf(node);
  const shard = [...host.all()].find(({ native }) => native !== null)!.native as NativeShard;
  (shard as unknown as { keys: KeyCache }).keys.clear([]);
  const propose = engine.propose.bind(engine);
  vi.spyOn(engine, "propose").mockImplementationOnce((group, number, bytes, length) => {
    const entry = bytes.slice(0, length);
    setImmediate(async () => {
      await map.query("a", "get");
      propose(group, number, entry, length);
    });
  });
  expect(await map.clear()).toBe(1);
  expect(await map.query("a", "get")).toBeUndefined();
});

it("reports an abort as partly applied, and a second call finishes", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: ONE_SHARD });
  await setAll(store, under("a", MANY));
  const controller = new AbortController();
  const options = { prefix: ["a"], signal: controller.signal };
  beforeEachStep((step) => step === 1 && controller.abort());
  await expect(store.clear(options)).rejects.toMatchObject({ code: "ABORTED", outcome: "unknown" });
  await expect(store.clear(options)).rejects.toMatchObject({ outcome: "not applied" });
  expect(await store.clear({ prefix: ["a"] })).toBe(MANY - CLEARED_KEYS_PER_ENTRY);
});

it("sends one step per page for all concurrent calls, and one at a time to a shard", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: ONE_SHARD, ordered: true });
  const callers = range(0, 100);
  await setAll(store, [...under("common", MANY), ...callers.map((at) => ["own", at, 1])]);
  const { send } = BulkCommands.prototype;
  const steps = { sent: 0, inFlight: 0, inFlightMax: 0 };
  using _ = vi.spyOn(BulkCommands.prototype, "send").mockImplementation(function (
    this: BulkCommands,
    ...call
  ) {
    steps.sent++;
    steps.inFlightMax = Math.max(steps.inFlightMax, ++steps.inFlight);
    return send.apply(this, call).finally(() => steps.inFlight--);
  });
  const counts = await Promise.all(callers.map(() => store.clear({ prefix: ["common"] })));
  expect(counts.reduce((sum, count) => sum + count)).toBe(MANY);
  expect(steps.sent).toBeLessThanOrEqual(STEPS + 1);
  const own = await Promise.all(callers.map((at) => store.clear({ prefix: ["own", at] })));
  expect(own).toEqual(callers.map(() => 1));
  expect(steps.inFlightMax).toBe(1);
});

it("aborts a call that waits for its turn, and stops taking turns when a step fails", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: ONE_SHARD, ordered: true });
  await setAll(store, ["a", "b", "c", "d"]);
  const failures: ((error: Error) => void)[] = [];
  beforeEachStep(() => new Promise((_, reject) => failures.push(reject)));
  const controller = new AbortController();
  const [first, aborted, ...others] = ["a", "b", "c", "d"].map((prefix) =>
    store
      .clear({ prefix, ...(prefix === "b" && { signal: controller.signal }) })
      .catch(({ code, outcome }) => `${code}, ${outcome}`),
  );
  await eventually("the first step", () => failures.length === 1);
  controller.abort();
  expect(await aborted).toBe("ABORTED, not applied");
  expect(failures).toHaveLength(1);
  const noLeader = new RaftKVError("NO_LEADER", "no leader", { outcome: "not applied" });
  failures.pop()!(noLeader);
  // In turns, each call would take its whole timeout to fail.
  await eventually("both other steps", () => failures.length === 2);
  for (const fail of failures) fail(noLeader);
  expect(await Promise.all([first, ...others])).toEqual(Array(3).fill("NO_LEADER, not applied"));
});

it("deletes what acknowledged transactions wrote, and makes running ones start over", async () => {
  const store = await openStore({ kv: (await openNode()).kv, policy: FOUR_SHARDS, ordered: true });
  for (const round of range(0, 20)) {
    const operation = store.atomic();
    for (const key of under(`round-${round}`, 8)) operation.set(key, 1);
    // The participants still hold their locks when this resolves.
    await operation.commit();
    const selector = { prefix: [`round-${round}`] };
    expect(await (round % 2 === 0 ? store.count(selector) : store.clear(selector))).toBe(8);
  }
  const seen: unknown[] = [];
  await store.transaction(async (tx) => {
    if (seen.push(await tx.get(["round-0", 0])) === 1) await store.clear({ prefix: ["round-0"] });
    await tx.set("copy", seen.at(-1) ?? null);
  });
  expect(seen).toEqual([1, undefined]);
});

it.each([{ prefix: ["a"] }, {}])(
  "counts exactly for %j across splits, a merge and a lost reply, and no replica reads a cleared key",
  async (selector) => {
    await using cluster = await createTestCluster({ options: { logger: null } });
    await using client = await connect({ seeds: cluster.nodes.map(({ address }) => address) });
    const open = ({ kv }: Pick<typeof client, "kv">) =>
      openStore({ kv, ordered: true, policy: { maxShards: 4 } });
    const members = await Promise.all(cluster.nodes.map(open));
    const store = await open(client);
    await setAll(members[0]!, under("a", 2 * MANY));
    await cluster.settled();
    const sample = under("a", 50);
    for (const member of [...members, ...members]) await member.getMany(sample);
    const options = { ...selector, ...PATIENT };
    const counting = store.count(options);
    await cluster.split("store");
    expect(await counting).toBe(2 * MANY);

    // The leader dies after a step has committed, and before it replies. A split follows.
    const { applied } = Leadership.prototype;
    let failover: Promise<unknown> | undefined;
    const lost = vi.spyOn(Leadership.prototype, "applied");
    onTestFinished(() => lost.mockRestore());
    const leader = await cluster.leaderOf("store_0");
    beforeEachStep(async (step) => {
      if (step === 0) {
        lost.mockImplementation(function (this: Leadership, ...entry) {
          const { context, bulk } = this as unknown as {
            context: { shard: { range: { start: number } } };
            bulk: { isBlocking: boolean };
          };
          if (failover !== undefined || !bulk.isBlocking || context.shard.range.start !== 0)
            return applied.apply(this, entry);
          failover = cluster
            .kill(leader)
            .then(() => cluster.restart(leader))
            .then(async () => {
              members[cluster.nodes.indexOf(leader)] = await open(leader);
            });
        });
      }
      if (step === 2) {
        await failover;
        await cluster.split("store", "store_0");
      }
    });
    expect(await store.clear(options)).toBe(2 * MANY);
    expect(failover).toBeDefined();
    expect(await leader.kv.shards("store")).toHaveLength(3);
    await failover;
    for (const reader of [store, ...members]) {
      expect(await reader.getMany(sample, PATIENT)).toEqual(sample.map(() => undefined));
      expect(await reader.count(options)).toBe(0);
    }

    await setAll(members[0]!, under("a", 100));
    let merging: Promise<unknown> | undefined;
    vi.mocked(BulkCommands.prototype.send).mockRestore();
    beforeEachStep(() => (merging ??= cluster.merge("store")));
    expect(await store.clear(options)).toBe(100);
  },
);

it("clears an ordered keyspace, and wakes those who wait for its keys", async () => {
  const map = await openOrdered(await openNode());
  await fill(map, under("a", 10));
  let isWaiting = () => {};
  const waiting = new Promise<void>((resolve) => {
    isWaiting = resolve;
  });
  const isGone = (value: unknown) => isWaiting() ?? value === undefined;
  const gone = map.waitFor(["a", 3], "get", isGone, { interval: 3_600_000 });
  await waiting;
  expect([await map.count({ prefix: ["a"] }), await map.clear({ prefix: ["a"] })]).toEqual([
    10, 10,
  ]);
  expect(await gone).toBeUndefined();
});

it("lets neither a client bypass a module, nor anyone a hook or a built-in part", async () => {
  const { member, seeds } = await startMembers(1);
  const { kv } = member;
  const client = await newClient(seeds);
  const denied = (text: string) => ({
    code: "ACCESS_DENIED",
    outcome: "not applied",
    message: expect.stringContaining(text),
  });
  const open = (hook: object | null) => kv.openKeyspace("map", mapModule, hook, ONE_SHARD);
  await fill(await open(null), ["a"]);
  const remote = await client.kv.openKeyspace("map", mapModule, null, ONE_SHARD);
  await expect(remote.clear()).rejects.toMatchObject(denied("on a member"));
  for (const name of ["onCommandCommitted", "onValueExpired"]) {
    const observed = await open({ [name]: () => {} });
    await expect(observed.clear()).rejects.toMatchObject(denied("commandOnAllKeys"));
  }
  expect(await (await open({ onElected: () => {} })).clear()).toBe(1);
  const jobs = await kv.openKeyspace("jobs", queueModule, null, ONE_SHARD);
  await jobs.command("queue", { type: "pause", isPaused: true });
  await expect(jobs.clear()).rejects.toMatchObject(denied("only a store"));
});
