//! Many Raft groups on openraft, for a host that keeps their state.
//!
//! Commands come in as frames ([`Engine::submit`]), are collected per group into log entries, and
//! go back to the host as committed entries through one queue of events ([`Engine::drain`]), in
//! commit order per group. What the host may answer by itself it reads from lease slots.
//!
//! Promises:
//! - A frame is taken as a whole or not at all. Every command that was taken comes back, in an
//!   entry or as refused; when it is not known whether it was applied, that is said.
//! - Entries are given in the order of the log, each once per opening of its group, and only after
//!   the journal made them durable.
//! - A lease is given only while this node leads and the host has applied all that came before.
//! - The first failure of the storage ends all leases and refuses all commands, for good.
//!
//! May not: know anything of JavaScript, or of what commands mean.
//!
//! Its rooms, from the top down; each uses only those below it:
//! - `api`: what the host calls
//! - `incoming`: what other nodes ask
//! - `lifecycle`: a group from its first members to its end
//! - `node`: what all parts of an engine share
//! - `commands`: from the host to a log entry
//! - `groups`: the open groups, their heartbeats and their sleep
//! - `raft`: one member of a group, and the adapters by which openraft drives it
//! - `network`: the way to other nodes
//! - `host`: what crosses to the host
//! - `entries`: commands and log entries as bytes
//! - `shards`: shards whose state is kept here and not by the host
//! - `world`: the runtime, chance, and the time of day

mod api;
mod commands;
#[cfg(test)]
mod decoders_tests;
mod entries;
mod error;
mod groups;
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

pub use api::{Engine, ListenOptions, Ran, StoredGroup};
#[doc(hidden)]
pub use api::{InspectedEntry, Inspection};
pub use error::EngineError;
pub use host::{LEASE_FOREVER, LogLevel, StateMachineHost, lease_ticks};
pub use lifecycle::{GroupStatus, MemberStatus, Role};
pub use network::Answered;
pub use node::{Durability, EngineOptions, Existing, Location, NodeIdentity, Work};
pub use raft::Damaged;
pub use raft_kv_routing::KeyHash;
pub use raft_kv_state::{Origin, Outcome, OwnedRecords, Record, Snapshot};
pub use raft_kv_transport::TlsOptions;
pub use shards::{Feed, ShardStanding, Wanted, feed_page};
pub use statistics::{EngineStatistics, JournalStatistics};
#[doc(hidden)]
pub use world::{Traps, World};
