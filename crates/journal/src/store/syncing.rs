//! Brings a long file to the disk while it is still written.
//!
//! Left to the end, the disk would rest while the file is made, and then keep the log waiting behind all of it.

use std::fs::File;
use std::io;
use std::thread::{Builder, JoinHandle};

use crate::limits::UNSYNCED_BYTES_MAX;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Syncing {
    /// Written since the last sync began.
    bytes: usize,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Syncing {
    /// So many more bytes were written. Waits where the disk is behind.
    #[expect(clippy::disallowed_methods, reason = "only real files are synced so")]
    pub(super) fn wrote(&mut self, file: &File, bytes: usize) -> io::Result<()> {
        self.bytes += bytes;
        if self.bytes < UNSYNCED_BYTES_MAX {
            return Ok(());
        }
        self.wait()?;
        self.bytes = 0;
        let file = file.try_clone()?;
        let thread = Builder::new().name("raft-kv-syncer".into());
        self.thread = Some(thread.spawn(move || file.sync_data())?);
        Ok(())
    }

    /// Waits for the sync that is under way. The system tells of its failure only once: a later one would succeed.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        match self.thread.take().map(JoinHandle::join) {
            None => Ok(()),
            Some(ended) => ended.map_err(|_| io::Error::other("syncing has panicked"))?,
        }
    }
}

impl Drop for Syncing {
    fn drop(&mut self) {
        // The file was given up.
        let _ = self.wait();
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_sync_that_failed_is_told_of_by_the_next_one_or_at_the_end() {
        let unsyncable = File::create("/dev/null").unwrap();
        let mut syncing = Syncing::default();
        syncing.wrote(&unsyncable, UNSYNCED_BYTES_MAX - 1).unwrap();
        syncing.wait().unwrap();
        syncing.wrote(&unsyncable, 1).unwrap();
        assert!(syncing.wait().is_err());
        syncing.wrote(&unsyncable, UNSYNCED_BYTES_MAX).unwrap();
        assert!(syncing.wrote(&unsyncable, UNSYNCED_BYTES_MAX).is_err());
    }
}
