/** What a client with a role can and cannot do through the public API. */
import { afterAll, beforeAll, expect, it } from "vitest";
import { connect, openStore, type RaftKVClient, type Store } from "../../../ts/index.ts";
import { openChannels, openLocks, openQueue } from "../../../ts/parts/index.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { counterModule } from "../node/support/modules.ts";
import { handleOf, ROLES, SECRET } from "./members.ts";

const IDS = "raft-kv.transaction-ids";
const indexes = { tenant: ["tenant"] } as const;

let cluster: TestCluster;
let analyst: RaftKVClient;
let billing: RaftKVClient;
let orders: Store;
let salaries: Store;

beforeAll(async () => {
  cluster = await createTestCluster({ options: { secret: SECRET, roles: ROLES } });
  for (const { kv } of cluster.nodes) {
    orders = await openStore({ kv, name: "orders", indexes });
    salaries = await openStore({ kv, name: "salaries", ordered: true, indexes });
    await kv.openKeyspace("counts", counterModule, null, { minShards: 2, maxShards: 2 });
  }
  await orders.set("o-1", { tenant: "acme" });
  await salaries.set("ada", { tenant: "acme" });
  const seeds = cluster.nodes.map(({ address }) => address);
  const as = (clientSecret: string) =>
    connect({ seeds, clientSecret, localReads: true, logger: null });
  [analyst, billing] = await Promise.all([as(ROLES.analyst.secret), as(ROLES.billing.secret[1])]);
});
afterAll(async () => {
  await Promise.all([analyst.close(), billing.close()]);
  await cluster.close();
});

async function expectDenied(call: () => unknown, role: string, right: string, keyspace: string) {
  expect(await expectCode(call, "ACCESS_DENIED")).toMatchObject({
    message: expect.stringContaining(`the role ${role} may not ${right} keyspace ${keyspace}:`),
    keyspace,
    action: "fix",
    outcome: "not applied",
  });
}

it("a reader gets, lists, watches and reads indexes, snapshots and transactions", async () => {
  const store = await openStore({ kv: analyst.kv, name: "orders", indexes });
  const order = { tenant: "acme" };
  expect(await store.get("o-1")).toEqual(order);
  expect((await store.list()).entries).toMatchObject([{ key: "o-1" }]);
  expect(await store.index("tenant").count({ prefix: ["acme"] })).toBe(1);
  expect(await store.snapshot((it) => it.get("o-1"))).toEqual(order);
  expect(await store.transaction((tx) => tx.get("o-1"))).toEqual(order);
  for await (const change of store.watch({ present: true })) {
    expect(change.key).toBe("o-1");
    break;
  }
});

it("every write of a reader is denied, and changes nothing", async () => {
  const store = await openStore({ kv: analyst.kv, name: "orders" });
  for (const write of [
    () => store.set("o-1", 0),
    () => store.delete("o-1"),
    () => store.increment("o-2"),
    () => store.set("o-1", 0, { id: "once" }),
    () =>
      store.setMany([
        ["o-1", 0],
        ["o-2", 0],
      ]),
    () => store.clear(),
    () => store.atomic().set("o-1", 0).commit(),
    () => store.atomic().set("o-1", 0).commit({ id: "once" }),
    () => store.transaction((tx) => tx.set("o-1", 0)),
    () => store.transaction((tx) => tx.increment("o-2")),
    () => openStore({ kv: analyst.kv, name: "orders", indexes: { total: ["total"] } }),
  ])
    await expectDenied(write, "analyst", "write", "orders");
  const counts = await analyst.kv.openKeyspace("counts", counterModule);
  await expectDenied(() => counts.command("a", "add"), "analyst", "write", "counts");
  await cluster.nodes[0]!.kv.command("counts", "a", "add");
  await expectDenied(() => counts.commandOnAllKeys("add"), "analyst", "write", "counts");
  expect(await counts.query("a", "get")).toBe(1);
  expect(await orders.getMany(["o-1", "o-2"])).toEqual([{ tenant: "acme" }, undefined]);
});

