/** The interfaces that an application implements for a keyspace: its module and leader hook. */
import type { IndexDeclarations } from "../../base/indexes/definition.ts";

/** The last argument of a module's callbacks. It is valid only during the call. */
export interface CommandContext {
  /** The current time in Unix milliseconds. For commands, it never decreases within a shard. */
  readonly now: number;
  /**
   * Generates a pseudorandom number, which is not cryptographically secure.
   *
   * @returns A number from 0 (inclusive) to 1 (exclusive).
   */
  random(): number;
  /**
   * The key's expiry time in Unix milliseconds, or `undefined` if it has no TTL. From that time on,
   * the key does not exist. A command can assign it; updating the value alone does not clear it. It
   * is read-only in queries.
   *
   * @example
   * ```ts
   * context.endsAt = context.now + 60_000;
   * ```
   */
  endsAt?: number | undefined;
  /**
   * The key's alarms: for each name, the time in Unix milliseconds at which the module's `alarm`
   * callback runs. Change the object in place, or assign one to replace all alarms. It is
   * `undefined` if there are none. Deleting the key deletes its alarms. Not available in queries.
   *
   * @example
   * ```ts
   * context.alarms = { ...context.alarms, reminder: context.now + 60_000 };
   * ```
   */
  alarms?: Record<string, number> | undefined;
  /**
   * Set this to `true` if the command returns the object it received, unmodified, so that it is not
   * written again. Only a module with `copies: false` is trusted; otherwise a value that did change
   * is still stored. Not available in queries.
   */
  unchanged?: boolean | undefined;
}

/**
 * The return value of a command: the caller's result, the command's load, the key's next value
 * (`undefined` deletes the key) and that value's size. Load and size are finite, non-negative
 * numbers in units of your choice; the split and merge policy uses them.
 */
export type CommandOutcome<Value, Ret> = readonly [
  ret: Ret,
  load: number,
  next: Value | undefined,
  nextSize: number,
];

/**
 * A write that needs no application code, so the leader's engine can apply it. Its load
 * and size are 1. Its result is `false` if `ifAbsent` prevents it, or if it deletes a missing key.
 */
export interface Put<Value = unknown> {
  /** One of the command's properties, or `undefined` to delete the key. */
  readonly value: Value | undefined;
  /** Whether an existing key is left unchanged. */
  readonly ifAbsent: boolean;
  /** Milliseconds, or `Infinity`. With `ifAbsent`, `undefined` selects the keyspace's default. */
  readonly ttl: number | undefined;
}

/** A model's `upgrade`, as its indexes need it. */
export interface ModelUpgrade {
  /** A hash of its source text and the model's `version`, by which nodes compare theirs. */
  readonly id: string;
  /** Returns a stored value as the model's functions receive it. May throw. */
  run(stored: unknown): unknown;
  /** Throws if a result fails the model's schema. */
  check(value: unknown): void;
}

/** The return value of a query: the caller's result and the query's load. */
export type QueryOutcome<QueryRet> = readonly [ret: QueryRet, load: number];

/**
 * A keyspace's module, which defines the commands and queries on the value of one key.
 *
 * Callbacks must be synchronous. Commands run on the leader of the key's shard, or on the member
 * that calls them in a transaction's callback. A command takes effect at most once but may run
 * several times, so it must have no side effects: put those in a {@link LeaderHook}. For modules
 * declared without this type, see {@link PlainModule}.
 *
 * @example
 * ```ts
 * const counter: ValuePerKey<number, string, number, number, "get", number> = {
 *   command: (previous = 0, _size, _key, by) => [previous + by, 1, previous + by, 1],
 *   query: (value) => [value, 1],
 * };
 * ```
 */
export interface ValuePerKey<
  Value = unknown,
  Key = unknown,
  Command = unknown,
  Ret = unknown,
  Query = unknown,
  QueryRet = unknown,
