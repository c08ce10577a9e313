/**
 * The engine's interface and data types, derived from the addon's generated declarations, which
 * document each method. docs/internals/boundary.md specifies the byte layouts of commands, events
 * and shard buffers.
 */

import type { Role } from "../../base/roles.ts";
import type { Binding } from "./binding.ts";
import type { Page } from "./pages.ts";
import type { ReadLease } from "./read-lease.ts";

/**
 * Pass as `now` to include every key that the log has not yet deleted.
 */
export const NO_EXPIRY_FILTER = 0;

/** Options for opening an engine. The API layer fills in the defaults. */
export interface EngineOptions {
  /** A client needs ":memory:", calls `startDialing`, and may run in a worker thread. */
  readonly role?: "member" | "client";
  /** The directory for the log and snapshots, or ":memory:" to persist nothing. */
  readonly dataDir: string;
  /** "fsync" acknowledges writes once they are on disk; "buffered" leaves flushing to the OS. */
  readonly durability: "fsync" | "buffered";
  /** The memory budget of native shards, in bytes. */
  readonly memory: number;
  /** Milliseconds within which deleted data leaves the directory's files. Default: a day. */
  readonly eraseWithin?: number;
  /** A data directory with a different cluster name is rejected. */
  readonly clusterName: string;
  /** Milliseconds between a leader's heartbeats. */
  readonly heartbeatInterval: number;
  /** Milliseconds without a heartbeat before a follower starts an election. */
  readonly electionTimeout: number;
  /** The minimum severity of log messages delivered as events. */
  readonly logLevel: "debug" | "info" | "warn" | "error";
}

/**
 * Consumes a buffer of whole events (see `frames.ts`). The buffer starts at offset 0 of its own
 * ArrayBuffer, and its length is a multiple of 4.
 *
 * If `more` is true, the consumer must pull the rest by calling `drain` until it returns null, and
 * is not called again until then. The first call may precede the resolution of `openEngine`. An
 * error thrown here is an uncaught exception.
 */
export type OnEvents = (events: Buffer, more: boolean) => void;

export type AddressResponse = Readonly<Binding.NativeAddressResponse>;
export type EngineStatistics = Readonly<Binding.NativeStatistics>;
export type GroupStatus = Readonly<Binding.NativeGroupStatus>;
export type HandoffSize = Readonly<Binding.NativeHandoffSize>;
export type Identity = Readonly<Binding.NativeIdentity>;
export type MemberAddress = Readonly<Binding.NativeMember>;
export type NativeShardInfo = Readonly<Binding.NativeShardStatus>;
export type NativeShardState = Binding.NativeShardState;
export type StoredGroup = Readonly<Binding.NativeStoredGroup>;
export type ChangeQuery = Readonly<Binding.NativeChangeQuery>;
export type TrackedRecord = Binding.NativeTrackedRecord;
export type UnacknowledgedResults = Readonly<Binding.NativeUnacknowledgedResults>;

/** A shard cursor whose `next` does not block on the disk. */
export type NativeShardCursor = Omit<Binding.NativeShardCursor, "next"> & {
  next(maxBytes: number): Page;
};

/** The frequently used fields of a shard's status. */
export type NativeShardSummary = Pick<
  NativeShardInfo,
  "start" | "end" | "time" | "applied" | "keys" | "size"
>;

/** Limits on an expiry batch's keys and value bytes. Used only if above the engine's defaults. */
export type ExpiryLimits = readonly [keys: number, bytes: number];

/** Where to listen for other nodes. */
export interface ListenOptions {
  /** The local "host:port". Port 0 picks a free port. */
  readonly listen: string;
  /** The address that peers should dial, if it differs from `listen`. */
  readonly advertise?: string;
  /** Enables mutual TLS. Both sides reject certificates not signed by `ca`. */
  readonly tls?: TlsFiles;
  /** The roles of `tls.roleCas`, in the same order. */
  readonly roles?: readonly Role[];
}

/** Certificates and key, as PEM. */
export interface TlsFiles {
  readonly ca: string;
  /** Authorities that are trusted only for connections from clients. */
  readonly clientCa?: string;
  /** Like `clientCa`, for each role. */
  readonly roleCas?: string[];
  readonly cert: string;
  readonly key: string;
  /** The name expected in every node's certificate. Defaults to the dialled host. */
  readonly serverName?: string;
}

