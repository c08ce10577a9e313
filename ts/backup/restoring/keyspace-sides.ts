/** The saved and the current entries of a keyspace that is being restored. */

import { type Key, type KeyIdentity, Reader, Writer, writeKey } from "../../base/codec/index.ts";
import { hasPrefix } from "../../base/codec/key-prefix.ts";
import { type EntryImage, readEntry, writeBackupEntry } from "../../shard/protocol/entry-codec.ts";
import { isGone } from "../../shard/protocol/restore.ts";
import type { OpenedBackup } from "../open.ts";
import type { BackupSource, EntryChunk, TargetKeyspace } from "../ports.ts";
import { scanEntries } from "../reading/scan.ts";
import { idsFilesOf } from "../saved-ids.ts";
import type { BackupKeyspace, RestoreOptions } from "../types.ts";
import { DIGESTS_MAX, type Digest, digestOf } from "./digest-set.ts";

/** A decoded entry of the backup. */
export interface SavedEntry extends EntryImage {
  readonly bytes: Uint8Array;
}

/** The selected entries of a chunk. There may be none. */
export interface SelectedChunk extends EntryChunk {
  /** The number of entries before the selection. */
  readonly read: number;
}

/** Receives the keys that a pass has read, and the fraction of all that they are. */
export type OnRead = (keys: number, done: number) => void;

const scratch = new Writer();

export function digestOfKey({ key }: Pick<EntryImage, "key">): Digest {
  scratch.reset();
  writeKey(scratch, key);
  return digestOf(scratch.bytes.subarray(0, scratch.length));
}

/** Streams either side any number of times. The saved one is limited to the prefix. */
export class KeyspaceSides {
  readonly saved: BackupKeyspace;
  readonly options: RestoreOptions;
  private readonly backup: OpenedBackup;
  private readonly source: BackupSource;
  private readonly lost: BackupKeyspace["ranges"];
  /** All passes must agree on which entries have expired. */
  private readonly now: number;

  constructor(
    backup: OpenedBackup,
    saved: BackupKeyspace,
    source: BackupSource,
    options: RestoreOptions,
    now: number = Date.now(),
  ) {
    this.now = now;
    this.backup = backup;
    this.saved = saved;
    this.source = source;
    this.options = options;
    this.lost = saved.ranges.filter(({ lost }) => lost);
  }

  /** Its name in the cluster. */
  get name(): string {
    return this.options.as ?? this.saved.name;
  }

  /** The entries to send, except those of the `skipped` keys. */
  async *chunks(skipped?: ReadonlySet<KeyIdentity>): AsyncGenerator<SelectedChunk, void> {
    const { prefix, as } = this.options;
    const isWhole = prefix === undefined && as === undefined && !skipped?.size;
    for await (const { count, entries } of this.backup.chunks(this.saved)) {
      if (isWhole) yield { count, entries, read: count };
      else {
        const kept = this.select(entries).filter(({ identity }) => !skipped?.has(identity));
        const joined = Buffer.concat(kept.map(({ bytes }) => bytes));
        yield { count: kept.length, entries: joined, read: count };
      }
    }
  }

  /** The decoded entries that a restore writes, which excludes expired ones. */
  async *savedEntries(onRead?: OnRead): AsyncGenerator<SavedEntry[], void> {
    let keys = 0;
    for await (const { count, entries } of this.backup.chunks(this.saved)) {
      this.options.signal?.throwIfAborted();
      yield this.select(entries).filter((entry) => !isGone(entry, this.now));
      keys += count;
      onRead?.(keys, keys / this.saved.keys);
    }
  }

  /** The pending hook calls, as entries. */
  async *hookCalls(): AsyncGenerator<SavedEntry[], void> {
    for (const file of idsFilesOf({ ...this.saved, ids: [] }))
      for await (const { entries } of this.backup.chunks(file)) yield this.select(entries);
  }

  /** An upper bound on the number of `savedEntries`. It is counted only if that can save passes. */
  async savedKeysMax(): Promise<number> {
    if (this.options.prefix === undefined || this.saved.keys < DIGESTS_MAX) return this.saved.keys;
    let keys = 0;
    for await (const { length } of this.savedEntries()) keys += length;
    return keys;
  }

  /** All entries that the cluster has, also outside the prefix. */
  async *currentEntries(
    into: TargetKeyspace,
    onRead?: OnRead,
  ): AsyncGenerator<readonly EntryImage[], void> {
    let keys = 0;
    for await (const { entries, done } of scanEntries(this.source, into, this.options.signal)) {
      yield entries;
      keys += entries.length;
      onRead?.(keys, done);
    }
  }

  /** Whether the restore deletes a current key if the backup lacks it. */
  isDeletable({ key, hash }: EntryImage): boolean {
    if (this.options.exact !== true || !this.isSelected(key)) return false;
    return !this.lost.some(({ start, end }) => start <= hash && hash < end);
  }

  /** Whether a key has the prefix, if there is one. */
  isSelected(key: unknown): boolean {
    const { prefix } = this.options;
    return prefix === undefined || hasPrefix(key as Key, prefix);
  }

  private select(entries: Uint8Array): SavedEntry[] {
    const found: SavedEntry[] = [];
    for (const reader = new Reader(entries); reader.at < entries.length;) {
      const from = reader.at;
      const image = readEntry(reader);
      if (!this.isSelected(image.key)) continue;
      const isCopy = this.options.as !== undefined;
      if (isCopy && image.alarms !== null) found.push(withoutAlarms(image));
      else found.push({ ...image, bytes: entries.subarray(from, reader.at) });
    }
    return found;
  }
}

/** A copy's alarms would repeat the original's side effects, and change the values on show. */
function withoutAlarms(image: EntryImage): SavedEntry {
  const entry = { ...image, alarms: null };
  const writer = new Writer();
  writeBackupEntry(writer, entry);
  return { ...entry, bytes: writer.copy() };
}
