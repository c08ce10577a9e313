/** The work per call of the parts, except the queue. */
import {
  openCache,
  openChannels,
  openCounters,
  openLeaderboards,
  openLimiter,
  openLocks,
  openPresence,
  openSessions,
} from "../../../ts/parts/index.ts";
import { keyAt, scales, useCluster } from "./harness.ts";

useCluster();

const HOUR = 3_600_000;
const VALUE = { name: "Ada", since: new Date(0), photo: Buffer.alloc(32) };

scales("counters", {
  open: (kv, name) => openCounters(name, { kv }),
  fill: (counters, key) => counters.add(key),
  operations: {
    add: (counters, { key }) => counters.add(key),
    set: (counters, { key }) => counters.set(key, 1),
    get: (counters, { key }) => counters.get(key),
  },
});

scales("channels", {
  open: (kv, name) => openChannels(name, { kv }),
  fill: async (channels, key) => channels.subscribe(`other-${key}`, () => undefined),
  operations: {
    async "subscribe and publish"(channels, { key, id }) {
      let unsubscribe = () => {};
      const received = new Promise<void>((resolve) => {
        unsubscribe = channels.subscribe(key, (message) => message === id && resolve());
      });
      await Promise.all([received, channels.publish(key, id)]);
      unsubscribe();
    },
  },
});

scales("limiter", {
  open: (kv, name) => openLimiter(name, { kv, limits: { points: 1_000_000, per: HOUR } }),
  fill: (limiter, key) => limiter.consume(key),
  operations: {
    consume: (limiter, { key }) => limiter.consume(key),
    get: (limiter, { key }) => limiter.get(key),
    reset: (limiter, { key }) => limiter.reset(key),
  },
});

scales("sessions", {
  open: (kv, name) => openSessions(name, { kv, lifetime: HOUR }),
  fill: (sessions, key) => sessions.create(key, VALUE),
  operations: {
    create: (sessions) => sessions.create(VALUE),
    get: (sessions, { key }) => sessions.get(key),
    update: (sessions, { key, id }) => sessions.update(key, { name: id }),
    touch: (sessions, { key }) => sessions.touch(key),
    destroy: (sessions, { key }) => sessions.destroy(key),
  },
});

scales("cache", {
  open: (kv, name) => openCache(name, { kv, lifetime: HOUR, maxEntries: 1_000_000 }),
  fill: (cache, key) => cache.set(key, VALUE, { tags: ["all", key] }),
  operations: {
    get: (cache, { key }) => cache.get(key),
    set: (cache, { key }) => cache.set(key, VALUE, { tags: ["all", key] }),
    "wrap of a hit": (cache, { key }) => cache.wrap(key, () => VALUE),
    "wrap of a miss": {
      prepare: (cache, { key }) => cache.delete(key),
      run: (cache, { key }) => cache.wrap(key, () => VALUE),
    },
    invalidate: (cache, { key }) => cache.invalidate(key),
    delete: (cache, { key }) => cache.delete(key),
  },
});

scales("leaderboards", {
  open: (kv, name) => openLeaderboards(name, { kv }),
  fill: (boards, key) =>
    Promise.all([boards.set(keyAt(0), key, Number(key.slice(-5))), boards.set(key, "Ada", 1)]),
  operations: {
    set: (boards, { key, id }) => boards.set(key, "Ada", id.length),
    add: (boards, { key }) => boards.add(key, "Ada", 1),
    top: (boards, { key }) => boards.top(key, 3),
    rank: (boards, { key }) => boards.rank(key, "Ada"),
    around: (boards, { key }) => boards.around(key, "Ada", 1),
    remove: {
      prepare: (boards, { key, id }) => boards.set(key, id, 1),
      run: (boards, { key, id }) => boards.remove(key, id),
    },
  },
});

scales("locks", {
  open: (kv, name) => openLocks(name, { kv, lease: HOUR }),
  fill: (locks, key) => locks.run(key, () => undefined),
  operations: {
    run: (locks, { key }) => locks.run(key, () => undefined),
    "acquire and release": async (locks, { key }) => (await locks.acquire(key)).release(),
    tryAcquire: async (locks, { key }) => (await locks.tryAcquire(key))?.release(),
  },
});

scales("presence", {
  open: (kv, name) => openPresence(name, { kv, lease: HOUR }),
  fill: (presence, key) => presence.join(keyAt(0), key, VALUE),
  operations: {
    async "join, update and leave"(presence, { key, id }) {
      const visit = await presence.join(key, id, VALUE);
      await visit.update({ name: id });
      await visit.leave();
    },
    members: (presence, { key }) => presence.members(`other ${key}`),
    async watch(presence, { id }) {
      await using visit = await presence.join(`room of ${id}`, id, VALUE);
      for await (const { type } of presence.watch(visit.room)) {
        if (type === "changed") break;
        await visit.update({ name: id });
      }
    },
  },
});

scales("schedules", {
  open: (kv, name) => kv.openSchedules(name),
  fill: (schedules, key) => schedules.run(key, { every: HOUR }, () => undefined),
  operations: {
    async "run and remove"(schedules, { key }) {
      await schedules.run(`other ${key}`, { every: HOUR }, () => undefined);
      await schedules.remove(`other ${key}`);
    },
  },
});
