//! The leader's side of read leases. `docs/internals/read-leases.md` describes the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::entries::Stamper;
use crate::host::Lease;
use crate::limits::READ_LEASE_LENGTH;
use crate::network::lease_messages::{Grant, LeaseReply, LeaseRequest, MessageNumber};
use crate::raft::replication::client_holders::ClientHolders;
use crate::raft::replication::lease_policy::{Lateness, WriteRate, follower_reads_min};
use crate::shards::LeaseObstacle;
use crate::statistics::Counters;
use crate::world::{InjectedBugs, ReadLeaseGuard, SteadyClock, World};

#[derive(Default)]
struct Follower {
    /// The highest index that it has acknowledged in this term.
    matching: u64,
    /// The latest end of its leases on the steady clock, or zero.
    until: Duration,
    leases: BTreeMap<u32, FollowerLease>,
    lateness: Lateness,
}

/// A follower's lease on one shard.
#[derive(Default)]
struct FollowerLease {
    until: Duration,
    /// Its newest message that got a grant.
    granted: MessageNumber,
}

impl Follower {
    fn end_leases(&mut self) {
        self.until = Duration::ZERO;
        self.leases.clear();
    }
}

/// A shard's policy and its clients.
pub(super) struct ShardGrants {
    /// The hash of the host's module version, if it allows read leases.
    pub(super) version: Option<u64>,
    pub(super) clients: ClientHolders,
    /// No client gets a lease before this time.
    pub(super) refuses_clients_until: Duration,
    pub(super) writes: WriteRate,
}

#[derive(Default)]
pub(super) struct State {
    term: u64,
    /// The highest match index that openraft has been given in this term.
    passed: u64,
    /// The highest commit index that was sent to any follower.
    commit_sent: u64,
    /// The index of the log's last entry.
    pub(super) appended: u64,
    /// The transfers and membership changes in progress.
    pub(super) revocations: u32,
    /// The replica is closing, so no client gets a lease.
    pub(super) refuses_clients: bool,
    followers: BTreeMap<u64, Follower>,
    pub(super) shards: BTreeMap<u32, ShardGrants>,
    /// The shards whose clients may have yet to acknowledge an entry.
    pub(super) awaited_shards: BTreeSet<u32>,
}

impl State {
    /// A shard's record, if the host has ever allowed or suspended its leases.
    pub(super) fn shard(&mut self, shard: u32) -> Option<&mut ShardGrants> {
        let grants = self.shards.get_mut(&shard)?;
        grants.clients.appended = self.appended;
        Some(grants)
    }

    /// When each client's lease ends, or has ended.
    pub(super) fn client_ends(&self) -> impl Iterator<Item = Duration> {
        self.shards.values().flat_map(|it| it.clients.ends())
    }

    /// When each lease ends, or has ended.
    fn ends(&self) -> impl Iterator<Item = Duration> {
        let leases = self.followers.values().flat_map(|it| it.leases.values());
        leases.map(|it| it.until).chain(self.client_ends())
    }

    /// The time until the first lease ends whose client keeps `index` from committing.
    pub(super) fn blocking_clients(
        &mut self,
        index: u64,
        since: Duration,
        now: Duration,
    ) -> Option<Duration> {
        let mut left = None;
        self.awaited_shards.retain(|shard| {
            self.shards
                .get_mut(shard)
                .is_some_and(|ShardGrants { clients, .. }| {
                    left = left
                        .into_iter()
                        .chain(clients.blocking(index, since, now))
                        .min();
                    clients.has_pending()
                })
        });
        left
    }

    /// The time until all leases have ended, if any runs.
    fn remaining(&self, now: Duration) -> Option<Duration> {
        let until = self.ends().max()?;
        (until > now).then(|| until - now)
    }
}

