//! Inline writes on the caller's thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::Duration;

use bytes::Bytes;

use super::{durable, ignore_result};
use crate::clock::{now, sleep};
use crate::limits::{BUFFERED_SYNC_INTERVAL, FULL_DRAIN_IDLE, MARK_INTERVAL};
use crate::{Durability, InlineWriter, Journal, JournalOptions, Location};

struct Fixture {
    journal: Journal,
    inline_writer: InlineWriter,
    accepts_offer: Arc<AtomicBool>,
}

/// Opens a journal with inline writes enabled and its writer thread asleep.
fn fixture() -> Fixture {
    fixture_with(Durability::Fsync)
}

fn fixture_with(durability: Durability) -> Fixture {
    let mut options = JournalOptions::new(Location::Memory);
    options.durability = durability;
    let journal = Journal::open(options).unwrap();
    let accepts_offer = Arc::new(AtomicBool::new(false));
    let (sender, receiver) = mpsc::channel();
    let offer = accepts_offer.clone();
    journal.enable_inline_writes(|inline_writer| {
        sender.send(inline_writer).unwrap();
        move || offer.load(Ordering::SeqCst)
    });
    durable(|done| journal.group(1).save_vote(Bytes::from("first"), done)).unwrap();
    // Let the writer thread update the acknowledged mark.
    sleep(4 * MARK_INTERVAL);
    accepts_offer.store(true, Ordering::SeqCst);
    Fixture {
        journal,
        inline_writer: receiver.recv().unwrap(),
        accepts_offer,
    }
}

#[test]
fn an_inline_write_completes_on_the_calling_thread() {
    let Fixture {
        journal,
        inline_writer,
        accepts_offer,
    } = fixture();
    let log = journal.group(1);
    let (sender, receiver) = mpsc::channel();
    let completed = sender.clone();
    log.save_vote(
        Bytes::from("second"),
        Box::new(move |result| completed.send((result, thread::current().id())).unwrap()),
    );
    assert!(
        receiver.recv_timeout(Duration::from_millis(20)).is_err(),
        "the writer thread sleeps"
    );
    inline_writer.write_inline();
    let (result, thread) = receiver.recv().unwrap();
    result.unwrap();
    assert_eq!(thread, thread::current().id());
    inline_writer.write_inline();
    accepts_offer.store(false, Ordering::SeqCst);
    log.save_vote(
        Bytes::from("third"),
        Box::new(move |result| sender.send((result, thread::current().id())).unwrap()),
    );
    assert_ne!(receiver.recv().unwrap().1, thread::current().id());
    journal.close().unwrap();
    inline_writer.write_inline();
}

#[test]
fn a_large_batch_is_left_to_the_writer_thread() {
    let Fixture { journal, .. } = fixture();
    let log = journal.group(1);
    durable(|done| log.append(0, vec![Bytes::from(vec![1; 5000])], done)).unwrap();
    journal.close().unwrap();
}

#[test]
fn without_inline_syncs_the_writer_thread_syncs() {
    let Fixture { journal, .. } = fixture();
    journal.disable_inline_syncs();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |result| sender.send(result).unwrap());
    journal.group(1).save_vote(Bytes::from("second"), done);
    let completed = receiver.recv_timeout(Duration::from_secs(10));
    completed.expect("nobody wrote the batch").unwrap();
    journal.close().unwrap();
}

#[test]
fn close_writes_a_batch_left_for_an_inline_write() {
    let Fixture { journal, .. } = fixture();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |result| sender.send(result).unwrap());
    journal.group(1).save_vote(Bytes::from("second"), done);
    journal.close().unwrap();
    receiver.recv().unwrap().unwrap();
}

#[test]
fn an_inline_completion_may_close_the_journal() {
    let Fixture {
        journal,
        inline_writer,
        ..
    } = fixture();
    let closing = journal.clone();
    let (sender, receiver) = mpsc::channel();
    let done = Box::new(move |_| sender.send(closing.close()).unwrap());
    journal.group(1).save_vote(Bytes::from("second"), done);
    inline_writer.write_inline();
    receiver.recv().unwrap().unwrap();
    journal.close().unwrap();
}

#[test]
fn an_inline_write_does_not_delay_the_next_sync() {
    let Fixture {
        journal,
        inline_writer,
        ..
    } = fixture_with(Durability::Buffered);
    while journal.statistics().flushes == 0 {
        sleep(Duration::from_millis(1));
    }
    // Let the writer thread go to sleep.
    sleep(MARK_INTERVAL);
    let written_at = now();
    journal
        .group(1)
        .save_vote(Bytes::from("second"), ignore_result());
    inline_writer.write_inline();
    while journal.statistics().flushes == 1 {
        sleep(Duration::from_millis(1));
    }
    // The sync must not wait for the thread's idle timer.
    let took = written_at.elapsed();
    assert!(took < FULL_DRAIN_IDLE - BUFFERED_SYNC_INTERVAL, "{took:?}");
}
