//! The on-disk log store. This is the only module that uses sled.

use std::collections::VecDeque;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{MappedRwLockReadGuard, Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::clock;
use crate::error::JournalError;
use crate::format::{Retired, missing_chunk};
use crate::limits::{STORE_SEGMENT_BYTES, STORE_UNSYNCED_BYTES_MAX};
use crate::store::{BatchStore, ChunkVisitor};

use super::chunk_files::{ChunkFiles, ChunkPointer};
use super::files::{evict_page_cache, sync_directory, sync_file};
use super::mark_file::MarkFile;
use super::sled_swap;

/// sled's cache is small because batches are written once and rarely read.
const STORE_CACHE_BYTES: u64 = 8 * 1024 * 1024;

/// Bytes inserted or removed before sled is flushed to measure its actual writes. It also rewrites
/// neighbouring data: amplification is usually below 6x but can reach 20x.
const STORE_UNCOUNTED_BYTES_MAX: usize = 48 * 1024;

/// How long to wait for sled's background threads to release its files.
const STORE_CLOSE_MAX: Duration = Duration::from_secs(10);

const STORE_CLOSE_POLL: Duration = Duration::from_millis(1);

/// Each pass over a database that is being copied leaves fewer chunks to copy under the lock.
const UNLOCKED_COPY_PASSES: usize = 3;

/// Maps (batch, chunk) to a small chunk, or to a pointer into [`ChunkFiles`].
///
/// sled may persist an insert at any time. Inserts are therefore deferred until `flush` has synced
/// the chunk files, so that a power loss never leaves a dangling pointer.
///
/// This type works around the following observed behaviour of sled 0.34:
/// - Its `flush` does not make writes durable, so `sync` syncs the `db` file through a separate
///   handle.
/// - It treats flushed data as durable and overwrites the data that it replaces. Bulk writes are
///   synced periodically, or a power loss could destroy both copies.
/// - Values over a quarter of a segment go to `blobs/`, which is never synced. Values are kept
///   small, and any blob counts as corruption.
/// - Opening a damaged database can panic or silently lose data. A panic counts as corruption, and
///   the last durable batch is recorded in a separate file.
/// - On open it treats a read error as a torn tail and overwrites the rest. The file is therefore
///   read in full first, which also loads it into the page cache.
/// - Its background threads can keep the database open after it is dropped.
/// - On open it writes and renames `snap.*.generating`, and would mistake a partial one for its
///   latest state, so leftovers are deleted first. It repairs all other effects of an interrupted
///   open except a partial `conf` (see `directory.rs`).
/// - Removed values stay in its file until their segment is reused, which may be never. Erasing them
///   takes a new database.
pub(crate) struct SledStore {
    /// Locked exclusively while it is replaced. `None` if that has failed.
    database: RwLock<Option<Database>>,
    folder: PathBuf,
    chunks: ChunkFiles,
    /// Deferred inserts in order: batch, chunk, value.
    pending: Mutex<VecDeque<(u64, u32, Vec<u8>)>>,
    mark: Mutex<MarkFile>,
    /// Bytes inserted or removed since the last flush.
    uncounted: AtomicUsize,
    /// Bytes that the database has written since the last sync.
    unsynced: AtomicUsize,
    /// The size of the database when it was last measured.
    file_bytes: AtomicU64,
}

/// An open sled database.
struct Database {
    tree: sled::Db,
    file: File,
    /// Declared after the tree, so that it is dropped after it.
    _closed: AwaitClosed,
}

type Exclusive<'a> = RwLockWriteGuard<'a, Option<Database>>;

/// On drop, waits until sled has released the database file.
struct AwaitClosed {
    database_file: PathBuf,
}

impl Drop for AwaitClosed {
    fn drop(&mut self) {
        if !await_free(&self.database_file) {
            tracing::warn!(path = ?self.database_file, "the log is still held open after closing");
        }
    }
}

/// Waits until the database file is unlocked. Returns false on timeout. The directory lock rules
/// out other processes.
fn await_free(database_file: &Path) -> bool {
    let begun = clock::now();
    while clock::now() - begun < STORE_CLOSE_MAX {
        // sled locks the file while it is open. A missing file counts as unlocked.
        let free = File::open(database_file).map_or(true, |file| file.try_lock().is_ok());
        if free {
            return true;
        }
        clock::sleep(STORE_CLOSE_POLL);
    }
    false
}

/// Fails if the file exists but cannot be read in full.
fn read_through(database_file: &Path) -> Result<(), JournalError> {
    match File::open(database_file).and_then(|mut file| io::copy(&mut file, &mut io::sink())) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(JournalError::io("reading the log", &error))
        }
        _ => Ok(()),
    }
}

