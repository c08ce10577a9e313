//! The native shards of a group's replica.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use raft_kv_journal::{GroupLog, Journal};

use crate::entries::{EntryLayout, ShardEntry, Stamper};
use crate::raft::replication::held_leases::HeldLeases;
use crate::raft::shard_replica::{Concerned, ShardReplica};
use crate::raft::snapshot::chain::SnapshotChain;
use crate::raft::snapshot::manifest::{ListedShard, Manifest};
use crate::raft::storage::codec::damaged;
use crate::raft::types::Payload;
use crate::shards::{Memory, NativeShard, descriptor};
use crate::world::{SharingGuard, World};

/// The shards that apply a group's log.
///
/// A group is created either as one shard, which has the group's id and snapshot for good, or as a
/// *shared* group, whose entries add and remove shards. Each of those has snapshots of its own, and
/// the group's snapshot is a [`Manifest`] of them.
pub(crate) struct ShardSet {
    pub(crate) layout: EntryLayout,
    pub(crate) memory: Arc<Memory>,
    pub(crate) leases: HeldLeases,
    /// Held while an entry with several parts is applied, so that no pin has only some of them. Lock
    /// order: before the shards' states.
    pub(crate) applying: Mutex<()>,
    /// A removed shard's files wait for the next manifest.
    pub(super) has_removals: AtomicBool,
    group: u32,
    members: RwLock<Members>,
    evicted_shards: Arc<AtomicU64>,
    /// The size of the shards' own snapshots.
    file_bytes: AtomicU64,
    journal: Journal,
    world: World,
}

#[derive(Default)]
struct Members {
    shards: BTreeMap<u32, Arc<ShardReplica>>,
    /// Tombstones. A late entry must not bring back a shard, which would own keys that have moved.
    removed: BTreeSet<u32>,
}

/// The logs in which a journal keeps the snapshots of a shared group's shards.
pub(crate) fn shard_files(journal: &Journal, group: u32) -> impl Iterator<Item = GroupLog> {
    let wanted = Some(descriptor::shard_files_of(group));
    let logs = journal.groups().into_iter().map(|id| journal.group(id));
    logs.filter(move |log| log.state().descriptor == wanted)
}

impl ShardSet {
    /// Creates the shards that a group had at its snapshot, without loading them. Returns `None` for
    /// a group whose host applies the log.
    pub(super) fn open(
        chain: &Arc<SnapshotChain>,
        journal: Journal,
        memory: Arc<Memory>,
        world: World,
    ) -> io::Result<Option<Self>> {
        let (group, state) = (chain.log.number(), chain.log.state());
        let Some(descriptor) = state.descriptor.filter(|it| descriptor::is_native(it)) else {
            return Ok(None);
        };
        let is_shared = descriptor::is_shared(&descriptor);
        let set = Self {
            layout: if is_shared {
                EntryLayout::Shared
            } else {
                EntryLayout::Single(group)
            },
            memory,
            leases: HeldLeases::default(),
            applying: Mutex::new(()),
            has_removals: AtomicBool::new(false),
            group,
            members: RwLock::default(),
            evicted_shards: Arc::default(),
            file_bytes: AtomicU64::new(0),
            journal,
            world,
        };
        if !is_shared {
            let shard = set.insert(descriptor, chain.clone(), state.snapshot.is_none())?;
            shard.is_bound.store(true, Ordering::SeqCst);
        } else if let Some(stored) = state.snapshot {
            set.adopt(&Manifest::of(stored.meta)?)?;
        }
        Ok(Some(set))
    }

    fn insert(
        &self,
        descriptor: Bytes,
        chain: Arc<SnapshotChain>,
        is_new: bool,
    ) -> io::Result<Arc<ShardReplica>> {
        let mut native = NativeShard::of(&descriptor, is_new, &self.memory)
            .ok_or_else(|| damaged("shard descriptor"))?;
        native.read_lease.injected_bugs = self.world.injected_bugs();
        native.evicted_shards = self.evicted_shards.clone();
        let shard = Arc::new(ShardReplica {
            id: chain.log.number(),
            descriptor,
            native,
            chain,
            stamper: Arc::new(Stamper::new(self.world.clone())),
            is_bound: AtomicBool::new(false),
            was_lost: AtomicBool::new(false),
            copy: Mutex::default(),
            coverage: Mutex::default(),
        });
        self.members.write().shards.insert(shard.id, shard.clone());
        Ok(shard)
    }

    /// Adds a shard to a shared group, unless it has or had that shard. The caller must load it.
    pub(super) fn add(&self, listed: &ListedShard) -> io::Result<Option<Arc<ShardReplica>>> {
        if self.get(listed.id).is_some()
            || (self.was_removed(listed.id) && self.has(SharingGuard::Tombstones))
        {
            return Ok(None);
        }
        let (log, own) = (
            self.journal.group(listed.id),
            descriptor::shard_files_of(self.group),
        );
        match log.state().descriptor {
            // Written first, so that deleting the group finds the log and fences its snapshots.
            None => log.save_descriptor(own, Box::new(drop)),
            Some(stored) if stored == own => {}
            Some(_) => {
                return Err(io::Error::other(format!(
                    "the id of shard {} is in use",
                    listed.id
                )));
            }
        }
        let is_new = listed.index == 0 && log.state().snapshot.is_none();
        // An entry's bytes may be part of a much larger frame.
        let descriptor = Bytes::copy_from_slice(&listed.descriptor);
        self.insert(descriptor, Arc::new(SnapshotChain::new(log)), is_new)
            .map(Some)
    }

