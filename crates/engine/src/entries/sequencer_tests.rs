//! Tests of the sequencer.

use std::cell::RefCell;

use bytes::BufMut;

use super::*;
use crate::entries::frames::ENTRY_HEADER_BYTES;

const PUT: u32 = 1 << 27;
const RETRY: u32 = 1 << 24;

#[derive(Debug, PartialEq)]
enum Decision {
    /// The batch, and its predecessor as the host sees it.
    Run(u64, u64),
    Refused(u64),
}

#[derive(Default)]
struct Recorder(RefCell<Vec<Decision>>);

impl Outlet for Recorder {
    fn accepts_puts(&self, _: &Arrival) -> bool {
        true
    }

    fn run(&self, arrival: Arrival, follows: u64) {
        (self.0.borrow_mut()).push(Decision::Run(arrival.batch, follows));
    }

    fn refuse(&self, arrival: Arrival) {
        self.0.borrow_mut().push(Decision::Refused(arrival.batch));
    }
}

/// One sender, whose batch `n` has request `n` and follows batch `n - 1`.
struct Fixture {
    sequencer: Sequencer,
    outlet: Recorder,
    node: u64,
    batch: u64,
    acknowledged: u64,
}

impl Fixture {
    fn new() -> Self {
        let sequencer = Sequencer {
            is_allowed: true,
            ..Sequencer::default()
        };
        Self {
            sequencer,
            outlet: Recorder::default(),
            node: 7,
            batch: 0,
            acknowledged: 1,
        }
    }

    /// Sends one command with these flags. Key 0 stands for none.
    fn send(&mut self, key: u32, flags: u32) -> Vec<Decision> {
        self.batch += 1;
        let mut stored = vec![0; STORED_HEADER_BYTES + ENTRY_HEADER_BYTES];
        stored[8..16].copy_from_slice(&(self.batch - 1).to_le_bytes());
        stored.put_u32_le(36 + 48);
        stored.put_u64_le(self.node);
        stored.put_u32_le(1);
        stored.put_u64_le(self.batch);
        stored.put_u64_le(self.acknowledged);
        let request = (self.batch - self.acknowledged) as u32;
        let key_word = flags | (4 * u32::from(key != 0));
        for word in [1, 48, 0, request, key, 0, key_word, key, 99, 0, 4, 0, 0] {
            stored.put_u32_le(word);
        }
        let arrival = Arrival::new(0, stored.into(), true);
        self.sequencer.admit(arrival, &self.outlet);
        self.outlet.0.take()
    }

    fn end(&mut self, round: &Round, is_applied: bool) -> Vec<Decision> {
        self.sequencer.end(round, is_applied, &self.outlet);
        self.outlet.0.take()
    }
}

#[test]
fn a_put_follows_an_unacknowledged_command_on_its_key_to_the_host() {
    let mut it = Fixture::new();
    assert_eq!(it.send(1, 0), [Decision::Run(1, 0)]);
    assert_eq!(it.send(2, PUT), []);
    assert_eq!(it.send(1, PUT), [Decision::Run(3, 1)]);
    it.acknowledged = 2;
    assert_eq!(it.send(1, PUT), [Decision::Run(4, 3)]);
    it.acknowledged = 5;
    assert_eq!(it.send(1, PUT), []);
    assert_eq!(it.sequencer.queued(), 2);
}

#[test]
fn a_keyless_command_or_a_pause_covers_all_keys_until_it_is_acknowledged() {
    for (key, is_allowed) in [(0, true), (1, false)] {
        let mut it = Fixture::new();
        it.sequencer.is_allowed = is_allowed;
        assert_eq!(it.send(key, PUT), [Decision::Run(1, 0)]);
        it.sequencer.is_allowed = true;
        assert_eq!(it.send(2, PUT), [Decision::Run(2, 1)]);
        it.acknowledged = 2;
        assert_eq!(it.send(3, PUT), []);
    }
}

#[test]
fn retries_go_to_the_host() {
    assert_eq!(Fixture::new().send(1, PUT | RETRY), [Decision::Run(1, 0)]);
}

#[test]
fn commands_wait_for_the_round_that_has_their_key() {
    for key in [0, 1] {
        let mut it = Fixture::new();
        assert_eq!((it.send(1, PUT), it.send(1, PUT)), (vec![], vec![]));
        let round = it.sequencer.take().unwrap();
        assert_eq!(round.puts, 2);
        assert_eq!(it.send(2, 0), [Decision::Run(3, 0)]);
        assert_eq!((it.send(key, 0), it.send(3, 0)), (vec![], vec![]));
        let released = [Decision::Run(4, 3), Decision::Run(5, 4)];
        assert_eq!(it.end(&round, true), released);
    }
}

#[test]
fn a_failed_round_refuses_what_its_sender_has_sent_since() {
    let mut it = Fixture::new();
    it.send(1, PUT);
    let round = it.sequencer.take().unwrap();
    assert_eq!((it.send(1, PUT), it.sequencer.queued()), (vec![], 0));
    assert_eq!(it.end(&round, false), [Decision::Refused(2)]);
    assert_eq!(it.send(1, PUT), [Decision::Refused(3)]);
}

#[test]
fn an_entry_without_its_predecessor_is_refused() {
    let mut it = Fixture::new();
    it.send(1, PUT);
    it.batch += 1;
    assert_eq!(it.send(1, PUT), [Decision::Refused(3)]);
}

#[test]
fn senders_and_rounds_are_bounded() {
    let mut it = Fixture::new();
    for key in 1..=SENDER_ENTRIES_MAX as u32 {
        assert_eq!(it.send(key, PUT), []);
    }
    assert_eq!(it.send(99, PUT), [Decision::Refused(17)]);
    for node in 100..100 + 4 * SENDERS_PER_SWEEP as u64 {
        (it.node, it.batch) = (node, 0);
        it.send(1, PUT);
        if it.sequencer.is_urgent() {
            let round = it.sequencer.take().unwrap();
            assert_eq!(round.arrivals.len(), ROUND_ENTRIES_MAX);
            it.end(&round, true);
        }
    }
    assert!(it.sequencer.senders.len() <= 2 * SENDERS_PER_SWEEP + 1);
}
