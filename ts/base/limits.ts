/** Limits that several files share. A limit with one user is declared in that file. */

// Keys and values

/** Bytes of an encoded key. */
export const KEY_BYTES_MAX = 64 * 1024 - 1;
/** Bytes of an encoded argument. */
export const ARGUMENT_BYTES_MAX = 16 * 1024 * 1024;
/** Nesting depth of objects in a value. */
export const VALUE_NESTING_MAX = 512;
/** Largest buffer of a codec writer. */
export const WRITER_BYTES_MAX = 1024 * 1024 * 1024;

// Requests

/** Pending requests from this node's callers. */
export const REQUESTS_IN_FLIGHT_MAX = 250_000;
/** Interval between checks for timed-out commands. */
export const TIME_LIMIT_CHECK_MS = 50;
/** Redirects from shard to shard that one attempt of a call follows. */
export const REDIRECTS_MAX = 8;

// JS runtime

/** Bytes of events drained from the engine at a time. */
export const DRAIN_BYTES_MAX = 1024 * 1024;
/** Size of a snapshot piece requested from a state machine. */
export const SNAPSHOT_PIECE_BYTES_MAX = 64 * 1024;
/** Length to which the message of a module's error is truncated for the caller. */
export const THROWN_MESSAGE_CHARACTERS_MAX = 4096;

// RPCs between nodes

/** Size at which a reply message accepts no more results. */
export const ANSWER_BYTES: number = 4 * 1024 * 1024;
/** Size of one query result. With the results batched before it, it must fit in one message. */
export const ANSWER_BYTES_MAX: number = 60 * 1024 * 1024;
/** Cached leaders of groups that have no local replica. */
export const LEADER_HINTS_MAX = 100_000;

// Shards

/**
 * Log size of one key's mutation with its results. It fits the largest argument and the value that
 * it replaces.
 */
export const MUTATION_BYTES_MAX: number = 2 * ARGUMENT_BYTES_MAX + 1024 * 1024;
/** Failed keys that a command on all keys names. The rest are only counted. */
export const BULK_FAILURES_MAX = 10;
/** Bytes of keys in one message of a range copy. A message holds 66 MiB. */
export const COPIED_BYTES_MAX: number = MUTATION_BYTES_MAX + 1024 * 1024;
/** A log entry of more bytes is replicated in fragments. */
export const UNFRAGMENTED_ENTRY_BYTES_MAX: number = 60 * 1024 * 1024;
/** Size from which a value may be stored in chunks. */
export const CHUNKED_VALUE_BYTES_MIN: number = 4 * 1024;
/** Entries from which a Map in a large value is stored as one chunk per entry. */
export const CHUNKED_MAP_ENTRIES_MIN = 64;
/** Size at which a leader adds no more keys to a log entry. */
export const ENTRY_BYTES_MAX: number = 256 * 1024;
/** Initial page size of a key scan, in keys. */
export const KEYS_PAGE = 1000;
/** Exclusive upper bound of key hashes, which have 27 bits. */
export const HASH_END = 2 ** 27;
/** Tombstones tracked by the sender of a range. Exceeding this aborts the transfer. */
export const TOMBSTONES_MAX = 100_000;
/** Bytes of backup entries that fit in a command. Larger ones go through the spool. */
export const PLACED_ENTRY_BYTES_MAX: number = ARGUMENT_BYTES_MAX - 1024;

// Names and options

/** Characters of a consensus group's name. */
export const GROUP_NAME_LENGTH_MAX = 200;
/** Characters of a module name: a group name with a prefix. */
export const MODULE_NAME_LENGTH_MAX: number = GROUP_NAME_LENGTH_MAX + 16;
/** Characters of a zone's name. */
export const ZONE_NAME_LENGTH_MAX = 128;
/** Characters of a node's address. */
export const ADDRESS_LENGTH_MAX = 300;
/** Longest duration accepted in an option: the limit of Node.js timers. */
export const OPTION_TIME_MAX_MS = 2 ** 31 - 1;

// Idempotency keys

/** Characters of a command's idempotency key. */
export const COMMAND_ID_LENGTH_MAX = 255;
/** How long a shard keeps it. The state crate's constant of this name enforces that. */
export const ID_RETENTION_MS: number = 10 * 60_000;

// Data modules and the fleet

