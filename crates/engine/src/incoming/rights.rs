//! The keyspaces that a client's role may read and write.

use rustc_hash::FxHashSet;

/// Stands for every keyspace.
const EVERY_KEYSPACE: &str = "*";

/// The keyspaces of a role, by name. `"*"` means all.
#[derive(Clone, Debug, Default)]
pub struct RoleRights {
    /// The keyspaces that it may read, including those that it may write.
    pub read: FxHashSet<String>,
    /// The keyspaces that it may write.
    pub write: FxHashSet<String>,
}

/// What a caller may do with data. A caller without a role may do everything.
#[derive(Clone, Copy)]
pub(crate) struct Rights<'a>(pub(crate) Option<&'a RoleRights>);

impl Rights<'_> {
    pub(super) fn may_read(self, keyspace: &str) -> bool {
        self.0.is_none_or(|role| covers(&role.read, keyspace))
    }

    pub(super) fn may_write(self, keyspace: &str) -> bool {
        self.0.is_none_or(|role| covers(&role.write, keyspace))
    }
}

fn covers(names: &FxHashSet<String>, keyspace: &str) -> bool {
    names.contains(keyspace) || names.contains(EVERY_KEYSPACE)
}
