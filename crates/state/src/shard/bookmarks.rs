//! Makes the value that a command for the hook ran on from those before it on its key. Who has read far leaves a
//! bookmark, and takes it along: else each of many commands would cost all earlier ones. Bookmarks are no part of the state.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::limits::BOOKMARKED_AFTER_COMMANDS;

use super::hooks::{Before, Held, Hooked, Left};

/// The value that a command ran on, where a reader has stopped at it.
#[derive(Debug, Default)]
pub(super) struct Bookmark(Mutex<Option<Box<Before>>>);

impl Bookmark {
    fn lock(&self) -> MutexGuard<'_, Option<Box<Before>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Hooked {
    /// The value that it ran on, where its key had `beginning` before the entry `first`.
    pub(super) fn ran_on(&self, first: u64, beginning: Option<&Held>) -> Option<Held> {
        if let Some(Before(held)) = self.gap.as_ref().or(self.bookmark.lock().as_deref()) {
            return held.clone();
        }
        // A clone may keep those alive that were told of.
        let earlier = |hooked: &Self| hooked.earlier.upgrade().filter(|it| it.index >= first);
        let (mut needed, mut marked) = (Vec::new(), None);
        let mut next = earlier(self);
        while let Some(it) = next {
            marked = it.bookmark.lock().take();
            let builds_on =
                it.gap.is_none() && matches!(it.left, Left::Same | Left::Pieces(false, ..));
            next = earlier(&it).filter(|_| builds_on && marked.is_none());
            needed.push(it);
        }
        let is_far = marked.is_some() || needed.len() >= BOOKMARKED_AFTER_COMMANDS;
        let start = marked.map_or_else(|| beginning.cloned(), |marked| marked.0);
        let held = needed.iter().rfold(start, |held, it| it.after(held));
        if is_far {
            *self.bookmark.lock() = Some(Box::new(Before(held.clone())));
        }
        held
    }
}
