/** Prefixes of keys. */
import { type Key, keyIdentity } from "./key.ts";

/** The types of key that have prefixes. */
export type KeyPrefix = string | Uint8Array | readonly Key[];

/** The keys with a prefix, or all keys, that a restore blocks. The bounds are ordered keys. */
export interface BlockedKeys {
  readonly prefix?: KeyPrefix;
  readonly lower: string;
  readonly upper: string;
}

/** Selects the same keys as the `prefix` of an ordered listing. */
export function hasPrefix(key: Key, prefix: KeyPrefix): boolean {
  if (typeof prefix === "string") return typeof key === "string" && key.startsWith(prefix);
  if (prefix instanceof Uint8Array)
    return (
      key instanceof Uint8Array && Buffer.compare(key.subarray(0, prefix.length), prefix) === 0
    );
  if (!Array.isArray(key) || key.length <= prefix.length) return false;
  return prefix.every((part, at) => keyIdentity(key[at]) === keyIdentity(part));
}
