//! The staging log: a small preallocated file that makes batches durable before they reach the log
//! store.

mod drain_queue;
mod file;
mod halves;
mod record;
mod recovery;

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::JournalError;
use crate::format::Retired;
use crate::store::{BatchStore, ChunkVisitor};

use drain_queue::DrainQueue;
pub(crate) use file::{DiskFile, StagingFile};
use halves::Halves;
pub(crate) use record::BLOCK_BYTES;
use record::{BatchRecord, FIRST_EPOCH, HEADER_BYTES, Header, Watermarks};

/// Chunks drained into the log store per step.
const DRAINED_CHUNKS_PER_STEP: usize = 16;

/// Size limits of a staging log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StagingSize {
    /// Size of a newly created file.
    pub file_bytes: usize,
    /// Larger batches bypass the file.
    pub batch_bytes_max: usize,
}

/// A log store with a staging log in front of it.
///
/// Overwriting blocks of a fixed-size file takes one write and one `fdatasync`, whereas sled waits
/// for the device twice. The batches are later *drained* into the log store in order, half a file
/// at a time. That avoids waking sled's seven threads on every commit. Draining can run
/// concurrently with the writer. Large batches bypass the file, after all queued batches have been
/// drained.
///
/// Invariants:
///
/// 1. A synced batch is always durable in the staging file or in the log store.
/// 2. Its blocks are overwritten only after it is durable in the log store.
/// 3. The log store alone is always a valid prefix of the log. It receives batches in order, and a
///    removal only after the batches written before that removal are durable there.
/// 4. Staged batches continue the log store without a gap. They are replayed on open, before a new
///    epoch invalidates the file.
/// 5. The undrained batches held in memory fit into the file.
pub(crate) struct StagedStore<H, F> {
    queue: DrainQueue<H>,
    file: F,
    file_bytes: u64,
    batch_bytes_max: usize,
    /// Locked only by the writer and an erasure.
    state: Mutex<WriterState>,
    /// The last batch in the inactive half, or 0. Batches up to it must be drained soon.
    drain_target: AtomicU64,
}

struct WriterState {
    header: Header,
    /// Whether a batch has been written since opening. Until then recovery may still repair the log
    /// store, so the start of the new epoch is unknown.
    begun: bool,
    halves: Halves,
    /// The batch whose chunks are being collected.
    collected: Option<BatchRecord>,
    /// The oversized batch whose chunks go directly to the log store.
    large: Option<u64>,
    /// The last batch written.
    written: u64,
    /// The last batch synced.
    synced: u64,
    /// Whether the file and the log store have writes that the next sync must cover.
    file_dirty: bool,
    store_dirty: bool,
}

impl<H: BatchStore, F: StagingFile> StagedStore<H, F> {
    /// Creates an empty staging log in front of `log_store`.
    pub(crate) fn create(log_store: H, file: F, size: StagingSize) -> Result<Self, JournalError> {
        let header = Header {
            epoch: FIRST_EPOCH - 1,
            salt: 0,
            drained: 0,
            half_bytes: Halves::half_bytes(size.file_bytes) as u64,
        };
        let store = StagedStore::new(log_store, file, header, size);
        // Write real zeros, so that later overwrites need no block allocation.
        store.file.write(0, &vec![0; store.file_bytes as usize])?;
        store.begin_epoch(&mut store.state.lock())?;
        Ok(store)
    }

    /// Opens an existing staging log and replays it into the log store.
    pub(crate) fn open(log_store: H, file: F, size: StagingSize) -> Result<Self, JournalError> {
        let store_last = log_store.last()?.map_or(0, |(batch, ..)| batch);
        let opened = recovery::open(&file, store_last, log_store.mark()?)?;
        let store = StagedStore::new(log_store, file, opened.header, size);
        for record in &opened.batches {
            store.queue.write_direct(record)?;
        }
        store.queue.log_store.flush()?;
        store.queue.log_store.sync()?;
        Ok(store)
    }

