//! Evaluates a put on a key's current record.

use crate::amount::Amount;
use crate::entry::{Change, Put};
use crate::table::{ALARM, Record};

/// The encodings of `false` and `true` in `ts/base/codec/`.
const RESULTS: [&[u8]; 2] = [&[0x42], &[0x43]];

/// What a put does. `ts/shard/module/put.ts` has the same rules for the host.
pub(super) struct Evaluation<'a> {
    /// Whether the key must be deleted first, so that watches see its expiry.
    pub(super) is_expired: bool,
    pub(super) change: Change<'a>,
    pub(super) result: bool,
}

impl<'a> Evaluation<'a> {
    /// Returns `None` if only the host may change the key: it runs alarms, and reads chunks lazily.
    pub(super) fn of(put: &Put<'a>, stored: Option<&Record>, now_ms: u64) -> Option<Self> {
        if stored.is_some_and(|it| it.expires_ms >= ALARM || it.value.whole().is_none()) {
            return None;
        }
        let present = stored.filter(|it| !it.is_expired(now_ms));
        let (value, size) = (put.value, Amount::ONE);
        let expires_ms = match put.ttl_ms {
            0 => 0,
            ttl_ms => now_ms.saturating_add(ttl_ms).min(ALARM - 1),
        };
        let is_same = |it: &Record| {
            (it.expires_ms, it.size) == (expires_ms, size) && it.value.whole() == Some(value)
        };
        let (change, result) = match present {
            Some(_) if put.if_absent => (Change::Keep, false),
            Some(_) if value.is_empty() => (Change::Delete, true),
            None if value.is_empty() => (Change::Keep, false),
            Some(record) if is_same(record) => (Change::Keep, true),
            _ => {
                let set = Change::Set {
                    value,
                    size,
                    expires_ms,
                };
                (set, true)
            }
        };
        Some(Self {
            is_expired: stored.is_some() && present.is_none(),
            change,
            result,
        })
    }

    pub(super) fn encoded_result(&self) -> &'static [u8] {
        RESULTS[usize::from(self.result)]
    }
}
