//! Message types, their wire format and the send queue.

mod codec;
pub(crate) mod convert;
mod hello;
pub(crate) mod link;
mod message;
mod outbox;
mod reassembler;
mod snapshot_stream;
mod window;
pub(crate) mod wire;

pub use hello::PeerIdentity;
pub(crate) use hello::{LocalIdentity, refusal_from_wire, refusal_to_wire};
pub use message::{
    AppendRequest, AppendResponse, LogId, Note, Request, Response, TransferRequest, Vote,
    VoteRequest, VoteResponse,
};
pub(crate) use outbox::{EndOnDrop, Frames, Outbox, PendingCall};
pub(crate) use reassembler::Reassembler;
pub use snapshot_stream::SnapshotStream;
pub(crate) use snapshot_stream::{Replies, reply};
pub(crate) use window::Window;
