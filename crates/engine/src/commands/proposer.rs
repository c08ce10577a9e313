//! Takes what waits for the groups and proposes it to openraft.
//!
//! One task for all groups: whoever adds commands puts the group on a list and wakes it. It runs on
//! the same thread as openraft, so a command's way from here to the journal needs no further
//! thread.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, select};
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};

use crate::commands::forwarding::{Forward, Outcome};
use crate::commands::written::propose_written;
use crate::entries::{Calls, Flights, Proposal, STORED_HEADER_BYTES, Unheard, follows};
use crate::error::EngineError;
use crate::groups::{CommandQueue, Destination, Group, Intake, wake_group};
use crate::host::{Desk, Event, EventQueue, Reason};
use crate::limits::{DISK_LOOK_INTERVAL, REQUEST_WAIT, ROW_WAIT};
use crate::network::Links;
use crate::raft::{Applied, Callback, Commands, TypeConfig};
use crate::statistics::Counters;
use crate::world::spawn;

/// See the module.
pub(crate) struct Proposer {
    events: Arc<EventQueue>,
    counters: Arc<Counters>,
    links: Arc<Links>,
    /// Refusals that the host has not heard of. Locked behind a group's intake.
    pub(crate) unheard: Mutex<Unheard>,
    /// What closed groups have under way.
    pub(crate) flights: Flights,
    /// Commands that the host runs.
    pub(crate) runs: Desk<Outcome>,
    listed: Mutex<Vec<Destination>>,
    work: Notify,
    stopped: AtomicBool,
    batches: AtomicU64,
    failure: OnceLock<EngineError>,
}

impl Proposer {
    /// A proposer without groups.
    pub(crate) fn new(events: Arc<EventQueue>, counters: Arc<Counters>, links: Arc<Links>) -> Self {
        Self {
            events,
            counters,
            links,
            unheard: Mutex::default(),
            flights: Flights::default(),
            runs: Desk::default(),
            listed: Mutex::default(),
            work: Notify::new(),
            stopped: AtomicBool::new(false),
            batches: AtomicU64::new(0),
            failure: OnceLock::new(),
        }
    }

    /// The number of the next batch of this session.
    pub(crate) fn next_batch(&self) -> u64 {
        self.batches.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Why the storage stopped, if it did.
    pub(crate) fn failure(&self) -> Option<&EngineError> {
        self.failure.get()
    }

    /// The storage stopped; the first reason counts.
    pub(crate) fn fail(&self, error: EngineError) {
        drop(self.failure.set(error));
    }

    /// Has the group looked at; the caller notifies the task.
    pub(crate) fn list(&self, to: &Destination) {
        if !to.queue().listed.swap(true, Ordering::SeqCst) {
            self.listed.lock().push(to.clone());
        }
    }

    /// Has the task look at its list.
    pub(crate) fn notify(&self) {
        self.work.notify_one();
    }

    /// Has openraft asked for a snapshot of the group.
    pub(crate) fn request_snapshot(&self, group: &Arc<Group>) {
        if !group.snapshot_wanted.swap(true, Ordering::SeqCst) {
            self.list(&Destination::Here(group.clone()));
            self.notify();
        }
    }

    /// Ends the task.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
        self.notify();
    }

