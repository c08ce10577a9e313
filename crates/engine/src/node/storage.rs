//! Opens the engine's journals and handles their failure.
//!
//! Ephemeral groups use a second journal, which is opened on demand and lost with the process.
//! Their votes still go to the persistent journal, because a replica that forgot its vote could
//! vote twice.

use std::sync::Arc;

use raft_kv_journal::{GroupLog, Journal, JournalError, JournalOptions};

use crate::error::EngineError;
use crate::host::{Event, FailureKind, Reason};
use crate::node::options::{EngineOptions, Location};
use crate::node::shared::Shared;
use crate::node::snapshot_repairs::SnapshotRepairs;
use crate::raft::election::in_doubt;
use crate::shards::LeaseObstacle;
use crate::shards::descriptor::{is_ephemeral, is_group};
use crate::world::write_for;

/// The log cache may use the shard memory limit divided by this, in addition to that limit.
const LOG_CACHE_DIVISOR: u64 = 8;

/// Stops the engine when the journal fails.
pub(crate) fn listen_to_journal(shared: &Arc<Shared>, journal: &Journal) {
    let failing = Arc::downgrade(shared);
    journal.on_failure(Box::new(move |error| {
        if let Some(shared) = failing.upgrade() {
            shared.storage_failed(error);
        }
    }));
}

/// Opens and verifies the persistent journal.
pub(crate) fn open_journal(
    options: &EngineOptions,
) -> Result<(Journal, SnapshotRepairs), EngineError> {
    let journal = open_at(options.location.clone(), options)?;
    let repairs = SnapshotRepairs::find(&journal)?;
    in_doubt::mark_at_startup(&journal)?;
    Ok((journal, repairs))
}

fn open_at(location: Location, options: &EngineOptions) -> Result<Journal, EngineError> {
    let mut journal_options = JournalOptions::new(location);
    journal_options.durability = options.durability;
    journal_options.cached_bytes_max = journal_options
        .cached_bytes_max
        .min(options.memory_bytes / LOG_CACHE_DIVISOR);
    let journal = Journal::open(journal_options)?;
    write_for(&journal);
    Ok(journal)
}

impl Shared {
    /// The log of a group that is stored on this node.
    pub(crate) fn stored_log(&self, id: u32) -> Result<GroupLog, EngineError> {
        let is_stored = |log: &GroupLog| log.state().descriptor.is_some_and(|it| is_group(&it));
        Some(self.log(id))
            .filter(is_stored)
            .ok_or(EngineError::NoSuchGroup(id))
    }

    /// A group's log, in whichever journal holds it.
    pub(crate) fn log(&self, id: u32) -> GroupLog {
        let persistent = self.journal.group(id);
        let ephemeral = self.ephemeral.get().map(|journal| journal.group(id));
        match ephemeral.filter(|log| log.state().descriptor.is_some()) {
            Some(log) => log.with_vote_in(&persistent),
            None => persistent,
        }
    }

    /// The log for a group being created with this descriptor.
    pub(crate) fn log_for(
        self: &Arc<Self>,
        id: u32,
        descriptor: &[u8],
    ) -> Result<GroupLog, EngineError> {
        let persistent = self.journal.group(id);
        if !is_ephemeral(descriptor) {
            return Ok(persistent);
        }
        let ephemeral = match self.ephemeral.get() {
            Some(ephemeral) => ephemeral,
            None => {
                let opened = open_at(self.options.ephemeral.clone(), &self.options)?;
                // If two callers race, the first journal wins.
                let ephemeral = self.ephemeral.get_or_init(|| opened);
                listen_to_journal(self, ephemeral);
                ephemeral
            }
        };
        Ok(ephemeral.group(id).with_vote_in(&persistent))
    }

    /// The journals that are open.
    pub(crate) fn journals(&self) -> Vec<Journal> {
        let ephemeral = self.ephemeral.get().cloned();
        [self.journal.clone()]
            .into_iter()
            .chain(ephemeral)
            .collect()
    }

    /// Revokes all leases, refuses all commands and disconnects.
    fn storage_failed(&self, error: JournalError) {
        for group in self.all() {
            group.replica.lease.end();
            group.replica.release_read_leases(LeaseObstacle::Closed);
        }
        let kind = FailureKind::of(&error);
        // Emitted first, so that the host knows the cause when it sees the refusals.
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
