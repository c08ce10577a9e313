/** Writes a stream of records into a keyspace, as backup entries through the restore interface. */

import type { EntryChunk, RestoreTarget, TargetKeyspace } from "../../backup/ports.ts";
import { sendChunks } from "../../backup/restoring/send-chunks.ts";
import { ChunkedEncoding } from "../../base/codec/chunked.ts";
import {
  type Key,
  type KeyIdentity,
  keyIdentity,
  Writer,
  writeKey,
} from "../../base/codec/index.ts";
import { checkKeySize } from "../../base/codec/store-key.ts";
import { encodeBorrowed } from "../../base/codec/value.ts";
import { writeBytes } from "../../base/codec/writer.ts";
import { RaftKVError } from "../../base/errors.ts";
import {
  BACKUP_PIECE_BYTES,
  CHUNKED_MAP_ENTRIES_MIN,
  MUTATION_BYTES_MAX,
} from "../../base/limits.ts";
import { encodeExpiryField, withAlarms } from "../../shard/module/alarms.ts";
import { ALARM } from "../../shard/module/expiry.ts";
import { writeBackupEntryHeader } from "../../shard/protocol/entry-codec.ts";
import { invalidInput } from "../input.ts";
import type { Destination } from "./destination.ts";
import type { DataRecord } from "./record.ts";

/** Accepts a record. Ignores it if it throws `INVALID_KEY`, `INVALID_ARGUMENT` or `DATA_CLONE`. */
export type RecordSink = (record: DataRecord) => void;

/** A stream of records. */
export interface ImportSource {
  /** The fraction that has been read, if known. */
  readonly done: number | undefined;
  /** Passes a bounded number of records to `sink` in each step, which provides backpressure. */
  readInto(sink: RecordSink): AsyncIterable<void>;
}

/** How an import treats the cluster. */
export interface ImportOptions {
  readonly overwrite: boolean;
  /** Validates the records without writing them or creating the keyspace. */
  readonly isDryRun: boolean;
  onProgress(records: number): void;
}

/** The outcome of an import. Except in a dry run, each record is in exactly one further count. */
export interface ImportCounts {
  records: number;
  created: number;
  overwritten: number;
  unchanged: number;
  /** Records whose key exists with other content, which was left alone. */
  kept: number;
  expired: number;
  /** One of the kept keys, formatted for messages. */
  keptExample?: string;
}

/** Entries with distinct keys. */
interface ImportChunk extends EntryChunk {
  readonly keys: ReadonlySet<KeyIdentity>;
}

/**
 * Imports all records of a source. Records of the same key are applied in the source's order. If
 * the source fails, the records before the failure are still written. An import can be repeated.
 */
export async function importRecords(
  source: ImportSource,
  target: RestoreTarget,
  { keyspace, isStore }: Destination,
  { overwrite, isDryRun, onProgress }: ImportOptions,
): Promise<ImportCounts> {
  const counts: ImportCounts = {
    ...{ records: 0, created: 0, overwritten: 0 },
    ...{ unchanged: 0, kept: 0, expired: 0 },
  };
  let registration: Promise<TargetKeyspace> | undefined;
  let held: TargetKeyspace | undefined;
  const register = async (): Promise<TargetKeyspace> => {
    const [known] = (await target.begin([keyspace])) as [TargetKeyspace];
    // A store has no jobs or alarms.
    if (keyspace.builtIn?.kind !== "store") {
      held = known;
      await target.hold([held], "import");
    }
    if (known.needsMarks) await target.mark(known, "start");
    return known;
  };
  const rule = { overwrite, keepExisting: !overwrite, isImport: true };
  // Only an application's module or an index can refuse a value, and then the keyspace exists.
  const mayRefuse = keyspace.builtIn === undefined || keyspace.indexes !== undefined;
  const write = async ({ count, entries }: ImportChunk) => {
    // Registering late keeps an unreadable input from creating a keyspace.
    registration ??= register();
    const reply = await target.place(await registration, entries, rule);
    const { placed, equal, differing, kept = 0, example } = reply;
    counts.created += placed - differing;
    counts.overwritten += differing;
    counts.unchanged += equal;
    counts.kept += kept;
    counts.expired += count - placed - equal - kept;
    if (kept > 0) counts.keptExample ??= example;
  };
  const send = async (chunk: ImportChunk) => {
    if (!isDryRun) await write(chunk);
    else if (mayRefuse) await target.check({ name: keyspace.name }, chunk.entries, rule);
    counts.records += chunk.count;
    onProgress(counts.records);
  };
  try {
    await sendChunks(chunksOf(source, isStore), send, { mustFollow: sharesKey });
    const known = await registration;
    if (known?.needsMarks) await target.mark(known, "finish");
    if (held) await target.release([held], "import");
    return counts;
  } catch (error) {
    // Records are independent, so a bad one must not stop the application. `status` reports a hold
    // that cannot be released.
    if (held) await target.release([held], "import").catch(() => undefined);
    if (!(error instanceof RaftKVError) || isDryRun || counts.records === 0) throw error;
    const imported = counts.records === 1 ? "1 record was" : `${counts.records} records were`;
    const problem = error.message.replace(/(?<![.?])$/, ".");
    const message = `${problem} ${imported} already imported; it is safe to run the import again`;
    throw new RaftKVError(error.code, message, { ...error, outcome: "unknown" });
  }
}

