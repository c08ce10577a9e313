//! The ordered index, compared with a sorted map through snapshots, eviction and range transfers.

use std::collections::BTreeMap;
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::shard::LIST_SKIPPED_KEYS_MAX;
use crate::table::{Record, Value};
use crate::{
    Amount, ApplyResult, Direction, Entry, KeyBounds, ListQuery, NonBlockingScan, Reply, Section,
    Selection, Shard, Snapshot, SnapshotLoader, Step, Transfer, Unreadable, ordered_key,
};

use super::application::KEYSPACE;
use super::eviction::{MemoryFile, evicted_copy};
use super::incremental_snapshots::Layers;
use super::ordered_keys::Key;
use super::snapshots::snapshot;
use super::statuses::step;

const NOW_MS: u64 = 1_000;
const KEYS: u16 = 400;

/// Keys sort like their numbers. Some are too long to be stored inline.
fn key(number: u16) -> Vec<u8> {
    let padding = Key::Bytes(vec![0; usize::from(number % 3) * 10]);
    Key::Array(vec![Key::Number(number.into()), padding]).encode()
}

fn boundary(number: u16) -> Vec<u8> {
    ordered_key(&key(number)).unwrap()
}

fn set(shard: &mut Shard, number: u16, expires_ms: u64) {
    let key = key(number);
    shard.changes += 1;
    shard.set(&mut Record {
        hash: shard.hasher.hash(&key),
        key: key[..].into(),
        version: shard.changes,
        value: Value::from(&number.to_le_bytes()[..]),
        size: Amount::ZERO,
        expires_ms,
    });
}

fn delete(shard: &mut Shard, number: u16) {
    shard.delete(shard.hasher.hash(&key(number)), &key(number));
}

fn index_entry() -> Vec<u8> {
    let entry = Entry {
        leader: 1,
        now_ms: 0,
        sessions: Vec::new(),
        sections: vec![Section::IndexKeys],
    };
    entry.encode().unwrap()
}

fn index_step(shard: &mut Shard) -> ApplyResult {
    shard.apply(1, &index_entry()).unwrap()
}

fn build_index(shard: &mut Shard) {
    while shard.indexed_below() != Some(HASH_SPACE) {
        index_step(shard);
    }
}

fn ordered_shard(keys: u16) -> Shard {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    build_index(&mut shard);
    (0..keys).for_each(|number| set(&mut shard, number, 0));
    shard
}

fn query(shard: &Shard, (from, to): (u16, u16), direction: Direction, limit: usize) -> ListQuery {
    ListQuery {
        index: 0,
        hashes: HashRange::new(shard.range().unwrap().start(), HASH_SPACE).unwrap(),
        lower: boundary(from),
        upper: boundary(to),
        direction,
        limit,
        now_ms: NOW_MS,
    }
}

/// Follows the pages until `wanted` keys are found. Returns their numbers and the page count.
fn list(shard: &Shard, mut query: ListQuery, wanted: usize) -> (Vec<u16>, usize) {
    let mut numbers = Vec::new();
    for pages in 1.. {
        let page = shard.list(&query).unwrap().unwrap();
        assert!(page.records.len() <= query.limit);
        assert_eq!(page.end, shard.range().unwrap().end());
        for (ordered, record) in page.records {
            let number = u16::from_le_bytes(record.value.whole().unwrap().try_into().unwrap());
            assert_eq!(*ordered, boundary(number));
            numbers.push(number);
        }
        match (
            page.resume.filter(|_| numbers.len() < wanted),
            query.direction,
        ) {
            (None, _) => return (numbers, pages),
            (Some(resume), Direction::Ascending) => query.lower = resume,
            (Some(resume), Direction::Descending) => query.upper = resume,
        }
    }
    unreachable!()
}

