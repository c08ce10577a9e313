//! Portable file system helpers for durability and positional reads.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;

use super::permissions;
use crate::error::JournalError;

/// Makes file creations, renames and deletions in a directory durable.
#[cfg(not(windows))]
pub(crate) fn sync_directory(path: &Path) -> Result<(), JournalError> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| JournalError::io("syncing a directory", &error))
}

/// Windows cannot open a directory as a file, and its file system journals metadata.
#[cfg(windows)]
pub(crate) fn sync_directory(_: &Path) -> Result<(), JournalError> {
    Ok(())
}

/// Renames a synced file. The new name is durable once its folder is synced.
#[cfg(not(windows))]
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Windows cannot sync a folder, so the rename is write-through.
#[cfg(windows)]
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // Only a canonical path may be longer than 260 characters.
    let canonical = |path: &Path| -> io::Result<_> {
        let name = path.file_name().ok_or(io::ErrorKind::InvalidFilename)?;
        Ok(fs::canonicalize(path.parent().unwrap_or(Path::new(".")))?.join(name))
    };
    atomicwrites::replace_atomic(&canonical(from)?, &canonical(to)?)
}

/// Opens a file that others can still read. Returns `None` if another caller holds it.
#[cfg(not(windows))]
pub(crate) fn open_exclusive(path: &Path, options: &mut OpenOptions) -> io::Result<Option<File>> {
    let file = options.open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(fs::TryLockError::WouldBlock) => Ok(None),
        Err(fs::TryLockError::Error(error)) => Err(error),
    }
}

/// A lock on Windows would also keep readers out, so the share mode excludes writers instead.
#[cfg(windows)]
pub(crate) fn open_exclusive(path: &Path, options: &mut OpenOptions) -> io::Result<Option<File>> {
    use std::os::windows::fs::OpenOptionsExt;
    const FILE_SHARE_READ: u32 = 1;
    const FILE_SHARE_DELETE: u32 = 4;
    const ERROR_SHARING_VIOLATION: i32 = 32;
    options.share_mode(FILE_SHARE_READ | FILE_SHARE_DELETE);
    match options.open(path) {
        Err(error) if error.raw_os_error() == Some(ERROR_SHARING_VIOLATION) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Durably creates an owner-only folder if it is missing.
pub(crate) fn make_folder(path: &Path) -> Result<(), JournalError> {
    permissions::make_folder(path)
        .map_err(|error| JournalError::io("creating a directory", &error))?;
    path.parent().map_or(Ok(()), sync_directory)
}

/// Makes a file's content durable.
pub(crate) fn sync_file(path: &Path) -> Result<(), JournalError> {
    // Windows requires write access to sync.
    OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|file| file.sync_all())
        .map_err(|error| JournalError::io("syncing a file", &error))
}

/// Evicts a file's clean pages from the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn evict_page_cache(path: &Path) {
    use rustix::fs::{Advice, fadvise};
    // Best effort: lack of support must not prevent the log from opening.
    let _ = File::open(path).map(|file| fadvise(file, 0, None, Advice::DontNeed));
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn evict_page_cache(_: &Path) {}

/// Fills `into` from the given file position.
#[cfg(unix)]
pub(crate) fn read_at(file: &File, position: u64, into: &mut [u8]) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, into, position)
}

#[cfg(windows)]
pub(crate) fn read_at(file: &File, mut position: u64, mut into: &mut [u8]) -> io::Result<()> {
    while !into.is_empty() {
        match std::os::windows::fs::FileExt::seek_read(file, into, position)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            read => {
                position += read as u64;
                into = &mut into[read..];
            }
        }
    }
    Ok(())
}

/// Like [`read_at`], but fails with `WouldBlock` unless the whole range is in the page cache.
#[cfg(target_os = "linux")]
pub(crate) fn read_cached(file: &File, position: u64, into: &mut [u8]) -> io::Result<()> {
    use rustix::io::{ReadWriteFlags, preadv2};
    let length = into.len();
    let into = &mut [io::IoSliceMut::new(into)];
    match preadv2(file, into, position, ReadWriteFlags::NOWAIT) {
        Ok(read) if read == length => Ok(()),
        _ => Err(io::ErrorKind::WouldBlock.into()),
    }
}

/// Other systems have no non-blocking file read.
#[cfg(not(target_os = "linux"))]
pub(crate) fn read_cached(_: &File, _: u64, _: &mut [u8]) -> io::Result<()> {
    Err(io::ErrorKind::WouldBlock.into())
}
