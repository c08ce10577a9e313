//! Shards with evicted keys, compared with shards that are fully in memory.

use std::io;
use std::sync::Arc;

pub(super) use memory_file::MemoryFile;
use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::ExpiryLimits;
use crate::table::{Record, Value, add_to_runs};
use crate::{
    Amount, Entry, EntryError, IndexBuilder, ReadMode, Shard, SmallBytes, Snapshot, SnapshotError,
    SnapshotLoader, TrackedRecord,
};

use super::application::KEYSPACE;
use super::snapshots::snapshot;

mod memory_file {
    use super::*;
    use crate::SnapshotFile;

    /// An in-memory snapshot file that acts like an uncached disk: non-blocking reads fail.
    #[derive(Clone, Debug)]
    pub(crate) struct MemoryFile(pub(crate) Arc<Vec<Vec<u8>>>);

    impl SnapshotFile for MemoryFile {
        fn read(&self, piece: u64, from: usize, into: &mut [u8], mode: ReadMode) -> io::Result<()> {
            if mode == ReadMode::NonBlocking {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let piece = self.0.get(piece as usize);
            let part = piece.and_then(|piece| piece.get(from..from + into.len()));
            into.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
            Ok(())
        }
    }
}

/// Loads a snapshot, leaving its keys in `file`.
fn load_evicted(pieces: &[Vec<u8>], file: MemoryFile) -> Shard {
    let mut loader = SnapshotLoader::new(KEYSPACE).backed_by(Box::new(file));
    for piece in pieces {
        loader.read(piece).unwrap();
    }
    loader.finish().unwrap()
}

/// Copies a shard with all keys evicted, by loading the index of its snapshot.
pub(super) fn evicted_copy(shard: &Shard) -> Shard {
    let mut writer = Snapshot::of(shard).indexed();
    let pieces = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
    let index = writer.index().unwrap();
    load_evicted(&[index], MemoryFile(Arc::new(pieces)))
}

pub(super) fn set(shard: &mut Shard, key: u16, length: usize) {
    set_expiring(shard, key, length, length as u64 % 7 * 10_000);
}

pub(super) fn set_expiring(shard: &mut Shard, key: u16, length: usize, expires_ms: u64) {
    let key = key.to_le_bytes();
    shard.changes += 1;
    shard.set(&mut Record {
        hash: shard.hasher.hash(&key),
        key: SmallBytes::from(&key[..]),
        version: shard.changes,
        value: Value::from(vec![length as u8; length].as_slice()),
        size: Amount::new(length as f64).unwrap(),
        expires_ms,
    });
}

pub(super) fn delete(shard: &mut Shard, key: u16) {
    let key = key.to_le_bytes();
    shard.delete(shard.hasher.hash(&key), &key);
}

pub(super) fn filled(keys: u16) -> Shard {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    (0..keys).for_each(|key| set(&mut shard, key, 100));
    shard
}

#[test]
fn a_key_with_most_of_the_weight_is_found_in_memory_and_on_disk() {
    let mut shard = filled(2_000);
    assert!(shard.dominant_weight() < 1_000);
    set(&mut shard, 7, 1_000_000);
    for weight in [&shard, &evicted_copy(&shard)].map(Shard::dominant_weight) {
        assert!((1_000_000..1_001_000).contains(&weight), "{weight}");
    }
}

#[test]
fn the_index_uses_a_few_bytes_per_key_and_reports_them() {
    let mut in_memory = filled(0);
    (0..10_000).for_each(|key| set_expiring(&mut in_memory, key, 100, 0));
    assert_eq!(in_memory.index_bytes(), 0);
    let bytes = evicted_copy(&in_memory).index_bytes();
    assert!((30_000..80_000).contains(&bytes), "{bytes}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(20))]

    #[test]
    fn evicted_keys_behave_like_keys_in_memory(
        keys in 1..2_000_u16,
        steps in vec((any::<u16>(), prop::option::weighted(0.6, 0..300_usize)), 0..300),
        bounds: (u32, u32),
    ) {
        let [start, end] = [bounds.0 % HASH_SPACE, bounds.1 % HASH_SPACE];
        let range = HashRange::new(start.min(end), start.max(end) + 1).unwrap();
        let mut in_memory = filled(keys);
        let mut shard = in_memory.clone();
        for (at, (key, length)) in steps.into_iter().enumerate() {
            if at % 40 == 10 {
                let pieces = snapshot(&shard);
                shard = match at % 80 {
                    10 => load_evicted(&pieces, MemoryFile(Arc::new(pieces.clone()))),
                    _ => evicted_copy(&shard),
                };
                prop_assert_eq!(shard.bytes(), 0);
            }
            let key = key % keys;
            let expected_record = in_memory.seek(&key.to_le_bytes()).record().unwrap();
            prop_assert_eq!(shard.seek(&key.to_le_bytes()).record().unwrap(), expected_record);
            for shard in [&mut shard, &mut in_memory] {
                match length {
                    Some(length) => set(shard, key, length),
                    None => delete(shard, key),
                }
            }
            prop_assert_eq!(shard.tally(), in_memory.tally());
            prop_assert_eq!(
                shard.collect_due(20_000, true, ExpiryLimits::default()).unwrap(),
                in_memory.collect_due(20_000, true, ExpiryLimits::default()).unwrap()
            );
            let first = |shard: &Shard| shard.table.first_due_ms(Some(range));
            prop_assert_eq!(first(&shard), first(&in_memory));
        }
        let after = in_memory.changes / 2;
        let changed = |shard: &Shard| shard.table.changed(Some(range), after).collect::<Vec<_>>();
        prop_assert_eq!(changed(&shard), changed(&in_memory));
        prop_assert_eq!(shard.table.tally(Some(range)), in_memory.table.tally(Some(range)));
        prop_assert_eq!(
            shard.table.legacy_tally(Some(range)),
            in_memory.table.legacy_tally(Some(range))
        );
        prop_assert!(snapshot(&shard) == snapshot(&in_memory));
        let [cut, expected] = [&mut shard, &mut in_memory].map(|shard| shard.table.cut(range));
        let all = Some(HashRange::FULL);
        prop_assert_eq!(cut.scan(all).collect::<Vec<_>>(), expected.scan(all).collect::<Vec<_>>());
        prop_assert_eq!(cut.tally(all), expected.tally(all));
        prop_assert!(snapshot(&shard) == snapshot(&in_memory));
        prop_assert!(!shard.is_damaged());
    }
}

#[test]
fn only_changed_keys_use_memory() {
    let shard = filled(10_000);
    let pieces = snapshot(&shard);
    let mut evicted = load_evicted(&pieces, MemoryFile(Arc::new(pieces.clone())));
    assert_eq!((evicted.bytes(), evicted.tally()), (0, shard.tally()));
    assert!(
        evicted
            .seek(&7_u16.to_le_bytes())
            .record()
            .unwrap()
            .is_some()
    );
    assert_eq!(evicted.bytes(), 0);
    for _ in 0..3 {
        set(&mut evicted, 7, 100);
        assert_eq!(evicted.bytes(), shard.bytes() / 10_000);
    }
    // Once most keys of a leaf have changed, the whole leaf is loaded.
    (0..10_000).for_each(|key| set(&mut evicted, key, 100));
    (0..10_000).for_each(|key| set(&mut evicted, key, 100));
    assert_eq!(evicted.tally().keys, 10_000);
    assert!(evicted.bytes() <= shard.bytes());
}

#[test]
fn large_values_stay_on_disk_when_their_neighbours_are_deleted() {
    let mut in_memory = filled(0);
    (0..20).for_each(|key| set(&mut in_memory, key, 300_000));
    let mut shard = evicted_copy(&in_memory);
    for key in 0..20 {
        delete(&mut shard, key);
        delete(&mut in_memory, key);
        assert!(shard.bytes() < 10_000, "{}", shard.bytes());
        assert_eq!(shard.tally(), in_memory.tally());
        assert!(snapshot(&shard) == snapshot(&in_memory));
    }
}

#[test]
fn an_evicted_table_can_grow_and_shrink() {
    let mut in_memory = filled(500);
    let pieces = snapshot(&in_memory);
    let mut shard = load_evicted(&pieces, MemoryFile(Arc::new(pieces.clone())));
    for shard in [&mut shard, &mut in_memory] {
        (400..20_000).for_each(|key| set(shard, key, 30));
        (0..19_900).for_each(|key| delete(shard, key));
    }
    assert_eq!(shard.tally(), in_memory.tally());
    assert!(snapshot(&shard) == snapshot(&in_memory));
}

#[test]
fn a_failed_read_poisons_the_state() {
    let shard = filled(1_000);
    let mut writer = Snapshot::of(&shard).indexed();
    let mut damaged: Vec<_> = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
    damaged[1][30_000] ^= 1;
    let mut evicted = load_evicted(&[writer.index().unwrap()], MemoryFile(Arc::new(damaged)));
    let entry = Entry {
        leader: 7,
        now_ms: 5,
        sessions: Vec::new(),
        sections: Vec::new(),
    };
    let entry = entry.encode().unwrap();
    assert!(evicted.apply(1, &entry).is_ok());
    assert!(Snapshot::of(&evicted).state_checksum().is_err());
    assert!(evicted.owned(0, 0).unwrap().page(0, |_| true).is_err());
    assert!(
        evicted
            .collect_due(0, false, ExpiryLimits::default())
            .is_err()
    );
    assert!(evicted.seek(&[0, 0]).record().is_err());
    assert_eq!(
        evicted.apply(2, &entry).unwrap_err(),
        EntryError::Unreadable
    );
}

#[test]
fn the_index_is_compact_and_checksummed() {
    let shard = filled(10_000);
    let mut writer = Snapshot::of(&shard).indexed();
    let pieces: Vec<_> = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
    let index = writer.index().unwrap();
    assert!(index.len() * 5 < pieces.concat().len(), "{}", index.len());
    let read = |index: &[u8]| {
        let file = MemoryFile(Arc::new(pieces.clone()));
        let mut loader = SnapshotLoader::new(KEYSPACE).backed_by(Box::new(file));
        loader.read(index)?;
        loader.finish()
    };
    assert_eq!(read(&index).unwrap().tally(), shard.tally());
    let mut damaged = index.clone();
    damaged[index.len() / 2] ^= 1;
    assert_eq!(read(&damaged).unwrap_err(), SnapshotError::Damaged);
    // An index cannot be loaded without its file.
    assert!(SnapshotLoader::new(KEYSPACE).read(&index).is_err());
}

#[test]
fn non_blocking_lookups_do_not_wait_for_the_disk() {
    let mut shard = evicted_copy(&filled(100));
    set(&mut shard, 1, 5);
    let try_read = |key: u16| shard.seek(&key.to_le_bytes()).try_record();
    let found = [0, 1, 100].map(|key| try_read(key).map(|record| record.is_some()));
    assert_eq!(found, [None, Some(true), Some(false)]);
    assert!(!shard.is_damaged());
}

#[test]
fn large_values_are_read_individually() {
    let mut shard = filled(0);
    (0..8).for_each(|key| set(&mut shard, key, 210_000));
    let mut writer = Snapshot::of(&shard).indexed();
    let pieces: Vec<_> = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
    // The file ends within the second value.
    let file = MemoryFile(Arc::new(pieces[..4].to_vec()));
    let evicted = load_evicted(&[writer.index().unwrap()], file);
    let first = shard.records(0, 0).next().unwrap();
    assert!(evicted.records(0, 0).next().as_ref() == Some(&first));
    assert!(evicted.find(&first.key) == Some(first));
    assert!(!evicted.is_damaged());
}

fn index_of(pieces: &[Vec<u8>]) -> Option<Vec<u8>> {
    let mut builder = IndexBuilder::new(SnapshotLoader::new(KEYSPACE));
    pieces.iter().for_each(|piece| builder.read(piece));
    builder.finish()
}

#[test]
fn the_index_builder_matches_the_snapshot_writer() {
    // Values of 700 bytes have no expiry. The largest key count includes hash collisions.
    for (keys, length) in [(0, 1), (1, 1), (60_000, 1), (5_000, 700), (40, 100_000)] {
        let mut shard = filled(0);
        (0..keys).for_each(|key| set(&mut shard, key, length));
        let mut writer = Snapshot::of(&shard).indexed();
        let pieces: Vec<_> = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
        assert!(index_of(&pieces) == writer.index(), "{keys} keys");
    }
}

#[test]
fn the_index_builder_rejects_damaged_or_missing_pieces() {
    let mut pieces = snapshot(&filled(2_000));
    assert_eq!(index_of(&pieces[..2]), None);
    pieces[1][30_000] ^= 1;
    assert_eq!(index_of(&pieces), None);
}

#[test]
fn streaming_merges_runs_as_it_goes() {
    let (shard, mut runs) = (filled(20_000), Vec::new());
    shard
        .records(0, 0)
        .for_each(|record| add_to_runs(&mut runs, &record));
    assert!(runs.len() < shard.table.runs().len() + 30, "{}", runs.len());
}

#[test]
fn a_tracked_record_is_reread_only_from_a_different_snapshot() {
    let key = 7_u16.to_le_bytes();
    let mut tracked = TrackedRecord::default();
    let mut refresh = |shard: &Shard, mode| {
        let is_refreshed = tracked.refresh(&shard.seek(&key), mode).unwrap();
        is_refreshed.then(|| tracked.record().map(|it| it.value.length()))
    };
    let mut shard = evicted_copy(&filled(100));
    assert_eq!(refresh(&shard, ReadMode::NonBlocking), None);
    assert_eq!(refresh(&shard, ReadMode::Blocking), Some(Some(100)));
    set(&mut shard, 8, 10);
    assert_eq!(refresh(&shard, ReadMode::NonBlocking), Some(Some(100)));
    set(&mut shard, 7, 20);
    let mut shard = evicted_copy(&shard);
    assert_eq!(refresh(&shard, ReadMode::NonBlocking), None);
    assert_eq!(refresh(&shard, ReadMode::Blocking), Some(Some(20)));
    set(&mut shard, 7, 30);
    assert_eq!(refresh(&shard, ReadMode::NonBlocking), Some(Some(30)));
    delete(&mut shard, 7);
    assert_eq!(refresh(&shard, ReadMode::NonBlocking), Some(None));
}
