//! *Registers*: keys with one writer, whose value is its latest write.

use crate::machine::{Op, read_u32};
use crate::trace::hash_of;

/// The bit that distinguishes a register from a key with a history.
const REGISTER_BIT: u32 = 1 << 30;

/// The registers per process. With several, entries can share some keys and not others.
pub const REGISTERS: u32 = 2;

/// One in this many writes is a command that only the host can execute.
const COMMAND_EVERY: u64 = 4;

const FLAG_PUT: u32 = 1 << 27;

/// Whether `key` is a register.
pub fn is_register(key: u32) -> bool {
    key & REGISTER_BIT != 0
}

/// A register of the process that a node runs after `boot` starts.
pub fn register(node_index: usize, boot: u32, at: u32) -> u32 {
    REGISTER_BIT | (node_index as u32) << 24 | boot << 8 | at
}

/// Turns most records of a register into puts (docs/internals/boundary.md).
pub fn describe(mut record: Vec<u8>, key: u32, op: Op) -> Vec<u8> {
    if is_register(key) && !hash_of(op).is_multiple_of(COMMAND_EVERY) {
        record.extend([0, 8, 0, 0].map(u32::to_le_bytes).concat());
        let (length, key_word) = (record.len() as u32, read_u32(&record, 20) | FLAG_PUT);
        record[..4].copy_from_slice(&length.to_le_bytes());
        record[20..24].copy_from_slice(&key_word.to_le_bytes());
    }
    record
}