/// Deletes temporary files left by an interrupted open.
fn delete_unfinished(folder: &Path) -> Result<(), JournalError> {
    let failed = |error: io::Error| JournalError::io("deleting an unfinished file", &error);
    let files = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        files => files.map_err(failed)?,
    };
    for file in files {
        let path = file.map_err(failed)?.path();
        if path.extension().is_some_and(|kind| kind == "generating") {
            fs::remove_file(&path).map_err(failed)?;
            tracing::info!(
                ?path,
                "deleted a temporary file left by an interrupted startup"
            );
        }
    }
    Ok(())
}

fn key(batch: u64, chunk: u32) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&batch.to_be_bytes());
    key[8..].copy_from_slice(&u64::from(chunk).to_be_bytes());
    key
}

fn decode_key(key: &[u8]) -> Result<(u64, u32), JournalError> {
    let wrong = || JournalError::corrupted("the log has a malformed key", format!("{key:?}"));
    let (batch, chunk) = key.split_first_chunk::<8>().ok_or_else(wrong)?;
    let chunk: [u8; 8] = chunk.try_into().map_err(|_| wrong())?;
    let chunk = u32::try_from(u64::from_be_bytes(chunk)).map_err(|_| wrong())?;
    Ok((u64::from_be_bytes(*batch), chunk))
}

fn error(operation: &str, error: &sled::Error) -> JournalError {
    match error {
        sled::Error::Io(error) => JournalError::io(operation, error),
        sled::Error::Corruption { at, .. } => JournalError::corrupted(
            format!("{operation}: the log is damaged"),
            format!("{at:?}"),
        ),
        // sled reports a damaged `conf` as unsupported settings.
        sled::Error::Unsupported(reason) => {
            JournalError::corrupted(format!("{operation}: {reason}"), "the settings in conf")
        }
        other => JournalError::failed(format!("{operation}: {other}")),
    }
}

/// Converts sled's errors and panics into journal errors, so that the calling thread survives.
fn guarded<T>(
    operation: &str,
    work: impl FnOnce() -> Result<T, sled::Error>,
) -> Result<T, JournalError> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => result.map_err(|failure| error(operation, &failure)),
        Err(_) => Err(JournalError::failed(format!(
            "{operation}: the database panicked"
        ))),
    }
}

impl Database {
    fn open(folder: &Path) -> Result<Database, JournalError> {
        let config = sled::Config::new()
            .path(folder)
            .segment_size(STORE_SEGMENT_BYTES)
            .mode(sled::Mode::HighThroughput)
            .flush_every_ms(None)
            .cache_capacity(STORE_CACHE_BYTES)
            .use_compression(false);
        // After a failed sync, Linux keeps the unwritten pages cached as if they were clean.
        // Recovery must not rely on data that never reached the disk.
        evict_page_cache(&folder.join("db"));
        read_through(&folder.join("db"))?;
        delete_unfinished(folder)?;
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()));
        let Ok(opened) = opened else {
            let place = folder.to_string_lossy().into_owned();
            return Err(JournalError::corrupted(
                "the log is so damaged that it cannot be opened",
                place,
            ));
        };
        let tree = opened.map_err(|failure| error("opening the log", &failure))?;
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .open(folder.join("db"))
            .map_err(|failure| JournalError::io("opening the log", &failure))?;
        Ok(Database {
            tree,
            file,
            _closed: AwaitClosed {
                database_file: folder.join("db"),
            },
        })
    }

    fn sync(&self) -> Result<(), JournalError> {
        let synced = self.file.sync_data();
        synced.map_err(|error| JournalError::io("syncing", &error))
    }

    fn flush_and_sync(&self) -> Result<(), JournalError> {
        guarded("flushing", || self.tree.flush())?;
        self.sync()
    }

    /// Adds the chunks from batch `first` on that `source` has gained since the last call, and drops
    /// those that it has lost. Chunks are only ever added at the end and removed from the start.
    fn catch_up(&self, source: &sled::Db, first: u64) -> Result<(), JournalError> {
        guarded("copying the log", || {
            let (Some((oldest, _)), Some((newest, _))) = (source.first()?, source.last()?) else {
                return Ok(());
            };
            let start = self
                .tree
                .last()?
                .map_or(key(first, 0).to_vec(), |it| it.0.to_vec());
            for pair in source.range(start..=newest.to_vec()) {
                let (key, value) = pair?;
                self.tree.insert(key, value)?;
            }
            for key in self.tree.range(..oldest).keys() {
                self.tree.remove(key?)?;
            }
            Ok(())
        })?;
        self.flush_and_sync()
    }
}

