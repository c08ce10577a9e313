/**
 * Reads and verifies a backup: the manifest, each frame's checksum, and each file's length and
 * SHA-256.
 */

import { createHash } from "node:crypto";
import { legacyHookDecode } from "@exodus/bytes/encoding-browser.js";
import { decodeValue } from "../base/codec/value.ts";
import { RaftKVError } from "../base/errors.ts";
import { HASH_END } from "../base/limits.ts";
import {
  backupDamaged,
  backupFailed,
  EXTENDED_FORMAT_VERSION,
  type FileHeader,
  FORMAT_VERSION,
  FRAME,
  FRAME_BYTES_MAX,
  FRAME_HEADER_BYTES,
  frameChecksum,
  MANIFEST_FILE,
  manifestChecksum,
  type Trailer,
} from "./format.ts";
import type { EntryChunk } from "./ports.ts";
import { idsFilesOf } from "./saved-ids.ts";
import { isMissingObject } from "./storage/errors.ts";
import type { BackupStorage } from "./storage/storage.ts";
import type { BackupKeyspace, BackupRange, BackupView } from "./types.ts";

/** Size of a backup's manifest. */
const BACKUP_DESCRIPTION_BYTES_MAX = 64 * 1024 * 1024;

/** What a file of entries is checked against. */
export type StoredFile = Pick<BackupKeyspace, "name" | "file" | "bytes" | "sha256" | "keys"> &
  Partial<Pick<BackupKeyspace, "ranges">>;

/**
 * Reads the manifest, and revokes world access to the backup.
 *
 * @returns `undefined` if there is no manifest.
 * @throws `BACKUP_DAMAGED`, `BACKUP_FAILED`
 */
export async function readManifest(
  storage: BackupStorage,
  signal: AbortSignal | undefined,
): Promise<BackupView | undefined> {
  const path = storage.locate(MANIFEST_FILE);
  const view = await readDocument<BackupView>(storage, MANIFEST_FILE, signal);
  if (view === undefined) return undefined;
  if (
    view.format !== "raft-kv backup" ||
    ![FORMAT_VERSION, EXTENDED_FORMAT_VERSION].includes(view.formatVersion)
  ) {
    const message = `${path} has format ${view.formatVersion}, which raft-kv ${view.madeBy} wrote; this version reads formats up to ${EXTENDED_FORMAT_VERSION}`;
    throw new RaftKVError("BACKUP_FAILED", message, { action: "fix" });
  }
  if (!isManifest(view)) throw backupDamaged(path, "does not describe a backup");
  await storage.revokeWorldAccess?.([MANIFEST_FILE, ...allFilesOf(view).map(({ file }) => file)]);
  return view;
}

/**
 * Reads a manifest of any kind, and verifies its checksum.
 *
 * @returns `undefined` if it does not exist.
 */
export async function readDocument<Document>(
  storage: BackupStorage,
  name: string,
  signal: AbortSignal | undefined,
): Promise<Document | undefined> {
  const path = storage.locate(name);
  const parts: Uint8Array[] = [];
  let size = 0;
  try {
    for await (const part of storage.read(name, { signal })) {
      size += part.length;
      if (size > BACKUP_DESCRIPTION_BYTES_MAX)
        throw backupDamaged(path, "is too large for a manifest");
      parts.push(part);
    }
  } catch (error) {
    if (isMissingObject(error)) return undefined;
    throw error;
  }
  // The checksum detects bytes that this replaces.
  const text = legacyHookDecode(Buffer.concat(parts));
  let document: object;
  let sha256: string;
  try {
    ({ sha256, ...document } = JSON.parse(text) as { sha256: string });
  } catch {
    throw backupDamaged(path, "is not valid JSON in UTF-8: it was truncated or modified");
  }
  if (manifestChecksum(document) !== sha256) throw backupDamaged(path, "has a checksum mismatch");
  return document as Document;
}

/** Checks the required fields, and that file names cannot escape the directory. */
function isManifest({ keyspaces }: BackupView): boolean {
  const isKeyspace = ({ name, file, bytes, ranges }: BackupKeyspace) =>
    typeof name === "string" &&
    /^\d+-[\w.-]+\.entries$/.test(file) &&
    Number.isSafeInteger(bytes) &&
    Array.isArray(ranges);
  return (
    Array.isArray(keyspaces) && keyspaces.every((it) => [it, ...idsFilesOf(it)].every(isKeyspace))
  );
}

/** The files of all keyspaces and of their idempotency keys. */
export function allFilesOf({ keyspaces }: BackupView): BackupKeyspace[] {
  return keyspaces.flatMap((keyspace) => [keyspace, ...idsFilesOf(keyspace)]);
}

