/** Writes backup files. */
import { createHash, type Hash, randomBytes } from "node:crypto";
import { fsync } from "node:fs";
import {
  type FileHandle,
  lstat,
  open,
  readdir,
  realpath,
  rename,
  rm,
  rmdir,
  stat,
} from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { promisify } from "node:util";
import { encodeValue } from "../../base/codec/value.ts";
import { RaftKVError } from "../../base/errors.ts";
import { BACKUP_BATCH_BYTES } from "../../base/limits.ts";
import { VERSION } from "../../base/version.ts";
import {
  backupFailed,
  encodeFrame,
  FORMAT_VERSION,
  FRAME,
  HASH_VERSION,
  MANIFEST_FILE,
  serializeManifest,
} from "./format.ts";
import { makePrivateFolder, PRIVATE_FILE } from "./permissions.ts";
import {
  type ClusterDescription,
  describeKeyspace,
  type EntryChunk,
  type KeyspaceDescription,
} from "./ports.ts";
import type { BackupKeyspace, BackupRange, BackupView } from "./types.ts";

/** Backup bytes per fsync. A WAL on the same disk has to wait for each one. */
const BACKUP_SYNC_BYTES = 8 * 1024 * 1024;

/**
 * Writes a backup atomically: files go to a sibling `.partial-*` directory, which is renamed once
 * all of them are durable.
 */
export class BackupWriter {
  private readonly directory: string;
  private readonly partial: string;
  private readonly startedAt = new Date().toISOString();
  private readonly keyspaces: BackupKeyspace[] = [];
  private current: KeyspaceWriter | undefined;

  private constructor(directory: string) {
    this.directory = directory;
    this.partial = `${directory}.partial-${randomBytes(4).toString("hex")}`;
  }

  /** Begins a backup in a directory that does not exist, or is empty. @throws `INVALID_ARGUMENT` */
  static async create(directory: string): Promise<BackupWriter> {
    const writer = new BackupWriter(await resolveSymlink(resolve(directory)));
    await checkNotMountPoint(writer.directory);
    await checkEmpty(writer.directory);
    await wrapIoErrors(`${writer.partial} cannot be created`, () =>
      makePrivateFolder(writer.partial),
    );
    return writer;
  }

  /** Begins the file of a keyspace. */
  async begin(keyspace: KeyspaceDescription): Promise<KeyspaceWriter> {
    const file = `${this.keyspaces.length + 1}-${keyspace.name}.entries`;
    this.current = await KeyspaceWriter.create(join(this.partial, file), file, keyspace);
    return this.current;
  }

  /** Finishes the current keyspace file. */
  async end(): Promise<void> {
    const { current } = this;
    if (current !== undefined) this.keyspaces.push(await current.finish());
    this.current = undefined;
  }

  /** Removes the keyspace files written so far, so that the backup can start over. */
  async reset(): Promise<void> {
    await this.current?.close();
    this.current = undefined;
    this.keyspaces.length = 0;
    await wrapIoErrors(`${this.partial} cannot be emptied`, async () => {
      for (const file of await readdir(this.partial)) await rm(join(this.partial, file));
    });
  }

  /** Writes the manifest and renames the directory into place. */
  async finish({ clusterName, clusterId }: ClusterDescription): Promise<BackupView> {
    const { keyspaces, startedAt, directory, partial } = this;
    const sum = (of: "keys" | "bytes") => keyspaces.reduce((total, each) => total + each[of], 0);
    const view: BackupView = {
      format: "raft-kv backup",
      formatVersion: FORMAT_VERSION,
      hashVersion: HASH_VERSION,
      madeBy: VERSION,
      clusterName,
      clusterId,
      startedAt,
      finishedAt: new Date().toISOString(),
      keys: sum("keys"),
      bytes: sum("bytes"),
      keyspaces,
    };
    await wrapIoErrors(`${directory} cannot be written`, async () => {
      const handle = await open(join(partial, MANIFEST_FILE), "wx", PRIVATE_FILE);
      try {
        await handle.writeFile(serializeManifest(view));
        await sync(handle);
      } finally {
        await handle.close();
      }
      await syncDirectory(partial);
      await rmdir(directory).catch(() => undefined);
      await rename(partial, directory);
      await syncDirectory(dirname(directory));
    });
    return view;
  }

  /** Removes the partial backup. */
  async discard(): Promise<void> {
    await this.current?.close();
    await rm(this.partial, { recursive: true, force: true }).catch(() => undefined);
  }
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
  private readonly handle: FileHandle;
  private readonly path: string;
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

  private constructor(
    handle: FileHandle,
    path: string,
    file: string,
    keyspace: KeyspaceDescription,
  ) {
    this.handle = handle;
    this.path = path;
    this.file = file;
    this.keyspace = keyspace;
  }

