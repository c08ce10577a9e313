//! Append-only files for large chunks, which avoid sled's roughly 4x write amplification.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::JournalError;
use crate::limits::CHUNK_FILE_BYTES;

use super::file_cache::{CachedFile, FileCache};
use super::files::{make_folder, read_at, sync_directory};
use super::held_file::HeldFile;
use super::permissions;

/// Smaller chunks are stored in sled itself.
const FILED_CHUNK_BYTES_MIN: usize = 1024;

/// The version tag that distinguishes a pointer from an inline chunk in sled.
const POINTER_VERSION: u32 = 2;
const POINTER_BYTES: usize = 20;

/// The location of a chunk in a chunk file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkPointer {
    file: u64,
    offset: u32,
    bytes: u32,
}

impl ChunkPointer {
    /// Encodes the value stored in sled, little-endian: version (4 bytes), file (8), offset (4),
    /// length (4).
    pub(super) fn encode(self) -> Vec<u8> {
        let mut value = Vec::with_capacity(POINTER_BYTES);
        value.extend_from_slice(&POINTER_VERSION.to_le_bytes());
        value.extend_from_slice(&self.file.to_le_bytes());
        value.extend_from_slice(&self.offset.to_le_bytes());
        value.extend_from_slice(&self.bytes.to_le_bytes());
        value
    }

    /// Returns `None` if the value is an inline chunk.
    pub(super) fn decode(value: &[u8]) -> Option<ChunkPointer> {
        let value: &[u8; POINTER_BYTES] = value.try_into().ok()?;
        let word = |at: usize| {
            u32::from_le_bytes([value[at], value[at + 1], value[at + 2], value[at + 3]])
        };
        (word(0) == POINTER_VERSION).then(|| ChunkPointer {
            file: u64::from(word(4)) | u64::from(word(8)) << 32,
            offset: word(12),
            bytes: word(16),
        })
    }
}

/// The files in `chunks/`. Supports one writer and concurrent readers.
///
/// A file holds consecutive batches and is immutable once the next file exists. File numbers
/// increase and are at least the file's first batch number, so a file can be deleted when the next
/// file's number is at most the oldest stored batch. A batch lies in one file unless it was
/// rewritten.
///
/// Running out of file descriptors is not fatal: reads use the [`FileCache`], and chunks are stored
/// in sled while no file can be created.
pub(super) struct ChunkFiles {
    folder: PathBuf,
    /// Whether the folder exists.
    is_prepared: AtomicBool,
    /// Each file and its size, by file number.
    files: Mutex<BTreeMap<u64, (Arc<CachedFile>, u64)>>,
    /// Locked only by the writer and an erasure.
    last: Mutex<Option<ActiveFile>>,
    /// No file has batches both before this one and from it on.
    boundary: AtomicU64,
}

/// The file that chunks are added to.
struct ActiveFile {
    file: Arc<HeldFile>,
    number: u64,
    bytes: u64,
    /// The last batch in the file.
    batch: u64,
    is_synced: bool,
}

impl ActiveFile {
    fn sync(&mut self) -> Result<(), JournalError> {
        if !self.is_synced {
            let synced = self.file.file().and_then(File::sync_data);
            synced.map_err(|error| JournalError::io("syncing a file of the log", &error))?;
            self.is_synced = true;
        }
        Ok(())
    }

    fn accepts(&self, batch: u64, boundary: u64) -> bool {
        let crosses = self.batch < boundary && boundary <= batch;
        self.batch == batch || (self.bytes < CHUNK_FILE_BYTES && !crosses)
    }
}

/// No prefix identifies the file: each chunk is checked against its batch when it is read.
fn cached(path: PathBuf, file: &Arc<HeldFile>) -> Arc<CachedFile> {
    Arc::new(FileCache::global().insert(path, file, &[]))
}

