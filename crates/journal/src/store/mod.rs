//! Storage for batches, snapshots and marker files.

mod background_sync;
mod chunk_files;
mod directory;
mod directory_format;
mod erasure_stamp;
mod file_cache;
mod files;
mod held_file;
mod mark_file;
mod markers;
mod memory;
mod permissions;
mod record_reader;
mod sled_store;
mod sled_swap;
mod snapshot_folder;
mod snapshot_reader;
mod snapshots;
mod staging;
mod unfinished_snapshot;

use crate::error::JournalError;
use crate::format::Retired;

pub(crate) use directory::{DirectoryLock, open_directory};
pub(crate) use directory_format::format_of_level;
pub(crate) use markers::MarkerFiles;
pub(crate) use memory::MemoryStore;
pub(crate) use record_reader::RecordReader;
pub use snapshot_reader::{OpenSnapshot, SnapshotFileReader, SnapshotPieces};
pub(crate) use snapshots::SnapshotStore;
pub(crate) use staging::StagingSize;
#[cfg(any(test, feature = "testing"))]
pub(crate) use staging::{BLOCK_BYTES, StagedStore, StagingFile};
pub(crate) use unfinished_snapshot::UnfinishedSnapshot;

/// Called with the batch number, chunk number and value of each chunk, in order.
pub(crate) type ChunkVisitor<'a> = dyn FnMut(u64, u32, &[u8]) -> Result<(), JournalError> + 'a;

/// Stores the chunks of batches, and the number of the last batch known to be durable.
///
/// To be correct, an implementation must
/// - keep all writes and removals made before a successful `sync`,
/// - after a crash, hold a prefix of the writes and removals,
/// - return a value exactly as written, or an error, or nothing.
///
/// One thread at a time writes, another may drain, and any thread may read.
pub(crate) trait BatchStore: Send + Sync {
    /// Writes one chunk. A batch's chunks arrive in order and are readable after `flush`.
    fn write(&self, batch: u64, chunk: u32, value: &[u8]) -> Result<(), JournalError>;

    /// Passes all writes to the operating system.
    fn flush(&self) -> Result<(), JournalError>;

    /// Makes all flushed writes durable.
    fn sync(&self) -> Result<(), JournalError>;

    /// Reads one chunk, or `None` if it does not exist.
    fn read(&self, batch: u64, chunk: u32) -> Result<Option<Vec<u8>>, JournalError>;

    /// Removes all chunks of a batch.
    fn remove(&self, retired: Retired) -> Result<(), JournalError>;

    /// Returns the last chunk of the last batch. Valid only before the first write.
    fn last(&self) -> Result<Option<(u64, u32, Vec<u8>)>, JournalError>;

    /// Visits all chunks in order. Valid only before the first write.
    fn scan(&self, visit: &mut ChunkVisitor<'_>) -> Result<(), JournalError>;

    /// The last value passed to `save_mark`, initially 0.
    fn mark(&self) -> Result<u64, JournalError>;

    /// Durably records that all batches up to `batch` are durable.
    fn save_mark(&self, batch: u64) -> Result<(), JournalError>;

    /// Whether `drain` has urgent work.
    fn needs_drain(&self) -> bool {
        false
    }

    /// Runs one bounded step of moving staged batches to the log store. Unless `everything` is set,
    /// only urgent work is done. Returns whether more work remains.
    fn drain(&self, everything: bool) -> Result<bool, JournalError> {
        let _ = everything;
        Ok(false)
    }

    /// Drains and syncs everything. No writes may follow.
    fn finish(&self) -> Result<(), JournalError> {
        Ok(())
    }

    /// Keeps the batches from `first` on, none of which is written yet, out of the files of earlier
    /// ones.
    fn separate(&self, first: u64) {
        let _ = first;
    }

    /// Leaves no byte of the batches before `first` in any file. They must have been separated, and
    /// a synced batch must declare them unneeded. May run beside the writer and the drainer.
    /// Returns `false` if that is impossible for now, but the store is intact.
    fn erase_before(&self, first: u64) -> Result<bool, JournalError> {
        let _ = first;
        Ok(true)
    }

    /// Bytes on disk.
    fn disk_bytes(&self) -> u64;
}
