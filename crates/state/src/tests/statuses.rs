//! A shard's answers in each transfer status, and the limits on parking. The rules match those of
//! legacy shards.

use std::sync::Arc;

use raft_kv_routing::{HashRange, KeyspaceHasher};

use crate::encoding::Reader;
use crate::shard::{PARKED_BYTES_MAX, PARKED_COMMANDS_MAX, PARKED_TIME_MS_MAX, TOMBSTONES_MAX};
use crate::{
    Amount, Answer, ApplyResult, Call, Certificate, Change, Command, Effect, Entry, Mutation,
    Outcome, Record, Rejection, Reply, Section, SessionMark, Shard, Status, Step, Transfer,
    TransferOutcome,
};

use super::application::{KEYS, KEYSPACE};

/// The range to transfer. It contains all test keys except the first and the last.
fn moving() -> HashRange {
    let hash = |key: &[u8]| KeyspaceHasher::new(KEYSPACE).hash(key).hash;
    HashRange::new(hash(&KEYS[1]), hash(&KEYS[4])).unwrap()
}

fn below() -> HashRange {
    HashRange::new(0, moving().start()).unwrap()
}

fn transfer(number: u64) -> Transfer {
    Transfer {
        number,
        range: moving(),
        peer: 9,
    }
}

fn apply(shard: &mut Shard, now_ms: u64, sections: Vec<Section<'_>>) -> ApplyResult {
    let sessions = vec![SessionMark {
        node: 1,
        incarnation: 1,
        acknowledged: 0,
    }];
    let entry = Entry {
        leader: 1,
        now_ms,
        sessions,
        sections,
    };
    shard.apply(77, &entry.encode().unwrap()).unwrap()
}

pub(super) fn step(shard: &mut Shard, step: Step<'_>) -> Reply {
    match apply(shard, 1, vec![Section::Step(step)]).effects.pop() {
        Some(Effect::Replied(reply)) => reply,
        effect => panic!("{effect:?}"),
    }
}

fn call(request: u64, key: &[u8]) -> Section<'_> {
    Section::Call(Call {
        session: 0,
        request,
        key,
        argument: b"argument",
    })
}

fn answers(applied: &ApplyResult) -> Vec<Answer> {
    let effects = applied.effects.iter().flat_map(|effect| match effect {
        Effect::Refused(answers) => answers.clone(),
        _ => panic!("{effect:?}"),
    });
    effects.collect()
}

/// The answers for keys below, inside and above the moving range.
fn probe(shard: &Shard) -> [Answer; 3] {
    let mut shard = shard.clone();
    let calls = [&KEYS[0], &KEYS[1], &KEYS[4]];
    let calls = calls
        .iter()
        .zip(900..)
        .map(|(key, request)| call(request, key))
        .collect();
    answers(&apply(&mut shard, 1, calls)).try_into().unwrap()
}

fn certificate_of(sender: &mut Shard, number: u64) -> Arc<Certificate> {
    assert!(matches!(
        step(sender, Step::Begin(transfer(number))),
        Reply::Begun { .. }
    ));
    match step(sender, Step::HandOff { transfer: number }) {
        Reply::HandedOff(certificate) => certificate,
        reply => panic!("{reply:?}"),
    }
}

