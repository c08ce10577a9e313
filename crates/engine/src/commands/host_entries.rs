//! Proposes the entries that the host encodes after executing a native shard's commands.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use raft_kv_state::Entry;

use crate::commands::forwarding::Outcome;
use crate::commands::open_entries::{OpenEntries, Part};
use crate::commands::proposer::Proposer;
use crate::entries::{PacedEntry, STORED_HEADER_BYTES};
use crate::groups::{Endpoint, Group, HostEntry};
use crate::host::Event;
use crate::shards::EntryResult;

impl Proposer {
    /// Proposes a group's host entries, in order for each shard.
    pub(super) async fn propose_host_entries(
        self: &Arc<Self>,
        group: &Group,
        entries: &mut OpenEntries,
    ) {
        for joint in self.take_unheld(group) {
            group.replica.quiescence.touch();
            let count = joint.len();
            let mut parts: Vec<_> = joint
                .into_iter()
                .filter_map(|it| self.report_on(it))
                .collect();
            if parts.len() < count || !parts.iter().all(|(it, stored, _)| it.is_valid(stored)) {
                parts
                    .iter_mut()
                    .for_each(|(it, ..)| it.report_failure(false));
                continue;
            }
            // An entry that the host wrote after it stopped puts follows them all.
            for (reporter, ..) in &parts {
                self.propose_puts(&reporter.endpoint, entries).await;
            }
            let parts = parts.into_iter().map(|(reporter, stored, term)| Part {
                endpoint: reporter.endpoint.clone(),
                stored,
                term: Some(term),
                done: Box::new(move |result| reporter.report(result)),
            });
            entries.add(parts.collect()).await;
        }
    }

    /// Leaves the entries of held shards queued, and with them all that must not overtake those.
    fn take_unheld(&self, group: &Group) -> Vec<Vec<HostEntry>> {
        let mut blocked = BTreeSet::new();
        let is_free = |joint: &mut Vec<HostEntry>| {
            let shards = || joint.iter().map(|it| it.shard);
            let waits = shards().any(|it| blocked.contains(&it) || self.is_held(it));
            if waits {
                blocked.extend(shards());
            }
            !waits
        };
        group.written.lock().extract_if(.., is_free).collect()
    }

    /// Returns the entry's reporter, bytes and term, unless its shard has been closed.
    fn report_on(self: &Arc<Self>, entry: HostEntry) -> Option<(OutcomeReporter, Bytes, u64)> {
        let reporter = OutcomeReporter {
            proposer: self.clone(),
            endpoint: entry.endpoint.upgrade()?,
            paced: entry.paced,
            number: entry.number,
            replies: entry.replies,
            is_reported: false,
        };
        Some((reporter, entry.stored.freeze(), entry.term))
    }
}

/// Reports an entry's outcome to the host. Reports "unknown" if dropped first.
struct OutcomeReporter {
    proposer: Arc<Proposer>,
    endpoint: Arc<Endpoint>,
    paced: PacedEntry,
    number: u64,
    replies: Vec<(u64, Bytes)>,
    is_reported: bool,
}

impl OutcomeReporter {
    /// A malformed entry in the log would stop every replica.
    fn is_valid(&self, stored: &[u8]) -> bool {
        let group = self.endpoint.id;
        Entry::verify(&stored[STORED_HEADER_BYTES..])
            .inspect_err(
                |error| tracing::error!(group, %error, "the host proposed a malformed entry"),
            )
            .is_ok()
    }

    fn report(mut self, result: Option<EntryResult>) {
        let Some(result) = result else {
            return self.report_failure(false);
        };
        // A state that was rebuilt meanwhile reports neither refusals nor effects.
        let is_accepted = result.encoded.is_empty() && !result.effects.is_empty();
        let (group, number, index) = (self.endpoint.id, self.number, result.index);
        self.send(Event::EntryApplied {
            group,
            number,
            result,
        });
        if is_accepted && !self.replies.is_empty() {
            self.reply(index);
        }
    }

    /// Answers the senders. Their next requests queue behind the entry's event, and the published
    /// index keeps the host from serving an older value until it has handled that event.
    fn reply(&mut self, index: u64) {
        self.endpoint.group.replica.lease.announce_commit(index);
        for (ticket, results) in self.replies.drain(..) {
            self.proposer.runs.give(ticket, Outcome::Applied(results));
        }
    }

    fn send(&mut self, event: Event) {
        self.is_reported = true;
        self.proposer.end_entry(&self.endpoint, self.paced);
        self.endpoint.group.replica.events.push(event);
    }

    fn report_failure(&mut self, unknown: bool) {
        self.send(Event::EntryFailed {
            group: self.endpoint.id,
            number: self.number,
            unknown,
        });
    }
}

impl Drop for OutcomeReporter {
    fn drop(&mut self) {
        if !self.is_reported {
            self.report_failure(true);
        }
    }
}
