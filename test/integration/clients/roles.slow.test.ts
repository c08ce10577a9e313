/** Roles across restarts, in `serve`, at their limit, and with every kind of part. */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { type NodeOptions, openStore } from "../../../ts/index.ts";
import {
  openCache,
  openChannels,
  openCounters,
  openLeaderboards,
  openLocks,
  openSessions,
} from "../../../ts/parts/index.ts";
import { serve } from "../cli/servers.ts";
import { raftKv } from "../cli/support.ts";
import { freeAddresses, QUICK_CLUSTER } from "../node/support/cluster.ts";
import { expectCode } from "../node/support/errors.ts";
import { newNode, scratchDirectory } from "../node/support/nodes.ts";
import { handleOf, newClient, openCounts, SECRET, startMembers } from "./members.ts";

const [OLD, NEW] = ["the-old-secret-of-the-role", "the-new-secret-of-the-role"];
const PATIENT = { retry: 30 };

it("rolling restarts rotate a role's secret and change its rights", async () => {
  const seeds = await freeAddresses(3);
  const directories = seeds.map(() => scratchDirectory());
  const start = async (at: number, roles: NodeOptions["roles"]) => {
    const own = { dataDir: directories[at], listen: seeds[at] };
    const node = newNode({ ...QUICK_CLUSTER, ...own, seeds, secret: SECRET, roles });
    await node.fleet.activate("abc"[at] as string);
    await openCounts(node);
    return node;
  };
  const first = { app: { secret: OLD, write: ["counts"] } };
  const nodes = await Promise.all(seeds.map((_, at) => start(at, first)));
  const restartAll = async (roles: NodeOptions["roles"]) => {
    for (const [at, node] of nodes.entries()) {
      await node.close();
      nodes[at] = await start(at, roles);
    }
  };
  const old = await openCounts(await newClient(seeds, { clientSecret: OLD }));
  expect(await old.command("key", "add")).toBe(1);

  // Another role takes the first position, which must not change this one's rights.
  const other = { secret: "the-secret-of-another-role", read: [] };
  await restartAll({ other, app: { secret: [NEW, OLD], write: ["counts"] } });
  const renewed = await openCounts(await newClient(seeds, { clientSecret: NEW }));
  expect(await old.command("key", "add", PATIENT)).toBe(2);
  expect(await renewed.command("key", "add", PATIENT)).toBe(3);

  await restartAll({ app: { secret: NEW, read: ["counts"] } });
  expect(await renewed.query("key", "get", PATIENT)).toBe(3);
  await expectCode(() => renewed.command("key", "add", PATIENT), "ACCESS_DENIED");
  const calls = [
    () => old.query("key", "get", PATIENT),
    () => old.command("key", "add", PATIENT),
    () => newClient(seeds, { clientSecret: OLD }),
  ];
  for (const call of calls)
    expect((await expectCode(call, "INVALID_OPTION")).message).toContain("secret");

  await restartAll({ app: { secret: [NEW, OLD], read: ["counts"] } });
  await expect.poll(() => old.query("key", "get"), { timeout: 30_000 }).toBe(3);
});

it("serve takes roles from its environment, for clients and for the CLI", async () => {
  const environment = {
    RAFT_KV_SECRET: SECRET,
    RAFT_KV_ROLE_ANALYST_SECRET: NEW,
    RAFT_KV_ROLE_ANALYST_READ: "store",
  };
  const { address, admin } = await serve([], environment);
  await (await openStore({ kv: (await newClient([address], { secret: SECRET })).kv })).set("a", 7);
  const store = await openStore({ kv: (await newClient([address], { clientSecret: NEW })).kv });
  expect(await store.get("a")).toBe(7);
  await expect(store.set("a", 8)).rejects.toThrow("the role analyst may not write keyspace store");

  const ca = join(scratchDirectory(), "ca.pem");
  writeFileSync(ca, (await raftKv(["ca"], environment)).output);
  const asAnalyst = (...args: string[]) =>
    raftKv([...args, "--connect", admin, "--tls-ca", ca], { RAFT_KV_ADMIN_TOKEN: NEW });
  expect(await asAnalyst("get", "store", "a")).toMatchObject({
    code: 0,
    output: expect.stringContaining("7"),
  });
  expect((await asAnalyst("status")).errors).toContain("the role analyst may not use /v1/status");
});

it("members with the most secrets still connect, and tell the roles apart", async () => {
  const four = (text: string) => [0, 1, 2, 3].map((at) => `${text}-${at}`);
  const roles = Object.fromEntries(
    Array.from({ length: 64 }, (_, at) => [`r${at}`, { secret: `${OLD}-${at}`, read: ["counts"] }]),
  );
  const { seeds } = await startMembers(2, { secret: four(SECRET), clientSecret: four(NEW), roles });
  const counts = await openCounts(await newClient(seeds, { clientSecret: `${OLD}-63` }));
  await expect(counts.command("key", "add")).rejects.toThrow("the role r63 may not write");
});

it("a writer commits across groups, with unique indexes and ids", async () => {
  const roles = { app: { secret: NEW, write: ["users", "logins"] } };
  const { seeds } = await startMembers(3, { secret: SECRET, roles });
  const { kv } = await newClient(seeds, { clientSecret: NEW });
  const indexes = { email: { fields: ["email"], unique: true } } as const;
  await openStore({ kv, name: "users", indexes, policy: { minShards: 2, maxShards: 2 } });
  const logins = await openStore({ kv, name: "logins", policy: { maxShards: 1 } });
  const signUp = (user: string) =>
    kv
      .atomic()
      .command(handleOf(kv, "users"), user, { type: "set", value: { email: "ada@example.com" } })
      .command(handleOf(kv, "logins"), "all", { type: "increment", amount: 1 })
      .commit({ id: user });
  expect(await signUp("ada")).toEqual(await signUp("ada"));
  await expectCode(() => signUp("bob"), "UNIQUE_VIOLATION");
  expect(await logins.get("all")).toBe(1);
});

it("a role needs only the name of a part", async () => {
  const names = ["cache", "channels", "counters", "scores", "locks", "sessions"];
  const roles = { app: { secret: NEW, write: names }, viewer: { secret: OLD, read: names } };
  const { seeds } = await startMembers(1, { secret: SECRET, roles });
  const open = async (clientSecret: string) => {
    const { kv } = await newClient(seeds, { clientSecret });
    return {
      cache: await openCache("cache", { kv, lifetime: 3_600_000 }),
      kv,
      counters: await openCounters("counters", { kv }),
      scores: await openLeaderboards("scores", { kv }),
      locks: await openLocks("locks", { kv }),
      sessions: await openSessions<{ user: string }>("sessions", { kv, lifetime: 3_600_000 }),
    };
  };
  const [app, viewer] = [await open(NEW), await open(OLD)];
  const writes: ((parts: typeof app) => Promise<unknown>)[] = [
    ({ cache }) => cache.set("key", 1),
    ({ cache }) => cache.wrap(`${Math.random()}`, () => 1),
    async ({ kv }) => (await openChannels("channels", { kv })).publish("news", 1),
    ({ counters }) => counters.add("key", 1),
    ({ scores }) => scores.set("board", "ada", 1),
    ({ locks }) => locks.run("key", () => 1),
    ({ sessions }) => sessions.create({ user: "ada" }),
  ];
  for (const write of writes) {
    await write(app);
    await expectCode(() => write(viewer), "ACCESS_DENIED");
  }
  expect([await viewer.cache.get("key"), await viewer.counters.get("key")]).toEqual([1, 1]);
});
