// Generated from crates/addon/src (2b9cc36d0498ac87) by `npm run build`. Private.

/**
 * Which binding artifact the generated loader actually loaded: `'native'` for
 * a native addon, otherwise the `platformArchABI` of the WASI flavor. Every
 * flavor napi-rs can build is listed, because `NAPI_RS_NATIVE_LIBRARY_PATH`
 * can point the loader at a WASI artifact this package does not build itself.
 */
export declare const __napiBindingTarget: 'native' | 'wasm32-wasi' | 'wasm32-wasip1'

/** An open engine. It holds the process alive until `close` or `unref`. */
export declare class NativeEngine {
  /**
   * Opens an engine. `onEvents` may be called before the promise resolves. When `more` is true,
   * and after `hold`, the rest is pulled: call `drain` until it returns null.
   */
  static open(options: NativeOptions, onEvents: (events: Buffer | null, more: boolean) => void): Promise<NativeEngine>
  /** Closes the engine; what is queued can still be drained. Idempotent. */
  close(): Promise<void>
  /** Ends the engine as if the process had died, for tests. Idempotent. */
  kill(): Promise<void>
  /** Lets go of the closed engine and of `onEvents`. Only then can its memory be freed. */
  release(): void
  /** Holds the process alive while the engine is open; so it is after `open`. */
  ref(): void
  /** Lets the process end although the engine is open. */
  unref(): void
  /** Which node and cluster this is. */
  identity(): NativeIdentity
  /** Takes the first `byteLength` bytes of `records`, which are copied. */
  submit(records: Uint8Array, byteLength: number, acknowledged: number): void
  /**
   * Drops those of these requests that still wait for a group, and says which: none, once the
   * engine is closed.
   */
  withdraw(group: number, requests: Array<number>): Array<number>
  /**
   * Takes note that the oldest unheard event "commands refused" was handled. Once the engine is
   * closed there is nothing to note.
   */
  refusalHeard(): void
  /** The next events, or null, which ends the pulling. */
  drain(maxBytes: number): Buffer | null
  /** Keeps back further calls of `onEvents` until `drain` has returned null. */
  hold(): void
  /** Makes the route table of a keyspace, or replaces it. */
  setRoutes(keyspace: number, name: string, starts: Uint32Array, groups: Uint32Array): void
  /** Forgets a keyspace. */
  removeRoutes(keyspace: number): void
  /** The group that owns a hash, or null. */
  findGroup(keyspace: number, hash: number): number | null
  /** Answers the event "leader ready"; `time` is that of the last entry that was applied. */
  hostReady(group: number, term: number, time: number): void
  /** The group this node leads has a time that is not before this one, in milliseconds since 1970. */
  goOnFrom(group: number, time: number): void
  /** Takes the next piece of a snapshot; false asks to let the disk catch up. */
  snapshotPiece(group: number, number: number, piece: Uint8Array): boolean
  /** Completes a snapshot. */
  finishSnapshot(group: number, number: number): void
  /** Gives a snapshot up. */
  failSnapshot(group: number, number: number, reason: string): void
  /** Counters since the engine was opened. */
  statistics(): NativeStatistics
  /** The lease slots: Int32, to be read with `Atomics.load`. One buffer serves the process. */
  leases(): ArrayBuffer
  /**
   * The latest changes of a shard's keys behind an entry, about so many bytes, or null; `after` below 0: only
   * where to go on from. First stand a byte, 1 = some of that is gone, 2 = the last entry has more; the entry to go on behind, a double;
   * and first and end of the owned range, 4 bytes each. Then items: a byte, and the index of an entry, a
   * double. 0: a key has changed. Which change it was, a double; its hash; the key behind its length; and the value
   * before and after: a byte, 1 = it is there, and then its size, a double, and its bytes behind their
   * length. 1, 2: the shard gave a range away, or took one: number of the transfer, a double, and the
   * other group. All numbers are little-endian, and lengths and groups have 4 bytes. `known`: the last change that the
   * reader has of an entry that had more, or 0; below 0 it gets whole entries. Changes of values in pieces
   * whose keys have `unwanted` hashes come without their values.
   */
  changes(group: number, after: number, known: number, maxBytes: number, unwanted?: Uint32Array | undefined | null): Buffer | null
  /** Whether this node's member of a group has come level with a leader since it was opened, and is not far behind. */
  keepsUp(group: number): boolean
  /** Waits until a shard has applied an entry behind this one; false when none came for so many milliseconds. */
  changesCome(group: number, after: number, wait: number): Promise<boolean>
  /** The groups that the journal holds. */
  storedGroups(): Array<NativeStoredGroup>
  /** Creates a group of which this node is the only member, and resolves to its lease slot. */
  createGroup(group: number, descriptor: Uint8Array): Promise<number>
  /**
   * Creates a group with these members, of which this node is one, or opens the one that is
   * stored; resolves to its lease slot. `bound`: the host has its code.
   */
  createGroupWith(group: number, descriptor: Uint8Array, members: Array<NativeMember>, bound: boolean): Promise<number>
  /** Opens a stored group, whose log is then replayed, and resolves to its lease slot. */
  openGroup(group: number): Promise<number>
  /** Opens a stored group whose code is not there: it follows and stores, and does not apply. */
  openUnbound(group: number): Promise<number>
  /** The group's code is there: opens the group, anew if it is open without it. */
  bindGroup(group: number): Promise<number>
  /** Stops a group and keeps what it stored. */
  closeGroup(group: number): Promise<void>
  /** Has a group stop as by a fault of its own, for tests. */
  breakGroup(group: number): Promise<void>
  /** Stops a group and deletes what it stored. */
  removeGroup(group: number): Promise<void>
  /** Of the groups below a number only these exist: what others left here is forgotten. */
  forgetRemoved(below: number, existing: Array<number>): Promise<void>
  /** These groups, and no others, have the durability that the options do not say. */
  setOtherDurability(groups: Array<number>): Promise<void>
  /** Has a group elect another leader after so many milliseconds of silence; 0: as the options say. */
  setElectionTimeout(group: number, milliseconds: number): void
  /** How a group stands, as far as this node knows. */
  groupStatus(group: number): Promise<NativeGroupStatus>
  /** Adds a member that gets the log and does not vote. */
  addLearner(group: number, member: NativeMember): Promise<void>
  /** Waits until a member has caught up. */
  waitForMember(group: number, node: number): Promise<void>
  /** Makes these members the voters and those the learners; all others leave. */
  changeMembers(group: number, voters: Array<number>, learners: Array<number>): Promise<void>
  /**
   * Makes this node's member the only voter, and the others learners: a majority is lost.
   * Resolves to the index of that membership; the group is closed then.
   */
  recoverGroup(group: number, knownTerm: number, members: Array<NativeMember>): Promise<number>
  /** Term and index of the last entry that is stored of a group. */
  logEnd(group: number): Promise<[number, number] | null>
  /** Hands leadership to another voter; `abandons`: also to one without the code. */
  transferLeader(group: number, to: number, abandons?: boolean | undefined | null): Promise<void>
  /** Confirms that this node leads; the event "read ready" follows. */
  readIndex(group: number, number: number): Promise<void>
  /** Tells where a group lives that has no member here; no members: nowhere. */
  setMembersElsewhere(group: number, members: Array<NativeMember>): Promise<void>
  /** Answers the event "results wanted"; whether somebody still waits. */
  giveResults(ticket: number, results: Uint8Array): boolean
  /**
   * Gives the hash and the fingerprint of a key, and the group that owns it, or 0, as 4 little-endian bytes each;
   * false when there is no such keyspace.
   */
  keyHasher(): (keyspace: number, bytes: Uint8Array, keyLength: number) => boolean
  /**
   * Gives what `findRecord` does, and returns its length: 0 for null, -1 where it would have to wait for the disk, or for an
   * entry that is applied; a query does that for a moment. A value that is large, or in pieces, gets a buffer of its own.
   */
  recordFinder(isQuery: boolean): (group: number, bytes: Uint8Array, keyLength: number) => number | Buffer
  /** Gives `start`, `end`, `time`, `applied`, `keys` and `size` of what `shardStanding` does, as little-endian doubles; false for null. It needs no key. */
  reachFinder(): (group: number, bytes: Uint8Array, keyLength: number) => boolean
  /** Listens for other nodes, and resolves to the address at which they reach this one. */
  listen(options: NativeListenOptions): Promise<string>
  /** This node belongs to this cluster from now on. */
  setCluster(cluster: number): Promise<void>
  /** Where a node is reached. */
  setNodeAddress(node: number, address: string): void
  /** Ends the streams to a node that has left. */
  forgetNode(node: number): void
  /** The nodes that are known here, and have no stream with this one. */
  silentNodes(): Array<number>
  /** These nodes are lost for good, and refused from now on. */
  giveUpNodes(nodes: Array<number>): Promise<void>
  /** Makes no streams to the nodes `to` and takes none from the nodes `from`, for tests. */
  cutOff(to: Array<number>, from: Array<number>): void
  /** Calls a node's host. */
  callNode(node: number, body: Uint8Array, timeoutMs: number): Promise<Buffer>
  /** Calls the host of whatever node is at an address. */
  callAddress(address: string, body: Uint8Array, timeoutMs: number): Promise<NativeAddressAnswer>
  /** The address of each host, where a name stood for several when it was last dialled. */
  addressesBehind(address: string): Array<string>
  /** Answers the event "call". */
  answerCall(ticket: number, body: Uint8Array): void
  /** What would go along with the keys of a range. */
  luggage(group: number, start: number, end: number): NativeLuggage
  /**
   * The keys of a shard from a hash on that live at the time `now`, about so many bytes, as they are behind one
   * entry; null if the shard does not own that hash. First stand the index of the entry, a double, and the
   * hash to go on from, 4 bytes; then the keys, as `changes` gives such that were created.
   */
  presentKeys(group: number, from: number, now: number, maxBytes: number, waits: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Keys of a range that a shard moves away, for the step "install": those that changed after a
   * version, from a hash on, about so many bytes; null when the transfer sends nothing from here.
   * Before them stand, little-endian: how many there are and the hash to go on from, 0 after the last
   * one, as 4 bytes each, and the shard's number of changes, a double.
   */
  copyShard(group: number, transfer: number, after: number, from: number, maxBytes: number, waits: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Keys of a shard in the order of their hashes: those from a hash on, about `limit` of them and all
   * that have the hash of the last one; null if the shard does not own that hash. Before them stand, as
   * little-endian numbers of 4 bytes, the hash to go on from and how many there are; each has its hash
   * and its fingerprint as two more, and then itself, encoded. Those whose life has ended by the time
   * `now` are left out. There are fewer, or none, where much has to be read for them.
   */
  shardKeys(group: number, from: number, limit: number, now: number, waits: boolean): Buffer | null | Promise<Buffer | null>
  /**
   * Begins to read what a shard has, from a hash on, whose life has not ended by the time `now`; null if
   * the shard does not own that hash.
   */
  readShard(group: number, from: number, now: number): NativeShardReading | null
  /** What `next` of a reading of this group gives. */
  readOn(group: number, reading: NativeShardReading, maxBytes: number): Buffer | null | Promise<Buffer | null>
  /** What has turned out damaged at this node's replica of a group, and is not mended yet. Null once the engine is closed. */
  damaged(group: number): 'snapshot' | 'state' | null
  /** Reads the snapshot of that replica to its end. False: something is damaged. */
  scrub(group: number): Promise<boolean>
  /** The state of a shard, as it is now, or null. */
  shardState(group: number): NativeShardState | null
  /**
   * This node's replica of a shard is not its leader's. The leader's state can be put in its place from
   * the returned index on; null: there is no such shard.
   */
  beginRebuild(group: number): number | null
  /** Keeps a piece of a leader's state. The first one takes the place of all before. */
  addToRebuild(group: number, piece: Uint8Array, isFirst: boolean): Promise<void>
  /** Puts the state of these pieces in the place of this node's; false when it came too late. */
  rebuildShard(group: number, index: number): Promise<boolean>
  /** The leader's state is not waited for any more. Harmless once the engine is closed. */
  endRebuild(group: number): void
  /**
   * Looks at a key of a shard on this node. `true`: it has what it had. `false`: that would have to wait, unless it
   * `waits`. Of a value that was in pieces, and is: what `findRecord` gives, with those alone that are others; one that is
   * gone has the length 2^32 - 1. Else null.
   */
  lookAgain(group: number, seen: NativeSeenRecord, waits: boolean): boolean | Buffer | null
  /**
   * Answers the event "run". `outcome`: 0 = all commands have their outcome, 1 = none was run, 2 =
   * some may have had an effect. Whether somebody still waits.
   */
  ran(ticket: number, outcome: number, results: Uint8Array): boolean
  /**
   * Proposes an entry: the first `byteLength` bytes, which are copied. The event "taken" or "not
   * taken" follows, with this number.
   */
  propose(group: number, number: number, entry: Uint8Array, byteLength: number): void
  /**
   * What a shard has under an encoded key on this node, or null: its version, its size and the end of
   * its life, 8 bytes each, a little-endian double; the number of pieces that its value is in, 4 bytes,
   * 0 for one in one piece; of each piece its number, a double, and its length, 4 bytes; and then the
   * encoded value.
   */
  findRecord(group: number, key: Uint8Array): Buffer | null
  /**
   * The same of some keys, each of which stands behind its length, 4 little-endian bytes. So do the
   * records, of the first ones alone where they are much; the length 0 stands for null.
   */
  findRecords(group: number, keys: Uint8Array): Promise<Buffer>
  /** Resolves once `findRecord` is not likely to wait for the disk. */
  fetchRecord(group: number, key: Uint8Array): Promise<void>
  /** The time that commands of a group see which its leader runs now, in milliseconds since 1970, or 0. */
  groupTime(group: number): number
  /**
   * Pieces of the value that a shard has under an encoded key on this node, each behind its length, 4
   * little-endian bytes; 0: there is none with that number.
   */
  findPieces(group: number, key: Uint8Array, numbers: Array<number>): Buffer
  /** How a shard stands whose state the engine keeps, or null. */
  shardStanding(group: number): NativeShardStanding | null
  /**
   * What a shard would tell a command on an encoded key instead of taking it, as the event "taken" has an
   * answer, or null. Without a key: only what holds for any.
   */
  findAnswer(group: number, node: number, incarnation: number, request: number, key?: Uint8Array | undefined | null): Buffer | null
  /**
   * What a shard knows of the id of a command on an encoded key, by the number that stands for key and
   * id, or null: there is no such shard. As 8 bytes each, little-endian doubles, node and incarnation of
   * the session that is to have the command, how many others are to be forgotten, and theirs; then what
   * the command came to when it was first applied, if anything: the number of the outcome's kind as one
   * byte, and its bytes.
   */
  idStanding(group: number, key: Uint8Array, request: number): Buffer | null
  /**
   * Keys of a shard of which something is due by the time `now`, a bounded number of them: how many lives
   * have ended, 4 little-endian bytes; if nothing is due, when the next time comes, a double, 0 for never; the
   * length, 4 bytes, and the bytes of the sections of an entry that has those keys go; and then the keys of
   * which an alarm is due, each behind its hash and its fingerprint. `isTold`: the program's hook is to hear
   * of the ends. `keys`, and `bytes` of their values: so many are wanted, if that is more than usual.
   */
  endedKeys(group: number, now: number, isTold: boolean, keys: number, bytes: number): Promise<Buffer>
  /**
   * What the program's hook is to be told of commands that entries behind an index brought: from the one
   * at a position on, about so many bytes; null: there is no such shard. `docs/internals/state.md` has the layout.
   */
  untold(group: number, after: number, from: number, maxBytes: number, hasViews: boolean): Buffer | null
  /**
   * The checksum of a shard's state behind an entry that asks for it, once this node has come there;
   * null if it does not, or another was asked for since.
   */
  shardChecksum(group: number, index: number): Promise<string | null>
}

/** See the module. What it gives is laid out as by the functions of `NativeEngine` with these names. */
export declare class NativeKeptShard {
  /** The first state of a shard of a keyspace, which owns these hashes; 0 and 0 for none. */
  constructor(keyspace: string, start: number, end: number)
  /** Writes hash and fingerprint of an encoded key of the keyspace. */
  hashKey(key: Uint8Array, result: Uint32Array): void
  /** Applies the entry with this index, and returns what its writer is to hear. */
  apply(index: number, entry: Uint8Array): Buffer
  /** The record of an encoded key, or null. */
  findRecord(key: Uint8Array): Buffer | null
  /** What is new of a key. */
  lookAgain(seen: NativeSeenRecord): boolean | Buffer | null
  /** Pieces of the value under an encoded key. */
  findPieces(key: Uint8Array, numbers: Array<number>): Buffer
  /** What a command would be told instead of being taken, or null. */
  findAnswer(node: number, incarnation: number, request: number, key?: Uint8Array | undefined | null): Buffer | null
  /** What is known of the id of a command. `group` is that of the shard. */
  idStanding(group: number, key: Uint8Array, request: number): Buffer
  /** What would go along with the keys of a range. */
  luggage(start: number, end: number): NativeLuggage
  /** The time of the state, in milliseconds since 1970: the latest that an entry had. */
  get time(): number
  /** How the shard stands. */
  standing(): NativeShardStanding
  /** Keys of a range that moves away, or null when the transfer sends nothing from here. */
  copy(transfer: number, after: number, from: number, maxBytes: number): Buffer | null
  /** Keys in the order of their hashes, from a hash on; null if the shard does not own that. */
  keys(from: number, limit: number, now: number): Buffer | null
  /** Begins to read what the shard has, from a hash on; null if it does not own that. */
  read(from: number, now: number): NativeShardReading | null
  /** Keys whose life has ended by a time. */
  ended(now: number, isTold: boolean, keys: number, bytes: number): Buffer
  /** What the program's hook is to be told of commands that entries behind an index brought. */
  untold(after: number, from: number, maxBytes: number, hasViews: boolean): Buffer
  /** The latest changes behind an entry. */
  changes(after: number, known: number, maxBytes: number, unwanted?: Uint32Array | undefined | null): Buffer
  /** The keys that live at a time, from a hash on; null if the shard does not own that. */
  presentKeys(from: number, now: number, maxBytes: number): Buffer | null
  /** The state as it is now, in pieces. */
  state(): NativeShardState
  /** Takes over the state behind the entry with this index, from all its pieces. */
  restore(index: number, pieces: Array<Buffer>): void
  /** The checksum of the state as it is now. */
  checksum(): string
  /** The checksum of the state behind an entry that asks for it, or null. */
  checksumAt(index: number): string | null
}

/** See the module. */
export declare class NativeSeenRecord {
  /** Nothing yet of an encoded key. */
  constructor(key: Uint8Array)
  /** What `findRecord` would have given at the last look. */
  record(): Buffer | null
  /** Gives the memory back, of which V8 knows nothing. */
  forget(): void
}

/** What a shard had at one moment, while it goes on. */
export declare class NativeShardReading {
  /** The hash behind the last one that the shard owned. */
  readonly end: number
  /** How many keys it had in all. */
  readonly keys: number
  /**
   * The next keys, of about so many bytes; none among many whose life has ended, and null after the last
   * one. Each has, as 4 little-endian bytes
   * each, its hash, its fingerprint, and the lengths of key and value; its size and the end of its life,
   * a double each; and then key and value, encoded.
   */
  next(maxBytes: number): Buffer | null
}

/** The state of a shard at one moment, while it goes on. */
export declare class NativeShardState {
  /** Index of the last entry in it. */
  readonly index: number
  /** The next piece, or null after the last one. */
  next(): Buffer | null
}

/**
 * What lease slots count in, as of now. Reads ask for it one by one, so it takes and makes no
 * object: a small number costs half of what a fraction does.
 */
export declare function leaseClock(): number

/** What the node at an address answered, and who it is. */
export interface NativeAddressAnswer {
  /** The node. */
  node: number
  /** Its incarnation. */
  incarnation: number
  /** Its cluster; 0 = none yet. */
  cluster: number
  /** Where it says it is reached. */
  address: string
  /** What its host answered. */
  body: Buffer
}

/** How a group stands, as far as this node knows. */
export interface NativeGroupStatus {
  /** What this node is to the group. */
  role: 'leader' | 'follower' | 'learner'
  /** The term. */
  term: number
  /** The node that leads, or 0. */
  leader: number
  /** Its voters are being changed. */
  changing: boolean
  /** The sets of voters of which each must agree. */
  voterSets: Array<Array<number>>
  /** Index of the last entry of this node's log. */
  lastIndex: number
  /** Term of that entry; 0 where the log is empty. */
  lastTerm: number
  /** The group's code is there. */
  bound: boolean
  /** The members. */
  members: Array<NativeMemberStatus>
}

/** Which node and cluster a data directory belongs to. */
export interface NativeIdentity {
  /** Cluster id, below 2^53. */
  cluster: number
  /** Node id, below 2^52. */
  node: number
  /** How often the directory was opened. */
  incarnation: number
  /** The name that the cluster was started with. */
  clusterName: string
}

/** Where to listen for other nodes. */
export interface NativeListenOptions {
  /** Host and port of this machine. */
  listen: string
  /** Where others reach this node; null: there. */
  advertise: string | null
  /** Null: everything is sent openly. */
  tls: NativeTls | null
}

/** Results, and what a hook is to be told. */
export interface NativeLuggage {
  /** About how many bytes they take. */
  bytes: number
  /** The nodes that have results among them. */
  senders: Array<NativeUnsettled>
}

/** A node, and where it is reached. */
export interface NativeMember {
  /** Its id. */
  node: number
  /** Where it is reached. */
  address: string
}

/** A member of a group as its leader sees it. */
export interface NativeMemberStatus {
  /** Its id. */
  node: number
  /** Where it is reached. */
  address: string
  /** It votes. */
  voter: boolean
  /** Up to which index its log is known to be the leader's; only the leader knows. */
  matching: number | null
  /** That is nearly all of it. */
  caughtUp: boolean
}

/** How to open an engine. Defaults are the business of the TypeScript side: every field is given. */
export interface NativeOptions {
  /** Where the log and snapshots live; null keeps nothing. */
  directory: string | null
  /** "fsync" or "buffered". */
  durability: string
  /** Nodes of another cluster name are refused. */
  clusterName: string
  /** Bytes of memory that the shards may take whose state the engine keeps. */
  memoryBytes: number
  /** Milliseconds between a leader's signs of life. */
  heartbeatIntervalMs: number
  /** Milliseconds without a sign of life before a follower stands for election. */
  electionTimeoutMs: number
  /** The least severe lines of the log that come as events: "error", "warn", "info" or "debug". */
  logLevel: string
  /** Most bytes of events that wait for the host before the engine holds groups back. */
  eventQueueBytesMax: number
  /** Most bytes of events that one call of `onEvents` is given, but always one whole event. */
  eventBatchBytesMax: number
}

/** How a shard stands. */
export interface NativeShardStanding {
  /** The first owned hash. */
  start: number
  /** The hash behind the last owned one; that of the start where none is owned. */
  end: number
  /** What it is in. */
  status: 'uninitialised' | 'serving' | 'copying' | 'handed over' | 'drained' | 'awaiting' | 'extending'
  /** The number of the transfer that runs here, or 0. */
  transfer: number
  /** The first hash that moves. */
  movingStart: number
  /** The hash behind the last one that moves. */
  movingEnd: number
  /** The group of the other shard, also once everything has gone there; or 0. */
  peer: number
  /** How often keys had changed when the transfer began, if it moves keys away. */
  since: number
  /** How often keys have changed. */
  changes: number
  /** Index of the last entry that it has. */
  applied: number
  /** The latest time that an entry had, in milliseconds since 1970. */
  time: number
  /** Keys of the owned range. */
  keys: number
  /** The sum of their sizes, in the user's unit. */
  size: number
}

/** What an engine did since it was opened, and how much is under way. */
export interface NativeStatistics {
  /** Groups that are open. */
  groups: number
  /** Groups that left what their member here had promised. */
  groupsLeftOver: number
  /** Open groups whose member here may lack something that it acknowledged. */
  groupsInDoubt: number
  /** Open groups whose member here has yet to get, or to apply, what it missed before this process began. */
  groupsCatchingUp: number
  /** Those of them that no leader has sent anything for long. */
  groupsStranded: number
  /** Open groups whose member here is damaged, and not mended yet. */
  groupsDamaged: number
  /** How old the state is, at most, of the member that has fallen furthest behind since it was level. */
  lagSeconds: number
  /** Whether the disk has not kept up lately, so that others lead where they can. */
  isDiskSlow: boolean
  /** Whether most other nodes have answered slowly of late, with the same effect. */
  isNetworkSlow: boolean
  /** Commands taken. */
  commands: number
  /** Entries proposed. */
  entriesProposed: number
  /** Entries with commands given to the host. */
  entriesApplied: number
  /** Commands refused after they were taken. */
  commandsRefused: number
  /** Snapshots written. */
  snapshots: number
  /** Commands that were taken and are not yet applied. */
  pendingCommands: number
  /** Their bytes. */
  pendingBytes: number
  /** Bytes of events that wait for the host. */
  eventBytes: number
  /** Rounds that the journal wrote. */
  journalRounds: number
  /** Times that the disk was asked to make rounds durable. */
  journalFlushes: number
  /** Bytes that the journal takes on disk. */
  journalDiskBytes: number
  /** Nanoseconds that the last round took to be written and made durable. */
  journalLastFlushNanoseconds: number
  /** Bytes of entries that the journal keeps in memory. */
  journalCachedBytes: number
  /** About how many bytes of memory the shards take whose state the engine keeps. */
  shardBytes: number
}

/** A group that the journal holds. */
export interface NativeStoredGroup {
  /** Group id. */
  group: number
  /** The bytes that the group was created with. */
  descriptor: Buffer
}

/** Certificates and key, as PEM. */
export interface NativeTls {
  /** Who may sign the nodes' certificates. */
  ca: string
  /** This node's certificate. */
  cert: string
  /** Its key. */
  key: string
  /** The name that every node's certificate carries; null: the host that is dialled. */
  serverName: string | null
}

/** The results that one node has in a range. */
export interface NativeUnsettled {
  /** The node's id. */
  node: number
  /** In which opening of its directory it was. */
  incarnation: number
  /** They go once all its requests below this one are settled. */
  settled: number
  /** The shard's time when an entry last named it, in milliseconds since 1970. */
  heardAt: number
  /** About how many bytes they take. */
  bytes: number
}

/** Certificates by which nodes accept each other that share one of these seeds, of 32 bytes each. */
export declare function sharedTls(seeds: Uint8Array): NativeTls

/** The package's version that this binary was compiled for. */
export declare function version(): string
