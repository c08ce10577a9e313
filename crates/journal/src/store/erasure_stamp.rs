//! The file `log/erased`, which times erasure across restarts. It is not synced: losing it only
//! moves the next erasure.

use std::fs;
use std::io;
use std::path::Path;

const STAMP: &str = "log/erased";

/// The stored time. `None` if there is none, and 0 if it is unreadable.
pub(super) fn read(directory: &Path) -> Option<u64> {
    match fs::read_to_string(directory.join(STAMP)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        read => Some(read.unwrap_or_default().trim().parse().unwrap_or(0)),
    }
}

pub(super) fn write(directory: &Path, time_ms: u64) {
    if let Err(error) = fs::write(directory.join(STAMP), format!("{time_ms}\n")) {
        tracing::info!(%error, "the time of the last erasure could not be stored");
    }
}
