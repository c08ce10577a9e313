//! Deterministic simulation of a cluster: real openraft, engine and journal code on a simulated
//! network, disk and clock.
//!
//! Each process has its own single-threaded runtime and clock. Processes run one after another for
//! one tick, the minimum message latency, so they cannot affect each other within a tick. All
//! randomness derives from the seed: the same seed gives the same run.
//!
//! This crate must not be published, and must not replace any part of the engine with a mock.

mod availability;
mod calls;
mod churned_shards;
mod clients;
mod clock;
mod data_loss;
mod endpoints;
mod facts;
mod groups;
mod host;
mod invariants;
mod lease_faults;
mod machine;
mod native;
mod nemesis;
mod network;
mod node;
mod peers;
mod phases;
mod plan;
mod process;
mod shard_churn;
mod simulation;
mod trace;

pub use plan::{Plan, Trap};
pub use raft_kv_engine::{PutGuard, ReadLeaseGuard, SharingGuard};
pub use simulation::{Outcome, Report, simulate};
