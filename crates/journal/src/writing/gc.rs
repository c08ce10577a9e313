//! WAL garbage collection: rewrites the live records of the oldest batches so that they can be
//! deleted.
//!
//! A batch is deleted only after the rewritten records, and a batch that declares it unneeded, are
//! durable.

use super::shared::Shared;
use crate::error::JournalError;
use crate::format::{RecordPointer, Records};
use crate::index::BatchQueue;
use crate::store::RecordReader;

/// Ratio of dead to live bytes above which garbage collection runs.
const GC_DEAD_PER_LIVE: u64 = 1;

/// Bytes read per garbage collection step, which always covers at least one batch.
const GC_BYTES_PER_STEP: u64 = 512 * 1024;

/// Reclaimable bytes that justify writing an empty batch while idle.
const IDLE_RETIRE_BYTES: u64 = 1024 * 1024;

/// Runs one bounded step if dead bytes exceed the threshold, or an erasure waits. Returns whether
/// it did any work.
pub(crate) fn collect_garbage(shared: &Shared) -> Result<bool, JournalError> {
    let oldest = {
        let log_index = shared.log_index.lock();
        let space = &log_index.batches.space;
        let dead = space.dead_bytes();
        let tolerated = space.live_bytes() * GC_DEAD_PER_LIVE;
        if log_index.check_open().is_err() || log_index.batches.moving() > 0 {
            return Ok(false);
        }
        let BatchQueue {
            written,
            erased_below,
            ..
        } = log_index.batches;
        let last = if dead > tolerated.max(shared.settings.gc_dead_bytes_min) {
            written
        } else if space.first() < erased_below {
            written.min(erased_below - 1)
        } else {
            return Ok(false);
        };
        let mut read = 0;
        let budget = |&(_, bytes): &(u64, u64)| {
            let within = read < GC_BYTES_PER_STEP;
            read += bytes;
            within
        };
        let live = space.oldest_live(last);
        live.take_while(budget)
            .map(|(batch, _)| batch)
            .collect::<Vec<_>>()
    };
    for batch in oldest {
        let bytes = shared.with_store(|store| RecordReader::new(store).batch(batch))?;
        let mut log_index = shared.log_index.lock();
        if log_index.failure.is_some() {
            return Ok(false);
        }
        for record in Records::new(batch, &bytes) {
            let record = record?;
            let length = record.content.len() as u32;
            log_index.rewrite(
                &record,
                RecordPointer {
                    batch,
                    offset: record.offset,
                    bytes: length,
                },
            );
        }
    }
    let mut log_index = shared.log_index.lock();
    if log_index.failure.is_some() {
        return Ok(false);
    }
    log_index.batches.seal();
    Ok(true)
}

/// While idle, seals an empty batch if that retires enough old ones. Returns whether it did.
pub(crate) fn retire_idle(shared: &Shared) -> bool {
    let mut log_index = shared.log_index.lock();
    let limit = log_index.batches.open_number();
    let bytes = log_index
        .batches
        .space
        .retirable_bytes(limit, IDLE_RETIRE_BYTES);
    let worth = bytes >= IDLE_RETIRE_BYTES && log_index.check_open().is_ok();
    if worth {
        log_index.batches.seal();
    }
    worth
}
