//! Slots for inbound connections. Those that have not sent a hello cannot keep others out: when no
//! slot is free, a new connection takes over one of theirs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::silence::SilenceTimeout;
use crate::limits::MEMBER_KEEPALIVE_INTERVAL;

/// Time for which a pending connection is safe from its own host's later ones. Without it, a burst
/// of clients could displace each other's handshakes forever.
const GRACE: Duration = Duration::from_millis(500);

/// One connection's claim on a slot.
#[derive(Debug)]
pub(super) struct Slot {
    from: IpAddr,
    since: Instant,
    is_admitted: AtomicBool,
    /// `None` once another connection has taken the slot over.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    displaced: Notify,
    pub(super) silence: SilenceTimeout,
}

impl Slot {
    pub(super) fn is_admitted(&self) -> bool {
        self.is_admitted.load(Ordering::Relaxed)
    }

    pub(super) fn is_displaced(&self) -> bool {
        self.permit.lock().is_none()
    }

    /// Resolves once the connection must close to make room for another.
    pub(super) async fn displaced(&self) {
        self.displaced.notified().await;
    }

    fn give_up(&self) -> Option<OwnedSemaphorePermit> {
        let mut permit = self.permit.lock();
        if self.is_admitted() {
            return None;
        }
        self.displaced.notify_one();
        permit.take()
    }
}

/// Records that a hello was accepted on a connection, which lets it keep its slot.
#[derive(Clone, Debug)]
pub(crate) struct Admission(Weak<Slot>);

impl Admission {
    pub(super) fn of(slot: &Arc<Slot>) -> Self {
        Self(Arc::downgrade(slot))
    }

    pub(crate) fn admit(&self) {
        if let Some(slot) = self.0.upgrade() {
            slot.is_admitted.store(true, Ordering::Relaxed);
        }
    }

    /// Admits a member's long-lived stream, which is pinged rarely while idle.
    pub(crate) fn admit_member_stream(&self) {
        if let Some(slot) = self.0.upgrade() {
            slot.silence.set_keepalive(MEMBER_KEEPALIVE_INTERVAL);
        }
        self.admit();
    }

    /// Moves the connection to a client's slot, which frees one for members. Returns false if it
    /// has closed or was admitted before: a slot is good for one stream.
    pub(crate) fn admit_client(&self, client_slot: OwnedSemaphorePermit) -> bool {
        self.0.upgrade().is_some_and(|slot| {
            let mut permit = slot.permit.lock();
            *permit = Some(client_slot);
            !slot.is_admitted.swap(true, Ordering::Relaxed)
        })
    }
}

/// The slots that members share with pending connections, which have not been admitted yet.
pub(super) struct Slots {
    free: Arc<Semaphore>,
    pending: Vec<Weak<Slot>>,
}

impl Slots {
    pub(super) fn new(count: usize) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            pending: Vec::new(),
        }
    }

    /// Returns `None` if the new connection must be closed.
    pub(super) fn claim(&mut self, from: IpAddr, now: Instant) -> Option<Arc<Slot>> {
        let is_pending = |slot: Arc<Slot>| !slot.is_admitted() && !slot.is_displaced();
        self.pending
            .retain(|it| it.upgrade().is_some_and(is_pending));
        let free = self.free.clone().try_acquire_owned().ok();
        let permit = free.or_else(|| self.victim(from, now)?.give_up())?;
        let slot = Arc::new(Slot {
            from,
            since: now,
            is_admitted: AtomicBool::new(false),
            permit: Mutex::new(Some(permit)),
            displaced: Notify::new(),
            silence: SilenceTimeout::new(now),
        });
        self.pending.push(Arc::downgrade(&slot));
        Some(slot)
    }

    /// The oldest pending connection of the host that has the most. It is spared during its grace
    /// period, unless that host has more than its share compared with the newcomer's.
    fn victim(&self, newcomer: IpAddr, now: Instant) -> Option<Arc<Slot>> {
        let mut hosts: BTreeMap<IpAddr, (usize, Arc<Slot>)> = BTreeMap::new();
        for slot in self.pending.iter().filter_map(Weak::upgrade) {
            hosts.entry(slot.from).or_insert((0, slot)).0 += 1;
        }
        let own = hosts.get(&newcomer).map_or(0, |(count, _)| *count);
        let (count, oldest) = hosts
            .into_values()
            .max_by_key(|(count, oldest)| (*count, Reverse(oldest.since)))?;
        (count > own + 1 || now - oldest.since >= GRACE).then_some(oldest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    #[test]
    fn a_host_displaces_its_own_connections_only_after_the_grace_period() {
        let (mut slots, now) = (Slots::new(2), Instant::now());
        let held = [(); 2].map(|()| slots.claim(host(1), now).unwrap());
        assert!(slots.claim(host(1), now).is_none());
        assert!(slots.claim(host(1), now + GRACE).is_some());
        assert_eq!(held.map(|slot| slot.is_displaced()), [true, false]);
    }

    #[test]
    fn a_flood_from_one_host_neither_blocks_nor_displaces_another_host() {
        let (mut slots, now) = (Slots::new(4), Instant::now());
        let mut flood: Vec<_> = (0..9).filter_map(|_| slots.claim(host(1), now)).collect();
        let member = slots.claim(host(2), now).unwrap();
        flood.extend((1..9).filter_map(|round| slots.claim(host(1), now + GRACE * round)));
        assert!(!member.is_displaced());
        assert_eq!(flood.iter().filter(|it| !it.is_displaced()).count(), 3);
    }

    #[test]
    fn an_admitted_connection_keeps_its_slot_until_it_closes() {
        let (mut slots, now) = (Slots::new(1), Instant::now());
        let member = slots.claim(host(1), now).unwrap();
        Admission::of(&member).admit();
        assert!(slots.claim(host(2), now + GRACE).is_none());
        drop(member);
        assert!(slots.claim(host(2), now + GRACE).is_some());
    }
}
