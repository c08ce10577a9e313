//! Engine methods for replicated groups: peer traffic, membership and leadership.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use rustc_hash::FxHashSet;

use crate::api::engine::Engine;
use crate::error::EngineError;
use crate::incoming::{Rights, handle_call, handle_request, receive_snapshot};
use crate::lifecycle::{self, GroupStatus, OpenMode, TransferTarget};
use crate::network::{IncomingPieces, Member, Peers, Request, Response};
use crate::node::Work;
use crate::world::blocking;

impl Engine {
    /// Sets the peer transport, once. Until then all other nodes are unreachable.
    pub fn connect(&self, peers: Arc<dyn Peers>) -> Result<(), EngineError> {
        if self.0.links.connect(peers) {
            return Ok(());
        }
        Err(EngineError::InvalidArgument(
            "the engine is already connected".into(),
        ))
    }

    /// Handles a request from node `from`. The request is dispatched on the first poll, so the
    /// caller must poll each future once in arrival order.
    pub fn deliver(&self, from: u64, group: u32, request: Request) -> BoxFuture<'static, Response> {
        handle_request(self.0.clone(), from, group, request).boxed()
    }

    /// Receives a snapshot from node `from` and returns the response or the rejection reason. If
    /// the future is dropped, the next attempt resumes after the bytes already received.
    pub async fn deliver_snapshot(
        &self,
        from: u64,
        header: Bytes,
        pieces: impl IncomingPieces,
    ) -> Result<Bytes, String> {
        receive_snapshot(self.0.clone(), from, header, pieces).await
    }

    /// Handles an RPC from another node's engine.
    pub fn handle_call(&self, from: u64, method: u32, body: Bytes) -> Work<Bytes> {
        handle_call(self.0.clone(), from, Rights(None), method, body).boxed()
    }

    /// Replaces the set of groups that use the opposite of the configured durability mode.
    pub fn set_durability_overrides(&self, groups: FxHashSet<u32>) -> Work<()> {
        let shared = self.0.clone();
        self.0.run(async move {
            let journal = shared.journal.clone();
            let set = blocking(move || journal.override_durability(groups)).await;
            Ok(set.map_err(|error| shared.storage_error(error))??)
        })
    }

    /// Overrides a group's election timeout. `None`, or a value below the engine's, selects the
    /// engine's.
    pub fn set_election_timeout(&self, group: u32, timeout: Option<Duration>) {
        self.0.set_timeout_override(group, timeout);
    }

    /// Creates a group whose members include this node, and returns its lease slot. The other
    /// replicas are created on first contact. An event reports the leader.
    pub fn create_group_with(
        &self,
        group: u32,
        descriptor: Bytes,
        members: Vec<Member>,
    ) -> Work<u32> {
        let shared = self.0.clone();
        self.0.run(lifecycle::create_with(
            shared, group, descriptor, members, true,
        ))
    }

    /// Like [`Self::create_group_with`], for a native shard whose code the host has not loaded. The
    /// host receives `MemberWanted`. An existing membership is preserved.
    pub fn create_unbound(&self, group: u32, descriptor: Bytes, members: Vec<Member>) -> Work<u32> {
        let shared = self.0.clone();
        self.0.run(lifecycle::create_with(
            shared, group, descriptor, members, false,
        ))
    }

    /// Opens a stored group whose code the host has not loaded. It replicates the log but serves
    /// nothing until [`bind_group`](Self::bind_group).
    pub fn open_unbound(&self, group: u32) -> Work<u32> {
        let opening = OpenMode::Stored { bound: false };
        self.0.run(lifecycle::open(self.0.clone(), group, opening))
    }

    /// Reports that the host has loaded the group's code, and returns the lease slot. A closed
    /// group is opened. An unbound one is reopened to replay its snapshot and entries, except for a
    /// native shard's follower, which keeps running.
    pub fn bind_group(&self, group: u32) -> Work<u32> {
        self.0.run(lifecycle::bind(self.0.clone(), group))
    }

    /// Forces this node to be the only voter, with the other `members` as learners, after a
    /// permanent loss of quorum. Returns the index of the new membership entry.
    ///
    /// `known_term` is the highest term any survivor has seen. Use the survivor with the newest
    /// log, because entries it lacks are lost. Call [`mark_nodes_lost`](Self::mark_nodes_lost)
    /// first. This closes the group, takes one election timeout, and is safe to repeat.
    pub fn recover_group(&self, group: u32, known_term: u64, members: Vec<Member>) -> Work<u64> {
        let shared = self.0.clone();
        self.0
            .run(lifecycle::recover(shared, group, known_term, members))
    }

    /// Term and index of a group's last stored entry. The group need not be open.
    pub fn log_end(&self, group: u32) -> Work<Option<(u64, u64)>> {
        self.0.run(lifecycle::log_end(self.0.clone(), group))
    }

    /// This node's view of a group.
    pub fn group_status(&self, group: u32) -> Work<GroupStatus> {
        self.0.run(lifecycle::status(self.0.clone(), group))
    }

    /// Adds a learner without waiting for it to catch up. Leader only.
    pub fn add_learner(&self, group: u32, member: Member) -> Work<()> {
        self.0
            .run(lifecycle::add_learner(self.0.clone(), group, member))
    }

    /// Waits until a member has caught up; `group_status` shows its progress. Leader only.
    pub fn wait_for_member(&self, group: u32, node: u64) -> Work<()> {
        self.0
            .run(lifecycle::wait_for_member(self.0.clone(), group, node))
    }

    /// Sets the voters and learners, which must already be members, and removes all others. Leader
    /// only. A leader that is not among the new voters transfers leadership and returns
    /// `NOT_LEADER`; retry on the new leader.
    pub fn change_members(
        &self,
        group: u32,
        voters: BTreeSet<u64>,
        learners: BTreeSet<u64>,
    ) -> Work<()> {
        let shared = self.0.clone();
        self.0
            .run(lifecycle::change_members(shared, group, voters, learners))
    }

    /// Transfers leadership to a responsive, caught-up voter. Leader only.
    pub fn transfer_leader(&self, group: u32, to: u64) -> Work<()> {
        self.transfer(group, to, TransferTarget::Ready)
    }

    /// Transfers leadership even if the voter is unbound or has an apply backlog, which leaves the
    /// group temporarily unavailable.
    pub fn force_transfer_leader(&self, group: u32, to: u64) -> Work<()> {
        self.transfer(group, to, TransferTarget::Any)
    }

    fn transfer(&self, group: u32, to: u64, transferee: TransferTarget) -> Work<()> {
        self.0.run(lifecycle::transfer_leader(
            self.0.clone(),
            group,
            to,
            transferee,
        ))
    }

    /// Confirms leadership with a quorum (ReadIndex). A `ReadReady` event with `number` follows all
    /// entries that a read started before this call must see.
    pub fn read_index(&self, group: u32, number: u64) -> Work<()> {
        self.0
            .run(lifecycle::read_index(self.0.clone(), group, number))
    }

    /// Sets the forwarding targets for a group without a local replica; an empty list removes them.
    /// Command results arrive in `Results` events.
    pub fn set_remote_members(&self, group: u32, members: Vec<Member>) -> Work<()> {
        self.0.run(lifecycle::set_remote_members(
            self.0.clone(),
            group,
            members,
        ))
    }

    /// Replies to a `ResultsWanted` event. Returns whether the requester is still waiting.
    pub fn give_results(&self, ticket: u64, results: Bytes) -> bool {
        self.0.results.give(ticket, results)
    }

    /// The current time on the lease clock.
    #[must_use]
    pub fn lease_clock(&self) -> Duration {
        self.0.clock.steady.now()
    }

    /// Pauses or resumes the engine's timer, to simulate a process stall.
    #[doc(hidden)]
    pub fn pause_timer(&self, paused: bool) {
        self.0.timer.pause(paused);
    }
}
