//! Proposes the entries that the host encodes after executing a native shard's commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use raft_kv_state::Entry;

use crate::entries::STORED_HEADER_BYTES;
use crate::groups::{Group, HostEntry};
use crate::host::{Event, EventQueue};
use crate::raft::{Applied, Callback, Commands, Raft, TypeConfig};

/// Proposes a group's host entries in order.
pub(super) async fn propose_host_entries(group: &Group, raft: &Raft, written: Vec<HostEntry>) {
    let replica = &group.replica;
    for entry in written {
        replica.quiescence.touch();
        let mut reporter = OutcomeReporter {
            events: replica.events.clone(),
            group: group.id,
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
        let proposed = raft.client_write_ff(Commands(entry.stored.freeze()), Some(callback));
        // If the group has stopped, dropping the callback notifies the host.
        if proposed.await.is_err() {
            tracing::debug!(group = group.id, "proposed to a group that has stopped");
        }
    }
}

/// Reports an entry's outcome to the host. Reports "unknown" if dropped first.
struct OutcomeReporter {
    events: Arc<EventQueue>,
    group: u32,
    number: u64,
    is_reported: bool,
}

impl OutcomeReporter {
    fn report(mut self, result: ClientWriteResult<TypeConfig>) {
        let (group, number) = (self.group, self.number);
        match result.map(|response| response.data) {
            Ok(Applied::Native(result)) => {
                self.is_reported = true;
                self.events.push(Event::EntryApplied {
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

    fn report_failure(&mut self, unknown: bool) {
        self.is_reported = true;
        self.events.push(Event::EntryFailed {
            group: self.group,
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
