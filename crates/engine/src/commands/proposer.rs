//! The task that proposes or forwards queued commands.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::BytesMut;
use futures::future::{BoxFuture, select};
use openraft::errors::ClientWriteError;
use openraft::raft::ClientWriteResult;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::commands::forwarding::{Forward, Outcome};
use crate::commands::open_entries::OpenEntries;
use crate::commands::sources::Source;
use crate::entries::{Calls, ClosedInFlight, Pacer, PendingRefusals, Proposal};
use crate::error::EngineError;
use crate::groups::{CommandQueue, Destination, Endpoint, Group, Intake, wake_group};
use crate::host::{Event, EventQueue, PendingReplies, Reason};
use crate::limits::REQUEST_WAIT;
use crate::network::Links;
use crate::raft::{Applied, Callback, Commands, TypeConfig};
use crate::statistics::Counters;
use crate::world::{InjectedBugs, World, spawn};

/// Poll interval for groups blocked by disk backpressure or a hold.
const DISK_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long commands wait for a broken pipeline to drain before they are refused.
const PIPELINE_DRAIN_WAIT: Duration = Duration::from_millis(500);

/// Drains the command queues of all groups in a single task.
///
/// Producers schedule a group and notify the task. It shares openraft's thread, so a command
/// reaches the journal without another thread switch.
pub(crate) struct Proposer {
    events: Arc<EventQueue>,
    counters: Arc<Counters>,
    links: Arc<Links>,
    /// Lock order: after a group's intake.
    pub(crate) pending_refusals: Mutex<PendingRefusals>,
    /// In-flight entries of closed groups.
    pub(crate) flights: ClosedInFlight,
    /// Commands of native shards that await their outcome.
    pub(crate) runs: PendingReplies<Outcome>,
    /// How far a test's clock is ahead of the system's.
    pub(crate) test_clock_offset_ms: AtomicU64,
    pub(super) injected_bugs: InjectedBugs,
    pub(super) world: World,
    pub(super) pacer: Mutex<Pacer<Source>>,
    listed: Mutex<Vec<Destination>>,
    /// The groups that want a snapshot.
    snapshots: Mutex<Vec<Arc<Group>>>,
    /// The shards that propose nothing, and until when.
    holds: Mutex<BTreeMap<u32, Instant>>,
    work: Notify,
    stopped: AtomicBool,
    batches: AtomicU64,
    failure: OnceLock<EngineError>,
}

