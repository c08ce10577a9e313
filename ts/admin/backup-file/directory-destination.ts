/** Writes a new backup to a local directory. */
import { randomBytes } from "node:crypto";
import { lstat, readdir, realpath, rename, rm, rmdir, stat } from "node:fs/promises";
import { dirname, join, resolve } from "node:path";
import { RaftKVError } from "../../base/errors.ts";
import type { Destination, FileSink } from "./destination.ts";
import { backupFailed, MANIFEST_FILE } from "./format.ts";
import { makePrivateFolder } from "./permissions.ts";
import { FileCalls } from "./storage/file-calls.ts";
import { DurableFile, syncDirectory } from "./storage/files.ts";

/** Files go to a sibling `.partial-*` directory, which is renamed once all of them are durable. */
export class DirectoryDestination implements Destination {
  private readonly calls: FileCalls;
  private readonly directory: string;
  private readonly partial: string;

  private constructor(calls: FileCalls, directory: string) {
    this.calls = calls;
    this.directory = directory;
    this.partial = `${directory}.partial-${randomBytes(4).toString("hex")}`;
  }

  /** Takes a directory that does not exist, or is empty. @throws `INVALID_ARGUMENT` */
  static async open(path: string): Promise<DirectoryDestination> {
    // By the parent, because each backup of a series has a new name.
    const calls = new FileCalls(dirname(resolve(path)));
    const destination = await calls.run(`a backup cannot be written to ${path}`, async () => {
      const directory = await resolveSymlink(resolve(path));
      await checkNotMountPoint(directory);
      await checkEmpty(directory);
      return new DirectoryDestination(calls, directory);
    });
    const { partial } = destination;
    await calls.run(`${partial} cannot be created`, () => makePrivateFolder(partial));
    return destination;
  }

  async create(stem: string): Promise<{ file: string; sink: FileSink }> {
    const file = `${stem}.entries`;
    return { file, sink: await DurableFile.create(this.calls, join(this.partial, file)) };
  }

  clear(): Promise<void> {
    return this.calls.run(`${this.partial} cannot be emptied`, async () => {
      for (const file of await readdir(this.partial)) await rm(join(this.partial, file));
    });
  }

  async publish(manifest: Uint8Array): Promise<void> {
    const { directory, partial } = this;
    const file = await DurableFile.create(this.calls, join(partial, MANIFEST_FILE));
    try {
      await file.append(manifest);
      await file.finish();
    } finally {
      await file.close();
    }
    await this.calls.run(`${directory} cannot be written`, async () => {
      await syncDirectory(partial);
      await rmdir(directory).catch(() => undefined);
      await rename(partial, directory).catch(async (error: unknown) => {
        await checkEmpty(directory);
        throw error;
      });
      await syncDirectory(dirname(directory));
    });
  }

  async close(): Promise<void> {
    await this.calls.cleanUp(() => rm(this.partial, { recursive: true, force: true }));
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
  const [own, parent] = [await deviceOf(directory), await deviceOf(dirname(directory))];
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
