//! The shards of one keyspace, with their splits, merges and snapshots.

use std::sync::{Arc, LazyLock};

use raft_kv_routing::{HASH_SPACE, HashRange, KeyspaceHasher};

use crate::sessions::CLIENT_IDLE_MS;
use crate::{Certificate, Effect, Rejection, Reply, Section, Shard, Step, Transfer};

use super::super::application::KEYSPACE;
use super::super::incremental_snapshots::Layers;
use super::super::snapshots::snapshot;
use super::oracle::Violation;
use super::random::Random;
use super::steps::{encode_sections, entry};

/// Few keys, so that transactions conflict.
pub(super) const KEY_COUNT: usize = 5;

/// The keys and their hashes, in hash order.
pub(super) static KEYS: LazyLock<Vec<(u32, Vec<u8>)>> = LazyLock::new(|| {
    let hasher = KeyspaceHasher::new(KEYSPACE);
    let keys = (0..KEY_COUNT).map(|at| format!("key-{at}").into_bytes());
    let mut keys: Vec<_> = keys.map(|key| (hasher.hash(&key).hash, key)).collect();
    keys.sort();
    keys
});

#[derive(Debug)]
struct Group {
    shard: Shard,
    index: u64,
    saved: Layers,
}

#[derive(Debug)]
struct Move {
    sender: usize,
    receiver: usize,
    number: u64,
    /// Set from the handoff on.
    certificate: Option<Arc<Certificate>>,
}

/// Each group is one state machine. Stale leaders are modelled by late and misrouted entries.
#[derive(Debug)]
pub(super) struct Cluster {
    groups: Vec<Group>,
    /// Each key's owner. A range in transit still maps to its sender.
    routes: [usize; KEY_COUNT],
    moving: Option<Move>,
    transfers: u64,
    pub(super) moves_completed: u64,
    pub(super) now_ms: u64,
}

impl Cluster {
    pub(super) fn new() -> Self {
        let mut cluster = Self {
            groups: Vec::new(),
            routes: [0, 0, 1, 2, 2],
            moving: None,
            transfers: 0,
            moves_completed: 0,
            now_ms: 1_000_000,
        };
        for bounds in [0, KEYS[2].0, KEYS[3].0, HASH_SPACE].windows(2) {
            cluster.add_group(HashRange::new(bounds[0], bounds[1]).ok());
        }
        cluster
    }

    pub(super) fn group_count(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn shard(&self, group: usize) -> &Shard {
        &self.groups[group].shard
    }

    pub(super) fn route(&self, key: usize) -> usize {
        self.routes[key]
    }

    /// The shard that owns the key, unless it is in transit.
    pub(super) fn owner(&self, key: usize) -> Option<&Shard> {
        let shard = self.shard(self.routes[key]);
        shard.range()?.contains(KEYS[key].0).then_some(shard)
    }

    /// Commits one encoded section. Returns its log index and effect.
    pub(super) fn commit(&mut self, group: usize, section: &[u8]) -> (u64, Option<Effect>) {
        let Group { shard, index, .. } = &mut self.groups[group];
        *index += 1;
        let mut applied = shard.apply(*index, &entry(self.now_ms, section)).unwrap();
        (*index, applied.effects.pop())
    }

    /// Lets enough time pass for all shards to evict the coordinators' sessions.
    pub(super) fn idle(&mut self) {
        self.now_ms += CLIENT_IDLE_MS;
        for group in self.routes {
            self.commit(group, &[]);
        }
    }

    /// Replaces a shard with one loaded from its snapshot.
    pub(super) fn reload(&mut self, group: usize, indexes: Option<u64>) {
        let Group { shard, saved, .. } = &mut self.groups[group];
        let before = snapshot(shard);
        saved.save(shard);
        *shard = saved.read(indexes).unwrap();
        assert_eq!(snapshot(shard), before);
    }

    /// Starts a split or merge, or takes its next step.
    pub(super) fn reshard(&mut self, random: &mut Random) -> Result<(), Violation> {
        if self.moving.is_some() {
            return self.advance_move();
        }
        self.begin_move(random);
        Ok(())
    }

    /// Opens the range in transit, if there is one.
    pub(super) fn finish_handoff(&mut self) -> Result<(), Violation> {
        match &self.moving {
            Some(moving) if moving.certificate.is_some() => self.advance_move(),
            _ => Ok(()),
        }
    }

    fn add_group(&mut self, range: Option<HashRange>) -> usize {
        self.groups.push(Group {
            shard: Shard::new(KEYSPACE, range),
            index: 0,
            saved: Layers::default(),
        });
        self.groups.len() - 1
    }

    /// Moves the boundary before a random key: merges if there is one, and splits otherwise.
    fn begin_move(&mut self, random: &mut Random) {
        let key = 1 + random.below(KEY_COUNT - 1);
        let (below, sender) = (self.routes[key - 1], self.routes[key]);
        let end = self.shard(sender).range().unwrap().end();
        let receiver = match below == sender {
            true => self.add_group(None),
            false => below,
        };
        self.transfers += 1;
        let number = self.transfers;
        let range = HashRange::new(KEYS[key].0, end).unwrap();
        let transfer = |peer: usize| Transfer {
            number,
            range,
            peer: peer as u32 + 1,
        };
        let expected = self.step(receiver, Step::Expect(transfer(sender)));
        assert_eq!(expected, Reply::Done);
        let begun = self.step(sender, Step::Begin(transfer(receiver)));
        assert!(matches!(begun, Reply::Begun { .. }), "{begun:?}");
        self.moving = Some(Move {
            sender,
            receiver,
            number,
            certificate: None,
        });
    }

    fn advance_move(&mut self) -> Result<(), Violation> {
        let mut moving = self.moving.take().unwrap();
        let (sender, receiver, transfer) = (moving.sender, moving.receiver, moving.number);
        let Some(certificate) = moving.certificate.take() else {
            match self.step(sender, Step::HandOff { transfer }) {
                Reply::HandedOff(certificate) => moving.certificate = Some(certificate),
                reply => assert_eq!(reply, Reply::Rejected(Rejection::Transactions)),
            }
            self.moving = Some(moving);
            return Ok(());
        };
        let copied = self.shard(sender).copy(transfer, 0, 0, usize::MAX);
        let keys = &copied.unwrap().unwrap().keys;
        self.step(receiver, Step::Install { transfer, keys });
        let open = Step::Open {
            transfer,
            certificate,
        };
        if self.step(receiver, open) != Reply::Done {
            return Err("the keys changed after their handoff".into());
        }
        assert_eq!(self.step(sender, Step::Finish { transfer }), Reply::Done);
        let range = self.shard(receiver).range().unwrap();
        for (route, (hash, _)) in self.routes.iter_mut().zip(KEYS.iter()) {
            if range.contains(*hash) {
                *route = receiver;
            }
        }
        self.moves_completed += 1;
        Ok(())
    }

    fn step(&mut self, group: usize, step: Step<'_>) -> Reply {
        match self.commit(group, &encode_sections(&[Section::Step(step)])) {
            (_, Some(Effect::Replied(reply))) => reply,
            (_, effect) => panic!("{effect:?}"),
        }
    }
}
