//! When lives end below a branch, child by child: what lets those be found that are due in a few steps,
//! whatever the size of the table.
//!
//! Ends are counted in ticks: a value that gets another end soon again costs no look at its neighbours.

use super::Record;

/// Bits of a time in milliseconds that a tick leaves out: it takes four seconds.
const TICK_BITS: u32 = 12;

/// Stands for a life without end: later than every tick.
pub(super) const NEVER: u64 = u64::MAX;

/// The tick that a time is in.
pub(super) fn tick_of(time_ms: u64) -> u64 {
    time_ms >> TICK_BITS
}

/// When a tick begins.
pub(super) fn time_of(tick: u64) -> u64 {
    tick << TICK_BITS
}

/// For each record that ends in one tick, in which millisecond of it.
#[derive(Clone, Debug)]
pub(super) struct Moments(Vec<u16>);

impl Moments {
    /// Those of a tick among some records.
    pub(super) fn of<'a>(tick: u64, records: impl IntoIterator<Item = &'a Record>) -> Self {
        let within = records
            .into_iter()
            .filter(|it| tick != NEVER && it.end() == tick);
        Self(within.map(moment_of).collect())
    }

    /// Whether one has come by a time.
    pub(super) fn has_come(&self, tick: u64, now_ms: u64) -> bool {
        self.0
            .iter()
            .any(|&it| time_of(tick) + u64::from(it) <= now_ms)
    }

    /// One of the records goes, and one comes. Whether any is left.
    pub(super) fn exchange(&mut self, former: Option<&Record>, present: Option<&Record>) -> bool {
        let former = former.map(moment_of);
        if let Some(at) = self.0.iter().position(|&it| Some(it) == former) {
            self.0.swap_remove(at);
        }
        self.0.extend(present.map(moment_of));
        !self.0.is_empty()
    }
}

fn moment_of(record: &Record) -> u16 {
    (record.due_ms() % time_of(1)) as u16
}

/// For each child the first end among its records.
#[derive(Clone, Debug)]
pub(super) struct Ends<const CHILDREN: usize>([u64; CHILDREN]);

impl<const CHILDREN: usize> Default for Ends<CHILDREN> {
    fn default() -> Self {
        Self([NEVER; CHILDREN])
    }
}

impl<const CHILDREN: usize> From<[u64; CHILDREN]> for Ends<CHILDREN> {
    fn from(firsts: [u64; CHILDREN]) -> Self {
        Self(firsts)
    }
}

impl<const CHILDREN: usize> Ends<CHILDREN> {
    /// The first of all.
    pub(super) fn first(&self) -> u64 {
        self.0.iter().copied().min().unwrap_or(NEVER)
    }

    /// The first below a child.
    pub(super) fn below(&self, child: usize) -> u64 {
        self.0[child]
    }

    /// A record below a child took the place of another one; `NEVER` stands for none as well. `look` gives
    /// the first end among the child's records.
    pub(super) fn changed(
        &mut self,
        child: usize,
        former: u64,
        present: u64,
        look: impl FnOnce() -> u64,
    ) {
        if former == present {
            return;
        }
        let first = &mut self.0[child];
        if present <= *first {
            *first = present;
        } else if former == *first {
            *first = look();
        }
    }
}
