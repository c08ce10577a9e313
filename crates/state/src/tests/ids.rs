//! Retention, expiry, snapshots and transfer of idempotency keys.

use std::ops::Range;
use std::sync::Arc;

use raft_kv_routing::{HASH_SPACE, HashRange, KeyspaceHasher};

use crate::encoding::{Reader, put_bytes};
use crate::entry::read_id;
use crate::ids::{ID_RETENTION_MS, RECENT_BYTES, SEGMENT_BYTES};
use crate::{
    Amount, Certificate, Change, Command, Commands, Effect, Entry, IdUsage, Mutation, NewIds,
    Outcome, Reply, RestoredIds, Section, SessionMark, Shard, Snapshot, Step, Transfer,
};

use super::application::KEYSPACE;
use super::incremental_snapshots::Layers;
use super::snapshots::{restore, snapshot};

const TEN_MINUTES_MS: u64 = 10 * 60_000;
/// The number of this test's ids that stay at any age, at least and at most.
const RECENT_MIN: u64 = RECENT_BYTES / 30;
const RECENT_MAX: u64 = (RECENT_BYTES + 2 * SEGMENT_BYTES as u64) / 28;
const MIDDLE: u32 = HASH_SPACE / 2;

fn upper() -> HashRange {
    HashRange::new(MIDDLE, HASH_SPACE).unwrap()
}

/// Stands in for the leader's hash of a key and an id.
fn name(id: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&id.to_le_bytes())
}

fn key(id: u64) -> Vec<u8> {
    format!("key-{}", id % 61).into_bytes()
}

fn is_upper(id: u64) -> bool {
    KeyspaceHasher::new(KEYSPACE).hash(&key(id)).hash >= MIDDLE
}

fn keep(key: &[u8], base: u64, commands: Commands<'static>) -> Section<'static> {
    Section::Mutation(Mutation {
        key: key.to_vec().leak(),
        base,
        load: Amount::ZERO,
        change: Change::Keep,
        commands,
    })
}

/// A shard with the clocks and the request numbers of its leader.
struct Owner {
    shard: Shard,
    now_ms: u64,
    clock_ms: u64,
    request: u64,
}

impl Owner {
    fn new(range: Option<HashRange>) -> Self {
        Self {
            shard: Shard::new(KEYSPACE, range),
            now_ms: 1000,
            clock_ms: 1,
            request: 0,
        }
    }

    fn knows(&self, id: u64) -> bool {
        self.shard.find_id(&key(id), name(id)) == Some(id.to_le_bytes().to_vec())
    }

    /// Applies a command with this id and base version. Returns whether it was accepted.
    fn try_run(&mut self, id: u64, base: u64) -> bool {
        self.request += 1;
        let command = Command {
            session: 0,
            request: self.request,
            outcome: Outcome::Value(&[][..]),
        };
        let mut ids = name(id).to_be_bytes().to_vec();
        put_bytes(&mut ids, &id.to_le_bytes());
        let new = NewIds {
            clock_ms: self.clock_ms,
            ids: &ids,
        };
        let session = SessionMark {
            node: 1,
            incarnation: 1,
            acknowledged: self.request,
        };
        let sections = vec![keep(&key(id), base, command.into()), Section::Ids(new)];
        self.apply(vec![session], sections) == Effect::Accepted
    }

    fn run(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            assert!(self.try_run(id, 0), "{id}");
        }
    }

    /// Adds ids as a restore does, or forgets them.
    fn restore_ids(&mut self, ids: Range<u64>, is_known: bool) {
        let mut bytes = Vec::new();
        for id in ids {
            put_bytes(&mut bytes, &key(id));
            bytes.extend(name(id).to_be_bytes());
            put_bytes(&mut bytes, &id.to_le_bytes()[..8 * usize::from(is_known)]);
        }
        let restored = RestoredIds {
            clock_ms: self.clock_ms,
            ids: &bytes,
        };
        self.apply(Vec::new(), vec![Section::RestoredIds(restored)]);
    }

    /// The known ids with a version above `after`, in ascending order.
    fn listed(&self, after: u64) -> Vec<u64> {
        let (stored, mut ids, mut from) = (self.shard.stored_ids().unwrap(), Vec::new(), 0);
        loop {
            let page = stored.page(HashRange::FULL, after, from);
            let mut reader = Reader::new(&page);
            [_, _, from] = [(); 3].map(|()| reader.varint_u32().unwrap());
            while !reader.is_empty() {
                let (_, listed_key) = (reader.varint().unwrap(), reader.bytes().unwrap());
                if let Ok(reply) = read_id(&mut reader).unwrap().1.try_into() {
                    let id = u64::from_le_bytes(reply);
                    assert_eq!(listed_key, key(id));
                    ids.push(id);
                }
            }
            if from == 0 {
                ids.sort_unstable();
                return ids;
            }
        }
    }

    fn wait(&mut self, duration_ms: u64) {
        self.clock_ms += duration_ms;
        let clock_ms = self.clock_ms;
        self.apply(
            Vec::new(),
            vec![Section::Ids(NewIds { clock_ms, ids: &[] })],
        );
    }

    fn apply(&mut self, sessions: Vec<SessionMark>, sections: Vec<Section<'_>>) -> Effect {
        let entry = Entry {
            leader: 1,
            now_ms: self.now_ms,
            sessions,
            sections,
        };
        let entry = entry.encode().unwrap();
        self.shard.apply(1, &entry).unwrap().effects.remove(0)
    }

    fn step(&mut self, step: Step<'_>) -> Reply {
        match self.apply(Vec::new(), vec![Section::Step(step)]) {
            Effect::Replied(reply) => reply,
            effect => panic!("{effect:?}"),
        }
    }

    /// Replaces the shard by what its snapshot holds, which must be the same.
    fn restart(&mut self) {
        let pieces = snapshot(&self.shard);
        self.shard = restore(&pieces).unwrap();
        assert_eq!(snapshot(&self.shard), pieces);
    }
}

