//! Transfer and eviction of the idempotency keys that 0.4.0 stored in sessions.

use raft_kv_routing::{HASH_SPACE, HashRange, KeyspaceHasher};

use crate::sessions::{FIRST_SYNTHETIC_NODE, IDS_BYTES_MAX, RESULT_OVERHEAD_BYTES};
use crate::{
    Amount, Change, Command, Effect, Entry, Mutation, Outcome, Reply, Section, SessionMark, Shard,
    Step, Transfer,
};

use super::application::KEYSPACE;
use super::snapshots::{restore, snapshot};

/// A checksum, and the result.
const RESULT: &[u8] = b"0123456789abcdeffirst";
const IDS_PER_SESSION: u64 = 8;
/// The number of ids within the size limit.
const RETAINED_MAX: u64 = IDS_BYTES_MAX / (RESULT_OVERHEAD_BYTES + RESULT.len() as u64);

/// A shard with its group and clock.
struct Owner {
    shard: Shard,
    group: u32,
    now_ms: u64,
}

impl Owner {
    fn new(group: u32, range: Option<HashRange>) -> Self {
        Self {
            shard: Shard::new(KEYSPACE, range),
            group,
            now_ms: 1000,
        }
    }

    fn knows(&self, key: &[u8], id: u64) -> bool {
        self.shard.find_id(key, id << 12).as_deref() == Some(b"01234567first".as_slice())
    }

    /// Applies the entry that a leader of 0.4.0 wrote for a command with this id.
    fn run(&mut self, key: &[u8], id: u64) -> Effect {
        let session = SessionMark {
            node: FIRST_SYNTHETIC_NODE + (u64::from(self.group) << 21) + id / IDS_PER_SESSION,
            incarnation: 1,
            acknowledged: 0,
        };
        let command = Command {
            session: 0,
            request: id,
            outcome: Outcome::Value(RESULT),
        };
        let mutation = Mutation {
            key,
            base: 0,
            load: Amount::ZERO,
            change: Change::Keep,
            commands: [command].into_iter().collect(),
        };
        self.now_ms += 1;
        self.apply(vec![session], Section::Mutation(mutation))
    }

    fn apply(&mut self, sessions: Vec<SessionMark>, section: Section<'_>) -> Effect {
        let entry = Entry {
            leader: 1,
            now_ms: self.now_ms,
            sessions,
            sections: vec![section],
        };
        let entry = entry.encode().unwrap();
        self.shard.apply(1, &entry).unwrap().effects.remove(0)
    }

    fn step(&mut self, step: Step<'_>) -> Reply {
        match self.apply(Vec::new(), Section::Step(step)) {
            Effect::Replied(reply) => reply,
            effect => panic!("{effect:?}"),
        }
    }
}

/// Moves the upper part of a range.
fn transfer(number: u64, from: &mut Owner, to: &mut Owner, range: HashRange) {
    let peer = |group| Transfer {
        number,
        range,
        peer: group,
    };
    assert_eq!(to.step(Step::Expect(peer(from.group))), Reply::Done);
    from.step(Step::Begin(peer(to.group)));
    let reply = from.step(Step::HandOff { transfer: number });
    let Reply::HandedOff(certificate) = reply else {
        panic!("{reply:?}");
    };
    let open = Step::Open {
        transfer: number,
        certificate,
    };
    assert_eq!(to.step(open), Reply::Done);
    assert_eq!(from.step(Step::Finish { transfer: number }), Reply::Done);
}

fn key(id: u64) -> Vec<u8> {
    format!("key-{}", id % 7).into_bytes()
}

#[test]
fn the_oldest_ids_above_the_size_limit_can_be_evicted() {
    let mut owner = Owner::new(5, Some(HashRange::FULL));
    let many = 3 * RETAINED_MAX;
    for id in 1..=many {
        let is_over = id > RETAINED_MAX + 1;
        assert_eq!(owner.shard.excess_id_sessions().is_empty(), !is_over);
        assert_eq!(owner.run(&key(id), id), Effect::Accepted);
    }
    let mut excess = owner.shard.excess_id_sessions();
    excess.sort_by_key(|mark| mark.node);
    owner.apply(excess, Section::Step(Step::Abort { transfer: 1 }));
    owner.shard = restore(&snapshot(&owner.shard)).unwrap();
    assert_eq!(owner.shard.excess_id_sessions(), []);
    let first_kept = many - RETAINED_MAX + IDS_PER_SESSION + 1;
    assert!((first_kept..=many).all(|id| owner.knows(&key(id), id)));
    assert!(!(1..=many - RETAINED_MAX).any(|id| owner.knows(&key(id), id)));
}

#[test]
fn ids_move_with_their_keys_in_splits_and_merges() {
    let middle = HASH_SPACE / 2;
    let upper = HashRange::new(middle, HASH_SPACE).unwrap();
    let hasher = KeyspaceHasher::new(KEYSPACE);
    let keys = |is_upper: bool| {
        let all = (0..).map(|number| format!("key-{number}").into_bytes());
        let mut found = all.filter(|key| (hasher.hash(key).hash >= middle) == is_upper);
        found.next().unwrap()
    };
    let (low, high) = (keys(false), keys(true));
    let mut first = Owner::new(5, Some(HashRange::FULL));
    let mut second = Owner::new(6, None);
    assert_eq!(first.run(&low, 1), Effect::Accepted);
    assert_eq!(first.run(&high, 2), Effect::Accepted);
    transfer(1, &mut first, &mut second, upper);
    assert!(first.knows(&low, 1) && second.knows(&high, 2));
    assert!(!second.knows(&low, 1));
    assert_eq!(second.run(&high, 4), Effect::Accepted);
    transfer(2, &mut second, &mut first, upper);
    assert!(first.knows(&low, 1) && first.knows(&high, 2) && first.knows(&high, 4));
}

#[test]
fn a_few_ids_outlast_many_splits_and_merges() {
    const MOVES: u64 = 80;
    let upper = HashRange::new(HASH_SPACE / 2, HASH_SPACE).unwrap();
    let mut first = Owner::new(5, Some(HashRange::FULL));
    for id in 1..=MOVES {
        assert_eq!(first.run(&key(id), id), Effect::Accepted);
        let mut second = Owner::new(6 + id as u32, None);
        transfer(2 * id + 1, &mut first, &mut second, upper);
        transfer(2 * id + 2, &mut second, &mut first, upper);
    }
    assert!((1..=MOVES).all(|id| first.knows(&key(id), id)));
}
