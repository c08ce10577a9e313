//! Replaces the damaged snapshot of a closed command-log group with another member's.
//!
//! A snapshot holds only committed state, so any member's will do if it is at least as new. The
//! replica keeps every promise: its vote never decreases, and it drops only entries that the new
//! snapshot covers or contradicts.

use std::io;

use bytes::Bytes;
use raft_kv_journal::{GroupLog, JournalError, SnapshotFileWriter};

use crate::error::io_error;
use crate::limits::LOG_READ_BYTES_MAX;
use crate::network::Member;
use crate::raft::members::members_of;
use crate::raft::snapshot::chain::{make_current, stored_meta};
use crate::raft::storage::codec::{decode_entry, decode_log_id, decode_snapshot_meta};
use crate::raft::storage::log_store::durable;
use crate::raft::storage::member_record::MemberRecord;
use crate::raft::types::{Entry, LogId, Payload, StoredMembership, Vote};
use crate::world::blocking;

/// Reads the whole snapshot, verifying its checksums. May block on disk.
pub(crate) fn verify(log: &GroupLog) -> Result<(), JournalError> {
    for mut layer in log.read_snapshot()?.into_iter().flat_map(|it| it.layers) {
        while layer.next()?.is_some() {}
    }
    Ok(())
}

/// The last entry that the current snapshot covers. This is in the WAL, not in the snapshot file.
pub(crate) fn snapshot_end(log: &GroupLog) -> io::Result<Option<LogId>> {
    Ok(stored_meta(log)?.and_then(|meta| meta.last_log_id))
}

/// The latest stored membership, including this node. May block on disk.
pub(crate) fn stored_members(log: &GroupLog) -> io::Result<Vec<Member>> {
    let mut latest = stored_meta(log)?.unwrap_or_default().last_membership;
    scan_after_snapshot(log, |entry| {
        if let Payload::Membership(membership) = entry.payload {
            latest = StoredMembership::new(Some(entry.log_id), membership);
        }
    })?;
    Ok(members_of(&latest))
}

/// Makes a downloaded snapshot current, which deletes the damaged one. That is the last write, so
/// after a crash the repair starts again. openraft purges a shorter log when the group opens.
pub(crate) async fn replace(
    log: &GroupLog,
    writer: SnapshotFileWriter,
    meta: Bytes,
) -> io::Result<()> {
    let end = decode_snapshot_meta(meta.clone())?.last_log_id;
    let end = end.ok_or_else(|| io::Error::other("the snapshot is empty"))?;
    let reader = log.clone();
    let conflict = blocking(move || first_conflict(&reader, end)).await??;
    // No log may be ahead of its vote. That leader was already elected, so this decides nothing.
    let record = MemberRecord::of(&log.state())?;
    if (record.as_ref()).is_none_or(|it| *it.vote.leader_id() < end.leader_id) {
        let vote = Vote::new(end.leader_id.term, end.leader_id.node_id);
        let record = MemberRecord::new(vote, record.and_then(|it| it.promised_log_end));
        durable(|done| log.save_vote(record.encode(), done)).await?;
    }
    if let Some(index) = conflict {
        durable(|done| log.truncate_after(index.checked_sub(1), done)).await?;
    }
    make_current(writer, meta).await
}

/// The index from which the log contradicts the committed entry `end`. Fails if that includes
/// committed entries, as it can after a forced recovery.
fn first_conflict(log: &GroupLog, end: LogId) -> io::Result<Option<u64>> {
    let own_end = snapshot_end(log)?;
    if own_end == Some(end) {
        return Ok(None);
    }
    let is_not_before = |id: &LogId| id.index >= end.index || *id > end;
    let mut first = own_end.filter(is_not_before);
    scan_after_snapshot(log, |entry| {
        first = first.or(Some(entry.log_id).filter(is_not_before));
    })?;
    let conflict = first.filter(|id| *id != end);
    let committed = log.state().committed.map(decode_log_id).transpose()?;
    if conflict.is_some() && conflict <= committed.flatten().max(own_end) {
        return Err(io::Error::other("the snapshot lacks committed entries"));
    }
    Ok(conflict.map(|id| id.index))
}

fn scan_after_snapshot(log: &GroupLog, mut visit: impl FnMut(Entry)) -> io::Result<()> {
    let end = log.state().next_index;
    let mut next = snapshot_end(log)?.map_or(0, |id| id.index + 1);
    while next < end {
        let batch = log.entries(next..end, LOG_READ_BYTES_MAX as usize);
        let batch = batch.map_err(io_error)?;
        if batch.is_empty() {
            return Err(io::Error::other("the log has a gap"));
        }
        for stored in batch {
            let entry = decode_entry(stored)?;
            next = entry.log_id.index + 1;
            visit(entry);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_adv::LeaderId;
    use raft_kv_journal::{Journal, JournalOptions, Location};

    use super::*;
    use crate::raft::storage::codec::{encode_entry, encode_log_id, encode_snapshot_meta};
    use crate::raft::types::SnapshotMeta;

    fn log_id(term: u64, index: u64) -> LogId {
        let leader_id = LeaderId { term, node_id: 1 };
        LogId { leader_id, index }
    }

    async fn replace_at(log: &GroupLog, end: LogId) -> io::Result<()> {
        let meta = encode_snapshot_meta(&SnapshotMeta {
            last_log_id: Some(end),
            ..SnapshotMeta::default()
        });
        replace(log, log.begin_snapshot().unwrap(), meta).await
    }

    #[tokio::test]
    async fn replacement_drops_only_uncommitted_entries_that_conflict() {
        // The new snapshot's term and index, and the number of entries left if it is accepted.
        let cases = [
            (1, 1, Some(6)),
            (1, 3, Some(6)),
            (4, 9, Some(6)),
            (4, 5, Some(5)),
            (2, 9, Some(4)),
            (1, 0, None),
            (4, 1, None),
            (4, 2, None),
        ];
        for (term, index, left) in cases {
            let journal = Journal::open(JournalOptions::new(Location::Memory)).unwrap();
            let log = journal.group(1);
            let entries = [1, 1, 1, 1, 3, 3].into_iter().zip(0..);
            let entries = entries.map(|(term, index)| {
                let (log_id, payload) = (log_id(term, index), Payload::Blank);
                encode_entry(Entry { log_id, payload })
            });
            durable(|done| log.append(0, entries.collect(), done))
                .await
                .unwrap();
            let record = MemberRecord::new(Vote::new(3, 1), None);
            durable(|done| log.save_vote(record.encode(), done))
                .await
                .unwrap();
            log.save_committed(encode_log_id(Some(&log_id(1, 2))));
            replace_at(&log, log_id(1, 1)).await.unwrap();

            let end = log_id(term, index);
            assert_eq!(replace_at(&log, end).await.is_ok(), left.is_some(), "{end}");
            assert_eq!(log.state().next_index, left.unwrap_or(6), "{end}");
            let current = left.map_or(log_id(1, 1), |_| end);
            assert_eq!(snapshot_end(&log).unwrap(), Some(current));
            let vote = MemberRecord::of(&log.state()).unwrap().unwrap().vote;
            assert_eq!(vote, Vote::new(current.leader_id.term.max(3), 1));
        }
    }
}
