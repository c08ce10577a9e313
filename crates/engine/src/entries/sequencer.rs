//! Decides on a shard's leader whether an entry of commands goes to the host or into a *round* of
//! puts, and keeps each sender's call order between the two. See docs/internals/puts.md.
//!
//! Invariants, for the commands of one sender on one key:
//! - They leave in the order in which they were sent.
//! - None joins a round while an earlier one that went to the host is unacknowledged. The host may
//!   still be holding that one, or may have asked for a retry.
//! - None leaves while an earlier one is in another round, which may never reach the log.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft_kv_state::SessionMark;
use rustc_hash::FxHashMap;

use crate::entries::entry_layout::{STORED_HEADER_BYTES, batches};
use crate::entries::order::follows;
use crate::entries::puts::{put_in, records_in};
use crate::world::{InjectedBugs, PutGuard};

/// Entries of one sender that are queued or in rounds. A sender keeps eight in flight, and sends
/// more after it abandons those.
const SENDER_ENTRIES_MAX: usize = 16;

/// Senders that are added before the idle ones are forgotten.
const SENDERS_PER_SWEEP: usize = 1024;

/// Keys tracked per sender. Beyond this, all of its keys count as being with the host.
const HOST_KEYS_MAX: usize = 1024;

/// A round is full at this many entries, which bounds its sessions, or at this size.
const ROUND_ENTRIES_MAX: usize = 256;
const ROUND_BYTES_MAX: usize = 512 * 1024;

/// An entry of one sender's commands.
#[derive(Debug)]
pub(crate) struct Arrival {
    /// The handle for its reply.
    pub(crate) ticket: u64,
    pub(crate) stored: Bytes,
    /// Whether another node waits for the results.
    pub(crate) results: bool,
    pub(crate) session: SessionMark,
    /// The number of its first batch.
    batch: u64,
    /// The hashes of its keys.
    pub(crate) hashes: Vec<u32>,
    highest_request: u64,
    /// Whether a command has no key, and so may concern all.
    is_keyless: bool,
    has_only_puts: bool,
}

impl Arrival {
    pub(crate) fn new(ticket: u64, stored: Bytes, results: bool) -> Self {
        let mut arrival = Self {
            ticket,
            stored: stored.clone(),
            results,
            session: SessionMark {
                node: 0,
                incarnation: 0,
                acknowledged: 0,
            },
            batch: 0,
            hashes: Vec::with_capacity(stored.len() / 64),
            highest_request: 0,
            is_keyless: false,
            has_only_puts: true,
        };
        for (at, batch) in batches(&stored[STORED_HEADER_BYTES..]).enumerate() {
            if at == 0 {
                arrival.session.node = batch.origin.node;
                arrival.session.incarnation = batch.origin.incarnation;
                arrival.batch = batch.origin.number;
            }
            arrival.session.acknowledged = batch.acknowledged;
        }
        for record in records_in(&stored) {
            arrival.hashes.push(record.claimed_hash().hash);
            arrival.highest_request = arrival.highest_request.max(record.request);
            arrival.is_keyless |= record.key.is_empty();
            arrival.has_only_puts = arrival.has_only_puts && put_in(&record).is_some();
        }
        arrival.has_only_puts &= !arrival.hashes.is_empty();
        arrival
    }

    fn sender(&self) -> (u64, u32) {
        (self.session.node, self.session.incarnation)
    }
}

/// The arrivals whose puts share a log entry.
#[derive(Debug, Default)]
pub(crate) struct Round {
    number: u64,
    pub(crate) arrivals: Vec<Arrival>,
    pub(crate) puts: usize,
    bytes: usize,
}

/// The receiver of a [`Sequencer`]'s decisions. It is called in each sender's order.
pub(crate) trait Outlet {
    /// Whether the shard's state allows these puts.
    fn accepts_puts(&self, arrival: &Arrival) -> bool;
    /// Passes commands to the host. `follows` is the last batch of their chain that went there.
    fn run(&self, arrival: Arrival, follows: u64);
    /// Tells the sender that none of the commands ran.
    fn refuse(&self, arrival: Arrival);
}

