//! Node-wide state: identity, options, open groups and storage.

mod disk_state;
mod granted_leases;
mod group_locks;
mod group_table;
mod identity;
mod lost_nodes;
mod options;
mod removed_groups;
mod shared;
mod snapshot_repairs;
mod storage;

pub(crate) use disk_state::DiskState;
pub use identity::NodeIdentity;
pub use options::{Durability, EngineOptions, Location};
pub use removed_groups::ExistingGroups;
pub use shared::Work;
pub(crate) use shared::{Shared, stored_groups};
pub(crate) use snapshot_repairs::Download;
pub(crate) use storage::{listen_to_journal, open_journal};
