//! Replaces sled's database file by a copy, atomically across a crash. Both must be closed.
//!
//! The copy is built in the folder `next`. Renaming `db` to `db.former` commits to it, and all later
//! steps can be repeated. In between there is no `db`, so a release that does not know these steps
//! reports a damaged log instead of continuing the former one.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::JournalError;

use super::files::{rename, sync_directory};

const FORMER: &str = "db.former";

/// Where the copy of the database in `folder` is built.
pub(super) fn copy_folder(folder: &Path) -> PathBuf {
    folder.join("next")
}

fn failed(error: io::Error) -> JournalError {
    JournalError::io("replacing the log's database", &error)
}

/// Commits to the copy, which must be durable. After an error, the database is unchanged.
pub(super) fn commit(folder: &Path) -> Result<(), JournalError> {
    rename(&folder.join("db"), &folder.join(FORMER)).map_err(failed)
}

/// Puts a committed copy in place, if there is one.
pub(super) fn complete(folder: &Path) -> Result<(), JournalError> {
    let copy = copy_folder(folder).join("db");
    let exists = |path: &Path| path.try_exists().map_err(failed);
    if !exists(&folder.join(FORMER))? || !exists(&copy)? {
        return Ok(());
    }
    sync_directory(folder)?;
    // These describe the former file. Without one, sled scans the file, which is short.
    for file in fs::read_dir(folder).map_err(failed)? {
        let file = file.map_err(failed)?;
        if file.file_name().to_string_lossy().starts_with("snap.") {
            fs::remove_file(file.path()).map_err(failed)?;
        }
    }
    sync_directory(folder)?;
    rename(&copy, &folder.join("db")).map_err(failed)?;
    sync_directory(folder)?;
    sync_directory(&copy_folder(folder))
}

/// Deletes the former file and an uncommitted copy. Must follow [`complete`].
pub(super) fn clean_up(folder: &Path) -> Result<(), JournalError> {
    let was_present = |removed: io::Result<()>| match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true).map_err(failed),
    };
    let had_copy = was_present(fs::remove_dir_all(copy_folder(folder)))?;
    // Durably, or the next copy would count as committed from its first byte.
    if was_present(fs::remove_file(folder.join(FORMER)))? || had_copy {
        sync_directory(folder)?;
    }
    Ok(())
}
