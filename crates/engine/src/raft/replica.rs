//! The state of a group's local replica.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::stream::AbortHandle;
use parking_lot::Mutex;
use raft_kv_journal::{GroupLog, Journal};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::entries::Stamper;
use crate::host::{Event, EventQueue, Lease, expiry_tick};
use crate::limits::UP_TO_DATE_LAG_MAX;
use crate::network::lease_messages::{LeaseReply, LeaseRequest, MessageNumber};
use crate::network::{self, Invitation, Member};
use crate::raft::election::in_doubt::may_lack;
use crate::raft::election::leadership::Leadership;
use crate::raft::election::quiescence_state::QuiescenceState;
use crate::raft::election::timing::ElectionTiming;
use crate::raft::ids::log_id_out;
use crate::raft::listener::ReplicaListener;
use crate::raft::members::{MemberLog, members_of};
use crate::raft::replication::apply_lag::{AckThrottle, ApplyLag, Backlog};
use crate::raft::replication::read_grants::ReadGrants;
use crate::raft::replication::round_trip::RoundTrip;
use crate::raft::shard_replica::ShardReplica;
use crate::raft::shard_set::ShardSet;
use crate::raft::snapshot::chain::{SnapshotChain, stored_meta};
use crate::raft::snapshot::tracker::SnapshotTracker;
use crate::raft::storage::member_record::{MemberRecord, is_older};
use crate::raft::types::{LogId, Membership, StoredMembership};
use crate::shards::{LeaseObstacle, Memory};
use crate::statistics::Counters;
use crate::world::{ReadLeaseGuard, World};

/// Leader silence, beyond the election timeout, after which a replica is stranded. Heartbeats can
/// be seconds late on a saturated link.
const STRANDED_AFTER: Duration = Duration::from_secs(10);

/// Entries that a learner may be behind and still count as caught up.
const LEARNER_LAG_MAX: u64 = 64;

/// Committed bytes that a learner may lack and still count as caught up.
const LEARNER_LAG_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// A group's member on this node. The openraft adapters update it, and the layers above read it.
pub(crate) struct Replica {
    /// The group id.
    pub(crate) id: u32,
    /// This node.
    pub(crate) node: u64,
    bound: AtomicBool,
    pub(crate) log: GroupLog,
    pub(crate) lease: Lease,
    /// The read leases that this node has granted as the leader of native shards.
    pub(crate) read_grants: ReadGrants,
    /// The group's time, if the host applies the log. Each native shard has its own.
    pub(crate) stamper: Arc<Stamper>,
    pub(crate) events: Arc<EventQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) leadership: Leadership,
    pub(crate) timing: ElectionTiming,
    pub(super) apply_lag: Mutex<ApplyLag>,
    pub(super) backlog: Backlog,
    pub(super) ack_throttle: AckThrottle,
    followers: Mutex<BTreeMap<u64, Follower>>,
    pub(super) round_trip: Mutex<RoundTrip>,
    pub(crate) members: Mutex<MemberLog>,
    pub(crate) quiescence: QuiescenceState,
    pub(crate) snapshots: SnapshotTracker,
    /// The group's own snapshot.
    pub(crate) chain: Arc<SnapshotChain>,
    /// The native shards, unless the host applies the log.
    pub(crate) shards: Option<ShardSet>,
    /// The minimum log end of a candidate, after this replica lost or deleted its log.
    promised_log_end: Mutex<Option<LogId>>,
    /// Index of the last entry applied to the shards or queued for the host.
    pub(crate) applied_index: AtomicU64,
    /// openraft has started, so failures no longer reach the caller of `open`.
    pub(crate) runs: AtomicBool,
    /// The replica has failed and must be reopened.
    pub(crate) needs_reopen: AtomicBool,
    /// The group is closing; no more events are emitted.
    pub(crate) stop: AtomicBool,
    /// The replica is about to be deleted and must not acknowledge anything.
    pub(crate) is_leaving: AtomicBool,
    /// This node is a voter.
    votes: AtomicBool,
    has_others: AtomicBool,
    listener: OnceLock<Box<dyn ReplicaListener>>,
}

