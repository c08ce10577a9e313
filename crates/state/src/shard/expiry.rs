//! Finds expired keys and due alarms for the leader. An expired key stays in the table until the
//! leader logs its removal, and only the leader fires alarms.

use raft_kv_routing::{HashRange, KeyHash};

use crate::amount::Amount;
use crate::entry::{Change, Commands, Mutation, Section};
use crate::table::Unreadable;

use super::Shard;

/// Default limit on due alarms per batch.
const ALARM_BATCH_KEYS: usize = 10_000;

/// Default limit on expired keys per batch, which keeps the entry quick to apply.
pub(crate) const EXPIRY_BATCH_KEYS: u64 = 1_000;

/// Default limit on the encoded size of a batch's expired keys, and of its alarm keys.
const EXPIRY_BATCH_BYTES: usize = 256 * 1024;

/// Default limit on the size of a batch's values. The scan reads them all, and alarms, watches and
/// hooks load them into memory.
pub(crate) const EXPIRY_BATCH_VALUE_BYTES: usize = 4 * 1024 * 1024;

/// A bounded batch of expired keys and due alarms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiryBatch {
    /// Encoded sections that remove the expired keys. Their entry's time must be at least the time
    /// passed to [`Shard::collect_due`].
    pub sections: Vec<u8>,
    /// The number of expired keys.
    pub keys: u64,
    /// The keys with a due alarm. Each item is the hash and the fingerprint, both little-endian
    /// `u32`, followed by the encoded key.
    pub alarms: Vec<u8>,
    /// The next due time in Unix milliseconds, rounded down by up to a few seconds. Set only if the
    /// batch is empty and some key has an expiry time or alarm.
    pub next_ms: Option<u64>,
}

/// Size limits for an [`ExpiryBatch`]. Values below the defaults are raised to the defaults.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpiryLimits {
    /// Maximum expired keys, and maximum alarms.
    pub keys: u32,
    /// Maximum total size of their values.
    pub bytes: u32,
}

impl Shard {
    /// Collects owned keys that have expired or have an alarm due at `now_ms`, except locked ones.
    /// If `notify_hook` is set, each expiry also queues a hook event.
    pub fn collect_due(
        &self,
        now_ms: u64,
        notify_hook: bool,
        limits: ExpiryLimits,
    ) -> Result<ExpiryBatch, Unreadable> {
        let keys_max = EXPIRY_BATCH_KEYS.max(limits.keys.into());
        let alarms_max = ALARM_BATCH_KEYS.max(limits.keys as usize);
        let bytes_max = EXPIRY_BATCH_BYTES.saturating_mul((keys_max / EXPIRY_BATCH_KEYS) as usize);
        let mut batch = ExpiryBatch::default();
        let mut content = Vec::new();
        let (mut alarms, mut values_bytes) = (0, 0);
        let parts = self.range.into_iter().flat_map(|own| rotate(own, now_ms));
        for record in parts.flat_map(|part| self.table.due(part, now_ms)) {
            if self.intents.is_locked(&record.key) {
                continue;
            }
            values_bytes += record.value.length();
            let is_over_budget =
                values_bytes >= EXPIRY_BATCH_VALUE_BYTES.max(limits.bytes as usize);
            if !record.is_expired(now_ms) {
                let KeyHash { hash, fingerprint } = record.hash;
                batch.alarms.extend(hash.to_le_bytes());
                batch.alarms.extend(fingerprint.to_le_bytes());
                batch.alarms.extend_from_slice(&record.key);
                alarms += 1;
                if alarms == alarms_max || batch.alarms.len() > bytes_max || is_over_budget {
                    break;
                }
                continue;
            }
            let mutation = Mutation {
                key: &record.key,
                base: record.version,
                load: Amount::ZERO,
                change: Change::Expire,
                commands: Commands::default(),
            };
            Section::Mutation(mutation).append_to(&mut batch.sections, &mut content);
            if notify_hook {
                let argument = &[];
                Section::Hook { argument }.append_to(&mut batch.sections, &mut content);
            }
            batch.keys += 1;
            if batch.keys == keys_max || batch.sections.len() > bytes_max || is_over_budget {
                break;
            }
        }
        if batch.keys == 0 && batch.alarms.is_empty() {
            batch.next_ms = self.table.first_due_ms(self.range);
        }
        self.damage.check(batch)
    }
}

/// Rotates the range to a start point that changes every millisecond. Otherwise, when the leader
/// falls behind, recurring alarms early in the range would starve the rest.
fn rotate(range: HashRange, now_ms: u64) -> [Option<HashRange>; 2] {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let share = now_ms.wrapping_mul(GOLDEN_RATIO) >> 32;
    let from = range.start() + ((share * u64::from(range.width())) >> 32) as u32;
    [(from, range.end()), (range.start(), from)].map(|(start, end)| HashRange::new(start, end).ok())
}