impl Proposer {
    pub(crate) fn new(
        events: Arc<EventQueue>,
        counters: Arc<Counters>,
        links: Arc<Links>,
        world: World,
    ) -> Self {
        Self {
            events,
            counters,
            links,
            pending_refusals: Mutex::default(),
            flights: ClosedInFlight::default(),
            runs: PendingReplies::default(),
            test_clock_offset_ms: AtomicU64::new(0),
            injected_bugs: world.injected_bugs(),
            world,
            pacer: Mutex::new(Pacer::new()),
            listed: Mutex::default(),
            snapshots: Mutex::default(),
            holds: Mutex::default(),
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

    /// The fatal storage error, if any.
    pub(crate) fn failure(&self) -> Option<&EngineError> {
        self.failure.get()
    }

    /// Records a fatal storage error. The first one wins.
    pub(crate) fn fail(&self, error: EngineError) {
        drop(self.failure.set(error));
    }

    /// Schedules a group. The caller must then call `notify`.
    pub(crate) fn list(&self, to: &Destination) {
        if !to.queue().listed.swap(true, Ordering::SeqCst) {
            self.listed.lock().push(to.clone());
        }
    }

    /// Wakes the task.
    pub(crate) fn notify(&self) {
        self.work.notify_one();
    }

    /// Schedules a snapshot of the group.
    pub(crate) fn request_snapshot(&self, group: &Arc<Group>) {
        if !group.snapshot_wanted.swap(true, Ordering::SeqCst) {
            self.snapshots.lock().push(group.clone());
            self.notify();
        }
    }

    /// Schedules whatever has waited for the group's openraft instance to start.
    pub(crate) fn group_started(&self, group: &Arc<Group>) {
        self.snapshots.lock().push(group.clone());
        for endpoint in group.endpoints() {
            self.list(&Destination::Local(endpoint));
        }
        self.notify();
    }

    /// Keeps the shards' new entries queued for a while. A zero duration ends that.
    pub(crate) fn hold(&self, groups: &[u32], duration: Duration) {
        let now = Instant::now();
        let mut holds = self.holds.lock();
        holds.extend(groups.iter().map(|&group| (group, now + duration)));
        holds.retain(|_, until| *until > now);
        drop(holds);
        self.notify();
    }

    pub(super) fn is_held(&self, shard: u32) -> bool {
        let until = self.holds.lock().get(&shard).copied();
        until.is_some_and(|until| Instant::now() < until)
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
        self.notify();
    }

    /// Processes scheduled groups until stopped.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut listed, mut held) = (Vec::new(), Vec::new());
        let mut entries = OpenEntries::default();
        while !self.stopped.load(Ordering::SeqCst) {
            let poll_at = (!held.is_empty()).then(|| Instant::now() + DISK_POLL_INTERVAL);
            let deadlines = [
                self.release_round(&mut entries),
                entries.deadline(),
                poll_at,
            ];
            match deadlines.into_iter().flatten().min() {
                Some(at) => drop(timeout_at(at, self.work.notified()).await),
                None => self.work.notified().await,
            }
            self.trigger_snapshots().await;
            std::mem::swap(&mut listed, &mut *self.listed.lock());
            listed.append(&mut held);
            for to in listed.drain(..) {
                if waits_for_disk(&to) || self.is_held(to.queue().group) {
                    held.push(to);
                    continue;
                }
                to.queue().listed.store(false, Ordering::SeqCst);
                match &to {
                    Destination::Local(endpoint) if !endpoint.is_bypassed() => {
                        self.propose(endpoint, &to, &mut entries).await;
                    }
                    _ => {
                        while let Some(proposal) = self.next_to_send(&to) {
                            self.forward(&to, proposal);
                        }
                        self.start_drain_timeout(&to);
                    }
                }
            }
            entries.propose_complete().await;
        }
        // Waiting writers would keep their groups alive.
        *self.pacer.lock() = Pacer::new();
    }

    async fn trigger_snapshots(&self) {
        let groups = std::mem::take(&mut *self.snapshots.lock());
        for group in groups {
            if let Some(raft) = group.raft()
                && group.snapshot_wanted.swap(false, Ordering::SeqCst)
                && raft.trigger().snapshot().await.is_err()
            {
                tracing::debug!(group = group.id, "no snapshot: the group has stopped");
            }
        }
    }

    async fn propose(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        to: &Destination,
        entries: &mut OpenEntries,
    ) {
        let (group, replica) = (&endpoint.group, &endpoint.group.replica);
        // Commands stay queued until openraft starts; opening reschedules the group.
        let Some(raft) = group.raft() else { return };
        if replica.quiescence.needs_confirmation() && !replica.should_forward() {
            let (proposer, endpoint) = (self.clone(), endpoint.clone());
            spawn(async move {
                wake_group(&endpoint.group).await;
                proposer.list(&Destination::Local(endpoint));
                proposer.notify();
            });
            return;
        }
        self.propose_host_entries(group, entries).await;
        self.propose_puts(endpoint, entries).await;
        loop {
            let should_forward = replica.should_forward();
            let next = if should_forward {
                self.next_to_send(to)
            } else {
                endpoint.queue.next()
            };
            let Some(proposal) = next else { break };
            replica.quiescence.touch();
            if should_forward {
                self.forward(to, proposal);
                continue;
            }
            if endpoint.shard.is_some() {
                self.execute_locally(endpoint, to, proposal);
                continue;
            }
            self.counters
                .entries_proposed
                .fetch_add(1, Ordering::Relaxed);
            let (stored, guard) = self.guard(to, proposal);
            let callback = Callback::new(move |result| guard.settle(result));
            // If the group has stopped, dropping the callback refuses the commands.
            if raft
                .client_write_ff(Commands(stored.freeze()), Some(callback))
                .await
                .is_err()
            {
                tracing::debug!(group = group.id, "proposed to a group that has stopped");
            }
        }
        self.start_drain_timeout(to);
    }

    /// Dequeues the next entry to forward. If the link to the leader is congested, returns `None`
    /// and forwards the entry later.
    fn next_to_send(self: &Arc<Self>, to: &Destination) -> Option<Proposal> {
        let (queue, leader) = (to.queue(), to.leader());
        if queue.awaits_link.load(Ordering::SeqCst) || queue.intake.lock().pending.is_empty() {
            return None;
        }
        let Some(turn) = self.links.turn(leader) else {
            return queue.next();
        };
        queue.awaits_link.store(true, Ordering::SeqCst);
        spawn(self.clone().forward_when_ready(to.clone(), leader, turn));
        None
    }

    async fn forward_when_ready(
        self: Arc<Self>,
        to: Destination,
        leader: u64,
        turn: BoxFuture<'_, ()>,
    ) {
        // Without a local replica, only the timeout ends the wait for a peer that stopped reading.
        drop(
            timeout(
                REQUEST_WAIT,
                select(turn, pin!(to.wait_for_new_leader(&[leader]))),
            )
            .await,
        );
        to.queue().awaits_link.store(false, Ordering::SeqCst);
        if to.leader() == leader {
            // On `None`, the completion of an in-flight entry reschedules the group.
            let Some(proposal) = to.queue().next() else {
                return;
            };
            self.forward(&to, proposal);
        }
        self.list(&to);
        self.notify();
    }

    /// Refuses commands queued after a broken pipeline unless it drains in time.
    fn start_drain_timeout(self: &Arc<Self>, to: &Destination) {
        let queue = to.queue();
        let in_flight = queue.flight.count();
        let Some(wait) = queue.intake.lock().pipeline.time(in_flight) else {
            return;
        };
        let (proposer, to) = (self.clone(), to.clone());
        spawn(async move {
            sleep(PIPELINE_DRAIN_WAIT).await;
            let queue = to.queue();
            let mut intake = queue.intake.lock();
            let in_flight = queue.flight.count();
            if intake.pipeline.give_up(wait, in_flight) {
                proposer.refuse_waiting(queue.group, &mut intake, Reason::NotLeader);
            }
        });
    }

    fn guard(self: &Arc<Self>, to: &Destination, proposal: Proposal) -> (BytesMut, ProposalGuard) {
        let guard = ProposalGuard {
            proposer: self.clone(),
            to: to.clone(),
            calls: proposal.calls,
            record_bytes: proposal.record_bytes,
            settled: false,
        };
        (proposal.stored, guard)
    }

    /// Forwards an entry. It is queued synchronously to preserve order; a task awaits the outcome.
    fn forward(self: &Arc<Self>, to: &Destination, proposal: Proposal) {
        let (stored, mut guard) = self.guard(to, proposal);
        let Some(forward) = Forward::begin(to, &self.links, stored) else {
            return guard.refuse(Reason::NotLeader, 0, false);
        };
        let events = self.events.clone();
        spawn(async move {
            let outcome = forward.finish().await;
            if let Outcome::Applied(results) = &outcome
                && guard.to.needs_results()
            {
                let (group, results) = (guard.to.queue().group, results.clone());
                events.push(Event::Results { group, results });
            }
            guard.end(&outcome);
        });
    }

    /// Has local commands executed on this node. The host replies to the callers of its own.
    fn execute_locally(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        to: &Destination,
        proposal: Proposal,
    ) {
        let (stored, mut guard) = self.guard(to, proposal);
        let outcome = self.request_execution(endpoint, stored.freeze(), false);
        spawn(async move {
            // No outcome means the group closed. Dropping the guard refuses the commands.
            if let Ok(outcome) = outcome.await {
                guard.end(&outcome);
            }
        });
    }

    /// Returns capacity to the admission limits.
    pub(crate) fn release(&self, commands: usize, record_bytes: usize) {
        self.counters
            .pending_commands
            .fetch_sub(commands as u64, Ordering::SeqCst);
        self.counters
            .pending_bytes
            .fetch_sub(record_bytes as u64, Ordering::SeqCst);
    }

    /// Cancels the given requests if they are still queued, and returns those it cancelled.
    pub(crate) fn withdraw(&self, queue: &CommandQueue, requests: &[u64]) -> Vec<u64> {
        let requests = requests.iter().copied().collect();
        let (dropped, record_bytes) = queue.intake.lock().pending.remove(&requests);
        self.release(dropped.len(), record_bytes);
        queue.flight.settled.notify_waiters();
        dropped
    }

    /// Closes the queue and refuses all commands in it.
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

    /// Emits a `CommandsRefused` event.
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
        // Held until the event is queued, so that both queues have the same order.
        let mut pending_refusals = self.pending_refusals.lock();
        pending_refusals.add(calls.keys);
        self.events.push(Event::CommandsRefused {
            group,
            reason,
            leader,
            requests: calls.requests,
            unknown,
        });
    }
}