    /// The task.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut listed, mut held) = (Vec::new(), Vec::new());
        while !self.stopped.load(Ordering::SeqCst) {
            if held.is_empty() {
                self.work.notified().await;
            } else {
                drop(timeout(DISK_LOOK_INTERVAL, self.work.notified()).await);
            }
            std::mem::swap(&mut listed, &mut *self.listed.lock());
            listed.append(&mut held);
            for to in listed.drain(..) {
                if waits_for_disk(&to) {
                    held.push(to);
                    continue;
                }
                to.queue().listed.store(false, Ordering::SeqCst);
                match &to {
                    Destination::Here(group) if !group.is_passed_by() => {
                        self.propose(group, &to).await
                    }
                    _ => {
                        while let Some(proposal) = self.next_to_send(&to) {
                            self.send_on(&to, proposal);
                        }
                        self.time_row(&to);
                    }
                }
            }
        }
    }

    async fn propose(self: &Arc<Self>, group: &Arc<Group>, to: &Destination) {
        // Before openraft runs, commands wait; opening lists the group again.
        let Some(raft) = group.raft() else { return };
        let replica = &group.replica;
        if group.snapshot_wanted.swap(false, Ordering::SeqCst)
            && raft.trigger().snapshot().await.is_err()
        {
            tracing::debug!(group = group.id, "no snapshot: the group has stopped");
        }
        if replica.sleep.is_down() && !replica.sends_on() {
            let (proposer, group) = (self.clone(), group.clone());
            spawn(async move {
                wake_group(&group).await;
                proposer.list(&Destination::Here(group));
                proposer.notify();
            });
            return;
        }
        propose_written(group, raft).await;
        loop {
            let sends_on = replica.sends_on();
            let next = if sends_on {
                self.next_to_send(to)
            } else {
                group.queue.next()
            };
            let Some(proposal) = next else { break };
            replica.sleep.touch();
            if sends_on {
                self.send_on(to, proposal);
                continue;
            }
            if replica.shard.is_some() {
                self.run_here(to, proposal);
                continue;
            }
            self.counters
                .entries_proposed
                .fetch_add(1, Ordering::Relaxed);
            let (stored, settlement) = self.settlement(to, proposal);
            let callback = Callback::new(move |result| settlement.settle(result));
            // When the group has stopped, the callback is dropped, and refuses the commands.
            if raft
                .client_write_ff(Commands(stored.freeze()), Some(callback))
                .await
                .is_err()
            {
                tracing::debug!(group = group.id, "proposed to a group that has stopped");
            }
        }
        self.time_row(to);
    }

    /// A group's next entry, unless the line to its leader is full: then it is sent on in its turn.
    fn next_to_send(self: &Arc<Self>, to: &Destination) -> Option<Proposal> {
        let (queue, leader) = (to.queue(), to.leader());
        if queue.awaits_turn.load(Ordering::SeqCst) || queue.intake.lock().pending.is_empty() {
            return None;
        }
        let Some(turn) = self.links.turn(leader) else {
            return queue.next();
        };
        queue.awaits_turn.store(true, Ordering::SeqCst);
        spawn(self.clone().send_in_turn(to.clone(), leader, turn));
        None
    }

    async fn send_in_turn(self: Arc<Self>, to: Destination, leader: u64, turn: BoxFuture<'_, ()>) {
        // Without a member here nothing else ends the wait for a node that reads no more.
        drop(
            timeout(
                REQUEST_WAIT,
                select(turn, pin!(to.wait_until_over(&[leader]))),
            )
            .await,
        );
        to.queue().awaits_turn.store(false, Ordering::SeqCst);
        if to.leader() == leader {
            // Else the end of one that is in flight lists the group.
            let Some(proposal) = to.queue().next() else {
                return;
            };
            self.send_on(&to, proposal);
        }
        self.list(&to);
        self.notify();
    }

    /// Has what waits behind a row that broke off refused, should that take too long.
    fn time_row(self: &Arc<Self>, to: &Destination) {
        let queue = to.queue();
        let in_flight = queue.flight.count();
        let Some(wait) = queue.intake.lock().row.time(in_flight) else {
            return;
        };
        let (proposer, to) = (self.clone(), to.clone());
        spawn(async move {
            sleep(ROW_WAIT).await;
            let queue = to.queue();
            let mut intake = queue.intake.lock();
            let in_flight = queue.flight.count();
            if intake.row.give_up(wait, in_flight) {
                proposer.refuse_waiting(queue.group, &mut intake, Reason::NotLeader);
            }
        });
    }

    fn settlement(
        self: &Arc<Self>,
        to: &Destination,
        proposal: Proposal,
    ) -> (BytesMut, Settlement) {
        let settlement = Settlement {
            proposer: self.clone(),
            to: to.clone(),
            calls: proposal.calls,
            record_bytes: proposal.record_bytes,
            settled: false,
        };
        (proposal.stored, settlement)
    }

    /// Sends an entry to the node that leads. Queued here, in order; what becomes of it is waited
    /// for elsewhere.
    fn send_on(self: &Arc<Self>, to: &Destination, proposal: Proposal) {
        let (stored, mut settlement) = self.settlement(to, proposal);
        let Some(forward) = Forward::begin(to, &self.links, stored) else {
            return settlement.refuse(Reason::NotLeader, 0, false);
        };
        let events = self.events.clone();
        spawn(async move {
            let outcome = forward.finish().await;
            if let Outcome::Applied(results) = &outcome
                && settlement.to.needs_results()
            {
                let (group, results) = (settlement.to.queue().group, results.clone());
                events.push(Event::Results { group, results });
            }
            settlement.end(&outcome);
        });
    }

    /// Has the host run the commands of this node's callers; it tells them their results by itself.
    fn run_here(self: &Arc<Self>, to: &Destination, proposal: Proposal) {
        let (stored, mut settlement) = self.settlement(to, proposal);
        let outcome = self.have_run(to.queue().group, &stored.freeze(), false);
        spawn(async move {
            // Without an outcome the group was closed, and the commands are refused as such.
            if let Ok(outcome) = outcome.await {
                settlement.end(&outcome);
            }
        });
    }

    /// Gives commands to the host, which runs them; `results`: another node waits for those.
    pub(crate) fn have_run(
        &self,
        group: u32,
        stored: &Bytes,
        results: bool,
    ) -> oneshot::Receiver<Outcome> {
        let (ticket, outcome) = self.runs.open(group);
        self.events.push(Event::Run {
            group,
            ticket,
            results,
            follows: follows(stored),
            entry: stored.slice(STORED_HEADER_BYTES..),
        });
        outcome
    }

    /// Gives back what commands took of the limits.
    pub(crate) fn release(&self, commands: usize, record_bytes: usize) {
        self.counters
            .pending_commands
            .fetch_sub(commands as u64, Ordering::SeqCst);
        self.counters
            .pending_bytes
            .fetch_sub(record_bytes as u64, Ordering::SeqCst);
    }

    /// Drops those of these requests that were taken and not proposed, and says which.
    pub(crate) fn withdraw(&self, queue: &CommandQueue, requests: &[u64]) -> Vec<u64> {
        let requests = requests.iter().copied().collect();
        let (dropped, record_bytes) = queue.intake.lock().pending.remove(&requests);
        self.release(dropped.len(), record_bytes);
        queue.flight.settled.notify_waiters();
        dropped
    }

    /// Refuses commands that were taken and never proposed, and takes no more.
    pub(crate) fn refuse_pending(&self, queue: &CommandQueue, reason: Reason) {
        let mut intake = queue.intake.lock();
        intake.closed = true;
        self.refuse_waiting(queue.group, &mut intake, reason);
        drop(intake);
        queue.flight.settled.notify_waiters();
    }

    fn refuse_waiting(&self, group: u32, intake: &mut Intake, reason: Reason) {
        while let Some(proposal) = intake.pending.take() {
            self.release(proposal.calls.requests.len(), proposal.record_bytes);
            self.refuse(group, reason, 0, proposal.calls, false);
        }
    }

    /// Tells the host of refused commands.
    pub(crate) fn refuse(
        &self,
        group: u32,
        reason: Reason,
        leader: u64,
        calls: Calls,
        unknown: bool,
    ) {
        if calls.requests.is_empty() {
            return;
        }
        self.counters
            .commands_refused
            .fetch_add(calls.requests.len() as u64, Ordering::Relaxed);
        // Held until the event is queued: the host hears of refusals in this order.
        let mut unheard = self.unheard.lock();
        unheard.add(calls.keys);
        self.events.push(Event::CommandsRefused {
            group,
            reason,
            leader,
            requests: calls.requests,
            unknown,
        });
    }
}

