//! What is known of the records below a node of the trie without a look at them.

use crate::coding::{Malformed, Reader, put_number};
use crate::limits::{RESTING_BYTES_MAX, RESTING_MORTALS_MAX, RESTING_RECORDS_MAX};
use crate::tally::Tally;

use super::Record;
use super::ends::NEVER;
use super::span::Span;

/// Some records that follow one another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(super) tally: Tally,
    /// About how many bytes they take in memory.
    pub(crate) weight: u64,
    /// No record has a higher version.
    pub(super) newest: u64,
    /// When the first life ends.
    pub(super) first_end: u64,
    /// No hash is lower than the first, or higher than the second.
    pub(super) hashes: (u32, u32),
}

impl Run {
    fn of(record: &Record) -> Self {
        let total = record.total();
        Self {
            tally: total.tally,
            weight: total.weight,
            newest: record.version,
            first_end: record.end(),
            hashes: (record.hash.hash, record.hash.hash),
        }
    }

    /// The same with the records that stand behind.
    pub(super) fn with(mut self, behind: Self) -> Self {
        self.tally += behind.tally;
        self.weight = self.weight.wrapping_add(behind.weight);
        self.newest = self.newest.max(behind.newest);
        self.first_end = self.first_end.min(behind.first_end);
        self.hashes.1 = behind.hashes.1;
        self
    }

    /// Whether the records can rest together: whoever walks through them has all in memory at once.
    pub(super) fn is_short(&self) -> bool {
        let keys_max = match self.first_end {
            NEVER => RESTING_RECORDS_MAX,
            _ => RESTING_MORTALS_MAX,
        };
        let is_light = self.tally.keys <= keys_max && self.weight <= RESTING_BYTES_MAX;
        is_light || self.tally.keys == 1 || self.hashes.0 == self.hashes.1
    }

    /// Appends the run.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        self.tally.put(out);
        put_number(out, self.weight);
        put_number(out, self.newest);
        // One that has no end has the highest number.
        put_number(out, self.first_end.wrapping_add(1));
        put_number(out, self.hashes.0.into());
        put_number(out, self.hashes.1.into());
    }

    /// Reads what `put` wrote.
    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            tally: Tally::read(reader)?,
            weight: reader.number()?,
            newest: reader.number()?,
            first_end: reader.number()?.wrapping_sub(1),
            hashes: (reader.short_number()?, reader.short_number()?),
        })
    }
}

/// Makes short runs of records that lie in a span: none has records of several nodes.
pub(super) fn part(records: &[Record], span: Span, runs: &mut Vec<Run>) {
    let whole = records.iter().map(Run::of).reduce(Run::with);
    if whole.is_none_or(|run| run.is_short()) {
        return runs.extend(whole);
    }
    for (child, records) in span.deal(records, |record| record.hash.hash) {
        part(records, child, runs);
    }
}

/// The same of records that come one by one, in their order: a span's runs become one when it is left, if that is short.
pub(crate) fn add_to_runs(runs: &mut Vec<Run>, record: &Record) {
    if let Some(last) = runs.last() {
        let spans = Span::around(last.hashes.1);
        for span in spans.take_while(|span| span.end() <= record.hash.hash) {
            let within = runs
                .iter()
                .rev()
                .take_while(|run| run.hashes.0 >= span.base);
            let first = runs.len() - within.count();
            let whole = runs[first..].iter().copied().reduce(Run::with);
            let Some(whole) = whole.filter(Run::is_short) else {
                break;
            };
            runs.truncate(first);
            runs.push(whole);
        }
    }
    runs.push(Run::of(record));
}
