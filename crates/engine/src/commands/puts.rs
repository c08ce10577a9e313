//! Takes a native shard's commands on its leader, proposes the puts among them and answers those.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;

use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::commands::forwarding::Outcome;
use crate::commands::open_entries::{OpenEntries, Part};
use crate::commands::proposer::Proposer;
use crate::commands::sources::Writer;
use crate::entries::{
    Arrival, Outlet, PacedEntry, PutSummary, Round, STORED_HEADER_BYTES, encode_answers,
    encode_puts,
};
use crate::groups::{Destination, Endpoint, Puts};
use crate::host::Event;

use crate::shards::EntryResult;
use crate::world::{PutGuard, spawn};

/// If a simulation loses rounds: how often, and how long until that is reported.
const LOST_ROUND_EVERY_MS: u64 = 13;
const LOST_ROUND_DELAY: Duration = Duration::from_millis(30);

/// Carries out the sequencer's decisions for one shard.
struct ShardOutlet<'a> {
    proposer: &'a Proposer,
    endpoint: &'a Endpoint,
}

impl Outlet for ShardOutlet<'_> {
    /// The host handles transfers. Its event queue must stay bounded while it is blocked.
    fn accepts_puts(&self, arrival: &Arrival) -> bool {
        let replica = &self.endpoint.group.replica;
        let Some(info) = self
            .endpoint
            .shard
            .as_ref()
            .map(|shard| shard.native.info())
        else {
            return false;
        };
        let owned = info.start..info.end;
        info.transfer.is_none()
            && arrival.hashes.iter().all(|hash| owned.contains(hash))
            && replica.lease.is_ready()
            && !replica.events.is_full()
    }

    fn run(&self, arrival: Arrival, follows: u64) {
        self.endpoint.group.replica.events.push(Event::Run {
            group: self.endpoint.id,
            ticket: arrival.ticket,
            results: arrival.results,
            follows,
            entry: arrival.stored.slice(STORED_HEADER_BYTES..),
        });
    }

    fn refuse(&self, arrival: Arrival) {
        self.proposer.runs.give(arrival.ticket, Outcome::OutOfOrder);
    }
}

impl Proposer {
    /// Has commands executed, by the host or as puts. `results` is set if another node needs the
    /// results.
    pub(crate) fn request_execution(
        &self,
        endpoint: &Arc<Endpoint>,
        stored: Bytes,
        results: bool,
    ) -> oneshot::Receiver<Outcome> {
        let (ticket, outcome) = self.runs.open(endpoint.id);
        let arrival = Arrival::new(ticket, stored, results);
        let outlet = ShardOutlet {
            proposer: self,
            endpoint,
        };
        let mut puts = endpoint.puts.lock();
        puts.sequencer.admit(arrival, &outlet);
        self.schedule_queued(endpoint, &puts);
        outcome
    }

    fn schedule_queued(&self, endpoint: &Arc<Endpoint>, puts: &Puts) {
        if puts.sequencer.queued() > 0 {
            self.list(&Destination::Local(endpoint.clone()));
            self.notify();
        }
    }

    /// Proposes the shard's rounds that are due.
    pub(super) async fn propose_puts(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        entries: &mut OpenEntries,
    ) {
        let replica = &endpoint.group.replica;
        while let Some((round, paced)) = self.next_round(endpoint) {
            replica.quiescence.touch();
            let offset_ms = self.test_clock_offset_ms.load(Ordering::Relaxed);
            let now_ms = endpoint.stamper.time_with_offset_ms(offset_ms) as u64;
            let sources = round.arrivals.iter().map(|it| (it.session, &it.stored[..]));
            let encoded = encode_puts(replica.node, now_ms, sources);
            let mut proposed = ProposedRound {
                proposer: self.clone(),
                endpoint: endpoint.clone(),
                round,
                paced,
                summary: PutSummary::default(),
                result: None,
            };
            let Ok((stored, summary)) = encoded else {
                tracing::error!(group = endpoint.id, "a round of puts cannot be encoded");
                continue;
            };
            if self.injected_bugs.loses_rounds && now_ms.is_multiple_of(LOST_ROUND_EVERY_MS) {
                spawn(sleep(LOST_ROUND_DELAY).map(|()| drop(proposed)));
                continue;
            }
            proposed.summary = summary;
            let done = Box::new(move |result| proposed.settle(result));
            let part = Part {
                endpoint: endpoint.clone(),
                stored,
                term: None,
                done,
            };
            entries.add(vec![part]).await;
        }
    }

    /// Takes the shard's next puts, unless the batching rule holds them back.
    fn next_round(&self, endpoint: &Arc<Endpoint>) -> Option<(Round, PacedEntry)> {
        let sequencer = &mut endpoint.puts.lock().sequencer;
        let is_due = endpoint.are_puts_due.swap(false, Ordering::Relaxed) || sequencer.is_urgent();
        let queued = Some(sequencer.queued()).filter(|it| *it > 0)?;
        let round =
            (is_due || self.admits(endpoint, Writer::Puts, queued)).then(|| sequencer.take())??;
        let paced = self.begin_entry(endpoint, Writer::Puts, round.puts);
        Some((round, paced))
    }
}

/// A round in the log. Dropping it answers its senders, with an unknown outcome unless it was
/// applied.
struct ProposedRound {
    proposer: Arc<Proposer>,
    endpoint: Arc<Endpoint>,
    round: Round,
    paced: PacedEntry,
    summary: PutSummary,
    result: Option<EntryResult>,
}

impl ProposedRound {
    fn settle(mut self, result: Option<EntryResult>) {
        self.result = result;
    }

    /// Makes the host drop its cached values before it serves another read. Must precede replies.
    fn report(&mut self, index: u64) {
        let replica = &self.endpoint.group.replica;
        if self
            .proposer
            .injected_bugs
            .has_for_puts(PutGuard::Announcement)
        {
            replica.lease.announce_commit(index);
        }
        replica.events.push(Event::PutsApplied {
            group: self.endpoint.id,
            index,
            summary: std::mem::take(&mut self.summary),
        });
    }
}

impl Drop for ProposedRound {
    fn drop(&mut self) {
        let (endpoint, result) = (self.endpoint.clone(), self.result.take());
        self.proposer.end_entry(&endpoint, self.paced);
        let puts = &mut *endpoint.puts.lock();
        if let Some(result) = &result {
            self.report(result.index);
            puts.reported = result.index;
        }
        let Self {
            proposer, round, ..
        } = &*self;
        // The first section holds the stamps. A state that was rebuilt meanwhile reports no effects.
        let effects = result.as_ref().and_then(|it| it.effects.get(1..));
        let mut effects = effects.map(<[_]>::iter);
        for arrival in &round.arrivals {
            let outcome = match &mut effects {
                Some(effects) => Outcome::Puts(encode_answers(&arrival.stored, effects)),
                None => Outcome::Unknown,
            };
            proposer.runs.give(arrival.ticket, outcome);
        }
        let outlet = ShardOutlet {
            proposer,
            endpoint: &endpoint,
        };
        puts.sequencer.end(round, effects.is_some(), &outlet);
        proposer.schedule_queued(&endpoint, puts);
    }
}
