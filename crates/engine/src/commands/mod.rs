//! From the host to a log entry: commands are taken, gathered, and proposed or sent on.

mod forwarding;
mod proposer;
mod routes;
mod submission;
mod written;

pub(crate) use forwarding::{ADDRESS_BYTES, Outcome, unless_replaced};
pub(crate) use proposer::Proposer;
pub(crate) use routes::Routes;
pub(crate) use submission::{Groups, Submission};
