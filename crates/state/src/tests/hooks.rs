//! Hook events stay pending, with the correct before and after images, until the log records their
//! delivery. They survive snapshots and transfers.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::HashRange;

use crate::encoding::Reader;
use crate::{
    Amount, Answer, CHAINED_BASE, Change, ChunkPatch, Command, Effect, Entry, HookEventQuery,
    Mutation, Outcome, Reply, Section, SessionMark, Shard, Snapshot, Step, Transfer, put_chunk,
};

use super::application::KEYSPACE;
use super::snapshots::{restore, snapshot};

/// Index, key, argument, result, and the values before and after.
type DecodedEvent = (
    u64,
    u8,
    u8,
    Option<Vec<u8>>,
    Option<Vec<u8>>,
    Option<Vec<u8>>,
);

fn pending_events(shard: &Shard, after: u64) -> Vec<DecodedEvent> {
    let mut all = Vec::new();
    loop {
        let bytes = shard
            .pending_hook_events(HookEventQuery {
                after,
                from: all.len(),
                bytes: 30,
                has_views: false,
            })
            .commands;
        if bytes.is_empty() {
            return all;
        }
        decode_events(&bytes, &mut all);
    }
}

fn decode_events(bytes: &[u8], all: &mut Vec<DecodedEvent>) {
    let mut reader = Reader::new(bytes);
    while !reader.is_empty() {
        let index = reader.varint().unwrap();
        let (key, argument) = (reader.bytes().unwrap()[0], reader.bytes().unwrap()[0]);
        // Skip the varint before the bytes: an outcome's kind or a value's size.
        let mut next = || {
            (reader.varint().unwrap() == 1).then(|| {
                reader.varint().unwrap();
                reader.bytes().unwrap().to_vec()
            })
        };
        let (result, before, after) = (next(), next(), next());
        all.push((index, key, argument, result, before, after));
    }
}

/// A command's change to its key.
#[derive(Clone, Debug)]
enum Action {
    Keep,
    Set(u8),
    Delete,
    /// Sets one chunk.
    Chunk(u64, u8),
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        Just(Action::Keep),
        any::<u8>().prop_map(Action::Set),
        Just(Action::Delete),
        (0..4_u64, any::<u8>()).prop_map(|(number, byte)| Action::Chunk(number, byte)),
    ]
}

/// An entry with a chain of mutations on one key, each with one command and a hook section.
fn entry(base: u64, key: u8, actions: &[Action], request: u64) -> Vec<u8> {
    let mut sections = Vec::new();
    for (at, action) in actions.iter().enumerate() {
        let (size, expires_ms) = (Amount::ZERO, 0);
        let change = match *action {
            Action::Keep => Change::Keep,
            Action::Delete => Change::Delete,
            Action::Set(byte) => Change::Set {
                value: vec![byte].leak(),
                size,
                expires_ms,
            },
            Action::Chunk(number, byte) => {
                let mut bytes = Vec::new();
                put_chunk(&mut bytes, number, Some(&[byte]));
                Change::Patch {
                    chunks: ChunkPatch::new(false, bytes.leak()).unwrap(),
                    size,
                    expires_ms,
                }
            }
        };
        let command = Command {
            session: 0,
            request: request + at as u64,
            outcome: Outcome::Value(b"result"),
        };
        sections.push(Section::Mutation(Mutation {
            key: vec![key].leak(),
            base: if at == 0 { base } else { CHAINED_BASE },
            load: Amount::ZERO,
            change,
            commands: command.into(),
        }));
        sections.push(Section::Hook {
            argument: vec![at as u8].leak(),
        });
    }
    let session = SessionMark {
        node: 1,
        incarnation: 1,
        acknowledged: 0,
    };
    Entry {
        leader: 1,
        now_ms: 1,
        sessions: vec![session],
        sections,
    }
    .encode()
    .unwrap()
}

fn without_hooks(entry: &[u8]) -> Vec<u8> {
    let mut entry = Entry::decode(entry).unwrap();
    entry
        .sections
        .retain(|it| matches!(it, Section::Mutation(_)));
    entry.encode().unwrap()
}

fn section(section: Section<'_>) -> Vec<u8> {
    Entry {
        leader: 1,
        now_ms: 1,
        sessions: Vec::new(),
        sections: vec![section],
    }
    .encode()
    .unwrap()
}