/// A transfer of the upper half of the hash space.
struct Move<'a> {
    number: u64,
    from: &'a mut Owner,
    to: &'a mut Owner,
    copied: u64,
}

impl<'a> Move<'a> {
    fn begin(number: u64, from: &'a mut Owner, to: &'a mut Owner) -> Self {
        let transfer = Transfer {
            number,
            range: upper(),
            peer: 9,
        };
        assert_eq!(to.step(Step::Expect(transfer)), Reply::Done);
        from.step(Step::Begin(transfer));
        Self {
            number,
            from,
            to,
            copied: 0,
        }
    }

    /// Copies what has changed since the last pass, and returns its size.
    fn pass(&mut self) -> usize {
        let (transfer, mut position, mut bytes) = (self.number, Some(0), 0);
        while let Some(from) = position {
            let batch = self.from.shard.copy(transfer, self.copied, from, 2000);
            let batch = batch.unwrap().unwrap();
            assert!(batch.keys.len() < 2000 + 2 * SEGMENT_BYTES);
            let keys = &batch.keys;
            let reply = self.to.step(Step::Install { transfer, keys });
            assert!(matches!(reply, Reply::Installed { .. }), "{reply:?}");
            (position, bytes) = (batch.next, bytes + keys.len());
        }
        self.copied = self.from.shard.changes();
        bytes
    }

    fn hand_off(&mut self) -> Arc<Certificate> {
        let transfer = self.number;
        match self.from.step(Step::HandOff { transfer }) {
            Reply::HandedOff(certificate) => certificate,
            reply => panic!("{reply:?}"),
        }
    }

    fn open(&mut self, certificate: Arc<Certificate>) -> Reply {
        self.to.step(Step::Open {
            transfer: self.number,
            certificate,
        })
    }

    fn complete(mut self) {
        let certificate = self.hand_off();
        self.pass();
        assert_eq!(self.open(certificate), Reply::Done);
        let transfer = self.number;
        assert_eq!(self.from.step(Step::Finish { transfer }), Reply::Done);
    }
}

fn filled(ids: Range<u64>) -> Owner {
    let mut owner = Owner::new(Some(HashRange::FULL));
    owner.run(ids);
    owner
}

#[test]
fn ids_last_ten_minutes_of_the_id_clock_and_only_the_latest_longer() {
    let mut owner = filled(0..5_000);
    // Neither the shard's time nor a flood of sessions ages them.
    owner.now_ms += 100 * TEN_MINUTES_MS;
    for node in 2..3_000 {
        let session = SessionMark {
            node,
            incarnation: 1,
            acknowledged: 0,
        };
        owner.apply(vec![session], vec![Section::Check]);
    }
    owner.wait(TEN_MINUTES_MS);
    owner.restart();
    assert!((0..5_000).all(|id| owner.knows(id)));
    assert!(!(5_000..10_000).any(|id| owner.knows(id)));
    let IdUsage { count, bytes, .. } = owner.shard.id_usage();
    assert!(count == 5_000 && bytes < 44 * count, "{bytes} bytes");
    owner.wait(ID_RETENTION_MS - TEN_MINUTES_MS);
    assert!(owner.shard.id_usage().count <= RECENT_MAX);
    assert!(!owner.knows(0) && !owner.shard.needs_id_clock());
    assert!((5_000 - RECENT_MIN..5_000).all(|id| owner.knows(id)));
}

