//! Implements openraft's log storage on the journal.
//!
//! Appends return immediately, and the journal calls back once they are durable. The journal is a
//! single queue, so votes and entries are never reordered.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::{Stream, stream};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use raft_kv_journal::{Completion, GroupLog, JournalError};
use tokio::sync::oneshot;

use crate::entries::LastEntries;
use crate::error::io_error;
use crate::limits::LOG_READ_BYTES_MAX;
use crate::raft::ids::log_id_out;
use crate::raft::replica::Replica;
use crate::raft::storage::codec::{decode_entry, decode_log_id, encode_entry, encode_log_id};
use crate::raft::storage::entry_stubs::read_stubs;
use crate::raft::storage::member_record::MemberRecord;
use crate::raft::types::{Entry, LogId, Payload, TypeConfig, Vote};
use crate::world::{ReadLeaseGuard, blocking, spawn};

/// Maximum entry bytes per append request.
const REPLICATION_BYTES_MAX: u64 = 128 * 1024;

/// Starts a journal write and waits until it is durable.
pub(crate) async fn durable<T>(change: impl FnOnce(Completion) -> T) -> io::Result<()> {
    let (sender, receiver) = oneshot::channel();
    change(Box::new(move |result| drop(sender.send(result))));
    let result = receiver.await.unwrap_or(Err(JournalError::Closed));
    result.map_err(io_error)
}

fn purged(log: &GroupLog) -> io::Result<Option<LogId>> {
    let purged = log.state().purged;
    let log_id = purged
        .map(|(_, log_id)| decode_log_id(log_id))
        .transpose()?;
    Ok(log_id.flatten())
}

fn stored_vote(log: &GroupLog) -> io::Result<Option<Vote>> {
    let record = MemberRecord::of(&log.state())?;
    Ok(record.map(|record| record.vote))
}

/// The last entry of a log, whether it is still there or was purged.
pub(crate) async fn last_log_id(log: &GroupLog) -> io::Result<Option<LogId>> {
    let state = log.state();
    if state.first_index >= state.next_index {
        return purged(log);
    }
    let log = log.clone();
    let last = blocking(move || log.last_entry())
        .await?
        .map_err(io_error)?;
    let last = last.map(decode_entry).transpose()?;
    Ok(last.map(|entry| entry.log_id))
}

/// Marks the keys of an entry for read leases. Returns whether it may have to wait for clients.
fn mark_keys(replica: &Replica, Entry { log_id, payload }: &Entry) -> bool {
    let Some(shards) = &replica.shards else {
        return false;
    };
    let (id, concerned) = (log_id_out(log_id), shards.concerned_by(payload));
    shards
        .leases
        .appended((id.term, id.node), id.index, &concerned);
    replica.read_grants.appended(id.index, &concerned)
}

/// Reports a flush only once the clients with read leases have marked the entries up to `last`. A
/// sole voter commits on that report.
fn gated(replica: Arc<Replica>, last: u64, callback: IOFlushed<TypeConfig>) -> Completion {
    let (sender, flushed) = oneshot::channel();
    spawn(async move {
        let result = flushed.await.unwrap_or(Err(JournalError::Closed));
        if result.is_ok() {
            replica.read_grants.pass_flush(last).await;
        }
        callback.io_completed(result.map_err(io_error));
    });
    Box::new(move |result| drop(sender.send(result)))
}

/// Reads a group's log.
#[derive(Clone)]
pub(crate) struct LogReader {
    replica: Arc<Replica>,
    /// The index after the last entry read for replication.
    sent_end: u64,
    is_vote_old: bool,
}

impl LogReader {
    /// Reads entries up to `bytes_max`, but at least one if the range has any.
    async fn read(&self, start: u64, end: u64, bytes_max: u64) -> io::Result<Vec<Bytes>> {
        let bytes_max = bytes_max as usize;
        if let Some(cached) = self.replica.log.cached_entries(start..end, bytes_max) {
            return Ok(cached);
        }
        let log = self.replica.log.clone();
        let read = move || log.entries(start..end, bytes_max);
        blocking(read).await?.map_err(io_error)
    }

    fn indices(&self, range: &impl RangeBounds<u64>) -> Range<u64> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => self.replica.log.state().next_index,
        };
        start..end
    }

    async fn read_all(&self, Range { start, end }: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut next = start;
        while next < end {
            let stored = self.read(next, end, LOG_READ_BYTES_MAX).await?;
            for stored in stored {
                entries.push(decode_entry(stored)?);
            }
            // Purged entries are omitted, so advance by index rather than by count.
            match entries.last() {
                Some(last) if last.log_id.index >= next => next = last.log_id.index + 1,
                _ => break,
            }
        }
        Ok(entries)
    }
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.read_all(self.indices(&range)).await
    }

    /// Reads entries for apply.
    async fn entries_stream<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend {
        let indices = self.indices(&range);
        let read = match self.replica.has_long_backlog() {
            true => read_stubs(&self.replica, indices).await,
            false => self.read_all(indices).await,
        };
        let (entries, error) = match read {
            Ok(entries) => (entries, None),
            Err(error) => (Vec::new(), Some(Err(error))),
        };
        stream::iter(entries.into_iter().map(Ok).chain(error))
    }

    /// Reports a vote from before the reopen as uncommitted. Otherwise openraft would honour a full
    /// lease from each reopen; `guarded_until` enforces the actual remainder.
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let given = |vote: Vote| Vote::new(vote.leader_id().term, vote.leader_id().node_id);
        let stored = stored_vote(&self.replica.log)?;
        Ok(if self.is_vote_old {
            stored.map(given)
        } else {
            stored
        })
    }

    /// Reads entries for replication. A retry probes with a single entry, since the follower may
    /// keep rejecting.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let is_again = start < self.sent_end;
        let bytes_max = if is_again { 0 } else { REPLICATION_BYTES_MAX };
        let stored = self.read(start, end, bytes_max).await?;
        self.sent_end = start + stored.len() as u64;
        stored.into_iter().map(decode_entry).collect()
    }
}

