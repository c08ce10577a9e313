/**
 * The native engine's interface and data types. docs/internals/boundary.md specifies the byte
 * layouts of commands, events and shard buffers.
 */

import type { Page } from "./pages.ts";
import type { ReadLease } from "./read-lease.ts";
import type {
  ExpiryLimits,
  HandoffSize,
  NativeShardCursor,
  NativeShardInfo,
  NativeShardState,
  NativeShardSummary,
  TrackedRecord,
} from "./shard-types.ts";

export type * from "./shard-types.ts";

/**
 * Pass as `now` to include every key that the log has not yet expired. A change feed must not
 * filter by the clock: a TTL renewal may be in flight, and renewals are not reported as changes.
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
  /** A data directory with a different cluster name is rejected. */
  readonly clusterName: string;
  /** The spelling of `clusterName` to store and send, if it differs. */
  readonly literalClusterName?: string;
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

/** The node and cluster that a data directory belongs to. */
export interface Identity {
  /** The cluster id, or 0 until one is set. */
  readonly cluster: number;
  /** Node id: 52 bits, or 53 for a client. */
  readonly node: number;
  /** How many times the data directory has been opened. */
  readonly incarnation: number;
  /** The name that the cluster was started with. */
  readonly clusterName: string;
}

/** A group stored in the journal. */
export interface StoredGroup {
  readonly group: number;
  /** The bytes that the group was created with. */
  readonly descriptor: Uint8Array;
}

/** A node id and its address, as "host:port". */
export interface MemberAddress {
  readonly node: number;
  readonly address: string;
}

/** A member of a group as its leader sees it. */
export interface MemberStatus extends MemberAddress {
  readonly voter: boolean;
  /** The member's match index, or null if this node is not the leader. */
  readonly matching: number | null;
  /** Whether the member has nearly all of the leader's log. */
  readonly caughtUp: boolean;
}

/** This node's view of a group. */
export interface GroupStatus {
  /** This node's role in the group. */
  readonly role: "leader" | "follower" | "learner";
  readonly term: number;
  /** The leader's node id, or 0 if unknown. */
  readonly leader: number;
  /** Whether the group is in joint consensus. */
  readonly changing: boolean;
  /** The voter sets, each of which must reach a quorum. */
  readonly voterSets: readonly (readonly number[])[];
  /** Index of the last entry of this node's log. */
  readonly lastIndex: number;
  /** Term of the last entry, or 0 if the log is empty. */
  readonly lastTerm: number;
  /** Whether the group's module is loaded on this node. */
  readonly bound: boolean;
  readonly members: readonly MemberStatus[];
}

/** Where to listen for other nodes. */
export interface ListenOptions {
  /** The local "host:port". Port 0 picks a free port. */
  readonly listen: string;
  /** The address that peers should dial, if it differs from `listen`. */
  readonly advertise?: string;
  /** Enables mutual TLS. Both sides reject certificates not signed by `ca`. */
  readonly tls?: TlsFiles;
}

/** Certificates and key, as PEM. */
export interface TlsFiles {
  readonly ca: string;
  /** Authorities that are trusted only for connections from clients. */
  readonly clientCa?: string;
  readonly cert: string;
  readonly key: string;
  /** The name expected in every node's certificate. Defaults to the dialled host. */
  readonly serverName?: string;
}

