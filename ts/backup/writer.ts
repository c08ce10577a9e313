/** Writes the files of a backup or restore point, and commits them with a manifest. */

import { createHash, randomBytes } from "node:crypto";
import { encodeValue } from "../base/codec/value.ts";
import type { RaftKVError } from "../base/errors.ts";
import { BACKUP_BATCH_BYTES } from "../base/limits.ts";
import {
  encodeFrame,
  type FileWriter,
  FORMAT_VERSION,
  FRAME,
  ignoreDamage,
  manifestChecksum,
  type RangeContent,
  serializeManifest,
  type WrittenFile,
} from "./format.ts";
import { readDocument } from "./reader.ts";
import type { BackupStorage } from "./storage/storage.ts";
import type { BackupRange } from "./types.ts";

/** Time for removing a failed attempt, which must not delay the error for long. */
const CLEANUP_MS_MAX = 5_000;

/** Names the `count`th file of an attempt. `keyspace` is the name in its header. */
export type NameFile = (attempt: string, count: number, keyspace: string) => string;

/**
 * Files have a random part in their names, so writers that race never touch each other's. The manifest
 * is written last, and only if there is none: nothing counts without it, and the first writer wins.
 */
export class BackupWriter implements FileWriter {
  /** The random part of the current files' names. */
  attempt = "";
  /** Their total size. */
  bytes = 0;
  private readonly storage: BackupStorage;
  private readonly folder: string;
  private readonly nameFile: NameFile;
  private readonly signal: AbortSignal | undefined;
  /** The files that no manifest can refer to. */
  private uncommitted: string[] = [];

  constructor(storage: BackupStorage, folder: string, nameFile: NameFile, signal?: AbortSignal) {
    this.storage = storage;
    this.folder = folder;
    this.nameFile = nameFile;
    this.signal = signal;
  }

  /** Begins an attempt, and removes the files of the one before. */
  async begin(): Promise<void> {
    await this.discard();
    this.attempt = randomBytes(6).toString("hex");
    this.bytes = 0;
  }

  async write(keyspace: string, content: readonly RangeContent[]): Promise<WrittenFile> {
    const file = this.nameFile(this.attempt, this.uncommitted.length + 1, keyspace);
    this.uncommitted.push(this.folder + file);
    const hash = createHash("sha256");
    const ranges: BackupRange[] = [];
    let bytes = 0;
    let sourceError: unknown;
    async function* batches(): AsyncGenerator<Buffer> {
      const batch: Buffer[] = [];
      let [frames, sent] = [0, 0];
      try {
        for await (const [kind, ...parts] of framesOf(keyspace, content, ranges)) {
          const frame = encodeFrame(frames++, kind, parts);
          hash.update(frame);
          batch.push(frame);
          bytes += frame.length;
          if (bytes - sent < BACKUP_BATCH_BYTES && kind !== FRAME.end) continue;
          sent = bytes;
          yield Buffer.concat(batch.splice(0));
        }
      } catch (error) {
        sourceError = error;
        throw error;
      }
    }
    await this.storage
      .write(this.folder + file, batches(), { signal: this.signal })
      // The storage would report the cluster's error as its own.
      .catch((error: unknown) => Promise.reject(sourceError ?? error));
    this.bytes += bytes;
    return { file, bytes, sha256: hash.digest("hex"), keys: sumOf(ranges, "keys"), ranges };
  }

  /**
   * Writes the manifest. Returns false if another writer's is there. Unless an error's `outcome` is
   * `"not applied"`, the manifest may exist, so its files are no longer discarded.
   */
  async commit(name: string, manifest: object, indent?: number): Promise<boolean> {
    const { storage, folder, signal } = this;
    signal?.throwIfAborted();
    const files = this.uncommitted.splice(0);
    const content = Buffer.from(serializeManifest(manifest, indent));
    try {
      if (await storage.write(folder + name, content, { signal, ifAbsent: true })) return true;
    } catch (error) {
      if ((error as RaftKVError).outcome === "not applied") this.uncommitted = files;
      throw error;
    }
    // A request that a proxy has repeated finds its own manifest.
    const found = await readDocument<object>(storage, folder + name, signal).catch(ignoreDamage);
    if (found !== undefined && manifestChecksum(found) === manifestChecksum(manifest)) return true;
    this.uncommitted = files;
    return false;
  }

  /** Removes the uncommitted files as far as possible. Never fails. */
  async discard(): Promise<void> {
    if (this.uncommitted.length === 0) return;
    const signal = AbortSignal.timeout(CLEANUP_MS_MAX);
    await this.storage.remove(this.uncommitted.splice(0), { signal }).catch(() => undefined);
  }
}

/** Yields the kind and payload of a file's frames, and adds each finished range to `written`. */
async function* framesOf(
  keyspace: string,
  content: readonly RangeContent[],
  written: BackupRange[],
): AsyncGenerator<[kind: number, ...payload: Uint8Array[]]> {
  yield [FRAME.head, encodeValue({ formatVersion: FORMAT_VERSION, keyspace })];
  for (const { range, chunks } of content) {
    const described = describeRange(range);
    yield [FRAME.range, encodeValue(described)];
    let keys = 0;
    for await (const { count, entries } of chunks) {
      const header = Buffer.alloc(4);
      header.writeUInt32LE(count, 0);
      yield [FRAME.entries, header, entries];
      keys += count;
    }
    yield [FRAME.rangeEnd, encodeValue({ keys })];
    written.push({ ...described, keys });
  }
  yield [FRAME.end, encodeValue({ keys: sumOf(written, "keys") })];
}

/** Copies only the fields that are stored. */
export function describeRange(range: Omit<BackupRange, "keys">): Omit<BackupRange, "keys"> {
  const { shard, start, end, index, at, node, lost, position } = range;
  const optional = { ...(lost && { lost }), ...(position && { position }) };
  return { shard, start, end, index, at, node, ...optional };
}

export function sumOf<Field extends string>(
  items: readonly Readonly<Record<Field, number>>[],
  field: Field,
): number {
  return items.reduce((sum, item) => sum + item[field], 0);
}
