//! The engine's openraft type configuration.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, leader_id_adv};
use openraft::raft::responder::Responder;
use openraft::{BasicNode, ChangeMembers, EntryPayload, OptionalSend, RaftTypeConfig};

use crate::entries::{ENTRY_HEADER_BYTES, STORED_HEADER_BYTES};
use crate::raft::runtime::EngineRuntime;
use crate::shards::EntryResult;

/// Binds openraft's generic types.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

impl RaftTypeConfig for TypeConfig {
    type D = Commands;
    type R = Applied;
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = leader_id_adv::LeaderId<u64, u64>;
    type Vote = openraft::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = ChangeMembers<u64, BasicNode>;
    type Payload = EntryPayload<Commands, Membership>;
    type Entry = openraft::Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = EngineRuntime;
    type Responder<T>
        = Callback<T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

/// Identifies an entry.
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// A vote.
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// An entry of the log.
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// An entry's payload.
pub(crate) type Payload = openraft::type_config::alias::PayloadOf<TypeConfig>;
/// The members of a group.
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
/// A membership and its log id.
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's last log id and membership.
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// The state machine's response to an entry's proposer.
#[derive(Debug)]
pub(crate) enum Applied {
    /// Queued for the host. `false` if it has no commands, as when they were stripped for ordering.
    Queued(bool),
    /// Applied to native shards: a result per part, or `None` if the group no longer has its shard.
    Native(Vec<Option<EntryResult>>),
}

/// An entry's payload, preceded by space for the header that `codec` writes once the log id is
/// known.
#[derive(PartialEq, Eq)]
pub struct Commands(pub(crate) Bytes);

impl Commands {
    /// The payload without the storage header.
    pub(crate) fn entry(&self) -> Bytes {
        self.0.slice(STORED_HEADER_BYTES..)
    }

    /// Whether the entry contains any commands.
    pub(crate) fn has_any(&self) -> bool {
        self.0.len() > STORED_HEADER_BYTES + ENTRY_HEADER_BYTES
    }
}

impl fmt::Debug for Commands {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Commands({} bytes)", self.0.len())
    }
}

impl fmt::Display for Commands {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, formatter)
    }
}

/// An openraft responder that calls a closure. Dropped uncalled if the group stops.
pub struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    pub(crate) fn new(function: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(function))
    }
}

impl<T> Responder<TypeConfig, T> for Callback<T>
where
    T: OptionalSend + 'static,
{
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}
