//! The holder's side of a read lease. `docs/internals/read-leases.md` describes the protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use raft_kv_routing::{HashRange, KeyspaceHasher};
use raft_kv_state::Entry;

use crate::world::{InjectedBugs, ReadLeaseGuard};

/// The number of a follower's slots.
const SLOTS: usize = 2048;

/// Why a holder has no read lease. The numbers are sent to other nodes and shared with the host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseObstacle {
    /// None is requested, or the leader cannot grant one right now.
    Pending = 0,
    /// The shard has too many writes for this node's reads.
    WriteHeavy = 1,
    /// This node has delayed writes.
    Late = 2,
    /// The leader has another module version, or allows no read leases.
    Version = 3,
    /// The leader runs a release without read leases.
    Unsupported = 4,
    /// Final: the replica is closed, or the client's demand has ended.
    Closed = 5,
    /// Too many other clients hold a lease on the shard.
    TooManyHolders = 6,
}

/// The cells that the host reads. `docs/internals/boundary.md` has the layout. All but the first
/// hold the bits of an `f64`.
#[derive(Debug)]
pub struct ReadLeaseMemory(Box<[AtomicU64]>);

impl ReadLeaseMemory {
    /// The expiry tick in the low half, and a [`LeaseObstacle`] in the high half.
    pub const LEASE: usize = 0;
    /// The position of the last applied entry.
    pub const APPLIED: usize = 1;
    /// A mark that counts for all keys.
    pub const FLOOR: usize = 2;
    /// The time (Unix ms) that the shard does not pass during the lease.
    pub const HORIZON: usize = 3;
    /// The first owned hash.
    pub const START: usize = 4;
    /// The exclusive end of the owned range.
    pub const END: usize = 5;
    /// The first slot. Each has the position of the last entry that changes one of its keys.
    pub const MARKS: usize = 6;

    pub(super) fn new(slots: usize) -> Self {
        let cells = (0..Self::MARKS + slots).map(|_| AtomicU64::new(0));
        let memory = Self(cells.collect());
        memory.set(Self::FLOOR, f64::INFINITY);
        memory
    }

    /// All cells.
    #[must_use]
    pub fn cells(&self) -> &[AtomicU64] {
        &self.0
    }

    /// The number in a cell.
    #[must_use]
    pub fn get(&self, cell: usize) -> f64 {
        f64::from_bits(self.0[cell].load(Ordering::SeqCst))
    }

    /// The cell of a key's slot. The number of slots is a power of two.
    #[must_use]
    pub fn slot_of(&self, hash: u32) -> usize {
        Self::MARKS + (hash as usize & (self.0.len() - Self::MARKS - 1))
    }

    pub(super) fn mark(&self, hash: u32, position: f64) {
        self.set(self.slot_of(hash), position);
    }

    pub(super) fn set_lease(&self, until: i32, obstacle: LeaseObstacle) {
        let cell = (obstacle as u64) << 32 | u64::from(until as u32);
        self.0[Self::LEASE].store(cell, Ordering::SeqCst);
    }

    pub(super) fn set(&self, cell: usize, value: f64) {
        self.0[cell].store(value.to_bits(), Ordering::SeqCst);
    }

    pub(super) fn set_range(&self, range: Option<HashRange>) {
        self.set(Self::START, range.map_or(0, |it| it.start()).into());
        self.set(Self::END, range.map_or(0, |it| it.end()).into());
    }
}

/// A leader's term and node id. In openraft, several nodes can lead one after another in a term.
pub(crate) type LeaderId = (u64, u64);

/// A lease as its holder received it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeldGrant {
    pub(crate) leader: LeaderId,
    /// Entries up to this index may commit without this node's acknowledgement.
    pub(crate) barrier: u64,
    /// Only a client's lease has one.
    pub(crate) tenure: u64,
    /// The expiry tick.
    pub(crate) until: i32,
    pub(crate) horizon_ms: f64,
}

/// What a request must carry, and what its grant must be presented with.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTicket {
    pub(crate) version: u64,
    pub(super) epoch: u64,
}

struct State {
    /// Allocated on first use.
    memory: Option<Arc<ReadLeaseMemory>>,
    /// The hash of the host's module version, if it allows read leases.
    version: Option<u64>,
    is_loaded: bool,
    is_marking: bool,
    /// The leader and index of the log's last entry.
    log_end: (LeaderId, u64),
    applied: u64,
    range: Option<HashRange>,
    /// Counts releases, each of which cancels the requests before it. A *position* is a log index
    /// plus this, so a release also invalidates the host's stamps, even if the index stays.
    epoch: u64,
    /// A grant whose barrier is not in the log yet.
    pending: Option<HeldGrant>,
    until: i32,
    obstacle: LeaseObstacle,
}

