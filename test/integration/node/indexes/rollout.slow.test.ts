/** Indexes on a model with `upgrade`, while members run different releases, reshard or die. */
import { afterAll, beforeAll, expect, it, onTestFinished, vi } from "vitest";
import { HASH_END } from "../../../../ts/base/limits.ts";
import { defineModel, openStore, type RaftKVNode } from "../../../../ts/index.ts";
import { Listing } from "../../../../ts/node/keyspaces/listing.ts";
import { LocalShards } from "../../../../ts/node/keyspaces/local-shards.ts";
import { UniqueIndexes } from "../../../../ts/node/keyspaces/unique-indexes.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { KeyRewriter } from "../../../../ts/shard/leader/write/key-rewriter.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { newClient } from "../../clients/members.ts";
import { range } from "../listing/support.ts";
import { coreOf, lifecycleOf } from "../support/internals.ts";
import { eventually } from "../support/waiting.ts";
import {
  BY_EMAIL,
  changesOf,
  fillOld,
  isVerified,
  New,
  newRelease,
  Old,
  type OldUser,
  PATIENT,
  renamed,
  type User,
} from "./releases.ts";

const NOT_READY = { code: "INDEX_NOT_READY", index: "email", action: "retry" };
const VIOLATION = { code: "UNIQUE_VIOLATION", index: "email" };
const BLOCKED = {
  code: "SHARD_BUSY",
  outcome: "not applied",
  message: expect.stringContaining("Finish the deployment"),
};

let cluster: TestCluster;
let a: TestNode;
let b: TestNode;
let c: TestNode;
/** The modules that each node opens when it starts. */
const deployed = new Map<string, Map<string, typeof Old | typeof New>>();

beforeAll(async () => {
  cluster = await createTestCluster({
    options: { balancingInterval: 3_600_000 },
    async start({ name, kv }) {
      for (const [keyspace, model] of deployed.get(name) ?? [])
        await kv.openKeyspace(keyspace, model as typeof New);
    },
  });
  [a, b, c] = cluster.nodes as [TestNode, TestNode, TestNode];
});
afterAll(() => cluster.close());

/** Opens a keyspace of two shards with a release, now and after each restart. */
function deploy<Model extends typeof Old | typeof New>(node: TestNode, name: string, model: Model) {
  deployed.getOrInsert(node.name, new Map()).set(name, model);
  const policy = { minShards: 2, maxShards: 4 };
  return node.kv.openKeyspace(name, model as typeof New, { policy });
}

/** Runs `work` while the shards keep their previous module, because read leases have yet to end. */
async function whileLeasesEnd<T>(rebind: () => Promise<unknown>, work: () => Promise<T>) {
  const leases = Promise.withResolvers<void>();
  const ending = vi.spyOn(LocalShards.prototype, "endReadLeases");
  ending.mockReturnValueOnce(leases.promise);
  const rebinding = rebind();
  await expect.poll(() => ending).toHaveBeenCalled();
  try {
    return await work();
  } finally {
    leases.resolve();
    await rebinding;
  }
}

async function startOld(name: string, keys: number) {
  onTestFinished(async () => {
    vi.restoreAllMocks();
    for (const modules of deployed.values()) modules.delete(name);
    await a.kv.deregisterKeyspace(name);
  });
  await Promise.all(cluster.nodes.map((node) => deploy(node, name, Old)));
  return fillOld(c, keys, name);
}

/** Makes these nodes lead the keyspace's shards, in their order. */
async function lead(name: string, ...leaders: RaftKVNode[]): Promise<void> {
  for (const [at, shard] of (await a.kv.shards(name)).entries()) {
    const { nodeName } = coreOf(leaders[at] ?? leaders[0]!);
    await eventually(`a leader of ${shard.name}`, async () => {
      await a.fleet.admin.transferLeader(shard.name, nodeName).catch(() => undefined);
      return (await a.kv.shards(name))[at]?.leader === nodeName;
    });
  }
}

