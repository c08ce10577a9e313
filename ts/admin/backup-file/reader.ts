/**
 * Reads and verifies a backup: the manifest, each frame's checksum, and each file's length and
 * SHA-256.
 */
import { createHash } from "node:crypto";
import { type FileHandle, open, stat } from "node:fs/promises";
import { join } from "node:path";
import { legacyHookDecode } from "@exodus/bytes/encoding-browser.js";
import { decodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_BATCH_BYTES, HASH_END } from "../../base/limits.ts";
import { toBackupError } from "./common.ts";
import {
  backupDamaged,
  backupFailed,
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
import { revokeWorldAccess } from "./permissions.ts";
import type { EntryChunk } from "./ports.ts";
import type { BackupKeyspace, BackupOptions, BackupRange, BackupView } from "./types.ts";

/** Size of a backup's manifest. */
const BACKUP_DESCRIPTION_BYTES_MAX = 64 * 1024 * 1024;

/** Approximate number of bytes between `onProgress` calls. */
const PROGRESS_BYTES = 1024 * 1024;

/**
 * Reads the manifest, and revokes world access to the backup.
 *
 * @throws `BACKUP_DAMAGED`, `BACKUP_FAILED`
 */
export async function readManifest(directory: string): Promise<BackupView> {
  const path = join(directory, MANIFEST_FILE);
  const handle = await openFile(directory, MANIFEST_FILE);
  let text: string;
  try {
    const { size } = await handle.stat();
    if (size > BACKUP_DESCRIPTION_BYTES_MAX)
      throw backupDamaged(path, "is too large for a manifest");
    // The checksum detects bytes that this replaces.
    text = legacyHookDecode(await handle.readFile());
  } catch (error) {
    throw backupFailed(`${path} cannot be read`, error);
  } finally {
    await handle.close();
  }
  let view: BackupView;
  let sha256: string;
  try {
    ({ sha256, ...view } = JSON.parse(text) as BackupView & { sha256: string });
  } catch {
    throw backupDamaged(path, "is not valid JSON in UTF-8: it was truncated or modified");
  }
  if (manifestChecksum(view) !== sha256) throw backupDamaged(path, "has a checksum mismatch");
  if (view.format !== "raft-kv backup" || view.formatVersion !== FORMAT_VERSION) {
    const message = `${path} has format ${view.formatVersion}, which raft-kv ${view.madeBy} wrote; this version reads format ${FORMAT_VERSION}`;
    throw new RaftKVError("BACKUP_FAILED", message, { action: "fix" });
  }
  if (!isManifest(view)) throw backupDamaged(path, "does not describe a backup");
  const files = view.keyspaces.map(({ file }) => join(directory, file));
  await revokeWorldAccess([directory, path, ...files]);
  return view;
}

/** Checks the required fields, and that file names cannot escape the directory. */
function isManifest({ keyspaces }: BackupView): boolean {
  const isKeyspace = ({ name, file, bytes, ranges }: BackupKeyspace) =>
    typeof name === "string" &&
    /^\d+-[\w.-]+\.entries$/.test(file) &&
    Number.isSafeInteger(bytes) &&
    Array.isArray(ranges);
  return Array.isArray(keyspaces) && keyspaces.every(isKeyspace);
}

/** Progress and cancellation of a verification. */
export type CheckOptions = Pick<BackupOptions, "onProgress" | "signal">;

/** Verifies all files of a backup. @throws `BACKUP_DAMAGED`, `BACKUP_FAILED` */
export async function verifyBackup(
  directory: string,
  options: CheckOptions = {},
): Promise<BackupView> {
  try {
    const view = await readManifest(directory);
    await checkFiles(directory, view, options);
    return view;
  } catch (error) {
    throw toBackupError(options.signal, error);
  }
}

async function checkFiles(
  directory: string,
  view: BackupView,
  { onProgress, signal }: CheckOptions,
): Promise<void> {
  let bytes = 0;
  let reportedBytes = 0;
  let keys = 0;
  for (const keyspace of view.keyspaces) {
    await checkLength(directory, keyspace);
    for await (const chunk of readChunks(directory, keyspace)) {
      signal?.throwIfAborted();
      bytes += chunk.entries.length;
      keys += chunk.count;
      if (bytes - reportedBytes < PROGRESS_BYTES) continue;
      reportedBytes = bytes;
      onProgress?.({ step: "check", keyspace: keyspace.name, keys, done: bytes / view.bytes });
    }
  }
}

/** Yields a keyspace's chunks. Frames are verified as they are read, the whole file at the end. */
export async function* readChunks(
  directory: string,
  keyspace: BackupKeyspace,
): AsyncGenerator<EntryChunk & { readonly range: BackupRange }, void, undefined> {
  const path = join(directory, keyspace.file);
  const check = new FrameValidator(path, keyspace);
  const handle = await openFile(directory, keyspace.file);
  try {
    const hash = createHash("sha256");
    let at = 0;
    for await (const frame of readFrames(handle, path, keyspace.bytes)) {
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
  } finally {
    await handle.close();
  }
}

/** Validates the order of a file's frames and their key counts. */
class FrameValidator {
  /** The current range. */
  range: BackupRange | undefined;
  private readonly path: string;
  private readonly keyspace: BackupKeyspace;
  private hasHeader = false;
  private next = 0;
  private ranges = 0;
  private inRange = 0;
  private keys = 0;
  private ended = false;

  constructor(path: string, keyspace: BackupKeyspace) {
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
    const isComplete = ended && keys === keyspace.keys && ranges === keyspace.ranges.length;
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
    const described = this.keyspace.ranges[this.ranges++];
    this.range = range;
    this.inRange = 0;
    const isNext = range.start === this.next && range.end > range.start;
    return isNext && range.start === described?.start && range.end === described.end;
  }
}

async function checkLength(directory: string, { file, bytes }: BackupKeyspace): Promise<void> {
  const path = join(directory, file);
  const size = await stat(path).then(
    (found) => found.size,
    () => undefined,
  );
  if (size === undefined) throw backupDamaged(path, "is missing");
  if (size === bytes) return;
  const what = size < bytes ? "is truncated" : "is too long";
  throw backupDamaged(path, `${what}: it has ${size} bytes and should have ${bytes}`);
}

async function openFile(directory: string, file: string): Promise<FileHandle> {
  const path = join(directory, file);
  try {
    return await open(path, "r");
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") {
      const isManifest = file === MANIFEST_FILE;
      throw backupDamaged(
        path,
        isManifest ? "is missing: this directory is not a backup" : "is missing",
      );
    }
    throw backupFailed(`${path} cannot be read`, error);
  }
}

/**
 * Reads the frames of a file of `bytes` bytes, with read-ahead, and verifies their checksums.
 *
 * @throws `BACKUP_DAMAGED`
 */
async function* readFrames(
  handle: FileHandle,
  path: string,
  bytes: number,
): AsyncGenerator<Buffer, void, undefined> {
  let at = 0;
  /** Buffered bytes, starting at offset `at`. */
  let ahead = Buffer.alloc(0);
  const fill = async (wanted: number) => {
    if (ahead.length >= wanted) return;
    const buffer = Buffer.alloc(Math.max(wanted, Math.min(BACKUP_BATCH_BYTES, bytes - at)));
    let filled = ahead.copy(buffer);
    while (filled < wanted) {
      const { bytesRead } = await handle.read(buffer, filled, buffer.length - filled, at + filled);
      if (bytesRead === 0) throw backupDamaged(path, `is truncated at byte ${at + filled}`);
      filled += bytesRead;
    }
    ahead = buffer.subarray(0, filled);
  };
  for (let number = 0; at < bytes; number++) {
    await fill(FRAME_HEADER_BYTES);
    const content = ahead.readUInt32LE(4);
    const length = FRAME_HEADER_BYTES + content;
    if (content > FRAME_BYTES_MAX || at + length > bytes) {
      throw backupDamaged(path, `has an invalid frame length at byte ${at}`);
    }
    await fill(length);
    const frame = ahead.subarray(0, length);
    if (!frameChecksum(number, frame).equals(frame.subarray(8, FRAME_HEADER_BYTES))) {
      throw backupDamaged(path, `has a checksum mismatch at byte ${at}`);
    }
    yield frame;
    ahead = ahead.subarray(length);
    at += length;
  }
}
