//! The leader's record of the clients that hold read leases on a shard, and of the invalidations
//! that they have yet to acknowledge. `docs/internals/client-leases.md` describes the protocol.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::network::invalidations::{Invalidation, Poll};
use crate::network::lease_messages::MessageNumber;
use crate::raft::replication::lease_policy::{Lateness, Punctuality, StallBudget};
use crate::shards::LeaseObstacle;
use crate::statistics::Counters;
use crate::world::{InjectedBugs, ReadLeaseGuard};

/// Clients with a lease on one shard. Each costs a message per write.
const HOLDERS_MAX: usize = 64;

/// Former holders whose delays are remembered. The stall budget covers the forgotten ones.
const FORMER_HOLDERS_MAX: usize = 256;

/// An invalidation with more hashes counts for all keys.
const HASHES_MAX: usize = 8 * 1024;

struct Holder {
    /// Identifies this unbroken run of grants.
    tenure: u64,
    /// The end of its lease on the steady clock.
    until: Duration,
    /// Its newest message that got a grant.
    granted: MessageNumber,
    /// It has marked the entries up to this index, or has them under its floor.
    acknowledged: u64,
    /// It is asked to release its lease, and gets no renewal.
    is_revoked: bool,
    history: History,
}

/// What is remembered of a client from one tenure to the next.
#[derive(Default)]
struct History {
    lateness: Lateness,
    punctuality: Punctuality,
}

/// Charges the waits of commits to their holders and to all clients together.
struct Delays {
    budget: StallBudget,
    former: BTreeMap<u64, History>,
    counters: Arc<Counters>,
}

impl Delays {
    /// A client cannot prove itself while the budget is spent, or it could go on exceeding it.
    fn acknowledged(&mut self, history: &mut History, index: u64, now: Duration) {
        if !history.lateness.is_late(now) && !self.budget.is_spent(now) {
            history.punctuality = Punctuality::OnTime;
        }
        self.unblock(history, index, now);
    }

    fn unblock(&mut self, history: &mut History, index: u64, now: Duration) {
        if let Some(since) = history.lateness.late_since(index, now) {
            self.budget.charge(since, now);
            history.punctuality = history.punctuality.after_delay();
        }
        if history.lateness.unblocks(index, now) {
            (self.counters.read_lease_backoffs).fetch_add(1, Ordering::Relaxed);
        }
    }

    fn retire(&mut self, node: u64, holder: &mut Holder, now: Duration) {
        let mut history = std::mem::take(&mut holder.history);
        self.unblock(&mut history, u64::MAX, now.min(holder.until));
        if history.lateness.was_ever_late() || history.punctuality == Punctuality::OnTime {
            if self.former.len() >= FORMER_HOLDERS_MAX {
                self.former.pop_first();
            }
            self.former.insert(node, history);
        }
    }
}

/// The answer to a poll.
pub(super) enum Polled {
    /// The tenure is over or revoked.
    Ended,
    Changed(Invalidation),
    /// There is nothing to report. The lease runs for this long.
    Unchanged(Duration),
}

/// The holders without a replica. Times are on the steady clock.
///
/// A holder's record lasts exactly as long as its lease. While it exists, each appended entry that
/// changes keys is kept until the holder has acknowledged it.
pub(super) struct ClientHolders {
    holders: BTreeMap<u64, Holder>,
    /// In log order. None of them has committed, so the limits on proposals bound their number.
    pending: VecDeque<Invalidation>,
    /// The index of the log's last entry, as of the last use.
    pub(super) appended: u64,
    delays: Delays,
    injected_bugs: InjectedBugs,
}

/// The first index after `acknowledged` that needs an acknowledgement.
fn next_pending(pending: &VecDeque<Invalidation>, acknowledged: u64) -> u64 {
    let next = pending.get(pending.partition_point(|it| it.index <= acknowledged));
    next.map_or(u64::MAX, |it| it.index)
}

