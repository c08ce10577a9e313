//! The transfer status of a shard.

use std::sync::Arc;

use raft_kv_routing::HashRange;

use crate::encoding::{Malformed, Reader, put_varint};
use crate::entry::{Certificate, Transfer};

/// A shard's role and progress in a range transfer.
///
/// The table holds the owned range and at most one range that is buffered or handed off. They never
/// overlap, so a key's hash determines which one it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Status {
    /// The future receiver of a split. It has neither a range nor a transfer yet.
    Uninitialised,
    /// Owns its range, with no transfer in progress.
    Serving,
    /// A sender that still serves the range, and records tombstones for it.
    Copying {
        /// The outgoing transfer.
        transfer: Transfer,
        /// The change counter when the transfer began.
        since: u64,
        /// Whether it began with [`Step::BeginLarge`](crate::Step::BeginLarge).
        is_large: bool,
    },
    /// A sender that no longer owns the range, but keeps its keys until the receiver has opened it.
    HandedOff {
        /// The outgoing transfer.
        transfer: Transfer,
        /// The change counter when the transfer began.
        since: u64,
        /// Describes the range at handoff.
        certificate: Arc<Certificate>,
    },
    /// The sender of a completed merge. It owns nothing and redirects all commands.
    Drained {
        /// The group that has the keys.
        to: u32,
    },
    /// The receiver of a split. It buffers keys and owns nothing yet.
    Awaiting(Transfer),
    /// The receiver of a merge. It buffers keys while serving its own range.
    Extending(Transfer),
}

/// How a transfer ended on a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferOutcome {
    /// The range has moved.
    Completed,
    /// The range stayed with the sender.
    Aborted,
}

impl Status {
    /// The transfer in progress.
    #[must_use]
    pub fn transfer(&self) -> Option<Transfer> {
        match *self {
            Self::Copying { transfer, .. } | Self::HandedOff { transfer, .. } => Some(transfer),
            Self::Awaiting(transfer) | Self::Extending(transfer) => Some(transfer),
            Self::Uninitialised | Self::Serving | Self::Drained { .. } => None,
        }
    }

    /// The group at the other end of the transfer, or the one that a drained shard merged into.
    #[must_use]
    pub fn peer(&self) -> Option<u32> {
        match *self {
            Self::Drained { to } => Some(to),
            _ => self.transfer().map(|transfer| transfer.peer),
        }
    }

    /// The change counter when the outgoing transfer began, or 0 if there is none.
    #[must_use]
    pub fn since(&self) -> u64 {
        match *self {
            Self::Copying { since, .. } | Self::HandedOff { since, .. } => since,
            _ => 0,
        }
    }

    /// The incoming transfer.
    pub(super) fn receiving(&self) -> Option<Transfer> {
        match *self {
            Self::Awaiting(transfer) | Self::Extending(transfer) => Some(transfer),
            _ => None,
        }
    }

    /// The range that is being copied to another shard.
    pub(super) fn copied(&self) -> Option<HashRange> {
        match self {
            Self::Copying { transfer, .. } => Some(transfer.range),
            _ => None,
        }
    }

    /// The status name, as reported outside the crate.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Uninitialised => "uninitialised",
            Self::Serving => "serving",
            Self::Copying { .. } => "copying",
            Self::HandedOff { .. } => "handed over",
            Self::Drained { .. } => "drained",
            Self::Awaiting(_) => "awaiting",
            Self::Extending(_) => "extending",
        }
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        match self {
            Self::Uninitialised => put_varint(out, 0),
            Self::Serving => put_varint(out, 1),
            Self::Copying {
                transfer,
                since,
                is_large,
            } => {
                put_varint(out, if *is_large { 9 } else { 2 });
                transfer.put(out);
                put_varint(out, *since);
            }
            Self::HandedOff {
                transfer,
                since,
                certificate,
            } => {
                let tag = match &**certificate {
                    Certificate { ids, .. } if !ids.is_empty() => 8,
                    Certificate { fence: Some(_), .. } => 7,
                    _ => 3,
                };
                put_varint(out, tag);
                transfer.put(out);
                put_varint(out, *since);
                certificate.put(out);
            }
            Self::Drained { to } => {
                put_varint(out, 4);
                put_varint(out, (*to).into());
            }
            Self::Awaiting(transfer) => {
                put_varint(out, 5);
                transfer.put(out);
            }
            Self::Extending(transfer) => {
                put_varint(out, 6);
                transfer.put(out);
            }
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.varint()? {
            0 => Self::Uninitialised,
            1 => Self::Serving,
            tag @ (2 | 9) => Self::Copying {
                transfer: Transfer::read(reader)?,
                since: reader.varint()?,
                is_large: tag == 9,
            },
            tag @ (3 | 7 | 8) => {
                let (transfer, since) = (Transfer::read(reader)?, reader.varint()?);
                let mut certificate = Certificate::read(reader, tag != 3)?;
                if tag == 8 {
                    certificate.read_ids(reader)?;
                }
                Self::HandedOff {
                    transfer,
                    since,
                    certificate: Arc::new(certificate),
                }
            }
            4 => Self::Drained {
                to: reader.varint_u32()?,
            },
            5 => Self::Awaiting(Transfer::read(reader)?),
            6 => Self::Extending(Transfer::read(reader)?),
            _ => return Err(Malformed("the shard status is unknown")),
        })
    }
}
