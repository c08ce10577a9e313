/**
 * The encoding of key-value entries in backups and in legacy snapshots, transfers and checksums.
 *
 * The fields are hash, fingerprint, version, size, key and value. A tombstone's value is
 * `undefined`.
 *
 * In a backup, an expiring entry stores its expiry time in the unused version field and adds 0.5 to
 * its fingerprint. Releases without TTLs therefore reject the entry instead of keeping it forever.
 */
import {
  encodeValue,
  keyIdentity,
  type Reader,
  readKey,
  readValue,
  type Writer,
  writeComparableValue,
  writeKey,
  writeValue,
  writeValueLenient,
} from "../../base/codec/index.ts";
import { writeBytes } from "../../base/codec/writer.ts";
import { type Alarms, encodeExpiryField, readStored, withAlarms } from "../module/alarms.ts";
import type { KeyIdentity } from "./entry.ts";

/** A decoded entry. */
export interface EntryImage {
  readonly hash: number;
  readonly fingerprint: number;
  readonly version: number;
  readonly size: number;
  readonly key: unknown;
  readonly identity: KeyIdentity;
  readonly value: unknown;
  /** Expiry time in Unix milliseconds; 0 means never. */
  readonly ends: number;
  readonly alarms: Alarms | null;
}

/** The fields of an entry that are encoded. */
export type WrittenEntry = Pick<
  EntryImage,
  "hash" | "fingerprint" | "version" | "size" | "key" | "value"
>;

/** Appends an entry. */
export function writeEntry(writer: Writer, entry: WrittenEntry): void {
  writeEntryHeader(writer, entry);
  writeStored(writer, entry.value);
}

/** Appends the value of an entry. */
export function writeStored(writer: Writer, value: unknown): void {
  try {
    writeValue(writer, value);
  } catch {
    // A value that a callback made unstorable after validation must not block snapshots.
    writeValueLenient(writer, value, () => undefined);
  }
}

/** Appends an entry in the canonical form used for checksums. */
export function writeComparableEntry(writer: Writer, entry: WrittenEntry): void {
  writeEntryHeader(writer, entry);
  writeComparableValue(writer, entry.value);
}

function writeEntryHeader(writer: Writer, entry: WrittenEntry): void {
  writeValue(writer, entry.hash);
  writeValue(writer, entry.fingerprint);
  writeValue(writer, entry.version);
  writeValue(writer, entry.size);
  writeKey(writer, entry.key);
}

/** Appends a backup entry. */
export function writeBackupEntry(writer: Writer, image: EntryImage): void {
  const { ends, alarms, key, value } = image;
  writeBackupEntryHeader(writer, { ...image, ends: encodeExpiryField(ends, alarms) });
  writeKey(writer, key);
  if (alarms === null) writeStored(writer, value);
  else writeBytes(writer, withAlarms(encodeValue(value), ends, alarms));
}

/** Appends the fields of a backup entry that precede its key. */
export function writeBackupEntryHeader(
  writer: Writer,
  { hash, fingerprint, size, ends }: Pick<EntryImage, "hash" | "fingerprint" | "size" | "ends">,
): void {
  writeValue(writer, hash);
  writeValue(writer, ends === 0 ? fingerprint : fingerprint + 0.5);
  writeValue(writer, ends);
  writeValue(writer, size);
}

/** The size of an entry whose value is a pending hook call on its key. 0.5.0 rejects it. */
export const HOOK_CALL_SIZE = -1;

/** The expiry time of a deleted key in a restore point. Its value is `undefined`. */
export const DELETED_AT = 1;

/** Whether an entry of a restore point stands for a deleted key. */
export function isDeletion({ ends, value, alarms }: EntryImage): boolean {
  return ends === DELETED_AT && value === undefined && alarms === null;
}

/** Reads an entry written by `writeEntry` or `writeBackupEntry`. */
export function readEntry(reader: Reader): EntryImage {
  const hash = readNumber(reader);
  const marked = readNumber(reader);
  const fingerprint = Math.floor(marked);
  const number = readNumber(reader);
  const [version, ends] = marked === fingerprint ? [number, 0] : [0, number];
  const size = readNumber(reader);
  const key = readKey(reader);
  const { value, alarms, ends: own } = readStored(reader);
  return {
    hash,
    fingerprint,
    version,
    size,
    key,
    identity: keyIdentity(key),
    value,
    ends: own ?? ends,
    alarms,
  };
}

function readNumber(reader: Reader): number {
  const value = readValue(reader);
  if (typeof value !== "number") throw new Error("an entry holds something else than a number");
  return value;
}
