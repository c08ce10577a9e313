//! Handles and logs role transitions.
//!
//! A single-member group elects itself every time it opens, so that is logged only at debug level.

use std::sync::atomic::Ordering;

use tokio::time::Instant;

use crate::host::Event;
use crate::network;
use crate::raft::replica::Replica;
use crate::raft::types::Vote;
use crate::shards::LeaseObstacle;

impl Replica {
    /// Called when this node has won an election and its vote is durable.
    pub(in crate::raft) fn lead(&self, term: u64) {
        log_elected(self, term);
        self.leadership.set_term(term);
        self.quiescence.forget_watch();
        self.quiescence.mark_awake();
        self.stamper.lead();
        self.all_shards().iter().for_each(|it| it.stamper.lead());
        self.lease.lead(term);
        self.announce_leader(self.node, term);
        self.leadership.set_leading(true);
        self.notify(|listener| listener.role_changed());
    }

    /// Called when this node votes for another node or becomes a candidate.
    pub(in crate::raft) fn follow(&self, vote: &Vote) {
        self.quiescence.forget_watch();
        self.quiescence.mark_awake();
        self.lease.follow();
        self.release_read_leases(LeaseObstacle::Pending);
        let led = self.leadership.set_leading(false);
        log_following(self, vote, led);
        let leader_id = vote.leader_id();
        self.leadership.set_term(leader_id.term);
        let leader = if vote.is_committed() {
            leader_id.node_id
        } else {
            0
        };
        self.announce_leader(leader, leader_id.term);
        self.timing.postpone_campaign();
        self.notify(|listener| listener.role_changed());
    }

    /// Records contact from a leader. Stale terms are ignored.
    pub(crate) fn heard_from(&self, vote: network::Vote) {
        let known_term = self.leadership.term();
        if vote.term < known_term {
            return;
        }
        let now = Instant::now();
        self.timing.record_contact(now);
        self.timing.end_silence(now);
        // A reopened replica already has this vote, so `save_vote` will not announce the leader.
        if vote.committed && vote.term == known_term && self.leadership.leader() == 0 {
            self.announce_leader(vote.node, vote.term);
        }
    }

    fn announce_leader(&self, leader: u64, term: u64) {
        let before = self.leadership.set_leader(leader);
        if before != leader && !self.stop.load(Ordering::SeqCst) {
            log_leader(self, leader, term);
            self.events.push(Event::LeaderChanged {
                group: self.id,
                leader,
                term,
            });
        }
    }
}

/// Logs the start of a campaign.
pub(crate) fn log_campaign(replica: &Replica, now: Instant) {
    let (id, leader, term) = (
        replica.id,
        replica.leadership.leader(),
        replica.leadership.term(),
    );
    if !replica.has_others() {
        return;
    }
    match replica.last_heard() {
        Some(heard) => tracing::info!(
            group = id,
            term,
            leader,
            silent_ms = now.saturating_duration_since(heard).as_millis() as u64,
            "starting an election: the leader is unresponsive"
        ),
        None => tracing::info!(group = id, term, "starting an election: no known leader"),
    }
}

fn log_elected(replica: &Replica, term: u64) {
    replica
        .leadership
        .is_candidate
        .store(false, Ordering::Relaxed);
    if replica.has_others() {
        tracing::info!(group = replica.id, term, "won the election, now the leader");
    } else {
        tracing::debug!(group = replica.id, term, "became leader as the only member");
    }
}

/// Logs a lost leadership or election. `led` says whether this node was the leader.
fn log_following(replica: &Replica, vote: &Vote, led: bool) {
    let id = vote.leader_id();
    let (term, other) = (id.term, id.node_id);
    if led {
        tracing::info!(
            group = replica.id,
            term,
            votes_for = other,
            "stepped down: saw a newer term"
        );
    } else if replica.leadership.is_candidate.load(Ordering::Relaxed) && other != replica.node {
        tracing::info!(
            group = replica.id,
            term,
            votes_for = other,
            "lost the election"
        );
    }
    replica
        .leadership
        .is_candidate
        .store(other == replica.node, Ordering::Relaxed);
}

fn log_leader(replica: &Replica, leader: u64, term: u64) {
    if leader != 0 && leader != replica.node {
        tracing::info!(group = replica.id, leader, term, "following a leader");
    }
}