impl State {
    fn position(&self, index: u64) -> f64 {
        (index + self.epoch) as f64
    }

    fn usable_version(&self) -> Option<u64> {
        let is_usable = self.is_loaded && self.obstacle != LeaseObstacle::Closed;
        self.version.filter(|_| is_usable)
    }

    /// The memory, while it is kept up to date.
    fn marks(&self) -> Option<&ReadLeaseMemory> {
        self.memory.as_deref().filter(|_| self.is_marking)
    }

    fn memory(&mut self) -> Arc<ReadLeaseMemory> {
        let new = || Arc::new(ReadLeaseMemory::new(SLOTS));
        let memory = self.memory.get_or_insert_with(new).clone();
        self.publish_lease();
        memory
    }

    fn publish_lease(&self) {
        if let Some(memory) = &self.memory {
            memory.set_lease(self.until, self.obstacle);
        }
    }

    fn activate(&mut self, grant: HeldGrant) {
        let Some(memory) = self.marks() else { return };
        // The host reads the horizon after the lease.
        let horizon_ms = memory.get(ReadLeaseMemory::HORIZON).max(grant.horizon_ms);
        memory.set(ReadLeaseMemory::HORIZON, horizon_ms);
        self.until = self.until.max(grant.until);
        self.obstacle = LeaseObstacle::Pending;
        self.publish_lease();
    }

    /// Whether the log has the leader's entries up to the barrier, so that all of them are marked
    /// or applied. An entry of that leader implies all earlier ones.
    fn has_barrier(&self, grant: &HeldGrant) -> bool {
        self.log_end.0 == grant.leader && self.log_end.1 >= grant.barrier
    }

    fn release(&mut self, obstacle: LeaseObstacle) {
        if self.obstacle != LeaseObstacle::Closed {
            self.obstacle = obstacle;
        }
        self.until = 0;
        self.publish_lease();
        if let Some(memory) = self.marks() {
            memory.set(ReadLeaseMemory::FLOOR, f64::INFINITY);
            memory.set(ReadLeaseMemory::HORIZON, 0.0);
            self.epoch += 1;
        }
        self.is_marking = false;
        self.pending = None;
    }
}

/// A follower's read lease, and the filter that tells the host which keys it covers.
///
/// From the first request until the release, every entry is marked before it is acknowledged. A
/// value that the host fetched at some applied position is therefore current as long as the lease
/// runs and neither its slot nor the floor is beyond that position.
pub(crate) struct ReadLease {
    hasher: KeyspaceHasher,
    state: Mutex<State>,
    pub(crate) injected_bugs: InjectedBugs,
}

impl ReadLease {
    pub(super) fn new(keyspace: &str, range: Option<HashRange>, is_loaded: bool) -> Self {
        let state = State {
            memory: None,
            version: None,
            is_loaded,
            is_marking: false,
            log_end: ((0, 0), 0),
            applied: 0,
            range,
            epoch: 1,
            pending: None,
            until: 0,
            obstacle: LeaseObstacle::Pending,
        };
        Self {
            hasher: KeyspaceHasher::new(keyspace),
            state: Mutex::new(state),
            injected_bugs: InjectedBugs::default(),
        }
    }

    fn has(&self, guard: ReadLeaseGuard) -> bool {
        self.injected_bugs.has(guard)
    }

    /// The memory to share with the host. It belongs to this replica alone and is never reused.
    pub(crate) fn memory(&self) -> Arc<ReadLeaseMemory> {
        self.state.lock().memory()
    }

    /// Whether the lease runs at this tick.
    pub(crate) fn is_held(&self, tick: i32) -> bool {
        tick < self.state.lock().until
    }

    /// Sets the module version. A lease granted for another one ends.
    pub(crate) fn set_version(&self, version: Option<u64>) {
        let mut state = self.state.lock();
        if state.version != version {
            state.version = version;
            state.release(LeaseObstacle::Pending);
        }
    }

    /// Whether the replica is open and loaded, and the host allows read leases.
    pub(crate) fn is_usable(&self) -> bool {
        self.state.lock().usable_version().is_some()
    }

