/** Unique indexes on real nodes: every kind of write, races, and adding one to existing keys. */
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { TransactionRouter } from "../../../../ts/calls/transactions/router.ts";
import { PACED_COMMANDS_MAX } from "../../../../ts/calls/write/many-commands.ts";
import { defineModel, openStore, type RaftKVError, type RaftKVNode } from "../../../../ts/index.ts";
import { Listing } from "../../../../ts/node/keyspaces/listing.ts";
import { NativeShard } from "../../../../ts/shard/leader/native-shard.ts";
import { PROBES_MAX } from "../../../../ts/shard/leader/unique/check-window.ts";
import { CheckedBatches } from "../../../../ts/shard/leader/unique/checked-batches.ts";
import { UniqueTerms } from "../../../../ts/shard/leader/unique/unique-terms.ts";
import { FINDING } from "../../../../ts/shard/protocol/unique-terms.ts";
import { createTestCluster, type TestCluster } from "../../../../ts/tools/testing/index.ts";
import { newClient, startMembers } from "../../clients/members.ts";
import { FOUR_SHARDS, range } from "../listing/support.ts";
import { coreOf } from "../support/internals.ts";
import { openNode, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const HOUR_MS = 3_600_000;
const BY_EMAIL = { fields: ["email"], unique: true } as const;
const VIOLATION = { code: "UNIQUE_VIOLATION", index: "email", outcome: "not applied" };
const PATIENT = { retry: 30 };

interface User {
  email?: string | null | undefined;
  log: string[];
}

const Users = defineModel({
  initial: (_key: string): User => ({ log: [] }),
  commands: {
    set(user, email: string | null | undefined) {
      user.email = email;
      return user.log.push(String(email));
    },
    draw: (user, _: undefined, { random }) => (user.email = `drawn-${random()}`),
    expire(_user, ms: number, context) {
      context.endsAt = context.now + ms;
    },
    setLater(_user, email: string, context) {
      context.alarms = { [email]: context.now + HOUR_MS };
    },
    remove: (_user, _: undefined, context) => context.delete(),
  },
  queries: { get: (user) => user },
  alarm(user, email) {
    user.email = email;
  },
  indexes: { email: BY_EMAIL },
});

type Kv = Pick<RaftKVNode, "kv">;

const openUsers = ({ kv }: Kv, name = "users") =>
  kv.openKeyspace(name, Users, { policy: FOUR_SHARDS });

const openAccounts = ({ kv }: Kv, name = "accounts", isIndexed = true) =>
  openStore<{ email?: string | null }>({
    kv,
    name,
    policy: FOUR_SHARDS,
    ...(isIndexed && { indexes: { email: BY_EMAIL } }),
  });

/** The codes of the calls that fail, and the number of the others. */
async function outcomesOf(calls: readonly Promise<unknown>[]): Promise<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const outcome of await Promise.allSettled(calls)) {
    const name = outcome.status === "fulfilled" ? "done" : (outcome.reason as RaftKVError).code;
    counts[name] = (counts[name] ?? 0) + 1;
  }
  return counts;
}

