/** The quota command as a model: alone, with a schema, with indexed fields or tags, and with reads that list a page. */

import { defineModel, type RaftKVFunctions } from "raft-kv";
import { z } from "zod";
import { type Quota, type Quotas, type Use, useOf } from "./quotas.ts";
import type { ModelKind } from "./scenarios.ts";

const OWNERS = 1000;
const TAGS = 5;
const PAGE_ENTRIES = 50;

/** Does what `quotaModule` does. */
const QuotaModel = defineModel({
  initial: (_key: string) => ({ used: 0, note: "" }),
  commands: {
    use(quota, [limit, note]: Use) {
      if (quota.used >= limit) return 0;
      quota.note = note;
      return ++quota.used;
    },
  },
  queries: { get: (quota) => quota },
});

const TEN_FIELDS = z.object({
  used: z.int().nonnegative(),
  note: z.string(),
  key: z.string().min(1),
  plan: z.enum(["free", "team", "enterprise"]),
  region: z.string(),
  seats: z.int().positive(),
  price: z.number(),
  isActive: z.boolean(),
  renewsAt: z.number().nullable(),
  tags: z.array(z.string()),
});

/** The quota in a value of ten fields. */
function wideQuota(schema: typeof TEN_FIELDS | undefined) {
  return defineModel({
    schema: schema as typeof TEN_FIELDS,
    initial: (key: string) => ({
      ...{ used: 0, note: "", key, plan: "team", region: "eu-west", seats: 5, price: 9.5 },
      ...{ isActive: true, renewsAt: null, tags: ["annual", "invoiced"] },
    }),
    commands: {
      use(quota, [limit, note]: Use) {
        if (quota.used >= limit) return 0;
        quota.note = note;
        return ++quota.used;
      },
    },
    queries: { get: (quota) => quota },
  });
}

/** Each command also gives the quota another owner. `serial` sorts in another order than the keys. */
const OwnedQuota = defineModel({
  initial: (key: string) => ({ used: 0, note: "", owner: "", serial: serialOf(key) }),
  commands: {
    use(quota, [limit, note, owner]: readonly [...Use, owner: string]) {
      if (quota.used >= limit) return 0;
      quota.note = note;
      quota.owner = owner;
      return ++quota.used;
    },
  },
  queries: { get: (quota) => quota },
});

/** Keeps its last owners as tags, so that a command changes one entry in an index on either field. */
const TaggedQuota = defineModel({
  initial: (_key: string) => ({
    ...{ used: 0, note: "", owner: "" },
    tags: Array.from({ length: TAGS }, (_, at) => `tag-${at}`),
  }),
  commands: {
    use(quota, [limit, note, owner]: readonly [...Use, owner: string]) {
      if (quota.used >= limit) return 0;
      quota.note = note;
      quota.owner = quota.tags[quota.used % TAGS] = owner;
      return ++quota.used;
    },
  },
  queries: { get: (quota) => quota },
});

const KEYSPACE_OPTIONS = {
  unindexed: {},
  indexed: { indexes: { owner: ["owner"], used: ["used"] } },
  "key-pages": { ordered: true },
  "index-pages": { indexes: { serial: ["serial"] } },
} as const;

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

function serialOf(key: string): string {
  return [...key].reverse().join("");
}

/** Opens a model's keyspace. With pages, reading a key lists the page that starts with it. */
export async function openModel(
  kv: RaftKVFunctions,
  name: string,
  kind: ModelKind,
): Promise<Quotas> {
  if (kind === "quota") {
    const quotas = await kv.openKeyspace(name, QuotaModel);
    return {
      use: (key, note) => quotas.at(key).use(useOf(note)),
      read: (key) => quotas.at(key).get(),
    };
  }
  if (kind === "checked" || kind === "unchecked") {
    const quotas = await kv.openKeyspace(
      name,
      wideQuota(kind === "checked" ? TEN_FIELDS : undefined),
    );
    return {
      use: (key, note) => quotas.at(key).use(useOf(note)),
      read: (key) => quotas.at(key).get(),
    };
  }
  if (kind === "tagged" || kind === "owned") {
    const indexes = { owner: [kind === "tagged" ? { each: "tags" } : "owner"] };
    const quotas = await kv.openKeyspace(name, TaggedQuota, { indexes });
    return {
      use: (key, note) => quotas.at(key).use(ownedUseOf(note)),
      read: (key) => quotas.at(key).get(),
    };
  }
  const quotas = await kv.openKeyspace(name, OwnedQuota, KEYSPACE_OPTIONS[kind]);
  const use = (key: string, note: string) => quotas.at(key).use(ownedUseOf(note));
  if (kind === "unindexed" || kind === "indexed")
    return { use, read: (key) => quotas.at(key).get() };
  const bySerial = quotas.index("serial");
  const read = async (key: string) => {
    const { entries, cursor } = await (kind === "key-pages"
      ? quotas.list({ start: key, limit: PAGE_ENTRIES, query: "get" })
      : bySerial.list({ start: [serialOf(key)], limit: PAGE_ENTRIES, query: "get" }));
    if (entries.length < PAGE_ENTRIES && cursor !== undefined)
      throw new Error(`the page at ${key} has only ${entries.length} entries`);
    return entries[0]?.value;
  };
  return { use, read };
}