async function* chunksOf(
  source: ImportSource,
  isStore: boolean,
): AsyncGenerator<ImportChunk, void, undefined> {
  const builder = new ChunkBuilder(isStore);
  const sink = (record: DataRecord) => builder.add(record);
  try {
    for await (const _ of source.readInto(sink)) yield* builder.full.splice(0);
  } catch (error) {
    yield* builder.finish();
    throw error;
  }
  yield* builder.finish();
}

/** Encodes records, and starts a new chunk when one is full or already has the key. */
class ChunkBuilder {
  readonly full: ImportChunk[] = [];
  private readonly encodedKey = new Writer();
  private writer = new Writer();
  private keys = new Set<KeyIdentity>();
  private readonly isStore: boolean;

  constructor(isStore: boolean) {
    this.isStore = isStore;
  }

  add({ key, value, ends: requested, alarms, size }: DataRecord): void {
    const { encodedKey, isStore } = this;
    if (isStore) checkKeySize(key as Key);
    encodedKey.reset();
    writeKey(encodedKey, key);
    const identity = keyIdentity(key as Key);
    const ends = Math.min(requested, ALARM - 1);
    const encoded = encodeBorrowed(value);
    if (encoded.length > MUTATION_BYTES_MAX) checkLargeValue(value, encoded.length, isStore);
    const stored = alarms === null ? encoded : withAlarms(encoded, ends, alarms);
    const isFull = this.writer.length + encodedKey.length + stored.length > BACKUP_PIECE_BYTES;
    if (isFull || this.keys.has(identity)) this.cut();
    // The node computes the hash and the fingerprint.
    const header = { hash: 0, fingerprint: 0, size, ends: encodeExpiryField(ends, alarms) };
    writeBackupEntryHeader(this.writer, header);
    writeBytes(this.writer, encodedKey.bytes.subarray(0, encodedKey.length));
    writeBytes(this.writer, stored);
    this.keys.add(identity);
  }

  /** Returns all remaining chunks. */
  finish(): ImportChunk[] {
    this.cut();
    return this.full.splice(0);
  }

  private cut(): void {
    const { keys, writer } = this;
    if (keys.size === 0) return;
    this.full.push({ count: keys.size, entries: writer.bytes.subarray(0, writer.length), keys });
    this.writer = new Writer();
    this.keys = new Set();
  }
}

/**
 * Accepts only what commands could have written: a value that exceeds their limit through its large
 * Maps. A store has no such values, because it reads and writes each one whole.
 */
function checkLargeValue(value: unknown, bytes: number, isStore: boolean): void {
  if (!isStore) {
    const rest = new Writer();
    new ChunkedEncoding().writeRest(rest, value, ({ size }) => size >= CHUNKED_MAP_ENTRIES_MIN);
    if (rest.length <= MUTATION_BYTES_MAX) return;
  }
  const limit = `${MUTATION_BYTES_MAX / 2 ** 20} MiB`;
  throw invalidInput(
    `the value takes ${bytes} bytes, and the limit is ${limit}: split it across several keys`,
  );
}

function sharesKey(chunk: ImportChunk, earlier: ImportChunk): boolean {
  for (const key of chunk.keys) if (earlier.keys.has(key)) return true;
  return false;
}