/// A group's log.
pub(crate) struct LogStore {
    log: GroupLog,
    replica: Arc<Replica>,
    /// Whether no vote has been saved since the group opened.
    is_vote_old: bool,
    last_entries: LastEntries,
}

impl LogStore {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        let log = replica.log.clone();
        Self {
            log,
            replica,
            is_vote_old: true,
            last_entries: LastEntries::default(),
        }
    }

    /// Tells the read leases where the log ends after a change other than an append.
    fn log_replaced(&self, last: Option<LogId>) {
        if let Some(shards) = &self.replica.shards {
            let last = last.as_ref().map(log_id_out).unwrap_or_default();
            shards
                .leases
                .log_replaced((last.term, last.node), last.index, &shards.all());
        }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        // Dropped when openraft's core stops for any reason, so revoke the lease.
        self.replica.lease.follow();
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_log_id = last_log_id(&self.log).await?;
        self.log_replaced(last_log_id);
        Ok(LogState {
            last_purged_log_id: purged(&self.log)?,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> LogReader {
        LogReader {
            replica: self.replica.clone(),
            sent_end: 0,
            is_vote_old: self.is_vote_old,
        }
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let leads = vote.is_committed() && vote.leader_id().node_id == self.replica.node;
        let was_old = std::mem::take(&mut self.is_vote_old);
        if was_old && !leads && stored_vote(&self.log)? == Some(*vote) {
            // Already stored; it is new only to openraft because of `read_vote`.
            return Ok(());
        }
        if !leads {
            // Revoke the lease first: this vote may elect another node immediately.
            self.replica.follow(vote);
            // No vote counts before it is saved, so this delays both voting and campaigning. The
            // leader's lease counts this node as part of its quorum.
            let grants = &self.replica.read_grants;
            grants.wait_until_over(ReadLeaseGuard::ElectionWait).await;
        }
        let record = MemberRecord::new(*vote, self.replica.promised_log_end());
        let saving = durable(|done| self.log.save_vote(record.encode(), done));
        self.replica.timing.vote(saving).await?;
        if leads {
            self.replica.lead(vote.leader_id().term);
        }
        Ok(())
    }

    /// On opening, openraft applies everything up to the saved commit index before responding,
    /// regardless of memory. With a heavy backlog, the state machine saves its applied index
    /// instead.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Replica {
            backlog,
            applied_index,
            ..
        } = &*self.replica;
        let last = committed.map_or(0, |it| it.index);
        backlog.grow(last, applied_index.load(Ordering::SeqCst));
        if backlog.was_long() {
            self.log.release(last);
        }
        if !self.replica.is_backlog_heavy() {
            self.log.save_committed(encode_log_id(committed.as_ref()));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        if !self.replica.applies() {
            return Ok(None);
        }
        Ok(self
            .log
            .state()
            .committed
            .map(decode_log_id)
            .transpose()?
            .flatten())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut entries = entries.into_iter().peekable();
        let Some(first) = entries.peek().map(|entry| entry.log_id.index) else {
            callback.io_completed(Ok(()));
            return Ok(());
        };
        let (replica, last_entries) = (&self.replica, &mut self.last_entries);
        let (mut has_members, mut has_client_leases) = (false, false);
        let entries = entries.map(|mut entry| {
            replica.caught_up_with(&entry.log_id);
            has_client_leases |= mark_keys(replica, &entry);
            match &mut entry.payload {
                // A native shard's commands were ordered before they were executed.
                Payload::Normal(_) if replica.shards.is_some() => {}
                Payload::Normal(commands) => last_entries.append(&mut commands.0),
                Payload::Membership(membership) => {
                    has_members = true;
                    replica.append_members(entry.log_id, membership.clone());
                }
                Payload::Blank => {}
            }
            encode_entry(entry)
        });
        let entries: Vec<_> = entries.collect();
        let done: Completion = if has_client_leases && replica.is_sole_voter() {
            gated(replica.clone(), first + entries.len() as u64 - 1, callback)
        } else {
            Box::new(move |result| callback.io_completed(result.map_err(io_error)))
        };
        let accepted = if has_members {
            self.log.append_synced(first, entries, done)
        } else {
            self.log.append(first, entries, done)
        };
        if accepted {
            return Ok(());
        }
        // openraft reads entries back immediately and would treat missing ones as applied.
        Err(io::Error::other("the journal no longer accepts entries"))
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        self.last_entries.forget();
        self.log_replaced(last_log_id);
        let last_index = last_log_id.map(|log_id| log_id.index);
        self.replica.truncate_members(last_index);
        durable(|done| self.log.truncate_after(last_index, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        if log_id.index + 1 >= self.log.state().next_index {
            // A snapshot replaced the whole log and may reflect different entries.
            self.last_entries.forget();
        }
        if log_id.index >= self.log.state().next_index {
            self.log_replaced(Some(log_id));
        }
        // No need to wait for durability. The journal reports failures to the engine.
        self.log
            .purge(log_id.index, encode_log_id(Some(&log_id)), Box::new(drop));
        Ok(())
    }
}