  static async create(path: string, file: string, keyspace: KeyspaceDescription) {
    const handle = await wrapIoErrors(`${path} cannot be created`, () =>
      open(path, "wx", PRIVATE_FILE),
    );
    const writer = new KeyspaceWriter(handle, path, file, keyspace);
    await writer.value(FRAME.head, { formatVersion: FORMAT_VERSION, keyspace: keyspace.name });
    return writer;
  }

  /** How many keys it holds. */
  get count(): number {
    return this.keys;
  }

  /** Writes a range. On failure the file is rolled back, so the range can be retried. */
  async range(
    { shard, start, end, index, at, node, lost }: Omit<BackupRange, "keys">,
    chunks: AsyncIterable<EntryChunk>,
  ): Promise<void> {
    await this.write();
    const savepoint = this.savepoint();
    const about = { shard, start, end, index, at, node, ...(lost && { lost }) };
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
    await wrapIoErrors(`${this.path} cannot be written`, () => sync(this.handle));
    await this.close();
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
    await this.handle.close().catch(() => undefined);
  }

  private savepoint(): Savepoint {
    const { length, frames, keys, ranges, hash } = this;
    return { length, frames, keys, ranges: ranges.length, hash: hash.copy() };
  }

  private async rollBack({ length, frames, keys, ranges, hash }: Savepoint): Promise<void> {
    this.length = this.written = length;
    this.unwritten = [];
    this.frames = frames;
    this.keys = keys;
    this.ranges.length = ranges;
    this.hash = hash;
    await wrapIoErrors(`${this.path} cannot be written`, () => this.handle.truncate(length));
  }

  private value(kind: number, content: object): Promise<void> {
    return this.frame(kind, encodeValue(content));
  }

  private async frame(kind: number, ...content: Uint8Array[]): Promise<void> {
    const frame = encodeFrame(this.frames++, kind, content);
    this.hash.update(frame);
    this.length += frame.length;
    this.unwritten.push(frame);
    if (this.length - this.written >= BACKUP_BATCH_BYTES) await this.write();
  }

  private async write(): Promise<void> {
    const bytes = Buffer.concat(this.unwritten.splice(0));
    await wrapIoErrors(`${this.path} cannot be written`, async () => {
      for (let at = 0; at < bytes.length; ) {
        const left = bytes.length - at;
        const { bytesWritten } = await this.handle.write(bytes, at, left, this.written + at);
        at += bytesWritten;
      }
      const unsynced = (this.written % BACKUP_SYNC_BYTES) + bytes.length;
      if (unsynced >= BACKUP_SYNC_BYTES) await sync(this.handle);
    });
    this.written = this.length;
  }
}

async function wrapIoErrors<T>(what: string, work: () => Promise<T>): Promise<T> {
  try {
    return await work();
  } catch (error) {
    throw backupFailed(what, error);
  }
}

/** Resolves a symbolic link, because a directory cannot be renamed over one. */
async function resolveSymlink(path: string): Promise<string> {
  const found = await lstat(path).catch(() => undefined);
  if (found?.isSymbolicLink() !== true) return path;
  try {
    return await realpath(path);
  } catch (cause) {
    const message = `${path} is a dangling symbolic link; create its target, or choose another directory`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { cause, outcome: "not applied" });
  }
}

/** The final rename cannot replace a mount point. */
async function checkNotMountPoint(directory: string): Promise<void> {
  const deviceOf = async (path: string) => (await stat(path).catch(() => undefined))?.dev;
  const [own, parent] = await Promise.all([directory, dirname(directory)].map(deviceOf));
  if (own === undefined || parent === undefined || own === parent) return;
  const message = `a volume is mounted at ${directory}; choose a subdirectory`;
  throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

async function checkEmpty(directory: string): Promise<void> {
  let present: string[];
  try {
    present = await readdir(directory);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === "ENOENT") return;
    throw backupFailed(`a backup cannot be written to ${directory}`, error);
  }
  if (present.length === 0) return;
  const message = `${directory} is not empty; a backup needs a directory of its own`;
  throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}

/** Under Yarn's Plug'n'Play handles have no `sync`, and under `--permission` there is no `fsync`. */
async function sync(handle: FileHandle): Promise<void> {
  try {
    await handle.sync();
  } catch (error) {
    // Never retry after an OS error: a second fsync can succeed although data was lost.
    if ((error as NodeJS.ErrnoException).code !== undefined) throw error;
    await promisify(fsync)(handle.fd);
  }
}

/** Makes directory entries durable. Windows cannot open directories. */
async function syncDirectory(directory: string): Promise<void> {
  if (process.platform === "win32") return;
  const handle = await open(directory, "r");
  try {
    await sync(handle);
  } finally {
    await handle.close();
  }
}
