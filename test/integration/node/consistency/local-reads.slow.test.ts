/** Followers answer linearizable queries under read leases, and forward what they cannot. */
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import type { LeaderHook, RaftOptions, ValuePerKey } from "../../../../ts/index.ts";
import {
  createTestCluster,
  type TestCluster,
  type TestNode,
} from "../../../../ts/tools/testing/index.ts";
import { expectCode } from "../support/errors.ts";
import { coreOf, lifecycleOf, replicaOf } from "../support/internals.ts";
import { readUntil, rolesOf } from "../support/local-reads.ts";
import { followerReadsOf, metricOf } from "../support/metrics.ts";
import { eventually, sleep, waitForShards } from "../support/waiting.ts";

interface Change {
  readonly value?: unknown;
  readonly entry?: readonly [number, string];
  readonly ttl?: number;
  readonly alarmIn?: number;
}
type Query = "value" | "where" | "now" | "endsAt" | "spoil" | "slow" | number;

const ONE_SHARD = { maxShards: 1 };
const LOCAL = { localReads: true };
const HOUR_MS = 3_600_000;

/** The last query that ran in this process. */
let lastRun: { readonly on: number; readonly value: unknown } | undefined;

function block(milliseconds: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, milliseconds);
}

/** A register whose queries can tell on which node they run. */
function moduleOf(
  node: TestNode,
  version?: string,
): ValuePerKey<unknown, string, Change, null, Query, unknown> {
  return {
    version,
    command(before, _size, _key, { value, entry, ttl, alarmIn }, context) {
      if (ttl !== undefined) context.endsAt = context.now + ttl;
      if (alarmIn !== undefined) context.alarms = { ring: context.now + alarmIn };
      return [null, 1, entry ? (before as Map<number, string>).set(...entry) : value, 1];
    },
    alarm: () => [null, 1, "rung", 1],
    query(value, _size, _key, query, context) {
      lastRun = { on: node.index, value };
      if (query === "value") return [value, 1];
      if (query === "now" || query === "endsAt") return [[node.index, context[query]], 1];
      if (typeof query === "number") return [(value as Map<number, string>).get(query), 1];
      if (query === "spoil") {
        (value as Map<number, string>).set(0, "spoiled");
        throw new Error("gave up halfway");
      }
      if (query === "slow") block(1);
      return [node.index, 1];
    },
  };
}

/** Opens a keyspace with one shard on all nodes. */
async function open(cluster: TestCluster, name: string, options: RaftOptions = LOCAL) {
  const bind = (node: TestNode, version?: string, hook: LeaderHook | null = null) =>
    node.kv.openKeyspace(name, moduleOf(node, version), hook, ONE_SHARD, options);
  for (const node of cluster.nodes) await bind(node);
  const roles = await rolesOf(cluster, name);
  const { leader, follower } = roles;
  const read = (key: string, query: Query = "value", node = follower) =>
    node.kv.query(name, key, query);
  return {
    ...roles,
    bind,
    read,
    write: (key: string, change: Change, node = leader) => node.kv.command(name, key, change),
    until: (outcome: string, key: string, query?: Query, node = follower) =>
      readUntil(outcome, node, name, () => read(key, query, node)),
    counts: async () => followerReadsOf(await follower.fleet.metrics(), name),
  };
}

function startCluster(): Promise<TestCluster> {
  // Leaders stay where they are, and the value cache holds about 3,500 keys.
  return createTestCluster({ options: { balancingInterval: HOUR_MS, memory: "16 MiB" } });
}

