//! The eviction fence and the limits on client sessions.

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::{HashRange, KeyspaceHasher};

use crate::limits::SESSIONS_MAX;
use crate::sessions::{
    CLIENT_IDLE_MS, CLIENT_SESSIONS_MAX, FIRST_CLIENT_NODE as CLIENT, FIRST_SYNTHETIC_NODE,
};
use crate::{
    Amount, Answer, Change, Command, Effect, Entry, Mutation, Outcome, Reply, Section, SessionMark,
    Shard, StampRange, Step, Transfer,
};

use super::application::{KEYS, KEYSPACE};
use super::snapshots::{restore, snapshot};
use super::statuses::step;

/// An entry with one command, which leaves its key unchanged.
#[derive(Clone, Copy)]
struct Request<'a> {
    node: u64,
    incarnation: u32,
    number: u64,
    acknowledged: u64,
    stamp: Option<u32>,
    key: usize,
    result: &'a [u8],
    now_ms: u64,
}

const REQUEST: Request<'static> = Request {
    node: CLIENT,
    incarnation: 1,
    number: 1,
    acknowledged: 0,
    stamp: Some(5),
    key: 1,
    result: b"result",
    now_ms: 0,
};

impl Request<'_> {
    fn encode(self) -> Vec<u8> {
        let command = Command {
            session: 0,
            request: self.number,
            outcome: Outcome::Value(self.result),
        };
        let mutation = Section::Mutation(Mutation {
            key: &KEYS[self.key],
            base: 0,
            load: Amount::ZERO,
            change: Change::Keep,
            commands: command.into(),
        });
        let range = |stamp| StampRange {
            lowest: stamp,
            highest: stamp,
        };
        let stamps = self.stamp.map(|it| Section::Stamps(vec![range(it)]));
        let entry = Entry {
            leader: 1,
            now_ms: self.now_ms,
            sessions: vec![SessionMark {
                node: self.node,
                incarnation: self.incarnation,
                acknowledged: self.acknowledged,
            }],
            sections: stamps.into_iter().chain([mutation]).collect(),
        };
        entry.encode().unwrap()
    }

    /// Returns `None` if the command took effect.
    fn send(self, shard: &mut Shard) -> Option<Answer> {
        match shard.apply(1, &self.encode()).unwrap().effects.pop() {
            Some(Effect::Refused(mut answers)) => answers.pop(),
            _ => None,
        }
    }

    fn is_known(self, shard: &Shard) -> bool {
        matches!(self.send(&mut shard.clone()), Some(Answer::Known(_)))
    }
}

fn new_shard() -> Shard {
    Shard::new(KEYSPACE, Some(HashRange::FULL))
}

fn restarted(shard: &Shard) -> Shard {
    let restored = restore(&snapshot(shard)).unwrap();
    assert!(snapshot(&restored) == snapshot(shard));
    restored
}

/// Opens the sessions of `count` nodes after `node`.
fn crowd(shard: &mut Shard, node: u64, count: usize, stamp: Option<u32>) {
    for node in (node + 1..).take(count) {
        Request {
            node,
            stamp,
            ..REQUEST
        }
        .send(shard);
    }
}

fn pass_time(shard: &mut Shard, duration_ms: u64) {
    let entry = Entry {
        leader: 1,
        now_ms: shard.now_ms() + duration_ms,
        sessions: vec![],
        sections: vec![],
    };
    shard.apply(1, &entry.encode().unwrap()).unwrap();
}

#[test]
fn a_retry_is_refused_after_its_session_was_evicted() {
    for (node, limit) in [(1, SESSIONS_MAX), (CLIENT, CLIENT_SESSIONS_MAX)] {
        let (mut shard, first) = (new_shard(), Request { node, ..REQUEST });
        assert_eq!(first.send(&mut shard), None);
        crowd(&mut shard, node, limit - 1, Some(5));
        assert!(first.is_known(&shard));
        crowd(&mut shard, node + limit as u64, 1, Some(5));
        let mut shard = restarted(&shard);
        assert_eq!(shard.sessions.marks().len(), limit);
        let later = Request {
            number: 2,
            stamp: Some(6),
            now_ms: 1,
            ..first
        };
        assert_eq!(later.send(&mut shard), None);
        assert_eq!(
            first.send(&mut restarted(&shard)),
            Some(Answer::BadStamp { current: 6 })
        );
    }
}

#[test]
fn clients_displace_neither_members_nor_idempotency_keys() {
    let mut shard = new_shard();
    let unstamped = |node| Request {
        node,
        stamp: None,
        ..REQUEST
    };
    let synthetic = FIRST_SYNTHETIC_NODE;
    unstamped(1).send(&mut shard);
    unstamped(synthetic).send(&mut shard);
    crowd(&mut shard, CLIENT, CLIENT_SESSIONS_MAX + 10, Some(5));
    assert!(unstamped(1).is_known(&shard) && unstamped(synthetic).is_known(&shard));
    assert_eq!(unstamped(2).send(&mut shard), None);
}

