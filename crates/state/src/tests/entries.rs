//! The entry format: round trips, a stable layout and rejection of invalid input.

use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::entry::KEY_BYTES_MAX;
use crate::limits::{NUMBER_MAX, SESSIONS_MAX};
use crate::{
    Amount, Call, Certificate, Change, ChunkPatch, Command, Commands, Entry, EntryError, Mutation,
    Origin, Outcome, RetainedRequest, Section, SessionMark, Shard, Step, Tally, Transfer,
    put_chunk,
};

use super::application::KEYSPACE;

/// Random bytes, leaked to give them a static lifetime.
fn bytes(lengths: std::ops::Range<usize>) -> impl Strategy<Value = &'static [u8]> {
    vec(any::<u8>(), lengths).prop_map(|bytes| &*bytes.leak())
}

fn amount() -> impl Strategy<Value = Amount> {
    prop_oneof![(0..200_u8).prop_map(f64::from), 0.0..f64::MAX]
        .prop_map(|value| Amount::new(value).unwrap())
}

fn mark() -> impl Strategy<Value = SessionMark> {
    (any::<u64>(), any::<u32>(), any::<u64>()).prop_map(|(node, incarnation, acknowledged)| {
        SessionMark {
            node,
            incarnation,
            acknowledged,
        }
    })
}

fn outcome() -> impl Strategy<Value = Outcome<&'static [u8]>> {
    prop_oneof![
        bytes(0..20).prop_map(Outcome::Value),
        bytes(0..20).prop_map(Outcome::Failed),
        bytes(0..20).prop_map(Outcome::Rejected),
    ]
}

fn command(sessions: u32) -> impl Strategy<Value = Command<'static>> {
    (0..sessions, 0..=NUMBER_MAX, outcome()).prop_map(|(session, request, outcome)| Command {
        session,
        request,
        outcome,
    })
}

fn chunks() -> impl Strategy<Value = ChunkPatch<'static>> {
    let content = proptest::option::of(vec(any::<u8>(), 0..4));
    let changes = proptest::collection::btree_map(0..=NUMBER_MAX, content, 0..4);
    (any::<bool>(), changes).prop_map(|(replaces_all, changes)| {
        let mut bytes = Vec::new();
        for (number, content) in changes {
            put_chunk(&mut bytes, number, content.as_deref());
        }
        ChunkPatch::new(replaces_all, bytes.leak()).unwrap()
    })
}

fn mutation(sessions: u32) -> impl Strategy<Value = Section<'static>> {
    let set =
        (bytes(0..40), amount(), any::<u64>()).prop_map(|(value, size, expires_ms)| Change::Set {
            value,
            size,
            expires_ms,
        });
    let patch =
        (chunks(), amount(), any::<u64>()).prop_map(|(chunks, size, expires_ms)| Change::Patch {
            chunks,
            size,
            expires_ms,
        });
    let change = prop_oneof![
        set,
        patch,
        Just(Change::Keep),
        Just(Change::Delete),
        Just(Change::Expire)
    ];
    let commands = vec(command(sessions), 0..5);
    (bytes(1..20), any::<u64>(), amount(), change, commands).prop_map(
        |(key, base, load, change, mut commands)| {
            if change == Change::Expire {
                commands.clear();
            }
            let base = if commands.is_empty() {
                base.max(1)
            } else {
                base
            };
            Section::Mutation(Mutation {
                key,
                base,
                load,
                change,
                commands: commands.into_iter().collect(),
            })
        },
    )
}

fn call(sessions: u32) -> impl Strategy<Value = Section<'static>> {
    let call = (0..sessions, 0..=NUMBER_MAX, bytes(1..20), bytes(0..20));
    call.prop_map(|(session, request, key, argument)| {
        Section::Call(Call {
            session,
            request,
            key,
            argument,
        })
    })
}

fn certificate() -> impl Strategy<Value = Arc<Certificate>> {
    let tally =
        (any::<u64>(), any::<u128>(), any::<u64>()).prop_map(|(keys, units, checksum)| Tally {
            keys,
            units,
            checksum,
        });
    let request =
        (any::<u64>(), any::<u32>(), 0..=NUMBER_MAX).prop_map(|(node, incarnation, request)| {
            Origin {
                node,
                incarnation,
                request,
            }
        });
    let outcome = proptest::option::of(outcome().prop_map(|outcome| outcome.map(Arc::from)));
    let retained =
        (request, any::<u32>(), outcome).prop_map(|(origin, hash, outcome)| RetainedRequest {
            origin,
            hash,
            outcome,
        });
    let sessions = vec((mark(), any::<u64>()), 0..3);
    (
        tally,
        0..=NUMBER_MAX,
        any::<u64>(),
        sessions,
        vec(retained, 0..3),
    )
        .prop_map(|(tally, changes, index, sessions, results)| {
            Arc::new(Certificate {
                hooks: vec![1, 2],
                fence: None,
                ids: Vec::new(),
                tally,
                changes,
                index,
                sessions,
                results,
            })
        })
}