/** An RPC response and the identity of the node that sent it. */
export interface AddressResponse {
  readonly node: number;
  readonly incarnation: number;
  /** The node's cluster id, or 0 if it has not joined one. */
  readonly cluster: number;
  /** The node's advertised address. */
  readonly address: string;
  readonly body: Buffer;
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

/** Group lifecycle and membership. */
export interface NativeGroups {
  storedGroups(): StoredGroup[];
  /** Creates a group with this node as the only member; resolves to its lease slot. */
  createGroup(group: number, descriptor: Uint8Array): Promise<number>;
  /** Opens a stored group, whose log is then replayed as events; resolves to its lease slot. */
  openGroup(group: number): Promise<number>;
  /**
   * Creates a group with these members, which include this node, or opens it if it is already
   * stored. Resolves to its lease slot. The leader creates the other replicas, whose hosts receive
   * a "member wanted" event. So does this host if `bound` is false (the module is not loaded).
   */
  createGroupWith(
    group: number,
    descriptor: Uint8Array,
    members: readonly MemberAddress[],
    bound?: boolean,
  ): Promise<number>;
  /** Opens a stored group without its module, so that it still replicates the log. */
  openUnbound(group: number): Promise<number>;
  /** Opens a group with its module, reopening it if it is unbound. Resolves to its lease slot. */
  bindGroup(group: number): Promise<number>;
  /** Stops a group and keeps its data. */
  closeGroup(group: number): Promise<void>;
  /** Stops a group and deletes its data. */
  removeGroup(group: number): Promise<void>;
  /**
   * Declares that groups with ids under `below` are permanently gone unless listed in `existing`,
   * and discards their retained votes. Durable; late and repeated calls are safe.
   */
  forgetRemoved(below: number, existing: readonly number[]): Promise<void>;

  /** Replaces the set of groups that use the opposite of the engine's default durability. */
  setDurabilityOverrides(groups: readonly number[]): Promise<void>;

  /** Overrides a group's election timeout. 0 restores the default. */
  setElectionTimeout(group: number, milliseconds: number): void;

