/** A model's queries run on followers and clients by default, if they equal the leader's. */
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { z } from "zod";
import {
  createNode,
  defineModel,
  type LeaderHook,
  type RaftOptions,
} from "../../../../ts/index.ts";
import { createTestCluster, type TestCluster } from "../../../../ts/tools/testing/index.ts";
import { newClient, ROLES, SECRET } from "../../clients/members.ts";
import { expectCode } from "../support/errors.ts";
import { readUntil, rolesOf } from "../support/local-reads.ts";
import { followerReadsOf } from "../support/metrics.ts";
import { QUICK, scratchDirectory } from "../support/nodes.ts";
import { eventually } from "../support/waiting.ts";

const ONE_SHARD = { maxShards: 1 };
const HOUR_MS = 3_600_000;

interface Release {
  readonly rate?: number;
  readonly bonus?: number;
  readonly start?: number;
  readonly max?: number;
  readonly version?: unknown;
}

/** All releases have the same source text. */
function cartModel({ rate = 1, bonus = 0, start = 0, max = 1_000, version }: Release = {}) {
  const priced = (count: number) => count * rate;
  return defineModel({
    version: version as string,
    schema: z.object({ count: z.number().max(max), seen: z.array(z.number()) }),
    initial: (_key: string) => ({ count: start, seen: [2, 1] }),
    upgrade: (cart) => (bonus === 0 ? cart : { ...cart, count: cart.count + bonus }),
    commands: {
      set: (cart, count: number) => (cart.count = count),
      expireIn(_cart, ms: number, context) {
        context.endsAt = context.now + ms;
      },
      emptyIn(_cart, ms: number, context) {
        context.alarms = { at: context.now + ms };
      },
    },
    alarm(cart) {
      cart.count = 0;
    },
    queries: {
      total: (cart) => priced(cart.count),
      seen: (cart) => cart.seen,
      spoil: (cart) => (cart.seen as number[]).sort(),
      time: (_cart, _arg: undefined, context) => context.now,
    },
  });
}

let cluster: TestCluster;
beforeAll(async () => {
  const options = { balancingInterval: HOUR_MS, secret: SECRET, roles: ROLES };
  cluster = await createTestCluster({ options });
});
afterAll(() => cluster.close());

/** Opens a keyspace on all members, each with a model of its own, and writes a cart. */
async function open(name: string, release?: Release, options?: RaftOptions) {
  const bind = (at: number, it?: Release, hook: LeaderHook | null = null, own = options) =>
    cluster.nodes[at]!.kv.openKeyspace(name, cartModel(it), hook, ONE_SHARD, own);
  const handles = [await bind(0, release), await bind(1, release), await bind(2, release)];
  const { leader, follower } = await rolesOf(cluster, name);
  const [writer, reader] = [handles[leader.index]!, handles[follower.index]!];
  await writer.at("key").set(5);
  const total = () => reader.at("key").total();
  const until = (outcome: string, read: () => Promise<unknown> = total) =>
    readUntil(outcome, follower, name, read);
  const counts = async () => followerReadsOf(await follower.fleet.metrics(), name);
  return { bind, leader, follower, writer, reader, total, until, counts };
}

async function openOnClient(name: string, release?: Release, clientSecret = SECRET) {
  const seeds = cluster.nodes.map(({ address }) => address);
  const client = await newClient(seeds, { localReads: true, clientSecret });
  const carts = await client.kv.openKeyspace(name, cartModel(release), null, ONE_SHARD);
  const total = () => carts.at("key").total();
  const node = { fleet: { metrics: () => client.metrics() } as never };
  return { total, until: (outcome: string) => readUntil(outcome, node, name, total) };
}

it("a follower's frequent query takes no round trip, and sees each write", async () => {
  const { writer, total, until } = await open("plain");
  for (const count of [1, 2, 3]) {
    await until("local");
    await writer.at("key").set(count);
    expect(await total()).toBe(count);
  }
});

it("so does that of a registered or bound model", async () => {
  const [first, ...others] = cluster.nodes;
  for (const { kv } of others) await kv.bindKeyspace("registered", cartModel());
  await first!.kv.registerKeyspace("registered", cartModel(), null, ONE_SHARD);
  const { follower, other } = await rolesOf(cluster, "registered");
  for (const node of [follower, other])
    await readUntil("local", node, "registered", () => node.kv.query("registered", "key", "total"));
});

it.each([
  ["localReads: false", {}, { localReads: false }],
  ["an invalid version", { version: 1n }, {}],
])("%s leaves queries to the leader", async (name, release, options) => {
  const { total, counts } = await open(name.replace(/\W+/g, "-"), release, options);
  expect(await total()).toBe(5);
  expect(await counts()).toEqual({});
});