#[derive(Debug, Default)]
struct Sender {
    /// The first batch number of its last accepted entry, and of the last that went to the host.
    last_batch: u64,
    last_host_batch: u64,
    acknowledged: u64,
    waiting: VecDeque<Arrival>,
    /// By hash, its highest request that went to the host.
    with_host: FxHashMap<u32, u64>,
    /// Requests below this number may have gone to the host on any key.
    with_host_below: u64,
    /// By hash, the unfinished round that has its puts.
    in_rounds: FxHashMap<u32, u64>,
    entries_in_rounds: usize,
    is_recent: bool,
}

impl Sender {
    fn acknowledge(&mut self, acknowledged: u64) {
        if acknowledged > self.acknowledged {
            self.acknowledged = acknowledged;
            self.with_host.retain(|_, request| *request >= acknowledged);
        }
    }

    fn may_be_with_host(&self, hashes: &[u32]) -> bool {
        self.acknowledged < self.with_host_below
            || (!self.with_host.is_empty()
                && hashes.iter().any(|it| self.with_host.contains_key(it)))
    }

    /// Whether the arrival shares a key with an unfinished round other than `joined`.
    fn would_overtake(&self, arrival: &Arrival, joined: Option<u64>) -> bool {
        let is_other = |hash| (self.in_rounds.get(hash)).is_some_and(|it| Some(*it) != joined);
        !self.in_rounds.is_empty() && (arrival.is_keyless || arrival.hashes.iter().any(is_other))
    }

    /// Records that an arrival goes to the host. Without `by_key`, that is cheaper and coarser.
    fn note_with_host(&mut self, arrival: &Arrival, by_key: bool) {
        let request = arrival.highest_request;
        let fits = self.with_host.len() + arrival.hashes.len() <= HOST_KEYS_MAX;
        if !by_key || !fits || arrival.is_keyless {
            self.with_host_below = self.with_host_below.max(request + 1);
            return;
        }
        for hash in &arrival.hashes {
            let highest = self.with_host.entry(*hash).or_default();
            *highest = request.max(*highest);
        }
    }
}

/// The senders of one shard, and its rounds that have not been proposed yet.
#[derive(Debug, Default)]
pub(crate) struct Sequencer {
    /// Whether the host allows puts.
    pub(crate) is_allowed: bool,
    senders: BTreeMap<(u64, u32), Sender>,
    added_since_sweep: usize,
    /// The round that arrivals join.
    open: Round,
    full: VecDeque<Round>,
    /// The number of proposed rounds that have not ended.
    pub(crate) in_flight: usize,
    injected_bugs: InjectedBugs,
}

impl Sequencer {
    pub(crate) fn new(injected_bugs: InjectedBugs) -> Self {
        Self {
            injected_bugs,
            ..Self::default()
        }
    }

    /// Takes a sender's next entry. Refuses it if its predecessor was not accepted here.
    pub(crate) fn admit(&mut self, arrival: Arrival, outlet: &impl Outlet) {
        let name = arrival.sender();
        if !self.senders.contains_key(&name) {
            self.sweep();
        }
        let sender = self.senders.entry(name).or_default();
        let is_next = [0, sender.last_batch].contains(&follows(&arrival.stored))
            || !self.injected_bugs.has_for_puts(PutGuard::Predecessor);
        if !is_next || sender.waiting.len() + sender.entries_in_rounds >= SENDER_ENTRIES_MAX {
            return outlet.refuse(arrival);
        }
        sender.is_recent = true;
        sender.last_batch = arrival.batch;
        sender.waiting.push_back(arrival);
        self.advance(name, outlet);
    }

