//! What came of a command: the same in entries and in what is kept for retries.

use crate::coding::{Malformed, Reader, put_bytes, put_number};

/// What came of a command, for good. `B` holds its bytes, which only callers read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<B> {
    /// The command's result, encoded.
    Value(B),
    /// The user's code threw, or returned something malformed; what it was, in UTF-8.
    Failed(B),
    /// The command was refused for good; why, in UTF-8.
    Rejected(B),
}

impl<B: AsRef<[u8]>> Outcome<B> {
    /// Its bytes, whatever it is.
    pub(crate) fn bytes(&self) -> &[u8] {
        let (Self::Value(bytes) | Self::Failed(bytes) | Self::Rejected(bytes)) = self;
        bytes.as_ref()
    }

    /// The same with its bytes held in another way.
    #[inline(always)]
    pub fn map<'a, C>(&'a self, hold: impl FnOnce(&'a [u8]) -> C) -> Outcome<C> {
        match self {
            Self::Value(bytes) => Outcome::Value(hold(bytes.as_ref())),
            Self::Failed(bytes) => Outcome::Failed(hold(bytes.as_ref())),
            Self::Rejected(bytes) => Outcome::Rejected(hold(bytes.as_ref())),
        }
    }

    /// Appends the outcome: the number that stands for its kind, and its bytes.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let (kind, bytes) = match self {
            Self::Value(bytes) => (0, bytes),
            Self::Failed(bytes) => (1, bytes),
            Self::Rejected(bytes) => (2, bytes),
        };
        put_number(out, kind);
        put_bytes(out, bytes.as_ref());
    }
}

impl<'a> Outcome<&'a [u8]> {
    /// Reads what `put` wrote.
    #[inline(always)]
    pub(crate) fn read(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let kind = reader.number()?;
        let bytes = reader.bytes()?;
        match kind {
            0 => Ok(Outcome::Value(bytes)),
            1 => Ok(Outcome::Failed(bytes)),
            2 => Ok(Outcome::Rejected(bytes)),
            _ => Err(Malformed("an outcome is of no known kind")),
        }
    }
}
