/** The byte layout of transaction steps, their verdicts, and a shard's unfinished transactions. */
import { Reader, readVarint } from "../../base/codec/reader.ts";
import { decodeValue } from "../../base/codec/value.ts";
import type { Writer } from "../../base/codec/writer.ts";
import type { AttemptId, Home, Participant } from "../protocol/transaction-messages.ts";
import { readLong, readSized, writeLong } from "./fields.ts";

/** The section kinds of transaction steps. */
export const TRANSACTION_STEP = {
  prepare: 41,
  decide: 43,
  recover: 45,
  resolve: 47,
  forget: 49,
  joint: 51,
} as const;

/** Writes the attempt and the numeric fields with which every step starts. */
export function writeStepHead(w: Writer, attempt: AttemptId, ...fields: readonly number[]): void {
  for (const field of attempt) writeLong(w, field);
  for (const field of fields) writeLong(w, field);
}

/** The state machine's reply to a step; see `Verdict` in `crates/state`. */
export type Verdict =
  | { readonly verdict: "applied"; readonly since: number }
  | { readonly verdict: "refused" | "notOwner" | "stale" }
  | { readonly verdict: "committed"; readonly content: unknown }
  | { readonly verdict: "badStamp"; readonly current: number };

/** Decodes a verdict in an apply result. */
export function readVerdict(r: Reader): Verdict {
  switch (readVarint(r)) {
    case 0:
      return { verdict: "applied", since: readLong(r) };
    case 1:
      return { verdict: "refused" };
    case 2:
      return { verdict: "committed", content: decodeValue(readSized(r)) };
    case 3:
      return { verdict: "notOwner" };
    case 4:
      return { verdict: "stale" };
    default:
      return { verdict: "badStamp", current: readLong(r) };
  }
}

/** A key that an intent has locked. */
export interface LockedKey {
  readonly encoded: Uint8Array;
  readonly hash: number;
  readonly fingerprint: number;
  readonly isWrite: boolean;
}

/** An intent in the engine. */
export interface StoredIntent {
  readonly attempt: AttemptId;
  readonly position: number;
  readonly home: Home;
  /** The size of its staged changes. */
  readonly bytes: number;
  readonly keys: readonly LockedKey[];
}

/** A commit record in the engine. */
export interface StoredRecord {
  readonly attempt: AttemptId;
  readonly participants: readonly Participant[];
}

/** A shard's unfinished transactions. */
export interface StoredTransactions {
  readonly intents: readonly StoredIntent[];
  readonly records: readonly StoredRecord[];
}

/** Decodes the result of `describeTransactions`. */
export function readStoredTransactions(bytes: Uint8Array | null): StoredTransactions {
  if (bytes === null) return { intents: [], records: [] };
  const r = new Reader(bytes);
  const list = <T>(read: () => T): T[] => Array.from({ length: readVarint(r) }, read);
  const readAttempt = (): AttemptId => [readLong(r), readLong(r), readLong(r)];
  const intents = list(() => ({
    attempt: readAttempt(),
    position: readLong(r),
    home: decodeValue(readSized(r)) as Home,
    bytes: readLong(r),
    keys: list(() => ({
      hash: readLong(r),
      fingerprint: readLong(r) | 0,
      isWrite: readVarint(r) === 1,
      encoded: readSized(r),
    })),
  }));
  const records = list(() => ({
    attempt: readAttempt(),
    participants: decodeValue(readSized(r)) as Participant[],
  }));
  return { intents, records };
}