    fn new(log_store: H, file: F, header: Header, size: StagingSize) -> Self {
        let state = WriterState {
            header,
            begun: false,
            halves: Halves::new(header.half_bytes as usize),
            collected: None,
            large: None,
            written: 0,
            synced: 0,
            file_dirty: false,
            store_dirty: false,
        };
        StagedStore {
            queue: DrainQueue::new(log_store),
            file,
            batch_bytes_max: size.batch_bytes_max,
            file_bytes: HEADER_BYTES as u64 + 2 * header.half_bytes,
            state: Mutex::new(state),
            drain_target: AtomicU64::default(),
        }
    }

    /// Durably invalidates the file's contents. All batches must have been drained.
    fn begin_epoch(&self, state: &mut WriterState) -> Result<(), JournalError> {
        state.header.epoch += 1;
        state.header.salt = self.file.salt(state.header.epoch);
        state.header.drained = self.queue.durable();
        self.file
            .write(state.header.offset(), &state.header.encode())?;
        self.file.sync()?;
        state.halves = Halves::new(state.header.half_bytes as usize);
        Ok(())
    }

    /// Starts an epoch at `batch`. All earlier batches are in the log store.
    fn begin(&self, state: &mut WriterState, batch: u64) -> Result<(), JournalError> {
        state.written = batch - 1;
        state.synced = state.written;
        self.queue.begin(state.written);
        self.begin_epoch(state)?;
        state.begun = true;
        Ok(())
    }

    /// Writes out the batch in progress.
    fn finish_batch(&self, state: &mut WriterState) -> Result<(), JournalError> {
        if let Some(batch) = state.large.take() {
            self.queue.finish_direct(batch)?;
            state.written = batch;
            state.store_dirty = true;
            // The log store has received everything in the file.
            state.file_dirty = false;
        }
        let Some(mut record) = state.collected.take() else {
            return Ok(());
        };
        if state.store_dirty {
            // A staged batch must not survive a crash that loses an earlier oversized one.
            self.sync_log_store(state)?;
        }
        let bytes = record.file_bytes();
        if !state.halves.fits(bytes) {
            self.switch_half(state)?;
        }
        let offset = state.halves.take(record.batch, bytes);
        let watermarks = Watermarks {
            drained: self.queue.durable(),
            synced: state.synced,
        };
        let written = record.seal(&state.header, offset, watermarks);
        self.file.write(offset, written)?;
        state.written = record.batch;
        state.file_dirty = true;
        self.queue.push(record);
        Ok(())
    }

    /// Switches to the other half, draining it first if necessary.
    fn switch_half(&self, state: &mut WriterState) -> Result<(), JournalError> {
        let drain_target = state.halves.drain_target();
        if self.queue.durable() < drain_target {
            self.queue.drain_up_to(drain_target, usize::MAX)?;
            self.queue.sync()?;
        }
        state.halves.switch_half();
        self.drain_target
            .store(state.halves.drain_target(), Ordering::Release);
        Ok(())
    }

    /// Drains the queue, then writes the collected chunks directly to the log store.
    fn bypass_staging(&self, state: &mut WriterState) -> Result<(), JournalError> {
        self.queue.drain_up_to(u64::MAX, usize::MAX)?;
        if let Some(record) = state.collected.take() {
            self.queue.write_direct(&record)?;
            state.large = Some(record.batch);
        }
        Ok(())
    }

    /// Drains the file and overwrites its records with zeros.
    fn wipe(&self) -> Result<(), JournalError> {
        // Most of the draining happens before the writer has to wait.
        let written = self.state.lock().written;
        self.queue.drain_up_to(written, usize::MAX)?;
        self.queue.sync()?;
        let state = &mut *self.state.lock();
        self.queue.drain_up_to(u64::MAX, usize::MAX)?;
        self.queue.sync()?;
        if state.begun {
            self.begin_epoch(state)?;
        }
        // By blocks, because Linux would cache one large write in large folios.
        for offset in (HEADER_BYTES as u64..self.file_bytes).step_by(BLOCK_BYTES) {
            self.file.write(offset, &[0; BLOCK_BYTES])?;
        }
        self.file.sync()
    }