    /// Removes a shard for good, even one that was never added.
    pub(super) fn remove(&self, id: u32) -> Option<Arc<ShardReplica>> {
        let mut members = self.members.write();
        members.removed.insert(id);
        self.has_removals.store(true, Ordering::Relaxed);
        members.shards.remove(&id)
    }

    /// Takes over a manifest's shards and tombstones. Returns the added and the removed shards.
    pub(super) fn adopt(&self, manifest: &Manifest) -> io::Result<[Vec<Arc<ShardReplica>>; 2]> {
        let mut added = Vec::new();
        for listed in &manifest.shards {
            added.extend(self.add(listed)?);
        }
        let members = &mut *self.members.write();
        members.removed.extend(&manifest.removed);
        let removed = manifest
            .removed
            .iter()
            .filter_map(|id| members.shards.remove(id));
        Ok([added, removed.collect()])
    }

    /// The current shards, each with the index that `index_of` gives it, and the tombstones.
    pub(super) fn manifest(&self, index_of: impl Fn(&ShardReplica) -> u64) -> Manifest {
        let list = |shard: Arc<ShardReplica>| ListedShard {
            id: shard.id,
            index: index_of(&shard),
            descriptor: shard.descriptor.clone(),
        };
        let shards = self.all().into_iter().map(list).collect();
        Manifest {
            shards,
            removed: self.members.read().removed.clone(),
        }
    }

    /// Whether the manifest can list another shard with a descriptor of this length.
    pub(crate) fn has_room_for(&self, descriptor_bytes: usize) -> bool {
        let members = self.members.read();
        let descriptors = members.shards.values().map(|it| it.descriptor.len());
        Manifest::fits(descriptors.chain([descriptor_bytes]), members.removed.len())
    }

    /// Follows up on the manifest that was stored for the entries up to `last`.
    pub(super) fn manifest_stored(&self, manifest: &Manifest, last: u64) {
        for listed in &manifest.shards {
            if let Some(shard) = self.get(listed.id) {
                shard.coverage.lock().untouched = (listed.index, last);
            }
        }
        if !manifest.removed.is_empty() {
            let files = shard_files(&self.journal, self.group);
            for log in files.filter(|it| manifest.removed.contains(&it.number())) {
                log.remove(Box::new(drop));
            }
        }
    }

    pub(super) fn has(&self, guard: SharingGuard) -> bool {
        self.world.injected_bugs().has_for_sharing(guard)
    }

    pub(crate) fn get(&self, id: u32) -> Option<Arc<ShardReplica>> {
        self.members.read().shards.get(&id).cloned()
    }

    pub(crate) fn was_removed(&self, id: u32) -> bool {
        self.members.read().removed.contains(&id)
    }

    /// All shards, ordered by id.
    pub(crate) fn all(&self) -> Vec<Arc<ShardReplica>> {
        self.members.read().shards.values().cloned().collect()
    }

    /// Whether the group has no shards, or one that matches.
    pub(super) fn is_empty_or(&self, matches: impl Fn(&ShardReplica) -> bool) -> bool {
        let shards = &self.members.read().shards;
        shards.is_empty() || shards.values().any(|it| matches(it))
    }

    /// The shards that have a part in an entry. Raft's own entries are rare, and concern all. A
    /// removal counts as an empty part, which read leases take for a change of every key.
    pub(super) fn concerned_by(&self, payload: &Payload) -> Vec<Concerned> {
        let Payload::Normal(commands) = payload else {
            return self.all().into_iter().map(|it| (it, None)).collect();
        };
        let parts = match self.layout.decode(commands.entry()) {
            Some(ShardEntry::Parts(parts)) => parts,
            Some(ShardEntry::Removal { shard }) => vec![(shard, Bytes::new())],
            Some(ShardEntry::Addition { .. }) | None => Vec::new(),
        };
        let find = |(id, part)| Some((self.get(id)?, Some(part)));
        parts.into_iter().filter_map(find).collect()
    }

    pub(super) fn has_evicted_keys(&self) -> bool {
        self.evicted_shards.load(Ordering::Relaxed) > 0
    }

    /// The size of the snapshots that the shards have beside the group's.
    pub(super) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    /// Updates [`Self::file_bytes`].
    pub(super) fn measure_files(&self) {
        let own = self.all().into_iter().filter(|it| it.id != self.group);
        self.file_bytes
            .store(own.map(|it| it.chain.bytes()).sum(), Ordering::Relaxed);
    }
}
