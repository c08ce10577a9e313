//! The receiver's steps of a range transfer: expect, install, open and abort.
//!
//! Buffered keys share the table with owned keys and differ only by hash range, so opening moves no
//! data. Copies may arrive out of order or repeatedly. The highest version wins.

use raft_kv_routing::HashRange;

use crate::encoding::{Malformed, Reader};
use crate::entry::{Call, Certificate, Origin, Transfer};
use crate::guards::{Guard, is_enabled};
use crate::ids::{COPY_TAG, CopiedSegment};
use crate::table::{Record, Table};
use crate::tally::Tally;

use super::parking::Parked;
use super::{Answer, ApplyResult, Rejection, Reply, Shard, Status, TransferOutcome};

/// An item of a copy batch.
enum Copied {
    /// A record, and whether it is a tombstone.
    Key(Record, bool),
    Ids(CopiedSegment),
}

impl Shard {
    pub(super) fn expect(&mut self, transfer: Transfer) -> Reply {
        if self.is_receiving(transfer.number) {
            return Reply::Done;
        }
        match (&self.status, self.range) {
            (Status::Uninitialised, _) => self.status = Status::Awaiting(transfer),
            (Status::Serving, Some(own)) if own.end() == transfer.range.start() => {
                self.status = Status::Extending(transfer);
            }
            (Status::Serving, _) => return Reply::Rejected(Rejection::Range),
            _ => return self.reject_for_status(),
        }
        self.dirty = None;
        Reply::Done
    }

    pub(super) fn install(&mut self, number: u64, keys: &[u8]) -> Reply {
        let range = match self.status.receiving() {
            Some(transfer) if transfer.number == number => transfer.range,
            _ => return self.reject_for_status(),
        };
        let Ok(keys) = self.decode_keys(keys, range) else {
            return Reply::Rejected(Rejection::Keys);
        };
        for copied in keys {
            match copied {
                Copied::Key(record, is_removed) => self.buffer(record, is_removed),
                Copied::Ids(segment) => self.ids.buffer(segment),
            }
        }
        Reply::Installed {
            keys: self.table.tally(Some(range)).keys,
        }
    }

    /// Takes ownership if the buffer matches the certificate. `sum` is the sender's tally
    /// algorithm.
    pub(super) fn open(
        &mut self,
        index: u64,
        number: u64,
        certificate: &Certificate,
        sum: fn(&Table, Option<HashRange>) -> Tally,
        applied: &mut ApplyResult,
    ) -> Reply {
        let transfer = match self.status.receiving() {
            Some(transfer) if transfer.number == number => transfer,
            _ => return self.reject_for_status(),
        };
        let held = sum(&self.table, Some(transfer.range));
        let is_complete = held == certificate.tally && self.ids.has_received(&certificate.ids);
        if !is_complete && is_enabled(Guard::Certificate) {
            let (held, handed_off) = (held.keys, certificate.tally.keys);
            return Reply::Rejected(Rejection::Differs { held, handed_off });
        }
        if self.hooks.adopt(index, &certificate.hooks).is_err() {
            return Reply::Rejected(Rejection::Keys);
        }
        let start = self.range.unwrap_or(transfer.range).start();
        self.range = HashRange::new(start, transfer.range.end()).ok();
        self.changes = self.changes.max(certificate.changes);
        self.dirty = None;
        // The keys have another shard's versions, even if they were here before.
        self.marks = None;
        self.tombstones = Table::default();
        self.status = Status::Serving;
        if is_enabled(Guard::Results) {
            self.sessions.adopt(certificate);
        }
        self.ids.adopt(&certificate.ids, self.changes.max(1));
        if certificate.sessions.iter().any(|(it, _)| it.holds_ids()) {
            self.ids.renew_sessions();
        }
        self.release(applied);
        self.end(number, TransferOutcome::Completed)
    }

