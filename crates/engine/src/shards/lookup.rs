//! Key lookups in a native shard, and the views that snapshot reads look keys up in.

use std::sync::atomic::Ordering;
use std::time::Duration;

use raft_kv_state::{Lookup, ReadMode, Record, Shard, TrackedRecord, Unreadable};

use super::NativeShard;

/// A multi-key lookup stops after reading this many value bytes.
const LOOKUP_BYTES_MAX: usize = 1024 * 1024;

/// A read that takes longer than this has missed the page cache.
const READ_CACHED_MAX: Duration = Duration::from_micros(200);

/// How long a query blocks on the state lock before it yields.
const QUERY_WAIT: Duration = Duration::from_millis(1);

impl NativeShard {
    /// Looks up a key. May block on disk.
    pub(crate) fn find(&self, key: &[u8]) -> Result<Option<Record>, Unreadable> {
        // `find_all` releases the lock before reading from disk.
        Ok(self.find_all(&[key])?.pop().flatten())
    }

    /// Returns `None` instead of blocking on the lock or the disk. A query waits briefly for the
    /// lock, unless its holder may be blocked on disk.
    pub(crate) fn try_find(&self, key: &[u8], is_query: bool) -> Option<Option<Record>> {
        self.try_seek(key, is_query)?.try_record()
    }

    /// Looks up a key together with the applied index. Returns `None` if the shard does not own the
    /// key or a transaction is changing it, or instead of blocking.
    pub(crate) fn try_find_owned(&self, key: &[u8]) -> Option<(u64, Option<Record>)> {
        let state = self.state.try_lock().filter(|_| self.is_loaded())?;
        let (applied, lookup) = (state.applied, state.shard.seek_owned(key)?);
        drop(state);
        Some((applied, lookup.try_record()?))
    }

    /// Pins distinct shards at one instant, or returns `None` if any is not loaded. Only the host's
    /// thread calls this, and nothing else holds two of these locks, so their order does not matter.
    pub(crate) fn pin_all(shards: &[&Self]) -> Option<Vec<Shard>> {
        let states: Vec<_> = shards.iter().map(|it| it.state.lock()).collect();
        let are_loaded = shards.iter().all(|it| it.is_loaded());
        are_loaded.then(|| states.iter().map(|it| it.shard.pin()).collect())
    }

    /// Whether a transaction may be changing the key. Returns `true` instead of blocking.
    pub(crate) fn may_be_locked(&self, key: &[u8]) -> bool {
        self.has_transactions.load(Ordering::SeqCst)
            && (self.state.try_lock()).is_none_or(|state| state.shard.is_write_locked(key))
    }

    /// The encoded intents and commit records, if there are any.
    pub(crate) fn describe_transactions(&self) -> Option<Vec<u8>> {
        let has_any = self.has_transactions.load(Ordering::SeqCst);
        has_any.then(|| self.state.lock().shard.describe_transactions())
    }

    /// Whether the state lock's holder may be blocked on disk.
    pub(crate) fn is_blocked_on_disk(&self) -> bool {
        self.has_evicted_keys()
            && self.state.is_locked()
            && self.memory.reads.longest() >= READ_CACHED_MAX
    }

    fn try_seek<'a>(&self, key: &'a [u8], is_query: bool) -> Option<Lookup<'a>> {
        let state = self.state.try_lock().or_else(|| {
            let may_wait = is_query && !self.is_blocked_on_disk();
            may_wait.then(|| self.state.try_lock_for(QUERY_WAIT))?
        })?;
        Some(state.shard.seek(key))
    }

    /// See [`TrackedRecord::refresh`]. A non-blocking refresh waits for the lock as a query does.
    pub(crate) fn refresh(
        &self,
        key: &[u8],
        tracked: &mut TrackedRecord,
        disk: ReadMode,
    ) -> Result<bool, Unreadable> {
        if disk == ReadMode::NonBlocking {
            return Ok(self
                .try_seek(key, true)
                .is_some_and(|it| tracked.refresh(&it, disk) == Ok(true)));
        }
        let lookup = self.state.lock().shard.seek(key);
        tracked.refresh(&lookup, disk)
    }

    /// Prefetches the entries' keys into the page cache, so that apply does not hold the lock
    /// during disk reads.
    pub(crate) fn read_ahead<'a>(&self, entries: impl Iterator<Item = &'a [u8]>) {
        let shard = self.state.lock().shard.clone();
        for lookup in shard.read_ahead(entries) {
            drop(lookup.record());
        }
    }

    /// Looks up keys in one consistent view, stopping after [`LOOKUP_BYTES_MAX`] of values.
    pub(crate) fn find_all(&self, keys: &[&[u8]]) -> Result<Vec<Option<Record>>, Unreadable> {
        let state = self.state.lock();
        let lookup: Vec<_> = keys.iter().map(|key| state.shard.seek(key)).collect();
        drop(state);
        // The first key is read immediately anyway.
        Lookup::read_ahead(lookup.iter().skip(1).cloned());
        let mut bytes = 0;
        let records = lookup.iter().map_while(|lookup| {
            let record = (bytes < LOOKUP_BYTES_MAX).then(|| lookup.record())?;
            if let Ok(Some(record)) = &record {
                bytes += record.value.length();
            }
            Some(record)
        });
        records.collect()
    }
}
