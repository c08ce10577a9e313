/**
 * Layouts of the data exchanged with Rust, as offsets in 32-bit words; see
 * docs/internals/boundary.md. They must match the engine's `frames.rs`, which a test verifies.
 */

/** Words of a command record's header. */
export const RECORD = {
  length: 0,
  route: 1,
  request: 2,
  hash: 3,
  fingerprint: 4,
  key: 5,
  headerBytes: 24,
} as const;

/** Bit 31 of a record's route: the low 31 bits are a group, not a keyspace. */
export const ROUTE_GROUP = 0x8000_0000;
/** Low bits of a record's key word: the length of the key in bytes. */
export const KEY_LENGTH_MASK = 0x00ff_ffff;
/** Flag in a record's key word: this command was sent before. */
export const FLAG_RETRY = 1 << 24;
/** Flag in a record's key word: each replica's host handles this command, not its state machine. */
export const FLAG_HOST = 1 << 25;
/** Flag in a record's key word: the record's last word is its stamp for the eviction fence. */
export const FLAG_STAMP = 1 << 26;

/** Flag in a record's key word: the argument is followed by a put's trailer, before any stamp. */
export const FLAG_PUT = 1 << 27;

/** Words of a put's trailer, the conditional bit of its first word, and the answer `true`. */
export const PUT = {
  offset: 0,
  length: 1,
  ttl: 2,
  trailerBytes: 16,
  ifAbsent: 0x8000_0000,
  accepted: 0x7f,
} as const;

/** Words of an entry's header. */
export const ENTRY = { version: 0, batches: 1, now: 2, seed: 4, headerBytes: 24 } as const;
/** Words of a batch's header. */
export const BATCH = {
  length: 0,
  node: 1,
  incarnation: 3,
  number: 4,
  acknowledged: 6,
  records: 8,
  headerBytes: 36,
} as const;

/** Words of an event's header. The payload starts at `rest`. */
export const EVENT = { length: 0, type: 1, group: 2, rest: 3 } as const;

/** Types of events. */
export const EVENT_TYPE = {
  entry: 1,
  leaderChanged: 2,
  leaderReady: 3,
  beginSnapshot: 4,
  installSnapshot: 5,
  snapshotChunk: 6,
  snapshotInstalled: 7,
  commandsRefused: 8,
  storageFailed: 9,
  logLine: 10,
  snapshotMayContinue: 11,
  readReady: 12,
  memberWanted: 13,
  memberRemoved: 14,
  resultsWanted: 15,
  results: 16,
  call: 17,
  peerChanged: 18,
  streamRefused: 19,
  entrySkipped: 20,
  snapshotsFail: 21,
  groupStopped: 22,
  run: 23,
  entryApplied: 24,
  entryFailed: 25,
  stateLost: 26,
  bound: 27,
  putsApplied: 28,
  putAnswers: 29,
  roundDue: 30,
  shardAdded: 31,
  shardRemoved: 32,
} as const;

/** Words of a "run" event's payload. */
export const RUN = { ticket: 0, follows: 2, results: 4, length: 5, entry: 6 } as const;

/** Words of a "puts applied" event's payload. */
export const PUTS_APPLIED = { index: 0, bytes: 2, local: 3, keys: 4 } as const;

/** Outcomes that the host reports for a "run" event. */
export const RUN_OUTCOME = { done: 0, notRun: 1, unknown: 2 } as const;

/** States of the event "peer changed". */
export const PEER_STATE = { up: 1, down: 2, restarted: 3 } as const;

/** Reasons of the event "commands refused". */
export const COMMAND_REFUSAL = {
  notLeader: 1,
  unknownGroup: 2,
  storageFailed: 3,
  closed: 5,
  denied: 6,
} as const;

/** Kinds of the events "storage failed" and "snapshots fail". */
export const STORAGE_FAILURE = { full: 1, failed: 2, corrupted: 3, runsElsewhere: 4 } as const;

/** Levels of the event "log line". */
export const ENGINE_LOG_LEVEL = { error: 1, warn: 2, info: 3, debug: 4 } as const;

/** Reasons of the event "stream refused". */
export const STREAM_REFUSAL = {
  otherName: 1,
  otherCluster: 2,
  /** An older process of a node, or a copy of one. */
  otherProcess: 3,
  protocol: 4,
  /** A missing or rejected certificate. */
  tls: 5,
  other: 6,
  /** A node marked as permanently lost. */
  lost: 7,
} as const;

/** A lease slot's value for "no time limit". */
export const LEASE_FOREVER = 0x7fff_ffff;
/** Length of a lease tick in milliseconds. */
export const LEASE_TICK_MS = 32;
