//! Log replication and its flow control.

pub(super) mod apply_lag;
pub(super) mod backpressure;
pub(super) mod catch_up;
pub(super) mod client;
mod client_grants;
mod client_holders;
pub(super) mod commit_notices;
pub(super) mod deferral;
pub(super) mod held_leases;
pub(super) mod lease_policy;
pub(super) mod read_grants;
pub(super) mod round_trip;
