//! Integration tests that drive the engine as a host does. They share one binary because compiling
//! them separately takes minutes.

mod apply_lag;
mod commands;
mod deferral;
mod groups;
mod hostile;
mod leases;
mod listening;
mod membership;
mod order;
mod power_loss;
mod quiescence;
mod read_leases;
mod recovery;
mod removal;
mod replication;
mod shared_groups;
mod snapshots;
mod storage;
mod support;