describe("on three members", () => {
  let cluster: TestCluster;
  let handles: Awaited<ReturnType<typeof openUsers>>[];
  let users: (typeof handles)[number];
  let kv: RaftKVNode["kv"];
  const holderOf = async (email: string) => (await users.index("email").get(email))?.key;

  beforeAll(async () => {
    cluster = await createTestCluster({
      nodes: 3,
      start: async (node) => void (await openUsers(node)),
    });
    handles = await Promise.all(cluster.nodes.map((node) => openUsers(node)));
    users = handles[0]!;
    ({ kv } = cluster.nodes[0]!);
  });
  afterAll(() => cluster.close());

  it("refuses a taken term on every shard, and changes nothing", async () => {
    await users.at("ada").set("ada@");
    await users.at("ada").set("ada@");
    for (const key of range(0, 12).map((at) => `copy-${at}`)) {
      await users.at(key).set(key);
      await expect(users.at(key).set("ada@")).rejects.toMatchObject(VIOLATION);
      expect(await users.at(key).get()).toEqual({ email: key, log: [key] });
    }
    await expect(users.at("new").set("ada@")).rejects.toThrow(/index email .* key "new"/);
    expect(await users.at("new").get()).toBeUndefined();
    expect(await users.index("email").get("ada@", { query: "get" })).toEqual({
      key: "ada",
      value: { email: "ada@", log: ["ada@", "ada@"] },
    });
    expect(await holderOf("ada")).toBeUndefined();
  });

  it("frees the term of a changed, deleted or expired key", async () => {
    await users.at("first").set("passed@");
    await users.at("first").set("other@");
    await users.at("second").set("passed@");
    await users.at("second").remove();
    await users.at("third").set("passed@");
    await users.at("third").expire(HOUR_MS);
    await expect(users.at("fourth").set("passed@")).rejects.toMatchObject(VIOLATION);
    cluster.advanceTime(HOUR_MS);
    await users.at("fourth").set("passed@");
    expect(await holderOf("passed@")).toBe("fourth");
  });

  it("lets any number of keys have null or no term", async () => {
    const calls = range(0, 8).map((at) => users.at(`none-${at}`).set(at < 4 ? null : undefined));
    expect(await outcomesOf(calls)).toEqual({ done: 8 });
    await expect(users.index("email").get(null as never)).rejects.toMatchObject({
      code: "INVALID_TERM",
    });
  });

  it("keeps the call order around refused commands, and runs a command with an id once", async () => {
    await users.at("owner").set("owned@");
    const emails = ["a@", "owned@", undefined, undefined, "owned@", "b@", "a@"];
    const calls = emails.map((email) => users.at("ordered").set(email));
    expect(await outcomesOf(calls)).toEqual({ done: 5, UNIQUE_VIOLATION: 2 });
    const once = () => users.command("ordered", { set: "owned@" }, { id: "once" });
    await expect(once()).rejects.toMatchObject(VIOLATION);
    await users.at("owner").remove();
    expect(await Promise.all([once(), once()])).toEqual([6, 6]);
    const { log } = (await users.at("ordered").get())!;
    expect(log).toEqual(["a@", "undefined", "undefined", "b@", "a@", "owned@"]);
  });

  it.each([1, 2, 3, 7])(
    "refuses only the last command of a batch, after %i others",
    async (count) => {
      const key = `batch-${count}`;
      await users.at(`${key}-owner`).set(`${key}@`);
      const calls = [...Array(count), `${key}@`].map((email) => users.at(key).set(email));
      expect(await outcomesOf(calls)).toEqual({ done: count, UNIQUE_VIOLATION: 1 });
    },
  );

  it("checks a hot key's new terms in batches, and refuses only the taken ones", async () => {
    await users.at("busy-owner").set("busy@");
    using probes = vi.spyOn(UniqueTerms.prototype, "probe");
    const emails = range(0, 1_000).map((at) => (at % 10 === 9 ? "busy@" : `busy-${at}@`));
    const calls = emails.map((email) => users.command("busy", { set: email }, PATIENT));
    expect(await outcomesOf(calls)).toEqual({ done: 900, UNIQUE_VIOLATION: 100 });
    expect(probes.mock.calls.length).toBeLessThan(300);
    expect((await users.at("busy").get())?.log).toEqual(emails.filter((it) => it !== "busy@"));
  });

  it("stores the term that a random command has returned", async () => {
    expect(await holderOf(await users.at("random").draw())).toBe("random");
  });

  it.each(["commands", "transactions"])(
    "lets one of 400 %s win, with bounded work",
    async (kind) => {
      using probes = vi.spyOn(UniqueTerms.prototype, "probe");
      const calls = range(0, 400).map((at) => {
        const [key, command] = [`${kind}-${at}`, { set: `${kind}@` }];
        if (kind === "commands") return handles[at % 3]!.command(key, command, PATIENT);
        const operation = cluster.nodes[at % 3]!.kv.atomic().command("users", key, command);
        return operation.command("users", `${key}-other`, { set: key }).commit({ timeout: 60_000 });
      });
      expect(await outcomesOf(calls)).toEqual({ done: 1, UNIQUE_VIOLATION: 399 });
      expect(probes.mock.calls.length).toBeLessThan(400 * 20);
      expect(await users.index("email").count({ prefix: [`${kind}@`] })).toBe(1);
    },
  );

  it("lets a transaction swap terms, but not duplicate them", async () => {
    const keys = range(0, 8).map((at) => `ring-${at}`);
    const assign = (emailOf: (at: number) => string) => {
      const operation = kv.atomic();
      for (const [at, key] of keys.entries()) operation.command("users", key, { set: emailOf(at) });
      return operation.commit();
    };
    await assign((at) => `ring-${at}@`);
    await assign((at) => `ring-${(at + 1) % 8}@`);
    await expect(assign(() => "ring@")).rejects.toMatchObject(VIOLATION);
    // One key keeps the term that another gains.
    await expect(assign((at) => `ring-${Math.min(at + 1, 7)}@`)).rejects.toMatchObject(VIOLATION);
    await kv.transaction(async (tx) => {
      await tx.command("users", "ring-0", { set: "ring-2@" });
      await tx.command("users", "ring-1", { set: "ring-1@" });
    });
    const holders = await Promise.all(range(0, 4).map((at) => holderOf(`ring-${at}@`)));
    expect(holders).toEqual(["ring-7", "ring-1", "ring-0", "ring-2"]);
  });

  it("finds a term that a transaction moves between the answers of two shards", async () => {
    const keys = range(0, 8).map((at) => `mover-${at}`);
    await users.at("mover-7").set("moving@");
    const { ask } = Listing.prototype;
    for (const [at, key] of [...keys, ...keys, ...keys, ...keys].entries()) {
      const move = kv.atomic().command("users", keys.at((at % 8) - 1)!, { set: undefined });
      let settle = (_: unknown) => {};
      const moved = new Promise((resolve) => (settle = resolve));
      let asked = 0;
      // One shard answers before the move, and the others after it.
      using _ = vi.spyOn(Listing.prototype, "ask").mockImplementation(async function (
        this: Listing,
        ...args
      ) {
        if (asked++ !== Math.floor(at / 8)) return moved.then(() => ask.apply(this, args));
        const reply = await ask.apply(this, args);
        settle(move.command("users", key, { set: "moving@" }).commit({ timeout: 60_000 }));
        return reply;
      });
      expect(await holderOf("moving@")).toMatch(/^mover-/);
    }
  });

  it("refuses a transaction whose term a later one of its batch would replace", async () => {
    await users.at("keeper").set("kept@");
    const commit = (email: string) => kv.atomic().command("users", "hot", { set: email }).commit();
    const emails = range(0, 12).map((at) => (at % 4 === 2 ? "kept@" : `hot-${at}@`));
    expect(await outcomesOf(emails.map(commit))).toEqual({ done: 9, UNIQUE_VIOLATION: 3 });
    expect((await users.at("hot").get())?.log).toEqual(emails.filter((it) => it !== "kept@"));
  });

  it("checks the terms that any shard of a transaction gains", async () => {
    await users.at("old").set("old@");
    const keys = range(0, 8).map((at) => `old-${at}`);
    const commit = (taker: string) => {
      const operation = kv.atomic();
      for (const key of keys)
        operation.command("users", key, { set: key === taker ? "old@" : key });
      return operation.commit();
    };
    for (const key of keys)
      await expect(commit(key)).rejects.toMatchObject({ ...VIOLATION, key, function: "set" });
    await commit("nobody");
  });

  it("names the key that a transaction fails on, and its function if there is one", async () => {
    await users.at("named").set("named@");
    const site = { ...VIOLATION, keyspace: "users", key: "namesake", function: "set" };
    const taking = { set: "named@" };
    await expect(users.at("namesake").set("named@")).rejects.toMatchObject(site);
    const interactive = () => kv.transaction((tx) => tx.command("users", "namesake", taking));
    const atomic = () => kv.atomic().command("users", "namesake", taking).commit();
    for (const call of [interactive, atomic]) {
      // The later ones share a batch.
      const outcomes = await Promise.allSettled(range(0, 4).map(call));
      expect(outcomes).toMatchObject(range(0, 4).map(() => ({ reason: site })));
    }
    const twice = kv.transaction(async (tx) => {
      await tx.command("users", "namesake", taking);
      await tx.command("users", "namesake", { expire: HOUR_MS });
    });
    await expect(twice).rejects.toMatchObject({ ...VIOLATION, key: "namesake" });
    await expect(twice).rejects.not.toHaveProperty("function");
  });

  it("holds across a split, a merge and a restart", async () => {
    await users.at("mover").set("mover@");
    const expectRefusals = async () => {
      const calls = range(0, 8).map((at) =>
        users.command(`rival-${at}`, { set: "mover@" }, PATIENT),
      );
      expect(await outcomesOf(calls)).toEqual({ UNIQUE_VIOLATION: 8 });
    };
    await kv.setKeyspacePolicy("users", { minShards: 1, maxShards: 5 });
    await Promise.all([cluster.split("users"), expectRefusals()]);
    await expectRefusals();
    await Promise.all([cluster.merge("users"), expectRefusals()]);
    await cluster.kill(cluster.nodes[2]!);
    await cluster.restart(cluster.nodes[2]!);
    await expectRefusals();
  });
});

