/** Writes backup files. */

import { createHash, type Hash } from "node:crypto";
import { parseLocation } from "../../base/backup-location.ts";
import { encodeValue } from "../../base/codec/value.ts";
import { BACKUP_BATCH_BYTES } from "../../base/limits.ts";
import { VERSION } from "../../base/version.ts";
import type { Destination, FileSink } from "./destination.ts";
import { DirectoryDestination } from "./directory-destination.ts";
import {
  EXTENDED_FORMAT_VERSION,
  encodeFrame,
  FORMAT_VERSION,
  FRAME,
  HASH_VERSION,
  serializeManifest,
} from "./format.ts";
import { isSavedGroup } from "./group-names.ts";
import type { IdStore } from "./id-store.ts";
import { ObjectDestination } from "./object-destination.ts";
import type { Registration } from "./ports.ts";
import {
  type ClusterDescription,
  describeKeyspace,
  type EntryChunk,
  type KeyspaceDescription,
} from "./ports.ts";
import { ALL_IDS, saveIds, type WriteIds } from "./saved-ids.ts";
import { openStorage } from "./storage/open.ts";
import type { BackupKeyspace, BackupRange, BackupView } from "./types.ts";

/** Writes a backup atomically: it appears at its location only in `finish`. */
export class BackupWriter {
  private readonly destination: Destination;
  private readonly startedAt = new Date().toISOString();
  private readonly keyspaces: BackupKeyspace[] = [];
  private current: KeyspaceWriter | undefined;
  private files = 0;

  private constructor(destination: Destination) {
    this.destination = destination;
  }

  /** Begins a backup at a location that does not exist, or is empty. @throws `INVALID_ARGUMENT` */
  static async create(location: string, signal?: AbortSignal): Promise<BackupWriter> {
    return new BackupWriter(
      parseLocation(location).kind === "directory"
        ? await DirectoryDestination.open(location)
        : await ObjectDestination.open(await openStorage(location), signal),
    );
  }

  /** Begins the file of a keyspace. */
  async begin(keyspace: KeyspaceDescription): Promise<KeyspaceWriter> {
    // A group's name can be any text.
    const stem = `${++this.files}-${keyspace.name.replace(/[^\w.-]+/g, "-")}`;
    const { file, sink } = await this.destination.create(stem);
    this.current = new KeyspaceWriter(sink, file, keyspace);
    return this.current;
  }

  /** Finishes the current keyspace file, and saves the idempotency keys of its ranges. */
  async end(keyspace: Registration, store: IdStore | undefined): Promise<void> {
    const saved = await (this.current as KeyspaceWriter).finish();
    const write: WriteIds = async (name, chunks) => {
      const writer = await this.begin({ ...saved, name });
      await writer.range(ALL_IDS, chunks);
      return writer.finish();
    };
    const ids = store === undefined ? [] : await saveIds(store, keyspace, saved.ranges, write);
    this.keyspaces.push(ids.length === 0 ? saved : { ...saved, ids });
    this.current = undefined;
  }

  /** Removes the keyspace files written so far, so that the backup can start over. */
  async reset(): Promise<void> {
    await this.current?.close();
    this.current = undefined;
    this.keyspaces.length = this.files = 0;
    await this.destination.clear();
  }

  /** Writes the manifest, which makes the backup visible. */
  async finish(
    { clusterName, clusterId, omitted = [] }: ClusterDescription,
    isWhole = false,
  ): Promise<BackupView> {
    const { keyspaces, startedAt } = this;
    const isExtended = keyspaces.some(
      ({ name, indexes, ids }) => isSavedGroup(name) || indexes || ids,
    );
    const view: BackupView = {
      format: "raft-kv backup",
      formatVersion: isExtended ? EXTENDED_FORMAT_VERSION : FORMAT_VERSION,
      hashVersion: HASH_VERSION,
      madeBy: VERSION,
      clusterName,
      clusterId,
      startedAt,
      finishedAt: new Date().toISOString(),
      keys: keyspaces.reduce((sum, { keys }) => sum + keys, 0),
      bytes: keyspaces
        .flatMap((it) => [it, ...(it.ids ?? [])])
        .reduce((sum, { bytes }) => sum + bytes, 0),
      keyspaces,
      ...(isWhole && { isWhole }),
      ...(isWhole && omitted.length > 0 && { omitted }),
    };
    await this.destination.publish(Buffer.from(serializeManifest(view)));
    return view;
  }

  /** Removes the backup unless it is finished, and frees all resources. */
  async close(): Promise<void> {
    await this.current?.close();
    await this.destination.close();
  }
}

