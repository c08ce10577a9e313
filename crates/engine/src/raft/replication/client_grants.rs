//! The leader's side of the read leases of clients, which hold no replica.
//! `docs/internals/client-leases.md` describes the protocol.

use std::pin::pin;
use std::time::Duration;

use tokio::time::timeout;

use crate::entries::Stamper;
use crate::host::Lease;
use crate::limits::READ_LEASE_LENGTH;
use crate::network::invalidations::{Invalidation, Poll};
use crate::network::lease_messages::{Grant, LeaseReply, LeaseRequest, MessageNumber};
use crate::raft::replication::client_holders::Polled;
use crate::raft::replication::lease_policy::client_reads_min;
use crate::raft::replication::read_grants::ReadGrants;
use crate::shards::LeaseObstacle;
use crate::world::ReadLeaseGuard;

/// A poll is answered after this long even if nothing has changed, well before the call times out.
const POLL_WAIT_MAX: Duration = Duration::from_secs(4);

impl ReadGrants {
    /// Grants or renews a client's lease within the leader's own `lease`. `changes` is the shard's
    /// change counter.
    pub(crate) fn grant_to_client(
        &self,
        (node, number): (u64, MessageNumber),
        request: &LeaseRequest,
        changes: u64,
        lease: &Lease,
        stamper: &Stamper,
    ) -> LeaseReply {
        let state = &mut *self.state.lock();
        // Read under the lock: whoever ends the leader's lease looks for grants afterwards.
        let own_end = lease.end_for_clients();
        let now = self.clock.now();
        let is_able = state.revocations == 0 && state.refuses_clients_until <= now;
        let own_end = own_end.filter(|end| is_able && *end > now);
        let own_end = own_end.ok_or(LeaseObstacle::Pending)?;
        if state.version != Some(request.version) {
            return Err(LeaseObstacle::Version);
        }
        let is_holder = state.clients.admit(node, now)?;
        let (reads, rule) = (request.reads_per_second, client_reads_min);
        match (state.writes).is_outweighed((changes, now), reads, rule, is_holder) {
            Some(true) => {}
            Some(false) => return Err(LeaseObstacle::WriteHeavy),
            None => return Err(LeaseObstacle::Pending),
        }
        let until = self.lease_end(own_end, now);
        let new_tenure = || self.world.random().max(1);
        Ok(Grant {
            length: until - now,
            barrier: state.clients.appended,
            tenure: state.clients.grant((node, number), until, new_tenure),
            horizon_ms: stamper.promise_horizon(until),
        })
    }

    /// Ends a client's lease, unless a later message has renewed it.
    pub(crate) fn release_client(&self, node: u64, number: MessageNumber) {
        let now = self.clock.now();
        self.state.lock().clients.release(node, number, now);
        self.changed.notify_waiters();
        self.invalidated.notify_waiters();
    }

    /// Records an entry before it can commit, and returns whether clients hold leases. Only then is
    /// `hashes` called for the keys that the entry may change, where `None` stands for all.
    pub(crate) fn appended(&self, index: u64, hashes: impl FnOnce() -> Option<Vec<u32>>) -> bool {
        let mut state = self.state.lock();
        let clients = &mut state.clients;
        clients.appended = index;
        if !clients.is_empty() {
            clients.prune(self.clock.now());
        }
        if clients.is_empty() {
            return false;
        }
        let hashes = hashes();
        if hashes.as_ref().is_none_or(|it| !it.is_empty()) {
            clients.push(Invalidation { index, hashes });
            drop(state);
            self.invalidated.notify_waiters();
        }
        true
    }

    /// Records a poll's acknowledgement, and waits for further entries. Returns `None` if the client
    /// must release its lease.
    pub(crate) async fn poll(&self, node: u64, poll: Poll) -> Option<Invalidation> {
        let begun = self.clock.now();
        if self.state.lock().clients.acknowledge(node, poll, begun) {
            self.changed.notify_waiters();
        }
        loop {
            let mut invalidated = pin!(self.invalidated.notified());
            invalidated.as_mut().enable();
            let now = self.clock.now();
            let polled = self.state.lock().clients.poll(node, poll.tenure, now);
            match polled {
                Polled::Ended => return None,
                Polled::Changed(invalidation) => return Some(invalidation),
                Polled::Unchanged(_) if now >= begun + POLL_WAIT_MAX => {
                    let (index, hashes) = (poll.acknowledged, Some(Vec::new()));
                    return Some(Invalidation { index, hashes });
                }
                Polled::Unchanged(left) => drop(timeout(left, invalidated).await),
            }
        }
    }

    /// Waits until openraft may learn that a sole voter has stored the entries up to `index`, which
    /// commits them.
    pub(crate) async fn pass_flush(&self, index: u64) {
        if self.has(ReadLeaseGuard::FlushGate) {
            self.pass(|since| {
                let now = self.clock.now();
                self.state.lock().clients.blocking(index, since, now)
            })
            .await;
        }
    }

    /// A client's tenure, and the index with which to stamp a value that was read at `applied`.
    pub(crate) fn stamp_for(&self, node: u64, applied: u64) -> Option<(u64, u64)> {
        let clients = &self.state.lock().clients;
        let index = match self.has(ReadLeaseGuard::ReadStamp) {
            true => applied,
            false => clients.appended,
        };
        Some((clients.tenure_of(node)?, index))
    }

    /// Asks the clients to release their leases, and grants them none for `length`.
    pub(crate) fn refuse_clients(&self, length: Duration) {
        let mut state = self.state.lock();
        let until = self.clock.now().saturating_add(length);
        state.refuses_clients_until = state.refuses_clients_until.max(until);
        self.revoke_clients(&mut state);
    }

    /// The time until the leases of all clients have ended, if any runs.
    pub(crate) fn remaining_for_clients(&self) -> Option<Duration> {
        let until = self.state.lock().clients.ends().max()?;
        until
            .checked_sub(self.clock.now())
            .filter(|it| !it.is_zero())
    }

    /// Like [`Self::refuse_clients`], but also waits until their leases have ended.
    pub(crate) async fn suspend_client_leases(&self, length: Duration) {
        self.refuse_clients(length.max(READ_LEASE_LENGTH));
        self.wait(|| self.remaining_for_clients()).await;
    }
}
