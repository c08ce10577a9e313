//! Snapshots: a file of checksummed pieces for each of their layers, beside the rounds. The journal says which one
//! counts; all others are left-overs and deleted at opening. What else is in their folder stays.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use rustc_hash::FxHashSet;

use crate::error::JournalError;
use crate::format::{
    SNAPSHOT_END_BYTES, SNAPSHOT_HEADER_BYTES, SnapshotInfo, SnapshotName, snapshot_end,
};

use super::files::make_folder;
use super::held_file;
use super::memory::{Kept, MemorySnapshots};
use super::snapshot_reader::{
    OpenSnapshot, SnapshotFileReader, damaged, index_of, open_error, read_error,
};
use super::unfinished_snapshot::{UnfinishedSnapshot, leave_room};

/// Where snapshots are kept.
#[derive(Clone, Debug)]
pub(crate) enum SnapshotHome {
    Memory(MemorySnapshots),
    Directory(PathBuf),
}

impl SnapshotHome {
    pub(crate) fn in_memory() -> SnapshotHome {
        SnapshotHome::Memory(MemorySnapshots::default())
    }

    /// Whether snapshots in memory meet a full disk.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn set_full(&self, full: bool) {
        if let SnapshotHome::Memory(kept) = self {
            kept.lock().full = full;
        }
    }

    /// In a folder of the journal's directory.
    pub(crate) fn in_directory(directory: &Path) -> Result<SnapshotHome, JournalError> {
        let folder = directory.join("snapshots");
        make_folder(&folder)?;
        Ok(SnapshotHome::Directory(folder))
    }

    /// Begins a snapshot, which is found under its name only once it was published.
    pub(crate) fn begin(&self, name: SnapshotName) -> Result<UnfinishedSnapshot, JournalError> {
        match self {
            SnapshotHome::Memory(snapshots) => {
                Ok(UnfinishedSnapshot::in_memory(name, Arc::clone(snapshots)))
            }
            SnapshotHome::Directory(folder) => UnfinishedSnapshot::in_folder(name, folder),
        }
    }

    /// Deletes a snapshot. One that cannot be deleted is in nobody's way, and goes at the next
    /// opening.
    pub(crate) fn delete(&self, name: SnapshotName) {
        match self {
            SnapshotHome::Memory(snapshots) => {
                snapshots.lock().snapshots.remove(&name);
            }
            SnapshotHome::Directory(folder) => {
                if let Err(error) = held_file::delete(&folder.join(name.file())) {
                    tracing::warn!(%error, file = name.file(), "an old snapshot stays");
                }
            }
        }
        self.forget_index(name);
    }

    /// Puts an index beside a snapshot. It need not be durable: without it the snapshot is read whole.
    pub(crate) fn write_index(&self, name: SnapshotName, index: &[u8]) -> Result<(), JournalError> {
        match self {
            SnapshotHome::Memory(kept) => {
                let index = Bytes::copy_from_slice(index);
                kept.lock().indexes.insert(name, index);
                Ok(())
            }
            SnapshotHome::Directory(folder) => {
                leave_room(folder, index.len())?;
                let written = fs::write(index_of(&folder.join(name.file())), index);
                written.map_err(|error| JournalError::io("writing an index", &error))
            }
        }
    }

    /// Deletes the index of a snapshot, if it has one.
    pub(crate) fn forget_index(&self, name: SnapshotName) {
        match self {
            SnapshotHome::Memory(snapshots) => {
                snapshots.lock().indexes.remove(&name);
            }
            SnapshotHome::Directory(folder) => {
                let _ = fs::remove_file(index_of(&folder.join(name.file())));
            }
        }
    }

    /// Checks that the snapshots that count are whole, and deletes all others.
    pub(crate) fn check(&self, counting: Vec<(SnapshotName, u64)>) -> Result<(), JournalError> {
        match self {
            SnapshotHome::Memory(snapshots) => {
                let names = counting.iter().map(|(name, _)| *name).collect::<Vec<_>>();
                let Kept {
                    snapshots, indexes, ..
                } = &mut *snapshots.lock();
                snapshots.retain(|name, _| names.contains(name));
                indexes.retain(|name, _| names.contains(name));
                match names.into_iter().find(|name| !snapshots.contains_key(name)) {
                    Some(name) => Err(damaged("is missing", &name.file())),
                    None => Ok(()),
                }
            }
            SnapshotHome::Directory(folder) => {
                for (name, bytes) in &counting {
                    check_end(&folder.join(name.file()), *bytes)?;
                }
                let keep = counting
                    .iter()
                    .map(|(name, _)| folder.join(name.file()))
                    .flat_map(|path| [index_of(&path), path])
                    .collect::<FxHashSet<_>>();
                let list = |error: io::Error| JournalError::io("listing the snapshots", &error);
                for file in fs::read_dir(folder).map_err(list)? {
                    let file = file.map_err(list)?;
                    let is_own = SnapshotName::is_file_of_any(&file.file_name().to_string_lossy());
                    if is_own && !keep.contains(&file.path()) {
                        let delete = |e: io::Error| JournalError::io("deleting a file", &e);
                        fs::remove_file(file.path()).map_err(delete)?;
                    }
                }
                Ok(())
            }
        }
    }

    /// Opens a snapshot that counts.
    pub(crate) fn read(
        &self,
        group: u32,
        info: SnapshotInfo,
    ) -> Result<OpenSnapshot, JournalError> {
        let files = info
            .files(group)
            .map(|(name, bytes)| self.read_file(name, bytes));
        let layers = files.collect::<Result<_, _>>()?;
        Ok(OpenSnapshot { info, layers })
    }

    fn read_file(
        &self,
        name: SnapshotName,
        bytes: u64,
    ) -> Result<SnapshotFileReader, JournalError> {
        match self {
            SnapshotHome::Memory(snapshots) => {
                let kept = snapshots.lock();
                let pieces = kept.snapshots.get(&name).cloned();
                let pieces = pieces.ok_or_else(|| damaged("is missing", &name.file()))?;
                let index = kept.indexes.get(&name).cloned();
                Ok(SnapshotFileReader::of_pieces(bytes, pieces, index))
            }
            SnapshotHome::Directory(folder) => {
                SnapshotFileReader::open(bytes, name, folder.join(name.file()))
            }
        }
    }
}

/// Checks the end of a file: whether all of it is there, at little cost.
fn check_end(path: &Path, bytes: u64) -> Result<(), JournalError> {
    let mut file = File::open(path).map_err(|error| open_error(&error, path))?;
    let around = (SNAPSHOT_HEADER_BYTES + SNAPSHOT_END_BYTES) as u64;
    let mut end = [0; SNAPSHOT_END_BYTES];
    let length = file
        .metadata()
        .map_err(|error| read_error(&error, path))?
        .len();
    if length < around + bytes {
        return Err(damaged("is cut off", &path.to_string_lossy()));
    }
    file.seek(SeekFrom::Start(length - SNAPSHOT_END_BYTES as u64))
        .map_err(|error| read_error(&error, path))?;
    file.read_exact(&mut end)
        .map_err(|error| read_error(&error, path))?;
    let pieces = (length - around - bytes) / 8;
    if end != snapshot_end(pieces, bytes) {
        return Err(damaged(
            "does not end as it should",
            &path.to_string_lossy(),
        ));
    }
    Ok(())
}
