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
use crate::raft::replication::read_grants::{ReadGrants, ShardGrants};
use crate::raft::shard_replica::Concerned;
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
        let is_able = state.revocations == 0 && !state.refuses_clients;
        let shard = state.shard(request.group);
        let is_able = is_able
            && shard
                .as_ref()
                .is_none_or(|it| it.refuses_clients_until <= now);
        let own_end = own_end.filter(|end| is_able && *end > now);
        let own_end = own_end.ok_or(LeaseObstacle::Pending)?;
        let shard = shard.filter(|it| it.version == Some(request.version));
        let shard = shard.ok_or(LeaseObstacle::Version)?;
        let is_holder = shard.clients.admit(node, now)?;
        let (reads, rule) = (request.reads_per_second, client_reads_min);
        match (shard.writes).is_outweighed((changes, now), reads, rule, is_holder) {
            Some(true) => {}
            Some(false) => return Err(LeaseObstacle::WriteHeavy),
            None => return Err(LeaseObstacle::Pending),
        }
        let until = self.lease_end(own_end, now);
        let new_tenure = || self.world.random().max(1);
        Ok(Grant {
            length: until - now,
            barrier: shard.clients.appended,
            tenure: shard.clients.grant((node, number), until, new_tenure),
            horizon_ms: stamper.promise_horizon(until),
        })
    }

    /// Ends a client's lease, unless a later message has renewed it.
    pub(crate) fn release_client(&self, shard: u32, node: u64, number: MessageNumber) {
        let now = self.clock.now();
        if let Some(shard) = self.state.lock().shard(shard) {
            shard.clients.release(node, number, now);
        }
        self.changed.notify_waiters();
        self.invalidated.notify_waiters();
    }

    /// Records an entry before it can commit, and returns whether it may have to wait for clients.
    pub(in crate::raft) fn appended(&self, index: u64, concerned: &[Concerned]) -> bool {
        let mut state = self.state.lock();
        state.appended = index;
        let (mut has_holders, mut has_news) = (false, false);
        for (shard, part) in concerned {
            let Some(ShardGrants { clients, .. }) = state.shard(shard.id) else {
                continue;
            };
            if !clients.is_empty() {
                clients.prune(self.clock.now());
            }
            if clients.is_empty() {
                continue;
            }
            has_holders = true;
            let hashes = shard.native.read_lease.changed_hashes(part.as_deref());
            if hashes.as_ref().is_none_or(|it| !it.is_empty()) {
                clients.push(Invalidation { index, hashes });
                state.awaited_shards.insert(shard.id);
                has_news = true;
            }
        }
        // Reporting this entry as stored would also commit another shard's earlier one.
        let may_wait = has_holders || !state.awaited_shards.is_empty();
        drop(state);
        if has_news {
            self.invalidated.notify_waiters();
        }
        may_wait
    }

    /// Records a poll's acknowledgement, and waits for further entries. Returns `None` if the client
    /// must release its lease.
    pub(crate) async fn poll(&self, node: u64, poll: Poll) -> Option<Invalidation> {
        let begun = self.clock.now();
        if self
            .state
            .lock()
            .shard(poll.group)?
            .clients
            .acknowledge(node, poll, begun)
        {
            self.changed.notify_waiters();
        }
        loop {
            let mut invalidated = pin!(self.invalidated.notified());
            invalidated.as_mut().enable();
            let now = self.clock.now();
            let polled = self
                .state
                .lock()
                .shard(poll.group)?
                .clients
                .poll(node, poll.tenure, now);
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
                self.state.lock().blocking_clients(index, since, now)
            })
            .await;
        }
    }

    /// A client's tenure, and the index with which to stamp a value that was read at `applied`.
    pub(crate) fn stamp_for(&self, shard: u32, node: u64, applied: u64) -> Option<(u64, u64)> {
        let mut state = self.state.lock();
        let clients = &state.shard(shard)?.clients;
        let index = match self.has(ReadLeaseGuard::ReadStamp) {
            true => applied,
            false => clients.appended,
        };
        Some((clients.tenure_of(node)?, index))
    }

    /// Asks all clients to release their leases, and grants them no further ones.
    pub(crate) fn refuse_all_clients(&self) {
        let mut state = self.state.lock();
        state.refuses_clients = true;
        self.revoke_clients(state.shards.values_mut());
    }

    /// Like [`Self::refuse_all_clients`], but also waits until their leases have ended.
    pub(crate) async fn end_client_leases(&self) {
        self.refuse_all_clients();
        self.wait(|| self.remaining_for_clients()).await;
    }

    /// The time until the leases of all clients have ended, if any runs.
    pub(crate) fn remaining_for_clients(&self) -> Option<Duration> {
        self.time_until(self.state.lock().client_ends())
    }

    /// Ends the leases of a shard's clients, and grants them none for `length`.
    pub(crate) async fn suspend_client_leases(&self, shard: u32, length: Duration) {
        {
            let mut state = self.state.lock();
            let grants = self.shard_in(&mut state, shard);
            let until = self
                .clock
                .now()
                .saturating_add(length.max(READ_LEASE_LENGTH));
            grants.refuses_clients_until = grants.refuses_clients_until.max(until);
            self.revoke_clients([grants]);
        }
        self.wait(|| self.time_until(self.state.lock().shard(shard)?.clients.ends()))
            .await;
    }

    fn time_until(&self, ends: impl Iterator<Item = Duration>) -> Option<Duration> {
        (ends.max()?.checked_sub(self.clock.now())).filter(|it| !it.is_zero())
    }
}