/// Backpressure: followers can commit faster than the leader writes, and its unwritten entries
/// would pile up in memory.
fn waits_for_disk(to: &Destination) -> bool {
    let Destination::Local(endpoint) = to else {
        return false;
    };
    let replica = &endpoint.group.replica;
    replica.lease.leading_term().is_some() && replica.log.is_backlogged()
}

/// Tracks a proposed entry until it is applied or refused. If the group stops first, dropping the
/// guard refuses the commands with an unknown outcome.
struct ProposalGuard {
    proposer: Arc<Proposer>,
    to: Destination,
    calls: Calls,
    record_bytes: usize,
    settled: bool,
}

impl ProposalGuard {
    fn settle(mut self, result: ClientWriteResult<TypeConfig>) {
        match result {
            // The commands were stripped because they were out of order.
            Ok(response) if matches!(response.data, Applied::Queued(false)) => {
                self.refuse(Reason::NotLeader, 0, false);
            }
            Ok(_) => self.release(),
            // Rejected before being appended.
            Err(ClientWriteError::ForwardToLeader(forward)) => {
                self.refuse(Reason::NotLeader, forward.leader_id.unwrap_or(0), false);
            }
            Err(_) => self.refuse(Reason::NotLeader, 0, true),
        }
    }

    /// Completes with the outcome reported by the leader or the host.
    fn end(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Applied(_) => self.release(),
            Outcome::Puts(answers) => {
                let (group, answers) = (self.to.queue().group, answers.clone());
                (self.proposer.events).push(Event::PutAnswers { group, answers });
                self.release();
            }
            Outcome::NotLeader(leader) => self.refuse(Reason::NotLeader, *leader, false),
            Outcome::OutOfOrder | Outcome::Excluded(_) => self.refuse(Reason::NotLeader, 0, false),
            Outcome::Unknown => self.refuse(Reason::NotLeader, 0, true),
            Outcome::Denied => self.refuse(Reason::Denied, 0, false),
        }
    }

    fn refuse(&mut self, reason: Reason, leader: u64, unknown: bool) {
        let calls = std::mem::take(&mut self.calls);
        let (proposer, queue) = (&self.proposer, self.to.queue());
        let count = calls.requests.len();
        {
            // Queued commands would overtake the host's retry of the refused ones.
            let mut intake = queue.intake.lock();
            intake.pipeline.mark_broken();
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

impl Drop for ProposalGuard {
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
