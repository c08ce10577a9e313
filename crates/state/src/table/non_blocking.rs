//! Non-blocking scans, for threads that must not wait for the disk.

use std::cell::Cell;

use super::ReadMode;

thread_local! {
    /// `Some` inside a non-blocking scope, and `Some(true)` once a scan has been aborted.
    static IS_ABORTED: Cell<Option<bool>> = const { Cell::new(None) };
}

/// A thread-local scope in which scans abort instead of blocking on a disk read.
#[derive(Debug)]
pub struct NonBlockingScan(());

impl NonBlockingScan {
    /// Runs `read` in the scope. Discards its result and returns `None` if a scan was aborted.
    pub fn read<T>(read: impl FnOnce() -> T) -> Option<T> {
        let _scope = Self(());
        IS_ABORTED.set(Some(false));
        let result = read();
        (!Self::is_aborted()).then_some(result)
    }

    /// Whether a scan in the current scope has been aborted.
    #[must_use]
    pub fn is_aborted() -> bool {
        IS_ABORTED.get() == Some(true)
    }

    pub(super) fn mode() -> ReadMode {
        match IS_ABORTED.get() {
            Some(_) => ReadMode::NonBlocking,
            None => ReadMode::Blocking,
        }
    }

    pub(super) fn abort() {
        IS_ABORTED.set(Some(true));
    }
}

impl Drop for NonBlockingScan {
    fn drop(&mut self) {
        IS_ABORTED.set(None);
    }
}
