//! The write path from the host to the log: admission, batching, proposing and forwarding.

mod forwarding;
mod host_entries;
mod open_entries;
mod proposer;
mod puts;
mod rounds;
mod routes;
mod sources;
mod submission;

pub(crate) use forwarding::{ADDRESS_BYTES, Outcome, unless_replaced};
pub(crate) use proposer::Proposer;
pub(crate) use routes::Routes;
pub(crate) use sources::Writer;
pub(crate) use submission::{Destinations, Submission};