/** Copies only the fields that are stored. */
export function describeRange(range: Omit<BackupRange, "keys">): Omit<BackupRange, "keys"> {
  const { shard, start, end, index, at, node, lost, position } = range;
  return {
    shard,
    start,
    end,
    index,
    at,
    node,
    ...(lost && { lost }),
    ...(position && { position }),
  };
}

/** The file's state before a range, for rollback. */
interface Savepoint {
  readonly length: number;
  readonly frames: number;
  readonly keys: number;
  readonly ranges: number;
  readonly hash: Hash;
}

/** Writes the file of one keyspace. */
export class KeyspaceWriter {
  /** How often a failed range has made the file start over. */
  restarts = 0;
  private readonly sink: FileSink;
  private readonly file: string;
  private readonly keyspace: KeyspaceDescription;
  private hash = createHash("sha256");
  private length = 0;
  /** Bytes written to the file. The rest of `length` is buffered in `unwritten`. */
  private written = 0;
  private unwritten: Buffer[] = [];
  private frames = 0;
  private keys = 0;
  private ranges: BackupRange[] = [];

  constructor(sink: FileSink, file: string, keyspace: KeyspaceDescription) {
    this.sink = sink;
    this.file = file;
    this.keyspace = keyspace;
    this.start();
  }

  /** How many keys it holds. */
  get count(): number {
    return this.keys;
  }

  /**
   * Writes a range. On failure the file is rolled back, so the range can be retried. An upload
   * cannot take bytes back, so it may have to start over, which increments `restarts`.
   */
  async range(range: Omit<BackupRange, "keys">, chunks: AsyncIterable<EntryChunk>): Promise<void> {
    await this.write();
    const savepoint = this.savepoint();
    const about = describeRange(range);
    try {
      await this.value(FRAME.range, about);
      for await (const { count, entries } of chunks) {
        const counted = Buffer.alloc(4);
        counted.writeUInt32LE(count, 0);
        await this.frame(FRAME.entries, counted, entries);
        this.keys += count;
      }
      const keys = this.keys - savepoint.keys;
      await this.value(FRAME.rangeEnd, { keys });
      this.ranges.push({ ...about, keys });
    } catch (error) {
      await this.rollBack(savepoint);
      throw error;
    }
  }

  /** Writes the trailer, then syncs and closes the file. */
  async finish(): Promise<BackupKeyspace> {
    await this.value(FRAME.end, { keys: this.keys });
    await this.write();
    await this.sink.finish();
    return {
      ...describeKeyspace(this.keyspace),
      keys: this.keys,
      file: this.file,
      bytes: this.length,
      sha256: this.hash.digest("hex"),
      ranges: this.ranges,
    };
  }

  async close(): Promise<void> {
    await this.sink.close();
  }

  /** Makes the header the file's only content. */
  private start(): void {
    this.restore({ length: 0, frames: 0, keys: 0, ranges: 0, hash: createHash("sha256") });
    const header = { formatVersion: FORMAT_VERSION, keyspace: this.keyspace.name };
    this.buffer(FRAME.head, [encodeValue(header)]);
  }

  private savepoint(): Savepoint {
    const { length, frames, keys, ranges, hash } = this;
    return { length, frames, keys, ranges: ranges.length, hash: hash.copy() };
  }

  private async rollBack(savepoint: Savepoint): Promise<void> {
    this.restore(savepoint);
    if ((await this.sink.rewind(savepoint.length)) === savepoint.length) return;
    this.restarts++;
    this.start();
  }

  private restore({ length, frames, keys, ranges, hash }: Savepoint): void {
    this.length = this.written = length;
    this.unwritten = [];
    this.frames = frames;
    this.keys = keys;
    this.ranges.length = ranges;
    this.hash = hash;
  }

  private value(kind: number, content: object): Promise<void> {
    return this.frame(kind, encodeValue(content));
  }

  private async frame(kind: number, ...content: Uint8Array[]): Promise<void> {
    this.buffer(kind, content);
    if (this.length - this.written >= BACKUP_BATCH_BYTES) await this.write();
  }

  private buffer(kind: number, content: readonly Uint8Array[]): void {
    const frame = encodeFrame(this.frames++, kind, content);
    this.hash.update(frame);
    this.length += frame.length;
    this.unwritten.push(frame);
  }

  private async write(): Promise<void> {
    await this.sink.append(Buffer.concat(this.unwritten.splice(0)));
    this.written = this.length;
  }
}
