//! Proposes the entries that the host encodes after executing a native shard's commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use raft_kv_state::Entry;

use crate::commands::forwarding::Outcome;
use crate::commands::proposer::Proposer;
use crate::entries::{PacedEntry, STORED_HEADER_BYTES};
use crate::groups::{Group, HostEntry};
use crate::host::Event;
use crate::raft::{Applied, Callback, Commands, Raft, TypeConfig};

impl Proposer {
    /// Proposes a group's host entries in order.
    pub(super) async fn propose_host_entries(
        self: &Arc<Self>,
        group: &Arc<Group>,
        raft: &Raft,
        written: Vec<HostEntry>,
    ) {
        let replica = &group.replica;
        for entry in written {
            replica.quiescence.touch();
            let mut reporter = OutcomeReporter {
                proposer: self.clone(),
                group: group.clone(),
                paced: entry.paced,
                number: entry.number,
                replies: entry.replies,
                is_reported: false,
            };
            // A malformed entry in the log would stop every replica.
            if let Err(error) = Entry::verify(&entry.stored[STORED_HEADER_BYTES..]) {
                tracing::error!(group = group.id, %error, "the host proposed a malformed entry");
                reporter.report_failure(false);
                continue;
            }
            replica
                .counters
                .entries_proposed
                .fetch_add(1, Ordering::Relaxed);
            let callback = Callback::new(move |result| reporter.report(result));
            let leader = LeaderId {
                term: entry.term,
                node_id: replica.node,
            };
            let request = raft.write(Commands(entry.stored.freeze()));
            let proposed = request.responder(callback).with_leader(leader);
            // If the group has stopped, dropping the callback notifies the host.
            if proposed.await.is_err() {
                tracing::debug!(group = group.id, "proposed to a group that has stopped");
            }
        }
    }
}

/// Reports an entry's outcome to the host. Reports "unknown" if dropped first.
struct OutcomeReporter {
    proposer: Arc<Proposer>,
    group: Arc<Group>,
    paced: PacedEntry,
    number: u64,
    replies: Vec<(u64, Bytes)>,
    is_reported: bool,
}

impl OutcomeReporter {
    fn report(mut self, result: ClientWriteResult<TypeConfig>) {
        let (group, number) = (self.group.id, self.number);
        match result.map(|response| response.data) {
            Ok(Applied::Native(result)) => {
                // A state that was rebuilt meanwhile reports neither refusals nor effects.
                let is_accepted = result.encoded.is_empty() && !result.effects.is_empty();
                let index = result.index;
                self.send(Event::EntryApplied {
                    group,
                    number,
                    result,
                });
                if is_accepted && !self.replies.is_empty() {
                    self.reply(index);
                }
            }
            // Rejected before being appended.
            Err(ClientWriteError::ForwardToLeader(_)) => self.report_failure(false),
            Ok(Applied::Queued(_)) | Err(_) => self.report_failure(true),
        }
    }

    /// Answers the senders. Their next requests queue behind the entry's event, and the published
    /// index keeps the host from serving an older value until it has handled that event.
    fn reply(&mut self, index: u64) {
        self.group.replica.lease.announce_commit(index);
        for (ticket, results) in self.replies.drain(..) {
            self.proposer.runs.give(ticket, Outcome::Applied(results));
        }
    }

    fn send(&mut self, event: Event) {
        self.is_reported = true;
        self.proposer.end_entry(&self.group, self.paced);
        self.group.replica.events.push(event);
    }

    fn report_failure(&mut self, unknown: bool) {
        self.send(Event::EntryFailed {
            group: self.group.id,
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