/// The read leases that a leader has granted, and the gate that makes commits wait for their
/// holders.
///
/// A lease covers one shard, and the gate the whole group, because commits are a prefix of the log.
/// A lease ends when it expires or its holder releases it. A broken connection ends nothing. One
/// lock orders grants and the gate, so each entry either waits for a holder or is within the
/// barrier of its grant. `client_grants.rs` has the methods for holders without a replica.
pub(crate) struct ReadGrants {
    pub(super) state: Mutex<State>,
    /// Signalled when a holder acknowledges entries or releases its lease.
    pub(super) changed: Notify,
    /// Signalled when the polls of clients may have an answer.
    pub(super) invalidated: Notify,
    pub(super) clock: SteadyClock,
    pub(super) world: World,
    counters: Arc<Counters>,
    injected_bugs: InjectedBugs,
}

/// Prevents grants until it is dropped.
pub(crate) struct Revocation<'a>(Option<&'a ReadGrants>);

impl Drop for Revocation<'_> {
    fn drop(&mut self) {
        if let Some(grants) = self.0 {
            grants.state.lock().revocations -= 1;
        }
    }
}

impl ReadGrants {
    pub(crate) fn new(world: &World, counters: Arc<Counters>) -> Self {
        Self {
            state: Mutex::default(),
            changed: Notify::new(),
            invalidated: Notify::new(),
            world: world.clone(),
            clock: world.steady_clock(),
            counters,
            injected_bugs: world.injected_bugs(),
        }
    }

    pub(super) fn has(&self, guard: ReadLeaseGuard) -> bool {
        self.injected_bugs.has(guard)
    }