it("postpones an alarm that would duplicate a term", async () => {
  await using cluster = await createTestCluster({ nodes: 1 });
  const node = cluster.nodes[0]!;
  const users = await openUsers(node);
  const warnings: unknown[] = [];
  node.kv.events.on("warning", (warning) => warnings.push(warning));
  await users.at("ada").set("ada@");
  await users.at("bob").setLater("ada@");
  cluster.advanceTime(HOUR_MS);
  await users.at("bob").set("bob@");
  expect((await users.index("email").get("ada@"))?.key).toBe("ada");
  await users.at("ada").remove();
  cluster.advanceTime(24 * HOUR_MS);
  await eventually("the alarm", async () => (await users.at("bob").get())?.email === "ada@");
});

it("fails only the duplicates of a command on all keys", async () => {
  const users = await openUsers(await openNode());
  await Promise.all(range(0, 40).map((at) => users.at(`user-${at}`).set(`${at}@`)));
  const error = await users.commandOnAllKeys({ set: "all@" }).catch((it: RaftKVError) => it);
  expect(error).toMatchObject({ code: "COMMAND_FAILED", changed: 1, failed: 39 });
  expect(await users.index("email").count({ prefix: ["all@"] })).toBe(1);
  expect(await users.index("email").count()).toBe(40);
  expect(await users.commandOnAllKeys("draw")).toBe(40);
});

