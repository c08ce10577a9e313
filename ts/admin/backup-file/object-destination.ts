/** Writes a new backup to object storage, which has no atomic rename. */
import { randomBytes } from "node:crypto";
import { PassThrough } from "node:stream";
import { RaftKVError } from "../../base/errors.ts";
import type { Destination, FileSink } from "./destination.ts";
import { MANIFEST_FILE } from "./format.ts";
import type { BackupStorage } from "./storage/storage.ts";

/** Time for removing a failed backup, which must not delay the error for long. */
export const CLEANUP_MS_MAX = 5_000;
/** The files of a backup that is running, or whose process was killed. */
const UNPUBLISHED_FILE = /^\d+-[\w.-]+\.[\da-f]{12}\.entries$/;

/**
 * The manifest is written last, and only if there is none. File names have a random part, so
 * backups that race to one location never touch each other's files, and the first to finish wins.
 */
export class ObjectDestination implements Destination {
  private readonly storage: BackupStorage;
  private readonly signal: AbortSignal | undefined;
  /** The files that no manifest can refer to. */
  private unpublished: string[] = [];

  private constructor(storage: BackupStorage, signal: AbortSignal | undefined) {
    this.storage = storage;
    this.signal = signal;
  }

  /** Takes over a storage that holds nothing but unpublished files. @throws `INVALID_ARGUMENT` */
  static async open(storage: BackupStorage, signal?: AbortSignal): Promise<ObjectDestination> {
    try {
      for await (const { name } of storage.list("", { signal }))
        if (!UNPUBLISHED_FILE.test(name)) throw occupied(`${storage.location} is not empty`);
    } catch (error) {
      await storage.close();
      throw error;
    }
    return new ObjectDestination(storage, signal);
  }

  async create(stem: string): Promise<{ file: string; sink: FileSink }> {
    const { storage, signal } = this;
    const file = `${stem}.${randomBytes(6).toString("hex")}.entries`;
    this.unpublished.push(file);
    return { file, sink: new UploadSink((body) => storage.write(file, body, { signal })) };
  }

  async clear(): Promise<void> {
    await this.storage.remove(this.unpublished, { signal: this.signal });
    this.unpublished = [];
  }

  async publish(manifest: Uint8Array): Promise<void> {
    const { storage, signal } = this;
    signal?.throwIfAborted();
    const files = this.unpublished.splice(0);
    try {
      if (await storage.write(MANIFEST_FILE, manifest, { signal, ifAbsent: true })) return;
      throw occupied(`another backup was written to ${storage.location} meanwhile`);
    } catch (error) {
      const { code, message, action, outcome } = error as RaftKVError;
      if (outcome === "not applied") {
        this.unpublished = files;
        throw error;
      }
      // A manifest whose reply was lost may exist, so its files must stay.
      const advice = "The backup may be complete all the same: verify it";
      throw new RaftKVError(code, `${message}. ${advice}`, {
        cause: error,
        action,
        outcome: "unknown",
      });
    }
  }

  async close(): Promise<void> {
    const signal = AbortSignal.timeout(CLEANUP_MS_MAX);
    await this.storage.remove(this.unpublished.splice(0), { signal }).catch(() => undefined);
    await this.storage.close();
  }
}

/** Streams a file into one write of the storage, with backpressure. */
export class UploadSink implements FileSink {
  private readonly upload: (body: AsyncIterable<Uint8Array>) => Promise<unknown>;
  private current: { readonly body: PassThrough; readonly done: Promise<unknown> } | undefined;
  private length = 0;

  constructor(upload: UploadSink["upload"]) {
    this.upload = upload;
  }

  async append(bytes: Uint8Array): Promise<void> {
    const { body, done } = this.begin();
    // A write fails only if the upload has ended, whose error has the reason.
    const taken = new Promise((resolve) => body.write(bytes, (error) => resolve(error && done)));
    await Promise.race([taken, done]);
    this.length += bytes.length;
  }

  async rewind(length: number): Promise<number> {
    if (length < this.length) await this.close();
    return this.length;
  }

  async finish(): Promise<void> {
    const { body, done } = this.begin();
    body.end();
    await done;
  }

  async close(): Promise<void> {
    const { current } = this;
    this.current = undefined;
    this.length = 0;
    current?.body.destroy();
    await current?.done.catch(() => undefined);
  }

  private begin(): NonNullable<UploadSink["current"]> {
    if (this.current !== undefined) return this.current;
    const body = new PassThrough().on("error", () => undefined);
    this.current = { body, done: this.upload(body) };
    return this.current;
  }
}

function occupied(reason: string): RaftKVError {
  const message = `${reason}; a backup needs a prefix of its own`;
  return new RaftKVError("INVALID_ARGUMENT", message, { outcome: "not applied" });
}