  groupStatus(group: number): Promise<GroupStatus>;
  /** Adds a learner without waiting for it to catch up. Leader only. */
  addLearner(group: number, member: MemberAddress): Promise<void>;
  /** Waits up to a few seconds for a member to catch up. Leader only. */
  waitForMember(group: number, node: number): Promise<void>;
  /**
   * Sets the voters and learners by joint consensus and removes all other members. Leader only. A
   * leader that is not among `voters` transfers leadership and fails; retry on the new leader.
   */
  changeMembers(
    group: number,
    voters: readonly number[],
    learners: readonly number[],
  ): Promise<void>;
  /**
   * Recovers from permanent quorum loss: without consensus, makes this node the only voter and the
   * other `members` learners. `knownTerm` is the highest term known to any member. Closes the
   * group, waits an election timeout, and resolves to the index of the new membership entry.
   */
  recoverGroup(
    group: number,
    knownTerm: number,
    members: readonly MemberAddress[],
  ): Promise<number>;
  /** Returns the term and index of a group's last stored entry. The group need not be open. */
  logEnd(group: number): Promise<Pick<GroupStatus, "lastTerm" | "lastIndex"> | null>;
  /**
   * Transfers leadership to a responsive voter and resolves once it leads. Leader only. With
   * `force`, the transferee need not have the module or be caught up.
   */
  transferLeader(group: number, to: number, force?: boolean): Promise<void>;
  /**
   * Confirms leadership with a quorum. A "read ready" event with `number` is delivered after every
   * entry that a linearizable read started before this call must see.
   */
  readIndex(group: number, number: number): Promise<void>;
  /**
   * Sets where to forward commands for a group with no local replica. If empty, they are refused.
   */
  setRemoteMembers(group: number, members: readonly MemberAddress[]): Promise<void>;
  /** Replies to a "results wanted" event. Returns whether the sender is still waiting. */
  giveResults(ticket: number, results: Uint8Array): boolean;
}

/** Connections and RPCs between nodes. */
export interface NativeNetwork {
  /**
   * Starts listening for peers and resolves to the advertised address. Call it only once. Fails
   * with `ADDRESS_IN_USE` or `INVALID_OPTION`.
   */
  listen(options: ListenOptions): Promise<string>;
  /** Lets a client dial members. Call it once, instead of `listen`. */
  startDialing(options: Pick<ListenOptions, "tls">): Promise<void>;
  /** Durably sets the cluster id. Fails with `CLUSTER_MISMATCH` if a different one is set. */
  setCluster(cluster: number): Promise<void>;
  /** Sets a node's current address, overriding the addresses in group memberships. */
  setNodeAddress(node: number, address: string): void;
  /** Closes the streams to a node that has left the cluster. */
  forgetNode(node: number): void;
  /** Returns the known nodes that have no stream to this one. */
  silentNodes(): number[];
  /** Durably marks nodes as permanently lost. They are never accepted or dialled again. */
  markNodesLost(nodes: readonly number[]): Promise<void>;
  /** Sends an RPC to a node's host, which receives a "call" event. Resolves to the response. */
  callNode(node: number, body: Uint8Array, timeoutMs: number): Promise<Buffer>;
  /**
   * Reads stored values from a node's engine, without involving its host. `keys` is copied.
   * docs/internals/boundary.md has the formats.
   */
  readValues(node: number, keys: Uint8Array, timeoutMs: number): Promise<Buffer>;
  /** Sends an RPC to the node at an address, which may be this node. */
  callAddress(address: string, body: Uint8Array, timeoutMs: number): Promise<AddressResponse>;
  /** Returns each host's address if the name resolved to several hosts when last dialled. */
  resolvedAddresses(address: string): string[];
  /** Replies to a "call" event. */
  answerCall(ticket: number, body: Uint8Array): void;
}

/**
 * Operations on native shards, whose state lives in the engine. Keys are passed encoded. For the
 * returned bytes, see "Shard buffers" in docs/internals/boundary.md.
 */
export interface NativeShards {
  /**
   * Replies to a "run" event with an outcome from `RUN_OUTCOME` and, for a remote sender, the
   * results. Returns whether the sender is still waiting.
   */
  completeRun(ticket: number, outcome: number, results: Uint8Array): boolean;
  /**
   * Copies the first `byteLength` bytes and proposes them as an entry. An "entry applied" or
   * "entry failed" event with this `number` reports the result.
   */
  propose(group: number, number: number, entry: Uint8Array, byteLength: number): void;
  /** Returns a key's committed record on this node, or null. May block on the disk. */
  findRecord(group: number, key: Uint8Array): Uint8Array | null;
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
  /** Reads the records of several length-prefixed keys. Large results may omit the last ones. */
  findRecords(group: number, keys: Uint8Array): Promise<Buffer>;
  /** Returns the time that a command run now by the group's leader would see, in Unix ms. */
  groupTime(group: number): number;
  /** Advances the clock of a group that this node leads to at least `time`, in Unix ms. */
  resumeTimeFrom(group: number, time: number): void;
  /** Returns the requested chunks of a key's chunked value. */
  findChunks(group: number, key: Uint8Array, numbers: number[]): Buffer;
  /** Returns the status of a native shard, or null if this node does not have it. */
  shardInfo(group: number): NativeShardInfo | null;
  /** A much cheaper subset of `shardInfo`. */
  shardSummary(group: number): NativeShardSummary | null;
  /** Creates an empty tracker for a key, for use with `refreshRecord`. */
  trackRecord(key: Uint8Array): TrackedRecord;
  /**
   * Rereads a tracked key. Returns:
   * - `true` if it is unchanged;
   * - `false` if the read would block and `blocking` is not set;
   * - a record with only the changed chunks, if the value was and still is chunked;
   * - null otherwise.
   */
  refreshRecord(group: number, tracked: TrackedRecord, blocking: boolean): boolean | Buffer | null;
  /**
   * Returns the answer that the shard would give instead of accepting a command, encoded as in the
   * "entry applied" event, or null. Without a key, only key-independent checks run.
   */
  precheckCommand(
    group: number,
    node: number,
    incarnation: number,
    request: number,
    key: Uint8Array | null,
  ): Buffer | null;
  /**
   * Looks up an idempotency key. `request` is the number derived from the key and the command's id.
   * Returns null if there is no such shard.
   */
  lookupId(group: number, key: Uint8Array, request: number): Buffer | null;
  /** Whether a transaction may be changing a key, so that its record must not be served. */
  mayBeLocked(group: number, key: Uint8Array): boolean;
  /** Returns the shard's intents and commit records, or null if it has none. */
  describeTransactions(group: number): Buffer | null;
  /** Measures the unacknowledged results and pending hook events that would move with a range. */
  handoffSize(group: number, start: number, end: number): HandoffSize;
  /**
   * Lists about `limit` keys in hash order, starting at `from` and skipping those expired at `now`.
   * Keys with the same hash stay on one page. A page that needs many reads may be short or empty.
   * Returns null if the shard does not own `from`.
   */
  shardKeys(group: number, from: number, limit: number, now: number, blocking: boolean): Page;
  /**
   * Reads up to `limit` records in key order: those unexpired at `now`, with a hash in `start..end`
   * and an ordered key in `lower..upper`. Returns null if the shard does not own `start` or has no
   * complete ordered index.
   */
  listShard(
    group: number,
    start: number,
    end: number,
    lower: Uint8Array,
    upper: Uint8Array,
    reverse: boolean,
    limit: number,
    now: number,
    blocking: boolean,
  ): Page;
  /**
   * Opens a cursor over the records from hash `from` onward that are unexpired at `now`. Returns
   * null if the shard does not own `from`.
   */
  readShard(group: number, from: number, now: number): NativeShardCursor | null;
  /**
   * Collects a bounded batch of the expiries and alarms due at `now`. With `notifyHook`, the
   * expiries produce hook events. The limits apply only if they exceed the defaults.
   */
  collectDue(
    group: number,
    now: number,
    notifyHook: boolean,
    limits: ExpiryLimits,
  ): Promise<Buffer>;
  /**
   * Reads about `maxBytes` of the change feed, or returns null if the group is not on this node.
   * - `after`: the entry index to start after. If negative, only the feed position is returned.
   * - `known`: the last change already read from a partly returned entry, or 0. If negative, only
   *   whole entries are returned.
   * - `unwanted`: hashes of keys whose chunked values are omitted.
   */
  changes(
    group: number,
    after: number,
    known: number,
    maxBytes: number,
    unwanted?: Uint32Array,
  ): Buffer | null;
  /** Whether the local replica has caught up since it was opened and is not lagging far behind. */
  isCurrent(group: number): boolean;
  /** Waits until an entry later than `after` is applied. Resolves to false after `wait` ms. */
  waitForChanges(group: number, after: number, wait: number): Promise<boolean>;
  /**
   * Reads about `maxBytes` of the records unexpired at `now`, from hash `from` onward, as change
   * feed items at a single log index. Returns null if the shard does not own `from`.
   */
  currentRecords(
    group: number,
    from: number,
    now: number,
    maxBytes: number,
    blocking: boolean,
  ): Page;
  /**
   * Reads about `maxBytes` of an outgoing range for the "install" step: the keys changed after
   * version `after`, from hash `from` onward. Returns null if the transfer sends nothing from here.
   */
  copyShard(
    group: number,
    transfer: number,
    after: number,
    from: number,
    maxBytes: number,
    blocking: boolean,
  ): Page;
  /**
   * Reads about `maxBytes` of the pending hook events of entries after index `after`, starting at
   * position `from`. Returns null if there is no such shard. See docs/internals/state.md for the
   * layout.
   */
  pendingHookEvents(
    group: number,
    after: number,
    from: number,
    maxBytes: number,
    hasViews: boolean,
  ): Buffer | null;
  /**
   * Resolves to the state checksum requested by the entry at `index`, once that is applied here.
   * Resolves to null if it is not reached or a later request superseded it. May fail with
   * `DATA_CORRUPTED`.
   */
  shardChecksum(group: number, index: number): Promise<string | null>;
  /** Returns the part of the local replica that is damaged and awaits repair, if any. */
  damaged(group: number): "snapshot" | "state" | null;
  /**
   * Verifies the local replica's whole snapshot. Resolves to false if it found damage, which
   * triggers a repair. Rejects if a file cannot be opened.
   */
  scrub(group: number): Promise<boolean>;
  /**
   * Raises the data directory's format so that releases without transactions refuse to open it.
   * `group` is any open group.
   */
  allowTransactions(group: number): Promise<void>;
  /** Takes a point-in-time snapshot of a shard, or returns null if there is no such shard. */
  shardState(group: number): NativeShardState | null;
  /**
   * Starts rebuilding a replica that has diverged. Returns the lowest index at which the leader's
   * state can replace it, or null if there is no such shard.
   */
  beginRebuild(group: number): number | null;
  /** Stores a piece of the leader's snapshot. A first piece discards any earlier ones. */
  addToRebuild(group: number, piece: Uint8Array, isFirst: boolean): Promise<void>;
  /** Replaces the local state with the stored pieces. Resolves to false if they came too late. */
  rebuildShard(group: number, index: number): Promise<boolean>;
  /** Stops waiting for the leader's snapshot. Safe to call on a closed engine. */
  endRebuild(group: number): void;
}

/** An open engine. Keeps the process alive until `close` or `unref`. Throws `RaftKVError`s. */
export interface NativeEngine extends NativeGroups, NativeNetwork, NativeShards {
  identity(): Identity;

