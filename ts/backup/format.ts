/**
 * The on-disk backup format: a directory with a manifest, `backup.json`, and one file of frames per
 * keyspace.
 *
 * A frame consists of its kind (u32 LE), its payload length (u32 LE), a checksum and the payload.
 * The checksum is the first 8 bytes of the SHA-256 of the frame's sequence number, kind, length and
 * payload.
 *
 * A file has a header, then each range (header, entries, trailer with a key count), then a trailer
 * with the total. The manifest records each file's length and SHA-256 and its own checksum, so
 * corruption, omissions and truncation are detected.
 */
import { createHash } from "node:crypto";
import { messageOf, RaftKVError } from "../base/errors.ts";
import { WRITER_BYTES_MAX } from "../base/limits.ts";
import type { EntryChunk } from "./ports.ts";
import type { BackupKeyspace, BackupRange } from "./types.ts";

/** The version of the frames, and of manifests that 0.4.0 can restore. */
export const FORMAT_VERSION = 1;
/** The version of manifests with groups, indexes or idempotency keys, which 0.4.0 would skip. */
export const EXTENDED_FORMAT_VERSION = 2;
/** The version of the key hash. A restore rehashes keys, so it accepts any version. */
export const HASH_VERSION = 1;
/** The manifest's file name. */
export const MANIFEST_FILE = "backup.json";

/** Frame kinds. */
export const FRAME = { head: 1, range: 2, entries: 3, rangeEnd: 4, end: 5 } as const;
/** The size of kind, length and checksum. */
export const FRAME_HEADER_BYTES = 16;
/** The maximum payload size. */
export const FRAME_BYTES_MAX: number = WRITER_BYTES_MAX + 4;

/** Content of a file's first frame. */
export interface FileHeader {
  readonly formatVersion: number;
  readonly keyspace: string;
}

/** The payload of a range's or file's last frame. */
export interface Trailer {
  readonly keys: number;
}

/** A hash range and its entries. */
export interface RangeContent {
  readonly range: Omit<BackupRange, "keys">;
  readonly chunks: AsyncIterable<EntryChunk>;
}

/** A file of entries. `file` is its name within the writer's folder. */
export type WrittenFile = Pick<BackupKeyspace, "file" | "bytes" | "sha256" | "keys" | "ranges">;

/** Writes files of entries. */
export interface FileWriter {
  /** Streams ranges that cover the hash space into a new file, whose header names `keyspace`. */
  write(keyspace: string, content: readonly RangeContent[]): Promise<WrittenFile>;
}

/** Encodes a frame whose payload is the concatenation of `parts`. */
export function encodeFrame(number: number, kind: number, parts: readonly Uint8Array[]): Buffer {
  const frame = Buffer.concat([new Uint8Array(FRAME_HEADER_BYTES), ...parts]);
  frame.writeUInt32LE(kind, 0);
  frame.writeUInt32LE(frame.length - FRAME_HEADER_BYTES, 4);
  frame.set(frameChecksum(number, frame), 8);
  return frame;
}

/** Computes a frame's checksum. `number` is its position in the file. */
export function frameChecksum(number: number, frame: Buffer): Buffer {
  const place = Buffer.alloc(4);
  place.writeUInt32LE(number >>> 0, 0);
  const hash = createHash("sha256").update(place).update(frame.subarray(0, 8));
  return hash.update(frame.subarray(FRAME_HEADER_BYTES)).digest().subarray(0, 8);
}

/** Serializes a manifest with its checksum. */
export function serializeManifest(manifest: object, indent?: number): string {
  return `${JSON.stringify({ ...manifest, sha256: manifestChecksum(manifest) }, null, indent)}\n`;
}

/** The checksum covers the manifest's content, not its whitespace or encoding. */
export function manifestChecksum(view: object): string {
  return createHash("sha256").update(JSON.stringify(view)).digest("hex");
}

/** The error for a corrupt backup file. */
export function backupDamaged(file: string, what: string): RaftKVError {
  const message = `the backup is damaged: ${file} ${what}. Use another backup`;
  return new RaftKVError("BACKUP_DAMAGED", message, { outcome: "not applied" });
}

/** A `catch` handler that turns a missing or damaged object into `undefined`. */
export function ignoreDamage(error: unknown): undefined {
  if (!(error instanceof RaftKVError) || error.code !== "BACKUP_DAMAGED") throw error;
}

/** Wraps an I/O error as `BACKUP_FAILED`. */
export function backupFailed(what: string, cause: unknown): RaftKVError {
  if (cause instanceof RaftKVError) return cause;
  const reason = messageOf(cause);
  return new RaftKVError("BACKUP_FAILED", `${what}: ${reason}`, { cause });
}
