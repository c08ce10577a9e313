//! A group's member on this node: what openraft's adapters write, and everybody above them reads.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use raft_kv_journal::GroupLog;
use tokio::time::Instant;

use crate::entries::Stamper;
use crate::host::{Event, EventQueue, Lease};
use crate::limits::{LEARNER_LAG_BYTES_MAX, LEARNER_LAG_MAX, LEVEL_LAG_MAX, STRANDED_AFTER};
use crate::network::{self, Invitation, Member};
use crate::raft::backlog::Backlog;
use crate::raft::catching_up::CatchingUp;
use crate::raft::doubts::may_lack;
use crate::raft::follower::Follower;
use crate::raft::hearing::Hearing;
use crate::raft::ids::log_id_out;
use crate::raft::leadership::Leadership;
use crate::raft::listener::ReplicaListener;
use crate::raft::member_record::{MemberRecord, is_older};
use crate::raft::members::{MemberLog, members_of};
use crate::raft::pace::Pace;
use crate::raft::sleep_state::SleepState;
use crate::raft::snapshots::{Snapshots, stored_meta};
use crate::raft::types::{LogId, Membership, StoredMembership};
use crate::shards::{KeptShard, Memory};
use crate::statistics::Counters;
use crate::world::World;

/// See the module.
pub(crate) struct Replica {
    /// The group's number.
    pub(crate) id: u32,
    /// This node.
    pub(crate) node: u64,
    bound: AtomicBool,
    pub(crate) log: GroupLog,
    pub(crate) lease: Lease,
    /// Time and chance of the entries that it proposes.
    pub(crate) stamper: Arc<Stamper>,
    pub(crate) events: Arc<EventQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) leadership: Leadership,
    pub(crate) hearing: Hearing,
    pub(super) catching_up: Mutex<CatchingUp>,
    pub(super) backlog: Backlog,
    pub(super) pace: Pace,
    followers: Mutex<BTreeMap<u64, Follower>>,
    /// Who the group's members are.
    pub(crate) members: Mutex<MemberLog>,
    /// Whether the group sleeps, or watches the node that it sleeps under.
    pub(crate) sleep: SleepState,
    pub(crate) snapshots: Snapshots,
    /// The group's state, where it is a shard that is kept here.
    pub(crate) shard: Option<KeptShard>,
    /// What a candidate's log must reach: this member's own did before it was removed.
    promised_log_end: Mutex<Option<LogId>>,
    /// Index of the last entry that the host was given.
    pub(crate) given: AtomicU64,
    /// openraft runs: what becomes of it is not told to whoever opens the group any more.
    pub(crate) runs: AtomicBool,
    /// It is of no use until it is opened anew.
    pub(crate) is_given_up: AtomicBool,
    /// Nothing more is given to the host: the group closes.
    pub(crate) stop: AtomicBool,
    /// The member is about to be deleted, and acknowledges nothing any more.
    pub(crate) leaves: AtomicBool,
    /// This node is a voter.
    votes: AtomicBool,
    has_others: AtomicBool,
    listener: OnceLock<Box<dyn ReplicaListener>>,
}

/// What a replica is made of.
pub(crate) struct ReplicaParts {
    pub(crate) id: u32,
    pub(crate) node: u64,
    pub(crate) bound: bool,
    pub(crate) log: GroupLog,
    pub(crate) lease: Lease,
    pub(crate) events: Arc<EventQueue>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) world: World,
    /// What shards that are kept here may take.
    pub(crate) memory: Arc<Memory>,
    /// The node's version of what sleeps.
    pub(crate) sleep_version: Arc<AtomicU64>,
    pub(crate) snapshot_log_bytes_min: u64,
    pub(crate) election_timeout: Duration,
    /// Until when it gives no votes, as it may have acknowledged a lease before.
    pub(crate) guarded_until: Instant,
}

