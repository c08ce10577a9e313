//! Inline writes: a caller commits a small batch itself while the writer thread stays asleep.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tracing::Dispatch;
use tracing::dispatcher::{get_default, with_default};

use crate::error::JournalError;
use crate::writing::Writer;

/// Commits the pending batch on the calling thread. Does not keep the journal open.
///
/// This saves two thread switches for a caller that would otherwise wait idly. The caller blocks
/// for the disk write, so it must not be the event loop, and the journal does not offer large
/// batches or those following a slow write.
#[derive(Clone)]
pub struct InlineWriter {
    writer: Weak<Mutex<Writer>>,
    /// The log subscriber of the thread that created this writer.
    log: Dispatch,
}

impl InlineWriter {
    pub(crate) fn new(writer: &Arc<Mutex<Writer>>) -> InlineWriter {
        InlineWriter {
            writer: Arc::downgrade(writer),
            log: get_default(Dispatch::clone),
        }
    }

    /// Writes and syncs the pending batch and runs its completions, unless the writer thread is
    /// already working.
    pub fn write_inline(&self) {
        let Some(writer) = self.writer.upgrade() else {
            return;
        };
        let Some(mut writer) = writer.try_lock() else {
            return;
        };
        let shared = writer.shared();
        *shared.inline_thread.lock() = Some(std::thread::current().id());
        let work =
            std::panic::AssertUnwindSafe(|| with_default(&self.log, || writer.write_inline()));
        if std::panic::catch_unwind(work).is_err() {
            shared.fail(&JournalError::failed("writing a batch panicked"));
        }
        *shared.inline_thread.lock() = None;
    }
}
