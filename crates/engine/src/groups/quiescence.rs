//! The leader side of quiescence: idle groups stop heartbeating and give up their lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::ReadPolicy;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::groups::group::Group;
use crate::groups::leader_liveness::{FULL, KNOWN, SHORT};
use crate::network::{Links, Member, method};
use crate::raft::Replica;
use crate::world::spawn;

/// How long waking a group waits for a quorum.
const WAKE_WAIT: Duration = Duration::from_secs(2);

/// The followers that are due for a liveness message. A changed list is sent regardless.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipients {
    Nobody,
    /// Nodes that vote in a listed group.
    Voters,
    All,
}

/// A node with replicas of quiescent groups led by this node.
struct Follower {
    member: Member,
    list: Vec<(u32, u64, u64)>,
    /// Whether it is a voter of a listed group.
    votes: bool,
    /// The newest list version it acknowledged.
    acknowledged: u64,
    /// Time of its last response, or of the first message to it.
    heard: Instant,
}

#[derive(Default)]
struct Lists {
    version: u64,
    followers: BTreeMap<u64, Follower>,
}

/// Replaces the heartbeats of idle groups with one liveness message per peer.
///
/// The message refers to a versioned list of the quiescent groups that this node leads. A group
/// quiesces once all other members have acknowledged the list and are fully caught up. A member
/// that rejects the group wakes it. A restarted node is sent the full list again. Groups missing
/// from a new list count as awake, so a former leader suppresses elections for at most one election
/// timeout.
///
/// A member that has been unreachable for the quiescence delay is ignored if a majority has the
/// list. It is still sent the list. When it returns, it rejects the groups in which it is out of
/// date, which wakes them.
///
/// A command, read or membership change wakes a group with one quorum round trip.
pub(crate) struct Quiescer {
    links: Arc<Links>,
    after: Duration,
    answer_wait: Duration,
    /// Incremented whenever the set of quiescent groups changes.
    pub(crate) version: Arc<AtomicU64>,
    lists: Mutex<Lists>,
    /// Groups whose quiescence a follower rejected.
    refused: Mutex<BTreeSet<u32>>,
}

impl Quiescer {
    /// Groups quiesce after being idle for `after`.
    pub(crate) fn new(links: Arc<Links>, after: Duration, answer_wait: Duration) -> Self {
        Self {
            links,
            after,
            answer_wait,
            version: Arc::default(),
            lists: Mutex::default(),
            refused: Mutex::default(),
        }
    }

    /// The longest time between liveness messages at which a responsive follower does not count as
    /// unreachable.
    pub(crate) fn interval_max(&self) -> Duration {
        self.after / 3
    }

    /// Quiesces idle groups and sends the liveness messages.
    pub(crate) fn beat(self: &Arc<Self>, leading: &[Arc<Group>], due: Recipients) {
        let now = Instant::now();
        let refused = std::mem::take(&mut *self.refused.lock());
        let rejected = leading.iter().filter(|group| refused.contains(&group.id));
        rejected.for_each(|group| group.replica.quiescence.mark_awake());
        for group in leading {
            let quiescence = &group.replica.quiescence;
            if quiescence.idle_for(now) >= self.after
                && quiescence.is_awake()
                && group.can_quiesce()
            {
                quiescence.list();
            }
        }
        let mut lists = self.lists.lock();
        self.rebuild(&mut lists, leading);
        for group in leading {
            let quiescence = &group.replica.quiescence;
            let wanted = quiescence.wanted_version();
            if wanted.is_some_and(|wanted| self.has_list(&lists, &group.replica, wanted, now)) {
                quiescence.quiesce();
            }
        }
        let version = lists.version;
        lists.followers.retain(|_, follower| {
            let is_notified =
                follower.acknowledged == version || self.is_unreachable(follower, now);
            let done = follower.list.is_empty() && is_notified;
            let is_due = due == Recipients::All || (due == Recipients::Voters && follower.votes);
            if !done && (is_due || follower.acknowledged != version) {
                self.send_list(follower, version);
            }
            !done
        });
    }

    /// Sends a learner its list with the next heartbeat, because it may have restarted.
    pub(crate) fn peer_changed(&self, node: u64) {
        let mut lists = self.lists.lock();
        if let Some(learner) = lists.followers.get_mut(&node).filter(|it| !it.votes) {
            learner.acknowledged = 0;
        }
    }

