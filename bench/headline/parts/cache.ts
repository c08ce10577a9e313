/** Misses the cache, and stores the computed value. Redis has `GET` and `SET`, without a lock. */
import { openCache } from "raft-kv/parts";
import { type Part, TTL_MS, unusedKey, verify } from "./part.ts";

export const cacheMiss: Part = {
  async onRaftKv(kv, name) {
    const cache = await openCache(name, { kv, lifetime: TTL_MS });
    return {
      fill: (key, text) => cache.set(key, text),
      async operate(key, text) {
        const value = await cache.wrap(unusedKey(key), async () => text);
        verify(value === text, key, value);
      },
    };
  },
  async onRedis({ reader, write }, name) {
    const set = (key: string, text: string) => write(["set", `${name}:${key}`, text, "PX", TTL_MS]);
    return {
      fill: set,
      async operate(key, text) {
        const missing = unusedKey(key);
        const value = await reader.get(`${name}:${missing}`);
        verify(value === null, key, value);
        await set(missing, text);
      },
    };
  },
};
