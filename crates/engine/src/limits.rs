//! Limits shared by several modules. Others are defined beside their only user.

use std::time::Duration;

/// Maximum in-flight entries per group. Further commands are batched in the meantime.
pub const ENTRIES_IN_FLIGHT_MAX: usize = 8;

/// Minimum interval between host wake-ups for entries without a local caller.
pub const UNAWAITED_WAKE_INTERVAL: Duration = Duration::from_millis(5);

/// Lease slots of the process: one for each open group of all engines.
pub const LEASE_SLOTS_MAX: usize = 64 * 1024;

/// A lease is shortened by its length divided by this, to allow for clock drift.
pub const LEASE_MARGIN_DIVISOR: u32 = 50;

/// Maximum length of a read lease, and so the time for which a dead holder can delay writes.
pub const READ_LEASE_LENGTH: Duration = Duration::from_millis(250);

/// Maximum concurrent snapshot writes per engine.
pub const SNAPSHOTS_AT_ONCE_MAX: usize = 8;

/// Initial backoff after a failed snapshot. Doubles with each failure.
pub const SNAPSHOT_BACKOFF_MIN: Duration = Duration::from_secs(1);

/// Maximum backoff after a failed snapshot.
pub const SNAPSHOT_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Default minimum log growth before a snapshot is due.
pub const SNAPSHOT_LOG_BYTES_MIN: u64 = 8 * 1024 * 1024;

/// Node-wide budget for log bytes not covered by snapshots. Above it, old and long logs are
/// snapshotted early, because replay on restart takes a second per 50 MB.
pub const REPLAY_BYTES_MAX: u64 = 32 * 1024 * 1024;
/// Bounds the write amplification of early snapshots: the log must grow by the snapshot's size
/// divided by this per full snapshot. A leader retains as much log for unresponsive followers.
pub const SNAPSHOT_LOG_DIVISOR: u64 = 4;

/// Keys may also use this much, up to half the limit. Logs trigger snapshots by then anyway.
pub const KEY_BUDGET_BYTES_MIN: u64 = 2 * REPLAY_BYTES_MAX;

/// Poll interval of write stalls and delayed acknowledgements.
pub const STALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Minimum change feed size per shard.
pub const FEED_BYTES_MIN: u64 = 256 * 1024;

/// Maximum bytes per log read.
pub const LOG_READ_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Event loop stall after which leadership is transferred. Reads retry for longer than this plus a
/// transfer, so remote callers see a delay instead of an error.
pub const HOST_STALL_MAX: Duration = Duration::from_millis(1_500);

/// Maximum concurrent disk reads for queries per engine.
pub const FETCHES_AT_ONCE_MAX: usize = 8;

/// Maximum concurrent scans of evicted keys per engine.
pub const PAGES_AT_ONCE_MAX: usize = 2;

/// Size of the blocking pool. Leaves threads for apply when all other uses are at their limits.
pub const BLOCKING_THREADS_MAX: usize =
    SNAPSHOTS_AT_ONCE_MAX + FETCHES_AT_ONCE_MAX + PAGES_AT_ONCE_MAX + 4;

/// Bits of a node id and of a cluster id: JavaScript's numbers hold them exactly.
pub const IDENTITY_BITS: u32 = 52;

/// Exclusive upper bound of all 64-bit numbers in frames.
pub const NUMBER_END: u64 = 1 << 53;

/// Election jitter is up to the election timeout divided by this.
pub const ELECTION_SPREAD_DIVISOR: u32 = 3;

/// Maximum in-flight catch-up bytes per peer: 0.2 s at 100 Mbit/s, and enough for 40 MB/s at a 50
/// ms round trip.
pub const CATCH_UP_WINDOW_BYTES: usize = 2 * 1024 * 1024;

/// Timeout for each step of a membership change or leadership transfer.
pub const MEMBERSHIP_WAIT: Duration = Duration::from_secs(10);

/// Maximum apply lag of an up-to-date replica. Callers would wait this long if it became leader.
pub const UP_TO_DATE_LAG_MAX: Duration = Duration::from_millis(250);

/// Apply lag at which a leader steps down and a follower starts delaying acknowledgements.
pub const LEADER_LAG_MAX: Duration = Duration::from_secs(1);

/// How long a transfer waits for the transferee's apply lag to clear.
pub const TRANSFEREE_READY_WAIT: Duration = Duration::from_millis(250);

/// Poll interval for progress that openraft does not signal.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

/// Base timeout of a Raft request.
pub const REQUEST_WAIT: Duration = Duration::from_secs(5);

/// Timeout of an engine RPC, which may have to wait for the remote host.
pub const CALL_WAIT: Duration = Duration::from_secs(15);

/// Maximum length of the host's list of existing groups.
pub const EXISTING_GROUPS_MAX: usize = 1024 * 1024;

/// Maximum queued log messages. Further ones are dropped.
pub const QUEUED_LOGS_MAX: usize = 1024;

/// The entry size that a write stall assumes for a step of building an ordered index.
pub(crate) const INDEX_STEP_BYTES: u64 = 64 * 1024;
