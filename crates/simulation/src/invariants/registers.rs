//! Call order and linearizability across puts and commands. Source: docs/internals/puts.md.

use std::collections::BTreeMap;

use super::Invariant;
use crate::clock::Time;
use crate::facts::Fact;
use crate::machine::Op;

/// A register's writes are numbered in call order, so no read may return a lower number than one
/// that was acknowledged or read before. That also rules out a repeated or lost write.
#[derive(Default)]
pub struct Registers {
    seen: BTreeMap<(u32, u32), Op>,
}

impl Invariant for Registers {
    fn name(&self) -> &'static str {
        "registers never go back (docs/internals/puts.md)"
    }

    fn observe(&mut self, _time: Time, fact: &Fact) -> Result<(), String> {
        let (Fact::RegisterWritten { group, key, op } | Fact::RegisterRead { group, key, op }) =
            *fact
        else {
            return Ok(());
        };
        let seen = self.seen.entry((group, key)).or_default();
        if op < *seen && matches!(fact, Fact::RegisterRead { .. }) {
            return Err(format!(
                "group {group}, register {key:x}: write {op} was read after write {seen}"
            ));
        }
        *seen = op.max(*seen);
        Ok(())
    }
}
