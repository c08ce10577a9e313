/** The quota command as a model with two indexes, and as a Redis script with two sorted sets. */
import { defineModel, type RaftKVFunctions } from "raft-kv";
import { type Quota, type Quotas, type Use, useOf } from "./quotas.ts";

const OWNERS = 1000;

/** Each command also gives the quota another owner. */
const OwnedQuota = defineModel({
  initial: (_key: string) => ({ used: 0, note: "", owner: "" }),
  commands: {
    use(quota, [limit, note, owner]: readonly [...Use, owner: string]) {
      if (quota.used >= limit) return 0;
      quota.note = note;
      quota.owner = owner;
      return ++quota.used;
    },
  },
  queries: { get: (quota) => quota },
  indexes: { owner: ["owner"], used: ["used"] },
});

/**
 * Keeps the same two indexes as sorted sets: one in lexicographic order, and one by score. The value
 * is "USED OWNER NOTE".
 */
export const INDEXED_SCRIPT = `local used, owner = string.match(redis.call("GET", KEYS[1]) or "0 - ", "^(%d+) (%S+) ")
used = tonumber(used) + 1
if used > tonumber(ARGV[1]) then return 0 end
redis.call("SET", KEYS[1], used .. " " .. ARGV[3] .. " " .. ARGV[2])
redis.call("ZREM", KEYS[2], owner .. " " .. KEYS[1])
redis.call("ZADD", KEYS[2], 0, ARGV[3] .. " " .. KEYS[1])
redis.call("ZADD", KEYS[3], used, KEYS[1])
return used`;

/** The arguments of a command that changes the owner, and of the script. */
export function ownedUseOf(note: string): readonly [...Use, owner: string] {
  return [...useOf(note), `owner-${Math.floor(Math.random() * OWNERS)}`];
}

/** Parses a value that the script stored. */
export function parseOwnedQuota(text: string): Quota {
  const [, used, note = ""] = /^(\d+) \S+ (.*)$/.exec(text) ?? [];
  return { used: Number(used), note };
}

export async function openIndexedQuotas(kv: RaftKVFunctions, name: string): Promise<Quotas> {
  const quotas = await kv.openKeyspace(name, OwnedQuota);
  return {
    use: (key, note) => quotas.at(key).use(ownedUseOf(note)),
    read: (key) => quotas.at(key).get(),
  };
}