> {
  /**
   * A label for the kind of values, such as `"locks"`. This module is rejected for a keyspace that
   * the application has already opened with a module of another kind, or of none.
   */
  readonly kind?: string | undefined;
  /**
   * @internal Marks a module that ships with raft-kv. Increase it when the part starts to send
   * commands or queries that the previous version does not understand.
   */
  readonly builtInVersion?: number | undefined;
  /**
   * @internal For modules whose keys depend on each other: a key that a restore sets to the negated
   * time before it writes, and to the time once it has finished.
   */
  readonly restoreMarker?: string | undefined;
  /** @internal Tells a restore from one key's value how many jobs it would replace. */
  readonly jobCounter?: {
    readonly key: string;
    count(value: unknown, now: number): { total: number; leased: number };
  };
  /**
   * @internal For modules that hand out work: the variant that runs while a restore, begun at
   * `since`, holds the keyspace.
   */
  whileRestoring?(since: number): ValuePerKey<Value, Key, Command, Ret, Query, QueryRet>;
  /** @internal For modules whose values may be leases, which a restore leaves to their holders. */
  readonly leases?: {
    /** What a restore writes instead of deleting or replacing a value, if that is a lease. */
    afterRestore(value: Value): Value | undefined;
    /** Whether a command only renews or releases a lease, so that no restore blocks it. */
    isUpkeep(command: Command): boolean;
  };
  /** @internal The default of `localReads`, which also applies where a member hosts the module. */
  readonly readsLocally?: boolean | undefined;
  /** @internal Set for a model: its `upgrade` and its queries, as the application wrote them. */
  readonly queryCode?: readonly unknown[] | undefined;
  /** @internal Makes a new keyspace `ordered`, which saves changing the option afterwards. */
  readonly startsOrdered?: boolean | undefined;
  /** @internal A query whose result is the value itself, which the leader's engine can answer. */
  readonly valueQuery?: string | undefined;
  /**
   * @internal Describes a valid command that is a put. `command` must pass the same description to
   * `applyPut`. It runs on the caller, and must not throw.
   */
  asPut?(key: Key, arg: Command): Put<Value> | undefined;
  /** @internal Set if each command and query names one of the module's functions. */
  readonly hasNamedCalls?: boolean | undefined;
  /** @internal Set for a model with `upgrade`. */
  readonly modelUpgrade?: ModelUpgrade | undefined;
  /** @internal Keys and arguments are generated, so a repeated transaction has other ones. */
  readonly generatesCalls?: boolean | undefined;
  /** @internal Throws if an import must not store a value. */
  checkImported?(value: Value): void;
  /**
   * @internal Recognizes a command that has the same outcome whenever it runs on the same value. It
   * changes that in place, keeps it storable, and ignores its size, TTL, alarms and indexes.
   */
  readonly isReplayable?: ((argument: unknown) => boolean) | undefined;
  /** @internal Recognizes a command without a result, which a transaction's callback defers. */
  readonly isDeferred?: ((argument: unknown) => boolean) | undefined;
  /** @internal Recognizes a command that never changes its key. */
  readonly isCheck?: ((argument: unknown) => boolean) | undefined;
  /**
   * A follower answers queries only while its module has the same version as the leader's. With
   * `localReads: true` nothing else is compared, so change it when a release changes the results of
   * queries. Default: a hash of the source text of the module's functions, which does not cover the
   * functions that they call.
   */
  readonly version?: string | number | undefined;
  /**
   * Set to `false` to keep the object that a command returns as the key's value, instead of copying
   * it for the next call. The object must be plain data that no other key or variable references.
   * An argument that the caller has deeply frozen may then arrive frozen, and as the same object
   * each time.
   */
  readonly copies?: boolean | undefined;
  /**
   * Indexes on fields of the values, such as `{ owner: ["tenant", "owner"] }`. Opening the keyspace
   * adds those that it lacks. Read them with `Keyspace.index`.
   */
  readonly indexes?: IndexDeclarations | undefined;
  /**
   * Computes a key's next value. Class instances are stored as plain objects, without their
   * methods. If the callback throws, the call fails with `COMMAND_FAILED`.
   *
   * @param previous The current value, or `undefined` if the key does not exist.
   * @param size The current value's size, or 0 if the key does not exist.
   * @param key The key to update.
   * @param arg The caller's argument.
   * @param context Time, randomness, and the key's TTL and alarms.
   * @returns `[result, load, nextValue, nextSize]`. An `undefined` next value deletes the key.
   */
  command(
    previous: Value | undefined,
    size: number,
    key: Key,
    arg: Command,
    context: CommandContext,
  ): CommandOutcome<Value, Ret>;
  /**
   * Reads a key's value. It is not called for a missing key. If the callback throws, the call fails
   * with `QUERY_FAILED`.
   *
   * @param value The current value, which is read-only.
   * @param size The value's size.
   * @param key The key to read.
   * @param arg The caller's argument.
   * @param context Time, randomness, and the key's expiry time.
   * @returns `[result, load]`.
   */
  query(
    value: Value,
    size: number,
    key: Key,
    arg: Query,
    context: CommandContext,
  ): QueryOutcome<QueryRet>;
  /**
   * Computes a key's next value when an alarm is due. An alarm takes effect once, even if it became
   * due while the cluster was down. If the callback throws, it is retried with a backoff that grows
   * from one second to one hour.
   *
   * @param value The current value.
   * @param size The value's size.
   * @param key The alarm's key.
   * @param name The alarm's name.
   * @param context As for `command`. The alarm is removed unless `context.alarms` sets it again.
   * @returns The same tuple as `command`. Its result is ignored.
   */
  alarm?(
    value: Value,
    size: number,
    key: Key,
    name: string,
    context: CommandContext,
  ): CommandOutcome<Value, unknown>;
  /**
   * Chooses between a key's current value and a different one in a backup, during a restore
   * without `overwrite`. Use it for keys that the application creates on startup. It may be
   * called several times for one key.
   *
   * @param current The value in the cluster.
   * @param saved The value in the backup.
   * @param key The key of both.
   * @returns The value to keep. `undefined`, or an exception, fails with `RESTORE_CONFLICT`.
   */
  resolveRestoreConflict?(current: Value, saved: Value, key: Key): "current" | "saved" | undefined;
}