/** Departed nodes that the fleet remembers, to ignore their late messages. */
export const DEPARTED_NODES = 1024;
/** Voters of a system group. */
export const SYSTEM_VOTERS_MAX = 5;
/** Voters that a group needs to survive the loss of any one. */
export const FAULT_TOLERANT_VOTERS = 3;
/** Longest wait for peers that are probably about to join or to bind a module. */
export const ARRIVAL_MS_MAX = 5_000;
/** Time that a node must be unreachable before it is reported to the fleet. */
export const UNREACHABLE_AFTER_MS = 3_000;

// Joining a cluster

/** Delay before a joining node contacts the seeds again. */
export const JOIN_RETRY_MS = 100;
/** Time allowed for bootstrapping a cluster once all seeds respond. */
export const BOOTSTRAP_MS = 5_000;
/** Milliseconds that a call waits for a new group's leader, or for this node's replica of a group. */
export const GROUP_WAIT_MS_MAX = 30_000;
/** Time for which an unresponsive node outside the fleet is still dialled. */
export const NON_MEMBER_DIAL_MS = 30_000;
/** Timeout for a node to report the status of its replicas. */
export const SURVEY_CALL_MS = 1_000;
/** Timeout of each RPC that asks a survivor which lost nodes it can reach. */
export const LOST_CALL_MS = 1_000;
/** Timeout for the fleet to readmit this node after a recovery. */
export const REJOIN_WAIT_MS = 30_000;
/** Shortest timeout for a quorum to confirm a group's leader. */
export const SURVEY_CONFIRM_MS_MIN = 500;

// Limits of administration, backups and the dashboard.

// Administration

/** Timeout for collecting a report or the latest metadata from another node. */
export const ADMIN_CALL_MS = 2_000;
/** Timeout for a leadership transfer, split or merge requested by an operator. */
export const ADMIN_WAIT_MS = 60_000;
/** Timeout for draining a node. */
export const ADMIN_DRAIN_MS = 600_000;
/** Poll interval for the completion of an admin operation. */
export const ADMIN_POLL_MS = 20;
/** Groups whose replicas `verify` compares concurrently. */
export const VERIFY_CONCURRENCY = 4;
/** Shards listed by `top`. */
export const TOP_SHARDS_MAX = 1_000;

// Backup and restore

/** Size of a backup piece, the unit of reading and restoring. A single entry may exceed it. */
export const BACKUP_PIECE_BYTES = 128 * 1024;
/**
 * Bytes of backup pieces per RPC, write or read. Each of those operations waits for an event-loop
 * turn, which is slow in a busy service.
 */
export const BACKUP_BATCH_BYTES = 1024 * 1024;
/**
 * Target duration of a batched backup RPC, excluding latency. On a slow link, other traffic queues
 * behind it.
 */
export const BACKUP_BATCH_MS = 100;
/** Timeout for opening a range for a backup, or fetching one piece. */
export const BACKUP_CALL_MS = 10_000;
/** A node frees the views of a snapshot that has been neither read nor renewed for this long. */
export const SNAPSHOT_IDLE_MS_MAX = 30_000;
/** The longest pause of cross-shard transactions, for a snapshot or a removal. */
export const SNAPSHOT_PAUSE_MS = 5_000;
/** The part of the pause that transactions get to finish. Recovery takes a little over a second. */
export const SNAPSHOT_DRAIN_MS = 3_000;
/** Time that a backup or restore waits for the shard that owns a hash. */
export const BACKUP_OWNER_WAIT_MS = 30_000;
/** Poll interval while a backup or restore waits for the owner of a hash. */
export const BACKUP_OWNER_POLL_MS = 50;

// The dashboard

/** Cells per keyspace in a load sample. With more shards, neighbours share a cell. */
export const DASHBOARD_CELLS_MAX = 64;
/** Cells of all keyspaces together in a load sample. */
export const DASHBOARD_CELLS_TOTAL_MAX = 1_024;
/** Keyspaces that the dashboard shows. */
export const DASHBOARD_KEYSPACES_MAX = 256;

// Limits of `watch` and `waitFor`.

// Watches

