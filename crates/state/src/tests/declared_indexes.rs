//! Declared indexes, compared with a scan of the values through builds, snapshots, eviction and
//! range transfers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proptest::collection::vec;
use proptest::prelude::*;
use raft_kv_routing::{HASH_SPACE, HashRange};

use crate::table::{Record, Value};
use crate::{
    Amount, Direction, Entry, IndexDefinition, IndexSet, ListQuery, Section, Shard, Transfer,
};

use super::application::KEYSPACE;
use super::incremental_snapshots::Layers;
use super::listing::transfer;
use super::ordered_keys::Key;
use super::snapshots::snapshot;

const KEYS: u16 = 300;
/// The encoded names of the two fields, "a" and "b".
const NAMES: [[u8; 2]; 2] = [[0x81, b'a'], [0x81, b'b']];
/// The fields of an index and the position of its `{ each }` field, by its number.
const FIELDS: [(&[usize], Option<usize>); 5] = [
    (&[0], None),
    (&[1, 0], Some(1)),
    (&[1, 0], None),
    (&[0], Some(0)),
    (&[1], None),
];

/// A field's content: a small number, which is its own encoding, or one of the following.
type Field = u8;
const MISSING: Field = 8;
const INVALID: Field = 9;
/// The first of the fields that stand for [`ARRAYS`], which are in index order.
const ARRAY: Field = 10;
const ARRAYS: [&[Field]; 5] = [&[], &[1, 2, 3], &[2, 2], &[3, 7, 2, 0, 3], &[4, INVALID]];
const LAST: Field = ARRAY + 4;

fn elements(field: &Field) -> &[Field] {
    match field.checked_sub(ARRAY) {
        Some(nth) => ARRAYS[usize::from(nth)],
        None => std::slice::from_ref(field),
    }
}

fn encode(field: Field) -> Vec<u8> {
    match field {
        INVALID => vec![0x50, 0x51],
        ARRAY.. => {
            let items = elements(&field);
            let head = [0x4e, items.len() as u8].into_iter();
            head.chain(items.iter().copied().flat_map(encode)).collect()
        }
        number => vec![number],
    }
}

/// The terms of a value's entries in an index, with repeats.
fn terms_of(index: u32, fields: [Field; 2]) -> Vec<Vec<Field>> {
    let (names, each) = fields_of(index);
    let terms: Vec<Field> = names.iter().map(|at| fields[*at]).collect();
    if terms.contains(&MISSING) {
        return Vec::new();
    }
    let each_entry = |at: usize| {
        let with = |element: &Field| [&terms[..at], &[*element], &terms[at + 1..]].concat();
        elements(&terms[at]).iter().map(with).collect()
    };
    let entries = each.map_or_else(|| vec![terms.clone()], each_entry);
    let mut leaves = entries.iter().flatten().flat_map(elements);
    match leaves.any(|it| *it == INVALID) {
        true => vec![vec![Field::MAX]],
        false => entries,
    }
}

fn key(number: u16) -> Vec<u8> {
    Key::Number(number.into()).encode()
}

fn write(shard: &mut Shard, number: u16, fields: Option<[Field; 2]>) {
    let key = key(number);
    let hash = shard.hasher.hash(&key);
    if shard.seek_owned(&key).is_none() {
        return;
    }
    let Some(fields) = fields else {
        return drop(shard.delete(hash, &key));
    };
    let mut object = vec![0x50];
    for (name, field) in NAMES.iter().zip(fields) {
        if field != MISSING {
            object.extend(name.iter().chain(&encode(field)));
        }
    }
    object.push(0x51);
    shard.changes += 1;
    shard.set(&mut Record {
        hash,
        key: key[..].into(),
        version: shard.changes,
        value: Value::from(&object[..]),
        size: Amount::ZERO,
        expires_ms: 0,
    });
}

fn index_step(shard: &mut Shard, set: &IndexSet) {
    let entry = Entry {
        leader: 1,
        now_ms: 0,
        sessions: Vec::new(),
        sections: vec![Section::Indexes(set.clone())],
    };
    shard.apply(1, &entry.encode().unwrap()).unwrap();
}

