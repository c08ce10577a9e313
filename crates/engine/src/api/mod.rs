//! The public [`Engine`] methods that the host calls.

mod engine;
mod fault_injection;
mod groups;
mod inspection;
mod networking;
mod pins;
mod read_leases;
mod removals;
mod shards;
mod shared_groups;

pub use engine::{Engine, StoredGroup};
pub use inspection::{InspectedEntry, Inspection};
pub use networking::ListenOptions;
pub use shards::RunOutcome;