it("checks the puts of a client that knows of no index", async () => {
  const { member, seeds } = await startMembers(1);
  const client = await newClient(seeds);
  await openAccounts(member, "accounts", false);
  const store = await openAccounts(client, "accounts", false);
  await store.set("ada", { email: "ada@" });
  const indexed = await openAccounts(member);
  const calls = range(0, 20).map((at) => store.set(`copy-${at}`, { email: "ada@" }));
  expect(await outcomesOf(calls)).toEqual({ UNIQUE_VIOLATION: 20 });
  await expect(store.setIfAbsent("bob", { email: "ada@" })).rejects.toMatchObject(VIOLATION);
  await expect(store.setMany([["bob", { email: "ada@" }]])).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
  });
  await expect(store.atomic().set("bob", { email: "ada@" }).commit()).rejects.toMatchObject(
    VIOLATION,
  );
  await store.delete("ada");
  await store.set("bob", { email: "ada@" });
  expect(await indexed.index("email").get("ada@")).toEqual({
    key: "bob",
    value: { email: "ada@" },
  });
  const added = await openAccounts(client, "added-by-the-client");
  await added.set("ada", { email: "ada@" });
  await expect(added.set("bob", { email: "ada@" })).rejects.toMatchObject(VIOLATION);
});

it.each(["member", "client"])("paces a large setMany of a %s, in call order", async (caller) => {
  const { member, seeds } = await startMembers(1);
  await openAccounts(member);
  const store = await openAccounts(caller === "member" ? member : await newClient(seeds));
  const count = 2 * PACED_COMMANDS_MAX;
  const most = { checks: 0, probes: 0 };
  const now = { ...most };
  const track = (name: keyof typeof now, change: number) => {
    now[name] += change;
    most[name] = Math.max(most[name], now[name]);
  };
  const [{ check }, { probe }] = [CheckedBatches.prototype, TransactionRouter.prototype];
  onTestFinished(() => void vi.restoreAllMocks());
  vi.spyOn(CheckedBatches.prototype, "check").mockImplementation(function (
    this: CheckedBatches,
    key,
    then,
  ) {
    track("checks", 1);
    check.call(this, key, (verdict) => {
      track("checks", -1);
      then(verdict);
    });
  });
  vi.spyOn(TransactionRouter.prototype, "probe").mockImplementation(function (
    this: TransactionRouter,
    ...args
  ) {
    track("probes", FOUR_SHARDS.maxShards);
    return probe.apply(this, args).finally(() => track("probes", -FOUR_SHARDS.maxShards));
  });
  const entries = range(0, count).map((at) => [at, { email: `${at}@` }] as const);
  await store.set("first", { email: `${count - 3}@` });
  const failure = store.setMany(entries).catch((error: unknown) => error);
  const later = [
    store.delete(count - 1),
    store
      .atomic()
      .set(count - 2, { email: "later@" })
      .commit(),
  ];
  Object.assign(entries[count - 4]![1], { email: "changed@" });
  const outcomes = range(0, count).map((at) => (at === count - 3 ? "not applied" : "applied"));
  expect(await failure).toMatchObject({ code: "UNIQUE_VIOLATION", outcomes });
  expect(await Promise.all(later)).toMatchObject([true, { ok: true }]);
  expect(await store.getMany(range(count - 4, count))).toEqual([
    { email: `${count - 4}@` },
    undefined,
    { email: "later@" },
    undefined,
  ]);
  expect(most.checks).toBeLessThanOrEqual(PACED_COMMANDS_MAX);
  // The transaction's probes do not pass through the window.
  expect(most.probes).toBeLessThanOrEqual(PROBES_MAX + FOUR_SHARDS.maxShards);
});

