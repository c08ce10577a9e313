//! Tests native shards: descriptors, memory budgets, rebuilds, feeds and incremental snapshots.

use std::sync::Arc;

use raft_kv_routing::HashRange;
use raft_kv_state::{
    Amount, Change, Command, Entry, Mutation, Outcome, Section, SessionMark, Shard, Snapshot, Step,
    Transfer,
};

use super::descriptor::MARK;
use super::loans::Loans;
use super::{Feed, FeedQuery, Memory, NativeShard};

fn memory() -> Arc<Memory> {
    Arc::new(Memory::new(u64::MAX))
}

fn descriptor(start: u32, end: u32) -> Vec<u8> {
    let mut bytes = vec![MARK];
    bytes.extend(start.to_le_bytes());
    bytes.extend(end.to_le_bytes());
    bytes.extend([2, 0, b'k', b'v']);
    bytes.extend(b"the host's own");
    bytes
}

fn shard() -> NativeShard {
    opened(true)
}

fn opened(is_new: bool) -> NativeShard {
    NativeShard::of(&descriptor(0, 1 << 27), is_new, &memory()).unwrap()
}

fn encoded(index: u64, sessions: Vec<SessionMark>, section: Section<'_>) -> Vec<u8> {
    let entry = Entry {
        leader: 7,
        now_ms: index,
        sessions,
        sections: vec![section],
    };
    entry.encode().unwrap()
}

/// An entry that sets a key unique to `index`.
pub(super) fn entry(index: u64) -> Vec<u8> {
    let key = index.to_le_bytes();
    let command = Command {
        session: 0,
        request: index,
        outcome: Outcome::Value(&key),
    };
    let change = Change::Set {
        value: &key,
        size: Amount::ZERO,
        expires_ms: 0,
    };
    let line = Mutation {
        key: &key,
        base: 0,
        load: Amount::ZERO,
        change,
        commands: command.into(),
    };
    let session = SessionMark {
        node: 7,
        incarnation: 1,
        acknowledged: 1,
    };
    encoded(index, vec![session], Section::Mutation(line))
}

fn apply(shard: &NativeShard, indices: impl IntoIterator<Item = u64>) {
    for index in indices {
        shard.apply(index, &entry(index)).unwrap();
    }
}

fn pieces(mut state: Snapshot) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| state.next_piece().unwrap()).collect()
}

fn state(shard: &NativeShard) -> Vec<Vec<u8>> {
    pieces(shard.snapshot().1)
}

/// Rebuilds a member from the leader's state and replays later entries.
fn rebuild(member: &NativeShard, leader: &NativeShard) -> bool {
    let (index, state) = (leader.applied(), leader.state.lock().shard.clone());
    let replay = |state: &mut Shard, last| {
        for at in index + 1..=last {
            state.apply(at, &entry(at)).unwrap();
        }
        Ok(())
    };
    member.rebuild(index, state, replay).unwrap()
}

#[test]
fn open_shards_reduce_the_key_budget() {
    let memory = Arc::new(Memory::new(512 << 20));
    memory.changed(0, 200 << 20);
    let open = |_| NativeShard::of(&descriptor(0, 1 << 27), true, &memory).unwrap();
    let shards: Vec<_> = (0..1_000).map(open).collect();
    shards.iter().for_each(|shard| apply(shard, [1]));
    assert!(memory.is_low());
    drop(shards);
    assert!(!memory.is_low());
}

#[test]
fn overhead_leaves_a_minimum_key_budget_and_causes_no_stall() {
    for (limit_mib, left_mib) in [(16, 8), (512, 64), (4_096, 512)] {
        let memory = Memory::new(limit_mib << 20);
        memory.overhead_changed(0, limit_mib << 21);
        memory.changed(0, left_mib << 20);
        assert!(!memory.is_low());
        memory.changed(0, 1);
        assert!(memory.is_low() && !memory.is_full());
    }
}

#[test]
fn feed_shares_shrink_under_memory_pressure() {
    for (shards, usual_kib, scarce_kib) in [(64, 512, 512), (512, 256, 64), (4_096, 256, 32)] {
        let memory = Memory::new(512 << 20);
        (0..shards).for_each(|_| memory.opened());
        memory.overhead_changed(0, 192 << 20);
        assert_eq!(memory.feed_share(), usual_kib << 10);
        memory.overhead_changed(0, 1);
        assert_eq!(memory.feed_share(), scarce_kib << 10);
        memory.overhead_changed(1, 0);
        assert_eq!(memory.feed_share(), usual_kib << 10);
    }
}

#[test]
fn descriptor_identifies_native_shards() {
    let range = |descriptor: &[u8]| {
        NativeShard::of(descriptor, true, &memory()).map(|it| it.state.lock().shard.range())
    };
    assert_eq!(range(&descriptor(8, 16)), Some(HashRange::new(8, 16).ok()));
    assert_eq!(range(&descriptor(0, 0)), Some(None));
    assert_eq!(range(b"\x50 of the host"), None);
    assert_eq!(range(&[]), None);
    let cut = &descriptor(8, 16)[..12];
    assert_eq!(range(cut), None);
}

