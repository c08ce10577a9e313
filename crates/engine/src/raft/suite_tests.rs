//! openraft's own suite for logs and state machines, on the adapters and a real journal.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::{TryStreamExt, stream};
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader, RaftSnapshotBuilder, StorageError};
use parking_lot::Mutex;
use raft_kv_journal::{Journal, JournalOptions, Location};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::entries::{event_type, word};
use crate::host::{EventQueue, Lease, LeaseClock, StateMachineHost};
use crate::raft::log_store::LogStore;
use crate::raft::replica::{Replica, ReplicaParts};
use crate::raft::snapshot::finish;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Commands, Entry, LogId, Payload, SnapshotMeta, TypeConfig};
use crate::shards::Memory;
use crate::world::World;

/// A host that answers every request for a snapshot at once, from within `wake`.
#[derive(Default)]
struct PromptHost {
    parts: OnceLock<(Weak<EventQueue>, Weak<Replica>)>,
    drained: Mutex<Vec<u8>>,
}

impl StateMachineHost for PromptHost {
    fn wake(&self) {
        let Some((queue, replica)) = self.parts.get() else {
            return;
        };
        let (Some(queue), Some(replica)) = (queue.upgrade(), replica.upgrade()) else {
            return;
        };
        let mut bytes = self.drained.lock();
        bytes.clear();
        while queue.drain(&mut bytes, usize::MAX) {}
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (event, later) = rest.split_at(word(rest, 0) as usize);
            if word(event, 4) == event_type::BEGIN_SNAPSHOT {
                let number = u64::from(word(event, 12));
                let desk = &replica.snapshots.desk;
                desk.piece(replica.id, number, b"the").unwrap();
                desk.piece(replica.id, number, b"state").unwrap();
                desk.finish(number);
            }
            rest = later;
        }
    }
}

struct Builder {
    directory: Option<TempDir>,
    built: AtomicU64,
}

/// Keeps alive what the host holds weakly, and the journal.
struct Guard {
    replica: Arc<Replica>,
    _queue: Arc<EventQueue>,
    _journal: Journal,
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let number = self.built.fetch_add(1, Ordering::SeqCst);
        let location = match &self.directory {
            Some(directory) => Location::Directory(directory.path().join(number.to_string())),
            None => Location::Memory,
        };
        let mut options = JournalOptions::new(location);
        options.reserve_bytes = 4096;
        let journal = Journal::open(options).unwrap();
        let host = Arc::new(PromptHost::default());
        let queue = Arc::new(EventQueue::new(host.clone(), 1 << 20));
        let clock = LeaseClock {
            steady: World::default().steady_clock(),
            opened: Instant::now(),
            length: Duration::from_secs(5),
        };
        let replica = Arc::new(Replica::new(ReplicaParts {
            id: 7,
            node: 0,
            bound: true,
            log: journal.group(7),
            lease: Lease::take(0, clock).unwrap(),
            events: queue.clone(),
            counters: Arc::default(),
            world: World::default(),
            memory: Arc::new(Memory::new(u64::MAX)),
            sleep_version: Arc::default(),
            snapshot_log_bytes_min: u64::MAX,
            election_timeout: Duration::from_secs(5),
            guarded_until: Instant::now(),
        }));
        host.parts
            .set((Arc::downgrade(&queue), Arc::downgrade(&replica)))
            .unwrap();
        let (machine, _ended) = StateMachine::new(replica.clone(), Arc::default());
        Ok((
            Guard {
                replica: replica.clone(),
                _queue: queue,
                _journal: journal,
            },
            LogStore::new(replica),
            machine,
        ))
    }
}

impl Builder {
    fn new(directory: Option<TempDir>) -> Builder {
        Builder {
            directory,
            built: AtomicU64::new(0),
        }
    }
}

