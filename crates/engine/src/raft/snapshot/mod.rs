//! Writing, transferring and verifying snapshots, and evicting keys to them.

pub(super) mod backoff;
pub(super) mod builder;
pub(super) mod bundle;
pub(super) mod chain;
pub(super) mod erasing;
pub(super) mod eviction;
pub(super) mod failures;
pub(super) mod installing;
pub(super) mod manifest;
pub(super) mod merged;
pub(super) mod progress;
pub(super) mod rebuilding;
pub(super) mod receiving;
pub(super) mod reclaim;
pub(crate) mod replacement;
pub(super) mod saving;
pub(super) mod scheduler;
pub(super) mod scrubbing;
pub(super) mod sending;
pub(super) mod shard_files;
pub(super) mod tracker;
pub(super) mod unpacking;
pub(super) mod upload;
pub(crate) mod wire;
