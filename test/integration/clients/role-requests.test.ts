/**
 * Goes through every request type that a member serves, below the public API. A new RPC, engine
 * method or HTTP route fails here until it is closed to roles or listed with its check.
 */
import { readFileSync } from "node:fs";
import { inspect } from "node:util";
import { afterAll, beforeAll, expect, it, vi } from "vitest";
import { Writer, writeKey } from "../../../ts/base/codec/index.ts";
import { encodeValue } from "../../../ts/base/codec/value.ts";
import { HASH_END } from "../../../ts/base/limits.ts";
import { READ_CALL, READ_KIND } from "../../../ts/calls/read/read-rpc.ts";
import { SNAPSHOT_CALL } from "../../../ts/calls/read/snapshot-reads.ts";
import {
  connect,
  createNode,
  openStore,
  type RaftKVClient,
  type RaftKVNode,
} from "../../../ts/index.ts";
import { adminRoutes } from "../../../ts/node/wiring/admin-routes.ts";
import { type ShardRead, shardRead } from "../../../ts/shard/protocol/requests.ts";
import type { TransactionRequest } from "../../../ts/shard/protocol/transaction-messages.ts";
import { expectCode } from "../node/support/errors.ts";
import { coreOf, gatewayCoreOf, lifecycleOf } from "../node/support/internals.ts";
import { openNode } from "../node/support/nodes.ts";
import { eventually } from "../node/support/waiting.ts";
import { ROLES, SECRET } from "./members.ts";

const TIMEOUT_MS = 30_000;
const VALUE = "confidential";
const NO_READ = "the role analyst may not read keyspace salaries";
const NO_WRITE = "the role analyst may not write keyspace orders";

let member: RaftKVNode;
let analyst: RaftKVClient;

beforeAll(async () => {
  member = createNode({
    dataDir: ":memory:",
    listen: "127.0.0.1:0",
    secret: SECRET,
    roles: ROLES,
    logger: null,
  });
  await member.fleet.activate("a");
  await member.kv.init();
  for (const name of ["orders", "salaries"])
    await (await openStore({ kv: member.kv, name })).set("key", VALUE);
  const seeds = (await member.fleet.admin.nodes()).map(({ address }) => `${address}`);
  analyst = await connect({ seeds, clientSecret: ROLES.analyst.secret, logger: null });
});
afterAll(async () => {
  await analyst.close();
  await member.close();
});

function call(type: string, fields = {}): Promise<unknown> {
  return gatewayCoreOf(analyst).calls.call(coreOf(member).nodeId, { ...fields, type }, TIMEOUT_MS);
}

/** Where a keyspace has its only key. */
function placeIn(name: string) {
  const { core, keyspaces } = lifecycleOf(member).gateway();
  const { number } = keyspaces.get(name);
  const writer = new Writer();
  writeKey(writer, "key");
  const { hash, fingerprint } = core.engine.hashKey(number, writer.copy())!;
  return {
    number,
    hash,
    fingerprint,
    shard: core.engine.findGroup(number, hash)!,
    key: writer.copy(),
  };
}

async function expectDenied(sent: Promise<unknown>, text: string): Promise<void> {
  expect((await expectCode(() => sent, "ACCESS_DENIED")).message).toContain(text);
}

async function checkReads(): Promise<void> {
  const { shard, hash, fingerprint } = placeIn("salaries");
  const all = { start: 0, end: HASH_END, lower: "", upper: "\xff", limit: 9 };
  const reads: Record<ShardRead["type"], ShardRead> = {
    answer: shardRead.answer("key", hash, fingerprint, "get"),
    value: shardRead.value("key", hash, fingerprint),
    keys: shardRead.keys(0, 9),
    list: { type: "list", ...all, reverse: false, query: "get", bytes: 999, needsFirst: true },
    count: { type: "count", ...all },
    indexed: { type: "indexed", from: 0 },
    status: shardRead.status(),
    statistics: shardRead.statistics(),
    feed: shardRead.feed({ after: 0, known: 0, bytes: 999 }),
    present: shardRead.present(0, 999),
    chunk: shardRead.chunk(1, 0, 999),
    changes: shardRead.changes(1, 0, 999),
  };
  for (const read of Object.values(reads)) {
    for (const kind of [READ_KIND.linearizable, READ_KIND.stale]) {
      const sent = call(READ_CALL, { reads: [[shard, kind, encodeValue(read)]] });
      const isTransfer = read.type === "chunk" || read.type === "changes";
      if (isTransfer) await expect(sent).rejects.toThrow("a client may only read");
      else expect(inspect(await sent, false, 9), read.type).toContain(NO_READ);
    }
  }
}