fn step() -> impl Strategy<Value = Section<'static>> {
    // Few distinct numbers, so that steps often match a transfer in progress.
    let number = || 1..4_u64;
    let range = prop_oneof![
        Just(HashRange::FULL),
        (0..9_u32, 10..HASH_SPACE).prop_map(|(start, end)| { HashRange::new(start, end).unwrap() })
    ];
    let transfer = (number(), range, any::<u32>()).prop_map(|(number, range, peer)| Transfer {
        number,
        range,
        peer,
    });
    let step = prop_oneof![
        transfer.clone().prop_map(Step::Expect),
        transfer.clone().prop_map(Step::Begin),
        transfer.prop_map(Step::BeginLarge),
        (number(), bytes(0..20)).prop_map(|(transfer, keys)| Step::Install { transfer, keys }),
        number().prop_map(|transfer| Step::HandOff { transfer }),
        (number(), certificate()).prop_map(|(transfer, certificate)| Step::Open {
            transfer,
            certificate
        }),
        (number(), certificate()).prop_map(|(transfer, certificate)| Step::Adopt {
            transfer,
            certificate
        }),
        number().prop_map(|transfer| Step::Finish { transfer }),
        number().prop_map(|transfer| Step::Abort { transfer }),
    ];
    step.prop_map(Section::Step)
}

fn entry() -> impl Strategy<Value = Entry<'static>> {
    vec(mark(), 1..4).prop_flat_map(|mut sessions| {
        sessions.sort_by_key(|mark| (mark.node, mark.incarnation));
        let count = sessions.len() as u32;
        let sections = vec(
            prop_oneof![2 => mutation(count), 1 => call(count), 2 => step()],
            0..5,
        );
        (any::<u64>(), any::<u64>(), Just(sessions), sections).prop_map(
            |(leader, now_ms, sessions, sections)| Entry {
                leader,
                now_ms,
                sessions,
                sections,
            },
        )
    })
}

fn empty() -> Entry<'static> {
    Entry {
        leader: 1,
        now_ms: 2,
        sessions: Vec::new(),
        sections: Vec::new(),
    }
}