async fn run(directory: Option<TempDir>) {
    let builder = Builder::new(directory);
    Suite::<TypeConfig, LogStore, StateMachine, Builder, Guard>::test_all(builder)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn openrafts_suite_passes_in_memory() {
    run(None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn openrafts_suite_passes_in_a_directory() {
    run(Some(TempDir::new().unwrap())).await;
}

/// What a leader's snapshot up to an index stands for.
fn up_to(index: u64) -> SnapshotMeta {
    let leader_id = LeaderId {
        term: 1,
        node_id: 2,
    };
    SnapshotMeta {
        last_log_id: Some(LogId { leader_id, index }),
        ..SnapshotMeta::default()
    }
}

/// Of what stands before it only the snapshot is left: a host that got an older one would go on
/// with a state that lacks entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snapshot_that_came_while_the_host_wrote_an_older_one_stays() {
    let builder = Builder::new(None);
    let (_leaders, _log, mut leader) = builder.build().await.unwrap();
    let (_members, _log, mut member) = builder.build().await.unwrap();
    let sent = leader.get_snapshot_builder().await.build_snapshot().await;
    let meta = up_to(25);
    let mut older = member.get_snapshot_builder().await;
    let installed = member.install_snapshot(&meta, sent.unwrap().snapshot);
    installed.await.unwrap();
    older.build_snapshot().await.unwrap();
    let counts = member.get_current_snapshot().await.unwrap();
    assert_eq!(counts.unwrap().meta, meta);
}

/// The host's own is then in the journal before the leader's, which was begun first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_snapshot_counts_that_had_begun_to_come_when_the_host_wrote_an_older_one() {
    let builder = Builder::new(None);
    let (members, _log, mut member) = builder.build().await.unwrap();
    let coming = members.replica.log.begin_snapshot().unwrap();
    let mut older = member.get_snapshot_builder().await;
    older.build_snapshot().await.unwrap();
    finish(&members.replica, coming, &up_to(25)).await.unwrap();
    let counts = member.get_current_snapshot().await.unwrap();
    assert_eq!(counts.unwrap().meta, up_to(25));
}

fn id(index: u64) -> LogId {
    up_to(index).last_log_id.unwrap()
}

/// A member with a hundred and one entries of so many bytes.
async fn with_entries(bytes: usize) -> (Guard, LogStore, StateMachine) {
    let (guard, mut log, machine) = Builder::new(None).build().await.unwrap();
    let entry = |index| Entry {
        log_id: id(index),
        payload: Payload::Normal(Commands(vec![0; bytes].into())),
    };
    log.blocking_append((0..=100).map(entry)).await.unwrap();
    (guard, log, machine)
}

#[tokio::test]
async fn of_entries_that_were_not_taken_one_is_read_again() {
    let (_guard, mut log, _machine) = with_entries(100).await;
    let mut reader = log.get_log_reader().await;
    for (start, count) in [(0, 100), (10, 1), (10, 1), (11, 89)] {
        let read = reader.limited_get_log_entries(start, 100).await;
        assert_eq!(read.unwrap().len(), count);
    }
}

#[tokio::test]
async fn a_long_backlog_stays_on_disk_and_holds_up_neither_closing_nor_opening() {
    let (guard, mut log, mut machine) = with_entries(100_000).await;
    let mut reader = log.get_log_reader().await;
    let mut read = async |indices: std::ops::Range<u64>| {
        let entries = reader.entries_stream(indices).await;
        entries.try_collect::<Vec<_>>().await.unwrap()
    };
    let is_hollow = |it: &Entry| it.payload == Payload::Normal(Commands(bytes::Bytes::new()));
    let given = |entries: Vec<Entry>| stream::iter(entries.into_iter().map(|it| Ok((it, None))));

    log.save_committed(Some(id(100))).await.unwrap();
    let (first, rest) = (read(0..5).await, read(5..101).await);
    assert!(first.iter().chain(&rest).all(is_hollow));
    assert_eq!(log.read_committed().await.unwrap(), None);
    machine.apply(given(first)).await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(id(4)));
    assert!(guard.replica.snapshots.begun() > 490_000);

    guard.replica.halt();
    machine.apply(given(rest)).await.unwrap_err();
    assert_eq!(guard.replica.given.load(Ordering::SeqCst), 4);
}
