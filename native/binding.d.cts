// Generated from crates/addon/src (df4bbdba93b7cd81) by `npm run build`. Private.

/**
 * Which binding artifact the generated loader actually loaded: `'native'` for
 * a native addon, otherwise the `platformArchABI` of the WASI flavor. Every
 * flavor napi-rs can build is listed, because `NAPI_RS_NATIVE_LIBRARY_PATH`
 * can point the loader at a WASI artifact this package does not build itself.
 */
export declare const __napiBindingTarget: 'native' | 'wasm32-wasi' | 'wasm32-wasip1'

/** An open engine. Keeps the process alive until it is released or `unref` is called. */
export declare class NativeEngine {
  /**
   * Opens an engine. `onEvents` may be called before the promise resolves. When `more` is true,
   * or after `hold`, call `drain` until it returns null.
   */
  static open(options: NativeOptions, onEvents: (events: Buffer | null, more: boolean) => void): Promise<NativeEngine>
  /** Closes the engine. Queued events can still be drained. Idempotent. */
  close(): Promise<void>
  /** Simulates a process crash, for tests. Idempotent. */
  kill(): Promise<void>
  /** Releases the closed engine and `onEvents`, so that their memory can be freed. */
  release(): void
  /** Keeps the process alive while the engine is open. This is the default. */
  ref(): void
  /** Allows the process to exit while the engine is open. */
  unref(): void
  /** Returns the node and cluster identity. */
  identity(): NativeIdentity
  /**
   * Copies and submits the first `byteLength` bytes of command records. `acknowledged` is the
   * lowest request number that is still outstanding.
   */
  submit(records: Uint8Array, byteLength: number, acknowledged: number): void
  /** Cancels the requests that are still queued and returns them; none if the engine is closed. */
  withdraw(group: number, requests: Array<number>): Array<number>
  /** Acknowledges the oldest outstanding "commands refused" event. A no-op once closed. */
  acknowledgeRefusal(): void
  /** Pulls the next events. Returning null switches back to push delivery. */
  drain(maxBytes: number): Buffer | null
  /** Switches to pull delivery: `onEvents` is not called until `drain` has returned null. */
  hold(): void
  /** Sets a keyspace's routing table: ascending range starts, and a group for each. */
  setRoutes(keyspace: number, name: string, starts: Uint32Array, groups: Uint32Array): void
  /** Removes a keyspace's routing table. */
  removeRoutes(keyspace: number): void
  /** The group that owns a hash, or null. */
  findGroup(keyspace: number, hash: number): number | null
  /**
   * Replies to a "leader ready" event once all earlier entries are applied. `time` is the
   * group's clock at that point; the new leader's timestamps continue from it.
   */
  hostReady(group: number, term: number, time: number): void
  /** Advances the clock of a group that this node leads to at least `time`, in Unix ms. */
  resumeTimeFrom(group: number, time: number): void
  /** Appends a snapshot piece. False signals backpressure; the piece is still accepted. */
  snapshotPiece(group: number, number: number, piece: Uint8Array): boolean
  /** Completes a snapshot. */
  finishSnapshot(group: number, number: number): void
  /** Aborts a snapshot. */
  failSnapshot(group: number, number: number, reason: string): void
  /** The milliseconds for which the process's engine thread has run tasks. Cheap. */
  busyTime(): number
  /** Counters since the engine was opened. */
  statistics(): NativeStatistics
  /**
   * Reads about `maxBytes` of the change feed, or returns null if the group is not on this node.
   * - `after`: the entry index to start after. If negative, only the feed position is returned.
   * - `known`: the last change already read from a partly returned entry, or 0. If negative,
   *   only whole entries are returned.
   * - `unwanted`: hashes of keys whose chunked values are omitted.
   */
  changes(group: number, after: number, known: number, maxBytes: number, unwanted?: Uint32Array | undefined | null): Buffer | null
  /** Whether the local replica has caught up since it was opened and is not lagging far behind. */
  isCurrent(group: number): boolean
  /** Waits until an entry later than `after` is applied. Resolves to false after `wait` ms. */
  waitForChanges(group: number, after: number, wait: number): Promise<boolean>
  /**
   * Whether the batching rule lets a shard with this many pending commands propose now. If not, a
   * "round due" event follows, unless the shard proposes anyway.
   */
  mayPropose(group: number, commands: number): boolean
  /**
   * Whether a shard should propose commands that took this many microseconds, before it runs
   * further ones.
   */
  shouldProposeEarly(group: number, commands: number, microseconds: number): boolean
  /** Lists the groups stored in the journal. */
  storedGroups(): Array<NativeStoredGroup>
  /** Creates a group with this node as the only member; resolves to its lease slot. */
  createGroup(group: number, descriptor: Uint8Array): Promise<number>
  /**
   * Creates a group with these members, which include this node, or opens it if it is already
   * stored. Resolves to its lease slot. The leader creates the other replicas, whose hosts
   * receive a "member wanted" event. So does this host if `bound` is false (the module is not
   * loaded).
   */
  createGroupWith(group: number, descriptor: Uint8Array, members: Array<NativeMember>, bound: boolean): Promise<number>
  /** Opens a stored group, whose log is then replayed as events; resolves to its lease slot. */
  openGroup(group: number): Promise<number>
  /** Opens a stored group without its module, so that it still replicates the log. */
  openUnbound(group: number): Promise<number>
  /** Opens a group with its module, reopening it if it is unbound. Resolves to its lease slot. */
  bindGroup(group: number): Promise<number>
  /**
   * Adds an empty shard to a shared group. Each replica's host receives a "shard added" event.
   * Leader only, and safe to repeat.
   */
  addShard(group: number, shard: number, descriptor: Uint8Array): Promise<void>
  /** Removes a shard and its data from a shared group for good. Leader only, and safe to repeat. */
  removeShard(group: number, shard: number): Promise<void>
  /**
   * Reports that the host has the module of a shard in an open shared group. A "bound" event
   * precedes the shard's later events.
   */
  bindShard(shard: number): void
  /** Stops a group and keeps its data. */
  closeGroup(group: number): Promise<void>
  /** Simulates a fatal error in the local replica of a group. */
  breakGroup(group: number): Promise<void>
  /** Reports how far a test has advanced the host's clock. */
  setClockOffset(milliseconds: number): void
  /** Stops a group and deletes its data. */
  removeGroup(group: number): Promise<void>
  /**
   * Declares that groups with ids under `below` are permanently gone unless listed in
   * `existing`, and discards their retained votes. Durable; late and repeated calls are safe.
   */
  forgetRemoved(below: number, existing: Array<number>): Promise<void>
  /** Replaces the set of groups that use the opposite of the engine's default durability. */
  setDurabilityOverrides(groups: Array<number>): Promise<void>
  /** Overrides a group's election timeout. 0 restores the default. */
  setElectionTimeout(group: number, milliseconds: number): void
  /** Returns this node's view of a group. */
  groupStatus(group: number): Promise<NativeGroupStatus>
  /** Adds a learner without waiting for it to catch up. Leader only. */
  addLearner(group: number, member: NativeMember): Promise<void>
  /** Waits up to a few seconds for a member to catch up. Leader only. */
  waitForMember(group: number, node: number): Promise<void>
  /**
   * Sets the voters and learners by joint consensus and removes all other members. Leader only.
   * A leader that is not among `voters` transfers leadership and fails; retry on the new leader.
   */
  changeMembers(group: number, voters: Array<number>, learners: Array<number>): Promise<void>
  /**
   * Recovers from permanent quorum loss: without consensus, makes this node the only voter and
   * the other `members` learners. `knownTerm` is the highest term known to any member. Closes
   * the group, waits an election timeout, and resolves to the index of the new membership entry.
   */
  recoverGroup(group: number, knownTerm: number, members: Array<NativeMember>): Promise<number>
  /** Returns the term and index of a group's last stored entry. The group need not be open. */
  logEnd(group: number): Promise<[number, number] | null>
  /**
   * Transfers leadership to a responsive voter and resolves once it leads. Leader only. With
   * `force`, the transferee need not have the module or be caught up.
   */
  transferLeader(group: number, to: number, force?: boolean | undefined | null): Promise<void>
  /**
   * Confirms leadership with a quorum. A "read ready" event with `number` is delivered after
   * every entry that a linearizable read started before this call must see.
   */
  readIndex(group: number, number: number): Promise<void>
  /**
   * Sets where to forward commands for a group with no local replica. If empty, they are
   * refused.
   */
  setRemoteMembers(group: number, members: Array<NativeMember>): Promise<void>
  /** Replies to a "results wanted" event. Returns whether the sender is still waiting. */
  giveResults(ticket: number, results: Uint8Array): boolean
  /** Measures the unacknowledged results and pending hook events that would move with a range. */
  handoffSize(group: number, start: number, end: number): NativeHandoffSize
  /**
   * Returns a function that writes a key's hash, fingerprint and group (or 0) as little-endian
   * u32s. That function returns false for an unknown keyspace.
   */
  keyHasher(): (keyspace: number, bytes: Uint8Array, keyLength: number) => boolean
  /**
   * Returns a non-blocking `findRecord` that writes the record and returns its length: 0 if the
   * key is absent, or -1 if it would wait for the disk or for an entry being applied (a query
   * waits briefly for the entry). Large and chunked values are returned in a new buffer.
   */
  recordFinder(isQuery: boolean): (group: number, bytes: Uint8Array, keyLength: number) => number | Buffer
  /**
   * Returns a function that writes a shard's `start`, `end`, `time`, `applied`, `keys` and
   * `size` as little-endian doubles. That function ignores the key, and returns false for an
   * unknown shard.
   */
  summaryFinder(): (group: number, bytes: Uint8Array, keyLength: number) => boolean
  /**
   * Returns the Int32 lease slots of all engines in the process. The memory is shared with Rust:
   * read it with `Atomics.load`, and never write or transfer it.
   */
  leases(): ArrayBuffer
  /**
   * Returns the memory in which an open native shard publishes its read lease. It is shared with
   * Rust: never write or transfer it.
   */
  readLease(group: number): ArrayBuffer | null
  /** Sets the module version for which a shard grants and requests read leases; null for none. */
  allowReadLeases(group: number, version?: string | undefined | null): void
  /** Requests and renews a shard's read lease for the next two seconds. A rate of 0 releases it. */
  requestReadLease(group: number, readsPerSecond: number): void
  /**
   * Requests and renews a read lease from `leader` for the next two seconds, without a replica.
   * Returns its memory, which is like that of `readLease`, if the lease is new.
   */
  requestClientLease(group: number, leader: number, version: string, readsPerSecond: number): ArrayBuffer | null
  /** Closes a lease from `requestClientLease`. */
  closeClientLease(group: number): void
  /** Ends the leases that clients hold on a shard, and grants them none for a while. */
  suspendClientLeases(group: number, lengthMs: number): Promise<void>
  /** Like `readValues`, but reads records with stamps for the leases from `requestClientLease`. */
  readRecords(node: number, keys: Uint8Array, timeoutMs: number): Promise<Buffer>
  /**
   * Starts listening for peers and resolves to the advertised address. Call it only once. Fails
   * with `ADDRESS_IN_USE` or `INVALID_OPTION`.
   */
  listen(options: NativeListenOptions): Promise<string>
  /** Lets a client dial members. Call it once, instead of `listen`. */
  startDialing(tls: NativeTls | null): Promise<void>
  /** Durably sets the cluster id. Fails with `CLUSTER_MISMATCH` if a different one is set. */
  setCluster(cluster: number): Promise<void>
  /** Sets a node's current address, overriding the addresses in group memberships. */
  setNodeAddress(node: number, address: string): void
  /** Closes the streams to a node that has left the cluster. */
  forgetNode(node: number): void
  /** Returns the known nodes that have no stream to this one. */
  silentNodes(): Array<number>
  /** Durably marks nodes as permanently lost. They are never accepted or dialled again. */
  markNodesLost(nodes: Array<number>): Promise<void>
  /**
   * Simulates a partition until the next call: closes and blocks outgoing streams to `to` and
   * incoming streams from `from`. The engine must be listening.
   */
  cutOff(to: Array<number>, from: Array<number>): void
  /** Sends an RPC to a node's host, which receives a "call" event. Resolves to the response. */
  callNode(node: number, body: Uint8Array, timeoutMs: number): Promise<Buffer>
  /** Reads stored values from a node's engine, without involving its host. */
  readValues(node: number, keys: Uint8Array, timeoutMs: number): Promise<Buffer>
  /** Sends an RPC to the node at an address, which may be this node. */
  callAddress(address: string, body: Uint8Array, timeoutMs: number): Promise<NativeAddressResponse>
  /** Returns each host's address if the name resolved to several hosts when last dialled. */
  resolvedAddresses(address: string): Array<string>
  /** Replies to a "call" event. */
  answerCall(ticket: number, body: Uint8Array): void
  /**
   * Reads about `maxBytes` of the records unexpired at `now`, from hash `from` onward, as change
   * feed items at a single log index. Returns null if the shard does not own `from`.
   */
  currentRecords(group: number, from: number, now: number, maxBytes: number, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Reads about `maxBytes` of an outgoing range for the "install" step: the keys changed after
   * version `after`, from hash `from` onward. Returns null if the transfer sends nothing from
   * here.
   */
  copyShard(group: number, transfer: number, after: number, from: number, maxBytes: number, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Lists about `limit` keys in hash order, starting at `from` and skipping those expired at
   * `now`. Keys with the same hash stay on one page. A page that needs many reads may be short
   * or empty. Returns null if the shard does not own `from`.
   */
  shardKeys(group: number, from: number, limit: number, now: number, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Reads up to `limit` records in key order: those unexpired at `now`, with a hash in
   * `start..end` and an ordered key in `lower..upper`. Returns null if the shard does not own
   * `start` or has no complete index. With `index`, the order and bounds are those of that
   * declared index.
   */
  listShard(group: number, start: number, end: number, lower: Uint8Array, upper: Uint8Array, reverse: boolean, limit: number, now: number, blocking: boolean, index?: number | undefined | null): Buffer | null | Promise<Buffer | null>
  /**
   * Selects about `limit` keys with a hash in `start..end` and an ordered key in `lower..upper`.
   * Counts those that exist at `countAt`, or returns their versions if that is negative. Returns
   * null if the shard does not own `start`, or lacks the index that narrower bounds than
   * `""..0xff` need. `index` is as for `listShard`.
   */
  selectKeys(group: number, start: number, end: number, lower: Uint8Array, upper: Uint8Array, limit: number, countAt: number, blocking: boolean, index?: number | undefined | null): Buffer | null | Promise<Buffer | null>
  /** Like `currentRecords`, for the ordered keys in `lower..upper`, expired or not. */
  currentRecordsWithin(group: number, from: number, lower: Uint8Array, upper: Uint8Array, maxBytes: number, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Opens a cursor over the records from hash `from` onward that are unexpired at `now`. Returns
   * null if the shard does not own `from`.
   */
  readShard(group: number, from: number, now: number): NativeShardCursor | null
  /**
   * Marks this moment, and opens a cursor over what has changed since an earlier mark, or over
   * all records if this replica does not know that mark. Expired keys are included. Returns null
   * if the shard does not own the start.
   */
  readChanges(group: number, query: NativeChangeQuery): NativeShardCursor | null
  /** Like the cursor's `next`, but does not block on the disk. */
  nextPage(group: number, cursor: NativeShardCursor, maxBytes: number): Buffer | null | Promise<Buffer | null>
  /** Pins the local replicas of distinct groups at one instant. Returns null if any is missing. */
  pinShards(groups: Array<number>): NativeShardView[] | null
  /** Keeps the groups' new entries queued for `milliseconds`. Pass 0 to end that early. */
  holdProposals(groups: Array<number>, milliseconds: number): void
  /**
   * Estimates the memory that a view does not share with the next `newer` view of its group, or
   * without one with the replica.
   */
  bytesRetained(view: NativeShardView, newer?: NativeShardView | undefined | null): Promise<number>
  /** Like `findRecord`, in a view. */
  viewRecord(view: NativeShardView, key: Uint8Array, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /** Like `findChunks`, in a view. */
  viewChunks(view: NativeShardView, key: Uint8Array, numbers: Array<number>): Buffer
  /** Like `shardKeys`, in a view. */
  viewKeys(view: NativeShardView, from: number, limit: number, now: number, blocking: boolean): Buffer | null | Promise<Buffer | null>
  /** Like `listShard`, in a view. */
  listView(view: NativeShardView, start: number, end: number, lower: Uint8Array, upper: Uint8Array, reverse: boolean, limit: number, now: number, blocking: boolean, index?: number | undefined | null): Buffer | null | Promise<Buffer | null>
  /** Like `selectKeys`, in a view. */
  selectInView(view: NativeShardView, start: number, end: number, lower: Uint8Array, upper: Uint8Array, limit: number, countAt: number, blocking: boolean, index?: number | undefined | null): Buffer | null | Promise<Buffer | null>
  /** Lists the large snapshots that this node is writing, sending or loading. Empty once closed. */
  snapshotProgress(): Array<NativeSnapshotProgress>
  /** Returns the part of the local replica that awaits repair. Null if none, or once closed. */
  damaged(group: number): 'snapshot' | 'state' | null
  /**
   * Verifies the local replica's whole snapshot. Resolves to false if it found damage, which
   * triggers a repair. Rejects if a file cannot be opened.
   */
  scrub(group: number): Promise<boolean>
  /** Takes a point-in-time snapshot of a shard, or returns null if there is no such shard. */
  shardState(group: number): NativeShardState | null
  /**
   * Starts rebuilding a replica that has diverged. Returns the lowest index at which the
   * leader's state can replace it, or null if there is no such shard.
   */
  beginRebuild(group: number): number | null
  /** Stores a piece of the leader's snapshot. A first piece discards any earlier ones. */
  addToRebuild(group: number, piece: Uint8Array, isFirst: boolean): Promise<void>
  /** Replaces the local state with the stored pieces. Resolves to false if they came too late. */
  rebuildShard(group: number, index: number): Promise<boolean>
  /** Stops waiting for the leader's snapshot. Safe to call on a closed engine. */
  endRebuild(group: number): void
  /** Raises the data directory's format so that releases below a feature level refuse to open it. */
  requireFeatureLevel(level: number): Promise<void>
  /**
   * Replies to a "run" event. `outcome` is 0 if all commands completed, 1 if none ran, or 2 if
   * some may have taken effect. Returns whether the sender is still waiting.
   */
  completeRun(ticket: number, outcome: number, results: Uint8Array): boolean
  /**
   * Copies the first `byteLength` bytes and proposes them as an entry. An "entry applied" or
   * "entry failed" event with this `number` reports the result. The engine sends the `replies`
   * to "run" events if the shard accepts the whole entry.
   */
  propose(group: number, number: number, entry: Uint8Array, byteLength: number, replies?: Uint8Array | undefined | null): void
  /** Like `propose` for several shards of one Raft group, whose entries become one log entry. */
  proposeJoint(groups: Array<number>, numbers: Array<number>, entries: Array<Uint8Array>): void
  /**
   * Sets whether the engine takes a shard's puts. Returns the index of the last "puts applied"
   * event, or infinity while puts are unfinished. Those precede the next proposed entry.
   */
  allowPuts(group: number, isAllowed: boolean): number
  /** Returns a key's committed record on this node, or null. May block on the disk. */
  findRecord(group: number, key: Uint8Array): Buffer | null
  /** Reads the records of several length-prefixed keys. Large results may omit the last ones. */
  findRecords(group: number, keys: Uint8Array): Promise<Buffer>
  /** Resolves once `findRecord` is unlikely to block on the disk. */
  fetchRecord(group: number, key: Uint8Array): Promise<void>
  /** Returns the time that a command run now by the group's leader would see, in Unix ms, or 0. */
  groupTime(group: number): number
  /** Returns the requested chunks of a key's chunked value. */
  findChunks(group: number, key: Uint8Array, numbers: Array<number>): Buffer
  /** Returns the status of a native shard, or null if this node does not have it. */
  shardInfo(group: number): NativeShardStatus | null
  /** Returns the bytes of the key that has most of a shard's bytes, or of another if none has. */
  dominantKeyBytes(group: number): number
  /**
   * Returns the answer that the shard would give instead of accepting a command, encoded as in
   * the "entry applied" event, or null. Without a key, only key-independent checks run.
   */
  precheckCommand(group: number, node: number, incarnation: number, request: number, key?: Uint8Array | undefined | null): Buffer | null
  /** Whether a transaction's attempt with this stamp can still commit on its home shard at `now`. */
  isAttemptOpen(group: number, node: number, incarnation: number, request: number, stamp: number, now: number): boolean
  /**
   * Returns the reply stored for an idempotency key, or null. `name` is the hash of the key and
   * the command's id.
   */
  findId(group: number, key: Uint8Array, name: Uint8Array): Buffer | null
  /**
   * Returns a page of the idempotency keys on the hashes `start..end` with a version above
   * `after`, from segment number `from` on. Returns null if the shard owns no key.
   */
  listIds(group: number, start: number, end: number, after: number, from: number): Buffer | null
  /**
   * The sessions with idempotency keys of 0.4.0 that must be evicted before a handoff. Returns
   * null if there is no such shard.
   */
  excessIdSessions(group: number): Buffer | null
  /** Whether a transaction may be changing a key, so that its record must not be served. */
  mayBeLocked(group: number, key: Uint8Array): boolean
  /** Returns the shard's intents and commit records, or null if it has none. */
  describeTransactions(group: number): Buffer | null
  /**
   * Collects a bounded batch of the expiries and alarms due at `now`. With `notifyHook`, the
   * expiries produce hook events. The limits apply only if they exceed the defaults.
   */
  collectDue(group: number, now: number, notifyHook: boolean, keys: number, bytes: number): Promise<Buffer>
  /**
   * Reads about `maxBytes` of the pending hook events of entries after index `after`, starting
   * at position `from`. Returns null if there is no such shard. See docs/internals/state.md for
   * the layout.
   */
  pendingHookEvents(group: number, after: number, from: number, maxBytes: number, hasViews: boolean): Buffer | null
  /**
   * Resolves to the state checksum requested by the entry at `index`, once that is applied here.
   * Resolves to null if it is not reached or a later request superseded it. May fail with
   * `DATA_CORRUPTED`.
   */
  shardChecksum(group: number, index: number): Promise<string | null>
  /**
   * Rereads a tracked key. Returns:
   * - `true` if it is unchanged;
   * - `false` if the read would block and `blocking` is not set;
   * - a record with only the changed chunks, if the value was and still is chunked;
   * - null otherwise.
   */
  refreshRecord(group: number, tracked: NativeTrackedRecord, blocking: boolean): boolean | Buffer | null
}

/** A cursor over a point-in-time view of a shard, which keeps accepting writes. */
export declare class NativeShardCursor {
  /** The exclusive end of the shard's hash range. */
  readonly end: number
  /** The shard's total key count. */
  readonly keys: number
  /** The shard's change counter. */
  readonly changes: number
  /** Whether it yields only changes. A deleted key then has an empty value. */
  readonly isDelta: boolean
  /** Whether it yields only changes, and there are none. */
  readonly isUnchanged: boolean
  /**
   * Returns about `maxBytes` of records, or null at the end. A page may be empty if it spans
   * many expired keys.
   */
  next(maxBytes: number): Buffer | null
  /** Like the engine's `pendingHookEvents`, as of the cursor's view. Returns null once closed. */
  hookEvents(after: number, from: number, maxBytes: number): Buffer | null
  /**
   * Ends the cursor. Frees the view's memory and snapshot files without waiting for garbage
   * collection.
   */
  close(): void
}

/** A point-in-time snapshot of a shard, which keeps accepting writes. */
export declare class NativeShardState {
  /** Index of the last entry in the snapshot. */
  readonly index: number
  /** Returns the next piece, or null at the end. */
  next(): Buffer | null
}

/** A shard's keys and indexes at one point in time. It outlives the replica. */
export declare class NativeShardView {
  /** The approximate memory of its keys, most of which it shares with the replica. */
  readonly bytes: number
  /** Frees the view's memory and snapshot files without waiting for garbage collection. */
  close(): void
}

/**
 * A shard's state with no log or threads. The caller applies entries and transfers snapshots.
 * Buffers have the same layouts as those of the matching `NativeEngine` methods.
 */
export declare class NativeStandaloneShard {
  /** Creates an empty shard that owns a hash range; 0 and 0 for none. */
  constructor(keyspace: string, start: number, end: number)
  /** Writes an encoded key's hash and fingerprint to `result`. */
  hashKey(key: Uint8Array, result: Uint32Array): void
  /** Applies an entry and returns the encoded apply result. */
  apply(index: number, entry: Uint8Array): Buffer
  /** Returns the record of an encoded key, or null. */
  findRecord(key: Uint8Array): Buffer | null
  /** Rereads a tracked key and reports how it changed. */
  refreshRecord(tracked: NativeTrackedRecord): boolean | Buffer | null
  /** Returns the requested chunks of a key's chunked value. */
  findChunks(key: Uint8Array, numbers: Array<number>): Buffer
  /**
   * Returns the answer that the shard would give instead of accepting a command, encoded as in
   * the "entry applied" event, or null. Without a key, only key-independent checks run.
   */
  precheckCommand(node: number, incarnation: number, request: number, key?: Uint8Array | undefined | null): Buffer | null
  /** Whether a transaction's attempt with this stamp can still commit at `now`. */
  isAttemptOpen(node: number, incarnation: number, request: number, stamp: number, now: number): boolean
  /** Returns the reply stored for an idempotency key, or null. */
  findId(key: Uint8Array, name: Uint8Array): Buffer | null
  /** Returns a page of idempotency keys, as the engine's `listIds` does. */
  listIds(start: number, end: number, after: number, from: number): Buffer | null
  /** The sessions with idempotency keys of 0.4.0 that must be evicted before a handoff. */
  excessIdSessions(): Buffer
  /** Whether a transaction is changing a key. */
  mayBeLocked(key: Uint8Array): boolean
  /** Returns the intents and commit records, or null if there are none. */
  describeTransactions(): Buffer | null
  /** Measures the unacknowledged results and pending hook events that would move with a range. */
  handoffSize(start: number, end: number): NativeHandoffSize
  /** The latest entry timestamp, in Unix ms. */
  get time(): number
  /** Returns the shard's status. */
  info(): NativeShardStatus
  /** Reads records in key order, as `NativeEngine.listShard` does. */
  list(start: number, end: number, lower: Uint8Array, upper: Uint8Array, reverse: boolean, limit: number, now: number, index?: number | undefined | null): Buffer | null
  /** Reads keys of an outgoing range, or returns null if the transfer sends nothing from here. */
  copy(transfer: number, after: number, from: number, maxBytes: number): Buffer | null
  /** Lists keys in hash order, or returns null if the shard does not own `from`. */
  keys(from: number, limit: number, now: number): Buffer | null
  /** Opens a cursor, or returns null if the shard does not own `from`. */
  read(from: number, now: number): NativeShardCursor | null
  /** Marks this moment, and opens a cursor over the changes since an earlier mark. */
  readChanges(query: NativeChangeQuery): NativeShardCursor | null
  /** Collects the expiries and alarms due at `now`. */
  collectDue(now: number, notifyHook: boolean, keys: number, bytes: number): Buffer
  /** Reads the pending hook events of entries after index `after`. */
  pendingHookEvents(after: number, from: number, maxBytes: number, hasViews: boolean): Buffer
  /** Reads the change feed after index `after`. */
  changes(after: number, known: number, maxBytes: number, unwanted?: Uint32Array | undefined | null): Buffer
  /**
   * Reads about `maxBytes` of the records unexpired at `now`, from hash `from` onward, as change
   * feed items at a single log index. Returns null if the shard does not own `from`.
   */
  currentRecords(from: number, now: number, maxBytes: number): Buffer | null
  /** Like `currentRecords`, for the ordered keys in `lower..upper`, expired or not. */
  currentRecordsWithin(from: number, lower: Uint8Array, upper: Uint8Array, maxBytes: number): Buffer | null
  /** Counts keys or reads their versions, like the engine's `selectKeys`. */
  select(start: number, end: number, lower: Uint8Array, upper: Uint8Array, limit: number, countAt: number, index?: number | undefined | null): Buffer | null
  /** Takes a snapshot of the current state. */
  state(): NativeShardState
  /** Replaces the state with a complete snapshot taken at `index`. */
  restore(index: number, pieces: Array<Buffer>): void
  /** Returns the checksum of the current state. */
  checksum(): string
  /** Returns the checksum requested by the entry at `index`, or null. */
  checksumAt(index: number): string | null
}

/** A key's record as of its last refresh. */
export declare class NativeTrackedRecord {
  /** Creates an empty tracker for an encoded key. */
  constructor(key: Uint8Array)
  /** Returns the record, in the format of `findRecord`. */
  record(): Buffer | null
  /** Frees the native memory, which V8's garbage collector does not account for. */
  forget(): void
}

/**
 * Reduces a result of `changes` to ranges of ordered keys. `bounds` has the lower and the upper
 * bound of each in turn.
 */
export declare function filterChanges(changes: Uint8Array, bounds: Array<Buffer>): Buffer

/**
 * Returns the current lease tick. Every read calls this, so it avoids objects and returns a small
 * integer, which costs half as much as a double.
 */
export declare function leaseClock(): number

/** An RPC response and the identity of the node that sent it. */
export interface NativeAddressResponse {
  /** The node's id. */
  node: number
  /** The node's incarnation. */
  incarnation: number
  /** The node's cluster id, or 0 if it has not joined one. */
  cluster: number
  /** The node's advertised address. */
  address: string
  /** The response body. */
  body: Buffer
}

/** Asks for the changes to a hash range. */
export interface NativeChangeQuery {
  /** The first hash. */
  start: number
  /** The exclusive end, which is clipped to the shard's range. */
  end: number
  /** A unique name for this moment. */
  mark: number
  /** The mark after which changes are wanted, or 0 for all records. */
  since: number
  /** The marks that later queries may name. */
  kept: Array<number>
}

/** This node's view of a group. */
export interface NativeGroupStatus {
  /** This node's role in the group. */
  role: 'leader' | 'follower' | 'learner'
  /** The current term. */
  term: number
  /** The leader's node id, or 0 if unknown. */
  leader: number
  /** Whether the group is in joint consensus. */
  changing: boolean
  /** The voter sets, each of which must reach a quorum. */
  voterSets: Array<Array<number>>
  /** Index of the last entry of this node's log. */
  lastIndex: number
  /** Term of the last entry, or 0 if the log is empty. */
  lastTerm: number
  /** Whether the group's module is loaded on this node. */
  bound: boolean
  /** All voters and learners. */
  members: Array<NativeMemberStatus>
}

/** The size of a range's unacknowledged results and pending hook events. */
export interface NativeHandoffSize {
  /** The approximate size in bytes. */
  bytes: number
  /** The unacknowledged results, by sender. */
  senders: Array<NativeUnacknowledgedResults>
}

/** The node and cluster that a data directory belongs to. */
export interface NativeIdentity {
  /** The node's cluster id, or 0 if it has not joined one. */
  cluster: number
  /** Node id, 52 bits. */
  node: number
  /** How many times the data directory has been opened. */
  incarnation: number
  /** The name that the cluster was started with. */
  clusterName: string
}

/** Where to listen for other nodes. */
export interface NativeListenOptions {
  /** The local host and port. */
  listen: string
  /** The address that peers should dial, if it differs from `listen`. */
  advertise: string | null
  /** Null disables encryption. */
  tls: NativeTls | null
  /** The rights of each role in `tls`. */
  roles: Array<NativeRights>
}

/** A node id and its address. */
export interface NativeMember {
  /** The node's id. */
  node: number
  /** The node's advertised address. */
  address: string
}

/** A member of a group as its leader sees it. */
export interface NativeMemberStatus {
  /** The node's id. */
  node: number
  /** The node's advertised address. */
  address: string
  /** Whether the member is a voter. */
  voter: boolean
  /** The member's match index, or null if this node is not the leader. */
  matching: number | null
  /** Whether the member has nearly all of the leader's log. */
  caughtUp: boolean
}

/** Options for opening an engine. All are required; TypeScript fills in the defaults. */
export interface NativeOptions {
  /** Opens a client, which needs a null `directory` and may run in a worker thread. */
  isClient: boolean
  /** The directory for the log and snapshots, or null to persist nothing. */
  directory: string | null
  /** "fsync" acknowledges writes once they are on disk; "buffered" leaves flushing to the OS. */
  durability: string
  /** Peers with a different cluster name are rejected. */
  clusterName: string
  /** The memory budget of native shards, in bytes. */
  memoryBytes: number
  /** Milliseconds between a leader's heartbeats. */
  heartbeatIntervalMs: number
  /** Milliseconds without a heartbeat before a follower starts an election. */
  electionTimeoutMs: number
  /** Milliseconds within which deleted data leaves the directory's files. */
  eraseWithinMs: number
  /** The minimum severity of log events: "error", "warn", "info" or "debug". */
  logLevel: string
  /** The event queue size, in bytes, at which the engine applies backpressure. */
  eventQueueBytesMax: number
  /** The byte limit for one call of `onEvents`. A call always gets at least one whole event. */
  eventBatchBytesMax: number
}

/** The keyspaces of a role, by name. "*" means all. */
export interface NativeRights {
  /** The keyspaces that it may read, including those that it may write. */
  read: Array<string>
  /** The keyspaces that it may write. */
  write: Array<string>
}

/** The status of a native shard. */
export interface NativeShardStatus {
  /** The first owned hash. */
  start: number
  /** The exclusive end of the owned range. Equals `start` if nothing is owned. */
  end: number
  /** The shard's lifecycle state. */
  status: 'uninitialised' | 'serving' | 'copying' | 'handed over' | 'drained' | 'awaiting' | 'extending'
  /** The active transfer's number, or 0. */
  transfer: number
  /** The first hash of the range being transferred. */
  movingStart: number
  /** The exclusive end of the range being transferred. */
  movingEnd: number
  /** The other shard's group, or 0. Remains set after the whole range has moved there. */
  peer: number
  /** For an outgoing transfer, the value of `changes` when it began. */
  since: number
  /** The total number of key changes. */
  changes: number
  /** Index of the last applied entry. */
  applied: number
  /** The latest entry timestamp, in Unix ms. */
  time: number
  /** The number of keys in the owned range. */
  keys: number
  /** The total size of those keys, in the application's unit. */
  size: number
  /** The approximate bytes of all stored keys, evicted or not, including a range in transfer. */
  bytes: number
  /** The hash below which all keys are in the ordered index; 0 without an index. */
  indexedBelow: number
  /** The version of the definitions of the declared indexes; 0 if there never were any. */
  indexVersion: number
  /** For each declared index, its number and the hash below which it is complete. */
  declaredIndexes: [number, number][]
  /** The number of idempotency keys, without those in the format of 0.4.0. */
  ids: number
  /** Their approximate memory use. */
  idBytes: number
  /** The part of that which came from other shards. */
  receivedIdBytes: number
  /** The reading of the ID clock, in milliseconds; 0 until it is first used. */
  idClock: number
  /** Whether any ids are waiting for the ID clock to advance. */
  needsIdClock: boolean
}

/** Unfinished work on a large snapshot. */
export interface NativeSnapshotProgress {
  /** The snapshot's group. */
  group: number
  /** What is being done with it. */
  task: 'write' | 'send' | 'load'
  /** The node that it is sent to, or 0. */
  to: number
  /** The estimated share that is done, from 0 to 1. */
  done: number
}

/** Counters since the engine was opened, and current gauges. */
export interface NativeStatistics {
  /** Groups that are open. */
  groups: number
  /** Removed groups whose votes are still retained. */
  groupsLeftOver: number
  /** Open replicas that may have lost entries they acknowledged. */
  groupsInDoubt: number
  /** Open replicas still receiving or applying entries missed before this process started. */
  groupsCatchingUp: number
  /** Replicas that are catching up but have not heard from a leader for a long time. */
  groupsStranded: number
  /** Open replicas that are damaged and await repair. */
  groupsDamaged: number
  /** An upper bound on the staleness of any replica that had previously caught up. */
  lagSeconds: number
  /** Whether the disk has been slow recently. If so, other nodes lead where possible. */
  isDiskSlow: boolean
  /** Whether most peers have responded slowly recently. If so, other nodes lead where possible. */
  isNetworkSlow: boolean
  /** Commands accepted. */
  commands: number
  /** Entries proposed. */
  entriesProposed: number
  /** Entries with commands delivered to the host. */
  entriesApplied: number
  /** Commands refused after being accepted. */
  commandsRefused: number
  /** Snapshots written. */
  snapshots: number
  /** Commands accepted but not yet applied. */
  pendingCommands: number
  /** Bytes of pending commands. */
  pendingBytes: number
  /** Bytes of events queued for the host. */
  eventBytes: number
  /** Commit batches written by the journal. */
  journalRounds: number
  /** Disk syncs issued by the journal. */
  journalFlushes: number
  /** Bytes that the journal takes on disk. */
  journalDiskBytes: number
  /** Time taken to write and sync the last commit batch. */
  journalLastFlushNanoseconds: number
  /** Bytes of log entries cached in memory. */
  journalCachedBytes: number
  /** Approximate memory used by native shards, in bytes. */
  shardBytes: number
  /** Shards for which this node holds a read lease. */
  readLeasesHeld: number
  /** Running read leases on the shards that this node leads. */
  readLeasesGranted: number
  /** Acknowledgements that waited for a lease holder. */
  readLeaseWaits: number
  /** The total time that they waited. */
  readLeaseWaitSeconds: number
  /** Times that a holder was excluded for delaying writes. */
  readLeaseBackoffs: number
}

/** A group stored in the journal. */
export interface NativeStoredGroup {
  /** Group id. */
  group: number
  /** The bytes that the group was created with. */
  descriptor: Buffer
}

/** Certificates and key, as PEM. */
export interface NativeTls {
  /** The trusted certificate authorities. */
  ca: string
  /** Authorities that are trusted only for connections from clients. May be empty. */
  clientCa: string
  /** Like `clientCa`, for each role. */
  roleCas: Array<string>
  /** This node's certificate. */
  cert: string
  /** This node's private key. */
  key: string
  /** The name expected in every node's certificate. Defaults to the dialled host. */
  serverName: string | null
}

/** One node's unacknowledged results in a range. */
export interface NativeUnacknowledgedResults {
  /** The node's id. */
  node: number
  /** The node's incarnation. */
  incarnation: number
  /** The results are dropped once all requests below this number are acknowledged. */
  settled: number
  /** The shard's time at the last entry that mentioned the node, in Unix ms. */
  heardAt: number
  /** The approximate size in bytes. */
  bytes: number
}

/** Converts an encoded key to bytes that sort in key order. Returns null if it is not a key. */
export declare function orderedKey(key: Uint8Array): Buffer | null

/**
 * Derives certificates accepted by every node that shares one of these 32-byte seeds. Peers that
 * share only one of `clientSeeds`, or of a role's seeds, are accepted as clients.
 */
export declare function sharedTls(seeds: Uint8Array, clientSeeds: Uint8Array, roles: Array<Buffer>): NativeTls

/** Returns the package version that this binary was built for. */
export declare function version(): string
