/** An application's own command, as a raft-kv module and as a Redis script, and its audit. */
import type { ValuePerKey } from "raft-kv";
import type { KeyValueStore } from "./closed-loop.ts";

/** High enough that no use is refused. */
const LIMIT = 1_000_000_000;
/** Selects one key in a hundred, and the most popular one. Tracking all would slow the callers. */
const AUDITED_SUFFIX = "00";
const AUDIT_READS_MAX = 1024;

export type Quota = { readonly used: number; readonly note: string };

export interface Quotas {
  /** Counts a use and stores its note. Resolves with the count, or with 0 if the limit is reached. */
  use(key: string, note: string): Promise<number>;
  read(key: string): Promise<Quota | undefined>;
}

export type Use = readonly [limit: number, note: string];

export const quotaModule: ValuePerKey<Quota, string, Use, number, null, Quota> = {
  command(quota, size, _key, [limit, note]) {
    const used = (quota?.used ?? 0) + 1;
    return used > limit ? [0, 1, quota, size] : [used, 1, { used, note }, 0];
  },
  query: (quota) => [quota, 1],
};

/** Stores "USED NOTE" as a string, which spares Redis a JSON codec or a hash table per key. */
export const QUOTA_SCRIPT = `local quota = redis.call("GET", KEYS[1])
local used = (quota and tonumber(string.match(quota, "^%d+")) or 0) + 1
if used > tonumber(ARGV[1]) then return 0 end
redis.call("SET", KEYS[1], used .. " " .. ARGV[2])
return used`;

/** The arguments of the command and of the script. */
export function useOf(note: string): Use {
  return [LIMIT, note];
}

/** Parses a value that the script stored. */
export function parseQuota(text: string): Quota {
  const space = text.indexOf(" ");
  return { used: Number(text.slice(0, space)), note: text.slice(space + 1) };
}

/** The counts that one process's commands returned, by audited key. */
export type Receipts = Map<string, number[]>;

export function isAudited(key: string): boolean {
  return key.endsWith(AUDITED_SUFFIX);
}

/** Makes each `set` of a load one command, and adds the results to `receipts`. */
export function quotaStore(quotas: Quotas, receipts: Receipts): KeyValueStore {
  return {
    get: async (key) => (await quotas.read(key))?.note,
    async set(key, note) {
      const used = await quotas.use(key, note);
      if (!(used >= 1)) throw new Error(`a command on ${key} returned ${used}`);
      if (!isAudited(key)) return;
      const counts = receipts.get(key) ?? [];
      counts.push(used);
      receipts.set(key, counts);
    },
  };
}

/** Throws unless each audited key's commands returned every count up to the stored one, once. */
export async function checkReceipts(
  quotas: Pick<Quotas, "read">,
  all: readonly Receipts[],
): Promise<void> {
  const check = async (key: string) => {
    const counts = all.flatMap((receipts) => receipts.get(key) ?? []).sort((a, b) => a - b);
    const stored = (await quotas.read(key))?.used;
    if (stored !== counts.length || counts.some((count, at) => count !== at + 1)) {
      const facts = `${counts.length} commands returned ${new Set(counts).size} different counts`;
      throw new Error(`a command on ${key} was lost or repeated: ${facts}; ${stored} is stored`);
    }
  };
  const keys = [...new Set(all.flatMap((receipts) => [...receipts.keys()]))];
  while (keys.length > 0) await Promise.all(keys.splice(0, AUDIT_READS_MAX).map(check));
}