#[test]
fn each_status_has_its_answers() {
    use Answer::{AboveRange, BelowRange, Moved, NotYet, Parked, RunAgain};
    let whole = HashRange::new(0, moving().end()).unwrap();
    let mut sender = Shard::new(KEYSPACE, Some(whole));
    assert_eq!(probe(&sender), [RunAgain, RunAgain, AboveRange]);
    let certificate = certificate_of(&mut sender, 1);
    assert_eq!(certificate.index, 77);
    assert_eq!(probe(&sender), [RunAgain, Moved { group: 9 }, AboveRange]);
    assert_eq!(step(&mut sender, Step::Finish { transfer: 1 }), Reply::Done);
    assert_eq!(probe(&sender), [RunAgain, AboveRange, AboveRange]);

    let mut receiver = Shard::new(KEYSPACE, None);
    assert_eq!(probe(&receiver), [NotYet, NotYet, NotYet]);
    step(&mut receiver, Step::Expect(transfer(1)));
    assert_eq!(probe(&receiver), [BelowRange, Parked, AboveRange]);
    assert_eq!(
        step(
            &mut receiver,
            Step::Open {
                transfer: 1,
                certificate
            }
        ),
        Reply::Done
    );
    assert_eq!(probe(&receiver), [BelowRange, RunAgain, AboveRange]);

    // Back again: a merge.
    step(&mut sender, Step::Expect(transfer(2)));
    assert_eq!(probe(&sender), [RunAgain, Parked, AboveRange]);
    let certificate = certificate_of(&mut receiver, 2);
    assert_eq!(
        probe(&receiver),
        [BelowRange, Moved { group: 9 }, AboveRange]
    );
    assert_eq!(
        step(
            &mut sender,
            Step::Open {
                transfer: 2,
                certificate
            }
        ),
        Reply::Done
    );
    assert_eq!(probe(&sender), [RunAgain, RunAgain, AboveRange]);
    assert_eq!(
        step(&mut receiver, Step::Finish { transfer: 2 }),
        Reply::Done
    );
    assert_eq!(probe(&receiver), [const { Moved { group: 9 } }; 3]);
    assert_eq!(receiver.status(), &Status::Drained { to: 9 });
}

#[test]
fn invalid_steps_are_rejected_and_late_steps_are_ignored() {
    let mut shard = Shard::new(KEYSPACE, Some(below()));
    let wrong_range = Reply::Rejected(Rejection::Range);
    assert_eq!(step(&mut shard, Step::Begin(transfer(5))), wrong_range);
    let own = Transfer {
        range: below(),
        ..transfer(5)
    };
    assert_eq!(step(&mut shard, Step::Expect(own)), wrong_range);
    let serving = Reply::Rejected(Rejection::Status { status: "serving" });
    assert_eq!(step(&mut shard, Step::HandOff { transfer: 5 }), serving);
    assert_eq!(step(&mut shard, Step::Finish { transfer: 5 }), serving);
    assert_eq!(step(&mut shard, Step::Expect(transfer(5))), Reply::Done);
    assert_eq!(
        step(&mut shard, Step::Begin(own)),
        Reply::Rejected(Rejection::Status {
            status: "extending"
        })
    );
    assert_eq!(
        step(&mut shard, Step::Expect(transfer(4))),
        Reply::Over(None)
    );
    let keys = b"no keys";
    assert_eq!(
        step(&mut shard, Step::Install { transfer: 5, keys }),
        Reply::Rejected(Rejection::Keys)
    );
    assert_eq!(step(&mut shard, Step::Abort { transfer: 5 }), Reply::Done);
    assert_eq!(
        step(&mut shard, Step::Expect(transfer(5))),
        Reply::Over(Some(TransferOutcome::Aborted))
    );
    // Aborting a transfer that never started also ends it.
    assert_eq!(step(&mut shard, Step::Abort { transfer: 6 }), Reply::Done);
    assert_eq!(
        step(&mut shard, Step::Expect(transfer(6))),
        Reply::Over(Some(TransferOutcome::Aborted))
    );
}

#[test]
fn commands_are_parked_for_a_bounded_time() {
    let mut shard = Shard::new(KEYSPACE, None);
    step(&mut shard, Step::Expect(transfer(1)));
    let park =
        |shard: &mut Shard, now_ms, request| apply(shard, now_ms, vec![call(request, &KEYS[1])]);
    assert_eq!(answers(&park(&mut shard, 10, 1)), [Answer::Parked]);
    assert_eq!(answers(&park(&mut shard, 20, 1)), [Answer::Parked]);
    assert_eq!(
        answers(&park(&mut shard, 9 + PARKED_TIME_MS_MAX, 2)),
        [Answer::Parked]
    );
    let late = park(&mut shard, 10 + PARKED_TIME_MS_MAX, 3);
    let released = late
        .released
        .iter()
        .map(|(command, answer)| (command.origin.request, answer.clone()));
    assert_eq!(
        released.collect::<Vec<_>>(),
        [(1, Answer::NotYet), (2, Answer::NotYet)]
    );
    // From now on nothing is parked until the transfer is over.
    assert_eq!(answers(&late), [Answer::NotYet]);
    assert_eq!(answers(&park(&mut shard, 5000, 0)), [Answer::NotYet]);
}

