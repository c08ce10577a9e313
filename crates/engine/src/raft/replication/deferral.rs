//! Batches the appends to a follower that commits do not need.
//!
//! Most of an entry's cost is per append: two messages, several thread switches and a disk sync on
//! the follower. When a busy shard commits an entry promptly and without some follower, that
//! follower is *deferred*: its appends are merged and sent later as one.
//!
//! A batch normally leaves together with a new entry, which the other followers get at the same
//! time. Whichever loses that race is deferred next, so the choice tracks their speed. If a held
//! entry does not commit promptly, the batch leaves at once, and the follower is not deferred again
//! until another entry has committed without it. A member that fails or slows down therefore delays
//! commits once, and nothing is deferred on slow disks or networks.
//!
//! To openraft, all this is just a slow network.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::{self, Fuse};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::raft::replica::Replica;
use crate::raft::types::{Entry, Payload, TypeConfig};

/// Size at which a batch leaves. Much larger ones would bypass the follower's staging log.
const BATCH_BYTES_MAX: usize = 32 * 1024;

type Request = AppendEntriesRequest<TypeConfig>;

/// The time limits of deferral.
#[derive(Clone, Copy)]
pub(super) struct DeferralTiming {
    /// A follower is deferred only after a commit that took less than this.
    prompt_commit: Duration,
    /// How long a held entry may remain uncommitted.
    fallback: Duration,
    /// The age at which a batch leaves with the next new entry.
    race_after: Duration,
    /// The age at which it leaves anyway. A shard is busy while its entries are less far apart.
    hold_max: Duration,
}

impl DeferralTiming {
    pub(super) fn new(prompt_commit: Duration) -> Self {
        Self {
            prompt_commit,
            fallback: prompt_commit * 3 / 2,
            race_after: prompt_commit * 5,
            hold_max: prompt_commit * 10,
        }
    }
}

/// Marks a follower as deferred until it is dropped.
struct Deferral<'a> {
    replica: &'a Replica,
    node: u64,
    ended: Arc<Notify>,
}

impl<'a> Deferral<'a> {
    /// Returns `None` if the voters that are not deferred would be no quorum.
    fn begin(replica: &'a Replica, node: u64) -> Option<Self> {
        let is_eager = |voter: u64| {
            voter == replica.node
                || (voter != node && replica.follower(voter, |it| it.deferral.is_none()))
        };
        let has_quorum = |voters: &Vec<u64>| {
            voters.iter().filter(|it| is_eager(**it)).count() > voters.len() / 2
        };
        let sets = replica.members.lock().voter_sets();
        sets.iter().all(has_quorum).then(|| Self {
            replica,
            node,
            ended: replica.follower(node, |it| it.deferral.insert(Arc::default()).clone()),
        })
    }
}

impl Drop for Deferral<'_> {
    fn drop(&mut self) {
        self.replica.follower(self.node, |it| it.deferral = None);
    }
}

impl Replica {
    /// Whether a follower must get every entry and commit index immediately. Every node acts on its
    /// own copy of a system group, and commits wait for the holder of a read lease.
    pub(super) fn is_urgent(&self, node: u64) -> bool {
        self.shards.is_none() || self.read_grants.is_holder(node)
    }

    /// Sends what is being held for a follower.
    pub(in crate::raft) fn end_deferral(&self, node: u64) {
        if let Some(ended) = self.follower(node, |it| it.deferral.clone()) {
            ended.notify_one();
        }
    }
}

/// An entry's index, and when openraft released it for sending.
type Released = (u64, Instant);

struct Deferrer<'a, S> {
    requests: Fuse<S>,
    replica: &'a Replica,
    /// The follower's node id.
    node: u64,
    timing: DeferralTiming,
    /// An entry that was sent without delay, until it commits.
    race: Option<Released>,
    /// When openraft last released entries.
    appended_at: Option<Instant>,
    /// A request that could not be merged.
    next: Option<Request>,
}