/// Constructor arguments of a [`Replica`].
pub(crate) struct ReplicaParts {
    pub(crate) id: u32,
    pub(crate) node: u64,
    pub(crate) bound: bool,
    pub(crate) log: GroupLog,
    /// The journal for the snapshots of a shared group's shards.
    pub(crate) journal: Journal,
    pub(crate) lease: Lease,
    pub(crate) events: Arc<EventQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) world: World,
    /// The memory budget of native shards.
    pub(crate) memory: Arc<Memory>,
    /// The version of the node's list of quiescent groups.
    pub(crate) quiescence_version: Arc<AtomicU64>,
    pub(crate) snapshot_log_bytes_min: u64,
    pub(crate) election_timeout: Duration,
    /// Votes are withheld until this time, because of leases acknowledged earlier.
    pub(crate) guarded_until: Instant,
}

impl Replica {
    pub(crate) fn new(parts: ReplicaParts) -> io::Result<Self> {
        let record = MemberRecord::of(&parts.log.state()).ok().flatten();
        let term = record
            .as_ref()
            .map_or(0, |record| record.vote.leader_id().term);

        let trusted = parts.world.injected_bugs().votes_while_in_doubt;
        let promised = record.and_then(|record| record.promised_log_end);
        let chain = Arc::new(SnapshotChain::new(parts.log.clone()));
        let shards = ShardSet::open(&chain, parts.journal, parts.memory, parts.world.clone())?;
        let backlog = Backlog::new(parts.log.clone(), parts.snapshot_log_bytes_min);
        Ok(Self {
            chain,
            shards,
            id: parts.id,
            node: parts.node,
            bound: AtomicBool::new(parts.bound),
            ack_throttle: AckThrottle::new(backlog.long_bytes),
            backlog,
            log: parts.log,
            lease: parts.lease,
            read_grants: ReadGrants::new(&parts.world, parts.counters.clone()),
            stamper: Arc::new(Stamper::new(parts.world)),
            events: parts.events,
            counters: parts.counters,
            leadership: Leadership::new(parts.node, term),
            timing: ElectionTiming::new(parts.guarded_until, parts.election_timeout),
            apply_lag: Mutex::default(),
            followers: Mutex::default(),
            round_trip: Mutex::default(),
            members: Mutex::default(),
            quiescence: QuiescenceState::new(parts.quiescence_version),
            snapshots: SnapshotTracker::new(parts.snapshot_log_bytes_min),
            promised_log_end: Mutex::new(promised.filter(|_| !trusted)),
            applied_index: AtomicU64::new(0),
            needs_reopen: AtomicBool::new(false),
            runs: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            votes: AtomicBool::new(false),
            has_others: AtomicBool::new(false),
            listener: OnceLock::new(),
        })
    }

    /// Sets the listener. Call this before openraft starts.
    pub(crate) fn listen(&self, listener: impl ReplicaListener + 'static) {
        // Set only once, under the group's lock.
        drop(self.listener.set(Box::new(listener)));
    }

    pub(super) fn notify(&self, what: impl FnOnce(&dyn ReplicaListener)) {
        if let Some(listener) = self.listener.get() {
            what(&**listener);
        }
    }

