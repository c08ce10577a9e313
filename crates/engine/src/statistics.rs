//! Counters of an engine.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

pub use raft_kv_journal::JournalStatistics;

/// Counters since the engine opened, and current gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EngineStatistics {
    /// Groups that are open.
    pub groups: u64,
    /// Deleted replicas whose member record is still stored.
    pub groups_left_over: u64,
    /// Open replicas that may have lost acknowledged entries.
    pub groups_in_doubt: u64,
    /// Open replicas still receiving or applying entries missed before this process started.
    pub groups_catching_up: u64,
    /// Catching-up replicas without recent leader contact.
    pub groups_stranded: u64,
    /// Open replicas with unrepaired damage.
    pub groups_damaged: u64,
    /// The highest apply lag among replicas that have finished catching up.
    pub lag: Duration,
    /// Whether the disk was recently slow enough to move leadership away.
    pub is_disk_slow: bool,
    /// Whether most peers were recently slow enough to move leadership away.
    pub is_network_slow: bool,
    /// Commands accepted.
    pub commands: u64,
    /// Entries proposed.
    pub entries_proposed: u64,
    /// Entries with commands or mutations that were applied.
    pub entries_applied: u64,
    /// Commands refused after being accepted.
    pub commands_refused: u64,
    /// Snapshots written.
    pub snapshots: u64,
    /// Commands accepted but not yet applied.
    pub pending_commands: u64,
    /// Size of the pending commands.
    pub pending_bytes: u64,
    /// Bytes of events that wait for the host.
    pub event_bytes: u64,
    /// Approximate memory used by the keys of native shards.
    pub shard_bytes: u64,
    /// Shards for which this node holds a read lease.
    pub read_leases_held: u64,
    /// Running read leases on the shards that this node leads.
    pub read_leases_granted: u64,
    /// Acknowledgements that waited for a lease holder.
    pub read_lease_waits: u64,
    /// The total time that they waited.
    pub read_lease_wait: Duration,
    /// Times that a holder was excluded for delaying writes.
    pub read_lease_backoffs: u64,
    /// The journal's counters.
    pub journal: JournalStatistics,
}

/// The counters that the engine keeps.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) commands: AtomicU64,
    pub(crate) entries_proposed: AtomicU64,
    pub(crate) entries_applied: AtomicU64,
    pub(crate) commands_refused: AtomicU64,
    pub(crate) snapshots: AtomicU64,
    pub(crate) pending_commands: AtomicU64,
    pub(crate) pending_bytes: AtomicU64,
    pub(crate) read_lease_waits: AtomicU64,
    pub(crate) read_lease_wait_micros: AtomicU64,
    pub(crate) read_lease_backoffs: AtomicU64,
}

impl Counters {
    /// Reads the counters. The caller fills in the remaining fields.
    pub(crate) fn read(&self) -> EngineStatistics {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        EngineStatistics {
            commands: read(&self.commands),
            entries_proposed: read(&self.entries_proposed),
            entries_applied: read(&self.entries_applied),
            commands_refused: read(&self.commands_refused),
            snapshots: read(&self.snapshots),
            pending_commands: read(&self.pending_commands),
            pending_bytes: read(&self.pending_bytes),
            read_lease_waits: read(&self.read_lease_waits),
            read_lease_wait: Duration::from_micros(read(&self.read_lease_wait_micros)),
            read_lease_backoffs: read(&self.read_lease_backoffs),
            ..EngineStatistics::default()
        }
    }
}