/**
 * Accepts a module declared as a `const` without a type annotation. TypeScript infers arrays
 * instead of tuples for its return values, so the keyspace's results are `unknown`. Resolves to
 * `never` for any other type.
 */
export type PlainModule<M> = M extends {
  /** See {@link ValuePerKey.command}. */
  command(...args: never[]): infer Outcome extends readonly unknown[];
  /** See {@link ValuePerKey.query}. */
  query(...args: never[]): infer Answer extends readonly unknown[];
}
  ? [number, number] extends [Outcome["length"], Answer["length"]]
    ? M
    : never
  : never;

/**
 * Identifies a change, whichever leader or shard reports it. A key's stamps never go back
 * in time, and those of one writer have growing numbers. `source` differs between keyspaces and
 * clusters.
 */
export type ChangeStamp = readonly [source: string, time: number, writer: string, number: number];

/** What a command, an alarm or an expiry did to a key. */
export interface StampedChange {
  readonly key: unknown;
  readonly before: unknown;
  readonly after: unknown;
  /** Absent if the leader that logged the change had a hook without `onChanges`. */
  readonly stamp: ChangeStamp | undefined;
}

/**
 * Callbacks for side effects, which run only on a shard's leader.
 *
 * They may be async and do not delay the caller. An exception or rejection is emitted as a
 * `warning` event. Across leader changes, commands are delivered at least once, but events about
 * the shard itself may be lost if the leader crashes.
 *
 * @example
 * ```ts
 * const hook: LeaderHook<number, string> = {
 *   onValueExpired: (value, _size, key) => console.log(`${key} expired at count ${value}`),
 * };
 * ```
 */
export interface LeaderHook<
  Value = unknown,
  Key = unknown,
  Command = unknown,
  Ret = unknown,
  Query = unknown,
  QueryRet = unknown,
> {
  /**
   * If `true`, `onCommandCommitted`, `onAlarm` and `onValueExpired` are retried with backoff until
   * they succeed. Calls for one key run sequentially, in commit order. Pending calls are
   * replicated, so each completes at least once, even after a failover.
   */
  readonly untilDone?: boolean | undefined;
  /** @internal Gets consecutive changes of one key, before the other callbacks. Implies `untilDone`. */
  onChanges?(changes: readonly StampedChange[]): Promise<void>;
  /**
   * Called after a command commits.
   *
   * @param before The previous value, if any. It and `after` are copies, whose large Maps are
   *   read-only.
   * @param sizeBefore The previous size.
   * @param key The command's key.
   * @param arg The command's argument.
   * @param ret The command's result, or `undefined` for a command on all keys.
   * @param after The new value, or `undefined` if the key was deleted.
   * @param sizeAfter The new size.
   */
  onCommandCommitted?(
    before: Value | undefined,
    sizeBefore: number,
    key: Key,
    arg: Command,
    ret: Ret | undefined,
    after: Value | undefined,
    sizeAfter: number,
  ): void;
  /**
   * Called after an alarm fires, whether or not it changed the value.
   *
   * @param before The previous value.
   * @param sizeBefore The previous size.
   * @param key The alarm's key.
   * @param name The alarm's name.
   * @param after The new value, or `undefined` if the key was deleted.
   * @param sizeAfter The new size.
   */
  onAlarm?(
    before: Value,
    sizeBefore: number,
    key: Key,
    name: string,
    after: Value | undefined,
    sizeAfter: number,
  ): void;
  /**
   * Called after a key is deleted because its TTL expired.
   *
   * @param value The last value.
   * @param size The value's size.
   * @param key The expired key.
   */
  onValueExpired?(value: Value, size: number, key: Key): void;
  /**
   * Called after a query on an existing key.
   *
   * @param value The value that was read, which is read-only.
   * @param size The value's size.
   * @param key The query's key.
   * @param arg The query's argument.
   * @param ret The query's result.
   */
  onQueryAnswered?(value: Value, size: number, key: Key, arg: Query, ret: QueryRet): void;
  /**
   * Called when this node has become the shard's leader and applied all committed entries, before
   * it serves commands or queries. Also called if the hook is bound while this node already leads.
   *
   * @param shard The shard's name.
   */
  onElected?(shard: string): void;
  /**
   * Called when a node becomes a voter, including the initial followers of a new shard.
   *
   * @param shard The shard's name.
   * @param node The follower's node.
   */
  onFollowerAdded?(shard: string, node: string): void;
  /**
   * Called when a voter is removed or demoted to a learner.
   *
   * @param shard The shard's name.
   * @param node The former voter's node.
   */
  onFollowerRemoved?(shard: string, node: string): void;
  /**
   * Called before `onElected` if the shard was loaded from the data directory and this node has
   * seen no other leader since activation. This suggests that all of the shard's nodes were down.
   *
   * @param shard The shard's name.
   */
  onRestoredFromFiles?(shard: string): void;
}
