//! Tests the storage adapters on a real journal, including openraft's conformance suite.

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
use crate::raft::replica::{Replica, ReplicaParts};

use crate::raft::state_machine::StateMachine;
use crate::raft::storage::codec::encode_snapshot_meta;
use crate::raft::storage::log_store::LogStore;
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
                let upload = &replica.snapshots.upload;
                upload.piece(replica.id, number, b"the").unwrap();
                upload.piece(replica.id, number, b"state").unwrap();
                upload.finish(number);
            }
            rest = later;
        }
    }
}

struct Builder {
    directory: Option<TempDir>,
    built: AtomicU64,
}

/// Keeps the journal and the host's weak references alive.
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
        let replica = Arc::new(
            Replica::new(ReplicaParts {
                id: 7,
                node: 0,
                bound: true,
                log: journal.group(7),
                journal: journal.clone(),
                lease: Lease::take(0, clock).unwrap(),
                events: queue.clone(),
                counters: Arc::default(),
                world: World::default(),
                memory: Arc::new(Memory::new(u64::MAX)),
                quiescence_version: Arc::default(),
                snapshot_log_bytes_min: u64::MAX,
                election_timeout: Duration::from_secs(5),
                guarded_until: Instant::now(),
            })
            .unwrap(),
        );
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

/// Metadata of a leader's snapshot ending at `index`.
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

/// The log before the received snapshot is gone, so restoring an older one would lose entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn older_local_snapshot_does_not_replace_a_received_one() {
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

/// The local snapshot finishes first, although the leader's started first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn received_snapshot_replaces_an_older_one_that_started_later() {
    let builder = Builder::new(None);
    let (members, _log, mut member) = builder.build().await.unwrap();
    let coming = members.replica.log.begin_snapshot().unwrap();
    let mut older = member.get_snapshot_builder().await;
    older.build_snapshot().await.unwrap();
    members
        .replica
        .chain
        .finish(coming, encode_snapshot_meta(&up_to(25)))
        .await
        .unwrap();
    let counts = member.get_current_snapshot().await.unwrap();
    assert_eq!(counts.unwrap().meta, up_to(25));
}

fn id(index: u64) -> LogId {
    up_to(index).last_log_id.unwrap()
}

/// A replica with 101 entries of the given size.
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
async fn retry_reads_a_single_entry() {
    let (_guard, mut log, _machine) = with_entries(100).await;
    let mut reader = log.get_log_reader().await;
    for (start, count) in [(0, 100), (10, 1), (10, 1), (11, 89)] {
        let read = reader.limited_get_log_entries(start, 100).await;
        assert_eq!(read.unwrap().len(), count);
    }
}

#[tokio::test]
async fn long_backlog_stays_on_disk_and_does_not_delay_close_or_open() {
    let (guard, mut log, mut machine) = with_entries(100_000).await;
    let mut reader = log.get_log_reader().await;
    let mut read = async |indices: std::ops::Range<u64>| {
        let entries = reader.entries_stream(indices).await;
        entries.try_collect::<Vec<_>>().await.unwrap()
    };
    let is_stub = |it: &Entry| it.payload == Payload::Normal(Commands(bytes::Bytes::new()));
    let given = |entries: Vec<Entry>| stream::iter(entries.into_iter().map(|it| Ok((it, None))));

    log.save_committed(Some(id(100))).await.unwrap();
    let (first, rest) = (read(0..5).await, read(5..101).await);
    assert!(first.iter().chain(&rest).all(is_stub));
    assert_eq!(log.read_committed().await.unwrap(), None);
    machine.apply(given(first)).await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(id(4)));
    assert!(guard.replica.snapshots.begun() > 490_000);

    guard.replica.halt();
    machine.apply(given(rest)).await.unwrap_err();
    assert_eq!(guard.replica.applied_index.load(Ordering::SeqCst), 4);
}
