//! Applies the batching rule to the puts and the host's entries of all shards.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::commands::open_entries::OpenEntries;
use crate::commands::proposer::Proposer;
use crate::commands::sources::{Source, Writer};
use crate::entries::{PacedEntry, Pacer};
use crate::groups::{Destination, Endpoint};
use crate::host::Event;

/// This many commands outweigh the cost of an entry, so they never wait. Holding them would leave the
/// host idle while the entry before them commits, and the engine idle while it runs the next ones.
const FULL_COMMANDS: usize = 256;

impl Proposer {
    /// Whether a writer may propose its queued `writes` now. If not, it is told when it must.
    pub(crate) fn admits(&self, endpoint: &Arc<Endpoint>, writer: Writer, writes: usize) -> bool {
        if writer == Writer::Host && writes >= FULL_COMMANDS {
            return true;
        }
        let source = Source(endpoint.clone(), writer);
        self.pace(|pacer, now| pacer.admits(now, source, *endpoint.pace.lock(), writes))
    }

    /// See [`Pacer::is_worth_overlapping`].
    pub(crate) fn is_worth_overlapping(
        &self,
        endpoint: &Endpoint,
        writes: usize,
        execution: Duration,
    ) -> bool {
        (self.pacer.lock()).is_worth_overlapping(*endpoint.pace.lock(), writes, execution)
    }

    /// Counts an entry that is about to be proposed.
    pub(crate) fn begin_entry(
        &self,
        endpoint: &Arc<Endpoint>,
        writer: Writer,
        writes: usize,
    ) -> PacedEntry {
        let (source, mut pacer) = (Source(endpoint.clone(), writer), self.pacer.lock());
        pacer.proposed(
            Instant::now(),
            (&source, &mut endpoint.pace.lock()),
            writes,
            || self.world.busy_time(),
        )
    }

    /// Ends an entry. Must precede its replies, so that the next round can wait for their callers.
    pub(super) fn end_entry(&self, endpoint: &Endpoint, entry: PacedEntry) {
        let round_trip = endpoint.group.replica.round_trip();
        self.pace(|pacer, now| pacer.ended(now, &mut endpoint.pace.lock(), entry, round_trip));
    }

    /// Wakes the task if its timer is now too late. The task releases a round only after the events
    /// and replies that are being produced, and after the writes that arrived with this one.
    fn pace<T>(&self, change: impl FnOnce(&mut Pacer<Source>, Instant) -> T) -> T {
        let mut pacer = self.pacer.lock();
        let before = pacer.deadline();
        let result = change(&mut pacer, Instant::now());
        let is_earlier = (pacer.deadline()).is_some_and(|at| before.is_none_or(|it| at < it));
        drop(pacer);
        if is_earlier {
            self.notify();
        }
        result
    }

    /// Releases the waiting writers if their round is due. Returns when to call it again.
    pub(super) fn release_round(&self, entries: &mut OpenEntries) -> Option<Instant> {
        let mut pacer = self.pacer.lock();
        pacer.deadline()?;
        let (due, deadline) = (pacer.take_due(Instant::now()), pacer.deadline());
        drop(pacer);
        for Source(endpoint, writer) in due {
            match writer {
                Writer::Host => {
                    entries.await_host(&endpoint);
                    endpoint
                        .group
                        .replica
                        .events
                        .push(Event::RoundDue { group: endpoint.id });
                }
                Writer::Puts => {
                    endpoint.are_puts_due.store(true, Ordering::Relaxed);
                    self.list(&Destination::Local(endpoint));
                    self.notify();
                }
            }
        }
        deadline
    }
}
