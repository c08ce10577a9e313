//! A small file in front of a store of rounds, its *home*.
//!
//! A round is durable once it was written over blocks of a file that never changes its size: that
//! takes one wait for the disk, where the home takes two and wakes threads of its own. The home
//! gets the same rounds in the same order later, many at once. Invariants:
//!
//! 1. A round that was synced is durable in the front file or at home, at every moment.
//! 2. Blocks of a synced round are overwritten only once that round is durably at home.
//! 3. The home by itself is a whole log at every moment, only shorter: it is given all rounds in
//!    order, and a removal only once the rounds written before it are durably there.
//! 4. Rounds of the front that are beyond the home's last one continue it without a gap. At opening
//!    they go home first, and then the file is void: a new epoch begins.
//! 5. What waits in memory to be taken home fits into the file.
//!
//! Rounds too large to gain anything go home at once, after all that waits. All others are taken
//! there by `carry_home`, which a thread of its own may call while the writer goes on.

mod file;
mod halves;
mod opening;
mod record;
mod way_home;

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::JournalError;
use crate::format::Retired;
use crate::limits::CARRIED_CHUNKS_PER_TURN;
use crate::store::{ChunkVisitor, RoundStore};

pub(crate) use file::{DiskFile, FrontFile};
use halves::Halves;
#[cfg(any(test, feature = "testing"))]
pub(crate) use record::BLOCK_BYTES;
use record::{Claims, FIRST_EPOCH, HEADER_BYTES, Header, RoundRecord};
use way_home::WayHome;

/// How large a front is.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrontSize {
    /// Bytes of the file, when it is made.
    pub file_bytes: usize,
    /// A round that takes more bytes in it goes home at once.
    pub round_bytes_max: usize,
}

/// See the module.
pub(crate) struct FrontedStore<H, F> {
    way: WayHome<H>,
    file: F,
    file_bytes: u64,
    round_bytes_max: usize,
    /// The writer's own: nobody else waits for this lock.
    line: Mutex<Line>,
    /// The last round in the half of the file that is filled next, 0 if there is none: up to it all
    /// has to go home soon.
    filled: AtomicU64,
}

/// How far each round has got.
struct Line {
    header: Header,
    /// Whether a round was given since the store was opened. Before, what is found at home is put
    /// in order there, and only then it is known after which round the epoch begins.
    begun: bool,
    halves: Halves,
    /// The round whose chunks are being written.
    collected: Option<RoundRecord>,
    /// The round that turned out to be too large: its chunks go home as they come.
    large: Option<u64>,
    /// The last round that was given.
    written: u64,
    /// Rounds up to this one were synced.
    synced: u64,
    /// Whether the file, and the home, hold something that the next sync has to make durable.
    file_waits: bool,
    home_waits: bool,
}

impl<H: RoundStore, F: FrontFile> FrontedStore<H, F> {
    /// Puts an empty front before `home`.
    pub(crate) fn create(home: H, file: F, size: FrontSize) -> Result<Self, JournalError> {
        let header = Header {
            epoch: FIRST_EPOCH - 1,
            salt: 0,
            home: 0,
            half_bytes: Halves::half_bytes(size.file_bytes) as u64,
        };
        let store = FrontedStore::new(home, file, header, size);
        // Written and not merely sized: overwriting then changes nothing but the blocks.
        store.file.write(0, &vec![0; store.file_bytes as usize])?;
        store.begin_epoch(&mut store.line.lock())?;
        Ok(store)
    }

    /// Opens a front that has to be there, and takes home what it holds.
    pub(crate) fn open(home: H, file: F, size: FrontSize) -> Result<Self, JournalError> {
        let home_last = home.last()?.map_or(0, |(round, ..)| round);
        let opened = opening::open(&file, home_last, home.mark()?)?;
        let store = FrontedStore::new(home, file, opened.header, size);
        for record in &opened.rounds {
            store.way.pass(record)?;
        }
        store.way.home.flush()?;
        store.way.home.sync()?;
        Ok(store)
    }

    fn new(home: H, file: F, header: Header, size: FrontSize) -> Self {
        let line = Line {
            header,
            begun: false,
            halves: Halves::new(header.half_bytes as usize),
            collected: None,
            large: None,
            written: 0,
            synced: 0,
            file_waits: false,
            home_waits: false,
        };
        FrontedStore {
            way: WayHome::new(home),
            file,
            round_bytes_max: size.round_bytes_max,
            file_bytes: HEADER_BYTES as u64 + 2 * header.half_bytes,
            line: Mutex::new(line),
            filled: AtomicU64::default(),
        }
    }

    /// Says durably that all rounds are at home and that the file is void.
    fn begin_epoch(&self, line: &mut Line) -> Result<(), JournalError> {
        line.header.epoch += 1;
        line.header.salt = self.file.salt(line.header.epoch);
        line.header.home = self.way.durable();
        self.file
            .write(line.header.offset(), &line.header.encode())?;
        self.file.sync()?;
        line.halves = Halves::new(line.header.half_bytes as usize);
        Ok(())
    }