  /**
   * Copies and submits the first `byteLength` bytes of command records. `acknowledged` is the
   * lowest request number that is still outstanding.
   */
  submit(records: Uint8Array, byteLength: number, acknowledged: number): void;
  /** Cancels the requests that are still queued here and returns them. They produce no events. */
  withdraw(group: number, requests: number[]): number[];
  /**
   * Must be called after handling each "commands refused" event. Until then, the engine also
   * refuses later commands on the same keys, to preserve their order.
   */
  acknowledgeRefusal(): void;
  /** Pulls the next events. Returning null switches back to push delivery. */
  drain(maxBytes: number): Buffer | null;
  /** Switches to pull delivery: `onEvents` is not called until `drain` has returned null. */
  hold(): void;

  /** Sets a keyspace's routing table: ascending range starts, and a group for each. */
  setRoutes(keyspace: number, name: string, starts: Uint32Array, groups: Uint32Array): void;
  removeRoutes(keyspace: number): void;
  /** Hashes and routes an encoded key. Returns null for an unknown keyspace. */
  hashKey(keyspace: number, key: Uint8Array): KeyHash | null;
  /** The group that owns a hash, or null. */
  findGroup(keyspace: number, hash: number): number | null;

  /**
   * Replies to a "leader ready" event once all earlier entries are applied. `time` is the group's
   * clock at that point; the new leader's timestamps continue from it.
   */
  hostReady(group: number, term: number, time: number): void;
  /** Appends a snapshot piece. False signals backpressure; the piece is still accepted. */
  snapshotPiece(group: number, number: number, piece: Uint8Array): boolean;
  finishSnapshot(group: number, number: number): void;
  failSnapshot(group: number, number: number, reason: string): void;

