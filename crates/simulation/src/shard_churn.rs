//! Adds shards to the shared group and removes them, beside the shards that have client load.

use futures::future::join;

use raft_kv_state::{Amount, Change, Commands, Entry, Mutation, Section};
use rand::RngExt;

use crate::churned_shards::FIRST_SHARD;
use crate::native::{SHARED_GROUP, descriptor};
use crate::nemesis::leads;
use crate::process::Process;
use crate::simulation::Simulation;

/// Adds a shard and gives it a key, so that it needs a snapshot.
async fn add(process: &Process, shard: u32) {
    let added = process
        .engine
        .add_shard(SHARED_GROUP, shard, descriptor(shard, false))
        .await;
    process.note(format_args!("shard {shard}: added: {added:?}"));
    let key = shard.to_le_bytes();
    let change = Change::Set {
        value: &[0; 8],
        size: Amount::ZERO,
        expires_ms: 0,
    };
    let mutation = Mutation {
        key: &key,
        base: 0,
        load: Amount::ZERO,
        change,
        commands: Commands::default(),
    };
    let entry = Entry {
        leader: process.node,
        now_ms: 0,
        sessions: Vec::new(),
        sections: vec![Section::Mutation(mutation)],
    };
    if let Ok(entry) = entry.encode() {
        process.engine.propose(shard, 0, &entry);
    }
}

impl Simulation {
    /// Adds a new shard, and removes a random one. That may be the new one, whose addition then
    /// follows its removal in the log.
    pub fn churn_shards(&mut self) -> Result<(), String> {
        let new = self.churn.shards().end;
        self.churn.count += 1;
        let leaving = self.random.random_range(FIRST_SHARD..=new + 2);
        for node_index in 0..self.nodes.len() {
            let removed = self.churn.removed.clone();
            self.within(node_index, move |process| {
                if !leads(process, SHARED_GROUP) {
                    return;
                }
                let process = process.clone();
                drop(tokio::spawn(async move {
                    let remove = async {
                        if leaving <= new
                            && process
                                .engine
                                .remove_shard(SHARED_GROUP, leaving)
                                .await
                                .is_ok()
                        {
                            removed.lock().insert(leaving);
                        }
                    };
                    join(remove, add(&process, new)).await;
                }));
            });
        }
        Ok(())
    }

    /// Checks that no member of the converged group has a removed shard.
    pub fn check_removed_shards(&self) -> Result<(), String> {
        for (node_index, running) in self.active() {
            let (process, removed) = (&running.process, self.churn.removed.lock());
            let is_member = process
                .groups
                .slots
                .lock()
                .contains_key(&self.conditions.groups);
            if let Some(shard) = removed
                .iter()
                .find(|it| is_member && process.engine.shard_info(**it).is_some())
            {
                return Err(format!(
                    "node {node_index} has shard {shard}, which was removed"
                ));
            }
        }
        Ok(())
    }
}
