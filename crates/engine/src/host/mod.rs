//! The interface to the host: events, leases, pending replies and logging.

mod calls;
mod event_queue;
mod events;
mod leases;
mod log_level;
mod logging;
mod replies;
mod waker;

pub(crate) use calls::{Caller, PendingCalls};
pub(crate) use event_queue::EventQueue;
pub use events::StateMachineHost;
pub(crate) use events::{Event, FailureKind, PeerChange, Reason, StreamRefusal};
pub use leases::{LEASE_FOREVER, lease_ticks};
pub(crate) use leases::{Lease, LeaseClock, expiry_tick, lease_slots};
pub use log_level::LogLevel;
pub(crate) use logging::dispatch;
pub(crate) use replies::PendingReplies;
