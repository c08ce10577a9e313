/** Acquires a lock and releases it. Redis has `SET NX`, which waiters poll, and a script. */
import { setTimeout as sleep } from "node:timers/promises";
import { openLocks } from "raft-kv/parts";
import { type Part, type PartUser, unusedKey, verify } from "./part.ts";

/** The default lease of `openLocks`. */
const LEASE_MS = 10_000;
/** Far shorter than Redlock's 200 ms, during which a popular lock would stay free. */
const POLL_MS = 1;

const RELEASE_SCRIPT = `if redis.call("GET", KEYS[1]) ~= ARGV[1] then return 0 end
return redis.call("DEL", KEYS[1])`;

/** `acquire` resolves with the function that releases the lock. */
function userOf(acquire: (key: string) => Promise<() => Promise<unknown>>): PartUser {
  return {
    async operate(key) {
      const release = await acquire(key);
      await release();
    },
  };
}

export const locks: Part = {
  async onRaftKv(kv, name) {
    const all = await openLocks(name, { kv });
    return userOf(async (key) => {
      const lock = await all.acquire(key);
      verify(lock.token > 0, key, lock.token);
      return () => lock.release();
    });
  },
  async onRedis({ write, load }, name) {
    const script = await load(RELEASE_SCRIPT);
    return userOf(async (key) => {
      const [lock, holder] = [`${name}:${key}`, unusedKey(key)];
      // The holder releases the lock at once, and its lease ends in any case.
      while ((await write(["set", lock, holder, "NX", "PX", LEASE_MS])) !== "OK") {
        await sleep(POLL_MS);
      }
      return async () => verify((await write(["evalsha", script, 1, lock, holder])) === 1, key, 0);
    });
  },
};