#[test]
fn a_quiet_shard_keeps_its_ids_in_few_segments_without_a_running_clock() {
    let mut owner = filled(0..0);
    for id in 0..RECENT_MIN {
        owner.run([id]);
        assert!(!owner.shard.needs_id_clock());
        owner.wait(2 * ID_RETENTION_MS);
    }
    assert!((0..RECENT_MIN).all(|id| owner.knows(id)));
    assert!(owner.shard.id_usage().bytes < 56 * RECENT_MIN);
}

#[test]
fn retired_ids_last_ten_minutes_and_then_leave_the_snapshot() {
    let has_key = |owner: &Owner, id| {
        let (bytes, key) = (snapshot(&owner.shard).concat(), key(id));
        bytes.windows(key.len()).any(|it| it == key)
    };
    let mut owner = filled(50..55);
    for _ in 0..2 {
        let clock_ms = owner.clock_ms;
        owner.apply(Vec::new(), vec![Section::RetireIds { clock_ms }]);
    }
    owner.run([7]);
    owner.wait(TEN_MINUTES_MS);
    owner.restart();
    assert!((50..55).all(|id| owner.knows(id) && has_key(&owner, id)));
    assert!(owner.shard.needs_id_clock());
    owner.wait(ID_RETENTION_MS);
    assert!(!(50..55).any(|id| owner.knows(id) || has_key(&owner, id)));
    assert!(owner.knows(7) && !owner.shard.needs_id_clock());
    let mut second = Owner::new(None);
    Move::begin(1, &mut owner, &mut second).complete();
    assert!(owner.knows(7) != second.knows(7));
}

#[test]
fn a_steady_stream_keeps_only_the_recent_ids() {
    let mut owner = filled(0..0);
    for second in 0..2_000_u64 {
        owner.run([second]);
        owner.wait(1000);
        assert!(owner.knows(second.saturating_sub(600)), "{second}");
        assert!(owner.shard.id_usage().count <= 660);
    }
}

#[test]
fn an_id_shares_the_fate_of_its_mutation() {
    let mut owner = filled(0..0);
    assert!(!owner.try_run(1, 9));
    assert!(!owner.knows(1));
    assert!(owner.try_run(1, 0));
    assert!(!owner.try_run(1, 0));
    assert_eq!(owner.shard.id_usage().count, 1);
    let ids = &[0; 9];
    let stray = Entry {
        leader: 1,
        now_ms: 1,
        sessions: Vec::new(),
        sections: vec![Section::Ids(NewIds { clock_ms: 1, ids })],
    };
    assert!(stray.encode().is_err());
}

#[test]
fn an_incremental_snapshot_holds_only_the_new_ids() {
    let (mut owner, mut layers) = (filled(0..3_000), Layers::default());
    layers.save(&mut owner.shard);
    for round in 0..4 {
        owner.wait(ID_RETENTION_MS / 4);
        owner.run(3_000 + 10 * round..3_010 + 10 * round);
        let mut layer = Snapshot::incremental(&owner.shard).unwrap();
        assert!(layer.next_piece().unwrap().unwrap().len() < 2 * SEGMENT_BYTES);
        layers.save(&mut owner.shard);
        for indexes in [None, Some(0), Some(u64::MAX)] {
            let loaded = layers.read(indexes).unwrap();
            assert_eq!(snapshot(&loaded), snapshot(&owner.shard));
        }
    }
    assert!(owner.shard.id_usage().count <= RECENT_MAX);
}

#[test]
fn a_split_copies_the_ids_before_the_handoff_and_keeps_their_age() {
    let (mut first, mut second) = (filled(0..5_000), Owner::new(None));
    first.wait(TEN_MINUTES_MS / 2);
    let mut split = Move::begin(1, &mut first, &mut second);
    assert!(split.pass() > 20 * SEGMENT_BYTES);
    split.from.run(5_000..5_020);
    let certificate = split.hand_off();
    split.from.restart();
    split.to.restart();
    let reply = split.open(certificate);
    assert!(matches!(reply, Reply::Rejected(_)), "{reply:?}");
    assert!(split.pass() < SEGMENT_BYTES);
    split.complete();
    // A replica that has freed the moved ids equals one that has not.
    let untrimmed = snapshot(&first.shard);
    (0..200).for_each(|_| first.wait(0));
    assert_eq!(snapshot(&first.shard), untrimmed);
    let counts = [&first, &second].map(|it| it.shard.id_usage().count);
    assert_eq!(counts[0] + counts[1], 5_020);
    for owner in [&mut first, &mut second] {
        owner.wait(TEN_MINUTES_MS / 2);
    }
    for id in 0..5_020 {
        let known = (first.knows(id), second.knows(id));
        assert_eq!(known, (!is_upper(id), is_upper(id)), "{id}");
    }
    second.wait(ID_RETENTION_MS - TEN_MINUTES_MS);
    assert!(second.shard.id_usage().count <= RECENT_MAX);
    assert!((5_000..5_020).all(|id| second.knows(id) == is_upper(id)));
}

