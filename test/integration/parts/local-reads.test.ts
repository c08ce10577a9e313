/** The ordinary reads of stores, caches and sessions are answered by followers. */
import { promisify } from "node:util";
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest";
import { openSessionStore } from "../../../ts/adapters/express-session.ts";
import { openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { openUnstorageDriver } from "../../../ts/adapters/unstorage.ts";
import { connect, openStore } from "../../../ts/index.ts";
import {
  type LocalReadsOptions,
  openCache,
  openLocks,
  openSessions,
} from "../../../ts/parts/index.ts";
import { NextCache } from "../../../ts/parts/nextjs/cache.ts";
import { createTestCluster, type TestCluster } from "../../../ts/tools/testing/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { readUntil, rolesOf } from "../node/support/local-reads.ts";
import { followerReadsOf } from "../node/support/metrics.ts";

const HOUR_MS = 3_600_000;

/** Opens a part and writes a value with a TTL. The result reads that value, which is 1. */
type Opener = (name: string, options: LocalReadsOptions) => Promise<() => Promise<unknown>>;

const PARTS: Record<string, Opener> = {
  async store(name, options) {
    const store = await openStore({ name, ...options });
    await store.set("key", 1, { ttl: HOUR_MS });
    return () => store.get("key");
  },
  async cache(name, options) {
    const cache = await openCache(name, { lifetime: HOUR_MS, maxEntries: 1_000, ...options });
    await cache.set("key", 1, { tags: ["tag"] });
    return () => cache.wrap("key", () => 2);
  },
  async sessions(name, options) {
    const sessions = await openSessions(name, { lifetime: HOUR_MS, ...options });
    const id = await sessions.create({ user: 1 });
    return async () => (await sessions.get(id))?.user;
  },
  async express(name, options) {
    const store = await openSessionStore(name, options);
    const session = { cookie: { originalMaxAge: null }, user: 1 };
    await promisify(store.set.bind(store))("id", session);
    return async () => ((await promisify(store.get.bind(store))("id")) as typeof session).user;
  },
  async keyv(name, options) {
    const store = await openKeyvStore(name, options);
    await store.set("key", 1);
    return () => store.get("key");
  },
  async unstorage(name, options) {
    const driver = await openUnstorageDriver(name, { ttl: 3_600, ...options });
    await driver.setItem("key", "1", {});
    return async () => Number(await driver.getItem("key"));
  },
  async next(name, options) {
    const cache = new NextCache(name, options);
    await cache.revalidate(["tag"]);
    const entry = { content: Uint8Array.of(1), tags: ["tag"], version: undefined, expire: 3_600 };
    await cache.set("key", entry);
    return async () => (await cache.get("key", [])).content?.[0];
  },
};

let cluster: TestCluster;
beforeAll(async () => {
  cluster = await createTestCluster({ options: { balancingInterval: HOUR_MS } });
});
afterAll(() => cluster.close());

it.each(Object.entries(PARTS))("%s reads locally unless that is turned off", async (name, open) => {
  const reads = [];
  for (const { kv } of cluster.nodes) reads.push(await open(name, { kv }));
  const { follower } = await rolesOf(cluster, name);
  const read = reads[follower.index]!;
  await readUntil("local", follower, name, read);
  expect(await read()).toBe(1);
  await open(name, { kv: follower.kv, localReads: false });
  expect(followerReadsOf(await follower.fleet.metrics(), name)).toEqual({});
  expect(await read()).toBe(1);
});

it("members read locally from a store that they host for a client", async () => {
  const client = await connect({ seeds: [cluster.nodes[0]!.address], logger: null });
  onTestFinished(() => client.close());
  const options = { kv: client.kv, name: "hosted" };
  await (await openStore(options)).set("key", 1);
  const { follower } = await rolesOf(cluster, "hosted");
  await readUntil("local", follower, "hosted", () => follower.kv.query("hosted", "key", "get"));
  await expectCode(() => openStore({ ...options, localReads: false }), "INVALID_OPTION");
});

it("other parts have no such option", async () => {
  const options = { kv: cluster.nodes[0]!.kv, localReads: true };
  await expectCode(() => openLocks("locks", options), "INVALID_OPTION");
});
