//! Locks, initialises and opens a data directory. The crate's README lists its files.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use crate::error::JournalError;
use crate::format::SnapshotName;
use crate::store::BatchStore;

use super::directory_format::{self, BASE_FORMAT, WITHOUT_STAGING};
use super::erasure_stamp;
use super::files::{evict_page_cache, open_exclusive, sync_directory};
use super::mark_file::MarkFile;
use super::permissions;
use super::sled_store::SledStore;
use super::staging::{DiskFile, StagedStore, StagingSize};

/// The store of a directory.
pub(crate) type DirectoryStore = StagedStore<SledStore, DiskFile>;

/// An exclusive lock on a directory, released on drop.
#[derive(Debug)]
pub(crate) struct DirectoryLock {
    _file: File,
    directory: PathBuf,
}

impl DirectoryLock {
    fn take(directory: &Path) -> Result<DirectoryLock, JournalError> {
        let failed = |error: io::Error| JournalError::io("locking the directory", &error);
        let path = directory.join("lock");
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false);
        let Some(mut file) = open_exclusive(&path, &mut options).map_err(failed)? else {
            let holder = fs::read_to_string(&path).unwrap_or_default();
            return Err(JournalError::Locked {
                directory: directory.to_path_buf(),
                process_id: holder.trim().parse().ok(),
            });
        };
        // The process id is only informational: a full disk must not prevent opening.
        let named = file
            .set_len(0)
            .and_then(|()| file.seek(SeekFrom::Start(0)))
            .and_then(|_| writeln!(file, "{}", std::process::id()));
        if let Err(error) = named {
            tracing::warn!(%error, "the process id could not be written to the lock file");
        }
        Ok(DirectoryLock {
            _file: file,
            directory: directory.to_path_buf(),
        })
    }

    /// Raises the directory format, locking out the releases that cannot read it.
    pub(crate) fn raise_format(&self, format: u32) -> Result<(), JournalError> {
        directory_format::raise(&self.directory, format)
    }

    pub(crate) fn erased_at(&self) -> Option<u64> {
        erasure_stamp::read(&self.directory)
    }

    pub(crate) fn save_erased_at(&self, time_ms: u64) {
        erasure_stamp::write(&self.directory, time_ms);
    }
}

/// Locks and opens a directory, initialising it if it is new.
pub(crate) fn open_directory(
    directory: &Path,
    staging: StagingSize,
    reserve_bytes: usize,
) -> Result<(DirectoryLock, DirectoryStore), JournalError> {
    let failed = |error: io::Error| JournalError::io("creating a directory", &error);
    permissions::make_folder(directory).map_err(failed)?;
    if let Some(path) = find_conflicting_file(directory) {
        return Err(JournalError::failed(format!(
            "{} would be overwritten: move it away, or use an empty data directory",
            path.display()
        )));
    }
    let lock = DirectoryLock::take(directory)?;
    // A newer release may lay the directory out differently: refuse it before changing anything.
    directory_format::read(directory)?;
    // Create it before sled does, which would use default permissions.
    permissions::make_folder(&directory.join("log")).map_err(failed)?;
    permissions::restrict_directory(directory);
    let store = match open_store(directory, staging) {
        Err(full @ JournalError::Full { .. }) => {
            let reserve = directory.join("reserve");
            if fs::remove_file(reserve).is_err() {
                return Err(full);
            }
            tracing::warn!("the disk is full: the reserve file was deleted to open the journal");
            open_store(directory, staging)?
        }
        opened => opened?,
    };
    // Linux may cache a file that was read or written at once in large folios. Each batch would
    // then scan a whole folio and be accounted as writing all of it.
    evict_page_cache(&directory.join("front"));
    if let Err(error) = ensure_reserve(directory, reserve_bytes) {
        tracing::warn!(%error, "the disk space reserve could not be created");
    }
    Ok((lock, store))
}