    /// Aborts a transfer that has not been opened. The sender must have aborted it first.
    pub(super) fn abort_receiving(
        &mut self,
        transfer: Transfer,
        applied: &mut ApplyResult,
    ) -> Reply {
        self.drop_range(transfer.range);
        self.ids.abort_receiving();
        self.status = match self.status {
            Status::Extending(_) => Status::Serving,
            _ => Status::Uninitialised,
        };
        for command in self.parking.take() {
            self.release_for_retry(
                command,
                Answer::Moved {
                    group: transfer.peer,
                },
                applied,
            );
        }
        self.end(transfer.number, TransferOutcome::Aborted)
    }

    /// Answers an unexecuted command, parking it if its key is in transit to this shard.
    pub(super) fn call(&mut self, origin: Origin, call: &Call<'_>) -> Answer {
        let hash = self.hasher.hash(call.key);
        let answer = match self.refusal(origin, hash, None) {
            Some(Answer::NotYet) if self.is_incoming(hash.hash) => {
                let is_blocked = self.sessions.is_blocked(origin, hash.hash, None);
                let parked = Parked {
                    origin,
                    key: call.key.into(),
                    argument: call.argument.into(),
                    since_ms: self.now_ms,
                };
                if !is_blocked && self.parking.park(parked) {
                    self.sessions.clear_retry(origin, hash.hash);
                    return Answer::Parked;
                }
                Answer::NotYet
            }
            None if self.intents.is_locked(call.key) => Answer::NotYet,
            answer => answer.unwrap_or(Answer::RunAgain),
        };
        self.sessions.expect_retry(origin, hash.hash);
        answer
    }

    /// Releases the parked commands if they have timed out.
    pub(super) fn expire_parked(&mut self, applied: &mut ApplyResult) {
        for command in self.parking.expire(self.now_ms) {
            self.release_for_retry(command, Answer::NotYet, applied);
        }
    }

    /// Releases the parked commands once the shard owns their keys.
    fn release(&mut self, applied: &mut ApplyResult) {
        let commands = self.parking.take();
        for command in &commands {
            self.sessions
                .clear_retry(command.origin, self.hasher.hash(&command.key).hash);
        }
        let answers = commands.iter().map(|command| {
            let answer = self.precheck(command.origin, &command.key, None);
            answer.unwrap_or(Answer::RunAgain)
        });
        let answers: Vec<Answer> = answers.collect();
        for (command, answer) in commands.into_iter().zip(answers) {
            self.release_for_retry(command, answer, applied);
        }
    }

    fn release_for_retry(&mut self, command: Parked, answer: Answer, applied: &mut ApplyResult) {
        self.sessions
            .expect_retry(command.origin, self.hasher.hash(&command.key).hash);
        applied.released.push((command, answer));
    }

    /// Buffers a record or tombstone, unless the same or a later version is present.
    fn buffer(&mut self, record: Record, is_removed: bool) {
        let present = self.table.get(record.hash, &record.key);
        let known = present.or_else(|| self.tombstones.get(record.hash, &record.key));
        if known.is_some_and(|known| known.version >= record.version) && is_enabled(Guard::Newer) {
            return;
        }
        if let Some(dirty) = &mut self.dirty {
            dirty.track_received(&record, is_removed);
        }
        let (to, from) = match is_removed {
            true => (&mut self.tombstones, &mut self.table),
            false => (&mut self.table, &mut self.tombstones),
        };
        from.remove(record.hash, &record.key);
        to.put(record);
    }

    fn decode_keys(&self, keys: &[u8], range: HashRange) -> Result<Vec<Copied>, Malformed> {
        let mut reader = Reader::new(keys);
        let mut records = Vec::new();
        while !reader.is_empty() {
            let tag = reader.varint()?;
            if tag == COPY_TAG {
                records.push(Copied::Ids(CopiedSegment::read(&mut reader, range)?));
                continue;
            }
            let record = Record::read(&mut reader, self.hasher)?;
            if !range.contains(record.hash.hash) {
                return Err(Malformed("a key is outside the range"));
            }
            records.push(Copied::Key(record, tag == 1));
        }
        Ok(records)
    }

    fn is_receiving(&self, number: u64) -> bool {
        self.status
            .receiving()
            .is_some_and(|transfer| transfer.number == number)
    }

    fn is_incoming(&self, hash: u32) -> bool {
        self.status
            .receiving()
            .is_some_and(|transfer| transfer.range.contains(hash))
    }
}