impl ChunkFiles {
    /// Opens the existing files for reading. New chunks go into a new file.
    pub(super) fn open(directory: &Path) -> Result<ChunkFiles, JournalError> {
        let list = |error: io::Error| JournalError::io("listing the files of the log", &error);
        let mut files = BTreeMap::new();
        let folder = directory.join("chunks");
        match fs::read_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            entries => {
                for entry in entries.map_err(list)? {
                    let entry = entry.map_err(list)?;
                    if let Ok(number) = entry.file_name().to_string_lossy().parse() {
                        let file = File::open(entry.path()).map_err(list)?;
                        let bytes = file.metadata().map_err(list)?.len();
                        let file = Arc::new(HeldFile::new(file));
                        files.insert(number, (cached(entry.path(), &file), bytes));
                    }
                }
            }
        }
        Ok(ChunkFiles {
            folder,
            is_prepared: AtomicBool::default(),
            files: Mutex::new(files),
            last: Mutex::default(),
            boundary: AtomicU64::default(),
        })
    }

    fn path(&self, number: u64) -> PathBuf {
        self.folder.join(number.to_string())
    }

    /// Creates the next file.
    fn begin(&self, batch: u64) -> Result<ActiveFile, JournalError> {
        if !self.is_prepared.load(Ordering::Relaxed) {
            make_folder(&self.folder)?;
            self.is_prepared.store(true, Ordering::Relaxed);
        }
        let after = self.files.lock().keys().last().map_or(0, |last| last + 1);
        let number = batch.max(after);
        let (mut new, path) = (permissions::file_options(), self.path(number));
        // Appending, since on Windows a read moves the position.
        let file = new.read(true).append(true).create_new(true).open(&path);
        let file = file.map_err(|error| JournalError::io("creating a file of the log", &error))?;
        sync_directory(&self.folder).inspect_err(|_| drop(fs::remove_file(&path)))?;
        let file = Arc::new(HeldFile::new(file));
        let reader = cached(path, &file);
        self.files.lock().insert(number, (reader, 0));
        Ok(ActiveFile {
            file,
            number,
            bytes: 0,
            batch,
            is_synced: true,
        })
    }

    /// Appends a chunk, or returns `None` if it must be stored in sled. The chunks of a batch must
    /// be added consecutively.
    pub(super) fn add(
        &self,
        batch: u64,
        chunk: &[u8],
    ) -> Result<Option<ChunkPointer>, JournalError> {
        if chunk.len() < FILED_CHUNK_BYTES_MIN {
            return Ok(None);
        }
        let active = &mut *self.last.lock();
        let last = match active {
            Some(last) if last.accepts(batch, self.boundary.load(Ordering::SeqCst)) => last,
            _ => {
                active.as_mut().map_or(Ok(()), ActiveFile::sync)?;
                let begun = self.begin(batch).inspect_err(|error| {
                    tracing::warn!(%error, "cannot create a chunk file; log writes will be slower");
                });
                let Ok(next) = begun else {
                    return Ok(None);
                };
                active.insert(next)
            }
        };
        last.is_synced = false;
        let written = last.file.file().and_then(|mut file| file.write_all(chunk));
        written.map_err(|error| JournalError::io("writing a file of the log", &error))?;
        let pointer = ChunkPointer {
            file: last.number,
            offset: last.bytes as u32,
            bytes: chunk.len() as u32,
        };
        last.batch = batch;
        last.bytes += chunk.len() as u64;
        if let Some((_, bytes)) = self.files.lock().get_mut(&last.number) {
            *bytes = last.bytes;
        }
        Ok(Some(pointer))
    }

    pub(super) fn sync(&self) -> Result<(), JournalError> {
        self.last.lock().as_mut().map_or(Ok(()), ActiveFile::sync)
    }

    /// A chunk, or `None` if its file is gone or ends before it.
    pub(super) fn read(&self, pointer: ChunkPointer) -> Result<Option<Vec<u8>>, JournalError> {
        let Some((file, _)) = self.files.lock().get(&pointer.file).cloned() else {
            return Ok(None);
        };
        let mut chunk = vec![0; pointer.bytes as usize];
        let offset = u64::from(pointer.offset);
        let handle = file.handle();
        match handle.and_then(|it| read_at(it.file()?, offset, &mut chunk)) {
            Ok(()) => Ok(Some(chunk)),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(JournalError::io("reading a file of the log", &error)),
        }
    }

    /// Whether removing `batch` allows a file to be deleted.
    pub(super) fn can_retire_after(&self, batch: u64) -> bool {
        self.files
            .lock()
            .keys()
            .nth(1)
            .is_some_and(|next| *next <= batch + 1)
    }

    /// Deletes the files that only hold batches before `oldest`. A failed deletion is harmless and
    /// is retried after the next open.
    pub(super) fn retire(&self, oldest: u64) {
        // Delete outside the lock, which would block log writes.
        let take_first = || {
            let mut files = self.files.lock();
            files.keys().nth(1).filter(|next| **next <= oldest)?;
            files.pop_first().map(|(number, _)| number)
        };
        while let Some(number) = take_first() {
            if let Err(error) = fs::remove_file(self.path(number)) {
                tracing::warn!(%error, number, "an obsolete chunk file could not be deleted");
            }
        }
    }

    /// Makes the batches from `first` on go into a new file.
    pub(super) fn separate(&self, first: u64) {
        self.boundary.store(first, Ordering::SeqCst);
    }

    /// Deletes the files of the batches before `first`, which must have been separated. That
    /// includes the last file, and any whose deletion has failed before.
    pub(super) fn erase_before(&self, first: u64) -> Result<(), JournalError> {
        let _closed = self.last.lock().take_if(|it| it.number < first);
        let _forgotten = {
            let mut files = self.files.lock();
            let kept = files.split_off(&first);
            std::mem::replace(&mut *files, kept)
        };
        let failed = |error: io::Error| JournalError::io("deleting a file of the log", &error);
        let is_gone = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
        let entries = match fs::read_dir(&self.folder) {
            Err(error) if is_gone(&error) => return Ok(()),
            entries => entries.map_err(failed)?,
        };
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let number = entry.file_name().to_string_lossy().parse::<u64>();
            if number.is_ok_and(|it| it < first)
                && let Err(error) = fs::remove_file(entry.path())
                && !is_gone(&error)
            {
                return Err(failed(error));
            }
        }
        sync_directory(&self.folder)
    }

    /// Bytes on disk.
    pub(super) fn disk_bytes(&self) -> u64 {
        self.files.lock().values().map(|(_, bytes)| bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pointer_is_distinguishable_from_an_inline_chunk() {
        let pointer = ChunkPointer {
            file: u64::MAX - 7,
            offset: 1 << 31,
            bytes: 9,
        };
        assert_eq!(ChunkPointer::decode(&pointer.encode()), Some(pointer));
        let mut chunk = Vec::new();
        crate::format::encode_chunk(&mut chunk, 1, 0, 1, 1, b"");
        assert_eq!(ChunkPointer::decode(&chunk), None);
        assert_eq!(ChunkPointer::decode(&chunk[..POINTER_BYTES]), None);
    }
}
