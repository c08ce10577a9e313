//! JavaScript representations of engine options, identity and statistics.

use std::path::PathBuf;

use napi::bindgen_prelude::{Buffer, Either, Null};
use napi_derive::napi;
use raft_kv_engine::{Durability, EngineOptions, EngineStatistics, Location, LogLevel};

use crate::{
    arguments::{integer, integer_between},
    errors::{Result, invalid},
    limits::{EVENTS_BYTES_MAX, EVENTS_BYTES_MIN, INTEGER_MAX},
};

/// Options for opening an engine. All are required; TypeScript fills in the defaults.
#[napi(object, object_to_js = false)]
pub struct NativeOptions {
    /// Opens a client, which needs a null `directory` and may run in a worker thread.
    pub is_client: bool,
    /// The directory for the log and snapshots, or null to persist nothing.
    pub directory: Either<String, Null>,
    /// "fsync" acknowledges writes once they are on disk; "buffered" leaves flushing to the OS.
    pub durability: String,
    /// Peers with a different cluster name are rejected.
    pub cluster_name: String,
    /// The memory budget of native shards, in bytes.
    pub memory_bytes: f64,
    /// Milliseconds between a leader's heartbeats.
    pub heartbeat_interval_ms: f64,
    /// Milliseconds without a heartbeat before a follower starts an election.
    pub election_timeout_ms: f64,
    /// Milliseconds within which deleted data leaves the directory's files.
    pub erase_within_ms: f64,
    /// The minimum severity of log events: "error", "warn", "info" or "debug".
    pub log_level: String,
    /// The event queue size, in bytes, at which the engine applies backpressure.
    pub event_queue_bytes_max: f64,
    /// The byte limit for one call of `onEvents`. A call always gets at least one whole event.
    pub event_batch_bytes_max: f64,
}

impl NativeOptions {
    /// Validates the options and converts them to the engine's type.
    pub fn engine_options(&self) -> Result<EngineOptions> {
        let durability = match self.durability.as_str() {
            "fsync" => Durability::Fsync,
            "buffered" => Durability::Buffered,
            other => {
                return Err(invalid(format!(
                    "durability must be \"fsync\" or \"buffered\", not {other:?}"
                )));
            }
        };
        let milliseconds = |name, value| integer_between(name, value, 1, u64::from(u32::MAX));
        let location = match &self.directory {
            Either::B(Null) => Location::Memory,
            Either::A(_) if self.is_client => return Err(invalid("a client has no directory")),
            Either::A(path) if path.is_empty() => {
                return Err(invalid("directory must not be empty"));
            }
            Either::A(path) => Location::Directory(PathBuf::from(path)),
        };
        let queue = self.event_queue_bytes_max;
        let log_level = self.log_level.parse::<LogLevel>().map_err(invalid)?;
        Ok(EngineOptions {
            is_client: self.is_client,
            durability,
            memory_bytes: integer("memoryBytes", self.memory_bytes, INTEGER_MAX)?,
            log_level: Some(log_level),
            heartbeat_interval_ms: milliseconds("heartbeatIntervalMs", self.heartbeat_interval_ms)?,
            election_timeout_ms: milliseconds("electionTimeoutMs", self.election_timeout_ms)?,
            erase_within_ms: integer_between(
                "eraseWithinMs",
                self.erase_within_ms,
                1,
                INTEGER_MAX,
            )?,
            event_queue_bytes_max: integer_between(
                "eventQueueBytesMax",
                queue,
                EVENTS_BYTES_MIN,
                INTEGER_MAX,
            )? as usize,
            ..EngineOptions::new(location, &self.cluster_name)
        })
    }

    /// Returns the validated event batch size, in bytes.
    pub fn batch_bytes_max(&self) -> Result<usize> {
        let value = self.event_batch_bytes_max;
        integer_between(
            "eventBatchBytesMax",
            value,
            EVENTS_BYTES_MIN,
            EVENTS_BYTES_MAX,
        )
        .map(|bytes| bytes as usize)
    }
}

/// The node and cluster that a data directory belongs to.
#[napi(object, object_from_js = false)]
pub struct NativeIdentity {
    /// The node's cluster id, or 0 if it has not joined one.
    pub cluster: f64,
    /// Node id, 52 bits.
    pub node: f64,
    /// How many times the data directory has been opened.
    pub incarnation: u32,
    /// The name that the cluster was started with.
    pub cluster_name: String,
}

