//! Transaction sections and the snapshot frame of intents round-trip, and malformed ones are
//! rejected.

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::HashRange;

use crate::encoding::{Reader, put_bytes, put_varint};
use crate::shard::Intents;
use crate::{
    Action, CHAINED_BASE, Change, Decision, Effect, Entry, EntryError, Origin, Reply, Section,
    Shard, TransactionStep, Verdict, Writes,
};

use super::super::application::KEYSPACE;
use super::super::snapshots::{restore, snapshot};
use super::steps::{encode_sections, entry, mutation, set};

fn attempt(request: u64) -> Origin {
    Origin {
        node: 7,
        incarnation: 2,
        request,
    }
}

fn section(request: u64, action: Action<'_>) -> Section<'_> {
    let attempt = attempt(request);
    Section::Transaction(TransactionStep { attempt, action })
}

fn prepare(writes: &[u8]) -> Action<'_> {
    Action::Prepare {
        home: b"H",
        writes: Writes(writes),
    }
}

fn decision(writes: &[u8]) -> Decision<'_> {
    Decision {
        hash: 5,
        stamp: 1,
        acknowledged: 3,
        result: b"R",
        participants: b"P",
        writes: Writes(writes),
    }
}

fn decide(writes: &[u8]) -> Action<'_> {
    Action::Decide(decision(writes))
}

fn resolve(position: u64) -> Action<'static> {
    Action::Resolve {
        hash: 5,
        position,
        is_committed: true,
    }
}

fn all_actions(writes: &[u8]) -> [Action<'_>; 6] {
    let recover = Action::Recover { hash: 5, stamp: 6 };
    [
        prepare(writes),
        decide(writes),
        recover,
        resolve(8),
        Action::Forget,
        Action::Joint(decision(writes)),
    ]
}

/// Two chained changes of one key, the first with a hook event, and a read of another.
fn sample_writes() -> Vec<u8> {
    encode_sections(&[
        mutation(b"written", 0, set(b"one")),
        Section::Hook { argument: b"why" },
        mutation(b"written", CHAINED_BASE, set(b"two")),
        mutation(b"read", 0, Change::Keep),
    ])
}

fn apply(shard: &mut Shard, index: u64, request: u64, action: Action<'_>) -> Verdict {
    let bytes = entry(1_000, &encode_sections(&[section(request, action)]));
    match shard.apply(index, &bytes).unwrap().effects.pop() {
        Some(Effect::Replied(Reply::Verdict(verdict))) => verdict,
        effect => panic!("{effect:?}"),
    }
}

/// A shard with the intent of request 4 at position 8, and the commit record of request 5.
fn unfinished() -> Shard {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let home = encode_sections(&[mutation(b"home", 0, set(b"decided"))]);
    let verdicts = [
        apply(&mut shard, 8, 4, prepare(&sample_writes())),
        apply(&mut shard, 9, 5, decide(&home)),
    ];
    assert_eq!(verdicts, [(); 2].map(|()| Verdict::Applied { since: 0 }));
    shard
}

/// Asserts that the section is malformed, and that applying it changes nothing.
fn assert_malformed(section: &[u8]) {
    let mut shard = unfinished();
    let before = snapshot(&shard);
    let result = shard.apply(10, &entry(2_000, section));
    assert!(
        matches!(result, Err(EntryError::Malformed(_))),
        "{section:?}: {result:?}"
    );
    assert_eq!(snapshot(&shard), before);
}

fn raw_section(kind: u64, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_varint(&mut out, kind);
    put_bytes(&mut out, content);
    out
}

/// The stored layout of each step without writes: its kind and content.
const LAYOUTS: [(u64, &[u8]); 6] = [
    (41, &[7, 2, 4, 1, b'H']),
    (43, &[7, 2, 4, 5, 1, 3, 1, b'R', 1, b'P']),
    (45, &[7, 2, 4, 5, 6]),
    (47, &[7, 2, 4, 5, 8, 1]),
    (49, &[7, 2, 4]),
    (51, &[7, 2, 4, 5, 1, 3, 1, b'R', 1, b'P']),
];

#[test]
fn steps_keep_their_stored_layout() {
    for (action, (kind, content)) in all_actions(&[]).into_iter().zip(LAYOUTS) {
        assert_eq!(
            encode_sections(&[section(4, action)]),
            raw_section(kind, content)
        );
    }
}

#[test]
fn a_joint_part_is_applied_whatever_its_session_says() {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let write = |key: &[u8]| encode_sections(&[mutation(key, 0, set(b"value"))]);
    let (first, second, third) = (write(b"first"), write(b"second"), write(b"third"));
    let is_open = |shard: &Shard, request, stamp| shard.is_attempt_open(attempt(request), stamp, 0);
    let applied = |since| Verdict::Applied { since };

    let without_result = Decision {
        result: b"",
        ..decision(&first)
    };
    assert_eq!(
        apply(&mut shard, 1, 4, Action::Joint(without_result)),
        applied(0)
    );
    assert!(is_open(&shard, 4, 1) && !is_open(&shard, 4, 60));

    assert_eq!(
        apply(&mut shard, 2, 4, Action::Joint(decision(&second))),
        applied(1)
    );
    assert!(!is_open(&shard, 4, 1) && !is_open(&shard, 2, 1) && is_open(&shard, 5, 1));
    assert_eq!(
        apply(&mut shard, 3, 4, decide(&[])),
        Verdict::Committed(b"R"[..].into())
    );

    // Request 2 is acknowledged, but the entry's other parts take effect.
    assert_eq!(
        apply(&mut shard, 4, 2, Action::Joint(decision(&third))),
        applied(2)
    );
    assert!(!shard.has_transactions());
    assert_eq!(
        apply(&mut shard, 5, 6, Action::Joint(decision(&third))),
        Verdict::Refused
    );
}

