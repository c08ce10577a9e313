//! One life of a group: of one that was removed and comes back, each life has a log of its own, and
//! what still comes for a former one is refused.

use std::sync::Arc;

use crate::book::{Book, GroupState};
use crate::error::{Completion, JournalError};
use crate::format::SnapshotName;
use crate::running::Running;
use crate::writing::Shared;

/// See the module. The journal stays open as long as there is one.
#[derive(Clone)]
pub(super) struct Life {
    running: Arc<Running>,
    pub group: u32,
    number: u64,
}

impl Life {
    pub(super) fn present(running: Arc<Running>, group: u32) -> Life {
        let number = running.shared.book.lock().life(group);
        Life {
            running,
            group,
            number,
        }
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.running.shared
    }

    pub(super) fn is_present(&self, book: &Book) -> bool {
        book.life(self.group) == self.number
    }

    /// What is stored of the group.
    pub(super) fn state(&self) -> GroupState {
        let book = self.shared().book.lock();
        if self.is_present(&book) {
            book.state(self.group)
        } else {
            GroupState::default()
        }
    }

    /// Drops everything of the group.
    pub(super) fn remove(&self, done: Completion) {
        self.submit(done, |book| {
            book.remove(self.group);
            Ok(())
        });
    }

    /// Puts an index beside the snapshot of this number. Where that fails it has none.
    pub(super) fn write_index(&self, number: u64, index: &[u8]) {
        let (shared, group) = (self.shared(), self.group);
        let name = SnapshotName { group, number };
        // The journal that is opened next may have another snapshot of that name.
        if let Ok(Err(error)) = shared.while_open(|| shared.snapshots.write_index(name, index)) {
            tracing::warn!(%error, "a snapshot has no index");
        }
    }

    /// Whether a change would be taken, and why not.
    pub(super) fn check(&self, book: &Book) -> Result<(), JournalError> {
        book.check_group(self.group, self.number)
    }

    /// Makes a change and has `done` called once it is durable. Returns whether it was accepted.
    pub(super) fn submit(
        &self,
        done: Completion,
        change: impl FnOnce(&mut Book) -> Result<(), JournalError>,
    ) -> bool {
        self.shared().submit(done, |book| {
            self.check(book)?;
            change(book)
        })
    }
}
