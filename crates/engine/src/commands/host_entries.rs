//! Proposes the entries that the host encodes after executing a native shard's commands.

use std::sync::Arc;

use bytes::Bytes;

use raft_kv_state::Entry;

use crate::commands::forwarding::Outcome;
use crate::commands::open_entries::{OpenEntries, Part};
use crate::commands::proposer::Proposer;
use crate::entries::{PacedEntry, STORED_HEADER_BYTES};
use crate::groups::{Endpoint, HostEntry};
use crate::host::Event;
use crate::shards::EntryResult;

impl Proposer {
    /// Proposes a shard's host entries in order.
    pub(super) async fn propose_host_entries(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        entries: &mut OpenEntries,
        written: Vec<HostEntry>,
    ) {
        for entry in written {
            endpoint.group.replica.quiescence.touch();
            let mut reporter = OutcomeReporter {
                proposer: self.clone(),
                endpoint: endpoint.clone(),
                paced: entry.paced,
                number: entry.number,
                replies: entry.replies,
                is_reported: false,
            };
            // A malformed entry in the log would stop every replica.
            if let Err(error) = Entry::verify(&entry.stored[STORED_HEADER_BYTES..]) {
                tracing::error!(group = endpoint.id, %error, "the host proposed a malformed entry");
                reporter.report_failure(false);
                continue;
            }
            let done = Box::new(move |result| reporter.report(result));
            let (stored, term) = (entry.stored.freeze(), Some(entry.term));
            entries.add(endpoint, Part { stored, term, done }).await;
        }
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