fn apply_action(value: &mut BTreeMap<u64, u8>, action: &Action) {
    match *action {
        Action::Keep => {}
        Action::Delete => value.clear(),
        Action::Set(byte) => *value = BTreeMap::from([(0, byte)]),
        Action::Chunk(number, byte) => drop(value.insert(number, byte)),
    }
}

fn bytes(value: &BTreeMap<u64, u8>) -> Option<Vec<u8>> {
    (!value.is_empty()).then(|| value.values().copied().collect())
}

fn version(shard: &Shard, key: u8) -> u64 {
    shard.find(&[key]).map_or(0, |record| record.version)
}

proptest! {
    #[test]
    fn events_keep_their_images_until_delivered(
        mutations in vec((0..3_u8, vec(action(), 1..5), proptest::option::weighted(0.3, 0..12_u64)), 1..12),
        has_hook in vec(proptest::bool::weighted(0.7), 12),
        are_restored in vec(any::<bool>(), 12),
    ) {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        let mut values = [(); 3].map(|()| BTreeMap::new());
        let mut expected: Vec<DecodedEvent> = Vec::new();
        let mut request = 0;
        for (at, (key, actions, delivered)) in mutations.iter().enumerate() {
            let index = at as u64 * 2 + 1;
            let entry = entry(version(&shard, *key), *key, actions, request);
            let entry = if has_hook[at] { entry } else { without_hooks(&entry) };
            request += actions.len() as u64;
            let applied = shard.apply(index, &entry).unwrap();
            prop_assert!(applied.effects.iter().all(|effect| *effect == Effect::Accepted));
            for (argument, action) in actions.iter().enumerate() {
                let value = &mut values[usize::from(*key)];
                let before = bytes(value);
                apply_action(value, action);
                let result = Some(b"result".to_vec());
                if has_hook[at] {
                    expected.push((index, *key, argument as u8, result, before, bytes(value)));
                }
            }
            if let Some(delivered) = delivered {
                let progress = section(Section::HookDelivered { index: *delivered });
                shard.apply(index + 1, &progress).unwrap();
                expected.retain(|(index, ..)| index > delivered);
            }
            prop_assert_eq!(&pending_events(&shard, 0), &expected);
            let restored = restore(&snapshot(&shard)).unwrap();
            prop_assert!(snapshot(&restored) == snapshot(&shard));
            if are_restored[at] {
                shard = restored;
            }
        }
        let later = expected.iter().filter(|(index, ..)| *index > 3).cloned();
        prop_assert_eq!(pending_events(&shard, 3), later.collect::<Vec<_>>());
    }

    #[test]
    fn images_do_not_depend_on_earlier_reads(
        actions in vec(prop_oneof![1 => action(), 9 => (0..40_u64, any::<u8>()).prop_map(|(n, b)| Action::Chunk(n, b))], 100),
        reads in vec((0..100_usize, proptest::bool::weighted(0.05)), 40),
    ) {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        let (mut value, mut values) = (BTreeMap::new(), vec![None]);
        for (index, action) in (1..).zip(actions) {
            apply_action(&mut value, &action);
            values.push(bytes(&value));
            shard.apply(index, &entry(version(&shard, 0), 0, &[action], index)).unwrap();
        }
        let mut done = 0;
        for (index, (at, is_delivered)) in (101..).zip(reads) {
            let at = at.max(done);
            let query = HookEventQuery { after: 0, from: at - done, bytes: 1, has_views: false };
            let mut read = Vec::new();
            decode_events(&shard.pending_hook_events(query).commands, &mut read);
            prop_assert_eq!((&read[0].4, &read[0].5), (&values[at], &values[at + 1]));
            if is_delivered {
                done = done.midpoint(at);
                let progress = section(Section::HookDelivered { index: done as u64 });
                shard.apply(index, &progress).unwrap();
            }
        }
    }
}

#[test]
fn gap_images_do_not_affect_the_state_checksum() {
    let after = |value| {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        shard.apply(1, &entry(0, 5, &[Action::Set(1)], 1)).unwrap();
        let between = without_hooks(&entry(1, 5, &[Action::Set(value)], 2));
        shard.apply(2, &between).unwrap();
        shard.apply(3, &entry(2, 5, &[Action::Set(3)], 3)).unwrap();
        (
            pending_events(&shard, 0),
            Snapshot::of(&shard).state_checksum().unwrap(),
        )
    };
    // 0.2.0 (format 5) computed the first state in both cases.
    let (same, other) = (after(1), after(2));
    assert_ne!(same.0, other.0);
    assert_eq!(same.1, other.1);
}

