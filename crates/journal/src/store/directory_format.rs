//! The `format` file, which determines the releases that may open a directory. It is written last
//! during initialisation, so it also marks that as complete.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use crate::error::JournalError;

use super::files::{rename, sync_directory};

/// The newest directory format. `docs/internals/formats.md` lists what each version added.
const DIRECTORY_FORMAT_VERSION: u32 = 11;

/// Has no staging file.
pub(super) const WITHOUT_STAGING: u32 = 1;

/// The format that a directory gets when it is opened: that of 0.5.0.
pub(super) const BASE_FORMAT: u32 = 10;

/// The feature level of [`BASE_FORMAT`]. Each further level has the next format.
const BASE_LEVEL: u32 = 4;

/// The format that keeps out releases below a feature level, if this release has that level.
pub(crate) fn format_of_level(level: u32) -> Option<u32> {
    let format = BASE_FORMAT.checked_add(level.checked_sub(BASE_LEVEL)?)?;
    (format <= DIRECTORY_FORMAT_VERSION).then_some(format)
}

/// Returns `None` if the directory is not initialised.
pub(super) fn read(directory: &Path) -> Result<Option<u32>, JournalError> {
    let path = directory.join("format");
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| JournalError::io("reading the format", &error))?,
    };
    let text = String::from_utf8_lossy(&bytes);
    let Ok(found) = text.trim().parse::<u32>() else {
        let place = path.to_string_lossy().into_owned();
        return Err(JournalError::corrupted("the format file is damaged", place));
    };
    if !(WITHOUT_STAGING..=DIRECTORY_FORMAT_VERSION).contains(&found) {
        return Err(JournalError::FormatVersion {
            found,
            supported: DIRECTORY_FORMAT_VERSION,
        });
    }
    Ok(Some(found))
}

/// Sets the format atomically and durably.
pub(super) fn write(directory: &Path, format: u32) -> Result<(), JournalError> {
    let failed = |error: io::Error| JournalError::io("writing the format", &error);
    let unfinished = directory.join("format.writing");
    let mut file = File::create(&unfinished).map_err(failed)?;
    writeln!(file, "{format}").map_err(failed)?;
    file.sync_all().map_err(failed)?;
    rename(&unfinished, &directory.join("format")).map_err(failed)?;
    sync_directory(directory)
}

/// Raises the format to at least `format`, locking out the releases that cannot read it.
pub(super) fn raise(directory: &Path, format: u32) -> Result<(), JournalError> {
    if read(directory)? >= Some(format) {
        return Ok(());
    }
    write(directory, format)
}
