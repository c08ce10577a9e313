/** Parts, schedules and adapters on a client that has only the client secret. */

import { createServer } from "node:http";
import { NestFactory } from "@nestjs/core";
import fastify from "fastify";
import { Keyv } from "keyv";
import { Server } from "socket.io";
import { createStorage } from "unstorage";
import { expect, it } from "vitest";
import { openRateLimitStore } from "../../../ts/adapters/express-rate-limit.ts";
import { openSessionStore } from "../../../ts/adapters/express-session.ts";
import { raftKvPlugin } from "../../../ts/adapters/fastify.ts";
import { openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { RaftKvModule, RaftKvNode } from "../../../ts/adapters/nestjs.ts";
import { openThrottlerStore } from "../../../ts/adapters/nestjs-throttler.ts";
import { componentCache } from "../../../ts/adapters/nextjs-use-cache.ts";
import {
  openRateLimiterClient,
  RateLimiterRaftKV,
} from "../../../ts/adapters/rate-limiter-flexible.ts";
import { openSocketAdapter } from "../../../ts/adapters/socket.io-adapter.ts";
import { openUnstorageDriver } from "../../../ts/adapters/unstorage.ts";
import { openStore, type RaftKVClient } from "../../../ts/index.ts";
import * as parts from "../../../ts/parts/index.ts";
import { expectCode } from "../node/support/errors.ts";
import { failOnUnhandledErrors } from "../node/support/unhandled.ts";
import { eventually } from "../node/support/waiting.ts";
import { CLIENT_SECRET, newClient, SECRET, startMembers } from "./members.ts";

failOnUnhandledErrors();

const HOUR = 3_600_000;

async function twoClients(): Promise<[RaftKVClient, RaftKVClient]> {
  const credentials = { clientSecret: CLIENT_SECRET };
  const { seeds } = await startMembers(1, { secret: SECRET, ...credentials });
  return Promise.all([newClient(seeds, credentials), newClient(seeds, credentials)]);
}

it("runs the store, every part and schedules", async () => {
  const [{ kv }, other] = await twoClients();
  await (await openStore({ kv })).set("a", 1, { ttl: HOUR });
  expect(await (await openStore({ kv: other.kv })).get("a")).toBe(1);
  expect(await (await parts.openCounters("counters", { kv })).add("a")).toBe(1);
  expect(await (await parts.openLocks("locks", { kv })).run("a", async () => "ran")).toBe("ran");

  const cache = await parts.openCache("cache", { kv, lifetime: HOUR, maxEntries: 10 });
  for (let key = 0; key < 50; key++) expect(await cache.wrap(`${key}`, () => key)).toBe(key);
  await eventually("eviction", async () => (await kv.listKeysInShard("cache_0")).length < 25);

  const sessions = await parts.openSessions("sessions", { kv, lifetime: HOUR });
  expect(await sessions.get(await sessions.create({ user: "ada" }))).toEqual({ user: "ada" });
  const limiter = await parts.openLimiter("limits", { kv, limits: { points: 1, per: HOUR } });
  expect(await limiter.consume("ada")).toMatchObject({ allowed: true });
  const boards = await parts.openLeaderboards("boards", { kv });
  await boards.add("chess", "ada", 3);
  expect(await boards.top("chess")).toMatchObject([{ score: 3 }]);
  const presence = await parts.openPresence("rooms", { kv });
  await presence.join("lobby", "ada", {});
  expect(await presence.members("lobby")).toHaveLength(1);

  const queue = await parts.openQueue("jobs", { kv });
  const worked = new Promise((resolve) => queue.work(({ data }) => resolve(data)));
  await (await parts.openQueue("jobs", { kv: other.kv })).add("job");
  expect(await worked).toBe("job");

  const schedules = await kv.openSchedules("schedules");
  await new Promise((resolve) => void schedules.run("tick", { every: 1_000 }, resolve));
  expect(await schedules.list()).toMatchObject([{ name: "tick" }]);
});

it("runs the storage and rate limit adapters", async () => {
  const [{ kv }] = await twoClients();
  const keyv = new Keyv({ store: await openKeyvStore("keyv", { kv }) });
  await keyv.set("a", 1);
  expect(await keyv.get("a")).toBe(1);
  const storage = createStorage({ driver: await openUnstorageDriver("files", { kv }) });
  await storage.setItem("a", 1);
  expect(await storage.getKeys()).toEqual(["a"]);
  const logins = await openSessionStore("logins", { kv });
  await new Promise((resolve) => logins.set("id", { cookie: {}, user: "ada" } as never, resolve));
  expect(await logins.sessions.get("id")).toMatchObject({ user: "ada" });

  const hits = await openRateLimitStore("hits", { kv });
  hits.init({ windowMs: HOUR } as never);
  expect(await hits.increment("ada")).toMatchObject({ totalHits: 1 });
  const throttler = await openThrottlerStore("throttler", { kv });
  expect(await throttler.increment("ada", HOUR, 5, HOUR, "default")).toMatchObject({
    totalHits: 1,
  });
  const storeClient = await openRateLimiterClient("flexible", { kv });
  const flexible = new RateLimiterRaftKV({ storeClient, points: 5, duration: 60 });
  expect(await flexible.consume("ada")).toMatchObject({ consumedPoints: 1 });

  const components = componentCache("components", { kv });
  const times = { stale: 30, timestamp: Date.now(), expire: 3600, revalidate: 600 };
  const entry = { value: new Blob(["10"]).stream(), tags: [], ...times };
  await components.set("price", Promise.resolve(entry));
  await eventually("the component", () => components.get("price", []));
});

it("carries Socket.IO messages between clients", async () => {
  const start = async ({ kv }: RaftKVClient) =>
    new Server(createServer(), { adapter: await openSocketAdapter("sockets", { kv }) });
  const [first, second] = await twoClients();
  const [sender, receiver] = await Promise.all([start(first), start(second)]);
  const received = new Promise((resolve) => receiver.on("news", resolve));
  sender.serverSideEmit("news", "hello");
  expect(await received).toBe("hello");
  await Promise.all([sender.close(), receiver.close()]);
});

it("serves as the node of Fastify and NestJS, which close it", async () => {
  const [first, second] = await twoClients();
  const server = fastify();
  await server.register(raftKvPlugin, { node: first });
  expect(await server.raftKv.kv.command("counts", "a", "add")).toBe(1);
  const app = await NestFactory.createApplicationContext(RaftKvModule.forRoot({ node: second }), {
    logger: false,
  });
  expect(await app.get(RaftKvNode).kv.command("counts", "a", "add")).toBe(2);
  await Promise.all([server.close(), app.close()]);
  for (const { kv } of [first, second]) await expectCode(() => kv.listKeyspaces(), "CLOSED");
});
