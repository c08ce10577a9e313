//! Coordinators, single-key writers and recovery, on a network that loses, delays, duplicates and
//! misroutes messages. They follow `docs/internals/transactions.md`, but without the leader's own
//! checks and timers, so that only the guards of apply keep them safe.

use std::collections::{BTreeMap, BTreeSet};

use crate::sessions::FIRST_CLIENT_NODE;
use crate::{
    Action, Change, Decision, Effect, Origin, Reply, Section, TransactionStep, Verdict, Writes,
};

use super::cluster::{Cluster, KEY_COUNT, KEYS};
use super::oracle::{Access, Operation, Oracle, Totals, Violation};
use super::random::Random;
use super::steps::{encode_sections, mutation, set};

const STEPS: usize = 400;
const COORDINATORS: usize = 2;
/// A position that no intent has.
const NO_POSITION: u64 = 1 << 40;

/// The group and log index of an intent's prepare.
type Position = (usize, u64);

/// The operations of an attempt on one shard.
type Part = Vec<(usize, Operation)>;

#[derive(Debug)]
struct Attempt {
    origin: Origin,
    stamp: u32,
    /// The last part is the home shard's.
    parts: Vec<Part>,
    /// The first yes vote of each other part.
    votes: BTreeMap<usize, (Position, Vec<Access>)>,
    /// Whether its coordinator has an answer, has given up or has crashed.
    is_settled: bool,
    /// The parts whose owners have acknowledged the commit.
    resolved: BTreeSet<usize>,
}

impl Attempt {
    fn home(&self) -> usize {
        self.parts.len() - 1
    }

    fn has_all_votes(&self) -> bool {
        self.votes.len() == self.home()
    }
}

#[derive(Clone, Copy, Debug)]
enum Request {
    Write(usize, Operation),
    Prepare { part: usize },
    Decide,
    Recover { part: usize, position: Position },
    Commit { part: usize, position: Position },
    Abort { part: usize, index: u64 },
    Forget,
}

#[derive(Clone, Debug)]
enum Stage {
    /// In flight to a leader, which evaluates each copy separately.
    Sent,
    /// Evaluated and proposed, but not applied.
    Proposed(Vec<u8>),
    /// Applied at a log index. The reply is in flight.
    Answered(u64, Verdict),
}

#[derive(Clone, Debug)]
struct Message {
    attempt: usize,
    group: usize,
    request: Request,
    stage: Stage,
    accesses: Vec<Access>,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Deliver,
    /// A message that was set aside arrives.
    Revive,
    Begin,
    Write,
    /// A coordinator or home leader repeats its current step.
    Retry,
    Recover,
    GiveUp,
    Crash,
    Reshard,
    Reload,
    Idle,
}

#[derive(Debug)]
pub(super) struct Simulation {
    random: Random,
    /// Each seed has its own mix, since some bugs need one fault often and the others never.
    events: Vec<(usize, Event)>,
    /// The percentage of messages that are set aside, duplicated or misrouted, each.
    fault_percent: usize,
    /// Whether coordinators never hear of a commit, and so keep repeating their decisions.
    loses_commit_replies: bool,
    cluster: Cluster,
    oracle: Oracle,
    totals: Totals,
    attempts: Vec<Attempt>,
    incarnations: [u32; COORDINATORS],
    /// The attempt and part of each intent.
    intents: BTreeMap<Position, (usize, usize)>,
    /// The group of each commit record.
    records: BTreeMap<usize, usize>,
    in_flight: Vec<Message>,
    /// Lost, unless revived.
    set_aside: Vec<Message>,
    writers: u8,
}

