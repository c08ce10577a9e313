/** Backup storage in a local directory. */
import { randomUUID } from "node:crypto";
import { link, mkdir, open, readdir, rename, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { BACKUP_BATCH_BYTES } from "../../base/limits.ts";
import { toBackupError } from "../common.ts";
import { missingObject } from "./errors.ts";
import { FileCalls } from "./file-calls.ts";
import { DurableFile, ignoring, syncDirectory } from "./files.ts";
import { makePrivateFolder, PRIVATE_FOLDER, revokeWorldAccess } from "./permissions.ts";
import type { BackupStorage, StorageOptions, StoredObject, WriteOptions } from "./storage.ts";

/** Holds the files that are being written. It is not listed. */
const PARTIAL_FOLDER = ".partial";
/** A partial file that has not grown for this long was left by a crash. */
const PARTIAL_IDLE_MS_MAX = 24 * 60 * 60 * 1000;
/** A concurrent `remove` may delete an empty folder just before a file is moved into it. */
const PUBLISH_ATTEMPTS = 3;
/** What `link` reports on file systems without hard links, such as exFAT and some mounts. */
const NO_HARD_LINKS = ["EPERM", "ENOTSUP", "ENOSYS", "EISDIR"];
/** What systems put at the root of a volume, often unreadable, or in a folder that a user has opened. */
const SYSTEM_FILES = new Set([
  "lost+found",
  ...[".DS_Store", ".Spotlight-V100", ".Trashes", ".TemporaryItems", ".fseventsd"],
  ...["$RECYCLE.BIN", "System Volume Information", "desktop.ini", "Thumbs.db"],
]);

/** Keeps each object in a file that only its owner can read. The first write creates the root. */
export class DirectoryStorage implements BackupStorage {
  readonly location: string;
  private readonly root: string;
  private readonly calls: FileCalls;
  private hasCreatedRoot = false;

  constructor(location: string) {
    this.location = location;
    this.root = resolve(location);
    this.calls = new FileCalls(this.root);
  }

  locate(name: string): string {
    return join(this.location, name);
  }

  async write(
    name: string,
    content: Uint8Array | AsyncIterable<Uint8Array>,
    { signal, ifAbsent = false }: WriteOptions = {},
  ): Promise<boolean> {
    const failure = `${this.locate(name)} cannot be written`;
    const partial = join(this.root, PARTIAL_FOLDER, randomUUID());
    await this.calls.run(failure, () => this.prepare(), signal);
    const file = await DurableFile.create(this.calls, partial, this.locate(name));
    try {
      for await (const bytes of content instanceof Uint8Array ? [content] : content) {
        signal?.throwIfAborted();
        await file.append(bytes);
      }
      await file.finish();
      signal?.throwIfAborted();
      return await this.calls.run(failure, () => this.publish(partial, name, ifAbsent));
    } catch (error) {
      throw toBackupError(signal, error);
    } finally {
      await file.close();
      await this.calls.cleanUp(() => rm(partial, { force: true }));
    }
  }

  async *read(name: string, { signal }: StorageOptions = {}): AsyncGenerator<Uint8Array> {
    const failure = `${this.locate(name)} cannot be read`;
    const path = join(this.root, name);
    const handle = await this.calls.open(failure, () => open(path, "r").catch(ignoring("ENOENT")));
    if (handle === undefined) throw missingObject(this.locate(name));
    try {
      const { size } = await this.calls.run(failure, () => handle.stat(), signal);
      for (let at = 0; at < size;) {
        const buffer = Buffer.alloc(Math.min(BACKUP_BATCH_BYTES, size - at));
        const { bytesRead } = await this.calls.run(failure, () => handle.read(buffer), signal);
        if (bytesRead === 0) return;
        at += bytesRead;
        yield buffer.subarray(0, bytesRead);
      }
    } finally {
      await this.calls.cleanUp(() => handle.close());
    }
  }

  list(prefix: string, { signal }: StorageOptions = {}): AsyncIterable<StoredObject> {
    return this.walk(prefix.slice(0, prefix.lastIndexOf("/") + 1), prefix, signal);
  }

  async remove(names: readonly string[], { signal }: StorageOptions = {}): Promise<void> {
    const folders = new Set<string>();
    for (const name of names) {
      const path = join(this.root, name);
      const failure = `${this.locate(name)} cannot be removed`;
      await this.calls.run(failure, () => rm(path, { force: true }), signal);
      folders.add(dirname(path));
    }
    // Callers rely on the order of two removals, such as a manifest and then its files.
    for (const folder of folders) {
      const failure = `${folder} cannot be written`;
      await this.calls.run(failure, () => syncDirectory(folder).catch(ignoring("ENOENT")), signal);
      await this.calls.run(failure, () => this.removeEmpty(folder), signal);
    }
  }

  revokeWorldAccess(names: readonly string[]): Promise<void> {
    const paths = ["", ...names].map((name) => join(this.root, name));
    return this.calls.run(`${this.location} cannot be read`, () => revokeWorldAccess(paths));
  }

  tidy(): Promise<void> {
    return this.calls.cleanUp(async () => {
      await rmdir(join(this.root, PARTIAL_FOLDER));
      if (this.hasCreatedRoot) await rmdir(this.root);
    });
  }

  async close(): Promise<void> {}

  /** Creates the root and the folder of partial files, and removes those that a crash left. */
  private async prepare(): Promise<void> {
    const folder = join(this.root, PARTIAL_FOLDER);
    const names = await readdir(folder).catch(ignoring("ENOENT"));
    if (names === undefined) {
      await makePrivateFolder(this.root).then(() => {
        this.hasCreatedRoot = true;
        return syncDirectory(dirname(this.root));
      }, ignoring("EEXIST"));
      await mkdir(folder, { mode: PRIVATE_FOLDER }).catch(ignoring("EEXIST"));
    }
    for (const path of (names ?? []).map((name) => join(folder, name))) {
      const found = await stat(path).catch(ignoring("ENOENT"));
      if (found !== undefined && Date.now() - found.mtimeMs > PARTIAL_IDLE_MS_MAX)
        await rm(path, { force: true });
    }
  }

  private async publish(partial: string, name: string, ifAbsent: boolean): Promise<boolean> {
    const path = join(this.root, name);
    for (let attempt = 1; ; attempt++) {
      try {
        await mkdir(dirname(path), { recursive: true, mode: PRIVATE_FOLDER });
        if (!ifAbsent) await rename(partial, path);
        else if (!(await moveIfAbsent(partial, path))) return false;
        break;
      } catch (error) {
        if (attempt === PUBLISH_ATTEMPTS) throw error;
        ignoring("ENOENT")(error);
      }
    }
    for (let synced = path; synced.length > this.root.length; synced = dirname(synced))
      await syncDirectory(dirname(synced));
    return true;
  }

  private async *walk(
    folder: string,
    prefix: string,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<StoredObject> {
    const failure = `${this.locate(folder)} cannot be listed`;
    const call = <T>(work: () => Promise<T>) =>
      this.calls.run(failure, () => work().catch(ignoring("ENOENT")), signal);
    const entries = await call(() => readdir(join(this.root, folder), { withFileTypes: true }));
    for (const entry of entries ?? []) {
      const name = folder + entry.name;
      if (!name.startsWith(prefix) || name === PARTIAL_FOLDER || SYSTEM_FILES.has(entry.name))
        continue;
      if (entry.isDirectory()) {
        yield* this.walk(`${name}/`, prefix, signal);
        continue;
      }
      const found = await call(() => stat(join(this.root, name)));
      if (found?.isFile()) yield { name, bytes: found.size };
    }
  }

  /** Removes a folder and its parents below the root, as far as they are empty. */
  private async removeEmpty(folder: string): Promise<void> {
    try {
      for (let path = folder; path.length > this.root.length; path = dirname(path))
        await rmdir(path);
    } catch {
      // It still has files, or another process has removed it.
    }
  }
}

/** Atomic, except on a file system without hard links. */
async function moveIfAbsent(from: string, to: string): Promise<boolean> {
  try {
    await link(from, to);
    return true;
  } catch (error) {
    ignoring("EEXIST", ...NO_HARD_LINKS)(error);
    if ((error as NodeJS.ErrnoException).code === "EEXIST") return false;
  }
  if ((await stat(to).catch(ignoring("ENOENT"))) !== undefined) return false;
  await rename(from, to);
  return true;
}
