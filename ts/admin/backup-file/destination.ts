/** The interface between the backup writer and the place where a new backup appears. */

/** A keyspace's file while it is written. */
export interface FileSink {
  append(bytes: Uint8Array): Promise<void>;
  /** Drops the bytes after `length`, or all if it cannot. Returns how many are left. */
  rewind(length: number): Promise<number>;
  /** Makes the file durable. */
  finish(): Promise<void>;
  /** Gives up an unfinished file. Never fails. */
  close(): Promise<void>;
}

/** Receives one backup, which nobody sees before `publish`. */
export interface Destination {
  /** Begins a file. Its name starts with `stem`. */
  create(stem: string): Promise<{ readonly file: string; readonly sink: FileSink }>;
  /** Removes the files written so far. */
  clear(): Promise<void>;
  /** Adds the manifest. It fails if another backup has been published there meanwhile. */
  publish(manifest: Uint8Array): Promise<void>;
  /** Removes an unpublished backup as far as possible, and frees all resources. Never fails. */
  close(): Promise<void>;
}
