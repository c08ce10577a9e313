//! The N-API binding of raft-kv's engine: it converts, checks arguments, and does nothing else.
//!
//! Promises:
//! - nothing that JavaScript passes crashes the process; a panic becomes an error of the call that
//!   met it;
//! - one crossing per tick and direction: `submit` takes a whole outbox, one wake-up gives a whole
//!   buffer of events;
//! - only an open engine that was not `unref`ed holds the process alive.
//!
//! It may not keep state of its own beyond what is open, nor know what records and events contain.

mod arguments;
mod clock;
mod delivery;
mod engine;
mod errors;
mod feeds;
mod groups;
mod kept_shard;
mod key_calls;
mod limits;
mod links;
mod luggage;
mod members;
mod options;
mod pages;
mod promise;
mod rebuilds;
mod seen;
mod shard_bytes;
mod shards;
mod teardown;
mod version;

/// The system's keeps most of what shards give back, once their keys rest on disk.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub use clock::lease_clock;
pub use engine::NativeEngine;
pub use kept_shard::NativeKeptShard;
pub use links::{NativeAddressAnswer, NativeListenOptions, NativeTls, shared_tls};
pub use members::{NativeGroupStatus, NativeMember, NativeMemberStatus};
pub use options::{NativeIdentity, NativeOptions, NativeStatistics, NativeStoredGroup};
pub use seen::NativeSeenRecord;
pub use shards::NativeShardStanding;
pub use version::version;
