/** The interface of the places that hold backups. */

/** Cancels an operation, which then fails with `ABORTED`. */
export interface StorageOptions {
  readonly signal?: AbortSignal | undefined;
}

/** Options of `BackupStorage.write`. */
export interface WriteOptions extends StorageOptions {
  /** Keep an existing object. Of concurrent writers, exactly one succeeds. */
  readonly ifAbsent?: boolean | undefined;
}

/** Options of `BackupStorage.list`. */
export interface ListOptions extends StorageOptions {
  /**
   * The objects, and the folders ending in `/`, that a storage which `listsOnlyFolders` looks at
   * instead of the prefix's whole folder.
   */
  readonly instead?: readonly string[] | undefined;
}

/** An object in a listing. */
export interface StoredObject {
  readonly name: string;
  readonly bytes: number;
}

/**
 * Named objects in a directory or under a prefix of a bucket. Names may contain `/`.
 *
 * Every operation ends: one that stalls, like one that fails, throws `BACKUP_FAILED`. Memory use
 * does not depend on the size of an object.
 */
export interface BackupStorage {
  /** The directory or URL. It holds no credentials. */
  readonly location: string;
  /** Set once a listing has shown that a prefix costs as much as its folder, as in a directory bucket. */
  readonly listsOnlyFolders?: boolean;
  /** The path or URL of an object, for messages. */
  locate(name: string): string;
  /**
   * Writes an object, which becomes visible only when it is whole and durable. Unless an error's
   * `outcome` is `"not applied"`, the object may exist or still appear.
   *
   * @returns False if `ifAbsent` is set and the object exists.
   */
  write(
    name: string,
    content: Uint8Array | AsyncIterable<Uint8Array>,
    options?: WriteOptions,
  ): Promise<boolean>;
  /** @throws `BACKUP_DAMAGED` if the object is missing, which `isMissingObject` recognizes. */
  read(name: string, options?: StorageOptions): AsyncIterable<Uint8Array>;
  /** Yields all objects whose name starts with `prefix`, at any depth and in any order, or fails. */
  list(prefix: string, options?: ListOptions): AsyncIterable<StoredObject>;
  /** Removes objects, in no fixed order. Missing ones are ignored. */
  remove(names: readonly string[], options?: StorageOptions): Promise<void>;
  /** Makes world-readable objects private, if the storage has file modes. */
  revokeWorldAccess?(names: readonly string[]): Promise<void>;
  /** Removes what writing has left beside the objects, if nobody else writes there. Never fails. */
  tidy?(): Promise<void>;
  close(): Promise<void>;
}
