/** Multi-step adapter calls complete during `close()`, even if they are not awaited. */
import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { expect, it, onTestFinished } from "vitest";
import { openSessionStore, type SessionStore } from "../../../ts/adapters/express-session.ts";
import { componentCache } from "../../../ts/adapters/nextjs-use-cache.ts";
import {
  openRateLimiterClient,
  RateLimiterRaftKV,
} from "../../../ts/adapters/rate-limiter-flexible.ts";
import type { RaftKVFunctions } from "../../../ts/index.ts";
import { createTestCluster, type TestNode } from "../../../ts/tools/testing/index.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { eventually } from "../node/support/waiting.ts";

failOnUnhandledErrors();

/** Opens an adapter on a node that will close (`goes`) and on one that stays. */
async function start<Adapter>(open: (kv: RaftKVFunctions) => Promise<Adapter>) {
  const cluster = await createTestCluster({ nodes: 3, start: ({ kv }) => open(kv) });
  onTestFinished(() => cluster.close());
  const [goes, stays] = cluster.nodes as [TestNode, TestNode];
  return { goes, going: await open(goes.kv), staying: await open(stays.kv) };
}

const sessionOf = (user: string) => ({ cookie: {}, user }) as unknown as SessionData;
const set = (store: SessionStore, session: SessionData) =>
  promisify(store.set.bind(store))("id", session);

async function startSessions() {
  const started = await start((kv) => openSessionStore("sessions", { kv }));
  const { going } = started;
  await set(going, sessionOf("ada"));
  return { ...started, loaded: (await promisify(going.get.bind(going))("id")) as SessionData };
}

it("replaces a session that no request has loaded", async () => {
  const { goes, going, staying } = await startSessions();
  await Promise.all([set(going, sessionOf("bob")), set(going, sessionOf("eve")), goes.close()]);
  expect(await staying.sessions.get("id")).toMatchObject({ user: "eve" });
});

it("completes a session save queued after another", async () => {
  const { goes, going, staying, loaded } = await startSessions();
  const saves = ["bob", "eve"].map((user) => set(going, Object.assign(loaded, { user })));
  await Promise.all([...saves, goes.close()]);
  expect(await staying.sessions.get("id")).toMatchObject({ user: "eve" });
});

it("completes a session touch queued after a save", async () => {
  const { goes, going, staying, loaded } = await startSessions();
  const saved = set(going, loaded);
  loaded.cookie.path = "/shop";
  await Promise.all([saved, promisify(going.touch.bind(going))("id", loaded), goes.close()]);
  expect(await staying.sessions.get("id")).toMatchObject({ cookie: { path: "/shop" } });
});

it("stores a Next.js component whose stream is still unread", async () => {
  const { goes, going, staying } = await start(async (kv) => {
    const cache = componentCache("components", { kv });
    await cache.updateTags([]);
    return cache;
  });
  const times = { stale: 30, timestamp: Date.now(), expire: 3600, revalidate: 60 };
  const entry = { value: new Blob(["10"]).stream(), tags: [], ...times };
  await Promise.all([going.set("price", Promise.resolve(entry)), goes.close()]);
  await eventually("the component", () => staying.get("price", []), 5_000);
});

it("blocks a key that exceeded its rate-limiter-flexible limit", async () => {
  const { goes, going, staying } = await start(async (kv) => {
    const storeClient = await openRateLimiterClient("limits", { kv });
    return new RateLimiterRaftKV({ storeClient, points: 1, duration: 60, blockDuration: 3_600 });
  });
  const [refused] = await Promise.all([going.consume("ada", 2).catch((it) => it), goes.close()]);
  expect(refused).toMatchObject({ consumedPoints: 2, msBeforeNext: 3_600_000 });
  expect((await staying.get("ada"))?.msBeforeNext).toBeGreaterThan(60_000);
});