    /// The last contact with the leader, including liveness messages while quiescent.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        let own = self.timing.last();
        own.max(self.quiescence.heard(self.leadership.term()))
    }

    /// Whether the group is quiescent and its leader's node was live within the election timeout.
    pub(crate) fn has_live_quiescent_leader(&self) -> bool {
        let heard = self.quiescence.heard(self.leadership.term());
        heard.is_some_and(|heard| heard.elapsed() < self.timing.election_timeout)
    }

    /// The native shards, ordered by id.
    pub(crate) fn all_shards(&self) -> Vec<Arc<ShardReplica>> {
        self.shards.as_ref().map_or_else(Vec::new, ShardSet::all)
    }

    /// The shard that the group was created as. The group's snapshot is that shard's.
    pub(super) fn single_shard(&self) -> Option<Arc<ShardReplica>> {
        self.shards.as_ref()?.get(self.id)
    }

    /// The shards of a shared group.
    pub(crate) fn shared_shards(&self) -> Option<&ShardSet> {
        self.shards.as_ref().filter(|it| it.layout.is_shared())
    }

    /// The shards that this node could serve as their leader: bound and intact ones.
    pub(crate) fn served_shards(&self) -> Vec<u32> {
        let is_served = |it: &Arc<ShardReplica>| {
            self.is_bound() && it.is_bound.load(Ordering::SeqCst) && self.is_intact(it)
        };
        self.all_shards()
            .into_iter()
            .filter(is_served)
            .map(|it| it.id)
            .collect()
    }

    /// The size of the group's snapshot and of those of its shards.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.chain.bytes() + self.shards.as_ref().map_or(0, ShardSet::file_bytes)
    }

    /// The number of shards on which this node's read lease runs.
    pub(crate) fn read_leases_held(&self) -> u64 {
        let tick = expiry_tick(self.lease.now());
        self.all_shards()
            .iter()
            .filter(|it| it.native.read_lease.is_held(tick))
            .count() as u64
    }

    /// Grants or renews a follower's read lease.
    pub(crate) fn grant_read_lease(
        &self,
        shard: &ShardReplica,
        node: u64,
        number: MessageNumber,
        request: &LeaseRequest,
    ) -> LeaseReply {
        // With holders, the leader's reads wait for its own apply, which a write stall delays.
        if shard.native.memory.is_full() {
            return Err(LeaseObstacle::WriteHeavy);
        }
        let info = shard.native.info();
        if !self.other_members().iter().any(|it| it.node == node) {
            return Err(LeaseObstacle::Pending);
        }
        let keeps_up = |matching| {
            !self.follower(node, |it| it.is_silent) && self.is_caught_up(node, Some(matching))
        };
        let grants = &self.read_grants;
        grants.check_policy(node, request, info.changes, keeps_up)?;
        let grant = grants.grant(
            (node, number),
            request,
            info.applied,
            &self.lease,
            &shard.stamper,
        )?;
        // Commits now wait for the follower, and its lease for the entries up to the barrier.
        self.end_deferral(node);
        Ok(grant)
    }

    /// Grants or renews the read lease of a node without a replica.
    pub(crate) fn grant_client_lease(
        &self,
        shard: &ShardReplica,
        node: u64,
        number: MessageNumber,
        request: &LeaseRequest,
    ) -> LeaseReply {
        let (grants, changes) = (&self.read_grants, shard.native.info().changes);
        grants.grant_to_client(
            (node, number),
            request,
            changes,
            &self.lease,
            &shard.stamper,
        )
    }

    /// Gives up this node's read leases.
    pub(crate) fn release_read_leases(&self, obstacle: LeaseObstacle) {
        for shard in self.all_shards() {
            shard.native.read_lease.release(obstacle);
        }
    }

    /// The latest expiry of any lease that this replica acknowledged or granted, even before a
    /// reopen.
    pub(crate) fn promised_until(&self) -> Instant {
        let granted = self.read_grants.remaining(ReadLeaseGuard::ReopenWait);
        let granted = granted.map(|left| Instant::now() + left);
        let guarded_until = self.timing.guarded_until;
        let guarded_until = granted.map_or(guarded_until, |until| until.max(guarded_until));
        let heard = self.last_heard();
        let honoured = heard.map(|heard| heard + self.timing.election_timeout);
        honoured.map_or(guarded_until, |until| until.max(guarded_until))
    }

    /// The minimum log end of a candidate, in addition to Raft's usual check.
    pub(crate) fn promised_log_end(&self) -> Option<LogId> {
        *self.promised_log_end.lock()
    }

    pub(crate) fn set_promised_log_end(&self, log_end: Option<LogId>) {
        *self.promised_log_end.lock() = log_end;
    }

    /// Clears the promised log end once an appended entry reaches it.
    pub(super) fn caught_up_with(&self, log_id: &LogId) {
        let last = Some((log_id.leader_id.term, log_id.index));
        let mut promised = self.promised_log_end.lock();
        promised.take_if(|promised| !is_older(last, promised));
    }

    /// Whether the host has the group's code, and may lead it.
    pub(crate) fn is_bound(&self) -> bool {
        self.bound.load(Ordering::SeqCst)
    }

    /// Binds the host's code. Returns `false` if the host has missed events and the replica must be
    /// reopened. A healthy follower of a native shard can be bound in place.
    pub(crate) fn bind(&self) -> bool {
        let is_sound = self.shards.is_some()
            && self.all_shards().iter().all(|it| it.native.is_loaded())
            && !self.snapshots.backoff.is_failing();
        let follows = self.leadership.leader() != self.node && !self.is_sole_voter();
        if !(self.is_bound() || (is_sound && follows)) {
            return false;
        }
        let group = self.id;
        self.events.push(Event::Bound { group });
        let was_bound = self.bound.swap(true, Ordering::SeqCst);
        let (leader, term) = (self.leadership.leader(), self.leadership.term());
        if leader != 0 && !was_bound {
            self.events.push(Event::LeaderChanged {
                group,
                leader,
                term,
            });
        }
        true
    }

    /// Asks the host to reopen the group, at most once.
    pub(crate) fn request_reopen(&self) {
        if !self.needs_reopen.swap(true, Ordering::SeqCst) {
            self.events.push(Event::GroupStopped { group: self.id });
        }
    }

    /// Whether applying the backlog may need much memory. With evicted keys, even a small entry can
    /// load a large value.
    pub(super) fn is_backlog_heavy(&self) -> bool {
        self.backlog.was_long() || self.shards.as_ref().is_some_and(ShardSet::has_evicted_keys)
    }

    /// Whether entries are applied here: by the host if it has the code, or by the engine.
    pub(crate) fn applies(&self) -> bool {
        self.is_bound() || self.shards.is_some()
    }

    /// Records a leader's commit index.
    pub(crate) fn heard_commit(&self, index: u64) {
        self.progress(|it, applied, now| it.heard(index, applied, now));
    }

    /// An upper bound on the staleness of the local state.
    pub(crate) fn lag(&self) -> Duration {
        self.progress(ApplyLag::lag)
    }

    /// Whether the replica has been up to date at any time since it opened.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.progress(ApplyLag::has_caught_up)
    }

    /// Whether the replica could serve immediately as leader.
    pub(crate) fn is_up_to_date(&self) -> bool {
        self.lag() <= UP_TO_DATE_LAG_MAX && self.has_intact_state()
    }

    /// Whether the replica is still in its initial catch-up.
    pub(crate) fn is_catching_up(&self) -> bool {
        let is_alone = self.runs.load(Ordering::SeqCst) && !self.has_others();
        self.applies() && !is_alone && !self.has_caught_up()
    }

    /// Whether no leader has made contact for a long time. Such a replica uses no catch-up
    /// bandwidth and may never catch up.
    pub(crate) fn is_stranded(&self) -> bool {
        let threshold = self.timing.election_timeout + STRANDED_AFTER;
        self.runs.load(Ordering::SeqCst) && self.timing.silence() > threshold
    }

    fn progress<T>(&self, access: impl FnOnce(&mut ApplyLag, u64, Instant) -> T) -> T {
        let mut apply_lag = self.apply_lag.lock();
        let applied = self.applied_index.load(Ordering::SeqCst);
        access(&mut apply_lag, applied, Instant::now())
    }

    /// See [`Backlog::is_long`].
    pub(super) fn has_long_backlog(&self) -> bool {
        self.backlog
            .is_long(self.applied_index.load(Ordering::SeqCst))
    }

    /// See [`Backlog::is_full`].
    pub(crate) fn has_full_backlog(&self) -> bool {
        self.backlog
            .is_full(self.applied_index.load(Ordering::SeqCst))
    }

    /// Reads or updates a follower's replication state.
    pub(super) fn follower<T>(&self, node: u64, access: impl FnOnce(&mut Follower) -> T) -> T {
        access(self.followers.lock().entry(node).or_default())
    }

    /// The round-trip time to the nearest follower, or zero if none has responded.
    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip.lock().estimate()
    }

    /// Whether a follower lacks only a few entries, or only very recent ones. A distant follower
    /// always has many in flight.
    pub(crate) fn is_caught_up(&self, node: u64, matching: Option<u64>) -> bool {
        let lately = self
            .lease
            .now()
            .saturating_sub(self.timing.election_timeout / 2);
        let complete = self.follower(node, |it| it.complete);
        matching.is_some_and(|index| complete >= Some(lately) || self.has_little_from(index + 1))
    }

    /// Whether the entries starting at `next` are few, small and not compacted.
    fn has_little_from(&self, next: u64) -> bool {
        let state = self.log.state();
        let committed = next..self.applied_index.load(Ordering::SeqCst) + 1;
        next >= state.first_index
            && next + LEARNER_LAG_MAX >= state.next_index
            && !self.log.has_more_than(LEARNER_LAG_BYTES_MAX, committed)
    }

    /// Whether this member follows that leader, and has everything up to `last`.
    pub(crate) fn follows(&self, leader: u64, term: u64, last: u64) -> bool {
        let current = self.leadership.term() == term && self.leadership.leader() == leader;
        let stored = self.log.state().next_index.saturating_sub(1) == last;
        current && stored && (!self.applies() || self.applied_index.load(Ordering::SeqCst) >= last)
    }

    /// Whether this node is the leader of a group with other members.
    pub(crate) fn leads_others(&self) -> bool {
        self.has_others.load(Ordering::SeqCst)
            && self.lease.leading_term().is_some()
            && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether this node campaigns on an election timeout. An unbound native shard does too, since
    /// it may have the only complete log; it then updates a bound voter and steps down.
    pub(crate) fn can_campaign(&self) -> bool {
        self.applies()
            && self.votes.load(Ordering::SeqCst)
            && self.lease.leading_term().is_none()
            && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether this is a running follower that never campaigns.
    pub(crate) fn only_follows(&self) -> bool {
        let is_able = self.can_campaign() && !may_lack(self.promised_log_end());
        !is_able && self.lease.leading_term().is_none() && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether commands must be forwarded to another node.
    pub(crate) fn should_forward(&self) -> bool {
        self.lease.leading_term().is_none() && (self.has_others() || self.heard_leader().is_some())
    }

    /// A native shard's remote leader, even if it is not in the local membership. A replica
    /// awaiting a snapshot has an empty or outdated one.
    pub(crate) fn heard_leader(&self) -> Option<Member> {
        let (node, address) = (self.leadership.leader(), String::new());
        let is_other = node != 0 && node != self.node;
        (is_other && self.shards.is_some()).then_some(Member { node, address })
    }

    /// Whether the group has other members.
    pub(crate) fn has_others(&self) -> bool {
        self.has_others.load(Ordering::SeqCst)
    }

    /// The members on other nodes.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        let mut members = self.members.lock().members();
        members.retain(|member| member.node != self.node);
        members
    }

    /// The other members according to the snapshot metadata, which is available before loading.
    pub(crate) fn other_members_stored(&self) -> Vec<Member> {
        let meta = stored_meta(&self.log).ok().flatten();
        let members = meta.iter().flat_map(|it| members_of(&it.last_membership));
        members.filter(|member| member.node != self.node).collect()
    }

    /// Whether this node is the only voter.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let sets = self.members.lock().voter_sets();
        !sets.is_empty() && sets.iter().all(|voters| *voters == [self.node])
    }

    /// The log id as of which `node` is known to be removed, if it is. A leader reports its own
    /// term, which supersedes uncommitted memberships of earlier terms.
    pub(crate) fn removed_at(&self, node: u64) -> Option<network::LogId> {
        let members = self.members.lock();
        let membership = log_id_out(&members.without(node)?);
        let leading = self.lease.leading_term().map(|term| network::LogId {
            term,
            node: self.node,
            index: self.applied_index.load(Ordering::SeqCst),
        });
        Some(leading.unwrap_or(membership))
    }

    /// The request that creates a replica of this group, or `None` if the group was deleted here.
    pub(crate) fn invitation(&self) -> Option<Invitation> {
        Some(Invitation {
            group: self.id,
            descriptor: self.log.state().descriptor?,
            membership: self.membership(),
        })
    }

    /// The log id of the effective membership.
    pub(crate) fn membership(&self) -> Option<network::LogId> {
        let members = self.members.lock();
        let stored = members.effective()?;
        stored.log_id().as_ref().map(log_id_out)
    }

    /// Initializes the membership from a newly opened log.
    pub(crate) fn restore_members(&self, committed: StoredMembership, effective: StoredMembership) {
        self.members.lock().restore(committed, effective);
        self.members_changed();
    }

    /// A membership was appended to the log.
    pub(super) fn append_members(&self, log_id: LogId, membership: Membership) {
        self.members.lock().append(log_id, membership);
        self.members_changed();
    }

    /// The log was truncated after `last_index`.
    pub(super) fn truncate_members(&self, last_index: Option<u64>) {
        if self.members.lock().truncate_after(last_index) {
            self.members_changed();
        }
    }

    /// A snapshot with this membership was installed.
    pub(super) fn install_members(&self, membership: StoredMembership, last_index: u64) {
        self.members.lock().install(membership, last_index);
        self.members_changed();
    }

    fn members_changed(&self) {
        let (sets, all) = {
            let members = self.members.lock();
            (members.voter_sets(), members.members())
        };
        let is_member = |node| all.iter().any(|member| member.node == node);
        self.followers.lock().retain(|node, _| is_member(*node));
        self.read_grants.retain(is_member);
        let others = all.iter().any(|member| member.node != self.node);
        let votes = sets.iter().any(|voters| voters.contains(&self.node));
        self.votes.store(votes, Ordering::SeqCst);
        self.has_others.store(others, Ordering::SeqCst);
        self.lease.set_voters(sets);
        self.notify(|listener| listener.role_changed());
    }

    /// Waits until a node outside `former` is the leader, or the replica stops.
    pub(crate) async fn wait_for_new_leader(&self, former: &[u64]) {
        self.leadership
            .wait_for_new_leader(former, &self.stop)
            .await;
    }

    /// Revokes the lease and interrupts all waiting operations.
    pub(crate) fn halt(&self) {
        self.lease.end();
        self.read_grants.refuse_all_clients();
        self.release_read_leases(LeaseObstacle::Closed);
        self.quiescence.mark_awake();
        self.stop.store(true, Ordering::SeqCst);
        self.leadership.wake_waiters();
        self.notify(|listener| listener.halted());
        self.snapshots.close();
        self.events.wake_waiters();
    }
}

/// The leader's replication state for one follower.
#[derive(Default)]
pub(super) struct Follower {
    /// The last append got no response. Shared by the heartbeat and replication clients.
    pub(super) is_silent: bool,
    /// Send time (lease clock) of the latest append that gave it all committed entries.
    pub(super) complete: Option<Duration>,
    /// Aborts the current replication stream.
    pub(super) stream: Option<AbortHandle>,
    /// The index that the replication stream's latest successful append reached.
    pub(super) acknowledged: u64,
    /// Set while its appends are deferred. Notifying it sends them.
    pub(super) deferral: Option<Arc<Notify>>,
}
