//! How much of one stream is carried out at the same time. Requests wait for the disk, and calls for the host. Neither may
//! keep the stream from being read: a node whose disk stands still would go on leading and get no commands, and one whose
//! host does would be no follower any more. So each kind is counted by itself. Beyond their limit requests are refused, as
//! Raft sends them again, and calls wait aside.

use std::collections::VecDeque;

use crate::limits::{
    CALL_BYTES_HANDLED_MAX, CALLS_HANDLED_MAX, CALLS_WAITING_MAX, REQUEST_BYTES_HANDLED_MAX,
    REQUESTS_HANDLED_MAX,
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
    fn of(item: &Item, bytes: usize) -> Self {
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
pub(super) struct Lanes {
    running: [Load; 3],
    waiting: VecDeque<(Item, Share)>,
    waiting_bytes: usize,
}

impl Lanes {
    /// Whether more may be read.
    pub(super) fn takes_more(&self) -> bool {
        self.waiting.len() < CALLS_WAITING_MAX && self.waiting_bytes < CALL_BYTES_HANDLED_MAX
    }

    /// An item of so many bytes has come: returns it, unless it has to wait.
    pub(super) fn arrive(&mut self, item: Item, bytes: usize) -> Option<(Item, Share)> {
        let share = Share::of(&item, bytes);
        if !matches!(share.lane, Lane::Calls) || (self.waiting.is_empty() && self.admits(share)) {
            return Some((item, share));
        }
        self.waiting.push_back((item, share));
        self.waiting_bytes += bytes;
        None
    }

    /// The first call that waits, once there is room for it.
    pub(super) fn next_call(&mut self) -> Option<(Item, Share)> {
        let (_, share) = self.waiting.front().filter(|(_, it)| self.admits(*it))?;
        self.waiting_bytes -= share.bytes;
        self.waiting.pop_front()
    }

    /// Whether there is room for it.
    pub(super) fn admits(&self, share: Share) -> bool {
        let Load { items, bytes } = self.running[share.lane as usize];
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
        let load = &mut self.running[share.lane as usize];
        load.items += 1;
        load.bytes += share.bytes;
    }

    /// It is done.
    pub(super) fn give_back(&mut self, share: Share) {
        let load = &mut self.running[share.lane as usize];
        load.items -= 1;
        load.bytes -= share.bytes;
    }
}
