//! Records that rest and cannot be read. Within this crate they are missing; nothing that was made so leaves it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A state is of no use any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("keys that rest in a snapshot cannot be read any more")]
pub struct Unreadable;

/// Whether that is so. The clones of a state share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage(Arc<AtomicBool>);

impl Damage {
    pub(crate) fn is_there(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn happened(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// What was read, unless records may be missing in it.
    pub(crate) fn spares<T>(&self, read: T) -> Result<T, Unreadable> {
        (!self.is_there()).then_some(read).ok_or(Unreadable)
    }
}