/// Finds a foreign file that initialisation would overwrite. The journal creates `lock` first, so
/// files without it are not its own.
fn find_conflicting_file(directory: &Path) -> Option<PathBuf> {
    const WRITTEN: [&str; 6] = [
        "acknowledged",
        "front",
        "log/conf",
        "log/db",
        "reserve",
        "unsynced",
    ];
    let is_new = matches!(directory.join("format").try_exists(), Ok(false));
    if !is_new || MarkFile::open(&directory.join("acknowledged")).is_ok() {
        return None;
    }
    let within = |folder: &str, is_taken: fn(&str) -> bool| {
        let mut files = fs::read_dir(directory.join(folder)).ok()?.flatten();
        let taken = files.find(|file| is_taken(&file.file_name().to_string_lossy()));
        taken.map(|file| file.path())
    };
    let mut paths = WRITTEN.iter().map(|name| directory.join(name));
    let found = paths
        .find(|path| path.exists())
        .or_else(|| within("chunks", |name| name.parse::<u64>().is_ok()))
        .or_else(|| within("snapshots", SnapshotName::is_file_of_any));
    let is_pid_byte = |byte: &u8| matches!(byte, b'0'..=b'9' | b'\n' | 0);
    let lock = directory.join("lock");
    match fs::read(&lock) {
        Ok(holder) => (!holder.iter().all(is_pid_byte)).then_some(lock),
        Err(error) => found.filter(|_| error.kind() == io::ErrorKind::NotFound),
    }
}

fn open_store(directory: &Path, size: StagingSize) -> Result<DirectoryStore, JournalError> {
    let format = directory_format::read(directory)?;
    let mark = directory.join("acknowledged");
    let staging = directory.join("front");
    if format > Some(WITHOUT_STAGING) {
        // First, because recovery may already write what releases before 0.5.0 cannot read.
        directory_format::raise(directory, BASE_FORMAT)?;
        let log_store = SledStore::open(directory, MarkFile::open(&mark)?)?;
        return StagedStore::open(log_store, DiskFile::open(&staging)?, size);
    }
    let log_store = if format == Some(WITHOUT_STAGING) {
        SledStore::open(directory, MarkFile::open(&mark)?)?
    } else {
        initialize_log(directory, &mark, &staging)?
    };
    let store = StagedStore::create(log_store, DiskFile::create(&staging)?, size)?;
    sync_directory(directory)?;
    directory_format::write(directory, BASE_FORMAT)?;
    if let Some(parent) = directory
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        sync_directory(parent)?;
    }
    Ok(store)
}

fn initialize_log(
    directory: &Path,
    mark: &Path,
    staging: &Path,
) -> Result<SledStore, JournalError> {
    let missing = || {
        let place = directory.join("format").to_string_lossy().into_owned();
        JournalError::corrupted("the format file is missing", place)
    };
    if staging.exists() && DiskFile::open(staging)?.is_used()? {
        return Err(missing());
    }
    // A crash during initialisation can leave a partial `conf`. sled recreates a missing one with
    // identical contents.
    match fs::remove_file(directory.join("log/conf")) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(JournalError::io("initialising the log", &error));
        }
        _ => {}
    }
    let log_store = SledStore::open(directory, MarkFile::create(mark)?)?;
    if log_store.last()?.is_some() {
        return Err(missing());
    }
    log_store.sync_layout()?;
    Ok(log_store)
}

fn ensure_reserve(directory: &Path, bytes: usize) -> Result<(), JournalError> {
    let path = directory.join("reserve");
    if fs::metadata(&path).is_ok_and(|metadata| metadata.len() >= bytes as u64) {
        return Ok(());
    }
    if fs4::available_space(directory).is_ok_and(|available| available < (bytes + bytes / 2) as u64)
    {
        let what = "the reserve would leave too little space for the log".to_owned();
        return Err(JournalError::Full { what });
    }
    // Write real zeros, because a sparse file would reserve nothing.
    let written = fs::write(&path, vec![0; bytes]);
    if let Err(error) = written {
        let half = fs::remove_file(&path);
        tracing::debug!(?half, "an incomplete reserve file was deleted");
        return Err(JournalError::io("writing the reserve file", &error));
    }
    Ok(())
}