    /// The rounds go on with `round`: all before it were found at home.
    fn begin(&self, line: &mut Line, round: u64) -> Result<(), JournalError> {
        line.written = round - 1;
        line.synced = line.written;
        self.way.begin(line.written);
        self.begin_epoch(line)?;
        line.begun = true;
        Ok(())
    }

    /// Completes the round whose chunks were being written.
    fn place(&self, line: &mut Line) -> Result<(), JournalError> {
        if let Some(round) = line.large.take() {
            self.way.passed(round)?;
            line.written = round;
            line.home_waits = true;
            // The home has all that the file has.
            line.file_waits = false;
        }
        let Some(mut record) = line.collected.take() else {
            return Ok(());
        };
        if line.home_waits {
            // Nothing in the file may survive a crash that takes a large round before it.
            self.sync_home(line)?;
        }
        let bytes = record.file_bytes();
        if !line.halves.fits(bytes) {
            self.turn(line)?;
        }
        let offset = line.halves.take(record.round, bytes);
        let claims = Claims {
            home: self.way.durable(),
            synced: line.synced,
        };
        let written = record.seal(&line.header, offset, claims);
        self.file.write(offset, written)?;
        line.written = record.round;
        line.file_waits = true;
        self.way.leave(record);
        Ok(())
    }

    /// Begins to fill the other half, once all that is in it is at home.
    fn turn(&self, line: &mut Line) -> Result<(), JournalError> {
        let filled = line.halves.filled();
        if self.way.durable() < filled {
            self.way.give(filled, usize::MAX)?;
            self.way.sync()?;
        }
        line.halves.turn();
        self.filled.store(line.halves.filled(), Ordering::Release);
        Ok(())
    }

    /// Has the collected chunks, and all that waits before them, go home.
    fn send_home(&self, line: &mut Line) -> Result<(), JournalError> {
        self.way.give(u64::MAX, usize::MAX)?;
        if let Some(record) = line.collected.take() {
            self.way.pass(&record)?;
            line.large = Some(record.round);
        }
        Ok(())
    }

    fn sync_home(&self, line: &mut Line) -> Result<(), JournalError> {
        self.way.sync()?;
        line.home_waits = false;
        Ok(())
    }
}

impl<H: RoundStore, F: FrontFile> RoundStore for FrontedStore<H, F> {
    fn write(&self, round: u64, chunk: u32, value: &[u8]) -> Result<(), JournalError> {
        let line = &mut *self.line.lock();
        if chunk == 0 {
            self.place(line)?;
            if !line.begun {
                self.begin(line, round)?;
            }
            line.collected = Some(RoundRecord::new(round));
        }
        let Some(record) = &mut line.collected else {
            return self.way.pass_chunk(round, chunk, value);
        };
        record.push(round, chunk, value)?;
        if record.file_bytes() > self.round_bytes_max.min(line.header.half_bytes as usize) {
            self.send_home(line)?;
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), JournalError> {
        let line = &mut *self.line.lock();
        if line.begun {
            self.place(line)
        } else {
            self.way.home.flush()
        }
    }

    fn sync(&self) -> Result<(), JournalError> {
        let line = &mut *self.line.lock();
        if !line.begun {
            return self.way.home.sync();
        }
        if line.home_waits {
            self.sync_home(line)?;
        }
        if line.file_waits {
            self.file.sync()?;
            line.file_waits = false;
        }
        line.synced = line.written;
        Ok(())
    }

    fn read(&self, round: u64, chunk: u32) -> Result<Option<Vec<u8>>, JournalError> {
        self.way.read(round, chunk)
    }

    fn remove(&self, retired: Retired) -> Result<(), JournalError> {
        let line = self.line.lock();
        if !line.begun {
            return self.way.remove(retired);
        }
        self.way.remove_after(line.written, retired);
        Ok(())
    }

    fn last(&self) -> Result<Option<(u64, u32, Vec<u8>)>, JournalError> {
        self.way.home.last()
    }

    fn scan(&self, visit: &mut ChunkVisitor<'_>) -> Result<(), JournalError> {
        self.way.home.scan(visit)
    }

    fn mark(&self) -> Result<u64, JournalError> {
        self.way.home.mark()
    }

    fn save_mark(&self, round: u64) -> Result<(), JournalError> {
        self.way.home.save_mark(round)
    }

    fn has_to_carry(&self) -> bool {
        self.way.durable() < self.filled.load(Ordering::Acquire) || self.way.has_removals()
    }

    fn carry_home(&self, everything: bool) -> Result<bool, JournalError> {
        let filled = self.filled.load(Ordering::Acquire);
        let last = if everything { u64::MAX } else { filled };
        if self.way.durable() < last {
            if self.way.give(last, CARRIED_CHUNKS_PER_TURN)? {
                return Ok(true);
            }
            self.way.sync()?;
        }
        self.way.remove_due()
    }

    fn finish(&self) -> Result<(), JournalError> {
        let line = &mut *self.line.lock();
        self.place(line)?;
        self.way.give(u64::MAX, usize::MAX)?;
        self.way.sync()?;
        if line.begun {
            self.begin_epoch(line)?;
            line.begun = false;
        }
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.way.home.disk_bytes() + self.file_bytes
    }
}
