//! Admission and routing of command frames.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use raft_kv_routing::KeyHash;
use rustc_hash::FxHashMap;

use crate::commands::proposer::Proposer;
use crate::commands::routes::{Keyspaces, Routes};
use crate::entries::{Calls, Origin, Record, Records, Route, Session, key_of};
use crate::error::EngineError;
use crate::groups::{Destination, Intake};
use crate::host::Reason;
use crate::statistics::Counters;

/// Command destinations by the id of their shard or group.
pub(crate) type Destinations = FxHashMap<u32, Destination>;

/// Marks a record whose group is unknown.
const NOWHERE: u32 = u32::MAX;

#[derive(Clone, Copy)]
struct Target {
    /// Position in the frame's groups, or [`NOWHERE`].
    position: u32,
    hash: Option<KeyHash>,
}

impl Target {
    fn hash(&self) -> Option<u32> {
        self.hash.map(|found| found.hash)
    }
}

/// Buffers reused between frames.
#[derive(Default)]
struct Scratch {
    targets: Vec<Target>,
    groups: Vec<Destination>,
    positions: FxHashMap<u32, u32>,
}

impl Scratch {
    fn clear(&mut self) {
        self.targets.clear();
        self.groups.clear();
        self.positions.clear();
    }

    fn position(&mut self, id: u32, groups: &Destinations) -> u32 {
        if let Some(position) = self.positions.get(&id) {
            return *position;
        }
        let position = groups.get(&id).map_or(NOWHERE, |group| {
            self.groups.push(group.clone());
            (self.groups.len() - 1) as u32
        });
        self.positions.insert(id, position);
        position
    }
}

/// Validates and admits each frame atomically, then distributes it to the groups' queues.
pub(crate) struct Submission {
    scratch: Mutex<Scratch>,
    session: Session,
    proposer: Arc<Proposer>,
    counters: Arc<Counters>,
    commands_max: u64,
    bytes_max: u64,
}

impl Submission {
    /// `commands_max` and `bytes_max` limit the session's pending commands.
    pub(crate) fn new(
        session: Session,
        proposer: Arc<Proposer>,
        counters: Arc<Counters>,
        commands_max: usize,
        bytes_max: usize,
    ) -> Self {
        Self {
            scratch: Mutex::default(),
            session,
            proposer,
            counters,
            commands_max: commands_max as u64,
            bytes_max: bytes_max as u64,
        }
    }

    /// Accepts a frame. Commands for unknown groups are refused through an event.
    pub(crate) fn submit(
        &self,
        frame: &[u8],
        acknowledged: u64,
        groups: &Destinations,
        routes: &Routes,
    ) -> Result<(), EngineError> {
        let mut scratch = self.scratch.lock();
        scratch.clear();
        find(&mut scratch, frame, acknowledged, groups, &routes.read())?;
        let commands = scratch.targets.len() as u64;
        self.reserve(commands, frame.len() as u64)?;
        self.counters
            .commands
            .fetch_add(commands, Ordering::Relaxed);
        self.distribute(&scratch, frame, acknowledged);
        scratch.clear();
        Ok(())
    }

    fn reserve(&self, commands: u64, bytes: u64) -> Result<(), EngineError> {
        let counters = &self.counters;
        // Only this code increments, under the scratch lock, so the check cannot race.
        let pending_commands = counters.pending_commands.load(Ordering::SeqCst);
        let pending_bytes = counters.pending_bytes.load(Ordering::SeqCst);
        if pending_commands + commands > self.commands_max || pending_bytes + bytes > self.bytes_max
        {
            return Err(EngineError::Overloaded(format!(
                "{pending_commands} commands with {pending_bytes} bytes are pending"
            )));
        }
        counters
            .pending_commands
            .fetch_add(commands, Ordering::SeqCst);
        counters.pending_bytes.fetch_add(bytes, Ordering::SeqCst);
        Ok(())
    }

    fn distribute(&self, scratch: &Scratch, frame: &[u8], acknowledged: u64) {
        // The frame was validated, so `flatten` skips nothing.
        let mut records = Records::new(frame, acknowledged).flatten();
        let mut targets = scratch.targets.as_slice();
        while let Some(first) = targets.first() {
            let run = targets
                .iter()
                .take_while(|target| target.position == first.position)
                .count();
            let (now, later) = targets.split_at(run);
            targets = later;
            let records = records.by_ref().take(run).zip(now);
            match scratch.groups.get(first.position as usize) {
                Some(to) => self.enqueue(to, acknowledged, records),
                None => self.refuse(0, Reason::NoSuchGroup, records),
            }
        }
        self.proposer.notify();
    }

    fn enqueue<'a>(
        &self,
        to: &Destination,
        acknowledged: u64,
        records: impl Iterator<Item = (Record<'a>, &'a Target)>,
    ) {
        let origin = Origin {
            session: self.session,
            acknowledged,
        };
        let queue = to.queue();
        let mut intake = queue.intake.lock();
        let in_flight = queue.flight.count();
        let refused = match &*intake {
            Intake { closed: true, .. } => Some(Reason::NoSuchGroup),
            Intake { pipeline, .. } if pipeline.refuses(in_flight) => Some(Reason::NotLeader),
            _ => None,
        };
        if let Some(reason) = refused {
            return self.refuse(queue.group, reason, records);
        }
        let mut early = Vec::new();
        let pending_refusals = self.proposer.pending_refusals.lock();
        for (record, target) in records {
            if pending_refusals.has(key_of(&record, target.hash())) {
                early.push((record, target));
                continue;
            }
            let next_batch = || self.proposer.next_batch();
            intake
                .pending
                .push(&record, target.hash, origin, next_batch);
        }
        drop(pending_refusals);
        self.refuse(queue.group, Reason::NotLeader, early.into_iter());
        drop(intake);
        self.proposer.list(to);
    }

    fn refuse<'a>(
        &self,
        group: u32,
        reason: Reason,
        records: impl Iterator<Item = (Record<'a>, &'a Target)>,
    ) {
        let (mut calls, mut bytes) = (Calls::default(), 0);
        for (record, target) in records {
            bytes += record.bytes.len();
            calls.push(&record, target.hash());
        }
        self.proposer.release(calls.requests.len(), bytes);
        let failed = self.proposer.failure().is_some();
        let reason = if failed {
            Reason::StorageFailed
        } else {
            reason
        };
        self.proposer.refuse(group, reason, 0, calls, false);
    }
}

fn find(
    scratch: &mut Scratch,
    frame: &[u8],
    acknowledged: u64,
    groups: &Destinations,
    keyspaces: &Keyspaces,
) -> Result<(), EngineError> {
    let mut last = None;
    for record in Records::new(frame, acknowledged) {
        let record = record.map_err(|error| EngineError::MalformedFrame(error.to_string()))?;
        let (id, hash) = match record.route {
            Route::Group(id) => (Some(id), None),
            Route::Keyspace(number) => match keyspaces.get(&number) {
                Some(keyspace) => {
                    let hash = keyspace.hash(record.key);
                    (keyspace.find(hash.hash), Some(hash))
                }
                None => (None, None),
            },
        };
        let position = match id {
            None => NOWHERE,
            Some(id) => match last {
                Some((last_id, position)) if last_id == id => position,
                _ => {
                    let position = scratch.position(id, groups);
                    last = Some((id, position));
                    position
                }
            },
        };
        scratch.targets.push(Target { position, hash });
    }
    Ok(())
}