fn with(mutation: Mutation<'static>) -> Entry<'static> {
    Entry {
        sections: vec![Section::Mutation(mutation)],
        ..empty()
    }
}

fn keep(key: &'static [u8]) -> Mutation<'static> {
    Mutation {
        key,
        base: 0,
        load: Amount::ZERO,
        change: Change::Keep,
        commands: Commands::default(),
    }
}

fn malformed(entry: &Entry<'_>) -> String {
    entry.encode().unwrap_err().to_string()
}

proptest! {
    #[test]
    fn encoding_round_trips(entry in entry()) {
        let bytes = entry.encode().unwrap();
        prop_assert_eq!(Entry::decode(&bytes), Ok(entry));
    }

    #[test]
    fn every_valid_entry_can_be_applied(entries in vec(entry(), 1..5)) {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        for entry in &entries {
            let effects = shard.apply(1, &entry.encode().unwrap()).unwrap().effects;
            prop_assert_eq!(effects.len(), entry.sections.len());
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(mut bytes: Vec<u8>) {
        let _ = Entry::decode(&bytes);
        bytes.insert(0, 2);
        let _ = Entry::decode(&bytes);
    }

    #[test]
    fn damaged_entries_are_rejected_or_canonical(
        entry in entry(), cut: prop::sample::Index, damage in vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)
    ) {
        let mut bytes = entry.encode().unwrap();
        for (at, byte) in damage {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        for bytes in [&bytes[..], &bytes[..cut.index(bytes.len())]] {
            prop_assert_eq!(Entry::verify(bytes), Entry::decode(bytes).map(drop));
            if let Ok(read) = Entry::decode(bytes) {
                let again = read.encode().unwrap();
                // Sections that were skipped are not written again.
                prop_assert!(again == bytes || again.len() < bytes.len());
            }
        }
    }
}

#[test]
fn an_unknown_section_stops_the_replica_unless_it_may_be_skipped() {
    let mut bytes = empty().encode().unwrap();
    let end = bytes.len();
    bytes.extend([40, 3, 1, 2, 3]);
    assert_eq!(Entry::decode(&bytes), Ok(empty()));
    // Kinds 11 and 13 are reserved.
    for kind in [11, 13, 127] {
        bytes[end] = kind;
        let error = Entry::decode(&bytes).unwrap_err();
        assert_eq!(error, EntryError::Unknown { kind: kind.into() });
        assert!(
            error.to_string().contains("a later release of raft-kv"),
            "{error}"
        );
    }
}

#[test]
fn other_formats_and_empty_input_are_rejected() {
    assert_eq!(
        Entry::decode(&[1, 0, 0, 0]),
        Err(EntryError::Format { found: 1 })
    );
    assert!(matches!(Entry::decode(&[]), Err(EntryError::Malformed(_))));
}

#[test]
fn the_byte_layout_is_stable() {
    let command = Command {
        session: 0,
        request: 300,
        outcome: Outcome::Value(b"r"),
    };
    let change = Change::Set {
        value: b"value",
        size: Amount::new(5.0).unwrap(),
        expires_ms: 0,
    };
    let mutation = Mutation {
        change,
        commands: command.into(),
        base: 7,
        ..keep(b"key")
    };
    let sessions = vec![SessionMark {
        node: 9,
        incarnation: 1,
        acknowledged: 299,
    }];
    let bytes = Entry {
        sessions,
        ..with(mutation)
    }
    .encode()
    .unwrap();
    let head = [2, 1, 2, 1, 9, 1, 0xab, 2, 3, 21];
    let key = [3, b'k', b'e', b'y', 7, 0];
    let value = [0xc0, 0x28, 0, 5, b'v', b'a', b'l', b'u', b'e'];
    let command = [0, 0xac, 2, 0, 1, b'r'];
    assert_eq!(bytes, [&head[..], &key, &value, &command].concat());
}

#[test]
fn encode_rejects_invalid_entries() {
    let long = vec![0; KEY_BYTES_MAX + 1].leak();
    assert!(with(keep(&long[1..])).encode().is_ok());
    assert!(malformed(&with(keep(long))).ends_with("a key is too long"));
    assert!(malformed(&with(keep(b""))).ends_with("a key is empty"));
    let outcome = Outcome::Failed(&b"Error"[..]);
    let commands = vec![Command {
        session: 0,
        request: 1,
        outcome,
    }];
    let mutation = Mutation {
        commands: commands.into_iter().collect(),
        ..keep(b"k")
    };
    assert!(
        malformed(&with(mutation.clone())).ends_with("a command's session index is out of range")
    );
    let sessions = vec![SessionMark {
        node: 1,
        incarnation: 1,
        acknowledged: 1,
    }];
    let commands = vec![Command {
        request: NUMBER_MAX + 1,
        ..mutation.commands[0]
    }];
    let high = Entry {
        sessions: sessions.clone(),
        ..with(Mutation {
            commands: commands.into_iter().collect(),
            ..mutation.clone()
        })
    };
    assert!(malformed(&high).ends_with("a request number is too high"));
    let expiring = with(Mutation {
        change: Change::Expire,
        ..mutation
    });
    let expiring = Entry {
        sessions: sessions.clone(),
        ..expiring
    };
    assert!(malformed(&expiring).ends_with("an expiry mutation has commands"));
    let numbered = |node| SessionMark {
        node,
        ..sessions[0]
    };
    let sessions = (0..=SESSIONS_MAX as u64).map(numbered).collect();
    let too_many = Entry {
        sessions,
        ..empty()
    };
    assert!(malformed(&too_many).ends_with("it lists too many sessions"));
    let twice = Entry {
        sessions: vec![numbered(1); 2],
        ..empty()
    };
    assert!(malformed(&twice).ends_with("its sessions are not in ascending order"));
}

#[test]
fn a_repeated_bulk_insert_does_not_resurrect_deleted_keys() {
    let set = |key, base, commands: Commands<'static>| {
        Section::Mutation(Mutation {
            base,
            change: Change::Set {
                value: b"v",
                size: Amount::ZERO,
                expires_ms: 0,
            },
            commands,
            ..keep(key)
        })
    };
    let command = Command {
        session: 0,
        request: 1,
        outcome: Outcome::Value(&b"both"[..]),
    };
    let session = SessionMark {
        node: 1,
        incarnation: 1,
        acknowledged: 1,
    };
    let both = Entry {
        sessions: vec![session],
        sections: vec![
            set(b"a", 0, command.into()),
            set(b"b", 0, Commands::default()),
        ],
        ..empty()
    };
    let deleted = with(Mutation {
        base: 2,
        change: Change::Delete,
        ..keep(b"b")
    });
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let mut apply = |entry: &Entry<'_>| {
        shard.apply(1, &entry.encode().unwrap()).unwrap();
        shard.tally().keys
    };
    assert_eq!(apply(&both), 2);
    assert_eq!(apply(&deleted), 1);
    assert_eq!(apply(&both), 1, "the deleted key stays deleted");
    let alone = Entry {
        sections: vec![set(b"c", 0, Commands::default())],
        ..empty()
    };
    assert_eq!(apply(&alone), 1);
}
