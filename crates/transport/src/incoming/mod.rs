//! Inbound streams: admission and request dispatch.

mod acceptor;
mod concurrency;
mod connections;
mod handshake;
mod receiver;
mod silence;
mod slots;
mod snapshot_receiver;

pub(crate) use acceptor::Acceptor;
pub(crate) use connections::connections;
