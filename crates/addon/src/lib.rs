//! The N-API binding of raft-kv's engine. It only validates arguments and converts data;
//! docs/internals/boundary.md specifies the byte layouts.
//!
//! - No JavaScript argument can crash the process. A panic becomes an error of the affected call.
//! - Calls are batched: `submit` takes many commands, and a wake-up delivers many events.
//! - Only an open engine that has not been `unref`ed keeps the process alive.
//!
//! The binding keeps no state beyond open handles, and treats commands and events as opaque.

mod arguments;
mod clock;
mod delivery;
mod engine;
mod errors;
mod feeds;
mod groups;
mod handoff;
mod key_calls;
mod leases;
mod limits;
mod listing;
mod members;
mod network;
mod options;
mod pages;
mod pins;
mod progress;
mod promise;
mod rebuilds;
mod shard_bytes;
mod shards;
mod standalone_shard;
mod teardown;
mod tracked;
mod version;

/// The system allocator retains most of the memory freed when keys are evicted to disk. Huge pages
/// stay off, because they use more memory and are no faster.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub use clock::lease_clock;
pub use engine::NativeEngine;
pub use feeds::filter_changes;
pub use listing::ordered_key;
pub use members::{NativeGroupStatus, NativeMember, NativeMemberStatus};
pub use network::{NativeAddressResponse, NativeListenOptions, NativeTls, shared_tls};
pub use options::{NativeIdentity, NativeOptions, NativeStatistics, NativeStoredGroup};
pub use pins::NativeShardView;
pub use shards::NativeShardStatus;
pub use standalone_shard::NativeStandaloneShard;
pub use tracked::NativeTrackedRecord;
pub use version::version;
