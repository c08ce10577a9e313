//! Engine errors, classified by how the caller should react.

use std::io;

use raft_kv_journal::JournalError;
use raft_kv_state::Unreadable;

/// An engine operation's error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// The directory is in use.
    #[error("{0}")]
    DirectoryLocked(String),
    /// Stored data is damaged or missing.
    #[error("{0}")]
    DataCorrupted(String),
    /// The disk is full. Storage stays stopped until the engine is reopened.
    #[error("{0}")]
    StorageFull(String),
    /// Storage failed. It stays stopped until the engine is reopened.
    #[error("{0}")]
    StorageFailed(String),
    /// The directory belongs to another cluster.
    #[error("the directory belongs to cluster {stored:?}, not to {given:?}")]
    ClusterMismatch {
        /// The name found in the directory.
        stored: String,
        /// The configured name.
        given: String,
    },
    /// This node or its peer belongs to another cluster.
    #[error("{0}")]
    OtherCluster(String),
    /// This node or its peer was declared lost and is no longer in the cluster.
    #[error("{0}")]
    NodeLost(String),
    /// Another process runs with this node's data directory, or a copy of it.
    #[error("{0}")]
    Superseded(String),
    /// A client and a member do not accept each other's credentials.
    #[error("{0}")]
    CredentialsRefused(String),
    /// The releases of this node and its peer are too far apart.
    #[error("{0}")]
    MemberTooOld(String),
    /// The listen address is in use.
    #[error("{0}")]
    AddressInUse(String),
    /// A listening option is invalid, or the data directory has an unsupported format.
    #[error("{0}")]
    InvalidOption(String),
    /// The request definitely did not reach the other node.
    #[error("not sent: {0}")]
    NotSent(String),
    /// A capacity limit was reached; nothing was accepted.
    #[error("overloaded: {0}")]
    Overloaded(String),
    /// The engine, or the group, is closed.
    #[error("closed")]
    Closed,
    /// This node has no such group, or it is not open.
    #[error("this node has no open group {0}")]
    NoSuchGroup(u32),
    /// The snapshot was never requested, or was cancelled.
    #[error("group {group} has no snapshot {number} in progress")]
    NoSuchSnapshot {
        /// The group.
        group: u32,
        /// The snapshot number.
        number: u64,
    },
    /// The group is open already, or exists with another descriptor.
    #[error("group {0} already exists")]
    AlreadyAdded(u32),
    /// The group has no leader.
    #[error("group {0} has no leader")]
    NoLeader(u32),
    /// This node is not the leader.
    #[error("this node does not lead group {group}")]
    NotLeader {
        /// The group.
        group: u32,
        /// The leader, or 0 if unknown.
        leader: u64,
    },
    /// The operation timed out but may still complete.
    #[error("timed out: {0}")]
    TimedOut(String),
    /// A frame is malformed; none of its commands were accepted.
    #[error("malformed frame: {0}")]
    MalformedFrame(String),
    /// An argument or option is invalid.
    #[error("{0}")]
    InvalidArgument(String),
}

impl EngineError {
    /// The error for a required thread that the OS could not start.
    pub fn no_thread(error: &std::io::Error) -> Self {
        Self::StorageFailed(format!(
            "cannot start a thread: {error}; raise the limit of processes and threads"
        ))
    }

    /// The error's code in the public API.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            EngineError::DirectoryLocked(_) => "DATA_DIR_LOCKED",
            EngineError::DataCorrupted(_) => "DATA_CORRUPTED",
            EngineError::StorageFull(_) => "STORAGE_FULL",
            EngineError::StorageFailed(_) => "STORAGE_FAILED",
            EngineError::ClusterMismatch { .. } | EngineError::OtherCluster(_) => {
                "CLUSTER_MISMATCH"
            }
            EngineError::NodeLost(_) => "NODE_LOST",
            EngineError::Superseded(_) => "NODE_RUNS_ELSEWHERE",
            EngineError::CredentialsRefused(_) => "CREDENTIALS_REFUSED",
            EngineError::MemberTooOld(_) => "MEMBER_TOO_OLD",
            EngineError::AddressInUse(_) => "ADDRESS_IN_USE",
            EngineError::InvalidOption(_) => "INVALID_OPTION",
            EngineError::NotSent(_) => "NOT_SENT",
            EngineError::Overloaded(_) => "OVERLOADED",
            EngineError::Closed => "CLOSED",
            EngineError::NoSuchGroup(_) => "NO_SUCH_GROUP",
            EngineError::NoSuchSnapshot { .. } => "NO_SUCH_SNAPSHOT",
            EngineError::AlreadyAdded(_) => "ALREADY_ADDED",
            EngineError::NoLeader(_) => "NO_LEADER",
            EngineError::NotLeader { .. } => "NOT_LEADER",
            EngineError::TimedOut(_) => "TIMED_OUT",
            EngineError::MalformedFrame(_) => "MALFORMED_FRAME",
            EngineError::InvalidArgument(_) => "INVALID_ARGUMENT",
        }
    }
}

impl From<Unreadable> for EngineError {
    fn from(error: Unreadable) -> Self {
        damaged(error)
    }
}

impl From<JournalError> for EngineError {
    fn from(error: JournalError) -> Self {
        let text = error.to_string();
        match error {
            JournalError::Locked { .. } => EngineError::DirectoryLocked(text),
            JournalError::Corrupted { .. } => EngineError::DataCorrupted(text),
            JournalError::FormatVersion { .. } => EngineError::InvalidOption(text),
            JournalError::Full { .. } => EngineError::StorageFull(text),
            JournalError::Failed { .. } => EngineError::StorageFailed(text),
            JournalError::Superseded { .. } => EngineError::Superseded(text),
            JournalError::Closed => EngineError::Closed,
        }
    }
}

/// Wraps a journal error for openraft.
pub(crate) fn io_error(error: JournalError) -> io::Error {
    io::Error::other(error)
}

/// The error for stored data that cannot be decoded.
pub(crate) fn damaged(error: impl ToString) -> EngineError {
    EngineError::DataCorrupted(error.to_string())
}