#[derive(Clone, Debug)]
enum Event {
    /// Sets `count` consecutive keys. A key that expires has expired when it is listed.
    Set {
        from: u16,
        count: u16,
        expires: bool,
    },
    Delete {
        from: u16,
        count: u16,
    },
    IndexStep,
    Save,
    /// Saves, and continues with the state loaded as [`Layers::read`] describes.
    Reload(Option<u64>),
    /// Moves the upper half to another shard, deletes keys there, and takes the rest back.
    SplitAndMerge {
        deleted: u16,
        reload: Option<u64>,
    },
    List {
        bounds: (u16, u16),
        reverse: bool,
        limit: usize,
    },
}

fn event() -> impl Strategy<Value = Event> {
    let count = || prop_oneof![Just(1), 1..10_u16, 1..150_u16];
    prop_oneof![
        6 => (0..KEYS, count(), prop::bool::weighted(0.1))
            .prop_map(|(from, count, expires)| Event::Set { from, count, expires }),
        5 => (0..KEYS, count()).prop_map(|(from, count)| Event::Delete { from, count }),
        2 => Just(Event::IndexStep),
        1 => Just(Event::Save),
        3 => prop::option::weighted(0.8, any::<u64>()).prop_map(Event::Reload),
        1 => (0..KEYS, any::<Option<u64>>())
            .prop_map(|(deleted, reload)| Event::SplitAndMerge { deleted, reload }),
        8 => ((0..KEYS, 0..2 * KEYS), any::<bool>(), 1..60_usize)
            .prop_map(|(bounds, reverse, limit)| Event::List { bounds, reverse, limit }),
    ]
}

/// Two replicas that apply the same changes. Only `shard` is saved and reloaded.
struct Scenario {
    shard: Shard,
    twin: Shard,
    layers: Layers,
    /// Whether each key has expired.
    model: BTreeMap<u16, bool>,
    transfers: u64,
}

impl Scenario {
    fn both(&mut self, change: impl Fn(&mut Shard)) {
        change(&mut self.shard);
        change(&mut self.twin);
    }

    fn run(&mut self, event: &Event) {
        match *event {
            Event::Set {
                from,
                count,
                expires,
            } => {
                for number in from..from + count {
                    self.both(|shard| set(shard, number, expires.into()));
                    self.model.insert(number, expires);
                }
            }
            Event::Delete { from, count } => {
                for number in from..from + count {
                    self.both(|shard| delete(shard, number));
                    self.model.remove(&number);
                }
            }
            Event::IndexStep => self.both(|shard| drop(index_step(shard))),
            Event::Save => self.layers.save(&mut self.shard),
            Event::Reload(indexes) => self.reload(indexes),
            Event::SplitAndMerge { deleted, reload } => self.split_and_merge(deleted, reload),
            Event::List {
                bounds,
                reverse,
                limit,
            } => self.check(&self.shard, bounds, reverse, limit),
        }
    }

    fn reload(&mut self, indexes: Option<u64>) {
        self.layers.save(&mut self.shard);
        self.shard = self.layers.read(indexes).unwrap();
        assert!(snapshot(&self.shard) == snapshot(&self.twin));
    }

    fn split_and_merge(&mut self, deleted: u16, reload: Option<u64>) {
        let range = HashRange::new(HASH_SPACE / 2, HASH_SPACE).unwrap();
        let [split, merge] = [1, 2].map(|nth| Transfer {
            number: self.transfers + nth,
            range,
            peer: 1,
        });
        self.transfers += 2;
        let mut others = [(); 2].map(|()| Shard::new(KEYSPACE, None));
        for (shard, other) in [&mut self.shard, &mut self.twin]
            .into_iter()
            .zip(&mut others)
        {
            index_step(other);
            transfer(shard, other, split);
        }
        for shard in [&self.shard, &others[0]] {
            self.check(shard, (0, 2 * KEYS), false, 30);
        }
        for number in deleted..deleted + 50 {
            self.both(|shard| delete(shard, number));
            others.iter_mut().for_each(|other| delete(other, number));
            self.model.remove(&number);
        }
        if reload.is_some() {
            self.reload(reload);
        }
        for (shard, other) in [&mut self.shard, &mut self.twin]
            .into_iter()
            .zip(&mut others)
        {
            transfer(other, shard, merge);
        }
    }