impl SledStore {
    /// Opens the store of a journal's directory.
    pub(crate) fn open(directory: &Path, mark: MarkFile) -> Result<SledStore, JournalError> {
        let folder = directory.join("log");
        // A previous instance in this process may still hold the file.
        await_free(&folder.join("db"));
        sled_swap::complete(&folder)?;
        sled_swap::clean_up(&folder)?;
        let store = SledStore {
            database: RwLock::new(Some(Database::open(&folder)?)),
            folder,
            chunks: ChunkFiles::open(directory)?,
            pending: Mutex::default(),
            mark: Mutex::new(mark),
            uncounted: AtomicUsize::default(),
            unsynced: AtomicUsize::default(),
            file_bytes: AtomicU64::default(),
        };
        store.check_no_blobs()?;
        Ok(store)
    }

    fn database(&self) -> Result<MappedRwLockReadGuard<'_, Database>, JournalError> {
        let database = RwLockReadGuard::try_map(self.database.read(), Option::as_ref);
        database.map_err(|_| JournalError::failed("the log could not be reopened after an erasure"))
    }

    /// Runs an operation on sled's tree.
    fn tree<T>(
        &self,
        operation: &str,
        work: impl FnOnce(&sled::Db) -> Result<T, sled::Error>,
    ) -> Result<T, JournalError> {
        let database = self.database()?;
        guarded(operation, || work(&database.tree))
    }

    /// Builds a new database with the batches from `first` on, and commits to it. Writers wait only
    /// for the last few chunks. Leaves both databases closed, unless it fails before closing.
    fn copy_from(&self, first: u64) -> (Result<(), JournalError>, Option<Exclusive<'_>>) {
        let folder = sled_swap::copy_folder(&self.folder);
        let copy_most = || {
            sled_swap::clean_up(&self.folder)?;
            let copy = Database::open(&folder)?;
            sync_directory(&folder)?;
            sync_directory(&self.folder)?;
            for _ in 0..UNLOCKED_COPY_PASSES {
                copy.catch_up(&self.database()?.tree, first)?;
            }
            Ok(copy)
        };
        let copy = match copy_most() {
            Ok(copy) => copy,
            Err(error) => return (Err(error), None),
        };
        let mut database = self.database.write();
        let copied = database
            .as_ref()
            .ok_or(JournalError::Closed)
            .and_then(|it| {
                copy.catch_up(&it.tree, first)?;
                drop(copy);
                sync_file(&folder.join("db"))
            });
        if copied.is_err() {
            return (copied, None);
        }
        *database = None;
        (sled_swap::commit(&self.folder), Some(database))
    }

    /// Syncs the files and directory entries of a new database.
    pub(crate) fn sync_layout(&self) -> Result<(), JournalError> {
        sync_file(&self.folder.join("conf"))?;
        sync_file(&self.folder.join("db"))?;
        sync_directory(&self.folder.join("blobs"))?;
        sync_directory(&self.folder)
    }

    /// Accounts for inserted or removed bytes, and syncs before sled has too much unsynced data.
    fn account(&self, bytes: usize) -> Result<(), JournalError> {
        let uncounted = self.uncounted.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if uncounted < STORE_UNCOUNTED_BYTES_MAX {
            return Ok(());
        }
        self.flush_database()?;
        if self.unsynced.load(Ordering::Relaxed) < STORE_UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        self.sync()
    }

    fn flush_database(&self) -> Result<(), JournalError> {
        self.uncounted.store(0, Ordering::Relaxed);
        let written = self.tree("flushing", |it| it.flush())?;
        self.unsynced.fetch_add(written, Ordering::Relaxed);
        Ok(())
    }

    /// The value in sled: a chunk or a pointer.
    fn stored(&self, batch: u64, chunk: u32) -> Result<Option<Vec<u8>>, JournalError> {
        let found = self.tree("reading", |it| it.get(key(batch, chunk)))?;
        Ok(found.map(|value| value.to_vec()))
    }

    /// The value of a deferred insert.
    fn pending(&self, batch: u64, chunk: u32) -> Option<Vec<u8>> {
        let pending = self.pending.lock();
        let found = pending.binary_search_by_key(&(batch, chunk), |it| (it.0, it.1));
        found.ok().map(|at| pending[at].2.clone())
    }

    fn check_no_blobs(&self) -> Result<(), JournalError> {
        let blobs = self.folder.join("blobs");
        // If no file descriptor is available, a later check will catch it.
        if fs::read_dir(&blobs).is_ok_and(|mut files| files.next().is_some()) {
            let place = blobs.to_string_lossy().into_owned();
            let what = "data was written to files that are never made durable";
            return Err(JournalError::corrupted(what, place));
        }
        Ok(())
    }
}