    /// Forgets the senders that were idle since the last sweep. That is as safe as a new leader.
    fn sweep(&mut self) {
        self.added_since_sweep += 1;
        if self.added_since_sweep >= SENDERS_PER_SWEEP {
            self.added_since_sweep = 0;
            self.senders
                .retain(|_, it| std::mem::take(&mut it.is_recent) || it.entries_in_rounds > 0);
        }
    }

    /// Passes on a sender's waiting entries, up to the first that has to wait for a round.
    fn advance(&mut self, name: (u64, u32), outlet: &impl Outlet) {
        let Some(sender) = self.senders.get_mut(&name) else {
            return;
        };
        let has = |guard| self.injected_bugs.has_for_puts(guard);
        while let Some(arrival) = sender.waiting.pop_front() {
            sender.acknowledge(arrival.session.acknowledged);
            let joins = self.is_allowed
                && arrival.has_only_puts
                && !(sender.may_be_with_host(&arrival.hashes) && has(PutGuard::BehindHost))
                && outlet.accepts_puts(&arrival);
            let joined = joins.then_some(self.open.number);
            if sender.would_overtake(&arrival, joined) && has(PutGuard::BehindRound) {
                return sender.waiting.push_front(arrival);
            }
            if follows(&arrival.stored) == 0 {
                sender.last_host_batch = 0;
            }
            if !joins {
                sender.note_with_host(&arrival, self.is_allowed);
                let follows = std::mem::replace(&mut sender.last_host_batch, arrival.batch);
                outlet.run(arrival, follows);
                continue;
            }
            let round = &mut self.open;
            (sender.in_rounds).extend(arrival.hashes.iter().map(|hash| (*hash, round.number)));
            sender.entries_in_rounds += 1;
            round.puts += arrival.hashes.len();
            round.bytes += arrival.stored.len();
            round.arrivals.push(arrival);
            if round.arrivals.len() >= ROUND_ENTRIES_MAX || round.bytes >= ROUND_BYTES_MAX {
                self.full.push_back(round.close());
            }
        }
    }

    /// The number of puts that wait to be proposed.
    pub(crate) fn queued(&self) -> usize {
        self.open.puts + self.full.iter().map(|it| it.puts).sum::<usize>()
    }

    /// Whether the next round must not wait for further puts.
    pub(crate) fn is_urgent(&self) -> bool {
        !self.is_allowed || !self.full.is_empty()
    }

    /// Takes the next round to propose. The caller must [`end`](Self::end) it.
    pub(crate) fn take(&mut self) -> Option<Round> {
        let open = &mut self.open;
        let round = (self.full.pop_front()).or_else(|| (open.puts > 0).then(|| open.close()))?;
        self.in_flight += 1;
        Some(round)
    }

    /// Releases the entries that waited for a round. If it may not have been applied, refuses them,
    /// and those that its senders have sent since.
    pub(crate) fn end(&mut self, round: &Round, is_applied: bool, outlet: &impl Outlet) {
        self.in_flight -= 1;
        for arrival in &round.arrivals {
            let Some(sender) = self.senders.get_mut(&arrival.sender()) else {
                continue;
            };
            sender.entries_in_rounds -= 1;
            for hash in &arrival.hashes {
                sender.in_rounds.remove(hash);
            }
            if !is_applied && self.injected_bugs.has_for_puts(PutGuard::FailedRound) {
                sender.last_batch = 0;
                sender.waiting.drain(..).for_each(|it| outlet.refuse(it));
            }
        }
        for arrival in &round.arrivals {
            self.advance(arrival.sender(), outlet);
        }
    }
}

impl Round {
    /// Returns this round, and leaves the next one in its place.
    fn close(&mut self) -> Self {
        let next = Self {
            number: self.number + 1,
            ..Self::default()
        };
        std::mem::replace(self, next)
    }
}

#[cfg(test)]
#[path = "sequencer_tests.rs"]
mod tests;
