//! Files and folders whose content and names are to be durable.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::Path;

use super::private;
use crate::error::JournalError;

/// Makes names and removals in a directory durable.
#[cfg(not(windows))]
pub(crate) fn sync_directory(path: &Path) -> Result<(), JournalError> {
    File::open(path)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| JournalError::io("syncing a directory", &error))
}

/// Windows opens no directory as a file, and its file system keeps a journal of names.
#[cfg(windows)]
pub(crate) fn sync_directory(_: &Path) -> Result<(), JournalError> {
    Ok(())
}

/// Gives a durable file another name in its folder. The name is durable once the folder was synced.
#[cfg(not(windows))]
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Here no folder can be synced, so the name is written through before this returns.
#[cfg(windows)]
pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    // Only a canonical path may be longer than 260 characters.
    let folder = fs::canonicalize(to.parent().unwrap_or(Path::new(".")))?;
    let inside = |path: &Path| path.file_name().map(|name| folder.join(name));
    match (inside(from), inside(to)) {
        (Some(from), Some(to)) => atomicwrites::replace_atomic(&from, &to),
        _ => Err(io::ErrorKind::InvalidFilename.into()),
    }
}

/// Makes a folder, if it is not there, and its name durable. Only its owner may enter it.
pub(crate) fn make_folder(path: &Path) -> Result<(), JournalError> {
    private::make_folder(path).map_err(|error| JournalError::io("making a folder", &error))?;
    path.parent().map_or(Ok(()), sync_directory)
}

/// Makes a file's content durable.
pub(crate) fn sync_file(path: &Path) -> Result<(), JournalError> {
    // Windows syncs only what may be written.
    OpenOptions::new()
        .write(true)
        .open(path)
        .and_then(|file| file.sync_all())
        .map_err(|error| JournalError::io("syncing a file", &error))
}

/// Has the system drop what it keeps of a file in memory, as far as that is not to be written.
#[cfg(target_os = "linux")]
pub(crate) fn forget_cached(path: &Path) {
    use rustix::fs::{Advice, fadvise};
    // It is advice: a file system that does not take it keeps no log from being opened.
    let _ = File::open(path).map(|file| fadvise(file, 0, None, Advice::DontNeed));
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn forget_cached(_: &Path) {}

/// Fills `into` with what stands in a file from a position on.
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

/// The same as [`read_at`] if the system has all of that in memory.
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

/// Other systems do not tell.
#[cfg(not(target_os = "linux"))]
pub(crate) fn read_cached(_: &File, _: u64, _: &mut [u8]) -> io::Result<()> {
    Err(io::ErrorKind::WouldBlock.into())
}