impl Replica {
    /// A member that has no openraft yet.
    pub(crate) fn new(parts: ReplicaParts) -> Self {
        let record = MemberRecord::of(&parts.log.state()).ok().flatten();
        let term = record
            .as_ref()
            .map_or(0, |record| record.vote.leader_id().term);
        let state = parts.log.state();
        let is_new = state.snapshot.is_none();
        let trusted = parts.world.traps().trusts_forgetful;
        let promised = record.and_then(|record| record.promised_log_end);
        let shard = state
            .descriptor
            .and_then(|descriptor| KeptShard::of(&descriptor, is_new, &parts.memory));
        let backlog = Backlog::new(parts.log.clone(), parts.snapshot_log_bytes_min);
        Self {
            shard,
            id: parts.id,
            node: parts.node,
            bound: AtomicBool::new(parts.bound),
            pace: Pace::new(backlog.long_bytes),
            backlog,
            log: parts.log,
            lease: parts.lease,
            stamper: Arc::new(Stamper::new(parts.world)),
            events: parts.events,
            counters: parts.counters,
            leadership: Leadership::new(parts.node, term),
            hearing: Hearing::new(parts.guarded_until, parts.election_timeout),
            catching_up: Mutex::default(),
            followers: Mutex::default(),
            members: Mutex::default(),
            sleep: SleepState::new(parts.sleep_version),
            snapshots: Snapshots::new(parts.snapshot_log_bytes_min),
            promised_log_end: Mutex::new(promised.filter(|_| !trusted)),
            given: AtomicU64::new(0),
            is_given_up: AtomicBool::new(false),
            runs: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            leaves: AtomicBool::new(false),
            votes: AtomicBool::new(false),
            has_others: AtomicBool::new(false),
            listener: OnceLock::new(),
        }
    }

    /// Sets who hears of it, before it has an openraft.
    pub(crate) fn listen(&self, listener: impl ReplicaListener + 'static) {
        // A group is opened once, under the lock of its number.
        drop(self.listener.set(Box::new(listener)));
    }

    pub(super) fn tell(&self, what: impl FnOnce(&dyn ReplicaListener)) {
        if let Some(listener) = self.listener.get() {
            what(&**listener);
        }
    }

    /// When a leader, or the node of one that sleeps, was last heard.
    pub(crate) fn last_heard(&self) -> Option<Instant> {
        let own = self.hearing.last();
        own.max(self.sleep.heard(self.leadership.term()))
    }

    /// Whether a leader that sleeps, or its node, was heard within its lease.
    pub(crate) fn is_watched(&self) -> bool {
        let heard = self.sleep.heard(self.leadership.term());
        heard.is_some_and(|heard| heard.elapsed() < self.hearing.election_timeout)
    }

    /// Until when a lease may run that this member acknowledged, here or when it was open before.
    pub(crate) fn promised_until(&self) -> Instant {
        let guarded_until = self.hearing.guarded_until;
        let heard = self.last_heard();
        let honoured = heard.map(|heard| heard + self.hearing.election_timeout);
        honoured.map_or(guarded_until, |until| until.max(guarded_until))
    }

    /// The log id that candidates must have for this member's vote, besides its own log.
    pub(crate) fn promised_log_end(&self) -> Option<LogId> {
        *self.promised_log_end.lock()
    }

    /// Sets it.
    pub(crate) fn set_promised_log_end(&self, log_end: Option<LogId>) {
        *self.promised_log_end.lock() = log_end;
    }

    /// An entry was appended: once the log reaches as far as before, it speaks for itself.
    pub(super) fn caught_up_with(&self, log_id: &LogId) {
        let last = Some((log_id.leader_id.term, log_id.index));
        let mut promised = self.promised_log_end.lock();
        promised.take_if(|promised| !is_older(last, promised));
    }

    /// Whether the host has the group's code, and may lead it.
    pub(crate) fn is_bound(&self) -> bool {
        self.bound.load(Ordering::SeqCst)
    }