    fn check(&self, shard: &Shard, (from, to): (u16, u16), reverse: bool, limit: usize) {
        let direction = [Direction::Ascending, Direction::Descending][usize::from(reverse)];
        let query = query(shard, (from, to), direction, limit);
        let is_owned = |number| shard.seek_owned(&key(number)).is_some();
        let mut stored = self.model.clone();
        stored.retain(|number, _| is_owned(*number));
        check_selection(shard, None, limit, &stored);
        if shard.indexed_below() != Some(HASH_SPACE) {
            return assert_eq!(shard.list(&query), Ok(None));
        }
        let (lower, upper) = (boundary(from), boundary(to));
        stored.retain(|number, _| (from..to).contains(number));
        check_selection(shard, Some(KeyBounds { lower, upper }), limit, &stored);
        let unexpired = self.model.iter().filter(|(_, expired)| !**expired);
        let mut expected: Vec<u16> = unexpired.map(|(number, _)| *number).collect();
        expected.retain(|number| (from..to).contains(number) && is_owned(*number));
        if reverse {
            expected.reverse();
        }
        // An attempt that gives up at the first disk read must leave no wrong gap behind.
        NonBlockingScan::read(|| shard.list(&query));
        assert_eq!(list(shard, query, usize::MAX).0, expected);
    }
}

/// Follows the pages of a selection. Returns the keys counted and the numbers of those returned.
fn select(shard: &Shard, mut selection: Selection) -> (u64, Vec<u16>) {
    let (mut counted, mut records) = (0, Vec::new());
    let mut announced = None;
    loop {
        let page = shard.select(&selection).unwrap().unwrap();
        if let (Some(hash), Some(first)) = (announced, page.records.first()) {
            assert_eq!(first.hash.hash, hash);
        }
        counted += page.counted;
        records.extend(page.records);
        let Some(rest) = page.rest else {
            return (counted, sorted_numbers(&records));
        };
        match &mut selection.bounds {
            Some(bounds) => (bounds.lower, announced) = (rest.lower, rest.hash),
            None => selection.hashes = HashRange::new(rest.hash.unwrap(), page.end).unwrap(),
        }
    }
}

fn sorted_numbers(records: &[Record]) -> Vec<u16> {
    let number = |it: &Record| u16::from_le_bytes(it.value.whole().unwrap().try_into().unwrap());
    let mut numbers: Vec<u16> = records.iter().map(number).collect();
    numbers.sort_unstable();
    numbers
}

/// `stored` has the selected keys, and whether each has expired.
fn check_selection(
    shard: &Shard,
    bounds: Option<KeyBounds>,
    limit: usize,
    stored: &BTreeMap<u16, bool>,
) {
    let own = shard.range().unwrap();
    let selection = |count_at_ms| Selection {
        index: 0,
        hashes: HashRange::new(own.start(), HASH_SPACE).unwrap(),
        bounds: bounds.clone(),
        limit,
        count_at_ms,
    };
    let numbers: Vec<u16> = stored.keys().copied().collect();
    let unexpired = stored.values().filter(|expired| !**expired).count() as u64;
    assert_eq!(select(shard, selection(None)), (0, numbers.clone()));
    assert_eq!(select(shard, selection(Some(NOW_MS))), (unexpired, vec![]));
    let Some(bounds) = &bounds else { return };
    let (mut from, mut records) = (own.start(), Vec::new());
    while from < own.end() {
        // Too many keys make it give up.
        let Some((page, next)) = shard.records_within(from, bounds, 10 * limit).unwrap() else {
            return;
        };
        assert!(page.iter().all(|it| (from..next).contains(&it.hash.hash)));
        records.extend(page);
        from = next;
    }
    assert_eq!(sorted_numbers(&records), numbers);
}