    /// Starts marking, which must precede a request. Returns `None` if no lease could be used.
    pub(crate) fn begin_request(&self) -> Option<LeaseTicket> {
        let mut state = self.state.lock();
        let version = state.usable_version()?;
        if !state.is_marking {
            let memory = state.memory();
            let unmarked = match self.has(ReadLeaseGuard::InitialFloor) {
                true => state.log_end.1.max(state.applied),
                false => state.applied,
            };
            // Marks of truncated entries would block their keys until the log has grown again.
            (0..SLOTS).for_each(|it| memory.set(ReadLeaseMemory::MARKS + it, 0.0));
            memory.set_range(state.range);
            memory.set(ReadLeaseMemory::APPLIED, state.position(state.applied));
            memory.set(ReadLeaseMemory::FLOOR, state.position(unmarked));
            state.is_marking = true;
        }
        let epoch = state.epoch;
        Some(LeaseTicket { version, epoch })
    }

    /// Accepts a grant, unless its request was cancelled by a release.
    pub(crate) fn granted(&self, ticket: LeaseTicket, grant: HeldGrant) {
        let mut state = self.state.lock();
        if ticket.epoch != state.epoch && self.has(ReadLeaseGuard::Cancellation) {
            return;
        }
        if state.has_barrier(&grant) || !self.has(ReadLeaseGuard::Barrier) {
            state.activate(grant);
        } else if state.is_marking {
            state.pending = Some(grant);
        }
    }

    /// Ends the lease and cancels open requests. Must precede telling the leader.
    pub(crate) fn release(&self, obstacle: LeaseObstacle) {
        self.state.lock().release(obstacle);
    }

    /// Marks the keys of an entry. Must precede its acknowledgement.
    pub(crate) fn appended(&self, leader: LeaderId, index: u64, entry: Option<&[u8]>) {
        let mut state = self.state.lock();
        state.log_end = (leader, index);
        let Some(memory) = state.marks() else { return };
        let position = state.position(index);
        let mark = |key: &[u8]| {
            if self.has(ReadLeaseGuard::KeyMarks) {
                memory.mark(self.hasher.hash(key).hash, position);
            }
        };
        let is_complete = entry.is_none_or(|entry| Entry::changed_keys(entry, mark));
        if !is_complete && self.has(ReadLeaseGuard::StepFloor) {
            memory.set(ReadLeaseMemory::FLOOR, position);
        }
        if let Some(grant) = state.pending.filter(|grant| state.has_barrier(grant)) {
            state.pending = None;
            state.activate(grant);
        }
    }

    /// The hashes of the keys that an entry may change, or `None` if it may change any.
    pub(crate) fn changed_hashes(&self, entry: Option<&[u8]>) -> Option<Vec<u32>> {
        let mut hashes = Vec::new();
        let take = |key| hashes.push(self.hasher.hash(key).hash);
        let is_complete = entry.is_none_or(|entry| Entry::changed_keys(entry, take));
        is_complete.then_some(hashes)
    }

    /// Records the log's last entry after it was opened, truncated or replaced by a snapshot.
    pub(crate) fn log_replaced(&self, leader: LeaderId, index: u64) {
        let mut state = self.state.lock();
        if self.has(ReadLeaseGuard::SnapshotRelease) {
            state.release(LeaseObstacle::Pending);
        }
        state.log_end = (leader, index);
    }

    /// Publishes the applied index. The state must already include the entry.
    pub(crate) fn applied(&self, index: u64) {
        let mut state = self.state.lock();
        state.applied = index;
        if let Some(memory) = state.marks() {
            memory.set(ReadLeaseMemory::APPLIED, state.position(index));
        }
    }

    /// Catches up with entries that had no part for this shard.
    pub(crate) fn catch_up(&self, log_end: (LeaderId, u64), applied: u64) {
        self.appended(log_end.0, log_end.1, None);
        self.applied(applied);
    }

    /// Whether the lease waits for its barrier or its floor, which any shard's entries can reach.
    pub(crate) fn awaits_entries(&self) -> bool {
        let state = self.state.lock();
        let is_below_floor =
            |it: &ReadLeaseMemory| state.position(state.applied) < it.get(ReadLeaseMemory::FLOOR);
        state.pending.is_some() || state.marks().is_some_and(is_below_floor)
    }

    /// Publishes the owned range.
    pub(super) fn set_range(&self, range: Option<HashRange>) {
        let mut state = self.state.lock();
        state.range = range;
        if let Some(memory) = state.marks() {
            memory.set_range(range);
        }
    }

    /// Ends the lease because the state was lost or replaced, which changes keys without marks.
    /// Must precede any lookup in the new state.
    pub(super) fn state_replaced(&self, is_loaded: bool) {
        let mut state = self.state.lock();
        state.is_loaded = is_loaded;
        if self.has(ReadLeaseGuard::SnapshotRelease) {
            state.release(LeaseObstacle::Pending);
        }
    }
}
