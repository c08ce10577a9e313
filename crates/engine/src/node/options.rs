//! Engine options and the openraft configuration derived from them.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy, StepDownPolicy};

use crate::error::EngineError;
use crate::host::LogLevel;
use crate::limits::SNAPSHOT_LOG_BYTES_MIN;
use crate::world::World;

pub use raft_kv_journal::{Durability, Location};

/// Default limit on the bytes of accepted but unapplied commands.
const PENDING_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Default limit on the number of accepted but unapplied commands.
const PENDING_COMMANDS_MAX: usize = 1024 * 1024;

/// Default event queue size at which apply blocks.
const EVENT_QUEUE_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Entries retained before a snapshot, for followers that lag slightly.
const ENTRIES_KEPT_BELOW_SNAPSHOT: u64 = 16;

/// Longest cluster name, in bytes.
const CLUSTER_NAME_BYTES_MAX: usize = 255;

/// openraft's timeout for sending a whole snapshot.
const SNAPSHOT_SEND_WAIT: Duration = Duration::from_secs(3600);

/// Default inactivity after which a group quiesces.
const QUIESCE_AFTER: Duration = Duration::from_secs(10);

/// Default latency below which a commit is prompt. Slower ones are bound by disks or the network, so
/// deferring a follower would save little, and expose them to the variance of the others.
const PROMPT_COMMIT: Duration = Duration::from_millis(2);

/// Default time within which deleted data leaves the files.
const ERASE_WITHIN: Duration = Duration::from_hours(24);

/// Options for opening an engine.
#[derive(Clone, Debug)]
pub struct EngineOptions {
    /// Gives a new node a client's id. A client dials members but cannot become one.
    pub is_client: bool,
    /// Where data is stored.
    pub location: Location,
    /// Where ephemeral groups store their logs and snapshots.
    pub ephemeral: Location,
    /// When a command counts as durable.
    pub durability: Durability,
    /// The cluster's name; a directory of another cluster is refused.
    pub cluster_name: String,
    /// Interval between heartbeats.
    pub heartbeat_interval_ms: u64,
    /// The lease duration, and therefore the minimum failover time.
    pub election_timeout_ms: u64,
    /// Inactivity after which a group quiesces.
    pub quiesce_after_ms: u64,
    /// While a shard commits faster than this, followers beyond its quorum get their entries in
    /// batches, up to ten times this much later.
    pub prompt_commit_ms: u64,
    /// Event queue size at which apply blocks.
    pub event_queue_bytes_max: usize,
    /// Pending command bytes above which frames are rejected.
    pub pending_bytes_max: usize,
    /// Pending commands above which frames are rejected.
    pub pending_commands_max: usize,
    /// Memory limit for native shards.
    pub memory_bytes: u64,
    /// Bytes by which a group's log may grow before a snapshot is due.
    pub snapshot_log_bytes_min: u64,
    /// The time within which deleted data leaves the files of a directory.
    pub erase_within_ms: u64,
    /// Minimum severity of log events sent to the host; `None` disables them.
    pub log_level: Option<LogLevel>,
    /// The source of the runtime, randomness and clocks.
    #[doc(hidden)]
    pub world: World,
}

impl EngineOptions {
    /// Default options for an engine at `location`.
    #[must_use]
    pub fn new(location: Location, cluster_name: &str) -> EngineOptions {
        EngineOptions {
            is_client: false,
            location,
            ephemeral: Location::Memory,
            durability: Durability::Fsync,
            cluster_name: cluster_name.into(),
            heartbeat_interval_ms: 300,
            election_timeout_ms: 1500,
            quiesce_after_ms: QUIESCE_AFTER.as_millis() as u64,
            prompt_commit_ms: PROMPT_COMMIT.as_millis() as u64,
            event_queue_bytes_max: EVENT_QUEUE_BYTES_MAX,
            pending_bytes_max: PENDING_BYTES_MAX,
            pending_commands_max: PENDING_COMMANDS_MAX,
            memory_bytes: u64::MAX,
            snapshot_log_bytes_min: SNAPSHOT_LOG_BYTES_MIN,
            erase_within_ms: ERASE_WITHIN.as_millis() as u64,
            log_level: None,
            world: World::default(),
        }
    }

    /// Builds openraft's configuration. Its ticks are disabled in favour of the node-wide timer.
    pub(crate) fn raft_config(&self) -> Result<Config, EngineError> {
        if self.cluster_name.is_empty() || self.cluster_name.len() > CLUSTER_NAME_BYTES_MAX {
            return Err(EngineError::InvalidArgument(format!(
                "the cluster name must be 1 to {CLUSTER_NAME_BYTES_MAX} bytes long"
            )));
        }
        let config = Config {
            cluster_name: self.cluster_name.clone(),
            heartbeat_interval: self.heartbeat_interval_ms,
            election_timeout_min: self.election_timeout_ms.saturating_sub(1),
            election_timeout_max: self.election_timeout_ms,
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: ENTRIES_KEPT_BELOW_SNAPSHOT,
            enable_tick: false,
            enable_elect: false,
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            // A re-added member restarts with an empty log, possibly before its leader notices. A
            // wiped directory is different: it gets a new node id.
            allow_log_reversion: Some(true),
            removed_leader_step_down: if self.world.injected_bugs().removes_leader {
                StepDownPolicy::After(150)
            } else {
                StepDownPolicy::Never
            },
            install_snapshot_timeout: SNAPSHOT_SEND_WAIT.as_millis() as u64,
            // openraft stops responding while this channel is full. `Backlog` enforces the real
            // limit.
            state_machine_channel_size: Some(1 << 28),
            ..Config::default()
        };
        config
            .validate()
            .map_err(|error| EngineError::InvalidArgument(error.to_string()))
    }
}