it("is not ready during a rollout or a rollback, unless upgrade leaves its terms alone", async () => {
  const old = await startOld("users", 200);
  await lead("users", a, c);
  const before = changesOf(a);
  const users = await deploy(a, "users", New);
  const [email, city] = [users.index("email"), users.index("city")];
  expect(await email.status()).toMatchObject({ isReady: false });
  await expect(email.list()).rejects.toMatchObject(NOT_READY);
  await expect(email.count()).rejects.toMatchObject(NOT_READY);
  await expect(
    a.kv.snapshot([users], (at) => at.keyspace(users).index("email").count()),
  ).rejects.toMatchObject(NOT_READY);
  expect(await city.status()).toMatchObject({ isReady: true });
  expect(await city.count()).toBe(200);
  const stale = { consistency: "stale", limit: 500 } as const;
  expect((await city.list(stale)).entries).toHaveLength(200);
  expect(await city.count({ consistency: "stale" })).toBe(200);
  await expect(email.list(stale)).rejects.toMatchObject(NOT_READY);
  expect(changesOf(a)).toBe(before);

  await lead("users", a);
  const taking = users.at("eve").address("7@", { retry: 0, timeout: 3_500 });
  taking.catch(() => undefined);
  expect(await users.at(8).visit()).toBe(1);
  expect(await a.kv.transaction((tx) => tx.command(users, 9, "visit"))).toBe(1);
  await expect(taking).rejects.toMatchObject(BLOCKED);
  await expect(
    a.kv.transaction((tx) => tx.command(users, "eve", { address: "7@" })),
  ).rejects.toMatchObject(BLOCKED);

  await deploy(b, "users", New);
  await deploy(c, "users", New);
  await eventually("a ready index", async () => (await email.status()).isReady);
  expect(await email.count()).toBe(200);
  await expect(users.at("eve").address("7@")).rejects.toMatchObject(VIOLATION);

  await deploy(c, "users", Old);
  await lead("users", c);
  expect(await email.count()).toBe(200);
  await old.at("ada").address("ada@", PATIENT);
  await expect(email.get("ada@")).rejects.toMatchObject(NOT_READY);
  expect(await email.status()).toMatchObject({ isReady: false });
  await lead("users", a);
  await expect(email.get("ada@")).rejects.toMatchObject(NOT_READY);
  await deploy(c, "users", New);
  expect((await email.get("ada@", PATIENT))?.key).toBe("ada");
});

it("refuses a transaction at once during a rollout if its home is in another keyspace", async () => {
  await startOld("guests", 20);
  await startOld("visits", 0);
  const visits = await deploy(a, "visits", Old);
  const guests = await deploy(a, "guests", New);
  await lead("guests", a);
  for (const home of [a, c]) {
    await lead("visits", home);
    const both = a.kv
      .atomic()
      .command(guests, "eve", { address: "7@" })
      .command(visits, 1, "visit");
    await expect(both.commit({ timeout: 3_500 })).rejects.toMatchObject({
      ...BLOCKED,
      index: "email",
    });
  }
});

it("lets no two releases give out a term while one's unique index replaces the other's", async () => {
  const old = await startOld("swapped", 0);
  const guarded = { ...Old, indexes: { mail: { fields: ["mail"], unique: true } } };
  for (const node of cluster.nodes) await deploy(node, "swapped", guarded as typeof Old);
  const users = await deploy(a, "swapped", New);
  // Without values, neither leader has anything to convert.
  await lead("swapped", a, c);
  const claims = range(0, 16).map((key) => old.at(key).address("same@", { retry: 0 }));
  for (const claim of await Promise.allSettled(claims))
    expect(claim).toMatchObject({ reason: BLOCKED });
  for (const node of [b, c]) await deploy(node, "swapped", New);
  await users.at(0).address("same@", PATIENT);
  await expect(users.at(1).address("same@", PATIENT)).rejects.toMatchObject(VIOLATION);
});

it("lets the last member start although the former release wrote duplicates", async () => {
  const old = await startOld("twins", 10);
  await old.at("eve").address("7@");
  for (const node of [a, b]) await deploy(node, "twins", New);
  const users = await deploy(c, "twins", New);
  const email = users.index("email");
  expect(await email.status()).toMatchObject({ isReady: false });
  await expect(users.at("mallory").address("7@", PATIENT)).rejects.toMatchObject(VIOLATION);
  await users.at("eve").address("eve@", PATIENT);
  await eventually("a ready index", async () => (await email.status()).isReady);
});

it("reads another release's values once, however many callers there are", async () => {
  const old = await startOld("audited", 3_000);
  await lead("audited", c);
  const upgrade = vi.fn(renamed);
  const model = { ...newRelease(upgrade), indexes: { city: ["city"] } };
  const city = (await deploy(a, "audited", model as typeof New)).index("city");
  expect(upgrade).toHaveBeenCalledTimes(3_000);
  await old.at("ada").assign({ mail: "ada@", city: "Oslo" });
  const counts = await Promise.all(range(0, 50).map(() => city.count()));
  expect(new Set(counts)).toEqual(new Set([3_001]));
  expect(upgrade).toHaveBeenCalledTimes(3_001);
});