describe("in a healthy cluster", () => {
  let cluster: TestCluster;
  beforeAll(async () => {
    cluster = await startCluster();
  });
  afterAll(() => cluster.close());

  it("a follower returns each acknowledged write and deletion, by any node", async () => {
    const { follower, read, write, until } = await open(cluster, "latest");
    await until("local", "key");
    expect(await read("key")).toBeUndefined();
    for (let round = 0; round < 12; round++) {
      const value = round % 4 === 3 ? undefined : { round };
      await write("key", { value }, cluster.nodes[round % 3]);
      expect(await read("key")).toEqual(value);
      await until("local", "key");
      expect(await read("key")).toEqual(value);
    }
    await write("key", { value: 1 });
    await eventually("its own code", async () => (await read("key", "where")) === follower.index);
  });

  it("the leader never returns a value that a follower has already seen replaced", async () => {
    const { leader, follower, read, write, until } = await open(cluster, "order");
    let round = 0;
    await write("key", { value: round });
    await eventually("a follower that is ahead of the leader's event loop", async () => {
      await until("local", "key");
      const written = write("key", { value: ++round });
      // The command is proposed after a few microtasks. Then only the engines run.
      for (let turns = 0; turns < 20; turns++) await null;
      const reads: Promise<unknown>[] = [];
      const isAhead = () => lastRun?.on === follower.index && lastRun.value === round;
      for (let tries = 0; tries < 20 && !isAhead(); tries++) {
        block(5);
        reads.push(read("key"));
      }
      const wasAhead = isAhead();
      const [atLeader] = await Promise.all([read("key", "value", leader), written, ...reads]);
      if (wasAhead) expect(atLeader).toBe(round);
      return wasAhead;
    });
  });

  it("only frequent reads get a lease, which ends when they stop", async () => {
    const { leader, follower, read, write, until, counts } = await open(cluster, "demand");
    const gauge = async (node: TestNode, name: string) =>
      metricOf(await node.fleet.metrics(), name);
    await write("key", { value: 1 });
    for (let reads = 0; reads < 10; reads++) {
      expect(await read("key", "where")).toBe(leader.index);
      await sleep(100);
    }
    expect(await counts()).toMatchObject({ local: 0, no_lease: 10 });
    // A busy machine can end the lease before the gauge is read.
    await eventually("a granted lease", async () => {
      await until("local", "key");
      return (await gauge(leader, "read_leases_granted")) > 0;
    });
    await expect.poll(() => gauge(follower, "read_leases_held")).toBe(0);
    await expect.poll(() => gauge(leader, "read_leases_granted")).toBe(0);
  });

  it("an application's module runs only on the leader by default", async () => {
    const { leader, read, write, counts } = await open(cluster, "default", {});
    await write("key", { value: 1 });
    for (const end = performance.now() + 1_500; performance.now() < end;)
      expect(await read("key", "where")).toBe(leader.index);
    expect(await counts()).toEqual({});
  });

  it("a query that reads context.now is answered by the leader", async () => {
    const { leader, follower, read, write, until } = await open(cluster, "clock");
    await write("key", { value: 1, ttl: HOUR_MS });
    await until("clock", "key", "now");
    const [where, now] = (await read("key", "now")) as [number, number];
    expect(where).toBe(leader.index);
    expect(now).toBeLessThanOrEqual(cluster.now);
    const [, endsAt] = (await read("key", "endsAt", leader)) as [number, number];
    await expect
      .poll(() => until("local", "key").then(() => read("key", "endsAt")))
      .toEqual([follower.index, endsAt]);
  });

  it("a value is read locally until shortly before it expires, and never after", async () => {
    const { read, write, until, counts } = await open(cluster, "ttl");
    await write("long", { value: 1, ttl: HOUR_MS });
    await until("local", "long");
    cluster.advanceTime(HOUR_MS);
    expect(await read("long")).toBeUndefined();
    await eventually("a read within the lease of an expiry", async () => {
      await until("local", "long");
      const { expiry } = await counts();
      await write("short", { value: 1, ttl: 600 });
      const expired = cluster.now + 600;
      while (cluster.now < expired) await read("short");
      expect(await read("short")).toBeUndefined();
      return (await counts()).expiry !== expiry;
    });
  });

  it("a key with a due alarm is read at the leader", async () => {
    const { read, write, until, counts } = await open(cluster, "alarms");
    await eventually("a read with a due alarm", async () => {
      await write("key", { value: "set", alarmIn: HOUR_MS });
      await until("local", "key");
      const { expiry } = await counts();
      cluster.advanceTime(HOUR_MS);
      await read("key");
      return (await counts()).expiry !== expiry;
    });
    await expect.poll(() => read("key")).toBe("rung");
  });

  it("reads on a follower keep a sliding TTL alive, and are local between renewals", async () => {
    const expiry = { after: HOUR_MS, since: "use" } as const;
    const { read, write, until } = await open(cluster, "sliding", { ...LOCAL, expiry });
    await write("key", { value: 1 });
    for (let round = 0; round < 3; round++) {
      await until("local", "key");
      cluster.advanceTime(0.9 * HOUR_MS);
      expect(await read("key")).toBe(1);
    }
    await until("local", "key");
    cluster.advanceTime(1.2 * HOUR_MS);
    expect(await read("key")).toBeUndefined();
  });

  it("a follower stops answering before a leader with another version writes", async () => {
    const { leader, follower, bind, read, write, until } = await open(cluster, "versions");
    await write("key", { value: 1 });
    await until("local", "key");
    await bind(leader, "2");
    expect(await read("key", "where")).toBe(leader.index);
    await until("version", "key");
    await bind(follower, "2");
    await until("local", "key");
    await bind(follower, "3");
    expect(await read("key", "where")).toBe(leader.index);
  });

  it("modules without a version must have the same source text", async () => {
    const { leader, write, until } = await open(cluster, "sources");
    await write("key", { value: 1 });
    const changed: ValuePerKey = { ...moduleOf(leader), query: () => ["changed", 1] };
    await leader.kv.openKeyspace("sources", changed, null, ONE_SHARD, LOCAL);
    await until("version", "key");
  });

  it("onQueryAnswered sees every query from the moment that it is bound", async () => {
    const { leader, bind, read, write, until } = await open(cluster, "hooked");
    await write("key", { value: 1 });
    await until("local", "key");
    let [asked, seen] = [0, 0];
    await bind(leader, undefined, { onQueryAnswered: () => void seen++ });
    for (const end = performance.now() + 1_000; performance.now() < end; asked++) await read("key");
    expect(seen).toBe(asked);
  });

  it.each([10, 5_000])(
    "a Map of %i entries follows writes and survives its readers",
    async (size) => {
      const { read, write, until } = await open(cluster, `map-${size}`);
      const entries = Array.from({ length: size }, (_, at) => [at, `entry ${at}`] as const);
      await write("key", { value: new Map(entries) });
      for (const text of ["first", "second"]) {
        await until("local", "key", 1);
        await write("key", { entry: [1, text] });
        expect(await read("key", 1)).toBe(text);
        await until("local", "key", 1);
        expect(await read("key", 1)).toBe(text);
        ((await read("key")) as Map<number, string>).clear();
        await expectCode(() => read("key", "spoil"), "QUERY_FAILED");
        expect(await read("key", 0)).toBe("entry 0");
      }
    },
  );

  it("fast and slow local reads let the event loop run", async () => {
    const { read, write, until } = await open(cluster, "turns");
    await write("key", { value: 1 });
    await until("local", "key");
    let turns = 0;
    const timer = setInterval(() => turns++, 1);
    try {
      // This loop would never end if local reads did not yield.
      while (turns < 3) await read("key");
      await until("local", "key");
      turns = 0;
      const ranAt = await Promise.all(
        Array.from({ length: 500 }, () => read("key", "slow").then(() => turns)),
      );
      expect(new Set(ranAt).size).toBeGreaterThan(5);
    } finally {
      clearInterval(timer);
    }
  });

  it("the cache of a follower is bounded, also for absent keys", async () => {
    const { follower, read, until, counts } = await open(cluster, "bounded");
    let key = 0;
    await eventually("20,000 local reads", async () => {
      await Promise.all(Array.from({ length: 2_000 }, () => read(`key ${key++}`)));
      return ((await counts()).local as number) >= 20_000;
    });
    await until("local", "key");
    const { size } = lifecycleOf(follower).gateway().keyspaces.get("bounded").followers.index;
    expect(size).toBeGreaterThan(0);
    expect(size).toBeLessThan(4_000);
  });

  it("rejects an invalid option or version", async () => {
    const [node] = cluster.nodes as [TestNode];
    const openWith = (module: object, options: object) => () =>
      node.kv.bindKeyspace("invalid", module as ValuePerKey, null, options);
    await expectCode(openWith(moduleOf(node), { localReads: "yes" }), "INVALID_OPTION");
    const versioned = { ...moduleOf(node), version: { major: 1 } };
    await expectCode(openWith(versioned, LOCAL), "INVALID_MODULE");
    // Without the option, the member is the application's own business.
    await openWith(versioned, {})();
  });
});