/// The effects of refused mutations, each followed by its hook section.
fn refused(answers: [Answer; 3]) -> Vec<Effect> {
    let mutations = answers.map(|answer| Effect::Refused(vec![answer]));
    mutations
        .into_iter()
        .flat_map(|mutation| [mutation, Effect::Accepted])
        .collect()
}

#[test]
fn a_chained_mutation_is_accepted_only_with_its_predecessor() {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let actions = [Action::Set(1), Action::Delete, Action::Set(2)];
    let applied = shard.apply(1, &entry(9, 5, &actions, 0)).unwrap();
    assert_eq!(applied.effects, refused([(); 3].map(|()| Answer::RunAgain)));
    assert_eq!((shard.changes(), pending_events(&shard, 0).len()), (0, 0));
    shard.apply(2, &entry(0, 5, &actions, 0)).unwrap();
    assert_eq!((shard.changes(), pending_events(&shard, 0).len()), (3, 3));
    // Without its predecessor, it could be applied to any version of the key.
    let whole = entry(0, 5, &actions, 9);
    let mut cut = Entry::decode(&whole).map(|it| it.sections).unwrap();
    cut.drain(..2);
    let alone = Entry {
        leader: 1,
        now_ms: 1,
        sessions: vec![SessionMark {
            node: 1,
            incarnation: 1,
            acknowledged: 0,
        }],
        sections: cut,
    };
    assert!(alone.encode().is_err());
}

#[test]
fn a_chain_of_mutations_is_atomic() {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    // Leaves request 1 awaiting retry.
    shard.apply(1, &entry(9, 5, &[Action::Set(1)], 1)).unwrap();
    let actions = [Action::Set(1), Action::Set(2), Action::Set(3)];
    let encoded = entry(0, 5, &actions, 0);
    let mut overtaking = Entry::decode(&encoded).unwrap();
    for (section, request) in overtaking.sections.iter_mut().step_by(2).zip([0, 2, 3]) {
        if let Section::Mutation(mutation) = section {
            mutation.commands[0].request = request;
        }
    }
    let applied = shard.apply(2, &overtaking.encode().unwrap()).unwrap();
    let answers = [Answer::RunAgain, Answer::NotYet, Answer::RunAgain];
    assert_eq!(applied.effects, refused(answers));
    assert_eq!((shard.changes(), pending_events(&shard, 0).len()), (0, 0));
    let applied = shard.apply(3, &encoded).unwrap();
    assert!(
        applied
            .effects
            .iter()
            .all(|effect| *effect == Effect::Accepted)
    );
}

#[test]
fn pending_events_move_with_their_keys() {
    let mut sender = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let mut receiver = Shard::new(KEYSPACE, None);
    for key in 0..4 {
        for (at, action) in (0..).zip([Action::Set(key), Action::Chunk(2, 1), Action::Chunk(3, 1)])
        {
            let index = u64::from(key) * 3 + at + 1;
            let entry = entry(version(&sender, key), key, &[action], index);
            let entry = if at == 1 {
                without_hooks(&entry)
            } else {
                entry
            };
            sender.apply(index, &entry).unwrap();
        }
    }
    let before = pending_events(&sender, 0);
    let transfer = |peer| Transfer {
        number: 1,
        range: HashRange::FULL,
        peer,
    };
    let step = |shard: &mut Shard, index, step| {
        let effects = shard
            .apply(index, &section(Section::Step(step)))
            .unwrap()
            .effects;
        match effects.into_iter().next() {
            Some(Effect::Replied(reply)) => reply,
            other => panic!("{other:?}"),
        }
    };
    step(&mut receiver, 1, Step::Expect(transfer(1)));
    step(&mut sender, 20, Step::Begin(transfer(2)));
    let keys = sender.copy(1, 0, 0, usize::MAX).unwrap().unwrap().keys;
    step(
        &mut receiver,
        2,
        Step::Install {
            transfer: 1,
            keys: &keys,
        },
    );
    let Reply::HandedOff(certificate) = step(&mut sender, 21, Step::HandOff { transfer: 1 }) else {
        panic!("it was not handed off");
    };
    assert_eq!(pending_events(&sender, 0), []);
    assert_eq!(
        step(
            &mut receiver,
            3,
            Step::Open {
                transfer: 1,
                certificate
            }
        ),
        Reply::Done
    );
    let moved = before
        .into_iter()
        .map(|(_, key, argument, result, before, after)| (3, key, argument, result, before, after));
    assert_eq!(pending_events(&receiver, 0), moved.collect::<Vec<_>>());
}
