//! Erases dead records from the journal's files, which would otherwise keep their bytes until the
//! space is reused.

use std::time::Duration;

use super::shared::Shared;
use crate::clock;
use crate::error::JournalError;
use crate::index::Parked;

/// How often an erasure checks whether garbage collection has finished.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Has garbage collection move all live records into new batches, and then erases the old ones.
/// Does nothing unless entries were dropped. Returns `false` if the store cannot do that now.
pub(crate) fn erase(shared: &Shared) -> Result<bool, JournalError> {
    if !std::mem::take(&mut shared.log_index.lock().needs_erasure) {
        return Ok(true);
    }
    let first = shared.with_store(|store| {
        let mut log_index = shared.log_index.lock();
        log_index.check_open()?;
        log_index.batches.seal();
        let first = log_index.batches.open_number();
        store.separate(first);
        log_index.batches.erased_below = first;
        log_index.parked = Parked::No;
        Ok(first)
    })?;
    shared.wake_writer();
    // The writer moves some of these finitely many records after each batch, or fails.
    loop {
        let log_index = shared.log_index.lock();
        log_index.check_open()?;
        if log_index.batches.removable_below >= first {
            break;
        }
        drop(log_index);
        clock::sleep(POLL_INTERVAL);
    }
    let erased = shared.with_store(|store| store.erase_before(first));
    if let Err(error) = &erased
        && !matches!(error, JournalError::Closed)
    {
        shared.fail(error);
    }
    shared.log_index.lock().needs_erasure |= !matches!(erased, Ok(true));
    erased
}