async function checkTransactions(): Promise<void> {
  const { transactionRouter: router, nodeId } = gatewayCoreOf(analyst);
  const [orders, salaries] = [placeIn("orders"), placeIn("salaries")];
  const read = ["key", [[false, encodeValue("get")]]] as const;
  const write = ["key", [[true, encodeValue({ type: "delete" })]]] as const;
  const home = [orders.number, orders.hash, 1] as const;
  const attempt = [nodeId, 1, 1] as const;
  const base = { request: 1, home, keys: [read] };
  const decide = { type: "decide", ...base, acknowledged: 0, participants: [] } as const;
  const requests: Record<TransactionRequest["type"], object> = {
    reserve: { turn: 1, keys: [["key", []]] },
    dryRun: base,
    prepare: { ...base, waits: false },
    decide,
    renew: base,
    release: base,
    resolve: { attempt, hash: 0, position: 0, isCommitted: false },
    recover: { attempt, home },
    probe: {},
  };
  const expectRejected = async (shard: number, request: object, text: string) =>
    expect(
      await router.send(shard, request as TransactionRequest, 0),
      inspect(request),
    ).toMatchObject({
      type: "rejected",
      message: expect.stringContaining(text),
    });
  for (const [type, fields] of Object.entries(requests)) {
    const isForMembers = type === "recover" || type === "probe";
    await expectRejected(salaries.shard, { ...fields, type }, isForMembers ? "malformed" : NO_READ);
    if ("keys" in fields && type !== "renew" && type !== "release")
      await expectRejected(orders.shard, { ...fields, type, keys: [write] }, NO_WRITE);
  }
  const parts = [
    [salaries.shard, 1],
    [orders.shard, 1],
  ];
  await expectRejected(orders.shard, { ...decide, keys: [read, read], parts }, NO_READ);
  await expectRejected(
    salaries.shard,
    {
      ...decide,
      keys: [read, read],
      parts: [
        [98, 1],
        [99, 1],
      ],
    },
    NO_READ,
  );
  const term = { keyspace: "salaries", index: "email", term: "1:ada", key: "key", hash: 0 };
  const change = { place: 0, keyspace: "orders", key: "key", before: [], after: [] };
  await expectRejected(
    orders.shard,
    { ...decide, gains: [term] },
    "may not write keyspace salaries",
  );
  await expectRejected(orders.shard, { ...decide, termChanges: [change] }, NO_WRITE);
}

async function checkSnapshotReads(): Promise<void> {
  const { shard, hash, fingerprint, number } = placeIn("salaries");
  // Only a member can make the analyst a holder of this snapshot.
  const { id } = await (await lifecycleOf(member).service()).snapshots.requests!.open(
    [{ name: "salaries", number }],
    gatewayCoreOf(analyst).nodeId,
  );
  const read = encodeValue(shardRead.answer("key", hash, fingerprint, "get"));
  await expectDenied(call(SNAPSHOT_CALL.read, { reads: [[id, shard, read]] }), NO_READ);
}

/** The RPCs that are open to roles, each with its check or the reason why it needs none. */
const OPEN_CALLS: Readonly<Record<string, string | (() => Promise<void>)>> = {
  [READ_CALL]: checkReads,
  transactions: checkTransactions,
  [SNAPSHOT_CALL.read]: checkSnapshotReads,
  [SNAPSHOT_CALL.open]: () => {
    const keyspaces = ["orders", "salaries"].map((name) => ({
      name,
      number: placeIn(name).number,
    }));
    return expectDenied(call(SNAPSHOT_CALL.open, { keyspaces }), NO_READ);
  },
  openKeyspace: async () => {
    const request = { mode: "open", module: {}, policy: { maxShards: 1 }, options: {}, token: "" };
    await expectDenied(call("openKeyspace", { ...request, name: "salaries" }), NO_READ);
    await expectDenied(
      call("openKeyspace", { ...request, name: "orders", mode: "register" }),
      NO_WRITE,
    );
  },
  addIndexes: () => expectDenied(call("addIndexes", { name: "orders", indexes: {} }), NO_WRITE),
  endIndexStage: () =>
    expectDenied(call("endIndexStage", { name: "orders", number: 1, stage: "building" }), NO_WRITE),
  describeShards: () => expectDenied(call("describeShards", { keyspace: "salaries" }), NO_READ),
  withdraw: async () =>
    expect(await call("withdraw", { group: placeIn("orders").shard, requests: [1] })).toBeNull(),
  [SNAPSHOT_CALL.renew]: "the caller's own lease",
  [SNAPSHOT_CALL.release]: "the caller's own lease",
  probeForClient: "no data",
  routes: "no keys or values",
  reportCalls: "the caller's own counts",
  readLoad: "the caller's own counts, for the keyspaces that it may read",
  enableTransactions: "enables only what all members support",
};

it("every RPC is closed to a role, or checks its rights", async () => {
  const { types } = coreOf(member).calls;
  expect(types).toEqual(expect.arrayContaining(Object.keys(OPEN_CALLS)));
  for (const type of types) {
    const check = OPEN_CALLS[type];
    if (typeof check === "function") await check();
    if (check === undefined)
      await expectDenied(call(type), `the role analyst may not make calls of type ${type}`);
  }
  expect(await member.kv.query("orders", "key", "get")).toBe(VALUE);
});

