/** Durable local files. */
import { fsync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { promisify } from "node:util";
import type { FileCalls } from "./file-calls.ts";
import { PRIVATE_FILE } from "./permissions.ts";

/** Backup bytes per fsync. A WAL on the same disk has to wait for each one. */
const BACKUP_SYNC_BYTES = 8 * 1024 * 1024;

/** A new file that only its owner can read. It is synced as it grows. */
export class DurableFile {
  private readonly calls: FileCalls;
  private readonly handle: FileHandle;
  private readonly failure: string;
  private length = 0;

  private constructor(calls: FileCalls, handle: FileHandle, shownAs: string) {
    this.calls = calls;
    this.handle = handle;
    this.failure = `${shownAs} cannot be written`;
  }

  /** @param shownAs - The file's name in messages. */
  static async create(
    calls: FileCalls,
    path: string,
    shownAs: string = path,
  ): Promise<DurableFile> {
    const create = () => open(path, "wx", PRIVATE_FILE);
    return new DurableFile(
      calls,
      await calls.open(`${shownAs} cannot be created`, create),
      shownAs,
    );
  }

  async append(bytes: Uint8Array): Promise<void> {
    await this.calls.run(this.failure, async () => {
      for (let at = 0; at < bytes.length;) {
        const left = bytes.length - at;
        const { bytesWritten } = await this.handle.write(bytes, at, left, this.length + at);
        at += bytesWritten;
      }
      const unsynced = (this.length % BACKUP_SYNC_BYTES) + bytes.length;
      if (unsynced >= BACKUP_SYNC_BYTES) await sync(this.handle);
    });
    this.length += bytes.length;
  }

  /** Truncates the file, and returns its new length. */
  async rewind(length: number): Promise<number> {
    await this.calls.run(this.failure, () => this.handle.truncate(length));
    this.length = length;
    return length;
  }

  /** Syncs and closes the file. */
  async finish(): Promise<void> {
    await this.calls.run(this.failure, () => sync(this.handle));
    await this.close();
  }

  async close(): Promise<void> {
    await this.calls.cleanUp(() => this.handle.close());
  }
}

/** Makes directory entries durable. Windows cannot open directories. */
export async function syncDirectory(directory: string): Promise<void> {
  if (process.platform === "win32") return;
  const handle = await open(directory, "r");
  try {
    await sync(handle);
  } finally {
    await handle.close();
  }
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

/** A `catch` handler that turns the given error codes into `undefined`. */
export function ignoring(...codes: readonly string[]): (error: unknown) => undefined {
  return (error) => {
    if (!codes.includes((error as NodeJS.ErrnoException).code ?? "")) throw error;
  };
}