    fn is_unreachable(&self, follower: &Follower, now: Instant) -> bool {
        now.saturating_duration_since(follower.heard) > self.after
    }

    /// Whether all reachable members, and a majority, have acknowledged this list version.
    fn has_list(&self, lists: &Lists, replica: &Replica, version: u64, now: Instant) -> bool {
        let mut with = BTreeSet::from([replica.node]);
        for member in replica.other_members() {
            match lists.followers.get(&member.node) {
                Some(follower) if follower.acknowledged >= version => {
                    with.insert(member.node);
                }
                Some(follower) if self.is_unreachable(follower, now) => {}
                _ => return false,
            }
        }
        let sets = replica.members.lock().voter_sets();
        sets.iter().all(|voters| {
            let watching = voters.iter().filter(|voter| with.contains(voter));
            watching.count() > voters.len() / 2
        })
    }

    fn rebuild(&self, lists: &mut Lists, leading: &[Arc<Group>]) {
        let version = self.version.load(Ordering::SeqCst);
        if version == lists.version {
            return;
        }
        lists.version = version;
        let followers = &mut lists.followers;
        for follower in followers.values_mut() {
            follower.list.clear();
            follower.votes = false;
        }
        for group in leading {
            let replica = &group.replica;
            let Some(term) = replica.lease.leading_term() else {
                continue;
            };
            if !replica.quiescence.is_listed() {
                continue;
            }
            let last = replica.log.state().next_index.saturating_sub(1);
            let voters = replica.members.lock().voter_sets().concat();
            for member in replica.other_members() {
                let votes = voters.contains(&member.node);
                let follower = followers.entry(member.node).or_insert_with(|| Follower {
                    member,
                    list: Vec::new(),
                    votes,
                    acknowledged: 0,
                    heard: Instant::now(),
                });
                follower.votes |= votes;
                follower.list.push((group.id, term, last));
            }
        }
    }

    fn send_list(self: &Arc<Self>, follower: &Follower, version: u64) {
        let short = follower.acknowledged == version;
        let mut body = BytesMut::new();
        body.put_u8(if short { SHORT } else { FULL });
        body.put_u64_le(version);
        if !short {
            for (group, term, last) in &follower.list {
                body.put_u32_le(*group);
                body.put_u64_le(*term);
                body.put_u64_le(*last);
            }
        }
        let node = follower.member.node;
        let answer = self
            .links
            .call(&follower.member, method::QUIESCENT_GROUPS, body.freeze());
        let (quiescer, wait) = (self.clone(), self.answer_wait);
        spawn(async move {
            // On failure, the next heartbeat retries.
            if let Ok(Ok(answer)) = timeout(wait, answer).await {
                quiescer.handle_response(node, version, answer);
            }
        });
    }

    fn handle_response(&self, node: u64, version: u64, mut answer: Bytes) {
        let known = answer.try_get_u8() == Ok(KNOWN);
        let mut refused = BTreeSet::new();
        while let Ok(group) = answer.try_get_u32_le() {
            refused.insert(group);
        }
        let mut lists = self.lists.lock();
        let Some(follower) = lists.followers.get_mut(&node) else {
            return;
        };
        follower.heard = Instant::now();
        follower.acknowledged = if known {
            follower.acknowledged.max(version)
        } else {
            0
        };
        drop(lists);
        if !refused.is_empty() {
            self.refused.lock().extend(refused);
        }
    }
}

/// Wakes a quiescent group on its leader and waits for quorum confirmation. No-op if awake.
pub(crate) async fn wake_group(group: &Arc<Group>) {
    if group.replica.quiescence.begin_to_wake() {
        // Spawned so that it completes even if the caller is cancelled.
        spawn(confirm(group.clone()));
    }
    group.replica.quiescence.wait_until_awake().await;
}

async fn confirm(group: Arc<Group>) {
    if let Some(raft) = group.raft() {
        let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex);
        // Without a quorum, later operations fail as they would on any leader.
        if !matches!(timeout(WAKE_WAIT, confirmed).await, Ok(Ok(_))) {
            tracing::debug!(group = group.id, "no quorum while waking the group");
        }
    }
    group.replica.quiescence.confirmed();
}
