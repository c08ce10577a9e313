//! Notes beside the log that say how it may be opened again. Older versions leave them alone.
//!
//! `unsynced` stands there while entries may be in the machine's memory alone. It names the boot of
//! that machine, and on a second line the groups, unless they are all. Whoever finds it after another
//! boot has a log that may end before what it acknowledged. `superseded` says that another process
//! took the place of this directory's node: it is not opened again, for what both promised would not
//! hold.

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

/// Changes whenever the machine starts; not every system has it.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Groups whose entries may be, or may have been, in the machine's memory alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unsynced {
    All,
    Some(BTreeSet<u32>),
}

impl Unsynced {
    /// Whether a group is one of them.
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

/// See the module.
pub(crate) struct Notes {
    /// `None` where nothing outlives the journal.
    directory: Option<PathBuf>,
    buffered: bool,
    forgot: Mutex<Option<Unsynced>>,
    /// The groups that are noted, unless all are.
    noted: Mutex<BTreeSet<u32>>,
}

fn read(path: &Path) -> Result<Option<String>, JournalError> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read
            .map(|bytes| Some(String::from_utf8_lossy(&bytes).trim_end().to_owned()))
            .map_err(|error| JournalError::io("reading a note beside the log", &error)),
    }
}

fn write(directory: &Path, name: &str, text: &str) -> Result<(), JournalError> {
    let written = File::create(directory.join(name)).and_then(|mut file| {
        writeln!(file, "{text}")?;
        file.sync_all()
    });
    written.map_err(|error| JournalError::io("writing a note beside the log", &error))?;
    sync_directory(directory)
}

/// Without one, whoever did not close the log counts as having lost the machine's memory.
fn present_boot() -> Option<String> {
    let read = fs::read_to_string(BOOT_ID).ok();
    read.map(|boot| boot.trim().to_owned())
}

fn note(directory: &Path, unsynced: &Unsynced) -> Result<(), JournalError> {
    let text = present_boot().unwrap_or_default() + &unsynced.encode();
    if read(&directory.join(UNSYNCED))?.as_ref() == Some(&text) {
        return Ok(());
    }
    write(directory, UNSYNCED, &text)
}

impl Notes {
    /// Reads what the last opening left. `buffered`: entries may be in the machine's memory alone.
    pub(crate) fn read(directory: Option<&Path>, buffered: bool) -> Result<Notes, JournalError> {
        let mut forgot = None;
        if let Some(directory) = directory {
            if let Some(what) = read(&directory.join(SUPERSEDED))? {
                return Err(JournalError::Superseded { what });
            }
            let unsynced = read(&directory.join(UNSYNCED))?;
            forgot = unsynced.and_then(|note| {
                let (boot, groups) = note.split_once('\n').unwrap_or((&note, ""));
                (Some(boot) != present_boot().as_deref()).then(|| Unsynced::decode(groups))
            });
        }
        Ok(Notes {
            directory: directory.map(Path::to_path_buf),
            buffered,
            forgot: Mutex::new(forgot),
            noted: Mutex::default(),
        })
    }

    /// The groups whose log may end before what was acknowledged, if it may.
    pub(crate) fn forgot(&self) -> Option<Unsynced> {
        self.forgot.lock().clone()
    }

    /// Where this can be noted, unless what the log forgot still has to be.
    fn place(&self) -> Option<&Path> {
        let forgot = self.forgot.lock().is_some();
        self.directory.as_deref().filter(|_| !forgot)
    }

    /// Entries of these groups are to wait for the disk where others need not, or the other way round.
    pub(crate) fn except(&self, others: &FxHashSet<u32>) -> Result<(), JournalError> {
        let Some(directory) = self.place().filter(|_| !self.buffered) else {
            return Ok(());
        };
        let mut noted = self.noted.lock();
        if others.iter().all(|group| noted.contains(group)) {
            return Ok(());
        }
        // Entries of those that were there before may still be on their way to the disk.
        let all: BTreeSet<u32> = noted.iter().chain(others).copied().collect();
        note(directory, &Unsynced::Some(all.clone()))?;
        *noted = all;
        Ok(())
    }

    /// All that was found is durable. What is written from now on may not be; that the log forgot
    /// something stays noted until [`Notes::clear_forgotten`].
    pub(crate) fn begin(&self) -> Result<(), JournalError> {
        let Some(directory) = self.place() else {
            return Ok(());
        };
        if !self.buffered {
            return self.end();
        }
        note(directory, &Unsynced::All)
    }

    /// What the log may have forgotten was seen to, durably.
    pub(crate) fn clear_forgotten(&self) -> Result<(), JournalError> {
        *self.forgot.lock() = None;
        self.begin()
    }

    /// All that was acknowledged is durable, and nothing more is written.
    pub(crate) fn end(&self) -> Result<(), JournalError> {
        let Some(directory) = self.place() else {
            return Ok(());
        };
        match fs::remove_file(directory.join(UNSYNCED)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(JournalError::io("removing a note beside the log", &error))
            }
            _ => Ok(()),
        }
    }

    /// The directory is not to be opened again.
    pub(crate) fn supersede(&self, what: &str) -> Result<(), JournalError> {
        let directory = self.directory.as_ref();
        directory.map_or(Ok(()), |directory| write(directory, SUPERSEDED, what))
    }
}
