//! Puts are evaluated by every replica, exactly once and in call order.

use raft_kv_routing::HashRange;

use crate::{
    ALARM, Amount, Answer, Change, Command, Effect, Entry, Mutation, Outcome, Put, Section,
    SessionMark, Shard,
};

use super::application::KEYSPACE;

const KEY: &[u8] = b"key";

/// A change as the feed sees it: the values before and after.
type Seen = (Option<Vec<u8>>, Option<Vec<u8>>);

struct Fixture {
    shard: Shard,
    index: u64,
    now_ms: u64,
    seen: Vec<Seen>,
}

fn put(request: u64, value: &[u8]) -> Put<'_> {
    Put {
        session: 0,
        request,
        key: KEY,
        if_absent: false,
        ttl_ms: 0,
        value,
    }
}

fn entry(now_ms: u64, section: Section<'_>) -> Vec<u8> {
    let session = SessionMark {
        node: 7,
        incarnation: 1,
        acknowledged: 1,
    };
    let entry = Entry {
        leader: 7,
        now_ms,
        sessions: vec![session],
        sections: vec![section],
    };
    let encoded = entry.encode().unwrap();
    assert_eq!(Entry::decode(&encoded), Ok(entry));
    encoded
}

fn known(result: bool) -> Effect {
    let encoded = [0x42 + u8::from(result)];
    Effect::Refused(vec![Answer::Known(Outcome::Value(encoded.into()))])
}

impl Fixture {
    fn new(range: Option<HashRange>) -> Self {
        Self {
            shard: Shard::new(KEYSPACE, range),
            index: 0,
            now_ms: 1_000,
            seen: Vec::new(),
        }
    }

    fn apply(&mut self, section: Section<'_>) -> Effect {
        self.index += 1;
        let value = |it: Option<&crate::Record>| Some(it?.value.whole()?.to_vec());
        let encoded = entry(self.now_ms, section);
        let applied = self.shard.apply_observed(self.index, &encoded, &mut |it| {
            self.seen.push((value(it.before), value(it.after)));
        });
        applied.unwrap().effects.remove(0)
    }

    fn put(&mut self, put: Put<'_>) -> Effect {
        self.apply(Section::Put(put))
    }

    fn set(&mut self, request: u64, base: u64, expires_ms: u64) -> Effect {
        let command = Command {
            session: 0,
            request,
            outcome: Outcome::Value(&b""[..]),
        };
        self.apply(Section::Mutation(Mutation {
            key: KEY,
            base,
            load: Amount::ZERO,
            change: Change::Set {
                value: b"host",
                size: Amount::ZERO,
                expires_ms,
            },
            commands: command.into(),
        }))
    }
}

#[test]
fn results_and_changes_depend_on_the_current_value() {
    let mut it = Fixture::new(Some(HashRange::FULL));
    let if_absent = |request, value| Put {
        if_absent: true,
        ..put(request, value)
    };
    assert_eq!(it.put(put(1, b"")), known(false));
    assert_eq!(it.put(if_absent(2, b"a")), Effect::Accepted);
    assert_eq!(it.put(if_absent(3, b"b")), known(false));
    assert_eq!(it.put(put(4, b"a")), Effect::Accepted);
    assert_eq!(it.put(put(5, b"c")), Effect::Accepted);
    assert_eq!(it.put(put(6, b"")), Effect::Accepted);
    let [a, c] = [b"a", b"c"].map(|it| Some(it.to_vec()));
    assert_eq!(it.seen, [(None, a.clone()), (a, c.clone()), (c, None)]);
}

#[test]
fn a_repeated_put_gets_its_first_result_and_changes_nothing() {
    let mut it = Fixture::new(Some(HashRange::FULL));
    it.put(put(1, b""));
    it.put(put(2, b"a"));
    it.put(put(3, b"b"));
    assert_eq!(it.put(put(1, b"")), known(false));
    assert_eq!(it.put(put(2, b"a")), known(true));
    assert_eq!(it.set(2, 2, 0), known(true));
    assert_eq!(it.seen.len(), 2);
}

#[test]
fn an_expired_key_is_deleted_first() {
    let mut it = Fixture::new(Some(HashRange::FULL));
    let lease = |request| Put {
        if_absent: true,
        ttl_ms: 50,
        ..put(request, b"a")
    };
    it.put(lease(1));
    it.now_ms += 49;
    assert_eq!(it.put(lease(2)), known(false));
    it.now_ms += 1;
    assert_eq!(it.put(lease(3)), Effect::Accepted);
    assert_eq!(it.shard.find(KEY).unwrap().expires_ms, 1_100);
    it.now_ms += 50;
    assert_eq!(it.put(put(4, b"")), known(false));
    let [created, deleted] = [(None, Some(b"a".to_vec())), (Some(b"a".to_vec()), None)];
    assert_eq!(
        it.seen,
        [created.clone(), deleted.clone(), created, deleted]
    );
}

#[test]
fn a_mutation_that_ran_before_a_put_is_refused_and_blocks_later_puts() {
    let mut it = Fixture::new(Some(HashRange::FULL));
    it.put(put(1, b"a"));
    assert_eq!(it.set(2, 0, 0), Effect::Refused(vec![Answer::RunAgain]));
    assert_eq!(it.put(put(3, b"b")), Effect::Refused(vec![Answer::NotYet]));
}

#[test]
fn a_key_with_an_alarm_is_left_to_the_host_in_call_order() {
    let mut it = Fixture::new(Some(HashRange::FULL));
    it.set(1, 0, ALARM + 5_000);
    assert_eq!(it.put(put(2, b"")), Effect::Refused(vec![Answer::RunAgain]));
    assert_eq!(it.set(3, 1, 0), Effect::Refused(vec![Answer::NotYet]));
    assert_eq!(it.set(2, 1, 0), Effect::Accepted);
}

#[test]
fn a_shard_refuses_puts_on_keys_that_it_does_not_own() {
    let mut it = Fixture::new(None);
    assert_eq!(it.put(put(1, b"a")), Effect::Refused(vec![Answer::NotYet]));
    assert_eq!(it.seen, []);
}

#[test]
fn lease_holders_learn_the_key_of_a_put() {
    let (encoded, mut keys) = (entry(1, Section::Put(put(1, b"a"))), Vec::new());
    assert!(Entry::changed_keys(&encoded, |key| keys.push(key)));
    assert_eq!(keys, [KEY]);
}
