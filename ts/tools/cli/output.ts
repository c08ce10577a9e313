/** Streams a command's data to a file or to standard output. */
import { randomUUID } from "node:crypto";
import { open, realpath, rename, rm, stat } from "node:fs/promises";
import { backupFailed } from "../../backup/format.ts";
import { PRIVATE_FILE } from "../../backup/storage/permissions.ts";
import { RaftKVError } from "../../base/errors.ts";
import { within } from "../../base/flow/deadline.ts";
import { writeToStdout } from "./signals.ts";

/** A destination with backpressure. Its errors are `BACKUP_FAILED`. */
export interface Output {
  /** Whether `discard` cannot take back what was written. */
  readonly isStream: boolean;
  write(text: string): Promise<void>;
  finish(): Promise<void>;
  /** Gives up, and removes the partial file. */
  discard(): Promise<void>;
}

/**
 * Opens a file, or standard output for `-`. A regular file is private to its owner, and gets its
 * name only in `finish`. `signal` ends a write that a pipe's reader is blocking.
 */
export async function openOutput(
  path: string,
  overwrite: boolean,
  signal: AbortSignal,
): Promise<Output> {
  const fail = (error: unknown): never => {
    throw backupFailed(`cannot write ${path === "-" ? "to standard output" : path}`, error);
  };
  const output = path === "-" ? STDOUT : await openFile(path, overwrite).catch(fail);
  return {
    isStream: output.isStream,
    write: async (text) => {
      await within(output.write(text).catch(fail), undefined, signal);
      signal.throwIfAborted();
    },
    finish: () => output.finish().catch(fail),
    discard: () => output.discard().catch(() => undefined),
  };
}

const STDOUT: Output = {
  isStream: true,
  write: writeToStdout,
  finish: async () => undefined,
  discard: async () => undefined,
};

async function openFile(path: string, overwrite: boolean): Promise<Output> {
  const existing = await stat(path).catch(() => undefined);
  if (existing !== undefined && !existing.isFile()) {
    // A pipe or a device must not be replaced.
    const stream = await open(path, "w");
    return {
      isStream: true,
      write: (text) => stream.appendFile(text),
      finish: () => stream.close(),
      discard: async () => void stream.close().catch(() => undefined),
    };
  }
  if (existing !== undefined && !overwrite) {
    const message = `${path} exists: choose another name, or pass --overwrite`;
    throw new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
  }
  const final = existing === undefined ? path : await realpath(path);
  const partial = `${final}.partial-${randomUUID().slice(0, 8)}`;
  const file = await open(partial, "wx", PRIVATE_FILE);
  return {
    isStream: false,
    write: (text) => file.appendFile(text),
    async finish() {
      await file.sync();
      await file.close();
      await rename(partial, final);
    },
    discard: () => file.close().finally(() => rm(partial, { force: true })),
  };
}
