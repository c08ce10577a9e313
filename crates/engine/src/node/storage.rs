//! The journals that an engine stands on, and what happens when one stops.
//!
//! One lasts. The other ends with the process, and has all of those groups that are to end so but their
//! votes: a member that forgot its vote could give it twice. It begins with the first of them.

use std::sync::Arc;

use raft_kv_journal::{GroupLog, Journal, JournalError, JournalOptions};

use crate::error::EngineError;
use crate::host::{Event, FailureKind, Reason};
use crate::limits::LOG_MEMORY_PART;
use crate::node::options::{EngineOptions, Location};
use crate::node::shared::Shared;
use crate::raft::doubts;
use crate::shards::descriptor::{is_kept, passes};
use crate::world::write_for;

/// Has the engine stop when a journal does.
pub(crate) fn listen_to_journal(shared: &Arc<Shared>, journal: &Journal) {
    let failing = Arc::downgrade(shared);
    journal.on_failure(Box::new(move |error| {
        if let Some(shared) = failing.upgrade() {
            shared.storage_failed(error);
        }
    }));
}

/// Opens the journal that lasts; the engine's threads write for it.
pub(crate) fn open_journal(options: &EngineOptions) -> Result<Journal, EngineError> {
    let journal = open_at(options.location.clone(), options)?;
    check_snapshots(&journal)?;
    doubts::begin(&journal)?;
    Ok(journal)
}

/// Reads those of the groups whose state is the host's. A shard that is kept here opens without its own; these never would.
fn check_snapshots(journal: &Journal) -> Result<(), EngineError> {
    for log in journal.groups().into_iter().map(|id| journal.group(id)) {
        if log.state().descriptor.is_some_and(|it| is_kept(&it)) {
            continue;
        }
        for mut layer in log.read_snapshot()?.into_iter().flat_map(|it| it.layers) {
            while layer.next()?.is_some() {}
        }
    }
    Ok(())
}

fn open_at(location: Location, options: &EngineOptions) -> Result<Journal, EngineError> {
    let mut journal_options = JournalOptions::new(location);
    journal_options.durability = options.durability;
    journal_options.cached_bytes_max = journal_options
        .cached_bytes_max
        .min(options.memory_bytes / LOG_MEMORY_PART);
    let journal = Journal::open(journal_options)?;
    write_for(&journal);
    Ok(journal)
}

impl Shared {
    /// What is stored of a group.
    pub(crate) fn log(&self, id: u32) -> GroupLog {
        let lasting = self.journal.group(id);
        let passing = self.passing.get().map(|journal| journal.group(id));
        match passing.filter(|log| log.state().descriptor.is_some()) {
            Some(log) => log.voting_in(&lasting),
            None => lasting,
        }
    }

    /// The same of one that is created with this descriptor.
    pub(crate) fn log_for(
        self: &Arc<Self>,
        id: u32,
        descriptor: &[u8],
    ) -> Result<GroupLog, EngineError> {
        let lasting = self.journal.group(id);
        if !passes(descriptor) {
            return Ok(lasting);
        }
        let passing = match self.passing.get() {
            Some(passing) => passing,
            None => {
                let opened = open_at(self.options.passing.clone(), &self.options)?;
                // Of two that are opened at the same time one counts.
                let passing = self.passing.get_or_init(|| opened);
                listen_to_journal(self, passing);
                passing
            }
        };
        Ok(passing.group(id).voting_in(&lasting))
    }

    /// The journals that are open.
    pub(crate) fn journals(&self) -> Vec<Journal> {
        let passing = self.passing.get().cloned();
        [self.journal.clone()].into_iter().chain(passing).collect()
    }

    /// The storage stopped: no lease may outlive that, and nothing further is taken.
    fn storage_failed(&self, error: JournalError) {
        for group in self.all() {
            group.replica.lease.end();
        }
        let kind = FailureKind::of(&error);
        // Before the proposer fails: the host is to know the reason once it hears of refused commands.
        let text = error.to_string();
        self.events.push(Event::StorageFailed { kind, text });
        self.proposer.fail(EngineError::from(error));
        for destination in self.destinations() {
            let queue = destination.queue();
            self.proposer.refuse_pending(queue, Reason::StorageFailed);
        }
        self.end_streams();
    }
}
