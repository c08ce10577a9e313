//! Keeps a long apply backlog on disk.
//!
//! openraft reads a thousand entries ahead of the state machine, and everything committed at once,
//! regardless of size. It is therefore given stubs with empty payloads, which are loaded just
//! before apply.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use openraft::storage::EntryResponder;

use crate::raft::replica::Replica;
use crate::raft::snapshot::chain::blocking;
use crate::raft::storage::codec::decode_entry;
use crate::raft::types::{Commands, Entry, Payload, TypeConfig};

/// Maximum bytes per read of a long backlog.
const BACKLOG_READ_BYTES_MAX: usize = 1024 * 1024;

/// Reads entries as stubs.
pub(in crate::raft) async fn read_stubs(
    replica: &Replica,
    mut indices: Range<u64>,
) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    while !indices.is_empty() {
        for mut entry in read_some(replica, indices.clone()).await? {
            if let Payload::Normal(commands) = &mut entry.payload {
                *commands = Commands(Bytes::new());
            }
            entries.push(entry);
            indices.start += 1;
        }
    }
    Ok(entries)
}

/// Loads the payloads of any stubs in a stream of entries.
pub(in crate::raft) fn load_payloads<S>(
    replica: &Replica,
    entries: S,
) -> impl Stream<Item = S::Item>
where
    S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
{
    let next = move |(mut entries, mut read): (S, VecDeque<Entry>)| async move {
        let Some((entry, responder)) = entries.try_next().await? else {
            return Ok(None);
        };
        if read.is_empty() && matches!(&entry.payload, Payload::Normal(it) if it.0.is_empty()) {
            let (index, further) = (entry.log_id.index, entries.size_hint().0 as u64);
            read = read_some(replica, index..index + 1 + further).await?;
        }
        let entry = read.pop_front().unwrap_or(entry);
        Ok(Some(((entry, responder), (entries, read))))
    };
    stream::try_unfold((entries, VecDeque::new()), next)
}

/// Reads a non-empty, size-limited prefix of the range.
async fn read_some(replica: &Replica, indices: Range<u64>) -> io::Result<VecDeque<Entry>> {
    if replica.stop.load(Ordering::SeqCst) {
        return Err(io::Error::other("the group is closing"));
    }
    let (log, first) = (replica.log.clone(), indices.start);
    let stored = blocking(move || log.entries(indices, BACKLOG_READ_BYTES_MAX)).await?;
    let entries = stored.into_iter().map(decode_entry);
    let entries = entries.collect::<io::Result<VecDeque<_>>>()?;
    match entries.front() {
        Some(entry) if entry.log_id.index == first => Ok(entries),
        _ => Err(io::Error::other("the entries are no longer in the log")),
    }
}
