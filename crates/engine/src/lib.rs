//! A multi-Raft engine built on openraft.
//!
//! The *host* is the embedding runtime that executes commands. It submits them in frames
//! ([`Engine::submit`]), receives committed entries and results through one event queue
//! ([`Engine::drain`]), and checks lease slots to serve reads locally.
//!
//! Guarantees:
//! - A frame is accepted atomically. Every accepted command is applied or refused, and a refusal
//!   says whether the outcome is unknown.
//! - Entries are delivered in log order, once each time a group is opened, and only after they are
//!   durable.
//! - A lease is valid only while this node is the leader and the host has applied earlier terms.
//! - While a follower's read lease runs, no entry commits before that follower has marked its keys.
//! - The first storage failure permanently revokes all leases and refuses all commands.
//!
//! The engine knows nothing about JavaScript or the meaning of commands.
//!
//! Modules, from the top down; each uses only those below it:
//! - `api`: the methods that the host calls
//! - `incoming`: handlers for traffic from other nodes
//! - `health`: moving leadership off an unhealthy node, starting repairs, and erasing deleted data
//! - `lifecycle`: creating, opening, reconfiguring and closing groups
//! - `node`: node-wide state
//! - `commands`: admission, proposing and forwarding
//! - `groups`: open groups, heartbeats and quiescence
//! - `raft`: the local replica and its openraft adapters
//! - `network`: outbound traffic
//! - `host`: events, leases and logging
//! - `entries`: encoding of commands and log entries
//! - `shards`: native shards, whose state lives in the engine
//! - `world`: the runtime, randomness and clocks

mod api;
mod commands;
#[cfg(test)]
mod decoders_tests;
mod entries;
mod error;
mod groups;
mod health;
mod host;
mod incoming;
mod lifecycle;
mod limits;
pub mod network;
mod node;
mod raft;
mod shards;
mod statistics;
mod world;

pub use api::{Engine, ListenOptions, RunOutcome, StoredGroup};
#[doc(hidden)]
pub use api::{InspectedEntry, Inspection};
pub use error::EngineError;
pub use host::{LEASE_FOREVER, LogLevel, StateMachineHost, lease_ticks};
pub use incoming::RoleRights;
pub use lifecycle::{GroupStatus, MemberStatus, Role};
pub use network::CallResponse;
pub use node::{Durability, EngineOptions, ExistingGroups, Location, NodeIdentity, Work};
pub use raft::{Damaged, SnapshotProgress, SnapshotTask};
pub use raft_kv_routing::KeyHash;
pub use raft_kv_state::{Origin, Outcome, OwnedRecords, Record, Snapshot};
pub use raft_kv_transport::{TlsOptions, is_client};
pub use shards::{
    Feed, FeedQuery, LeaseObstacle, NativeShardInfo, ReadLeaseMemory, feed_page, feed_page_within,
    filter_changes,
};
pub use statistics::{EngineStatistics, JournalStatistics};
#[doc(hidden)]
pub use world::{InjectedBugs, PutGuard, ReadLeaseGuard, SharingGuard, World};