impl ClientHolders {
    pub(super) fn new(counters: Arc<Counters>, injected_bugs: InjectedBugs) -> Self {
        Self {
            holders: BTreeMap::new(),
            pending: VecDeque::new(),
            appended: 0,
            delays: Delays {
                budget: StallBudget::default(),
                former: BTreeMap::new(),
                counters,
            },
            injected_bugs,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.holders.is_empty()
    }

    /// When each lease ends.
    pub(super) fn ends(&self) -> impl Iterator<Item = Duration> {
        self.holders.values().map(|it| it.until)
    }

    pub(super) fn tenure_of(&self, node: u64) -> Option<u64> {
        self.holders.get(&node).map(|it| it.tenure)
    }

    /// Forgets the holders whose leases are over, and the entries that all others have.
    pub(super) fn prune(&mut self, now: Duration) {
        self.holders.retain(|node, holder| {
            if holder.until <= now {
                self.delays.retire(*node, holder, now);
            }
            holder.until > now
        });
        let acknowledged = self.holders.values().map(|it| it.acknowledged).min();
        let acknowledged = acknowledged.unwrap_or(u64::MAX);
        let done = self.pending.partition_point(|it| it.index <= acknowledged);
        self.pending.drain(..done);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn push(&mut self, invalidation: Invalidation) {
        self.pending.push_back(invalidation);
    }

    /// The time until the first lease ends whose holder keeps `index` from committing.
    pub(super) fn blocking(
        &mut self,
        index: u64,
        since: Duration,
        now: Duration,
    ) -> Option<Duration> {
        self.prune(now);
        let holders = self.holders.values_mut();
        let blocking = holders.filter(|it| next_pending(&self.pending, it.acknowledged) <= index);
        let left = blocking.map(|holder| {
            holder.history.lateness.blocks(index, since);
            holder.until - now
        });
        left.min()
    }

    /// Records the acknowledgement in a poll. Returns whether it is new.
    pub(super) fn acknowledge(&mut self, node: u64, poll: Poll, now: Duration) -> bool {
        let index = poll.acknowledged.min(self.appended);
        let holder = self.holders.get_mut(&node);
        let holder = holder.filter(|it| it.tenure == poll.tenure && it.acknowledged < index);
        let Some(holder) = holder else { return false };
        holder.acknowledged = index;
        let passable = next_pending(&self.pending, index) - 1;
        (self.delays).acknowledged(&mut holder.history, passable, now.min(holder.until));
        true
    }

    /// Collects the entries that a holder has not acknowledged.
    pub(super) fn poll(&self, node: u64, tenure: u64, now: Duration) -> Polled {
        let holder = self.holders.get(&node);
        let holder = holder.filter(|it| it.tenure == tenure && it.until > now && !it.is_revoked);
        let Some(holder) = holder else {
            return Polled::Ended;
        };
        let mut entries = self
            .pending
            .iter()
            .filter(|it| it.index > holder.acknowledged);
        let Some(mut merged) = entries.next().cloned() else {
            return Polled::Unchanged(holder.until - now);
        };
        for entry in entries {
            merged.index = entry.index;
            match (&mut merged.hashes, &entry.hashes) {
                (Some(all), Some(more)) => all.extend(more),
                _ => merged.hashes = None,
            }
        }
        merged.hashes.take_if(|it| it.len() > HASHES_MAX);
        Polled::Changed(merged)
    }

    /// Applies the rules on the number and the delays of holders. Returns whether `node` is one.
    pub(super) fn admit(&mut self, node: u64, now: Duration) -> Result<bool, LeaseObstacle> {
        self.prune(now);
        let holder = self.holders.get(&node);
        let history = (holder.map(|it| &it.history)).or(self.delays.former.get(&node));
        let punctuality = history.map(|it| it.punctuality).unwrap_or_default();
        let lateness = history.map(|it| &it.lateness);
        let is_excluded = !self.delays.budget.admits(punctuality, now)
            || lateness.is_some_and(|it| it.is_excluded(now));
        let is_late = lateness.is_some_and(|it| it.is_late(now));
        let minds_delays = self.injected_bugs.has(ReadLeaseGuard::LateRefusal);
        match holder {
            _ if minds_delays && is_excluded && !self.injected_bugs.grants_to_laggards => {
                Err(LeaseObstacle::Late)
            }
            Some(it) if it.is_revoked || (minds_delays && is_late) => Err(LeaseObstacle::Pending),
            None if self.holders.len() >= HOLDERS_MAX => Err(LeaseObstacle::TooManyHolders),
            _ => Ok(holder.is_some()),
        }
    }

    /// Begins or extends a lease, and returns its tenure.
    pub(super) fn grant(
        &mut self,
        (node, number): (u64, MessageNumber),
        until: Duration,
        new_tenure: impl FnOnce() -> u64,
    ) -> u64 {
        let holder = self.holders.entry(node).or_insert_with(|| Holder {
            tenure: new_tenure(),
            until,
            granted: number,
            acknowledged: self.appended,
            is_revoked: false,
            history: self.delays.former.remove(&node).unwrap_or_default(),
        });
        holder.until = holder.until.max(until);
        holder.granted = holder.granted.max(number);
        holder.tenure
    }

    /// Ends a lease, unless a later message has renewed it.
    pub(super) fn release(&mut self, node: u64, number: MessageNumber, now: Duration) {
        let is_numbered = self.injected_bugs.has(ReadLeaseGuard::NumberedRelease);
        let is_outdated = |it: &Holder| number <= it.granted && is_numbered;
        if !self.holders.get(&node).is_some_and(is_outdated)
            && let Some(mut holder) = self.holders.remove(&node)
        {
            self.delays.retire(node, &mut holder, now);
            self.prune(now);
        }
    }

    /// Asks all holders to release their leases.
    pub(super) fn revoke(&mut self) {
        (self.holders.values_mut()).for_each(|holder| holder.is_revoked = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(250);

    fn holders() -> ClientHolders {
        ClientHolders::new(Arc::default(), InjectedBugs::default())
    }

    #[test]
    fn holders_are_limited_until_one_releases() {
        let (mut holders, now) = (holders(), Duration::ZERO);
        for node in 0..HOLDERS_MAX as u64 {
            assert_eq!(holders.admit(node, now), Ok(false));
            holders.grant((node, (1, 1)), LEASE, || 1);
        }
        assert_eq!(holders.admit(100, now), Err(LeaseObstacle::TooManyHolders));
        assert_eq!(holders.admit(0, now), Ok(true));
        holders.release(0, (1, 2), now);
        assert_eq!(holders.admit(100, now), Ok(false));
    }

    /// Grants `node` a lease if it is admitted, and lets it acknowledge a write after `delay`.
    fn write_with(holders: &mut ClientHolders, node: u64, now: Duration, delay: Duration) -> bool {
        if holders.admit(node, now).is_err() {
            return false;
        }
        let tenure = holders.grant((node, (1, 1)), now + LEASE, || 1);
        holders.appended += 1;
        let (index, hashes) = (holders.appended, None);
        holders.push(Invalidation { index, hashes });
        holders.blocking(index, now, now);
        let poll = Poll {
            group: 1,
            tenure,
            acknowledged: index,
        };
        holders.acknowledge(node, poll, now + delay);
        holders.release(node, (1, 2), now + delay);
        true
    }

    const FAR: Duration = Duration::from_millis(100);

    #[test]
    fn a_client_that_is_on_time_keeps_its_lease_among_ever_new_late_ones() {
        let (mut holders, mut refused) = (holders(), 0);
        for round in 1..=200 {
            let (now, far) = (LEASE * round, u64::from(round));
            assert!(write_with(&mut holders, 0, now, Duration::ZERO), "{round}");
            refused += u32::from(!write_with(&mut holders, far, now, FAR));
        }
        assert!(refused > 150, "{refused}");
    }

    #[test]
    fn clients_that_stay_late_leave_room_for_new_ones() {
        let mut holders = holders();
        for round in 1..=2_000 {
            let now = FAR * round;
            write_with(&mut holders, u64::from(round % 6), now, FAR);
            let admitted = holders.admit(100, now + FAR);
            assert!(round < 200 || admitted.is_ok(), "{round}");
        }
    }

    #[test]
    fn clients_that_are_late_every_other_time_stall_writes_for_a_small_share_of_the_time() {
        let (mut holders, mut stalled) = (holders(), Duration::ZERO);
        let rounds = 20_000;
        for round in 1..=rounds {
            let (node, now) = (u64::from(round % 50), FAR * round);
            write_with(&mut holders, node, now, Duration::ZERO);
            stalled += FAR * u32::from(write_with(&mut holders, node, now, FAR));
        }
        assert!(stalled < FAR * rounds / 19, "{stalled:?}");
    }

    #[test]
    fn silent_clients_with_ever_new_ids_stall_writes_for_a_small_share_of_the_time() {
        let (mut holders, mut stalled) = (holders(), Duration::ZERO);
        let rounds = 4_000;
        for round in 1..=rounds {
            let (node, now) = (u64::from(round), LEASE * round);
            if holders.admit(node, now).is_ok() {
                holders.grant((node, (1, 1)), now + LEASE, || 1);
                holders.appended = node;
                let (index, hashes) = (node, None);
                holders.push(Invalidation { index, hashes });
                stalled += holders.blocking(index, now, now).unwrap();
            }
        }
        assert!(stalled > LEASE * rounds / 25, "leases resume: {stalled:?}");
        assert!(stalled < LEASE * rounds / 19, "{stalled:?}");
        assert!(holders.delays.former.len() <= FORMER_HOLDERS_MAX);
    }
}