it("every read of another keyspace is denied, without failing the reads beside it", async () => {
  const { kv } = analyst;
  const hidden = handleOf(kv, "salaries");
  for (const read of [
    () => openStore({ kv, name: "salaries" }),
    () => hidden.query("ada", "get"),
    () => hidden.query("ada", "get", { consistency: "stale" }),
    () => Array.fromAsync(hidden.keys()),
    () => hidden.list({ query: "get" }),
    () => hidden.count({}),
    () => hidden.index("tenant").count({}),
    () => Array.fromAsync(hidden.watch({ present: true })),
    () => Array.fromAsync(hidden.watch()),
    () => hidden.waitFor("ada", "get", () => true),
    () => kv.snapshot([hidden], (it) => it.query(hidden, "ada", "get")),
    () => kv.transaction((tx) => tx.query(hidden, "ada", "get")),
    () => kv.atomic().query(hidden, "ada", "get").commit(),
  ])
    await expectDenied(read, "analyst", "read", "salaries");
  const reads = ["salaries", "orders"].map((name) => kv.query(name, "ada", "ttl"));
  expect((await Promise.allSettled(reads)).map(({ status }) => status)).toEqual([
    "rejected",
    "fulfilled",
  ]);
});

it("a transaction needs the right for each step, and fails alone in a batch", async () => {
  const { kv } = billing;
  const invoices = await openStore({ kv, name: "invoices" });
  const bill = (keyspace: string, command: object) =>
    kv
      .atomic()
      .command(handleOf(kv, "invoices"), "total", { type: "increment", amount: 1 })
      .command(handleOf(kv, keyspace), "o-1", command)
      .commit();
  const check = { type: "check", expected: { tenant: "acme" } };
  const allowed = [bill("orders", check), bill("orders", check)];
  const denied = [
    expectDenied(() => bill("orders", { type: "delete" }), "billing", "write", "orders"),
    expectDenied(() => bill("salaries", check), "billing", "read", "salaries"),
    expectDenied(() => bill("counts", check), "billing", "write", "counts"),
  ];
  await Promise.all([...allowed, ...denied, bill("orders", check)]);
  expect(await invoices.get("total")).toBe(3);
});

it("a role has its own transaction ids, and cannot read the results of others", async () => {
  const invoices = await openStore({ kv: billing.kv, name: "invoices" });
  const id = { id: "payday" };
  await salaries.transaction(async (tx) => (await tx.set("bob", 7)) && "confidential", id);
  const bill = () => invoices.transaction((tx) => tx.increment("billed"), id);
  expect([await bill(), await bill(), await invoices.get("billed")]).toEqual([1, 1, 1]);
  for (const [role, { kv }] of Object.entries({ analyst, billing })) {
    const ids = handleOf(kv, IDS);
    await expectDenied(() => ids.query("payday", null), role, "read", IDS);
    await expectDenied(() => Array.fromAsync(ids.keys()), role, "read", IDS);
    await expectDenied(() => Array.fromAsync(ids.watch({ present: true })), role, "read", IDS);
    await expectDenied(() => kv.atomic().query(ids, "payday", null).commit(), role, "read", IDS);
    await expectDenied(() => kv.atomic().command(ids, "next", {}).commit(), role, "write", IDS);
    await expectDenied(() => ids.command([role, "next"], {}), role, "write", IDS);
  }
  await expectDenied(
    () => analyst.kv.query(IDS, ["billing", "payday"], null),
    "analyst",
    "read",
    IDS,
  );
});

it("a part's name covers all its data, and only a writer creates it", async () => {
  const missing = await expectCode(() => openQueue("mail", { kv: analyst.kv }), "ACCESS_DENIED");
  expect(missing.message).toContain(
    "keyspace mail does not exist, and the role analyst may not create it",
  );
  const { kv } = billing;
  const mail = await openQueue<string>("mail", { kv });
  await mail.add("later", { id: "reminder", delay: 3_600_000 });
  await kv
    .atomic()
    .command(...mail.addCommand("now"))
    .commit({ id: "mail" });
  const { promise, resolve } = Promise.withResolvers<string>();
  const worker = mail.work(({ data }) => resolve(data));
  expect(await promise).toBe("now");
  await worker.close();

  const seen = await openQueue<string>("mail", { kv: analyst.kv });
  expect(await seen.get("reminder")).toMatchObject({ data: "later" });
  expect(await seen.get("unknown")).toBeUndefined();
  expect(await seen.counts()).toMatchObject({ delayed: 1 });
  expect((await seen.list("delayed")).jobs).toHaveLength(1);
  await expectDenied(() => seen.add("forged"), "analyst", "write", "mail");
  const idle = seen.work(() => {});
  await expectDenied(
    () => new Promise((_, reject) => idle.on("error", reject)),
    "analyst",
    "write",
    "mail",
  );
  await idle.close();
  await expectDenied(() => seen.pause(), "analyst", "write", "mail");
  for (const open of [openChannels, openLocks])
    await expectDenied(() => open("other", { kv }), "billing", "read", "other");
});