impl BatchStore for SledStore {
    fn write(&self, batch: u64, chunk: u32, value: &[u8]) -> Result<(), JournalError> {
        let place = self.chunks.add(batch, value)?;
        let value = place.map_or_else(|| value.to_vec(), ChunkPointer::encode);
        self.pending.lock().push_back((batch, chunk, value));
        Ok(())
    }

    fn flush(&self) -> Result<(), JournalError> {
        self.chunks.sync()?;
        loop {
            let next = self.pending.lock().front().cloned();
            let Some((batch, chunk, value)) = next else {
                return self.flush_database();
            };
            self.tree("writing", |it| {
                it.insert(key(batch, chunk), value.as_slice())
            })?;
            // Dequeue only after the insert, so that readers always find the chunk.
            self.pending.lock().pop_front();
            self.account(value.len())?;
        }
    }

    fn sync(&self) -> Result<(), JournalError> {
        // Reset first, because this sync does not cover concurrent writes.
        self.unsynced.store(0, Ordering::Relaxed);
        self.database()?.sync()
    }

    fn read(&self, batch: u64, chunk: u32) -> Result<Option<Vec<u8>>, JournalError> {
        let value = match self.pending(batch, chunk) {
            None => self.stored(batch, chunk)?,
            pending => pending,
        };
        let Some(place) = value.as_deref().and_then(ChunkPointer::decode) else {
            return Ok(value);
        };
        let found = self.chunks.read(place)?;
        // The batch may have been removed concurrently.
        if found.is_none() && self.stored(batch, chunk)?.is_some() {
            return Err(missing_chunk(batch, chunk));
        }
        Ok(found)
    }

    fn remove(&self, retired: Retired) -> Result<(), JournalError> {
        for chunk in 0..retired.chunks {
            let removed = self.tree("removing", |it| it.remove(key(retired.batch, chunk)))?;
            self.account(removed.map_or(0, |value| value.len()))?;
        }
        if self.chunks.can_retire_after(retired.batch)
            && let Some((oldest, _)) = self.tree("reading", |it| it.first())?
        {
            self.chunks.retire(decode_key(&oldest)?.0);
        }
        Ok(())
    }

    fn last(&self) -> Result<Option<(u64, u32, Vec<u8>)>, JournalError> {
        let Some((key, _)) = self.tree("reading", |it| it.last())? else {
            return Ok(None);
        };
        let (batch, chunk) = decode_key(&key)?;
        let value = self.read(batch, chunk)?;
        Ok(value.map(|value| (batch, chunk, value)))
    }

    fn scan(&self, visit: &mut ChunkVisitor<'_>) -> Result<(), JournalError> {
        let mut pairs = self.database()?.tree.iter();
        while let Some((key, value)) = guarded("reading", || pairs.next().transpose())? {
            let (batch, chunk) = decode_key(&key)?;
            match ChunkPointer::decode(&value) {
                None => visit(batch, chunk, &value)?,
                // A file can be deleted before the removal of its pointers is durable. Recovery
                // treats an empty chunk as corruption only in a batch that is still needed.
                Some(place) => visit(batch, chunk, &self.chunks.read(place)?.unwrap_or_default())?,
            }
        }
        Ok(())
    }

    fn mark(&self) -> Result<u64, JournalError> {
        Ok(self.mark.lock().batch())
    }

    fn save_mark(&self, batch: u64) -> Result<(), JournalError> {
        self.check_no_blobs()?;
        self.mark.lock().save(batch)
    }

    fn separate(&self, first: u64) {
        self.chunks.separate(first);
    }