/// A group stored in the journal.
#[napi(object, object_from_js = false)]
pub struct NativeStoredGroup {
    /// Group id.
    pub group: u32,
    /// The bytes that the group was created with.
    pub descriptor: Buffer,
}

/// Counters since the engine was opened, and current gauges.
#[napi(object, object_from_js = false)]
pub struct NativeStatistics {
    /// Groups that are open.
    pub groups: f64,
    /// Removed groups whose votes are still retained.
    pub groups_left_over: f64,
    /// Open replicas that may have lost entries they acknowledged.
    pub groups_in_doubt: f64,
    /// Open replicas still receiving or applying entries missed before this process started.
    pub groups_catching_up: f64,
    /// Replicas that are catching up but have not heard from a leader for a long time.
    pub groups_stranded: f64,
    /// Open replicas that are damaged and await repair.
    pub groups_damaged: f64,
    /// An upper bound on the staleness of any replica that had previously caught up.
    pub lag_seconds: f64,
    /// Whether the disk has been slow recently. If so, other nodes lead where possible.
    pub is_disk_slow: bool,
    /// Whether most peers have responded slowly recently. If so, other nodes lead where possible.
    pub is_network_slow: bool,
    /// Commands accepted.
    pub commands: f64,
    /// Entries proposed.
    pub entries_proposed: f64,
    /// Entries with commands delivered to the host.
    pub entries_applied: f64,
    /// Commands refused after being accepted.
    pub commands_refused: f64,
    /// Snapshots written.
    pub snapshots: f64,
    /// Commands accepted but not yet applied.
    pub pending_commands: f64,
    /// Bytes of pending commands.
    pub pending_bytes: f64,
    /// Bytes of events queued for the host.
    pub event_bytes: f64,
    /// Commit batches written by the journal.
    pub journal_rounds: f64,
    /// Disk syncs issued by the journal.
    pub journal_flushes: f64,
    /// Bytes that the journal takes on disk.
    pub journal_disk_bytes: f64,
    /// Time taken to write and sync the last commit batch.
    pub journal_last_flush_nanoseconds: f64,
    /// Bytes of log entries cached in memory.
    pub journal_cached_bytes: f64,
    /// Approximate memory used by native shards, in bytes.
    pub shard_bytes: f64,
    /// Shards for which this node holds a read lease.
    pub read_leases_held: f64,
    /// Running read leases on the shards that this node leads.
    pub read_leases_granted: f64,
    /// Acknowledgements that waited for a lease holder.
    pub read_lease_waits: f64,
    /// The total time that they waited.
    pub read_lease_wait_seconds: f64,
    /// Times that a holder was excluded for delaying writes.
    pub read_lease_backoffs: f64,
}

impl From<EngineStatistics> for NativeStatistics {
    fn from(statistics: EngineStatistics) -> Self {
        let journal = statistics.journal;
        Self {
            groups: statistics.groups as f64,
            groups_left_over: statistics.groups_left_over as f64,
            groups_in_doubt: statistics.groups_in_doubt as f64,
            groups_catching_up: statistics.groups_catching_up as f64,
            groups_stranded: statistics.groups_stranded as f64,
            groups_damaged: statistics.groups_damaged as f64,
            lag_seconds: statistics.lag.as_secs_f64(),
            is_disk_slow: statistics.is_disk_slow,
            is_network_slow: statistics.is_network_slow,
            commands: statistics.commands as f64,
            entries_proposed: statistics.entries_proposed as f64,
            entries_applied: statistics.entries_applied as f64,
            commands_refused: statistics.commands_refused as f64,
            snapshots: statistics.snapshots as f64,
            pending_commands: statistics.pending_commands as f64,
            pending_bytes: statistics.pending_bytes as f64,
            event_bytes: statistics.event_bytes as f64,
            journal_rounds: journal.rounds as f64,
            journal_flushes: journal.flushes as f64,
            journal_disk_bytes: (journal.disk_bytes + journal.snapshot_bytes) as f64,
            journal_last_flush_nanoseconds: journal.last_flush_nanoseconds as f64,
            journal_cached_bytes: journal.cached_bytes as f64,
            shard_bytes: statistics.shard_bytes as f64,
            read_leases_held: statistics.read_leases_held as f64,
            read_leases_granted: statistics.read_leases_granted as f64,
            read_lease_waits: statistics.read_lease_waits as f64,
            read_lease_wait_seconds: statistics.read_lease_wait.as_secs_f64(),
            read_lease_backoffs: statistics.read_lease_backoffs as f64,
        }
    }
}
