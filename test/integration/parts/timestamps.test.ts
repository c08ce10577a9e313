/** A timestamp that is passed as a TTL or delay is refused, and a century is not one. */
import { promisify } from "node:util";
import { expect, it } from "vitest";
import { openSessionStore } from "../../../ts/adapters/express-session.ts";
import { openKeyvStore } from "../../../ts/adapters/keyv.ts";
import { openThrottlerStore } from "../../../ts/adapters/nestjs-throttler.ts";
import {
  openRateLimiterClient,
  RateLimiterRaftKV,
} from "../../../ts/adapters/rate-limiter-flexible.ts";
import { openUnstorageDriver } from "../../../ts/adapters/unstorage.ts";
import { openStore } from "../../../ts/index.ts";
import { openCache, openQueue, openSessions } from "../../../ts/parts/index.ts";
import { counterModule } from "../node/support/modules.ts";
import { openNode } from "../node/support/nodes.ts";

const CENTURY_MS = 100 * 365 * 86_400_000;

it("refuses a timestamp wherever a TTL or delay is expected", async () => {
  const { kv, fleet } = await openNode();
  const store = await openStore({ kv });
  const cache = await openCache("cache", { kv, lifetime: 1_000 });
  const sessions = await openSessions("sessions", { kv, lifetime: 1_000 });
  const queue = await openQueue("queue", { kv });
  const schedules = await kv.openSchedules("schedules");
  const keyv = await openKeyvStore("keyv", { kv });
  const items = await openUnstorageDriver("items", { kv });
  const throttler = await openThrottlerStore("throttler", { kv });
  const storeClient = await openRateLimiterClient("points", { kv });
  const limiter = new RateLimiterRaftKV({ storeClient, points: 1, duration: 1 });
  const calls: readonly ((ms: number) => Promise<unknown>)[] = [
    (ttl) => store.set("k", 1, { ttl }),
    (ttl) => store.expire("k", ttl),
    (ttl) => store.atomic().increment("k", 1, { ttl }).commit(),
    (ttl) => store.transaction((tx) => tx.expire("k", ttl)),
    (ttl) => fleet.admin.command("store", "k", { type: "set", value: 1, ttl }),
    (after) => kv.openKeyspace("own", counterModule, null, undefined, { expiry: { after } }),
    (lifetime) => cache.set("k", 1, { lifetime }),
    (lifetime) => sessions.create({}, { lifetime }),
    (delay) => queue.add(1, { delay }),
    (keepResult) => queue.add(1, { keepResult }),
    (delay) => store.atomic().enqueue(queue, 1, { delay }).commit(),
    (every) => schedules.run("job", { every }, () => {}),
    (ttl) => keyv.set("k", 1, ttl),
    (ttl) => throttler.increment("k", ttl, 1, 0, "default"),
    (ms) => items.setItem("k", "1", { ttl: ms / 1000 }),
    (ms) => openSessionStore("logins", { kv, ttl: ms / 1000 }),
    (ms) => limiter.block("k", ms / 1000),
  ];
  for (const call of calls) {
    await expect(call(Date.now() + 60_000), String(call)).rejects.toThrow("looks like a timestamp");
    await call(CENTURY_MS);
  }
  await expect(limiter.block("k", Date.now())).rejects.toThrow("looks like a timestamp");
});

it("stores a session whose cookie expires on a date decades away", async () => {
  const store = await openSessionStore("logins", { kv: (await openNode()).kv });
  const originalMaxAge = CENTURY_MS / 2;
  const cookie = { originalMaxAge, expires: new Date(Date.now() + originalMaxAge) };
  await promisify(store.set.bind(store))("id", { cookie, user: "ada" } as never);
  expect(await promisify(store.get.bind(store))("id")).toMatchObject({ user: "ada" });
});