    fn erase_before(&self, first: u64) -> Result<bool, JournalError> {
        let (copied, closed) = self.copy_from(first);
        if let Some(mut database) = closed {
            sled_swap::complete(&self.folder)?;
            let reopened = Database::open(&self.folder)?;
            reopened.flush_and_sync()?;
            *database = Some(reopened);
        }
        let cleaned = sled_swap::clean_up(&self.folder);
        let erased = (copied.and(cleaned)).and_then(|()| self.chunks.erase_before(first));
        if let Err(error) = &erased {
            tracing::warn!(%error, "deleted data could not be erased from the log");
        }
        Ok(erased.is_ok())
    }

    /// Does not wait for an erasure, because the event loop calls it.
    fn disk_bytes(&self) -> u64 {
        if let Some(database) = self.database.try_read()
            && let Some(Ok(file)) = database.as_ref().map(|it| it.file.metadata())
        {
            self.file_bytes
                .store(size_on_disk(&file), Ordering::Relaxed);
        }
        self.file_bytes.load(Ordering::Relaxed) + self.chunks.disk_bytes()
    }
}

#[cfg(unix)]
fn size_on_disk(file: &Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(file) * 512
}

#[cfg(not(unix))]
fn size_on_disk(file: &Metadata) -> u64 {
    file.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: [u8; 5000] = [7; 5000];

    fn create(directory: &Path) -> SledStore {
        fs::create_dir(directory).unwrap();
        let mark = MarkFile::create(&directory.join("acknowledged")).unwrap();
        SledStore::open(directory, mark).unwrap()
    }

    fn copy(from: &Path, to: &Path) {
        fs::create_dir_all(to).unwrap();
        for entry in fs::read_dir(from).unwrap() {
            let path = entry.unwrap().path();
            let copied = to.join(path.file_name().unwrap());
            if path.is_dir() {
                copy(&path, &copied);
            } else {
                fs::copy(path, copied).unwrap();
            }
        }
    }

    /// sled may persist inserts at any time, while a power loss drops unsynced chunk file data.
    #[test]
    #[cfg_attr(windows, ignore = "Windows cannot read a file that sled has locked")]
    fn sled_never_points_to_an_unsynced_chunk() {
        let folder = tempfile::tempdir().unwrap();
        let directory = folder.path().join("data");
        let store = create(&directory);
        let mut synced = 0;
        for batch in 1..5 {
            store.write(batch, 0, &LARGE).unwrap();
            store.write(batch, 1, b"small").unwrap();
            assert_eq!(store.read(batch, 0).unwrap().unwrap(), LARGE);
            assert_eq!(store.read(batch, 1).unwrap().unwrap(), b"small");
            store.flush_database().unwrap();
            let cut = folder.path().join(format!("cut {batch}"));
            copy(&directory, &cut);
            let file = File::options().write(true).open(cut.join("chunks/1"));
            file.unwrap().set_len(synced).unwrap();
            let found =
                SledStore::open(&cut, MarkFile::open(&cut.join("acknowledged")).unwrap()).unwrap();
            let mut chunks = Vec::new();
            let visited = found.scan(&mut |batch, chunk, value| {
                chunks.push((batch, chunk, value.len()));
                Ok(())
            });
            visited.unwrap();
            let before = (1..batch).flat_map(|it| [(it, 0, LARGE.len()), (it, 1, 5)]);
            assert_eq!(chunks, before.collect::<Vec<_>>());
            store.flush().unwrap();
            store.sync().unwrap();
            synced += LARGE.len() as u64;
        }
    }
    /// sled reuses segments whose old contents are still needed after a power loss.
    #[test]
    fn unsynced_sled_writes_are_bounded() {
        const BATCHES: u64 = 30_000;
        let folder = tempfile::tempdir().unwrap();
        let store = create(&folder.path().join("data"));
        let check = || {
            let unsynced = store.unsynced.load(Ordering::Relaxed);
            let at_once = 20 * STORE_UNCOUNTED_BYTES_MAX;
            assert!(unsynced < STORE_UNSYNCED_BYTES_MAX + at_once, "{unsynced}");
        };
        for batch in 1..=BATCHES {
            store.write(batch, 0, &[7; 900]).unwrap();
            if batch % 100 == 0 {
                store.flush().unwrap();
                check();
            }
        }
        for batch in 1..BATCHES {
            store.remove(Retired { batch, chunks: 1 }).unwrap();
            check();
        }
    }
}