    /// A shard's record, which is created if need be.
    pub(super) fn shard_in<'a>(&self, state: &'a mut State, shard: u32) -> &'a mut ShardGrants {
        state.shards.entry(shard).or_insert_with(|| ShardGrants {
            version: None,
            clients: ClientHolders::new(self.counters.clone(), self.injected_bugs),
            refuses_clients_until: Duration::ZERO,
            writes: WriteRate::default(),
        })
    }

    /// Sets a shard's module version. Leases granted for another one are not renewed.
    pub(crate) fn set_version(&self, shard: u32, version: Option<u64>) {
        let mut state = self.state.lock();
        let grants = self.shard_in(&mut state, shard);
        if std::mem::replace(&mut grants.version, version) != version {
            self.revoke_clients([grants]);
        }
    }

    /// Forgets the clients of a removed shard. No entry changes its keys any more.
    pub(in crate::raft) fn forget_shard(&self, shard: u32) {
        self.state.lock().shards.remove(&shard);
        self.changed.notify_waiters();
        self.invalidated.notify_waiters();
    }

    /// Asks the shards' clients to release their leases now, instead of at their next renewal.
    pub(super) fn revoke_clients<'a>(&self, shards: impl IntoIterator<Item = &'a mut ShardGrants>) {
        shards.into_iter().for_each(|it| it.clients.revoke());
        self.invalidated.notify_waiters();
    }

    /// Forgets former members whose leases are over.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        let (followers, now) = (&mut self.state.lock().followers, self.clock.now());
        followers.retain(|node, it| is_member(*node) || it.until > now);
    }

    /// The number of running leases.
    pub(crate) fn holders(&self) -> u64 {
        let (state, now) = (self.state.lock(), self.clock.now());
        state.ends().filter(|until| *until > now).count() as u64
    }

    pub(super) fn is_holder(&self, node: u64) -> bool {
        let until = self.state.lock().followers.get(&node).map(|it| it.until);
        until.is_some_and(|until| until > self.clock.now())
    }

    /// Records a commit index that is about to be sent. Returns whether a holder could serve it.
    pub(super) fn exposes(&self, commit: u64) -> bool {
        let mut state = self.state.lock();
        state.commit_sent = state.commit_sent.max(commit);
        let now = self.clock.now();
        state.followers.values().any(|it| it.until > now) && self.has(ReadLeaseGuard::Announcement)
    }

    /// Records that a follower has the entries up to `index`.
    pub(super) fn acknowledged(&self, term: u64, node: u64, index: u64) {
        let mut state = self.state.lock();
        if term < state.term {
            return;
        }
        if term > state.term {
            (state.term, state.passed) = (term, 0);
            for follower in state.followers.values_mut() {
                follower.matching = 0;
                self.unblock(follower, u64::MAX, follower.until);
                // All leases ended before this node campaigned.
                follower.end_leases();
            }
        }
        let follower = state.followers.entry(node).or_default();
        let is_progress = index > follower.matching;
        follower.matching = follower.matching.max(index);
        if follower.until.is_zero() {
            if follower.lateness.is_awaited() {
                self.unblock(follower, index, self.clock.now());
            }
        } else if is_progress {
            self.unblock(follower, index, self.clock.now().min(follower.until));
            drop(state);
            self.changed.notify_waiters();
        }
    }

    fn unblock(&self, follower: &mut Follower, index: u64, now: Duration) {
        if follower.lateness.unblocks(index, now) {
            let backoffs = &self.counters.read_lease_backoffs;
            backoffs.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Waits until openraft may learn that a follower has the entries up to `index`.
    pub(super) async fn pass_gate(&self, term: u64, index: u64) {
        self.pass(|since| self.try_pass(term, index, since)).await;
    }

    /// Waits until `left`, which is given the start of the wait, returns `None`. Counts the wait.
    pub(super) async fn pass(&self, left: impl Fn(Duration) -> Option<Duration>) {
        let since = self.clock.now();
        if left(since).is_none() {
            return;
        }
        self.wait(|| left(since)).await;
        let waited = self.clock.now().saturating_sub(since).as_micros() as u64;
        let counters = &self.counters;
        counters.read_lease_waits.fetch_add(1, Ordering::Relaxed);
        (counters.read_lease_wait_micros).fetch_add(waited, Ordering::Relaxed);
    }

    /// Passes `index` through the gate, or returns the time until the first blocking lease ends.
    fn try_pass(&self, term: u64, index: u64, since: Duration) -> Option<Duration> {
        let mut state = self.state.lock();
        // openraft ignores the responses of an earlier term.
        if term != state.term || index <= state.passed {
            return None;
        }
        let mut left = None;
        if !state.awaited_shards.is_empty() && self.has(ReadLeaseGuard::Gate) {
            left = state.blocking_clients(index, since, self.clock.now());
        }
        for holder in state
            .followers
            .values_mut()
            .filter(|it| it.matching < index)
        {
            if holder.until.is_zero() {
                if holder.lateness.is_excluded(since) {
                    holder.lateness.blocks(index, since);
                }
                continue;
            }
            let now = self.clock.now();
            if holder.until <= now {
                self.unblock(holder, u64::MAX, holder.until);
                holder.end_leases();
            } else if self.has(ReadLeaseGuard::Gate) {
                holder.lateness.blocks(index, since);
                left = Some(left.unwrap_or(Duration::MAX).min(holder.until - now));
            }
        }
        if left.is_none() {
            state.passed = index;
        }
        left
    }

    /// Waits until `left` returns `None`, asking again after each change or the time it returned.
    pub(super) async fn wait(&self, left: impl Fn() -> Option<Duration>) {
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let Some(left) = left() else { return };
            drop(timeout(left, changed).await);
        }
    }

    /// Ends a follower's lease on a shard, unless a later message has renewed it.
    pub(crate) fn release(&self, shard: u32, node: u64, number: MessageNumber) {
        let mut state = self.state.lock();
        let Some(follower) = state.followers.get_mut(&node) else {
            return;
        };
        let is_numbered = self.has(ReadLeaseGuard::NumberedRelease);
        if (follower.leases.get(&shard)).is_none_or(|it| number <= it.granted && is_numbered) {
            return;
        }
        follower.leases.remove(&shard);
        let now = self.clock.now();
        match follower.leases.values().map(|it| it.until).max() {
            Some(until) if until > now => follower.until = until,
            _ => {
                self.unblock(follower, u64::MAX, now.min(follower.until));
                follower.end_leases();
            }
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// The time until all leases have ended, if any runs. `guard` names the reason for asking.
    pub(crate) fn remaining(&self, guard: ReadLeaseGuard) -> Option<Duration> {
        let left = self.state.lock().remaining(self.clock.now());
        left.filter(|_| self.has(guard))
    }

    /// Waits until all leases have ended. The caller must have stopped further grants.
    pub(crate) async fn wait_until_over(&self, guard: ReadLeaseGuard) {
        self.wait(|| self.remaining(guard)).await;
    }

    /// Stops granting, and waits until all leases have ended. A follower releases its lease when
    /// its next renewal is refused.
    pub(crate) async fn revoke(&self, guard: ReadLeaseGuard) -> Revocation<'_> {
        if !self.has(guard) {
            return Revocation(None);
        }
        {
            let mut state = self.state.lock();
            state.revocations += 1;
            self.revoke_clients(state.shards.values_mut());
        }
        let revocation = Revocation(Some(self));
        self.wait_until_over(guard).await;
        revocation
    }

    /// Applies the policy to a request. `changes` is the shard's change counter, and `keeps_up`
    /// tells from a match index whether the follower is caught up.
    pub(crate) fn check_policy(
        &self,
        node: u64,
        request: &LeaseRequest,
        changes: u64,
        keeps_up: impl FnOnce(u64) -> bool,
    ) -> Result<(), LeaseObstacle> {
        let mut state = self.state.lock();
        let now = self.clock.now();
        let State {
            shards, followers, ..
        } = &mut *state;
        let shard = shards
            .get_mut(&request.group)
            .filter(|it| it.version == Some(request.version));
        let shard = shard.ok_or(LeaseObstacle::Version)?;
        let follower = followers.get(&node).ok_or(LeaseObstacle::Pending)?;
        let (matching, is_holder) = (follower.matching, follower.until > now);
        let is_selective = !self.injected_bugs.grants_to_laggards;
        if self.has(ReadLeaseGuard::LateRefusal) {
            if follower.lateness.is_excluded(now) && is_selective {
                return Err(LeaseObstacle::Late);
            }
            if follower.lateness.is_late(now) && (is_holder || is_selective) {
                return Err(LeaseObstacle::Pending);
            }
        }
        let (reads, rule) = (request.reads_per_second, follower_reads_min);
        let has_shard = follower
            .leases
            .get(&request.group)
            .is_some_and(|it| it.until > now);
        let is_worthwhile = (shard.writes).is_outweighed((changes, now), reads, rule, has_shard);
        drop(state);
        match is_worthwhile {
            Some(true) if is_holder || !is_selective || keeps_up(matching) => Ok(()),
            Some(false) => Err(LeaseObstacle::WriteHeavy),
            Some(true) | None => Err(LeaseObstacle::Pending),
        }
    }

    /// The end of a lease that is granted now by a leader whose own ends at `own_end`.
    pub(super) fn lease_end(&self, own_end: Duration, now: Duration) -> Duration {
        match self.has(ReadLeaseGuard::Nesting) {
            true => own_end.min(now + READ_LEASE_LENGTH),
            false => now + READ_LEASE_LENGTH,
        }
    }

    /// Grants or renews a lease within the leader's own `lease`. `applied` is the shard's index.
    pub(crate) fn grant(
        &self,
        (node, number): (u64, MessageNumber),
        &LeaseRequest {
            group: shard, term, ..
        }: &LeaseRequest,
        applied: u64,
        lease: &Lease,
        stamper: &Stamper,
    ) -> LeaseReply {
        let state = &mut *self.state.lock();
        // Read under the lock: whoever ends the leader's lease looks for grants afterwards.
        let own_end = lease.end_in(term);
        let now = self.clock.now();
        let is_able = state.term == term && state.revocations == 0;
        let own_end = own_end.filter(|end| is_able && *end > now);
        let (Some(own_end), Some(follower)) = (own_end, state.followers.get_mut(&node)) else {
            return Err(LeaseObstacle::Pending);
        };
        let until = self.lease_end(own_end, now);
        follower.until = follower.until.max(until);
        let held = follower.leases.entry(shard).or_default();
        (held.until, held.granted) = (held.until.max(until), held.granted.max(number));
        if self.has(ReadLeaseGuard::Announcement) {
            // The follower may have got its state from a snapshot instead of a commit index.
            lease.announce_commit(state.commit_sent.max(applied));
        }
        Ok(Grant {
            length: until - now,
            // A restarted follower may have lost entries that it acknowledged.
            barrier: state.passed.max(follower.matching),
            tenure: 0,
            horizon_ms: stamper.promise_horizon(until),
        })
    }
}
