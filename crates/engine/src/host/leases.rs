//! Leader leases, published in shared memory so that the host can serve reads locally.
//!
//! All engines share one fixed array of slots that is never freed, so a reader cannot touch freed
//! memory. Slots are reused in FIFO order: a reader that briefly outlives its group sees 0 instead
//! of another group's lease.
//!
//! Leases use the steady clock, which includes system suspend. With the usual monotonic clock, a
//! lease would still look valid after a resume. For the same reason, the host calls [`lease_ticks`]
//! on every read instead of caching it or using its own clock.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::time::Instant;

use crate::limits::LEASE_SLOTS_MAX;
use crate::world::SteadyClock;

/// One unit of a lease slot's value.
const LEASE_TICK: Duration = Duration::from_millis(32);

/// Slot value of a lease that never expires, because the leader is the only voter.
pub const LEASE_FOREVER: i32 = i32::MAX;

/// Maximum distance by which a slot's index trails the applied index, so that their low 32 bits
/// remain comparable.
const INDEX_DISTANCE_MAX: u64 = 1 << 30;

struct Slots {
    values: Box<[AtomicI32]>,
    free: Mutex<VecDeque<u32>>,
}

static SLOTS: OnceLock<Slots> = OnceLock::new();

fn slots() -> &'static Slots {
    SLOTS.get_or_init(|| Slots {
        values: (0..2 * LEASE_SLOTS_MAX)
            .map(|_| AtomicI32::new(0))
            .collect(),
        free: Mutex::new((0..LEASE_SLOTS_MAX as u32).collect()),
    })
}

/// The process-wide array: all lease expiries, followed by all announced commit indexes.
pub(crate) fn lease_slots() -> &'static [AtomicI32] {
    &slots().values
}

/// The current lease tick. A lease is valid while its slot holds a greater value.
#[must_use]
pub fn lease_ticks() -> i32 {
    // Once the counter saturates, no lease is valid.
    i32::try_from(ticks_in(SteadyClock::Real.now())).unwrap_or(i32::MAX)
}

fn ticks_in(time: Duration) -> u128 {
    time.as_millis() / LEASE_TICK.as_millis()
}

/// The replica's role, as it affects the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// Another node leads, or none.
    Following,
    /// This node leads in this term.
    Leading(u64),
    /// Final: the group is closed or its storage failed.
    Ended,
}

#[derive(Debug)]
struct State {
    role: Role,
    /// The host has applied all entries of earlier terms.
    ready: bool,
    /// The last term in which the host has reported that, or 0.
    host_term: u64,
    /// The target of a leadership transfer. Revokes the lease for the rest of the term.
    transferee: Option<u64>,
    /// The voter sets; two during joint consensus.
    voters: Vec<Vec<u64>>,
    /// Send time (steady clock) of the latest request each voter acknowledged in this term.
    acknowledged: FxHashMap<u64, Duration>,
    /// The highest index that another node may know to be committed.
    announced_commit: u64,
}

/// Timing parameters of leases.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseClock {
    pub(crate) steady: SteadyClock,
    /// When the engine opened. Leases acknowledged before then are unknown.
    pub(crate) opened: Instant,
    /// Lease duration, measured from the send time of the acknowledged request.
    pub(crate) length: Duration,
}

impl LeaseClock {
    /// The expiry tick of a lease that starts at `sent`.
    fn ticks(&self, sent: Duration) -> i32 {
        expiry_tick(sent + self.length)
    }
}

/// The expiry tick of a lease that ends at `end` on the steady clock, or 0 on overflow.
pub(crate) fn expiry_tick(end: Duration) -> i32 {
    i32::try_from(ticks_in(end))
        .ok()
        .filter(|ticks| *ticks != LEASE_FOREVER)
        .unwrap_or(0)
}

/// A group's leader lease. It is valid only while this node is the leader, the host has applied all
/// earlier terms, and no other node can be elected.
#[derive(Debug)]
pub(crate) struct Lease {
    slot: u32,
    node: u64,
    clock: LeaseClock,
    state: Mutex<State>,
}

impl Lease {
    /// Allocates a slot. Returns `None` if all are in use.
    pub(crate) fn take(node: u64, clock: LeaseClock) -> Option<Self> {
        let slot = slots().free.lock().pop_front()?;
        let state = State {
            role: Role::Following,
            ready: false,
            host_term: 0,
            transferee: None,
            voters: Vec::new(),
            acknowledged: FxHashMap::default(),
            announced_commit: 0,
        };
        Some(Self {
            slot,
            node,
            clock,
            state: Mutex::new(state),
        })
    }

