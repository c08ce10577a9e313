//! How much of one stream is carried out at the same time. Entries wait for the disk, and other requests may: if they
//! kept the stream from being read, a node whose disk stands still would go on leading, and get no commands. So each
//! kind is counted by itself, and requests beyond their limit are refused. Raft sends them again.

use crate::limits::{
    CALL_BYTES_HANDLED_MAX, CALLS_HANDLED_MAX, REQUEST_BYTES_HANDLED_MAX, REQUESTS_HANDLED_MAX,
};
use crate::messages::wire::Item;
use crate::messages::wire::item::Kind;

#[derive(Clone, Copy)]
enum Lane {
    Calls,
    Entries,
    OtherRequests,
}

/// What an item takes while it is carried out.
#[derive(Clone, Copy)]
pub(super) struct Share {
    lane: Lane,
    bytes: usize,
}

impl Share {
    /// Of an item with so many bytes.
    pub(super) fn of(item: &Item, bytes: usize) -> Self {
        let lane = match &item.kind {
            Some(Kind::Call(_)) => Lane::Calls,
            Some(Kind::Append(append)) if !append.entries.is_empty() => Lane::Entries,
            _ => Lane::OtherRequests,
        };
        Self { lane, bytes }
    }
}

#[derive(Clone, Copy, Default)]
struct Load {
    items: usize,
    bytes: usize,
}

/// See the module.
#[derive(Default)]
pub(super) struct Lanes([Load; 3]);

impl Lanes {
    /// Whether there is room for it.
    pub(super) fn admit(&self, share: Share) -> bool {
        let Load { items, bytes } = self.0[share.lane as usize];
        match share.lane {
            Lane::Calls => {
                items == 0
                    || (items < CALLS_HANDLED_MAX && bytes + share.bytes <= CALL_BYTES_HANDLED_MAX)
            }
            // Whatever its length: short ones would keep a long one out for ever.
            Lane::Entries | Lane::OtherRequests => {
                items < REQUESTS_HANDLED_MAX && bytes < REQUEST_BYTES_HANDLED_MAX
            }
        }
    }

    /// It runs.
    pub(super) fn take(&mut self, share: Share) {
        let load = &mut self.0[share.lane as usize];
        load.items += 1;
        load.bytes += share.bytes;
    }

    /// It is done.
    pub(super) fn give_back(&mut self, share: Share) {
        let load = &mut self.0[share.lane as usize];
        load.items -= 1;
        load.bytes -= share.bytes;
    }
}
