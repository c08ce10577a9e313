//! Handlers for Raft requests, snapshots and RPCs from other nodes.

mod calls;
mod commands;
mod handler;
mod host_calls;
mod read_leases;
mod requests;
mod rights;
mod snapshots;
mod value_reads;

pub(crate) use calls::handle_call;
pub(crate) use handler::Receiver;
pub(crate) use host_calls::dispatch_to_host;
pub(crate) use requests::handle_request;
pub(crate) use rights::Rights;
pub use rights::RoleRights;
pub(crate) use snapshots::receive_snapshot;
pub(crate) use value_reads::stamp_records;