impl Simulation {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let mut events = vec![(100, Event::Deliver), (6, Event::Begin), (6, Event::Retry)];
        let optional = [
            (8, Event::Revive),
            (3, Event::Write),
            (4, Event::Recover),
            (1, Event::GiveUp),
            (1, Event::Crash),
            (5, Event::Reshard),
            (1, Event::Reload),
            (2, Event::Idle),
        ];
        events.extend(optional.map(|(weight, event)| (weight * random.below(3), event)));
        Self {
            events,
            fault_percent: 3 + random.below(15),
            loses_commit_replies: random.percent(30),
            random,
            cluster: Cluster::new(),
            oracle: Oracle::default(),
            totals: Totals::default(),
            attempts: Vec::new(),
            incarnations: [1; COORDINATORS],
            intents: BTreeMap::new(),
            records: BTreeMap::new(),
            in_flight: Vec::new(),
            set_aside: Vec::new(),
            writers: 0,
        }
    }

    pub(super) fn run(mut self) -> Result<Totals, Violation> {
        for _ in 0..STEPS {
            self.cluster.now_ms += 100;
            let event = self.random.weighted(&self.events);
            self.handle(event)?;
        }
        self.recover_all()?;
        self.totals.moves = self.cluster.moves_completed;
        Ok(self.totals)
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        match event {
            Event::Deliver if !self.in_flight.is_empty() => {
                let at = self.random.below(self.in_flight.len());
                let message = self.in_flight.swap_remove(at);
                self.deliver(message)?;
            }
            Event::Deliver => {}
            Event::Revive => self.in_flight.extend(self.random.pick(&self.set_aside)),
            Event::Begin => self.begin(),
            Event::Write => {
                let (key, operation) = (self.random.below(KEY_COUNT), self.operation());
                self.send(0, key, Request::Write(key, operation));
            }
            Event::Retry => {
                let open = self.unsettled().chain(self.records.keys().copied());
                let open: Vec<usize> = open.collect();
                self.random.pick(&open).inspect(|&it| self.drive(it));
            }
            Event::Recover => {
                let intents: Vec<Position> = self.intents.keys().copied().collect();
                self.random.pick(&intents).inspect(|&it| self.recover(it));
            }
            Event::GiveUp => {
                let oldest = self.unsettled().next();
                oldest.inspect(|&it| self.attempts[it].is_settled = true);
            }
            Event::Crash => self.crash(),
            Event::Reshard => self.cluster.reshard(&mut self.random)?,
            Event::Reload => {
                let group = self.cluster.route(self.random.below(KEY_COUNT));
                self.cluster
                    .reload(group, self.random.pick(&[None, Some(u64::MAX)]).flatten());
            }
            Event::Idle => self.cluster.idle(),
        }
        match event {
            Event::Reshard | Event::Reload => self.oracle.check(&self.cluster),
            _ => Ok(()),
        }
    }

    /// All coordinators are gone and the network heals. Recovery alone must release every lock.
    fn recover_all(&mut self) -> Result<(), Violation> {
        self.fault_percent = 0;
        self.attempts.iter_mut().for_each(|it| it.is_settled = true);
        self.cluster.finish_handoff()?;
        for _ in 0..3 {
            while let Some(message) = self.in_flight.pop() {
                self.deliver(message)?;
            }
            for position in self.intents.clone().into_keys() {
                self.recover(position);
            }
            for attempt in self.records.clone().into_keys() {
                self.drive(attempt);
            }
        }
        let mut groups = 0..self.cluster.group_count();
        match groups.find(|&group| self.cluster.shard(group).has_transactions()) {
            Some(group) => Err(format!("group {group} keeps an unfinished transaction")),
            None => self.oracle.check(&self.cluster),
        }
    }

    fn unsettled(&self) -> impl Iterator<Item = usize> {
        (0..self.attempts.len()).filter(|&at| !self.attempts[at].is_settled)
    }

    fn operation(&mut self) -> Operation {
        self.writers = self.writers.wrapping_add(1);
        let append = Operation::Append(self.writers);
        (self.random).weighted(&[(4, append), (1, Operation::Read), (1, Operation::Delete)])
    }

    fn begin(&mut self) {
        if self.unsettled().count() >= 3 {
            return;
        }
        let keys: BTreeSet<usize> = (0..3).map(|_| self.random.below(KEY_COUNT)).collect();
        let operations: Part = keys.iter().map(|&key| (key, self.operation())).collect();
        let parts = operations.chunk_by(|a, b| self.cluster.route(a.0) == self.cluster.route(b.0));
        let coordinator = self.random.below(COORDINATORS);
        self.attempts.push(Attempt {
            origin: Origin {
                node: FIRST_CLIENT_NODE + coordinator as u64,
                incarnation: self.incarnations[coordinator],
                request: self.attempts.len() as u64,
            },
            stamp: (self.cluster.now_ms / 1000) as u32,
            parts: parts.map(<[_]>::to_vec).collect(),
            votes: BTreeMap::new(),
            is_settled: false,
            resolved: BTreeSet::new(),
        });
        self.drive(self.attempts.len() - 1);
    }

    fn crash(&mut self) {
        let coordinator = self.random.below(COORDINATORS);
        self.incarnations[coordinator] += 1;
        for attempt in &mut self.attempts {
            attempt.is_settled |= attempt.origin.node == FIRST_CLIENT_NODE + coordinator as u64;
        }
    }

    /// Sends whatever the attempt's coordinator and home leader are waiting for.
    fn drive(&mut self, at: usize) {
        let attempt = &self.attempts[at];
        let parts = 0..attempt.home();
        let mut requests = Vec::new();
        if !attempt.is_settled {
            let missing = parts.clone().filter(|it| !attempt.votes.contains_key(it));
            requests.extend(missing.map(|part| Request::Prepare { part }));
            requests.extend(attempt.has_all_votes().then_some(Request::Decide));
        }
        if self.records.contains_key(&at) {
            for part in parts.filter(|it| !attempt.resolved.contains(it)) {
                let position = attempt.votes[&part].0;
                requests.push(Request::Commit { part, position });
            }
            requests.extend((attempt.resolved.len() == attempt.home()).then_some(Request::Forget));
        }
        for request in requests {
            self.request(at, request);
        }
    }

    fn recover(&mut self, position: Position) {
        let (attempt, part) = self.intents[&position];
        self.request(attempt, Request::Recover { part, position });
    }

    /// The key by which a request is addressed.
    fn address(&self, attempt: usize, request: Request) -> usize {
        let attempt = &self.attempts[attempt];
        let part = match request {
            Request::Prepare { part }
            | Request::Commit { part, .. }
            | Request::Abort { part, .. } => part,
            _ => attempt.home(),
        };
        attempt.parts[part].last().unwrap().0
    }

    fn request(&mut self, attempt: usize, request: Request) {
        self.send(attempt, self.address(attempt, request), request);
    }

    fn send(&mut self, attempt: usize, key: usize, request: Request) {
        let group = match self.random.percent(self.fault_percent) {
            true => self.random.below(self.cluster.group_count()),
            false => self.cluster.route(key),
        };
        self.transmit(Message {
            attempt,
            group,
            request,
            stage: Stage::Sent,
            accesses: Vec::new(),
        });
    }

    /// Single-key writes have no session here, so they are not duplicated.
    fn transmit(&mut self, message: Message) {
        let is_write = matches!(message.request, Request::Write(..));
        if !is_write && self.random.percent(2 * self.fault_percent) {
            self.set_aside.push(message.clone());
            if self.random.percent(50) {
                return;
            }
        }
        self.in_flight.push(message);
    }

    fn deliver(&mut self, mut message: Message) -> Result<(), Violation> {
        match &message.stage {
            Stage::Sent => message.stage = Stage::Proposed(self.evaluate(&mut message)),
            Stage::Proposed(section) => {
                let (index, effect) = self.cluster.commit(message.group, section);
                let Some(Effect::Replied(Reply::Verdict(verdict))) = effect else {
                    if effect == Some(Effect::Accepted) {
                        self.totals.writes += 1;
                        self.oracle.apply(&message.accesses)?;
                    }
                    return self.oracle.check(&self.cluster);
                };
                if let Verdict::Applied { .. } = verdict {
                    self.applied(&message, index)?;
                }
                self.oracle.check(&self.cluster)?;
                message.stage = Stage::Answered(index, verdict);
            }
            Stage::Answered(index, verdict) => return self.answered(&message, *index, verdict),
        }
        self.transmit(message);
        Ok(())
    }

    /// Runs a request's operations on the contacted shard, and encodes its section.
    fn evaluate(&self, message: &mut Message) -> Vec<u8> {
        let Message { group, request, .. } = *message;
        if let Request::Write(key, operation) = request {
            return self.run_part(message, &[(key, operation)]);
        }
        let attempt = &self.attempts[message.attempt];
        let (hash, stamp) = (
            KEYS[self.address(message.attempt, request)].0,
            attempt.stamp,
        );
        let writes = &match request {
            Request::Prepare { part } => self.run_part(message, &attempt.parts[part]),
            Request::Decide => self.run_part(message, &attempt.parts[attempt.home()]),
            _ => Vec::new(),
        };
        let resolve = |position, is_committed| Action::Resolve {
            hash,
            position,
            is_committed,
        };
        let action = match request {
            Request::Prepare { .. } => Action::Prepare {
                home: b"home",
                writes: Writes(writes),
            },
            Request::Decide => Action::Decide(Decision {
                hash,
                stamp,
                acknowledged: self.acknowledged(attempt.origin),
                result: b"result",
                participants: &b"participants"[..attempt.home()],
                writes: Writes(writes),
            }),
            Request::Recover { .. } => Action::Recover { hash, stamp },
            // A real coordinator never resends a prepare, so no other group repeats a position.
            Request::Commit { position, .. } if position.0 != group => resolve(NO_POSITION, true),
            Request::Commit { position, .. } => resolve(position.1, true),
            Request::Abort { index, .. } => resolve(index, false),
            Request::Forget | Request::Write(..) => Action::Forget,
        };
        let attempt = attempt.origin;
        encode_sections(&[Section::Transaction(TransactionStep { attempt, action })])
    }

    fn run_part(&self, message: &mut Message, part: &[(usize, Operation)]) -> Vec<u8> {
        let mut writes = Vec::new();
        for &(key, operation) in part {
            let record = self.cluster.shard(message.group).find(&KEYS[key].1);
            let access = Access {
                key,
                operation,
                seen: record.as_ref().map(|it| it.value.whole().unwrap().to_vec()),
            };
            let written = access.written();
            let change = match (operation, &written) {
                (Operation::Read, _) => Change::Keep,
                (_, Some(value)) => set(value),
                (_, None) => Change::Delete,
            };
            let base = record.map_or(0, |it| it.version);
            writes.extend(encode_sections(&[mutation(&KEYS[key].1, base, change)]));
            message.accesses.push(access);
        }
        writes
    }

    /// The lowest request of the session that its coordinator still waits for.
    fn acknowledged(&self, origin: Origin) -> u64 {
        let own = self.unsettled().map(|at| self.attempts[at].origin);
        let mut own = own.filter(|it| it.node == origin.node);
        own.next()
            .map_or(origin.request, |it| it.request.min(origin.request))
    }

    /// Tracks a step that took effect. A decision is the commit point.
    fn applied(&mut self, message: &Message, index: u64) -> Result<(), Violation> {
        let Message { attempt, group, .. } = *message;
        match message.request {
            Request::Prepare { part } => drop(self.intents.insert((group, index), (attempt, part))),
            Request::Commit { .. } | Request::Abort { .. } => {
                (self.intents).retain(|position, it| (position.0, it.0) != (group, attempt));
            }
            Request::Forget if self.records.get(&attempt) == Some(&group) => {
                self.records.remove(&attempt);
            }
            Request::Decide => {
                let votes = self.attempts[attempt].votes.values();
                let mut accesses: Vec<Access> = votes.flat_map(|it| it.1.clone()).collect();
                accesses.extend_from_slice(&message.accesses);
                self.oracle.commit(attempt, &accesses)?;
                if self.attempts[attempt].home() > 0 {
                    self.totals.cross_shard_commits += 1;
                    self.records.insert(attempt, group);
                    self.drive(attempt);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a reply at the coordinator or at the leader that sent the request.
    fn answered(
        &mut self,
        message: &Message,
        index: u64,
        verdict: &Verdict,
    ) -> Result<(), Violation> {
        let at = message.attempt;
        let attempt = &mut self.attempts[at];
        match (message.request, verdict) {
            (Request::Prepare { .. } | Request::Decide, _) if attempt.is_settled => {}
            (Request::Prepare { part }, _) if attempt.votes.contains_key(&part) => {}
            (Request::Prepare { part }, Verdict::Applied { .. }) => {
                let vote = ((message.group, index), message.accesses.clone());
                attempt.votes.insert(part, vote);
                if attempt.has_all_votes() {
                    self.drive(at);
                }
            }
            (Request::Prepare { .. } | Request::Decide, Verdict::Refused) => return self.abort(at),
            (Request::Decide, Verdict::Applied { .. } | Verdict::Committed(_)) => {
                attempt.is_settled = !self.loses_commit_replies;
                return self.oracle.learn(at, true);
            }
            // The outcome is unknown. Waiting on keeps the session's watermark low.
            (Request::Decide, Verdict::Stale | Verdict::BadStamp { .. }) => {
                attempt.is_settled = self.random.percent(10);
            }
            (Request::Recover { part, position }, Verdict::Committed(_) | Verdict::Refused) => {
                let is_named = *verdict != Verdict::Refused && attempt.votes[&part].0 == position;
                return self.finish_recovery(at, part, position, is_named);
            }
            (Request::Commit { part, .. }, Verdict::Applied { .. } | Verdict::Refused) => {
                let is_new = attempt.resolved.insert(part);
                if is_new && attempt.resolved.len() == attempt.home() {
                    self.drive(at);
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The coordinator reports "not applied" and releases its locks.
    fn abort(&mut self, at: usize) -> Result<(), Violation> {
        self.attempts[at].is_settled = true;
        self.totals.aborts += 1;
        for part in 0..self.attempts[at].home() {
            self.request(at, Request::Abort { part, index: 0 });
        }
        self.oracle.learn(at, false)
    }

    /// A leader resolves its own intent, so this is not routed.
    fn finish_recovery(
        &mut self,
        attempt: usize,
        part: usize,
        position: Position,
        is_named: bool,
    ) -> Result<(), Violation> {
        let (group, index) = position;
        let request = match is_named {
            true => Request::Commit { part, position },
            false => Request::Abort { part, index },
        };
        self.transmit(Message {
            attempt,
            group,
            request,
            stage: Stage::Sent,
            accesses: Vec::new(),
        });
        // An abort after the commit drops a duplicate intent. If not, the values will show it.
        match is_named || !self.oracle.is_committed(attempt) {
            true => self.oracle.learn(attempt, is_named),
            false => Ok(()),
        }
    }
}