pub(super) fn transfer(sender: &mut Shard, receiver: &mut Shard, moved: Transfer) {
    let transfer = moved.number;
    step(receiver, Step::Expect(moved));
    step(sender, Step::Begin(moved));
    let mut next = Some(0);
    while let Some(from) = next {
        let batch = sender.copy(transfer, 0, from, 1 << 20).unwrap().unwrap();
        let keys = &batch.keys;
        step(receiver, Step::Install { transfer, keys });
        next = batch.next;
    }
    let Reply::HandedOff(certificate) = step(sender, Step::HandOff { transfer }) else {
        panic!("the handoff was refused");
    };
    let open = Step::Open {
        transfer,
        certificate,
    };
    assert_eq!(step(receiver, open), Reply::Done);
    assert_eq!(step(sender, Step::Finish { transfer }), Reply::Done);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn listings_match_a_sorted_map(is_ordered_first: bool, events in vec(event(), 1..70)) {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        if is_ordered_first {
            build_index(&mut shard);
        }
        let mut scenario = Scenario {
            twin: shard.clone(),
            shard,
            layers: Layers::default(),
            model: BTreeMap::new(),
            transfers: 0,
        };
        scenario.run(&Event::Set { from: 0, count: KEYS / 2, expires: false });
        events.iter().for_each(|event| scenario.run(event));
        scenario.both(build_index);
        scenario.check(&scenario.shard, (0, 2 * KEYS), true, 25);
        prop_assert!(snapshot(&scenario.shard) == snapshot(&scenario.twin));
    }
}

#[test]
fn deleted_keys_at_the_head_of_a_range_are_crossed_once() {
    for direction in [Direction::Ascending, Direction::Descending] {
        let mut shard = evicted_copy(&ordered_shard(3_000));
        let nth = |nth: u16| match direction {
            Direction::Ascending => nth,
            Direction::Descending => 2_999 - nth,
        };
        let head = |shard: &Shard| list(shard, query(shard, (0, 3_000), direction, 1), 1);
        (0..1_000).for_each(|at| delete(&mut shard, nth(at)));
        assert!(head(&shard).1 >= 1_000 / LIST_SKIPPED_KEYS_MAX);
        for at in 1_000..2_000 {
            assert_eq!(head(&shard), (vec![nth(at)], 1));
            delete(&mut shard, nth(at));
        }
        set(&mut shard, nth(500), 0);
        assert_eq!(head(&shard), (vec![nth(500)], 1));
    }
}

#[test]
fn an_evicted_index_leaves_memory() {
    let shard = ordered_shard(5_000);
    let mut unordered = shard.clone();
    unordered.table.ordered = None;
    assert!(shard.bytes() > unordered.bytes() + 5_000 * 32);
    assert_eq!(evicted_copy(&shard).bytes(), 0);
    assert!(evicted_copy(&shard).index_bytes() > evicted_copy(&unordered).index_bytes());
}

#[test]
fn only_an_index_of_existing_keys_asks_for_a_snapshot() {
    let mut shard = ordered_shard(100);
    assert!(!index_step(&mut Shard::new(KEYSPACE, None)).needs_snapshot);
    shard.table.ordered = None;
    let requests = [(); 4].map(|()| index_step(&mut shard).needs_snapshot);
    assert_eq!(requests, [false, false, true, false]);
}

#[test]
fn the_index_counts_in_the_checksum() {
    let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
    let before = Snapshot::of(&shard).state_checksum();
    index_step(&mut shard);
    assert_ne!(Snapshot::of(&shard).state_checksum(), before);
}

#[test]
fn a_damaged_block_poisons_the_state() {
    let mut writer = Snapshot::of(&ordered_shard(100)).indexed();
    let mut pieces: Vec<_> = std::iter::from_fn(|| writer.next_piece().unwrap()).collect();
    // The ordered keys come last, before the end marker.
    let at = pieces[0].len() - 10;
    pieces[0][at] ^= 1;
    let file = Box::new(MemoryFile(Arc::new(pieces)));
    let mut loader = SnapshotLoader::new(KEYSPACE).backed_by(file);
    loader.read(&writer.index().unwrap()).unwrap();
    let shard = loader.finish().unwrap();
    let all = query(&shard, (0, 100), Direction::Ascending, 100);
    assert_eq!(shard.list(&all), Err(Unreadable));
    assert!(shard.is_damaged());
}
