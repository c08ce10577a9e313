/** The stored form of a transaction's idempotency key. */
import type { Key } from "../../base/codec/key.ts";

/** The keyspace is created by the first transaction with an `id`. */
export const TRANSACTION_IDS_KEYSPACE = "raft-kv.transaction-ids";

/**
 * The key of an id's record. Each role has its own ids, so that it can neither read the results of
 * other callers nor take their ids.
 */
export function recordKey(role: string | undefined, id: string): Key {
  return role === undefined ? id : [role, id];
}

/** Whether a key is that of one of a role's ids. */
export function isRecordOf(role: string, key: unknown): boolean {
  return Array.isArray(key) && key.length === 2 && key[0] === role && typeof key[1] === "string";
}

/** A committed transaction. */
export interface TransactionRecord {
  /** Identifies an atomic operation's calls. Empty for an interactive transaction. */
  readonly checksum: string;
  readonly result: unknown;
  /** The keys that it wrote, by which a restore knows whether it undid them. Not stored by 0.4.0. */
  readonly written?: readonly RecordedKey[];
  /** Instead, if it wrote none: the keys that it read. It may decide otherwise once one is restored. */
  readonly read?: readonly RecordedKey[];
}

/** A record that the leader completes, because the results come from the same request. */
export interface RecordTemplate extends Omit<TransactionRecord, "result"> {
  /** The index of each call's result among those of the request. */
  readonly resultPlaces: readonly number[];
}

/** The keyspace's number tells it from a later one of the same name. 0.5.0 did not store it. */
export type RecordedKey = readonly [keyspace: string, key: Key, number?: number | undefined];