#[test]
fn rebuild_applies_later_entries_exactly_once() {
    // The leader's state is of this index; the member is there, behind it or ahead of it.
    for taken in [5, 6, 8, 12] {
        let (leader, member) = (shard(), shard());
        apply(&leader, 1..=taken);
        apply(&member, [1, 2, 4, 5]);
        assert_eq!(member.begin_rebuild(), 5);
        apply(&member, 6..=8);
        assert!(rebuild(&member, &leader));
        apply(&leader, taken + 1..=20);
        apply(&member, 9..=20);
        assert!(state(&member) == state(&leader), "{taken}");
    }
}

#[test]
fn stale_or_unrequested_rebuild_is_ignored() {
    let (leader, member) = (shard(), shard());
    apply(&leader, 1..=4);
    apply(&member, [1, 2, 4, 5]);
    let before = state(&member);
    member.begin_rebuild();
    assert!(!rebuild(&member, &leader));
    apply(&leader, [5]);
    member.end_rebuild();
    assert!(!rebuild(&member, &leader));
    assert!(state(&member) == before);
}

#[test]
fn lost_state_is_unreadable_until_rebuilt() {
    let (leader, member) = (shard(), opened(false));
    assert!(!member.is_loaded());
    member.lose(5);
    assert_eq!(member.begin_rebuild(), 5);
    apply(&leader, 1..=7);
    apply(&member, 6..=9);
    assert!(!member.is_loaded() && member.snapshot_at(9, None).is_none());
    assert!(rebuild(&member, &leader));
    apply(&leader, 8..=9);
    assert!(member.is_loaded() && state(&member) == state(&leader));
    // The damaged snapshot must be replaced.
    assert!(member.wants_snapshot());
    assert!(member.snapshot_at(9, None).is_some() && !member.wants_snapshot());
}

#[test]
fn state_ahead_of_the_log_is_not_snapshotted() {
    let (leader, member) = (shard(), shard());
    apply(&leader, 1..=12);
    apply(&member, 1..=8);
    member.begin_rebuild();
    assert!(rebuild(&member, &leader));
    assert!(member.snapshot_at(8, None).is_none());
    apply(&member, 9..=12);
    let (_, written) = member.snapshot_at(12, None).unwrap();
    assert!(pieces(written) == state(&leader));
}

fn next_entry(after: u64) -> FeedQuery {
    FeedQuery {
        after: Some(after),
        known: None,
        bytes: 1,
        unwanted: [].into(),
    }
}

#[test]
fn feeds_with_readers_borrow_memory_until_it_is_recalled() {
    let loans = Arc::new(Loans::new(10_000));
    let range = Some(HashRange::FULL);
    let [first, second, unread] = [(); 3].map(|()| Feed::new(range).borrowing(loans.clone()));
    let has_all = |feed: &Feed| feed.read(&next_entry(0))[0] == 0;
    let fill = |feed: &Feed, entries: u64| {
        let mut shard = Shard::new("kv", range);
        for index in 1..=entries {
            feed.apply(&mut shard, index, &entry(index), 0).unwrap();
        }
    };
    assert!(has_all(&first) && has_all(&second));
    fill(&first, 5);
    fill(&unread, 20);
    assert!(has_all(&first) && !has_all(&unread));
    fill(&second, 20);
    assert!(has_all(&second) && !has_all(&first));
}

#[test]
fn feed_reports_a_handoff_only_after_earlier_changes() {
    let shard = shard();
    apply(&shard, 1..=5);
    let transfer = Transfer {
        number: 1,
        range: HashRange::FULL,
        peer: 9,
    };
    let steps = [Step::Begin(transfer), Step::HandOff { transfer: 1 }];
    for (index, step) in (6..).zip(steps) {
        let entry = encoded(index, Vec::new(), Section::Step(step));
        shard.apply(index, &entry).unwrap();
    }
    let mut after = 0;
    while after < 7 {
        let read = shard.changes(&next_entry(after));
        let next = f64::from_le_bytes(read[1..9].try_into().unwrap()) as u64;
        let owns_any = read[9..13] != read[13..17];
        assert!(next > after && owns_any == (next < 7), "{after} to {next}");
        after = next;
    }
}

#[test]
fn incremental_snapshot_requires_the_current_base() {
    let shard = shard();
    apply(&shard, 1..=3);
    let is_layer_above = |number| {
        shard
            .snapshot_at(3, Some(number))
            .unwrap()
            .1
            .is_incremental()
    };
    assert!(!is_layer_above(0));
    shard.saved(1);
    assert!(is_layer_above(1));
    // That snapshot was not stored, and its set of changed keys is lost.
    assert!(!is_layer_above(1));
    shard.saved(3);
    // Another has come from the leader.
    assert!(!is_layer_above(4));
}

#[test]
fn rebuild_invalidates_a_snapshot_started_earlier() {
    let (leader, member) = (shard(), shard());
    apply(&leader, 1..=3);
    apply(&member, [1, 3]);
    member.snapshot_at(3, None).unwrap();
    let begun = member.state.lock().shard.clone();
    member.begin_rebuild();
    assert!(rebuild(&member, &leader));
    member.saved(1);
    assert!(!member.replace(1, begun, |_, _| Ok(())).unwrap());
    assert_eq!(state(&member), state(&leader));
    assert!(!member.snapshot_at(3, Some(1)).unwrap().1.is_incremental());
}