fn fields_of(index: u32) -> (&'static [usize], Option<usize>) {
    FIELDS[index as usize % FIELDS.len()]
}

/// The encoded keys of all entries of an index, unless it is incomplete.
fn list(shard: &Shard, index: u32) -> Option<Vec<Vec<u8>>> {
    let mut query = ListQuery {
        index,
        hashes: shard.range()?,
        lower: Vec::new(),
        upper: vec![0xff],
        direction: Direction::Ascending,
        limit: 70,
        now_ms: 0,
    };
    let mut keys = Vec::new();
    loop {
        let page = shard.list(&query).unwrap()?;
        keys.extend(page.records.iter().map(|(_, record)| record.key.to_vec()));
        match page.resume {
            Some(resume) => query.lower = resume,
            None => return Some(keys),
        }
    }
}

#[derive(Clone, Debug)]
struct Writes {
    from: u16,
    count: u16,
    fields: Option<[Field; 2]>,
}

#[derive(Clone, Debug)]
enum Event {
    Write(Writes),
    AddIndex,
    DropIndex(prop::sample::Index),
    Step,
    /// A step by a leader that does not know the latest definitions.
    OutdatedStep,
    Save,
    /// Saves, and continues with the state loaded as [`Layers::read`] describes.
    Reload(Option<u64>),
    /// Moves the upper half to another shard, writes there, and takes it back.
    SplitAndMerge(Writes, Option<u64>),
}

fn event() -> impl Strategy<Value = Event> {
    let writes = || {
        let fields = prop::option::weighted(0.75, [0..=LAST, 0..=LAST]);
        (0..KEYS, 1..80_u16, fields).prop_map(|(from, count, fields)| Writes {
            from,
            count,
            fields,
        })
    };
    prop_oneof![
        10 => writes().prop_map(Event::Write),
        1 => Just(Event::AddIndex),
        1 => any::<prop::sample::Index>().prop_map(Event::DropIndex),
        6 => Just(Event::Step),
        1 => Just(Event::OutdatedStep),
        1 => Just(Event::Save),
        4 => prop::option::weighted(0.8, any::<u64>()).prop_map(Event::Reload),
        1 => (writes(), any::<Option<u64>>())
            .prop_map(|(writes, reload)| Event::SplitAndMerge(writes, reload)),
    ]
}

/// Two replicas that apply the same changes. Only the first is saved and reloaded.
struct Scenario {
    replicas: [Shard; 2],
    layers: Layers,
    model: BTreeMap<u16, [Field; 2]>,
    set: IndexSet,
    former_set: IndexSet,
    transfers: u64,
}

impl Scenario {
    fn run(&mut self, event: &Event) {
        match event {
            Event::Write(writes) => self.write(writes, &mut []),
            Event::AddIndex => {
                let number = self.next_version();
                let (names, each) = fields_of(number);
                let fields = names.iter().map(|at| vec![NAMES[*at].to_vec()]);
                self.set.indexes.push(Arc::new(IndexDefinition {
                    number,
                    is_unique: false,
                    fields: fields.collect(),
                    each,
                }));
            }
            Event::DropIndex(_) if self.set.indexes.is_empty() => {}
            Event::DropIndex(at) => {
                self.next_version();
                self.set.indexes.remove(at.index(self.set.indexes.len()));
            }
            Event::Step => self.step(&self.set.clone()),
            Event::OutdatedStep => self.step(&self.former_set.clone()),
            Event::Save => self.layers.save(&mut self.replicas[0]),
            Event::Reload(indexes) => self.reload(*indexes),
            Event::SplitAndMerge(writes, reload) => self.split_and_merge(writes, *reload),
        }
        self.check(&self.replicas[0]);
    }

    fn next_version(&mut self) -> u32 {
        self.former_set = self.set.clone();
        self.set.version += 1;
        self.set.version
    }

    fn step(&mut self, set: &IndexSet) {
        for shard in &mut self.replicas {
            let version = shard.index_version().max(set.version);
            index_step(shard, set);
            assert_eq!(shard.index_version(), version);
        }
    }