    pub(crate) fn slot(&self) -> u32 {
        self.slot
    }

    fn value(&self) -> &'static AtomicI32 {
        &lease_slots()[self.slot as usize]
    }

    fn index(&self) -> &'static AtomicI32 {
        &lease_slots()[LEASE_SLOTS_MAX + self.slot as usize]
    }

    /// The current time on the lease clock, used to timestamp requests.
    pub(crate) fn now(&self) -> Duration {
        self.clock.steady.now()
    }

    fn publish(&self, state: &State) {
        self.value().store(self.ticks(state), Ordering::SeqCst);
    }

    fn ticks(&self, state: &State) -> i32 {
        let leads = matches!(state.role, Role::Leading(_));
        if !leads || !state.ready || state.transferee.is_some() || state.voters.is_empty() {
            return 0;
        }
        if state.voters.iter().all(|voters| *voters == [self.node]) {
            return LEASE_FOREVER;
        }
        self.quorum_sent(state)
            .map_or(0, |sent| self.clock.ticks(sent))
    }

    /// The latest send time acknowledged by a majority of every voter set.
    fn quorum_sent(&self, state: &State) -> Option<Duration> {
        let now = self.now();
        let sent = state.voters.iter().map(|voters| {
            let times = voters.iter().filter_map(|voter| {
                if *voter == self.node {
                    Some(now)
                } else {
                    state.acknowledged.get(voter).copied()
                }
            });
            let mut times: Vec<Duration> = times.collect();
            times.sort_unstable();
            let majority = voters.len() / 2 + 1;
            times.len().checked_sub(majority).map(|place| times[place])
        });
        let sent: Option<Vec<Duration>> = sent.collect();
        sent.and_then(|sent| sent.into_iter().min())
    }

    /// When this term's lease ends, if there is one. A sole voter's has no end and returns `None`.
    pub(crate) fn end_in(&self, term: u64) -> Option<Duration> {
        let state = self.state.lock();
        let is_limited = ![0, LEASE_FOREVER].contains(&self.ticks(&state));
        let sent = self.quorum_sent(&state)?;
        (is_limited && state.role == Role::Leading(term)).then(|| sent + self.clock.length)
    }

    /// When the lease ends, if there is one. Clients can also get read leases from a sole voter.
    pub(crate) fn end_for_clients(&self) -> Option<Duration> {
        let state = self.state.lock();
        match self.ticks(&state) {
            0 => None,
            LEASE_FOREVER => Some(Duration::MAX),
            _ => Some(self.quorum_sent(&state)? + self.clock.length),
        }
    }

    /// Whether a quorum acknowledged requests sent in `term` at or after `since`.
    pub(crate) fn confirmed_since(&self, term: u64, since: Duration) -> bool {
        let state = self.state.lock();
        state.role == Role::Leading(term)
            && self.quorum_sent(&state).is_some_and(|sent| sent >= since)
    }

    /// Records an election win. The lease starts only after `host_ready`.
    pub(crate) fn lead(&self, term: u64) {
        let mut state = self.state.lock();
        if state.role != Role::Ended {
            state.role = Role::Leading(term);
            state.ready = false;
            state.transferee = None;
            state.acknowledged.clear();
            self.publish(&state);
        }
    }

    /// Revokes the lease. Must precede any action that lets another node lead.
    pub(crate) fn follow(&self) {
        let mut state = self.state.lock();
        if state.role != Role::Ended {
            state.role = Role::Following;
        }
        self.publish(&state);
    }

    /// Revokes the lease permanently.
    pub(crate) fn end(&self) {
        let mut state = self.state.lock();
        state.role = Role::Ended;
        self.publish(&state);
    }

    /// Revokes the lease until the next election win. Must precede a leadership transfer.
    pub(crate) fn revoke_for_transfer(&self, transferee: u64) {
        let mut state = self.state.lock();
        state.transferee = Some(transferee);
        self.publish(&state);
    }

    /// The target of the leadership transfer in this node's latest term as leader, if any.
    pub(crate) fn transferee(&self) -> Option<u64> {
        self.state.lock().transferee
    }

    pub(crate) fn set_voters(&self, voters: Vec<Vec<u64>>) {
        let mut state = self.state.lock();
        state.voters = voters;
        self.publish(&state);
    }

    /// Records that a voter acknowledged a request sent at `sent` in `term`.
    pub(crate) fn acknowledged(&self, term: u64, voter: u64, sent: Duration) {
        let mut state = self.state.lock();
        if state.role != Role::Leading(term) {
            return;
        }
        let newest = state.acknowledged.entry(voter).or_insert(sent);
        *newest = sent.max(*newest);
        self.publish(&state);
    }

    /// Publishes a commit index. Must precede sending it to another node, which may then reply to
    /// callers; local reads must include those writes.
    pub(crate) fn announce_commit(&self, index: u64) {
        let mut state = self.state.lock();
        if index > state.announced_commit {
            state.announced_commit = index;
            self.index().store(index as i32, Ordering::SeqCst);
        }
    }

    /// Whether the engine may return state that it has just read at the applied `index`: the lease
    /// is valid, and no other node knows of a later commit. The index is then published, so that
    /// the host cannot answer a later read from older state.
    pub(crate) fn confirm_read(&self, index: u64) -> bool {
        let mut state = self.state.lock();
        let is_valid = u128::try_from(self.value().load(Ordering::SeqCst))
            .is_ok_and(|end| end > ticks_in(self.now()));
        if !is_valid || state.announced_commit > index {
            return false;
        }
        state.announced_commit = index;
        self.index().store(index as i32, Ordering::SeqCst);
        true
    }

    /// Keeps the published index close enough to the applied `index` to be compared.
    pub(crate) fn record_applied(&self, index: u64) {
        let least = index.saturating_sub(INDEX_DISTANCE_MAX);
        if least > 0 {
            self.announce_commit(least);
        }
    }

    /// Whether a voter acknowledged a request sent at or after `since`.
    pub(crate) fn heard_since(&self, voter: u64, since: Duration) -> bool {
        let state = self.state.lock();
        let newest = state.acknowledged.get(&voter);
        newest.is_some_and(|sent| *sent >= since)
    }

    /// The term in which this node leads.
    pub(crate) fn leading_term(&self) -> Option<u64> {
        match self.state.lock().role {
            Role::Leading(term) => Some(term),
            Role::Following | Role::Ended => None,
        }
    }

    /// Whether this node leads, its host knows that, and no transfer of leadership has begun.
    pub(crate) fn is_ready(&self) -> bool {
        let state = self.state.lock();
        matches!(state.role, Role::Leading(_)) && state.ready && state.transferee.is_none()
    }

    /// The term in which the host believes that it leads.
    pub(crate) fn host_term(&self) -> u64 {
        self.state.lock().host_term
    }

    /// Records that the host has applied all entries committed before `term`.
    pub(crate) fn host_ready(&self, term: u64) {
        let mut state = self.state.lock();
        state.host_term = term;
        if state.role == Role::Leading(term) {
            state.ready = true;
            self.publish(&state);
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.value().store(0, Ordering::SeqCst);
        self.index().store(0, Ordering::SeqCst);
        slots().free.lock().push_back(self.slot);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LENGTH: Duration = Duration::from_millis(1480);

    fn take() -> Lease {
        // Puts the times used by the tests in the past.
        let opened = Instant::now() - Duration::from_secs(10);
        let clock = LeaseClock {
            steady: SteadyClock::Simulated(opened),
            opened,
            length: LENGTH,
        };
        Lease::take(1, clock).unwrap()
    }

    fn value(lease: &Lease) -> i32 {
        lease_slots()[lease.slot() as usize].load(Ordering::SeqCst)
    }

    #[test]
    fn requires_leadership_and_a_ready_host_in_the_same_term() {
        let lease = take();
        lease.host_ready(1);
        assert_eq!(value(&lease), 0, "nobody leads");
        lease.lead(2);
        assert_eq!(value(&lease), 0, "the host is not ready");
        lease.host_ready(2);
        assert_eq!(value(&lease), 0, "other voters could elect another");
        lease.set_voters(vec![vec![1]]);
        assert_eq!(value(&lease), LEASE_FOREVER);
        lease.lead(3);
        lease.host_ready(2);
        assert_eq!(value(&lease), 0, "ready for an older term");
        lease.host_ready(3);
        assert_eq!(value(&lease), LEASE_FOREVER);
        lease.follow();
        assert_eq!(value(&lease), 0);
        lease.host_ready(3);
        assert_eq!(value(&lease), 0, "it follows");
        lease.lead(4);
        lease.end();
        lease.lead(5);
        lease.host_ready(5);
        assert_eq!(value(&lease), 0, "ended for good");
    }

    #[test]
    fn starts_at_the_send_time_acknowledged_by_a_quorum() {
        let lease = take();
        let ticks = |sent: Duration| lease.clock.ticks(sent);
        let at = Duration::from_millis;
        lease.set_voters(vec![vec![1, 2, 3, 4, 5]]);
        lease.lead(7);
        lease.host_ready(7);
        lease.acknowledged(7, 2, at(100));
        assert_eq!(value(&lease), 0, "two of five");
        lease.acknowledged(7, 3, at(200));
        assert_eq!(value(&lease), ticks(at(100)));
        assert_eq!(value(&lease), 1580 / 32, "rounded down");
        lease.acknowledged(7, 4, at(300));
        assert_eq!(value(&lease), ticks(at(200)));
        lease.acknowledged(7, 4, at(50));
        assert_eq!(value(&lease), ticks(at(200)), "late answers change nothing");
        lease.acknowledged(6, 5, at(900));
        assert_eq!(value(&lease), ticks(at(200)), "of another term");
        lease.acknowledged(7, 9, at(900));
        assert_eq!(value(&lease), ticks(at(200)), "no voter");
        lease.set_voters(vec![vec![1, 2, 3, 4, 5], vec![1, 2, 9]]);
        assert_eq!(value(&lease), ticks(at(200)), "both sets must agree");
        lease.set_voters(vec![vec![1, 2, 3, 4, 5], vec![2, 6, 9]]);
        assert_eq!(value(&lease), ticks(at(100)));
        lease.set_voters(vec![vec![6, 7, 9]]);
        assert_eq!(value(&lease), 0);
        lease.set_voters(vec![vec![1, 2, 3]]);
        lease.revoke_for_transfer(2);
        lease.acknowledged(7, 2, at(2000));
        lease.host_ready(7);
        assert_eq!(value(&lease), 0, "withheld for the rest of the term");
        lease.lead(8);
        lease.host_ready(8);
        assert_eq!(value(&lease), 0, "what an older term heard does not count");
        lease.acknowledged(8, 2, at(2000));
        assert_eq!(value(&lease), ticks(at(2000)));
    }

    #[test]
    fn publishes_the_highest_announced_commit_index() {
        let lease = take();
        let shown =
            || lease_slots()[LEASE_SLOTS_MAX + lease.slot() as usize].load(Ordering::SeqCst);
        lease.announce_commit(7);
        lease.announce_commit(5);
        assert_eq!(shown(), 7);
        lease.record_applied(1000);
        assert_eq!(shown(), 7, "near enough to be compared");
        let far = (1 << 33) + 5;
        lease.record_applied(far);
        assert_eq!(shown(), (far - INDEX_DISTANCE_MAX) as i32);
        lease.announce_commit(far + 1);
        assert_eq!(shown(), 6);
    }

    #[test]
    fn an_engine_read_needs_the_lease_and_every_announced_commit_and_is_announced() {
        let lease = take();
        lease.set_voters(vec![vec![1, 2, 3]]);
        lease.lead(7);
        lease.host_ready(7);
        lease.acknowledged(7, 2, lease.now() - 2 * LENGTH);
        assert!(!lease.confirm_read(5), "the lease has expired");
        lease.acknowledged(7, 2, lease.now());
        lease.announce_commit(6);
        assert!(!lease.confirm_read(5), "a follower may have returned more");
        assert!(lease.confirm_read(8));
        assert_eq!(lease.index().load(Ordering::SeqCst), 8);
        lease.revoke_for_transfer(2);
        assert!(!lease.confirm_read(8));
    }

    #[test]
    fn no_lease_after_tick_overflow() {
        let clock = take().clock;
        let end = LEASE_TICK * i32::MAX as u32;
        assert_eq!(clock.ticks(end), 0);
        assert_eq!(clock.ticks(end - LENGTH), 0);
        assert_eq!(clock.ticks(end - LENGTH - LEASE_TICK), i32::MAX - 1);
    }

    #[test]
    fn freed_slots_are_cleared_and_reused_last() {
        let first = take();
        let slot = first.slot();
        first.set_voters(vec![vec![1]]);
        first.lead(1);
        first.host_ready(1);
        drop(first);
        assert_eq!(lease_slots()[slot as usize].load(Ordering::SeqCst), 0);
        let next: Vec<Lease> = (0..100).map(|_| take()).collect();
        assert!(next.iter().all(|lease| lease.slot() != slot));
    }
}