/** Yields a keyspace's chunks. Frames are verified as they are read, the whole file at the end. */
export async function* readChunks(
  storage: BackupStorage,
  keyspace: StoredFile,
  signal: AbortSignal | undefined,
): AsyncGenerator<EntryChunk & { readonly range: BackupRange }, void, undefined> {
  const path = storage.locate(keyspace.file);
  const check = new FrameValidator(path, keyspace);
  const parts = storage.read(keyspace.file, { signal });
  try {
    const hash = createHash("sha256");
    let at = 0;
    for await (const frame of readFrames(parts, path, keyspace.bytes)) {
      hash.update(frame);
      const content = frame.subarray(FRAME_HEADER_BYTES);
      const kind = frame.readUInt32LE(0);
      check.accept(kind, content, at);
      if (kind === FRAME.entries) {
        const range = check.range as BackupRange;
        yield { range, count: content.readUInt32LE(0), entries: content.subarray(4) };
      }
      at += frame.length;
    }
    check.finish();
    if (hash.digest("hex") !== keyspace.sha256)
      throw backupDamaged(path, "has a checksum mismatch");
  } catch (error) {
    throw backupFailed(`${path} cannot be read`, error);
  }
}

/** Validates the order of a file's frames and their key counts. */
class FrameValidator {
  /** The current range. */
  range: BackupRange | undefined;
  private readonly path: string;
  private readonly keyspace: StoredFile;
  private hasHeader = false;
  private next = 0;
  private ranges = 0;
  private inRange = 0;
  private keys = 0;
  private ended = false;

  constructor(path: string, keyspace: StoredFile) {
    this.path = path;
    this.keyspace = keyspace;
  }

  accept(kind: number, content: Buffer, at: number): void {
    let isInOrder = false;
    try {
      isInOrder = this.isInOrder(kind, content);
    } catch {
      // An undecodable frame is reported as unexpected.
    }
    if (!isInOrder) throw backupDamaged(this.path, `has an unexpected frame at byte ${at}`);
  }

  finish(): void {
    const { ended, keys, ranges, next, keyspace } = this;
    const hasRanges = ranges === (keyspace.ranges?.length ?? ranges);
    const isComplete = ended && keys === keyspace.keys && hasRanges;
    if (!isComplete || next !== HASH_END) throw backupDamaged(this.path, "does not hold all keys");
  }

  private isInOrder(kind: number, content: Buffer): boolean {
    if (this.ended) return false;
    if (!this.hasHeader) {
      const head = kind === FRAME.head ? (decodeValue(content) as FileHeader) : undefined;
      this.hasHeader = head?.keyspace === this.keyspace.name;
      return this.hasHeader;
    }
    const { range } = this;
    if (range === undefined) {
      if (kind === FRAME.range) return this.begin(decodeValue(content) as BackupRange);
      this.ended = kind === FRAME.end && (decodeValue(content) as Trailer).keys === this.keys;
      return this.ended;
    }
    if (kind === FRAME.entries && content.length > 4) {
      this.inRange += content.readUInt32LE(0);
      return true;
    }
    const isEnd =
      kind === FRAME.rangeEnd && (decodeValue(content) as Trailer).keys === this.inRange;
    this.keys += this.inRange;
    this.next = range.end;
    this.range = undefined;
    return isEnd;
  }

  private begin(range: BackupRange): boolean {
    const { ranges } = this.keyspace;
    const described = ranges === undefined ? range : ranges[this.ranges];
    this.ranges++;
    this.range = range;
    this.inRange = 0;
    const isNext = range.start === this.next && range.end > range.start;
    return isNext && range.start === described?.start && range.end === described.end;
  }
}

/**
 * Splits a file of `bytes` bytes into frames, and verifies their checksums.
 *
 * @throws `BACKUP_DAMAGED`
 */
async function* readFrames(
  parts: AsyncIterable<Uint8Array>,
  path: string,
  bytes: number,
): AsyncGenerator<Buffer, void, undefined> {
  let at = 0;
  let number = 0;
  let received = 0;
  /** The bytes from `at` to `received`. They are joined only once `wanted` of them are there. */
  let pending: Uint8Array[] = [];
  let wanted = FRAME_HEADER_BYTES;
  for await (const part of parts) {
    received += part.length;
    if (received > bytes) throw backupDamaged(path, `is too long: it should have ${bytes} bytes`);
    pending.push(part);
    if (received - at < wanted) continue;
    let ahead = Buffer.concat(pending);
    for (wanted = FRAME_HEADER_BYTES; ahead.length >= wanted; wanted = FRAME_HEADER_BYTES) {
      const content = ahead.readUInt32LE(4);
      wanted += content;
      if (content > FRAME_BYTES_MAX || at + wanted > bytes)
        throw backupDamaged(path, `has an invalid frame length at byte ${at}`);
      if (ahead.length < wanted) break;
      const frame = ahead.subarray(0, wanted);
      if (!frameChecksum(number++, frame).equals(frame.subarray(8, FRAME_HEADER_BYTES)))
        throw backupDamaged(path, `has a checksum mismatch at byte ${at}`);
      yield frame;
      ahead = ahead.subarray(wanted);
      at += wanted;
    }
    pending = [ahead];
  }
  if (received < bytes)
    throw backupDamaged(path, `is truncated: it has ${received} bytes and should have ${bytes}`);
  if (at < bytes) throw backupDamaged(path, `has an incomplete frame at byte ${at}`);
}
