// A service built on a framework and its adapters. Each route increments and returns a count.
// Arguments: framework and zone. Node options come from the environment.
import { once } from "node:events";

const [framework = "", zone = ""] = process.argv.slice(2);
const [HOST, HOUR_MS, NOBODY_TAKES] = ["127.0.0.1", 3_600_000, 1_000_000];

/** @typedef {{ set(key: string, value: string): Promise<unknown>, get(key: string): Promise<unknown> }} Store */

/** @returns {Promise<Record<string, Store>>} */
async function openStores() {
  const [{ default: Keyv }, { Keyv: Keyv6 }] = [await import("keyv"), await import("keyv-6")];
  const { createCache } = await import("cache-manager");
  const { createStorage } = await import("unstorage");
  const { openKeyvStore } = await import("raft-kv/keyv");
  const { openUnstorageDriver } = await import("raft-kv/unstorage");
  return {
    keyv: new Keyv({ store: await openKeyvStore("keyv") }),
    "keyv-6": new Keyv6({ store: await openKeyvStore("keyv-6") }),
    "cache-manager": createCache({ stores: [new Keyv6({ store: await openKeyvStore("cache") })] }),
    unstorage: createStorage({ driver: await openUnstorageDriver("items") }),
  };
}

async function withExpress() {
  const { default: express } = await import("express");
  const { default: session } = await import("express-session");
  const { rateLimit } = await import("express-rate-limit");
  const { Server } = await import("socket.io");
  const { RaftFleet, RaftKV } = await import("raft-kv");
  const { openSessionStore } = await import("raft-kv/express-session");
  const { openRateLimitStore } = await import("raft-kv/express-rate-limit");
  const { openRateLimiterClient, RateLimiterRaftKV } = await import(
    "raft-kv/rate-limiter-flexible"
  );
  const { openSocketAdapter } = await import("raft-kv/socket.io-adapter");
  await RaftFleet.activate(zone);
  await RaftKV.init();
  const app = express();

  const store = await openSessionStore("sessions");
  const sessions = session({ store, secret: "a test's", resave: false, saveUninitialized: false });
  app.get("/express-session/:turn", sessions, (request, response) => {
    Object.assign(request.session, { [request.params.turn ?? ""]: true });
    response.json(Object.keys(request.session).length - 1);
  });

  const requests = await openRateLimitStore("requests");
  const limit = rateLimit({ windowMs: HOUR_MS, limit: NOBODY_TAKES, store: requests });
  app.get("/express-rate-limit/:turn", limit, (request, response) => {
    response.json(Reflect.get(request, "rateLimit").used);
  });

  const storeClient = await openRateLimiterClient("points");
  const limiter = new RateLimiterRaftKV({ storeClient, points: NOBODY_TAKES, duration: 3_600 });
  app.get("/rate-limiter-flexible/:turn", async (_, response) => {
    response.json((await limiter.consume("ada")).consumedPoints);
  });

  for (const [name, values] of Object.entries(await openStores())) {
    app.get(`/${name}/:turn`, async ({ params: { turn } }, response) => {
      await values.set(turn, "there");
      const all = Array.from({ length: Number(turn) }, (_, at) => values.get(`${at + 1}`));
      response.json((await Promise.all(all)).filter(Boolean).length);
    });
  }

  const adapter = await openSocketAdapter("sockets");
  const server = app.listen(0, HOST);
  const io = new Server(server, { adapter });
  io.on("connection", (socket) => socket.on("say", (news) => io.emit("news", news)));
  await once(server, "listening");
  return server;
}

async function withFastify() {
  const { default: fastify } = await import("fastify");
  const { raftKvPlugin } = await import("raft-kv/fastify");
  const { openCounters } = await import("raft-kv/parts");
  const app = fastify({ pluginTimeout: 0 });
  await app.register(raftKvPlugin, { zone });
  const counters = await openCounters("visits", { kv: app.raftKv.kv });
  app.get("/fastify/:turn", () => counters.add("visits"));
  await app.listen({ host: HOST, port: 0 });
  return app.server;
}

async function withNest() {
  const { Controller, Get, Inject, Module, Res, UseGuards } = await import("@nestjs/common");
  const { NestFactory } = await import("@nestjs/core");
  const { ThrottlerGuard, ThrottlerModule } = await import("@nestjs/throttler");
  const { keyspaceToken, RaftKvModule, RaftKvNode } = await import("raft-kv/nestjs");
  const { openThrottlerStore } = await import("raft-kv/nestjs-throttler");
  /** @type {import("raft-kv").ValuePerKey<number, string, null, number, null, number>} */
  const counter = {
    command: (count = 0) => [count + 1, 1, count + 1, 1],
    query: (count) => [count, 1],
  };
  class Routes {
    /** @param {import("raft-kv").Keyspace<string, null, number, null, number>} visits */
    constructor(visits) {
      this.visits = visits;
    }
    visit() {
      return this.visits.command("visits", null);
    }
    /** @param {import("express").Response} response */
    limited(response) {
      return NOBODY_TAKES - Number(response.getHeader("X-RateLimit-Remaining"));
    }
  }
  class Service {}
  // Apply the decorators manually, because plain JavaScript has none.
  const { prototype } = Routes;
  Inject(keyspaceToken("visits"))(Routes, undefined, 0);
  Res({ passthrough: true })(prototype, "limited", 0);
  const { visit, limited } = Object.getOwnPropertyDescriptors(prototype);
  Get("nestjs/:turn")(prototype, "visit", visit);
  Get("nestjs-throttler/:turn")(prototype, "limited", limited);
  UseGuards(ThrottlerGuard)(prototype, "limited", limited);
  Controller()(Routes);
  const throttler = ThrottlerModule.forRootAsync({
    inject: [RaftKvNode],
    useFactory: async ({ kv }) => ({
      throttlers: [{ ttl: HOUR_MS, limit: NOBODY_TAKES }],
      storage: await openThrottlerStore("requests", { kv }),
    }),
  });
  const visits = RaftKvModule.forFeature("visits", counter, null, { maxShards: 1 });
  const imports = [RaftKvModule.forRoot({ zone }), visits, throttler];
  Module({ imports, controllers: [Routes] })(Service);
  const app = await NestFactory.create(Service, { logger: ["error"] });
  await app.listen(0, HOST);
  return app.getHttpServer();
}

const serve = { express: withExpress, fastify: withFastify, nestjs: withNest }[framework];
if (serve === undefined) throw new Error(`no such framework: ${framework}`);
console.log(`listening at http://${HOST}:${(await serve()).address().port}`);
