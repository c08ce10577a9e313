//! Marker files that affect the next open.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustc_hash::FxHashSet;

use crate::error::JournalError;

use super::files::sync_directory;

const UNSYNCED: &str = "unsynced";
const SUPERSEDED: &str = "superseded";

/// Changes on every boot. Linux only.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The groups that may have, or have had, unsynced entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unsynced {
    All,
    Some(BTreeSet<u32>),
}

impl Unsynced {
    pub(crate) fn covers(&self, group: u32) -> bool {
        match self {
            Unsynced::All => true,
            Unsynced::Some(groups) => groups.contains(&group),
        }
    }

    fn decode(line: &str) -> Unsynced {
        let groups = line.split(' ').map(str::parse).collect::<Result<_, _>>();
        groups.map_or(Unsynced::All, Unsynced::Some)
    }

    fn encode(&self) -> String {
        match self {
            Unsynced::All => String::new(),
            Unsynced::Some(groups) => {
                let numbers: Vec<_> = groups.iter().map(u32::to_string).collect();
                format!("\n{}", numbers.join(" "))
            }
        }
    }
}

/// Manages two marker files.
///
/// - `unsynced` exists while acknowledged entries may be only in the page cache. It holds the boot
///   id and, unless all groups are affected, their ids on a second line. Finding it after a reboot
///   means that acknowledged entries may be lost.
/// - `superseded` records that another process took over this node's identity. The directory is
///   never opened again, because the two processes' votes and acknowledgements could conflict.
pub(crate) struct MarkerFiles {
    /// `None` if the journal has no directory.
    directory: Option<PathBuf>,
    buffered: bool,
    lost: Mutex<Option<Unsynced>>,
    /// The groups listed in `unsynced`, unless it covers all groups.
    listed: Mutex<BTreeSet<u32>>,
}

fn read(path: &Path) -> Result<Option<String>, JournalError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read
            .map(|bytes| Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()))
            .map_err(|error| JournalError::io("reading a marker file", &error)),
    }
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), JournalError> {
    let written = File::create(directory.join(name)).and_then(|mut file| {
        writeln!(file, "{text}")?;
        file.sync_all()
    });
    written.map_err(|error| JournalError::io("writing a marker file", &error))?;
    sync_directory(directory)
}

/// Without a boot id, every unclean shutdown counts as a machine crash.
fn boot_id() -> Option<String> {
    let read = fs::read_to_string(BOOT_ID).ok();
    read.map(|boot| boot.trim().to_owned())
}

fn note(directory: &Path, unsynced: &Unsynced) -> Result<(), JournalError> {
    let text = boot_id().unwrap_or_default() + &unsynced.encode();
    if read(&directory.join(UNSYNCED))?.as_ref() == Some(&text) {
        return Ok(());
    }
    write(directory, UNSYNCED, &text)
}

impl MarkerFiles {
    /// Reads the markers of the previous run. `buffered` is the default durability of this run.
    pub(crate) fn read(
        directory: Option<&Path>,
        buffered: bool,
    ) -> Result<MarkerFiles, JournalError> {
        let mut lost = None;
        if let Some(directory) = directory {
            if let Some(what) = read(&directory.join(SUPERSEDED))? {
                return Err(JournalError::Superseded { what });
            }
            let unsynced = read(&directory.join(UNSYNCED))?;
            lost = unsynced.and_then(|note| {
                let (boot, groups) = note.split_once('\n').unwrap_or((&note, ""));
                (Some(boot) != boot_id().as_deref()).then(|| Unsynced::decode(groups))
            });
        }
        Ok(MarkerFiles {
            directory: directory.map(Path::to_path_buf),
            buffered,
            lost: Mutex::new(lost),
            listed: Mutex::default(),
        })
    }

    /// The groups that may have lost acknowledged entries.
    pub(crate) fn lost(&self) -> Option<Unsynced> {
        self.lost.lock().clone()
    }

    /// The directory in which to update `unsynced`. `None` while that file records an unhandled
    /// loss.
    fn writable_directory(&self) -> Option<&Path> {
        let lost = self.lost.lock().is_some();
        self.directory.as_deref().filter(|_| !lost)
    }

    /// Adds groups that override the default durability to `unsynced`, if that makes them buffered.
    pub(crate) fn override_durability(&self, others: &FxHashSet<u32>) -> Result<(), JournalError> {
        let Some(directory) = self.writable_directory().filter(|_| !self.buffered) else {
            return Ok(());
        };
        let mut listed = self.listed.lock();
        if others.iter().all(|group| listed.contains(group)) {
            return Ok(());
        }
        // Keep previously listed groups, whose entries may still be unsynced.
        let all: BTreeSet<u32> = listed.iter().chain(others).copied().collect();
        note(directory, &Unsynced::Some(all.clone()))?;
        *listed = all;
        Ok(())
    }

    /// Sets up `unsynced` for this run, once the recovered data is durable. A recorded loss is kept
    /// until [`MarkerFiles::clear_possible_loss`].
    pub(crate) fn begin(&self) -> Result<(), JournalError> {
        let Some(directory) = self.writable_directory() else {
            return Ok(());
        };
        if !self.buffered {
            return self.end();
        }
        note(directory, &Unsynced::All)
    }

    /// Clears a recorded loss after the caller has durably handled it.
    pub(crate) fn clear_possible_loss(&self) -> Result<(), JournalError> {
        *self.lost.lock() = None;
        self.begin()
    }

    /// Removes `unsynced`. All acknowledged entries must be durable.
    pub(crate) fn end(&self) -> Result<(), JournalError> {
        let Some(directory) = self.writable_directory() else {
            return Ok(());
        };
        match fs::remove_file(directory.join(UNSYNCED)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(JournalError::io("removing a marker file", &error))
            }
            _ => Ok(()),
        }
    }

    /// Permanently prevents the directory from opening.
    pub(crate) fn supersede(&self, what: &str) -> Result<(), JournalError> {
        let directory = self.directory.as_ref();
        directory.map_or(Ok(()), |directory| write(directory, SUPERSEDED, what))
    }
}