/** A key's routing data: words 3 and 4 of a command record, and its group. */
export interface KeyHash {
  /** 27 bits. */
  readonly hash: number;
  /** Another 32 bits of the same hash. */
  readonly fingerprint: number;
  /** The group that owns the key, if known. */
  readonly group: number | null;
}

/** The addon's methods that only the wrapper calls. */
type Internal = "keyHasher" | "nextPage" | "recordFinder" | "release" | "summaryFinder";
/** The addon's methods that inject faults. */
type Faults = "breakGroup" | "cutOff" | "kill" | "setClockOffset";

/** The addon does not modify the arrays that it is passed. */
type ReadonlyArrays<Args> = {
  [At in keyof Args]: Args[At] extends (infer Item)[] ? readonly Item[] : Args[At];
};

/** The addon's methods that the wrapper offers unchanged, apart from the errors that they throw. */
export type ForwardedMethods = {
  [Name in Exclude<
    keyof Binding.NativeEngine,
    Internal | keyof AdaptedMethods
  >]: Binding.NativeEngine[Name] extends (...args: infer Args) => infer Result
    ? (...args: ReadonlyArrays<Args>) => Result
    : never;
};

/** The methods that the wrapper adds, or offers with another signature than the addon's. */
interface AdaptedMethods {
  createGroupWith(
    group: number,
    descriptor: Uint8Array,
    members: readonly MemberAddress[],
    bound?: boolean,
  ): Promise<number>;
  logEnd(group: number): Promise<Pick<GroupStatus, "lastTerm" | "lastIndex"> | null>;
  listen(options: ListenOptions): Promise<string>;
  startDialing(options: Pick<ListenOptions, "tls">): Promise<void>;
  readShard(group: number, from: number, now: number): NativeShardCursor | null;
  readChanges(group: number, query: ChangeQuery): NativeShardCursor | null;
  collectDue(
    group: number,
    now: number,
    notifyHook: boolean,
    limits: ExpiryLimits,
  ): Promise<Buffer>;
  /**
   * Like `findRecord`, but returns `false` instead of waiting for the disk or for an entry being
   * applied (a query waits briefly for the entry). The bytes are valid until the next per-key call.
   */
  tryFindRecord(group: number, key: Uint8Array, isQuery?: boolean): Uint8Array | null | false;
  /**
   * Resolves once `findRecord` is unlikely to block, or to "stuck" if the disk has stalled. Do not
   * modify `key` in the meantime.
   */
  fetchRecord(group: number, key: Uint8Array): Promise<"stuck" | undefined>;
  /** A much cheaper subset of `shardInfo`. */
  shardSummary(group: number): NativeShardSummary | null;
  /** Creates an empty tracker for a key, for use with `refreshRecord`. */
  trackRecord(key: Uint8Array): TrackedRecord;
  /** Hashes and routes an encoded key. Returns null for an unknown keyspace. */
  hashKey(keyspace: number, key: Uint8Array): KeyHash | null;
  /** The time that queries see, in Unix ms. */
  timeOfDay(): number;
  /**
   * Returns the current lease tick. A lease is valid while its slot is greater. Unlike
   * `performance.now()` on Linux, this clock advances while the machine is suspended.
   */
  readonly leaseClock: () => number;
  /**
   * Returns the read lease of an open native shard, or null. The first call allocates 16 KiB. The
   * result is valid until the replica closes, and its stamps mean nothing to a later one.
   */
  readLease(group: number): ReadLease | null;
  /**
   * Requests and renews a read lease from `leader` for the next two seconds, without a replica.
   * Returns the lease only if it is new, which allocates 128 KiB.
   */
  requestClientLease(
    group: number,
    leader: number,
    version: string,
    readsPerSecond: number,
  ): ReadLease | null;
  /** Whether `close` or `kill` has been called. */
  readonly isEnding?: boolean;
}

/** An open engine. Keeps the process alive until `close` or `unref`. Throws `RaftKVError`s. */
export type NativeEngine = Omit<ForwardedMethods, Faults> & AdaptedMethods;

/** An engine with fault injection for cluster tests. Call `close` after `kill`. */
export type TestableEngine = ForwardedMethods & AdaptedMethods;