it("refuses a client's index that the members' release has emptied", async () => {
  await startOld("served", 20);
  const client = await newClient([a.address], { insecure: true });
  const lagging = { ...Old, indexes: { mail: ["mail"] } };
  await a.kv.createIndex("served", "mail", ["mail"]);
  const mail = (await client.kv.openKeyspace("served", lagging)).index("mail");
  expect(await mail.count()).toBe(20);
  for (const node of cluster.nodes) await deploy(node, "served", New);
  expect(await mail.status()).toMatchObject({ isReady: false });
  await lead("served", a);
  await expect(mail.count()).rejects.toMatchObject({ ...NOT_READY, index: "mail" });
  // This leader has never seen a value with the field.
  await lead("served", b);
  await expect(mail.count()).rejects.toMatchObject({ ...NOT_READY, index: "mail" });

  const counting = whileLeasesEnd(
    () => deploy(b, "served", lagging),
    () => mail.count(),
  );
  await expect(counting).rejects.toMatchObject({ ...NOT_READY, index: "mail" });
});

it("admits no duplicate while a rolled-back leader still runs the new release", async () => {
  const old = await startOld("returning", 1);
  await deploy(a, "returning", New);
  const isOnFirst = (await a.kv.listKeysInShard("returning_0")).length > 0;
  await lead("returning", ...(isOnFirst ? [c, a] : [a, c]));
  const takers = range(0, 8).map((at) => old.at(`taker ${at}`));
  const outcomes = await whileLeasesEnd(
    () => deploy(a, "returning", Old),
    () => Promise.allSettled(takers.map((it) => it.address("0@", { retry: 0, timeout: 1_000 }))),
  );
  expect(outcomes.map(({ status }) => status)).toContain("rejected");
  for (const taker of takers) expect((await taker.get()) ?? {}).not.toHaveProperty("email");
});

it("refuses the index of a client that is deployed before all members", async () => {
  await startOld("early", 20);
  const former = defineModel({
    initial: (_key: string | number): OldUser => ({ visits: 0 }),
    upgrade: (user: OldUser) => user,
    commands: {},
    queries: {},
  });
  for (const node of cluster.nodes) await deploy(node, "early", former as never);
  for (const field of ["email", "city"]) await a.kv.createIndex("early", field, [field]);
  const client = await newClient([a.address], { insecure: true });
  const next = { ...New, indexes: { email: ["email"], city: ["city"] } };
  const users = await client.kv.openKeyspace("early", next);
  const email = users.index("email");
  await expect(email.count()).rejects.toMatchObject(NOT_READY);
  await expect(email.list()).rejects.toMatchObject(NOT_READY);
  await expect(
    client.kv.snapshot([users], (at) => at.keyspace(users).index("email").list()),
  ).rejects.toMatchObject(NOT_READY);
  expect(await email.status()).toMatchObject({ isReady: false });
  expect(await users.index("city").count()).toBe(20);
  for (const node of cluster.nodes) await deploy(node, "early", next as never);
  await expect.poll(() => email.count().catch(() => null)).toBe(20);
});

it("converts through writes, a split, a merge and the death of the builder", async () => {
  await startOld("busy", 6_000);
  await deploy(a, "busy", New);
  const users = await deploy(b, "busy", New);
  await lead("busy", c, b);
  // Each page waits, so that the conversion outlasts the faults.
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  const { rewrite } = KeyRewriter.prototype;
  let pages = 0;
  vi.spyOn(KeyRewriter.prototype, "rewrite").mockImplementation(async function (
    this: KeyRewriter,
    keys,
  ) {
    if (++pages > 3) await released;
    return rewrite.call(this, keys);
  });
  const building = deploy(c, "busy", New).catch(() => undefined);
  await eventually("a partial conversion", () => pages > 3);
  const { progress, isReady } = await users.index("email").status();
  expect([progress > 0, progress < 1, isReady]).toEqual([true, true, false]);
  await cluster.kill(c);
  await building;
  await cluster.split("busy");

  const visited = range(0, 400).map((at) => 15 * at);
  const visits = visited.map((key, at) =>
    at % 4 === 0
      ? b.kv.transaction((tx) => tx.command(users, key, "visit"), { timeout: 60_000 })
      : users.at(key).visit(undefined, PATIENT),
  );
  release();
  await Promise.all([...visits, cluster.merge("busy")]);
  await eventually("a ready index", async () => (await users.index("email").status()).isReady);
  expect(await users.index("email").count(PATIENT)).toBe(6_000);
  for (const user of await users.queryMany(visited, "get")) expect(user?.visits).toBe(1);
  await expect(users.at("eve").address("7@", PATIENT)).rejects.toMatchObject(VIOLATION);
  await cluster.restart(c);
});

