//! The TTL horizon of read leases. Source: docs/internals/read-leases.md.

use std::collections::BTreeMap;

use super::Invariant;
use crate::clock::Time;
use crate::facts::Fact;

/// A leader never shows a shard time beyond the horizon of a lease that still runs. Otherwise the
/// holder could return a value that has already expired on the leader.
#[derive(Default)]
pub struct Horizon {
    /// The latest time that was shown, by group and term.
    shown: BTreeMap<(u32, u64), f64>,
}

impl Invariant for Horizon {
    fn name(&self) -> &'static str {
        "shard time stays within granted horizons"
    }

    fn observe(&mut self, _time: Time, fact: &Fact) -> Result<(), String> {
        match *fact {
            Fact::ShardTime {
                group,
                term,
                time_ms,
            } => {
                let shown = self.shown.entry((group, term)).or_default();
                *shown = shown.max(time_ms);
                Ok(())
            }
            Fact::Horizon {
                group,
                term,
                time_ms,
            } => match self.shown.get(&(group, term)) {
                Some(shown) if *shown > time_ms => Err(format!(
                    "group {group}: a lease has the horizon {time_ms} after the time was {shown}"
                )),
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
