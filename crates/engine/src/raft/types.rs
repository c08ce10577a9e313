//! The types with which openraft is used here.

use std::fmt;

use bytes::Bytes;
use openraft::impls::{BoxedErrorSource, InlineBatch, leader_id_adv};
use openraft::raft::responder::Responder;
use openraft::{BasicNode, ChangeMembers, EntryPayload, OptionalSend, RaftTypeConfig};

use crate::entries::{ENTRY_HEADER_BYTES, STORED_HEADER_BYTES};
use crate::raft::runtime::EngineRuntime;
use crate::shards::Taken;

/// What openraft's generic types are filled with.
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
/// What an entry carries.
pub(crate) type Payload = openraft::type_config::alias::PayloadOf<TypeConfig>;
/// The members of a group.
pub(crate) type Membership = openraft::Membership<u64, BasicNode>;
/// The members of a group, and the entry that says so.
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// What a snapshot stands for.
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;

/// What came of an entry, for whoever proposed it.
#[derive(Debug)]
pub(crate) enum Applied {
    /// The host was given it; whether with its commands: those that would overtake others are taken
    /// out.
    Given(bool),
    /// It was taken over here, by a shard that the engine keeps.
    Kept(Taken),
}

/// The commands of one entry, in their stored form: behind room for the header that
/// `codec` writes once the entry's place in the log is known.
#[derive(PartialEq, Eq)]
pub struct Commands(pub(crate) Bytes);

impl Commands {
    /// The entry as the host is given it.
    pub(crate) fn entry(&self) -> Bytes {
        self.0.slice(STORED_HEADER_BYTES..)
    }

    /// Whether there are any.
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

/// Hands a result of openraft to a function. Dropped unused when a group stops.
pub struct Callback<T>(Box<dyn FnOnce(T) + Send>);

impl<T> Callback<T> {
    /// Calls `function` with the result.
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