#[test]
fn ids_that_expire_during_a_handoff_do_not_keep_the_receiver_from_opening() {
    let (mut first, mut second) = (filled(0..500), Owner::new(None));
    let mut split = Move::begin(1, &mut first, &mut second);
    split.hand_off();
    split.from.wait(2 * ID_RETENTION_MS);
    split.complete();
    assert!(first.shard.needs_id_clock());
    first.wait(1);
    assert!(!first.shard.needs_id_clock());
}

#[test]
fn repeated_splits_and_merges_neither_lose_nor_multiply_ids() {
    let mut first = filled(0..500);
    for round in 0..20 {
        let mut second = Owner::new(None);
        Move::begin(2 * round + 1, &mut first, &mut second).complete();
        // The two clocks are unrelated.
        second.wait(round * 1000);
        second.request = first.request;
        let (high, low): (Vec<_>, _) =
            (500 + 10 * round..510 + 10 * round).partition(|&id| is_upper(id));
        second.run(high);
        first.request = second.request;
        first.run(low);
        Move::begin(2 * round + 2, &mut second, &mut first).complete();
    }
    first.restart();
    assert!((0..700).all(|id| first.knows(id)));
    assert_eq!(first.shard.id_usage().count, 700);
}

#[test]
fn an_aborted_transfer_frees_the_copied_ids() {
    let (mut first, mut second) = (filled(0..500), Owner::new(None));
    Move::begin(1, &mut first, &mut second).pass();
    assert!(second.shard.id_usage().received_bytes > 0);
    second.step(Step::Abort { transfer: 1 });
    assert_eq!(second.shard.id_usage(), IdUsage::default());
}

#[test]
fn ids_in_sessions_are_honoured_until_they_are_old_and_displaced() {
    let mut owner = filled(0..0);
    let (id, request) = (7_u64, name(7) >> 12);
    let session = SessionMark {
        node: crate::sessions::FIRST_SYNTHETIC_NODE,
        incarnation: 1,
        acknowledged: 0,
    };
    let result = [id.to_le_bytes(), [0xff; 8]].concat();
    let command = Command {
        session: 0,
        request,
        outcome: Outcome::Value(&*result.leak()),
    };
    owner.apply(vec![session], vec![keep(&key(id), 0, command.into())]);
    owner.wait(5 * TEN_MINUTES_MS);
    let mut quiet = Owner {
        shard: owner.shard.clone(),
        ..owner
    };
    quiet.wait(2 * ID_RETENTION_MS);
    assert!(quiet.knows(id) && !quiet.shard.needs_id_clock());
    owner.run(100..100 + RECENT_MAX);
    owner.wait(TEN_MINUTES_MS);
    owner.restart();
    assert!(owner.knows(id) && !owner.try_run(id, 0));
    owner.wait(ID_RETENTION_MS - TEN_MINUTES_MS);
    assert!(!owner.knows(id));
}

#[test]
fn a_forgotten_id_can_run_again_also_after_a_restart() {
    let mut owner = filled(0..200);
    owner.restore_ids(100..300, false);
    owner.restart();
    assert!((0..100).all(|id| owner.knows(id)) && !(100..300).any(|id| owner.knows(id)));
    // Some of these share a segment with their tombstone.
    owner.run(190..200);
    owner.restore_ids(90..110, true);
    owner.restart();
    assert_eq!(
        owner.listed(0),
        (0..110).chain(190..200).collect::<Vec<_>>()
    );
    assert!(!owner.try_run(195, 0) && !owner.try_run(105, 0));
}

#[test]
fn versions_order_ids_against_a_backup_across_a_split() {
    let (mut from, mut to) = (filled(0..200), Owner::new(None));
    let saved = from.shard.changes();
    from.run(200..300);
    from.restore_ids(250..300, false);
    Move::begin(1, &mut from, &mut to).complete();
    to.request = from.request;
    to.run((300..400).filter(|&id| is_upper(id)));
    to.restore_ids(400..450, true);
    let later = (200..250).chain(300..450).filter(|&id| is_upper(id));
    assert_eq!(to.listed(saved), later.collect::<Vec<_>>());
    let lower = (200..250).filter(|&id| !is_upper(id));
    assert_eq!(from.listed(saved), lower.collect::<Vec<_>>());
}
