//! Collects the parts that a group's shards propose in one round into one log entry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use tokio::time::Instant;

use crate::groups::{Endpoint, Group};
use crate::raft::{Applied, Callback, Commands, TypeConfig};
use crate::shards::EntryResult;

/// Parts do not share an entry beyond this size.
const SHARED_ENTRY_BYTES_MAX: usize = 512 * 1024;

/// How long an entry waits for the parts that a round has asked the host for. Puts must not depend
/// on the host's event loop.
const HOST_WAIT_MAX: Duration = Duration::from_millis(1);

/// Gets a part's result, or `None` if it had no effect. Dropped if the outcome is unknown.
type Completion = Box<dyn FnOnce(Option<EntryResult>) + Send>;

/// One shard's share of a log entry.
pub(super) struct Part {
    pub(super) endpoint: Arc<Endpoint>,
    /// Reserved header space, followed by an entry of the state crate.
    pub(super) stored: Bytes,
    /// The only term in which it may be appended, if that matters.
    pub(super) term: Option<u64>,
    pub(super) done: Completion,
}

struct OpenEntry {
    group: Arc<Group>,
    parts: Vec<(u32, Bytes)>,
    completions: Vec<Completion>,
    shards: BTreeSet<u32>,
    term: Option<u64>,
    bytes: usize,
}

/// The shards whose host has yet to propose in this round.
struct Awaited {
    shards: BTreeSet<u32>,
    until: Instant,
}

/// The entries that the proposer is filling, by group.
#[derive(Default)]
pub(super) struct OpenEntries {
    open: BTreeMap<u32, OpenEntry>,
    awaited: BTreeMap<u32, Awaited>,
}

impl OpenEntries {
    /// Holds the group's next entry briefly, until the host has proposed this shard's part.
    pub(super) fn await_host(&mut self, endpoint: &Endpoint) {
        if endpoint.group.replica.shared_shards().is_some() {
            let new = || Awaited {
                shards: BTreeSet::new(),
                until: Instant::now() + HOST_WAIT_MAX,
            };
            self.awaited
                .entry(endpoint.group.id)
                .or_insert_with(new)
                .shards
                .insert(endpoint.id);
        }
    }

    /// Adds parts of one group to one entry, after all that were added before.
    pub(super) async fn add(&mut self, parts: Vec<Part>) {
        let Some(group) = parts.first().map(|it| it.endpoint.group.clone()) else {
            return;
        };
        if let Some(awaited) = self.awaited.get_mut(&group.id) {
            for part in parts.iter().filter(|it| it.term.is_some()) {
                awaited.shards.remove(&part.endpoint.id);
            }
        }
        if self
            .open
            .get(&group.id)
            .is_some_and(|it| !it.accepts(&parts))
        {
            self.propose(group.id).await;
        }
        let entry = self.open.entry(group.id).or_insert_with(|| OpenEntry {
            group: group.clone(),
            parts: Vec::new(),
            completions: Vec::new(),
            shards: BTreeSet::new(),
            term: None,
            bytes: 0,
        });
        for part in parts {
            (entry.term, entry.bytes) = (entry.term.or(part.term), entry.bytes + part.stored.len());
            entry.shards.insert(part.endpoint.id);
            entry.parts.push((part.endpoint.id, part.stored));
            entry.completions.push(part.done);
        }
        if group.replica.shared_shards().is_none() {
            self.propose(group.id).await;
        }
    }

    /// Proposes the entries that wait for no further part.
    pub(super) async fn propose_complete(&mut self) {
        self.awaited
            .retain(|_, it| !it.shards.is_empty() && Instant::now() < it.until);
        let complete = self
            .open
            .extract_if(.., |group, _| !self.awaited.contains_key(group));
        for (_, entry) in complete.collect::<Vec<_>>() {
            entry.propose().await;
        }
    }

    /// When [`Self::propose_complete`] must be called at the latest.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.open
            .keys()
            .filter_map(|it| Some(self.awaited.get(it)?.until))
            .min()
    }

    async fn propose(&mut self, group: u32) {
        if let Some(entry) = self.open.remove(&group) {
            entry.propose().await;
        }
    }
}

impl OpenEntry {
    fn accepts(&self, parts: &[Part]) -> bool {
        let fits = |part: &Part| {
            Arc::ptr_eq(&self.group, &part.endpoint.group)
                && !self.shards.contains(&part.endpoint.id)
                && self.term.zip(part.term).is_none_or(|(own, its)| own == its)
        };
        let bytes: usize = parts.iter().map(|it| it.stored.len()).sum();
        parts.iter().all(fits) && self.bytes + bytes <= SHARED_ENTRY_BYTES_MAX
    }

    async fn propose(self) {
        let Self {
            group,
            parts,
            completions,
            term,
            ..
        } = self;
        let replica = &group.replica;
        let (Some(raft), Some(shards)) = (group.raft(), &replica.shards) else {
            return;
        };
        (replica.counters.entries_proposed).fetch_add(1, Ordering::Relaxed);
        let entry = Commands(shards.layout.encode(parts));
        let callback = Callback::new(move |result| complete(completions, result));
        let request = raft.write(entry).responder(callback);
        let proposed = match term {
            Some(term) => request.with_leader(LeaderId {
                term,
                node_id: replica.node,
            }),
            None => request,
        };
        // If the group has stopped, dropping the callback reports an unknown outcome.
        if proposed.await.is_err() {
            tracing::debug!(group = group.id, "proposed to a group that has stopped");
        }
    }
}

fn complete(completions: Vec<Completion>, result: ClientWriteResult<TypeConfig>) {
    match result.map(|response| response.data) {
        Ok(Applied::Native(results)) => completions
            .into_iter()
            .zip(results)
            .for_each(|(done, result)| done(result)),
        // Rejected before being appended.
        Err(ClientWriteError::ForwardToLeader(_)) => {
            completions.into_iter().for_each(|done| done(None))
        }
        Ok(Applied::Queued(_)) | Err(_) => {}
    }
}
