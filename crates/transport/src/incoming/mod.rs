//! Streams that other nodes dial: who may, and what is done with what comes on them.

mod acceptor;
mod connections;
mod greeting;
mod lanes;
mod receiver;
mod snapshot_receiver;

pub(crate) use acceptor::Acceptor;
pub(crate) use connections::connections;