#[test]
fn members_displace_idempotency_keys_only_while_the_fence_is_off() {
    for stamp in [None, Some(5)] {
        let mut shard = new_shard();
        let with_id = Request {
            node: FIRST_SYNTHETIC_NODE,
            stamp: None,
            ..REQUEST
        };
        with_id.send(&mut shard);
        pass_time(&mut shard, 1);
        crowd(&mut shard, 1, SESSIONS_MAX + 10, stamp);
        assert_eq!(with_id.is_known(&shard), stamp.is_some());
    }
}

#[test]
fn the_fence_stays_off_until_enabled_and_then_covers_earlier_evictions() {
    let mut shard = new_shard();
    let first = Request {
        node: 1,
        stamp: None,
        ..REQUEST
    };
    assert!(!shard.apply(1, &first.encode()).unwrap().needs_fence);
    crowd(&mut shard, 1, SESSIONS_MAX / 2, None);
    assert!(shard.apply(1, &first.encode()).unwrap().needs_fence);
    crowd(&mut shard, 1, SESSIONS_MAX, None);
    REQUEST.send(&mut shard);
    assert_eq!(
        first.send(&mut shard),
        Some(Answer::BadStamp { current: 1 })
    );
}

#[test]
fn a_stamp_in_the_future_is_refused_and_does_not_raise_the_fence() {
    let mut shard = new_shard();
    let early = Request {
        stamp: Some(u32::MAX),
        now_ms: 9_000,
        ..REQUEST
    };
    assert_eq!(
        early.send(&mut shard),
        Some(Answer::BadStamp { current: 9 })
    );
    pass_time(&mut shard, CLIENT_IDLE_MS);
    assert_eq!(REQUEST.send(&mut shard), None);
}

#[test]
fn only_unacknowledged_results_shorten_the_idle_time() {
    let large = vec![0; 400 * 1024];
    for (acknowledged, sessions) in [(0, 40), (2, 50)] {
        let mut shard = new_shard();
        for node in CLIENT..CLIENT + 50 {
            Request {
                node,
                result: &large,
                ..REQUEST
            }
            .send(&mut shard);
            Request {
                node,
                number: 2,
                acknowledged,
                ..REQUEST
            }
            .send(&mut shard);
        }
        for mut replica in [restarted(&shard), shard] {
            pass_time(&mut replica, 60_000);
            assert_eq!(replica.sessions.marks().len(), sessions);
        }
    }
}

/// Moves the upper keys, which have no values, and restarts the sender after its handoff.
fn transfer(sender: &mut Shard, receiver: &mut Shard, number: u64) {
    let start = KeyspaceHasher::new(KEYSPACE).hash(&KEYS[1]).hash;
    let range = HashRange::new(start, HashRange::FULL.end()).unwrap();
    let moving = Transfer {
        number,
        range,
        peer: 9,
    };
    step(receiver, Step::Expect(moving));
    step(sender, Step::Begin(moving));
    step(sender, Step::HandOff { transfer: number });
    *sender = restarted(sender);
    let Reply::HandedOff(certificate) = step(sender, Step::HandOff { transfer: number }) else {
        panic!("the range was not handed off");
    };
    let open = Step::Open {
        transfer: number,
        certificate,
    };
    assert_eq!(step(receiver, open), Reply::Done);
    step(sender, Step::Finish { transfer: number });
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]

    #[test]
    fn no_request_applies_twice_across_evictions_restarts_splits_and_merges(
        requests in vec((1..5_u32, 0..2_usize, 1..3_u32), 4),
        actions in vec(0..9_usize, 0..30),
    ) {
        let (mut lower, mut upper) = (new_shard(), None);
        let mut applied = [0; 4];
        for (number, action) in (1..).zip(actions) {
            match action {
                0..4 => {
                    let (stamp, key, incarnation) = requests[action];
                    let owner = upper.as_mut().filter(|_| key == 1).unwrap_or(&mut lower);
                    let number = action as u64;
                    let request = Request { number, key, incarnation, stamp: Some(stamp), ..REQUEST };
                    applied[action] += u32::from(request.send(owner).is_none());
                    prop_assert!(applied[action] <= 1);
                }
                4 => pass_time(&mut lower, CLIENT_IDLE_MS),
                5 => upper.iter_mut().for_each(|it| pass_time(it, CLIENT_IDLE_MS)),
                6 => (lower, upper) = (restarted(&lower), upper.as_ref().map(restarted)),
                _ => match upper.take() {
                    Some(mut merged) => transfer(&mut merged, &mut lower, number),
                    None => transfer(&mut lower, upper.insert(Shard::new(KEYSPACE, None)), number),
                },
            }
        }
    }
}