#[test]
fn steps_round_trip() {
    let writes = sample_writes();
    let sections = all_actions(&writes).map(|action| section((1 << 53) - 1, action));
    let bytes = entry(1_000, &encode_sections(&sections));
    let decoded = Entry::decode(&bytes).unwrap();
    assert_eq!(decoded.sections, sections);
    assert_eq!(decoded.encode().unwrap(), bytes);
}

#[test]
fn truncated_and_overlong_steps_are_malformed() {
    for (kind, content) in LAYOUTS {
        for length in 0..content.len() {
            assert_malformed(&raw_section(kind, &content[..length]));
        }
        assert_malformed(&raw_section(kind, &[content, &[1]].concat()));
    }
    assert_malformed(&encode_sections(&[section(1 << 53, Action::Forget)]));
}

#[test]
fn a_transaction_holds_only_writes() {
    let invalid = [
        vec![mutation(b"key", 1, Change::Expire)],
        vec![mutation(b"key", CHAINED_BASE, Change::Delete)],
        vec![Section::Hook { argument: b"" }],
        vec![Section::Check],
        vec![section(4, Action::Forget)],
    ];
    for sections in invalid {
        let writes = encode_sections(&sections);
        for action in [prepare(&writes), decide(&writes)] {
            assert_malformed(&encode_sections(&[section(6, action)]));
        }
    }
}

#[test]
fn a_snapshot_keeps_locks_staged_changes_and_commit_records() {
    let mut shard = restore(&snapshot(&unfinished())).unwrap();
    assert!(shard.is_write_locked(b"written") && !shard.is_write_locked(b"read"));
    let rival = encode_sections(&[mutation(b"read", 0, set(b"rival"))]);
    assert_eq!(apply(&mut shard, 10, 6, prepare(&rival)), Verdict::Refused);
    let recovered = apply(&mut shard, 11, 5, Action::Recover { hash: 5, stamp: 1 });
    assert_eq!(recovered, Verdict::Committed(b"P"[..].into()));

    assert_eq!(apply(&mut shard, 12, 4, resolve(7)), Verdict::Refused);
    assert_eq!(
        apply(&mut shard, 13, 4, resolve(8)),
        Verdict::Applied { since: 1 }
    );
    assert_eq!(
        shard.find(b"written").unwrap().value.whole(),
        Some(&b"two"[..])
    );
    assert!(shard.find(b"read").is_none());
    apply(&mut shard, 14, 5, Action::Forget);
    assert!(!restore(&snapshot(&shard)).unwrap().has_transactions());
}

fn intents_frame() -> Vec<u8> {
    let mut frame = Vec::new();
    unfinished().intents.put(&mut frame);
    frame
}

#[test]
fn intents_keep_their_stored_layout_and_are_validated() {
    let frame_with = |writes: &[u8]| {
        let mut frame = vec![1, 7, 2, 4, 8, 1, b'H'];
        put_bytes(&mut frame, writes);
        [frame, vec![1, 7, 2, 5, 1, b'P']].concat()
    };
    let frame = intents_frame();
    assert_eq!(frame, frame_with(&sample_writes()));
    for length in 0..frame.len() {
        assert!(Intents::read(&mut Reader::new(&frame[..length])).is_err());
    }
    let invalid = frame_with(&encode_sections(&[Section::Check]));
    assert!(Intents::read(&mut Reader::new(&invalid)).is_err());
}

fn damage(mut bytes: Vec<u8>, changes: &[(prop::sample::Index, u8)]) -> Vec<u8> {
    for (at, byte) in changes {
        let at = at.index(bytes.len());
        bytes[at] = *byte;
    }
    bytes
}

proptest! {
    #[test]
    fn damaged_steps_are_rejected_or_leave_a_loadable_state(changes in vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
        let writes = sample_writes();
        for action in all_actions(&writes) {
            let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
            let bytes = damage(encode_sections(&[section(4, action)]), &changes);
            if shard.apply(8, &entry(1_000, &bytes)).is_ok() {
                let saved = snapshot(&shard);
                prop_assert_eq!(snapshot(&restore(&saved).unwrap()), saved);
                apply(&mut shard, 9, 4, resolve(8));
            }
        }
    }

    #[test]
    fn damaged_intents_are_rejected_or_can_be_resolved(changes in vec(any::<(prop::sample::Index, u8)>(), 1..4)) {
        let frame = damage(intents_frame(), &changes);
        if let Ok(intents) = Intents::read(&mut Reader::new(&frame)) {
            let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
            shard.intents = intents;
            apply(&mut shard, 9, 4, resolve(8));
        }
    }
}