it("the engine has no method for clients whose check has not been reviewed", () => {
  const source = readFileSync("crates/engine/src/incoming/handler.rs", "utf8");
  const methods = /const CLIENT_METHODS[^=]*= \[([^\]]*)\]/.exec(source)?.[1]?.match(/(?<=::)\w+/g);
  expect(methods).toEqual([
    "COMMANDS",
    "PROGRESS",
    "VALUES",
    "CLIENT_LEASES",
    "INVALIDATIONS",
    "RECORDS",
  ]);
});

it("the engine denies a command once, and logs nothing", async () => {
  const { client, engine } = gatewayCoreOf(analyst);
  const replica = coreOf(member).host.replica(placeIn("orders").shard)!;
  const store = await openStore({ kv: analyst.kv, name: "orders" });
  using submit = vi.spyOn(engine, "submit");
  await expectDenied(store.set("key", 1), NO_WRITE);
  await expectDenied(store.increment("other"), NO_WRITE);
  expect([submit.mock.calls.length, client.inFlight, replica.leading]).toEqual([2, 0, true]);
  expect(await store.getMany(["key", "other"])).toEqual([VALUE, undefined]);
});

it("the engine reads stored values only in the role's keyspaces", async () => {
  const hasValue = async (name: string) => {
    const { shard, key } = placeIn(name);
    const request = Buffer.concat([new Uint8Array(Uint32Array.of(shard, key.length).buffer), key]);
    const reply = await gatewayCoreOf(analyst).engine.readValues(
      coreOf(member).nodeId,
      request,
      TIMEOUT_MS,
    );
    return Buffer.from(reply).includes(VALUE);
  };
  await eventually("an answer from the engine", () => hasValue("orders"));
  expect(await hasValue("salaries")).toBe(false);
});

it("the engine grants read leases only on the role's keyspaces", async () => {
  const { engine } = gatewayCoreOf(analyst);
  const { nodeId } = coreOf(member);
  const outcomeOf = (name: string) => {
    const { shard } = placeIn(name);
    const version = lifecycleOf(member).gateway().keyspaces.get(name).readVersion!;
    const request = () => engine.requestClientLease(shard, nodeId, version, 1_000);
    const lease = request()!;
    return eventually("an answer to the request for a lease", () => {
      request();
      return lease.isRunning() ? "granted" : lease.obstacle(0) === "version" && "refused";
    });
  };
  expect([await outcomeOf("orders"), await outcomeOf("salaries")]).toEqual(["granted", "refused"]);
});

/** The HTTP routes that are open to roles. */
const OPEN_ROUTES = {
  read: "get query keys watch index/status index/list index/count queue/jobs queue/job dashboard/keys dashboard/value dashboard/jobs",
  write:
    "command queue/retry queue/remove queue/cancel queue/drain queue/limit queue/retry-dead queue/remove-dead queue/pause queue/resume",
};

it("every HTTP route is closed to a role, or checks its right on the keyspace", async () => {
  const node = await openNode({ admin: { port: 0, token: SECRET }, roles: ROLES });
  await openStore({ kv: node.kv, name: "orders" });
  await openStore({ kv: node.kv, name: "invoices" });
  const send = async (
    method: string,
    path: string,
    token: string,
    args: Record<string, string>,
  ) => {
    const query = method === "GET" ? `?${new URLSearchParams(args)}` : "";
    const response = await fetch(`http://${node.fleet.adminAddress}${path}${query}`, {
      method,
      headers: { authorization: `Bearer ${token}`, "content-type": "application/json" },
      ...(method === "POST" && { body: JSON.stringify(args) }),
    });
    if (response.status === 403) return await response.text();
    await response.body?.cancel();
    return response.status;
  };
  const { analyst, billing } = ROLES;
  for (const { method, path, access } of adminRoutes(lifecycleOf(node))) {
    if (access === "anybody") continue;
    const [right] =
      Object.entries(OPEN_ROUTES).find(([, all]) =>
        all.split(" ").includes(path.replace(/^\/(v1\/)?/, "")),
      ) ?? [];
    const ask = (keyspace: string) => send(method, path, analyst.secret, { keyspace });
    if (right === undefined) expect(await ask("orders")).toContain(`analyst may not use ${path}:`);
    else if (right === "write") expect(await ask("orders"), path).toContain(NO_WRITE);
    else {
      expect(await ask("salaries"), path).toContain(NO_READ);
      expect([200, 400, 404], path).toContain(await ask("orders"));
    }
  }
  const get = { keyspace: "invoices", key: "a" };
  for (const secret of billing.secret) expect(await send("POST", "/v1/get", secret, get)).toBe(200);
  expect(await send("POST", "/v1/get", `${analyst.secret}2`, get)).toBe(401);
  expect(await send("POST", "/v1/get?keyspace=invoices", analyst.secret, { key: "a" })).toBe(400);
  expect(
    await send("POST", "/v1/command", billing.secret[0], {
      ...get,
      argument: { type: "delete" } as never,
    }),
  ).toBe(200);
});