    fn sync_log_store(&self, state: &mut WriterState) -> Result<(), JournalError> {
        self.queue.sync()?;
        state.store_dirty = false;
        Ok(())
    }
}

impl<H: BatchStore, F: StagingFile> BatchStore for StagedStore<H, F> {
    fn write(&self, batch: u64, chunk: u32, value: &[u8]) -> Result<(), JournalError> {
        let state = &mut *self.state.lock();
        if chunk == 0 {
            self.finish_batch(state)?;
            if !state.begun {
                self.begin(state, batch)?;
            }
            state.collected = Some(BatchRecord::new(batch));
        }
        let Some(record) = &mut state.collected else {
            return self.queue.write_direct_chunk(batch, chunk, value);
        };
        record.push(batch, chunk, value)?;
        if record.file_bytes() > self.batch_bytes_max.min(state.header.half_bytes as usize) {
            self.bypass_staging(state)?;
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), JournalError> {
        let state = &mut *self.state.lock();
        if state.begun {
            self.finish_batch(state)
        } else {
            self.queue.log_store.flush()
        }
    }

    fn sync(&self) -> Result<(), JournalError> {
        let state = &mut *self.state.lock();
        if !state.begun {
            return self.queue.log_store.sync();
        }
        if state.store_dirty {
            self.sync_log_store(state)?;
        }
        if state.file_dirty {
            self.file.sync()?;
            state.file_dirty = false;
        }
        state.synced = state.written;
        Ok(())
    }

    fn read(&self, batch: u64, chunk: u32) -> Result<Option<Vec<u8>>, JournalError> {
        self.queue.read(batch, chunk)
    }

    fn remove(&self, retired: Retired) -> Result<(), JournalError> {
        let state = self.state.lock();
        if !state.begun {
            return self.queue.remove(retired);
        }
        self.queue.remove_after(state.written, retired);
        Ok(())
    }

    fn last(&self) -> Result<Option<(u64, u32, Vec<u8>)>, JournalError> {
        self.queue.log_store.last()
    }

    fn scan(&self, visit: &mut ChunkVisitor<'_>) -> Result<(), JournalError> {
        self.queue.log_store.scan(visit)
    }

    fn mark(&self) -> Result<u64, JournalError> {
        self.queue.log_store.mark()
    }

    fn save_mark(&self, batch: u64) -> Result<(), JournalError> {
        self.queue.log_store.save_mark(batch)
    }

    fn needs_drain(&self) -> bool {
        self.queue.durable() < self.drain_target.load(Ordering::Acquire)
            || self.queue.has_removals()
    }

    fn drain(&self, everything: bool) -> Result<bool, JournalError> {
        let drain_target = self.drain_target.load(Ordering::Acquire);
        let last = if everything { u64::MAX } else { drain_target };
        if self.queue.durable() < last {
            if self.queue.drain_up_to(last, DRAINED_CHUNKS_PER_STEP)? {
                return Ok(true);
            }
            self.queue.sync()?;
        }
        self.queue.remove_due()
    }

    fn finish(&self) -> Result<(), JournalError> {
        let state = &mut *self.state.lock();
        self.finish_batch(state)?;
        self.queue.drain_up_to(u64::MAX, usize::MAX)?;
        self.queue.sync()?;
        if state.begun {
            self.begin_epoch(state)?;
            state.begun = false;
        }
        Ok(())
    }

    fn separate(&self, first: u64) {
        self.queue.log_store.separate(first);
    }

    fn erase_before(&self, first: u64) -> Result<bool, JournalError> {
        // This also gives the log store the batch that declares the earlier ones unneeded.
        self.wipe()?;
        self.queue.log_store.erase_before(first)
    }

    fn disk_bytes(&self) -> u64 {
        self.queue.log_store.disk_bytes() + self.file_bytes
    }
}
