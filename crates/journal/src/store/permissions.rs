//! Restricts stored data to the process's user.
//!
//! sled chooses its own file modes, so the folders that contain data are made owner-only, as is
//! `front`, the only data file outside them. This works even if the data directory has another
//! owner, as a mounted volume may, or contains other programs' files. Otherwise the directory
//! itself is restricted too. A failure to restrict access is not fatal.

use std::fs::{self, OpenOptions};
use std::io;
use std::path::Path;

/// The directory entries that contain user data.
const DATA_ENTRIES: [&str; 4] = ["log", "chunks", "snapshots", "front"];

/// The other entries expected in a dedicated directory or volume.
const OTHER_ENTRIES: [&str; 9] = [
    "acknowledged",
    "format",
    "format.writing",
    "lock",
    "lost+found",
    "reserve",
    "shared",
    "superseded",
    "unsynced",
];

/// Creates an owner-only folder if it is missing.
#[cfg(unix)]
pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::DirBuilderExt;
    if path.is_dir() {
        return Ok(());
    }
    // Parent folders may be shared, so they get default permissions.
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::DirBuilder::new().mode(0o700).create(path)
}

/// On other systems the folder inherits its parent's permissions.
#[cfg(not(unix))]
pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Options that create owner-only files.
#[cfg(unix)]
pub(crate) fn file_options() -> OpenOptions {
    use std::os::unix::fs::OpenOptionsExt;
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

#[cfg(not(unix))]
pub(crate) fn file_options() -> OpenOptions {
    OpenOptions::new()
}

/// Tightens permissions left open by a copy, or by a release before 0.3.0.
pub(crate) fn restrict_directory(directory: &Path) {
    for name in DATA_ENTRIES {
        let path = directory.join(name);
        match restrict(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(?path, %error, "other users of this machine may read the data");
            }
            _ => {}
        }
    }
    let is_own = |entry: io::Result<fs::DirEntry>| {
        let names = || DATA_ENTRIES.iter().chain(&OTHER_ENTRIES);
        entry.is_ok_and(|entry| names().any(|name| entry.file_name() == **name))
    };
    if fs::read_dir(directory).is_ok_and(|mut entries| entries.all(is_own)) {
        let closed = restrict(directory);
        tracing::debug!(?closed, "tried to restrict the data directory to its owner");
    }
}

/// Removes all permissions for group and others.
#[cfg(unix)]
fn restrict(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    const GROUP_AND_OTHERS: u32 = 0o077;
    /// Marks shared folders such as `/tmp`.
    const STICKY: u32 = 0o1000;
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & GROUP_AND_OTHERS == 0 || mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !GROUP_AND_OTHERS))
}

#[cfg(not(unix))]
fn restrict(_: &Path) -> io::Result<()> {
    Ok(())
}
