//! Proposes the entries that the host encodes after executing a native shard's commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::errors::ClientWriteError;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use raft_kv_state::Entry;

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
    is_reported: bool,
}

impl OutcomeReporter {
    fn report(mut self, result: ClientWriteResult<TypeConfig>) {
        let (group, number) = (self.group.id, self.number);
        match result.map(|response| response.data) {
            Ok(Applied::Native(result)) => {
                self.send(Event::EntryApplied {
                    group,
                    number,
                    result,
                });
            }
            // Rejected before being appended.
            Err(ClientWriteError::ForwardToLeader(_)) => self.report_failure(false),
            Ok(Applied::Queued(_)) | Err(_) => self.report_failure(true),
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