/** Initial size of a batch of changes or keys read for watches. */
export const FEED_BATCH_BYTES = 128 * 1024;
/** Approximate bytes of a shard's changes read before yielding to the event loop. */
export const FEED_TURN_BYTES: number = 8 * FEED_BATCH_BYTES;
/** Poll interval for a shard's changes, which covers lost notifications. */
export const FEED_WAIT_MS = 1_000;
/** Time that a watch waits for an unreadable shard. */
export const FEED_UNAVAILABLE_MS = 10_000;
/** The key ranges by which a leader filters one read of its change feed. */
export const FEED_RANGES_MAX = 32;

// Waits

/** Longest poll interval of `waitFor`. A leader remembers a waiter for this long. */
export const WAIT_INTERVAL_MS_MAX = 10_000;
/** The same for a background wait. Each poll keeps its group from quiescing for ten seconds. */
export const BACKGROUND_INTERVAL_MS = 300_000;
/** Takes the place of a hash in a subscription to all keys. */
export const ANY_HASH: number = HASH_END;

// Limits on how a leader runs commands and proposes entries.

/** Values up to this size stay decoded while their key waits for heap capacity. */
export const LIGHT_VALUE_BYTES_MAX = 1024;
/** Time that a read waits for the local disk when another node could serve it. */
export const DISK_WAIT_MS = 500;

// Limits of remote and queued reads.

/**
 * Weight per millisecond of a read's run time. Its weight is that or its result size, whichever is
 * greater.
 */
export const READ_WEIGHT_PER_MS: number = 40 * 1024;
/** Smallest weight of a read. */
export const READ_WEIGHT_MIN = 512;
/** Weight at which an RPC accepts no more reads. */
export const READ_WEIGHT_PER_CALL: number = 1024 * 1024;
/** Reads whose wait ends in one event-loop turn. Each goes on to retry. */
export const READS_RELEASED_PER_TURN = 1_000;

// Limits of comparing, scrubbing and rebuilding replicas.

/** Timeout for a command of a replica comparison. */
export const COMPARISON_COMMAND_MS = 5_000;

// Limits of splits and merges.

// Range transfers

/** Size of one chunk of a range transfer. */
export const TRANSFER_CHUNK_BYTES = 64 * 1024;
/** Replaces `TRANSFER_ARRIVAL_MS` when chunks must grow to outpace writes. */
export const TRANSFER_BUSY_ARRIVAL_MS = 1_000;
/** Entries in one chunk of a range transfer. */
export const TRANSFER_CHUNK_ENTRIES = 512;
/** Chunks that the receiving shard installs concurrently. */
export const TRANSFER_INSTALLS_AT_ONCE = 8;
/** Bytes being installed at which a transfer sends no further chunk. */
export const TRANSFER_INSTALLS_BYTES: number = 8 * 1024 * 1024;

// Workflows

/** Concurrent range transfers in the cluster. */
export const TRANSFERS_AT_ONCE = 8;
/** Retry delay for moving a shard between memory and disk. It is long because the obstacle may persist. */
export const MIGRATION_RETRY_MS: number = 10 * 60_000;

// Node ids

/** The lowest client id. Members' ids are below 2^52. Must match the transport crate. */
export const FIRST_CLIENT_NODE: number = 2 ** 53 - 2 ** 51;

/** Whether a node id belongs to a client rather than to a member. */
export function isClientNode(node: number): boolean {
  return node >= FIRST_CLIENT_NODE;
}

/** Distinct keys in one transaction. */
export const TRANSACTION_KEYS_MAX = 1_000;
/** Bytes of a transaction's arguments, and of its new values and results on each shard. */
export const TRANSACTION_BYTES_MAX: number = 4 * 1024 * 1024;

/** Entries in one page of an ordered listing. */
export const LIST_ENTRIES_MAX = 1_000;
/** The keys and answers that the shards send for such a page, unless its first entry is larger. */
export const LIST_BYTES_MAX: number = 16 * 1024 * 1024;
/**
 * An ordered key is at most nine times as long as its key, as for an array of small numbers. The
 * terms that precede it in a declared index are shorter than one more key.
 */
export const ORDERED_KEY_BYTES_MAX: number = 10 * KEY_BYTES_MAX;

/** Without a renewal, the signal of a lease aborts after this fraction of it, leaving time to stop. */
export const LEASE_SAFE_RATIO = 0.75;

/** The default time within which deleted data leaves a member's files. */
export const ERASE_WITHIN_MS: number = 24 * 60 * 60_000;