it("a follower that is cut off stops answering before a write completes", async () => {
  await using cluster = await startCluster();
  const { leader, follower, other, read, write, until } = await open(cluster, "cut");
  await write("key", { value: "old" });
  await until("local", "key");
  cluster.partition([follower], [leader, other]);
  await write("key", { value: "new" });
  const once = () => follower.kv.query("cut", "key", "value", { retry: 0, timeout: 100 });
  await expectCode(once, "NO_LEADER", "TIMEOUT");
  cluster.heal();
  expect(await read("key")).toBe("new");
});

it("cached values stay correct across splits, merges and leader transfers", async () => {
  await using cluster = await startCluster();
  const { leader, follower } = await open(cluster, "moving");
  await leader.kv.setKeyspacePolicy("moving", { maxShards: 2, minShards: 1 });
  const keys = Array.from({ length: 20 }, (_, at) => `key ${at}`);
  const readAll = (node: TestNode) =>
    Promise.all(keys.map((key) => node.kv.query("moving", key, "value")));
  const steps = [
    () => undefined,
    () => cluster.split("moving").then(() => waitForShards(leader, "moving", 2)),
    () => cluster.merge("moving").then(() => waitForShards(leader, "moving", 1)),
    () =>
      cluster.waitFor("a transfer", () =>
        leader.fleet.admin.transferLeader("moving_0", follower.name),
      ),
  ];
  for (const [value, step] of steps.entries()) {
    await step();
    await Promise.all(keys.map((key) => leader.kv.command("moving", key, { value })));
    for (const node of cluster.nodes) expect(await readAll(node)).toEqual(keys.map(() => value));
    const { follower: one, other } = await rolesOf(cluster, "moving");
    await Promise.all(
      [one, other].map((node) => readUntil("local", node, "moving", () => readAll(node))),
    );
    for (const node of cluster.nodes) expect(await readAll(node)).toEqual(keys.map(() => value));
  }
});

it("a quarantined replica answers nothing from its cache", async () => {
  await using cluster = await startCluster();
  const { leader, follower, read, write, until } = await open(cluster, "suspect");
  await write("key", { value: 1 });
  await until("local", "key");
  coreOf(follower).host.quarantine(replicaOf(follower, "suspect_0"), null);
  expect(await read("key", "where")).toBe(leader.index);
  await until("local", "key");
  expect(await read("key")).toBe(1);
});