    fn write(&mut self, writes: &Writes, others: &mut [Shard]) {
        for number in writes.from..writes.from + writes.count {
            for shard in self.replicas.iter_mut().chain(&mut *others) {
                write(shard, number, writes.fields);
            }
            match writes.fields {
                Some(fields) => self.model.insert(number, fields),
                None => self.model.remove(&number),
            };
        }
    }

    fn reload(&mut self, indexes: Option<u64>) {
        self.layers.save(&mut self.replicas[0]);
        self.replicas[0] = self.layers.read(indexes).unwrap();
        assert!(snapshot(&self.replicas[0]) == snapshot(&self.replicas[1]));
    }

    fn split_and_merge(&mut self, writes: &Writes, reload: Option<u64>) {
        let range = HashRange::new(HASH_SPACE / 2, HASH_SPACE).unwrap();
        let [split, merge] = [1, 2].map(|nth| Transfer {
            number: self.transfers + nth,
            range,
            peer: 1,
        });
        self.transfers += 2;
        let mut others = [(); 2].map(|()| Shard::new(KEYSPACE, None));
        for (shard, other) in self.replicas.iter_mut().zip(&mut others) {
            index_step(other, &self.set);
            transfer(shard, other, split);
        }
        self.write(writes, &mut others);
        self.check(&self.replicas[0]);
        self.check(&others[0]);
        if reload.is_some() {
            self.reload(reload);
        }
        for (shard, other) in self.replicas.iter_mut().zip(&mut others) {
            transfer(other, shard, merge);
        }
    }

    fn check(&self, shard: &Shard) {
        for (index, indexed_below) in shard.declared_indexes() {
            let mut entries = BTreeSet::new();
            for (number, fields) in &self.model {
                if shard.seek_owned(&key(*number)).is_some() {
                    entries.extend(terms_of(index, *fields).into_iter().map(|it| (it, *number)));
                }
            }
            let keys = entries.into_iter().map(|(_, number)| key(number)).collect();
            assert_eq!(
                list(shard, index),
                (indexed_below == HASH_SPACE).then_some(keys)
            );
        }
    }
}

#[test]
fn a_step_ends_after_a_number_of_elements() {
    let steps = |each| {
        let mut shard = Shard::new(KEYSPACE, Some(HashRange::FULL));
        (0..40).for_each(|number| write(&mut shard, number, Some([ARRAY + 3, MISSING])));
        let index = IndexDefinition {
            number: 1,
            is_unique: false,
            fields: vec![vec![NAMES[0].to_vec()]],
            each,
        };
        let set = IndexSet {
            version: 1,
            indexes: vec![Arc::new(index)],
        };
        (1..9).find_map(|step| {
            index_step(&mut shard, &set);
            Some((step, list(&shard, 1)?.len()))
        })
    };
    assert_eq!([None, Some(0)].map(steps), [Some((1, 40)), Some((3, 160))]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn declared_indexes_match_a_scan(events in vec(event(), 1..70)) {
        let mut scenario = Scenario {
            replicas: [(); 2].map(|()| Shard::new(KEYSPACE, Some(HashRange::FULL))),
            layers: Layers::default(),
            model: BTreeMap::new(),
            set: IndexSet::default(),
            former_set: IndexSet::default(),
            transfers: 0,
        };
        let fill = Event::Write(Writes { from: 0, count: KEYS / 2, fields: Some([ARRAY + 1, 2]) });
        for event in [Event::AddIndex, Event::Step, fill, Event::AddIndex].iter().chain(&events) {
            scenario.run(event);
        }
        scenario.run(&Event::Step);
        while scenario.replicas[0].declared_indexes().any(|(_, below)| below < HASH_SPACE) {
            scenario.run(&Event::Step);
        }
        let numbers = scenario.set.indexes.iter().map(|it| it.number);
        prop_assert!(numbers.eq(scenario.replicas[0].declared_indexes().map(|it| it.0)));
        scenario.reload(None);
    }
}