it("so does a query that reads the process's clock", async () => {
  const Lease = defineModel({
    initial: () => ({ until: 0 }),
    commands: {},
    queries: { isHeld: (lease) => lease.until > Date.now() },
  });
  for (const { kv } of cluster.nodes) await kv.openKeyspace("clock", Lease, null, ONE_SHARD);
  const { follower } = await rolesOf(cluster, "clock");
  await follower.kv.query("clock", "key", "isHeld");
  expect(followerReadsOf(await follower.fleet.metrics(), "clock")).toEqual({});
});

it.each<[string, Release, Release, number]>([
  ["helper", {}, { rate: 2 }, 10],
  ["same-version", { version: 1 }, { version: 1, rate: 2 }, 10],
  ["upgrade", {}, { bonus: 1 }, 7],
  ["schema", {}, { max: 100 }, 5],
  ["version", { version: 1 }, { version: 2 }, 5],
])("a rolling deploy gives the leader's answers: %s", async (name, old, next, expected) => {
  const { bind, leader, follower, writer, total, until } = await open(name, old);
  await until("local");
  await bind(leader.index, next);
  await writer.at("key").set(name === "upgrade" ? 6 : 5);
  expect(await total()).toBe(expected);
  await until("version");
  expect(await total()).toBe(expected);
  await bind(follower.index, next);
  await until("local");
  expect(await total()).toBe(expected);
});

it("another initial value changes no answer", async () => {
  const { bind, follower, reader, total, until } = await open("initial");
  await bind(follower.index, { start: 9 });
  await until("local");
  expect([await total(), await reader.at("missing").total()]).toEqual([5, undefined]);
});

it("a query cannot change a follower's copy, and one on the time goes to the leader", async () => {
  const { reader, until } = await open("queries");
  const cart = reader.at("key");
  await until("local", () => expectCode(() => cart.spoil(), "QUERY_FAILED"));
  (await cart.seen())!.push(3);
  expect(await cart.seen()).toEqual([2, 1]);
  await until("clock", () => cart.time());
});

it("a follower shows an alarm and an expiry once the leader does", async () => {
  const { writer, total, until } = await open("due");
  for (const [command, expected] of [["emptyIn", 0] as const, ["expireIn", undefined] as const]) {
    await until("local");
    await writer.at("key")[command](100);
    await eventually(command, async () => {
      const isDone = (await writer.at("key").total()) === expected;
      const seen = await total();
      if (isDone) expect(seen).toBe(expected);
      return isDone;
    });
  }
});

it("onQueryAnswered sees every query from the moment that it is bound", async () => {
  const { bind, leader, total, until } = await open("observed");
  await until("local");
  let answered = 0;
  await bind(leader.index, {}, { onQueryAnswered: () => void answered++ });
  await Promise.all(Array.from({ length: 100 }, total));
  expect(answered).toBe(100);
});

it("a transaction across groups is visible on followers all at once", async () => {
  const [first, second] = [await open("debit"), await open("credit")];
  const both = [first.writer, await second.bind(first.leader.index)];
  await Promise.all([first.until("local"), second.until("local")]);
  let isDone = false;
  const writing = (async () => {
    for (let count = 6; count <= 30; count++)
      await first.leader.kv.transaction(async (tx) => {
        for (const carts of both) await tx.at(carts, "key").set(count);
      });
  })().finally(() => (isDone = true));
  for (let last = 0; !isDone;) {
    for (const { total } of [first, second]) {
      const seen = (await total())!;
      expect(seen).toBeGreaterThanOrEqual(last);
      last = seen;
    }
  }
  await writing;
});

it("a client reads locally with the members' model, if its role may read", async () => {
  const { writer } = await open("orders");
  const same = await openOnClient("orders", {}, ROLES.analyst.secret);
  const other = await openOnClient("orders", { rate: 2 });
  await Promise.all([same.until("local"), other.until("version")]);
  await writer.at("key").set(6);
  expect([await same.total(), await other.total()]).toEqual([6, 6]);
  await expectCode(() => openOnClient("plain", {}, ROLES.analyst.secret), "ACCESS_DENIED");
});

it("with localReads: true, members and clients compare only the version", async () => {
  const { bind, follower, until } = await open("own", { version: 1 }, { localReads: true });
  await bind(follower.index, { version: 1, max: 100 });
  await until("local");
  await (await openOnClient("own", { version: 1, max: 100 })).until("local");
});

it("a process of a shared node reads locally", async () => {
  const dataDir = scratchDirectory();
  const start = async () => {
    const node = createNode({ ...QUICK, dataDir, shared: true, logger: null });
    onTestFinished(() => node.close());
    await node.fleet.activate("a");
    await node.kv.init();
    return { node, cart: (await node.kv.openKeyspace("carts", cartModel())).at("key") };
  };
  const [member, other] = [await start(), await start()];
  await member.cart.set(1);
  await readUntil("local", other.node, "carts", () => other.cart.total());
  await member.cart.set(2);
  expect(await other.cart.total()).toBe(2);
});