/// Merges the requests to `node` while commits do not need it.
pub(super) fn defer_appends(
    requests: impl Stream<Item = Request> + Unpin,
    replica: &Replica,
    node: u64,
    timing: DeferralTiming,
) -> impl Stream<Item = Request> {
    let deferrer = Deferrer {
        requests: requests.fuse(),
        replica,
        node,
        timing,
        race: None,
        appended_at: None,
        next: None,
    };
    stream::unfold(deferrer, Deferrer::next)
}

fn committed(request: &Request) -> u64 {
    request.leader_commit.map_or(0, |it| it.index)
}

fn last_index(request: &Request) -> Option<u64> {
    request.entries.last().map(|it| it.log_id.index)
}

/// The entries' share of a batch. Those of Raft itself fill it, since elections and membership
/// changes wait for them.
fn weight(entries: &[Entry]) -> usize {
    let weight = |entry: &Entry| match &entry.payload {
        Payload::Normal(commands) => commands.0.len(),
        Payload::Blank | Payload::Membership(_) => BATCH_BYTES_MAX,
    };
    entries.iter().map(weight).sum()
}

impl<S: Stream<Item = Request> + Unpin> Deferrer<'_, S> {
    async fn next(mut self) -> Option<(Request, Self)> {
        let mut request = match self.next.take() {
            Some(request) => request,
            None => self.requests.next().await?,
        };
        let is_new = !self.has_lost_race(&request) || self.fill(&mut request).await;
        if let Some(Entry { log_id, payload }) = request.entries.last()
            && matches!(payload, Payload::Normal(_))
            && is_new
        {
            let now = Instant::now();
            let before = self.appended_at.replace(now);
            let is_busy = before.is_some_and(|before| now < before + self.timing.hold_max);
            if is_busy && log_id.index > committed(&request) {
                self.race.get_or_insert((log_id.index, now));
            }
        }
        Some((request, self))
    }

    /// Whether the request shows that the raced entry has committed promptly without the follower.
    fn has_lost_race(&mut self, request: &Request) -> bool {
        let ended = self.race.take_if(|(index, _)| committed(request) >= *index);
        ended.is_some_and(|(index, at)| {
            at.elapsed() < self.timing.prompt_commit
                && self.replica.follower(self.node, |it| it.acknowledged) < index
        })
    }

    /// Merges further requests into `batch` until it is due. Returns whether its last entry is new.
    /// An older one cannot be raced, because the other followers have a head start.
    async fn fill(&mut self, batch: &mut Request) -> bool {
        let (replica, node, timing) = (self.replica, self.node, self.timing);
        let Some(deferral) = Deferral::begin(replica, node) else {
            return true;
        };
        let mut ended = pin!(deferral.ended.notified());
        let begun = Instant::now();
        let mut bytes = weight(&batch.entries);
        let mut uncommitted: VecDeque<Released> = VecDeque::new();
        let mut new_entry = last_index(batch);
        loop {
            let now = Instant::now();
            let starts_race = new_entry.is_some() && now >= begun + timing.race_after;
            if starts_race || bytes >= BATCH_BYTES_MAX || replica.is_urgent(node) {
                return new_entry.is_some();
            }
            if let Some(index) = new_entry {
                uncommitted.push_back((index, now));
                self.appended_at = Some(now);
            }
            uncommitted.retain(|(index, _)| *index > committed(batch));
            let fallback = uncommitted.front().map(|(_, at)| *at + timing.fallback);
            let due = fallback.unwrap_or(begun + timing.hold_max);
            let next = timeout_at(due, select(self.requests.next(), &mut ended));
            let Ok(Either::Left((Some(mut newer), _))) = next.await else {
                return false;
            };
            let end = batch.entries.last().map(|it| it.log_id);
            if newer.prev_log_id != end.or(batch.prev_log_id) || newer.vote != batch.vote {
                self.next = Some(newer);
                return false;
            }
            new_entry = last_index(&newer);
            bytes += weight(&newer.entries);
            batch.entries.append(&mut newer.entries);
            batch.leader_commit = newer.leader_commit;
        }
    }
}
