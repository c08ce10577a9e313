//! The changes since a mark, applied to the state at that mark, give the present state.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::HASH_SPACE;

use crate::shard::DELETIONS_MIN;
use crate::{ChangeQuery, Extent, Record, Shard};

use super::eviction::{delete, evicted_copy, filled, set};

type Records = BTreeMap<Vec<u8>, Record>;

fn query(mark: u64, since: Option<u64>, kept: &[u64]) -> ChangeQuery {
    ChangeQuery {
        start: 0,
        end: HASH_SPACE,
        mark,
        since,
        kept: kept.to_vec(),
    }
}

fn read(shard: &mut Shard, query: &ChangeQuery, page_bytes: usize) -> (Vec<Record>, Extent) {
    let (mut scan, extent) = shard.mark_and_scan(query).unwrap();
    let mut records = Vec::new();
    let mut take = |record| {
        records.push(record);
        false
    };
    while scan.page(page_bytes, &mut take).unwrap().is_some() {}
    assert!(records.is_sorted_by(|a, b| a.sort_key() < b.sort_key()));
    (records, extent)
}

fn present(shard: &Shard) -> Records {
    let records = shard.records(0, 0);
    records.map(|it| (it.key.to_vec(), it)).collect()
}

#[test]
fn only_changed_keys_are_read() {
    let mut shard = filled(2_000);
    assert_eq!(read(&mut shard, &query(1, None, &[]), 100).0.len(), 2_000);
    let unchanged = read(&mut shard, &query(2, Some(1), &[1]), 100);
    assert_eq!(unchanged, (Vec::new(), Extent::Nothing));
    set(&mut shard, 1, 5);
    delete(&mut shard, 2);
    delete(&mut shard, 3);
    set(&mut shard, 3, 7);
    let (records, extent) = read(&mut shard, &query(3, Some(1), &[1]), 100);
    let mut lengths: Vec<_> = records.iter().map(|it| it.value.length()).collect();
    lengths.sort_unstable();
    assert_eq!((lengths, extent), (vec![0, 5, 7], Extent::Changes));
}

#[test]
fn everything_is_read_if_the_mark_is_unknown_or_covers_less() {
    let mut shard = filled(40);
    let extent = |shard: &mut Shard, query: ChangeQuery| read(shard, &query, 100).1;
    let half = ChangeQuery {
        end: HASH_SPACE / 2,
        ..query(1, None, &[])
    };
    extent(&mut shard, half);
    assert_eq!(extent(&mut shard, query(2, Some(1), &[])), Extent::All);
    let mut restarted = evicted_copy(&shard);
    assert_eq!(extent(&mut restarted, query(3, Some(2), &[])), Extent::All);
    assert_eq!(extent(&mut shard, query(3, Some(2), &[])), Extent::Nothing);
    assert_eq!(extent(&mut shard, query(4, Some(2), &[])), Extent::All);
    (0..=DELETIONS_MIN as u16).for_each(|key| delete(&mut shard, key));
    assert_eq!(shard.mark_bytes(), 0);
    assert_eq!(extent(&mut shard, query(5, Some(4), &[])), Extent::All);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn changes_lead_from_any_kept_mark_to_the_present(
        keys in 1..1_500_u16,
        rounds in vec(
            (vec((0..1_600_u16, prop::option::of(1..300_usize)), 0..60), any::<(u8, u8, bool)>()),
            1..12,
        ),
        page_bytes in 1..3_000_usize,
    ) {
        let mut shard = filled(keys);
        let mut marked: Vec<(u64, Records)> = Vec::new();
        for (mark, (steps, (base, dropped, is_evicted))) in (1..).zip(rounds) {
            for (key, length) in steps {
                match length {
                    Some(length) => set(&mut shard, key, length),
                    None => delete(&mut shard, key),
                }
            }
            if is_evicted {
                let mut reloaded = evicted_copy(&shard);
                reloaded.inherit_marks(&mut shard);
                shard = reloaded;
            }
            let (since, before) = marked.get(usize::from(base) % (marked.len() + 1)).cloned().unzip();
            marked.retain(|(name, _)| name % 8 != u64::from(dropped) % 8);
            let kept: Vec<u64> = marked.iter().map(|(name, _)| *name).collect();
            let (changes, extent) = read(&mut shard, &query(mark, since, &kept), page_bytes);
            let mut records = before.filter(|_| extent != Extent::All).unwrap_or_default();
            for record in changes {
                match record.value.length() {
                    0 => records.remove(&record.key[..]),
                    _ => records.insert(record.key.to_vec(), record),
                };
            }
            prop_assert_eq!(&records, &present(&shard));
            marked.push((mark, records));
        }
    }
}