it("reports the duplicates among existing keys, and refuses new ones meanwhile", async () => {
  const node = await openNode();
  const store = await openAccounts(node, "accounts", false);
  await store.setMany(range(0, 2_500).map((at) => [at, { email: `${1_000 + at}@` }]));
  await store.setMany([
    ["a", { email: "1999@" }],
    ["b", { email: "3000@" }],
    ["c", { email: "3000@" }],
    ["d", { email: null }],
    ["e", { email: null }],
  ]);
  const duplicates = [
    ["a", 999],
    ["b", "c", 2_000],
  ];
  await expect(openAccounts(node)).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
    index: "email",
    duplicates,
  });
  expect(await store.index("email").status()).toMatchObject({ progress: 1, isReady: false });
  await expect(store.index("email").get("3000@")).rejects.toMatchObject({
    code: "INDEX_NOT_READY",
    action: "fix",
    message: expect.stringContaining("Declare it again"),
  });
  await expect(store.setMany([["f", { email: "1000@" }]])).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
    index: "email",
  });
  await expect(store.set("f", { email: "1000@" })).rejects.toMatchObject(VIOLATION);
  await store.deleteMany(["a", "b", "c"]);
  const indexed = await openAccounts(node);
  expect((await indexed.index("email").get("3000@"))?.key).toBe(2_000);

  await node.kv.dropIndex("accounts", "email");
  await store.set("f", { email: "1000@" });
});

it("says when it lists only some keys of a duplicated term", async () => {
  const node = await openNode();
  const store = await openAccounts(node, "accounts", false);
  await store.setMany(range(0, 11).map((at) => [at, { email: "same@" }]));
  const reported = (message: unknown) => ({ duplicates: [range(0, 10)], message });
  const notice = "only the first 10 keys";
  await expect(openAccounts(node)).rejects.toMatchObject(reported(expect.stringContaining(notice)));
  await store.delete(10);
  await expect(openAccounts(node)).rejects.toMatchObject(
    reported(expect.not.stringContaining(notice)),
  );
});

it("needs all terms of a unique index for get", async () => {
  const { kv } = await openNode();
  const indexes = { seat: { fields: ["row", "seat"], unique: true }, row: ["row"] } as const;
  const store = await openStore({ kv, indexes });
  await store.set("ada", { row: "A", seat: 1 });
  await store.set("bob", { row: "A", seat: 2 });
  await expect(store.set("eve", { row: "A", seat: 2 })).rejects.toMatchObject({ index: "seat" });
  expect((await store.index("seat").get(["A", 2]))?.key).toBe("bob");
  await expect(store.index("seat").get("A" as never)).rejects.toThrow(
    /one term for each .* row, seat/,
  );
  await expect(store.index("row").get("A" as never)).rejects.toThrow(/not unique.* list/);
  await expect(store.index("seat").get(undefined as never)).rejects.toMatchObject({
    code: "INVALID_TERM",
  });
});

