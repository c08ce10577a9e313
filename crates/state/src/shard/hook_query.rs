//! Encodes pending hook events, with their before and after images, for the JS runtime.
//! `docs/internals/state.md` has the layout.

use std::collections::BTreeMap;

use crate::encoding::{put_bytes, put_varint};
use crate::entry::put_chunk;

use super::hook_event::{Delta, HookEvent, Image};
use super::hook_queue::HookQueue;
use super::{OwnedRecords, Shard};

/// Once the views in a response exceed this size, no further view is added.
const PAGE_VIEW_BYTES: usize = 4 * 1024 * 1024;

/// Replaces the before image's presence flag when the change is sent as a chunk patch.
const PATCH_FLAG: u64 = 2;

/// Selects a page of pending hook events.
#[derive(Clone, Copy, Debug)]
pub struct HookEventQuery {
    /// Considers only events after this log index.
    pub after: u64,
    /// The number of those events to skip.
    pub from: usize,
    /// Approximate page size.
    pub bytes: usize,
    /// Whether the runtime maintains views of chunked values. If so, it receives each value once,
    /// followed by patches.
    pub has_views: bool,
}

/// A page of pending hook events, with statistics on the backlog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookEvents {
    /// The encoded events.
    pub commands: Vec<u8>,
    /// The total number of events after the requested index.
    pub count: usize,
    /// Approximate memory use of those events.
    pub bytes: usize,
    /// The width of the owned range. If it changes, events may have moved with their keys.
    pub hashes: u32,
    /// The log index of the first event after the requested index, or 0 if there is none.
    pub first: u64,
}

impl Shard {
    /// Returns a page of undelivered hook events.
    #[must_use]
    pub fn pending_hook_events(&self, query: HookEventQuery) -> HookEvents {
        HookEvents {
            hashes: self.range.map_or(0, |own| own.end() - own.start()),
            ..self.hooks.page(query)
        }
    }
}

impl OwnedRecords {
    /// Returns a page of the hook events that were undelivered when the scan began.
    #[must_use]
    pub fn pending_hook_events(&self, query: HookEventQuery) -> HookEvents {
        self.hooks.page(query)
    }
}

impl HookQueue {
    fn page(&self, query: HookEventQuery) -> HookEvents {
        let (pending, bytes) = self.events_after(query.after);
        let mut out = Vec::new();
        // Each key's latest after image in this page, and whether the runtime has a view of it.
        let mut values: BTreeMap<&[u8], (Option<Image>, bool)> = BTreeMap::new();
        let mut view_bytes = 0;
        for event in pending.iter().skip(query.from) {
            if out.len() - view_bytes >= query.bytes {
                break;
            }
            let (before, has_view) = values
                .remove(&*event.key)
                .filter(|_| event.gap.is_none())
                .unwrap_or_else(|| (self.before(event), false));
            let chunks = patch_of(event, before.as_ref()).filter(|_| query.has_views);
            let needs_view = chunks.is_some() && !has_view;
            if needs_view && view_bytes > PAGE_VIEW_BYTES {
                break;
            }
            put_varint(&mut out, event.index);
            put_bytes(&mut out, &event.key);
            put_bytes(&mut out, &event.argument);
            event.put_outcome(&mut out);
            let after = if let Some(chunks) = chunks {
                put_varint(&mut out, PATCH_FLAG);
                view_bytes += put_view(&mut out, before.as_ref().filter(|_| needs_view));
                put_bytes(&mut out, chunks);
                let after = event.after(before);
                after.iter().for_each(|after| after.size.put(&mut out));
                after
            } else {
                put_whole(&mut out, before.as_ref());
                let after = event.after(before);
                put_whole(&mut out, after.as_ref());
                after
            };
            values.insert(&event.key, (after, chunks.is_some()));
        }
        HookEvents {
            commands: out,
            count: pending.len(),
            bytes,
            hashes: 0,
            first: pending.first().map_or(0, |event| event.index),
        }
    }
}

/// The event's encoded patch, if it is a partial update of a chunked value.
fn patch_of<'a>(event: &'a HookEvent, before: Option<&Image>) -> Option<&'a [u8]> {
    match (&event.delta, before?.value.whole()) {
        (Delta::Patch(false, bytes, _), None) => Some(bytes),
        _ => None,
    }
}

/// Appends a presence flag, the size and all chunks. Pass `None` if the runtime already has the
/// view. Returns the encoded length of the chunks.
fn put_view(out: &mut Vec<u8>, image: Option<&Image>) -> usize {
    put_varint(out, image.is_some().into());
    let Some(image) = image else { return 0 };
    let mut chunks = Vec::new();
    for (number, content) in image.value.chunks() {
        put_chunk(&mut chunks, number, Some(content));
    }
    image.size.put(out);
    put_bytes(out, &chunks);
    chunks.len()
}

/// Appends a presence flag, the size and the concatenated value.
fn put_whole(out: &mut Vec<u8>, image: Option<&Image>) {
    put_varint(out, image.is_some().into());
    if let Some(image) = image {
        image.size.put(out);
        put_varint(out, image.value.length() as u64);
        image.value.append_to(out);
    }
}