#[test]
fn a_bounded_number_of_commands_is_parked() {
    let mut shard = Shard::new(KEYSPACE, None);
    step(&mut shard, Step::Expect(transfer(1)));
    let count = PARKED_COMMANDS_MAX as u64;
    let calls = (0..count + 1)
        .map(|request| call(request, &KEYS[1]))
        .collect();
    let answers = answers(&apply(&mut shard, 1, calls));
    assert!(
        answers[..PARKED_COMMANDS_MAX]
            .iter()
            .all(|answer| *answer == Answer::Parked)
    );
    assert_eq!(answers[PARKED_COMMANDS_MAX], Answer::NotYet);
    // An abort redirects the parked commands to the sender.
    let applied = apply(
        &mut shard,
        1,
        vec![Section::Step(Step::Abort { transfer: 1 })],
    );
    assert_eq!(applied.released.len(), PARKED_COMMANDS_MAX);
    assert!(
        applied
            .released
            .iter()
            .all(|(_, answer)| *answer == Answer::Moved { group: 9 })
    );
    assert_eq!(shard.status(), &Status::Uninitialised);

    step(&mut shard, Step::Expect(transfer(2)));
    let argument = vec![0; PARKED_BYTES_MAX];
    let large = Call {
        session: 0,
        request: count + 2,
        key: &KEYS[3],
        argument: &argument,
    };
    assert_eq!(
        self::answers(&apply(&mut shard, 1, vec![Section::Call(large)])),
        [Answer::NotYet]
    );
}

#[test]
fn a_sender_aborts_when_it_has_too_many_tombstones() {
    assert_aborts_above(TOMBSTONES_MAX, 0, Step::Begin);
    assert_aborts_above(TOMBSTONES_MAX, 0, Step::BeginLarge);
}

#[test]
fn only_a_large_transfer_holds_more_tombstones_for_more_keys() {
    assert_aborts_above(TOMBSTONES_MAX, 12 * TOMBSTONES_MAX, Step::Begin);
    assert_aborts_above(3 * TOMBSTONES_MAX, 12 * TOMBSTONES_MAX, Step::BeginLarge);
}

/// Creates and deletes keys during a transfer, beside `keys` others.
fn assert_aborts_above(limit: u64, keys: u64, begin: fn(Transfer) -> Step<'static>) {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    for number in 0..keys {
        let key = (number as u32).to_le_bytes();
        shard.changes += 1;
        shard.set(&mut Record {
            hash: shard.hasher.hash(&key),
            key: key.as_slice().into(),
            version: shard.changes,
            value: b"v".as_slice().into(),
            size: Amount::ZERO,
            expires_ms: 0,
        });
    }
    let all = Transfer {
        range: HashRange::FULL,
        ..transfer(1)
    };
    step(&mut shard, begin(all));
    let mut stored = Vec::new();
    shard.status().put(&mut stored);
    let read = Status::read(&mut Reader::new(&stored));
    assert_eq!(read.as_ref(), Ok(shard.status()));
    for number in 0..=limit {
        assert!(matches!(shard.status(), Status::Copying { .. }), "{number}");
        let key = number.to_le_bytes();
        let set = Change::Set {
            value: b"v",
            size: Amount::ZERO,
            expires_ms: 0,
        };
        for (request, change) in [(2 * number, set), (2 * number + 1, Change::Delete)] {
            let base = shard.find(&key).map_or(0, |record| record.version);
            let outcome = Outcome::Value(&b""[..]);
            let commands = vec![Command {
                session: 0,
                request,
                outcome,
            }];
            let mutation = Mutation {
                key: &key,
                base,
                load: Amount::ZERO,
                change,
                commands: commands.into_iter().collect(),
            };
            assert_eq!(
                apply(&mut shard, 1, vec![Section::Mutation(mutation)]).effects,
                [Effect::Accepted]
            );
        }
    }
    assert_eq!(shard.status(), &Status::Serving);
    assert_eq!(
        step(&mut shard, Step::HandOff { transfer: 1 }),
        Reply::Over(Some(TransferOutcome::Aborted))
    );
}