    /// The host has the code from now on. `false`: the member has to be opened anew for that, as the host has missed
    /// more than who leads. Of a sound shard that is kept here and follows it has not.
    pub(crate) fn bind(&self) -> bool {
        let is_sound = self.shard.as_ref().is_some_and(KeptShard::is_here)
            && !self.snapshots.pauses.is_failing();
        let follows = self.leadership.leader() != self.node && !self.votes_alone();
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

    /// Has the host open the group anew, once.
    pub(crate) fn give_up(&self) {
        if !self.is_given_up.swap(true, Ordering::SeqCst) {
            self.events.push(Event::GroupStopped { group: self.id });
        }
    }

    /// Whether its backlog may take much memory: where keys rest, a short entry brings a whole value in.
    pub(super) fn is_backlog_heavy(&self) -> bool {
        self.backlog.was_long() || self.shard.as_ref().is_some_and(KeptShard::rests)
    }

    /// Whether entries are applied here: by the host if it has the code, or by the engine.
    pub(crate) fn applies(&self) -> bool {
        self.is_bound() || self.shard.is_some()
    }

    /// A leader says how far the group has committed.
    pub(crate) fn heard_commit(&self, index: u64) {
        self.progress(|it, applied, now| it.heard(index, applied, now));
    }

    /// See [`CatchingUp::lag`].
    pub(crate) fn lag(&self) -> Duration {
        self.progress(CatchingUp::lag)
    }

    /// See [`CatchingUp::is_over`].
    pub(crate) fn has_caught_up(&self) -> bool {
        self.progress(CatchingUp::is_over)
    }

    /// Whether it would serve at once if it led.
    pub(crate) fn is_level(&self) -> bool {
        self.lag() <= LEVEL_LAG_MAX && self.has_sound_state()
    }

    /// Whether others may have committed much that it has yet to apply since it was opened.
    pub(crate) fn is_catching_up(&self) -> bool {
        let is_alone = self.runs.load(Ordering::SeqCst) && !self.has_others();
        self.applies() && !is_alone && !self.has_caught_up()
    }

    /// Whether no leader has sent it anything for long: what it lacks takes no room on the line, and may never come.
    pub(crate) fn is_stranded(&self) -> bool {
        let borne = self.hearing.election_timeout + STRANDED_AFTER;
        self.runs.load(Ordering::SeqCst) && self.hearing.silence() > borne
    }

    fn progress<T>(&self, look: impl FnOnce(&mut CatchingUp, u64, Instant) -> T) -> T {
        let mut catching_up = self.catching_up.lock();
        let applied = self.given.load(Ordering::SeqCst);
        look(&mut catching_up, applied, Instant::now())
    }

    /// See [`Backlog::is_long`].
    pub(super) fn has_long_backlog(&self) -> bool {
        self.backlog.is_long(self.given.load(Ordering::SeqCst))
    }

    /// See [`Backlog::is_full`].
    pub(crate) fn has_full_backlog(&self) -> bool {
        self.backlog.is_full(self.given.load(Ordering::SeqCst))
    }

    /// Looks at, or changes, what this leader knows of the member on a node.
    pub(super) fn follower<T>(&self, node: u64, look: impl FnOnce(&mut Follower) -> T) -> T {
        look(self.followers.lock().entry(node).or_default())
    }

    /// Whether a member whose log matches so far has nearly all of this leader's: it lacks little, or only the entries of
    /// the last moments. To one that is far away many are on their way all the time.
    pub(crate) fn is_near(&self, node: u64, matching: Option<u64>) -> bool {
        let lately = self
            .lease
            .now()
            .saturating_sub(self.hearing.election_timeout / 2);
        let complete = self.follower(node, |it| it.complete);
        matching.is_some_and(|index| complete >= Some(lately) || self.has_little_from(index + 1))
    }

    /// Whether the entries from this one on are few and small, and no snapshot stands for them.
    fn has_little_from(&self, next: u64) -> bool {
        let state = self.log.state();
        let committed = next..self.given.load(Ordering::SeqCst) + 1;
        next >= state.first_index
            && next + LEARNER_LAG_MAX >= state.next_index
            && !self.log.has_more_than(LEARNER_LAG_BYTES_MAX, committed)
    }

    /// Whether this member follows that leader, and has everything up to `last`.
    pub(crate) fn follows(&self, leader: u64, term: u64, last: u64) -> bool {
        let current = self.leadership.term() == term && self.leadership.leader() == leader;
        let stored = self.log.state().next_index.saturating_sub(1) == last;
        current && stored && (!self.applies() || self.given.load(Ordering::SeqCst) >= last)
    }

    /// Whether this node leads members that have to hear of it.
    pub(crate) fn beats(&self) -> bool {
        self.has_others.load(Ordering::SeqCst)
            && self.lease.leading_term().is_some()
            && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether this node is to be elected when no leader is heard of. Without the code it brings another
    /// one up to date that has it, and hands over: nobody else may have all that is committed.
    pub(crate) fn stands(&self) -> bool {
        self.applies()
            && self.votes.load(Ordering::SeqCst)
            && self.lease.leading_term().is_none()
            && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether this node has a member that waits for a leader, and is not to be elected itself.
    pub(crate) fn only_follows(&self) -> bool {
        let is_able = self.stands() && !may_lack(self.promised_log_end());
        !is_able && self.lease.leading_term().is_none() && !self.stop.load(Ordering::SeqCst)
    }

    /// Whether commands are to be sent on: another node may lead, and this one does not.
    pub(crate) fn sends_on(&self) -> bool {
        self.lease.leading_term().is_none() && (self.has_others() || self.heard_leader().is_some())
    }

    /// Another node that leads a shard which is kept here, wherever it was heard from. A member that waits for a
    /// snapshot knows of nobody else, or of those who were members long ago.
    pub(crate) fn heard_leader(&self) -> Option<Member> {
        let (node, address) = (self.leadership.leader(), String::new());
        let is_other = node != 0 && node != self.node;
        (is_other && self.shard.is_some()).then_some(Member { node, address })
    }

    /// Whether there is anybody else to elect.
    pub(crate) fn has_others(&self) -> bool {
        self.has_others.load(Ordering::SeqCst)
    }

    /// The members on other nodes.
    pub(crate) fn other_members(&self) -> Vec<Member> {
        let mut members = self.members.lock().members();
        members.retain(|member| member.node != self.node);
        members
    }

    /// The same as far as the snapshot says: that is known before the member has read anything.
    pub(crate) fn other_members_stored(&self) -> Vec<Member> {
        let meta = stored_meta(&self.log).ok().flatten();
        let members = meta.iter().flat_map(|it| members_of(&it.last_membership));
        members.filter(|member| member.node != self.node).collect()
    }

    /// Whether this node is the only voter.
    pub(crate) fn votes_alone(&self) -> bool {
        let sets = self.members.lock().voter_sets();
        !sets.is_empty() && sets.iter().all(|voters| *voters == [self.node])
    }

    /// Up to where a node is known to be left out, if it is. Where this one leads that includes all
    /// of earlier terms: what the other has and this one does not will never be.
    pub(crate) fn leaves_out(&self, node: u64) -> Option<network::LogId> {
        let members = self.members.lock();
        let membership = log_id_out(&members.without(node)?);
        let leading = self.lease.leading_term().map(|term| network::LogId {
            term,
            node: self.node,
            index: self.given.load(Ordering::SeqCst),
        });
        Some(leading.unwrap_or(membership))
    }

    /// What a node is told that is to have a member of the group; `None` once it was deleted here.
    pub(crate) fn invitation(&self) -> Option<Invitation> {
        Some(Invitation {
            group: self.id,
            descriptor: self.log.state().descriptor?,
            membership: self.membership(),
        })
    }

    /// The entry that says who the members are.
    pub(crate) fn membership(&self) -> Option<network::LogId> {
        let members = self.members.lock();
        let stored = members.effective()?;
        stored.log_id().as_ref().map(log_id_out)
    }

    /// What the opened log says of the members.
    pub(crate) fn restore_members(&self, committed: StoredMembership, effective: StoredMembership) {
        self.members.lock().restore(committed, effective);
        self.members_changed();
    }

    /// A membership was appended to the log.
    pub(super) fn append_members(&self, log_id: LogId, membership: Membership) {
        self.members.lock().append(log_id, membership);
        self.members_changed();
    }

    /// The log was cut off behind an index.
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
        let others = all.iter().any(|member| member.node != self.node);
        let votes = sets.iter().any(|voters| voters.contains(&self.node));
        self.votes.store(votes, Ordering::SeqCst);
        self.has_others.store(others, Ordering::SeqCst);
        self.lease.set_voters(sets);
        self.tell(|listener| listener.role_changed());
    }

    /// Waits until none of these leads any more, or this member hears of no leaders any more.
    pub(crate) async fn wait_until_over(&self, former: &[u64]) {
        self.leadership.wait_until_over(former, &self.stop).await;
    }

    /// Ends the lease and everything that waits for the host.
    pub(crate) fn halt(&self) {
        self.lease.end();
        self.sleep.mark_awake();
        self.stop.store(true, Ordering::SeqCst);
        self.leadership.nudge();
        self.tell(|listener| listener.halted());
        self.snapshots.close();
        self.events.nudge();
    }
}