/// Followers may commit faster than their leader writes, whose memory would have the rest.
fn waits_for_disk(to: &Destination) -> bool {
    let Destination::Here(group) = to else {
        return false;
    };
    group.replica.lease.leading_term().is_some() && group.replica.log.outruns_disk()
}

/// One proposed entry until it is applied or refused. Dropped when its group stops before that.
struct Settlement {
    proposer: Arc<Proposer>,
    to: Destination,
    calls: Calls,
    record_bytes: usize,
    settled: bool,
}

impl Settlement {
    fn settle(mut self, result: ClientWriteResult<TypeConfig>) {
        match result {
            // It would have overtaken others.
            Ok(response) if matches!(response.data, Applied::Given(false)) => {
                self.refuse(Reason::NotLeader, 0, false);
            }
            Ok(_) => self.release(),
            // Refused before it came into the log.
            Err(ClientWriteError::ForwardToLeader(forward)) => {
                self.refuse(Reason::NotLeader, forward.leader_id.unwrap_or(0), false);
            }
            Err(_) => self.refuse(Reason::NotLeader, 0, true),
        }
    }

    /// Another node, or the host, has said what became of the commands.
    fn end(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Applied(_) => self.release(),
            Outcome::NotLeader(leader) => self.refuse(Reason::NotLeader, *leader, false),
            Outcome::OutOfTurn | Outcome::LeftOut(_) => self.refuse(Reason::NotLeader, 0, false),
            Outcome::Unknown => self.refuse(Reason::NotLeader, 0, true),
        }
    }

    fn refuse(&mut self, reason: Reason, leader: u64, unknown: bool) {
        let calls = std::mem::take(&mut self.calls);
        let (proposer, queue) = (&self.proposer, self.to.queue());
        let count = calls.requests.len();
        {
            // What waits was called before the host heard of this, and would overtake it.
            let mut intake = queue.intake.lock();
            intake.row.break_off();
            proposer.refuse(queue.group, reason, leader, calls, unknown);
            proposer.refuse_waiting(queue.group, &mut intake, reason);
        }
        self.release_count(count);
    }

    fn release(&mut self) {
        self.release_count(self.calls.requests.len());
    }

    fn release_count(&mut self, commands: usize) {
        self.settled = true;
        self.proposer.release(commands, self.record_bytes);
        let queue = self.to.queue();
        queue.flight.remove();
        if !queue.intake.lock().pending.is_empty() {
            self.proposer.list(&self.to);
            self.proposer.notify();
        }
        queue.flight.settled.notify_waiters();
    }
}

impl Drop for Settlement {
    fn drop(&mut self) {
        if !self.settled {
            let failed = self.proposer.failure().is_some();
            let reason = if failed {
                Reason::StorageFailed
            } else {
                Reason::Closed
            };
            self.refuse(reason, 0, true);
        }
    }
}
