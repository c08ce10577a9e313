//! The engine towards other nodes, and what its host does with groups of several members.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use rustc_hash::FxHashSet;

use crate::api::engine::Engine;
use crate::error::EngineError;
use crate::incoming::{answer_call, answer_request, receive_snapshot};
use crate::lifecycle::{self, GroupStatus, Heir, Opening};
use crate::network::{IncomingPieces, Member, Peers, Request, Response};
use crate::node::Work;
use crate::world::blocking;

impl Engine {
    /// Sets the way to other nodes, once; until then all of them are unreachable.
    pub fn connect(&self, peers: Arc<dyn Peers>) -> Result<(), EngineError> {
        if self.0.links.connect(peers) {
            return Ok(());
        }
        Err(EngineError::InvalidArgument("connected already".into()))
    }

    /// Answers a request of node `from`. The request is handed on when the answer is polled first:
    /// whoever receives requests polls each once in the order in which they came.
    pub fn deliver(&self, from: u64, group: u32, request: Request) -> BoxFuture<'static, Response> {
        answer_request(self.0.clone(), from, group, request).boxed()
    }

    /// Takes a snapshot that node `from` sends, and returns the answer, or why it was not taken.
    /// What came before the future is dropped is not asked for again.
    pub async fn deliver_snapshot(
        &self,
        from: u64,
        header: Bytes,
        pieces: impl IncomingPieces,
    ) -> Result<Bytes, String> {
        receive_snapshot(self.0.clone(), from, header, pieces).await
    }

    /// Answers a call of another node's engine.
    pub fn answer_call(&self, from: u64, method: u32, body: Bytes) -> Work<Bytes> {
        answer_call(self.0.clone(), from, method, body).boxed()
    }

    /// These groups, and no others, have the durability that the options do not say.
    pub fn set_other_durability(&self, groups: FxHashSet<u32>) -> Work<()> {
        let shared = self.0.clone();
        self.0.run(async move {
            let journal = shared.journal.clone();
            let set = blocking(move || journal.except(groups)).await;
            Ok(set.map_err(|error| shared.not_stored(error))??)
        })
    }

    /// Has a group elect another leader after a silence of its own; `None`, or less than the options say: as
    /// they do.
    pub fn set_election_timeout(&self, group: u32, timeout: Option<Duration>) {
        self.0.set_own_timeout(group, timeout);
    }

    /// Creates a group with these members, of which this node is one, and returns the slot of its
    /// lease. The others are created when they are first reached; who leads is told by an event.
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

    /// The same for a kept shard whose code the host lacks, which hears of it as of a member that a
    /// leader has made. A group that has members keeps them.
    pub fn create_unbound(&self, group: u32, descriptor: Bytes, members: Vec<Member>) -> Work<u32> {
        let shared = self.0.clone();
        self.0.run(lifecycle::create_with(
            shared, group, descriptor, members, false,
        ))
    }

    /// Opens a stored group whose code the host does not have: it follows and stores, and neither
    /// applies nor leads until [`bind_group`](Self::bind_group).
    pub fn open_unbound(&self, group: u32) -> Work<u32> {
        let opening = Opening::Stored { bound: false };
        self.0.run(lifecycle::open(self.0.clone(), group, opening))
    }

    /// The host has the group's code: a group that is open without it is opened anew, and gives the
    /// host its snapshot and its entries; one that is not open is opened. A shard that is kept here and
    /// follows goes on as it is. Returns the slot.
    pub fn bind_group(&self, group: u32) -> Work<u32> {
        self.0.run(lifecycle::bind(self.0.clone(), group))
    }

    /// Makes this node's member the only voter, and the other `members` learners, without asking
    /// anybody: a majority of the group's voters is lost for good. `known_term` is the highest term
    /// that any of the members knows. The best member to do so has the newest log; what only lost
    /// members had is lost. Closes the group, takes an election timeout, and returns the index of
    /// the new membership; may be repeated. Nothing of the lost nodes may be taken from before this
    /// call on: see [`give_up_nodes`](Self::give_up_nodes).
    pub fn recover_group(&self, group: u32, known_term: u64, members: Vec<Member>) -> Work<u64> {
        let shared = self.0.clone();
        self.0
            .run(lifecycle::recover(shared, group, known_term, members))
    }

    /// Term and index of the last entry that is stored of a group, which need not be open.
    pub fn log_end(&self, group: u32) -> Work<Option<(u64, u64)>> {
        self.0.run(lifecycle::log_end(self.0.clone(), group))
    }

    /// How a group stands, as far as this node knows.
    pub fn group_status(&self, group: u32) -> Work<GroupStatus> {
        self.0.run(lifecycle::status(self.0.clone(), group))
    }

    /// Adds a member that gets the log and does not vote, at the leader. Does not wait for it.
    pub fn add_learner(&self, group: u32, member: Member) -> Work<()> {
        self.0
            .run(lifecycle::add_learner(self.0.clone(), group, member))
    }

    /// Waits, at the leader, until a member has caught up; its progress is in `group_status`.
    pub fn wait_for_member(&self, group: u32, node: u64) -> Work<()> {
        self.0
            .run(lifecycle::wait_for_member(self.0.clone(), group, node))
    }

    /// Makes these members the voters and those the learners, at the leader; all others leave the
    /// group. Whoever is to stay is a member already. A leader that is not to vote hands over first
    /// and answers `NOT_LEADER` with the new leader, where the call is to be repeated.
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

    /// Hands leadership to a voter that answers and has the log, at the leader.
    pub fn transfer_leader(&self, group: u32, to: u64) -> Work<()> {
        self.transfer(group, to, Heir::WithCode)
    }

    /// The same, also where that voter has not the code, or much to apply: nobody serves the group for now.
    pub fn abandon_lead(&self, group: u32, to: u64) -> Work<()> {
        self.transfer(group, to, Heir::Any)
    }

    fn transfer(&self, group: u32, to: u64, heir: Heir) -> Work<()> {
        self.0
            .run(lifecycle::transfer_leader(self.0.clone(), group, to, heir))
    }

    /// Confirms with a quorum that this node leads. The event "read ready" with `number` follows
    /// all entries that a read begun before this call must see.
    pub fn read_index(&self, group: u32, number: u64) -> Work<()> {
        self.0
            .run(lifecycle::read_index(self.0.clone(), group, number))
    }

    /// Tells where a group lives that has no member here, so that commands for it are sent on; with
    /// no members it is forgotten. Their results come with the event "results".
    pub fn set_members_elsewhere(&self, group: u32, members: Vec<Member>) -> Work<()> {
        self.0
            .run(lifecycle::set_elsewhere(self.0.clone(), group, members))
    }

    /// Answers the event "results wanted"; whether somebody still waits for them.
    pub fn give_results(&self, ticket: u64, results: Bytes) -> bool {
        self.0.results.give(ticket, results)
    }

    /// The time that lease slots count, as of now.
    #[must_use]
    pub fn lease_clock(&self) -> Duration {
        self.0.clock.steady.now()
    }

    /// Stops or continues the engine's timer, as if its process stood still.
    #[doc(hidden)]
    pub fn pause_timer(&self, paused: bool) {
        self.0.timer.pause(paused);
    }
}
