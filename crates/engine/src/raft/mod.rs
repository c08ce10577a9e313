//! The local replica of a group, and its openraft adapters.

pub(crate) mod election;
mod ids;
mod listener;
mod members;
mod replica;
mod replication;
pub(crate) mod requests;
mod runtime;
mod shard_replica;
mod shard_set;
pub(crate) mod snapshot;
mod state_machine;
pub(crate) mod storage;
mod types;
mod wire;

#[cfg(test)]
mod suite_tests;

pub(crate) use election::quiescence_state::NodeLiveness;
pub(crate) use election::transitions::log_campaign;
pub(crate) use ids::log_id_in;
pub(crate) use listener::ReplicaListener;
pub(crate) use replica::{Replica, ReplicaParts};
pub(crate) use replication::client::RaftClientFactory;
pub(crate) use shard_replica::ShardReplica;
pub(crate) use shard_set::{ShardSet, shard_files};
pub use snapshot::progress::{SnapshotProgress, SnapshotTask};
pub(crate) use snapshot::receiving::accept_snapshot;
pub(crate) use snapshot::scheduler::SnapshotScheduler;
pub use snapshot::scrubbing::Damaged;
pub(crate) use state_machine::Raft;
pub(crate) use state_machine::StateMachine;
pub(crate) use storage::log_store::{LogStore, durable, last_log_id};
pub(crate) use storage::member_record::{MemberRecord, Removal, is_older};
pub(crate) use types::{
    Applied, Callback, Commands, Entry, LogId, Membership, Payload, TypeConfig, Vote,
};
#[cfg(test)]
pub(crate) use types::{SnapshotMeta, StoredMembership};
pub(crate) use wire::{is_valid_request, is_vote_of};