it("fails a write in time while a shard does not answer, and serves the key again", async () => {
  const users = await openUsers(await openNode());
  const probes = vi.spyOn(TransactionRouter.prototype, "probe");
  onTestFinished(() => probes.mockRestore());
  probes.mockResolvedValue([FINDING.unreachable]);
  const refused = users.command("ada", { set: "ada@" }, PATIENT);
  await users.at("bob").set(undefined);
  await expect(refused).rejects.toMatchObject({
    code: "SHARD_BUSY",
    index: "email",
    outcome: "not applied",
  });
  probes.mockRestore();
  expect(await users.at("ada").set("ada@")).toBe(1);
});

it("lets no key gain a term during a backup's cut", async () => {
  const node = await openNode();
  const users = await openUsers(node);
  const shards = [...coreOf(node).host.all()].flatMap(({ machine }) =>
    machine instanceof NativeShard && machine.keyspace === "users" ? [machine] : [],
  );
  const pauses = shards.map(({ transactions }) => transactions.pause(HOUR_MS));
  using probes = vi.spyOn(UniqueTerms.prototype, "probe");
  const gaining = users.command("ada", { set: "ada@" }, PATIENT);
  await eventually("a repeated check", () => probes.mock.calls.length > 2);
  expect(await users.at("ada").get()).toBeUndefined();
  for (const pause of pauses) pause.release();
  expect(await gaining).toBe(1);
});

it("restores a unique index, and refuses to restore a taken term", async () => {
  const directory = join(scratchDirectory(), "backup");
  const source = await openNode();
  const saved = await openAccounts(source);
  await saved.setMany(range(0, 50).map((at) => [at, { email: `${at}@` }]));
  await source.fleet.admin.backup(directory);

  const target = await openNode();
  await target.fleet.admin.restore(directory);
  const restored = await openAccounts(target, "accounts", false);
  await expect(restored.set("copy", { email: "7@" })).rejects.toMatchObject(VIOLATION);
  expect((await restored.index("email").get("7@"))?.key).toBe(7);

  await saved.delete(7);
  await saved.set("successor", { email: "7@" });
  await expect(source.fleet.admin.restore(directory)).rejects.toMatchObject({
    code: "UNIQUE_VIOLATION",
    index: "email",
  });
  expect(await saved.get(7)).toBeUndefined();
});

it("restores over keys that have traded terms", async () => {
  const directory = join(scratchDirectory(), "backup");
  const node = await openNode();
  const store = await openAccounts(node);
  const assign = (shift: number) => {
    const operation = store.atomic();
    for (const at of range(0, 20)) operation.set(at, { email: `${(at + shift) % 20}@` });
    return operation.commit();
  };
  await assign(0);
  await node.fleet.admin.backup(directory);
  await assign(1);
  const restore = () => node.fleet.admin.restore(directory, { overwrite: true });
  const expectRestored = async () =>
    expect(await store.getMany(range(0, 20))).toEqual(
      range(0, 20).map((at) => ({ email: `${at}@` })),
    );
  await restore();
  await expectRestored();
  await store.delete(7);
  await store.set("outsider", { email: "7@" });
  await expect(restore()).rejects.toMatchObject({
    ...VIOLATION,
    message: expect.stringContaining('"outsider"'),
  });
  expect(await store.index("email").count({ prefix: ["7@"] })).toBe(1);
  await store.delete("outsider");
  await restore();
  await expectRestored();
  expect((await store.index("email").get("7@"))?.key).toBe(7);
  await expect(store.set("copy", { email: "7@" })).rejects.toMatchObject(VIOLATION);
});

it("finishes a command that is being checked when its node closes", async () => {
  const dataDir = scratchDirectory();
  const node = await openNode({ dataDir });
  const users = await openUsers(node);
  await users.at("ada").set("first@");
  const { probe } = TransactionRouter.prototype;
  let closing: Promise<void> | undefined;
  using probes = vi.spyOn(TransactionRouter.prototype, "probe");
  probes.mockImplementation(async function (this: TransactionRouter, writer, gains) {
    closing ??= node.close();
    await new Promise(setImmediate);
    return probe.call(this, writer, gains);
  });
  expect(await users.at("ada").set("ada@")).toBe(2);
  await closing;
});