  statistics(): EngineStatistics;

  /** The time that queries see, in Unix ms. */
  timeOfDay(): number;

  /**
   * Returns the Int32 lease slots of all engines in the process. The memory is shared with Rust:
   * read it with `Atomics.load`, and never write or transfer it.
   */
  leases(): ArrayBuffer;
  /**
   * Returns the current lease tick. A lease is valid while its slot is greater. Unlike
   * `performance.now()` on Linux, this clock advances while the machine is suspended.
   */
  readonly leaseClock: () => number;
  /**
   * Sets the module version of an open native shard. A leader grants read leases only to followers
   * with its own version. `null`, the value after each open, turns them off on this replica.
   */
  allowReadLeases(group: number, version: string | null): void;
  /**
   * Requests and renews a shard's read lease for the next two seconds. The leader refuses if the
   * shard has too many writes for this read rate. A rate of 0 releases the lease.
   */
  requestReadLease(group: number, readsPerSecond: number): void;
  /**
   * Returns the read lease of an open native shard, or null. The first call allocates 16 KiB. The
   * result is valid until the replica closes, and its stamps mean nothing to a later one.
   */
  readLease(group: number): ReadLease | null;

  /** Keeps the process alive while the engine is open. This is the default. */
  ref(): void;
  /** Allows the process to exit while the engine is open. */
  unref(): void;
  /** Whether `close` or `kill` has been called. */
  readonly isEnding?: boolean;
  /** Flushes, stops all groups and delivers the remaining events. Idempotent. */
  close(): Promise<void>;
}

/** An engine with fault injection for cluster tests. */
export interface TestableEngine extends NativeEngine {
  /**
   * Simulates a process crash: connections drop at once, leadership is not transferred and pending
   * writes are discarded. Acknowledged writes survive. Call `close` afterwards.
   */
  kill(): Promise<void>;
  /**
   * Simulates a partition until the next call: closes and blocks outgoing streams to `to` and
   * incoming streams from `from`. The engine must be listening.
   */
  cutOff(to: readonly number[], from: readonly number[]): void;
  /** Reports how far the host's clock is ahead, so that `readValues` returns no expired value. */
  setClockOffset(milliseconds: number): void;
  /** Simulates a fatal error in the local replica of a group. */
  breakGroup(group: number): Promise<void>;
}

/** Counters since the engine was opened, and current gauges. */
export interface EngineStatistics {
  /** Groups that are open. */
  readonly groups: number;
  /** Removed groups whose votes are still retained. */
  readonly groupsLeftOver: number;
  /** Open replicas that may have lost entries they acknowledged. */
  readonly groupsInDoubt: number;
  /** Open replicas still receiving or applying entries missed before this process started. */
  readonly groupsCatchingUp: number;
  /** Replicas that are catching up but have not heard from a leader for a long time. */
  readonly groupsStranded: number;
  /** Open replicas that are damaged and await repair. */
  readonly groupsDamaged: number;
  /** An upper bound on the staleness of any replica that had previously caught up. */
  readonly lagSeconds: number;
  /** Whether the disk has been slow recently. If so, other nodes lead where possible. */
  readonly isDiskSlow: boolean;
  /** Whether most peers have responded slowly recently. If so, other nodes lead where possible. */
  readonly isNetworkSlow: boolean;
  /** Commands accepted. */
  readonly commands: number;
  readonly entriesProposed: number;
  /** Entries with commands delivered to the host. */
  readonly entriesApplied: number;
  /** Commands refused after being accepted. */
  readonly commandsRefused: number;
  /** Snapshots written. */
  readonly snapshots: number;
  /** Commands accepted but not yet applied. */
  readonly pendingCommands: number;
  readonly pendingBytes: number;
  /** Bytes of events queued for the host. */
  readonly eventBytes: number;
  /** Commit batches written by the journal. */
  readonly journalRounds: number;
  /** Disk syncs issued by the journal. */
  readonly journalFlushes: number;
  readonly journalDiskBytes: number;
  /** Time taken to write and sync the last commit batch. */
  readonly journalLastFlushNanoseconds: number;
  /** Bytes of log entries cached in memory. */
  readonly journalCachedBytes: number;
  /** Approximate memory used by native shards, in bytes. */
  readonly shardBytes: number;
  /** Shards for which this node holds a read lease. */
  readonly readLeasesHeld: number;
  /** Running read leases on the shards that this node leads. */
  readonly readLeasesGranted: number;
  /** Acknowledgements that waited for a lease holder. */
  readonly readLeaseWaits: number;
  /** The total time that they waited. */
  readonly readLeaseWaitSeconds: number;
  /** Times that a holder was excluded for delaying writes. */
  readonly readLeaseBackoffs: number;
}