it("remembers a conversion through a restart, but not through another release", async () => {
  await startOld("kept", 20);
  for (const node of cluster.nodes) await deploy(node, "kept", New);
  await eventually("the record of the conversion", () => isVerified(c, "kept"));
  // Nothing can write the record again.
  vi.spyOn(UniqueIndexes.prototype, "search").mockRejectedValue(new Error("unavailable"));
  await cluster.restart(c);
  expect(isVerified(c, "kept")).toBe(true);
  for (const model of [Old, New]) {
    deployed.get(c.name)?.set("kept", model);
    await cluster.restart(c);
    expect(isVerified(c, "kept")).toBe(false);
  }
});

/** Waits until a follower has compared all values of its replicas with its own `upgrade`. */
function standingBy(node: TestNode, name: string): Promise<unknown> {
  const { shards } = lifecycleOf(node).gateway().keyspaces.get(name);
  return eventually("a follower's scan", () =>
    shards
      .values()
      .every((it) => it instanceof NativeShard && it.coverage.coveredBelow(1) === HASH_END),
  );
}

it("compares only the latest changes after a failover, with the new leader's own helpers", async () => {
  await startOld("standby", 2_000);
  // The same text as the others' `upgrade`, and the same result for all values so far.
  const helper = vi.fn((stored: User): User => {
    const user = renamed(stored);
    return user.email === "Ada@" ? { ...user, email: "ada@" } : user;
  });
  await deploy(b, "standby", newRelease(helper));
  await deploy(c, "standby", New);
  const users = await deploy(a, "standby", New);
  const email = users.index("email");
  await lead("standby", a);
  await standingBy(b, "standby");
  helper.mockClear();
  await users.at(7).visit();
  await users.at(8).remove();
  await lead("standby", b);
  expect(await email.count()).toBe(1_999);
  expect(helper.mock.calls.length).toBeLessThan(10);

  await lead("standby", a);
  await standingBy(b, "standby");
  await users.at("ada").address("Ada@", PATIENT);
  await lead("standby", b);
  expect((await email.get("ada@", PATIENT))?.key).toBe("ada");
  await expect(users.at("eve").address("ada@", PATIENT)).rejects.toMatchObject(VIOLATION);
});

it("answers at once with default options after opening, a failover and a restart", async () => {
  await startOld("plain", 500);
  const model = { ...New, indexes: { city: ["city"] } } as typeof New;
  const read = async (node: TestNode) => {
    const users = await deploy(node, "plain", model);
    expect(await users.index("city").count()).toBe(500);
    expect(await node.kv.snapshot([users], (at) => at.keyspace(users).index("city").count())).toBe(
      500,
    );
  };
  for (const node of cluster.nodes) await read(node);
  await lead("plain", c);
  await cluster.kill(c);
  await read(a);
  await cluster.restart(c);
  await lead("plain", c);
  await read(c);
});

it("enforces a unique index whose builder has died", async () => {
  const open = ({ kv }: TestNode) => openStore<{ email: string }>({ kv, name: "accounts" });
  const [store] = await Promise.all(cluster.nodes.map(open));
  await store!.set("ada", { email: "ada@" });
  const waiting = vi
    .spyOn(Listing.prototype, "waitUntilIndexed")
    .mockReturnValueOnce(new Promise(() => undefined));
  onTestFinished(() => waiting.mockRestore());
  void c.kv.createIndex("accounts", "email", BY_EMAIL);
  await eventually("the builder's wait", () => waiting.mock.calls.length > 0);
  await cluster.kill(c);
  await eventually("a ready index", async () => (await store!.index("email").status()).isReady);
  await expect(store!.set("eve", { email: "ada@" }, PATIENT)).rejects.toMatchObject(VIOLATION);
});
