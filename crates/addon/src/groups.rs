//! `NativeEngine` methods for group lifecycle and membership.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use napi::{Env, bindgen_prelude::Object};
use napi_derive::napi;
use rustc_hash::FxHashSet;

use crate::{
    arguments::{id, integer, integer_between, node, nodes, number},
    engine::NativeEngine,
    errors::{Result, from_engine},
    members::{NativeGroupStatus, NativeMember, members},
    options::NativeStoredGroup,
    promise::promise,
};

#[napi]
impl NativeEngine {
    /// Whether the batching rule lets a shard with this many pending commands propose now. If not, a
    /// "round due" event follows, unless the shard proposes anyway.
    #[napi(catch_unwind)]
    pub fn may_propose(&self, group: f64, commands: u32) -> Result<bool> {
        let group = id("group", group)?;
        self.delivery
            .with_engine(|engine| Ok(engine.may_propose(group, commands as usize)))
    }

    /// Whether a shard should propose commands that took this many microseconds, before it runs
    /// further ones.
    #[napi(catch_unwind)]
    pub fn should_propose_early(
        &self,
        group: f64,
        commands: u32,
        microseconds: u32,
    ) -> Result<bool> {
        let group = id("group", group)?;
        let execution = std::time::Duration::from_micros(microseconds.into());
        self.delivery.with_engine(|engine| {
            Ok(engine.should_propose_early(group, commands as usize, execution))
        })
    }

    /// Lists the groups stored in the journal.
    #[napi(catch_unwind)]
    pub fn stored_groups(&self) -> Result<Vec<NativeStoredGroup>> {
        self.delivery.with_engine(|engine| {
            let stored = engine.stored_groups().into_iter();
            let converted = stored.map(|stored| NativeStoredGroup {
                group: stored.group,
                descriptor: stored.descriptor.to_vec().into(),
            });
            Ok(converted.collect())
        })
    }

    /// Creates a group with this node as the only member; resolves to its lease slot.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn create_group<'env>(
        &self,
        env: &'env Env,
        group: f64,
        descriptor: &[u8],
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let descriptor = Bytes::copy_from_slice(descriptor);
        let creating = engine.clone();
        promise(env, &engine, async move {
            creating.create_group(group, descriptor).await
        })
    }

    /// Creates a group with these members, which include this node, or opens it if it is already
    /// stored. Resolves to its lease slot. The leader creates the other replicas, whose hosts
    /// receive a "member wanted" event. So does this host if `bound` is false (the module is not
    /// loaded).
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn create_group_with<'env>(
        &self,
        env: &'env Env,
        group: f64,
        descriptor: &[u8],
        members: Vec<NativeMember>,
        bound: bool,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let descriptor = Bytes::copy_from_slice(descriptor);
        let members = self::members(members)?;
        let creating = engine.clone();
        promise(env, &engine, async move {
            if bound {
                creating.create_group_with(group, descriptor, members).await
            } else {
                creating.create_unbound(group, descriptor, members).await
            }
        })
    }

    /// Opens a stored group, whose log is then replayed as events; resolves to its lease slot.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn open_group<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let opening = engine.clone();
        promise(env, &engine, async move { opening.open_group(group).await })
    }

    /// Opens a stored group without its module, so that it still replicates the log.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn open_unbound<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let opening = engine.clone();
        promise(
            env,
            &engine,
            async move { opening.open_unbound(group).await },
        )
    }

    /// Opens a group with its module, reopening it if it is unbound. Resolves to its lease slot.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn bind_group<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let binding = engine.clone();
        promise(env, &engine, async move { binding.bind_group(group).await })
    }

    /// Adds an empty shard to a shared group. Each replica's host receives a "shard added" event.
    /// Leader only, and safe to repeat.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn add_shard<'env>(
        &self,
        env: &'env Env,
        group: f64,
        shard: f64,
        descriptor: &[u8],
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (group, shard) = (id("group", group)?, id("shard", shard)?);
        let adding = engine.add_shard(group, shard, Bytes::copy_from_slice(descriptor));
        promise(env, &engine, adding)
    }

    /// Removes a shard and its data from a shared group for good. Leader only, and safe to repeat.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn remove_shard<'env>(
        &self,
        env: &'env Env,
        group: f64,
        shard: f64,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let removing = engine.remove_shard(id("group", group)?, id("shard", shard)?);
        promise(env, &engine, removing)
    }

    /// Reports that the host has the module of a shard in an open shared group. A "bound" event
    /// precedes the shard's later events.
    #[napi(catch_unwind)]
    pub fn bind_shard(&self, shard: f64) -> Result<()> {
        let shard = id("shard", shard)?;
        self.delivery
            .with_engine(|engine| engine.bind_shard(shard).map_err(|it| from_engine(&it)))
    }

    /// Stops a group and keeps its data.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn close_group<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let closing = engine.clone();
        promise(
            env,
            &engine,
            async move { closing.close_group(group).await },
        )
    }

    /// Simulates a fatal error in the local replica of a group.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn break_group<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let breaking = engine.clone();
        promise(
            env,
            &engine,
            async move { breaking.break_group(group).await },
        )
    }

    /// Reports how far a test has advanced the host's clock.
    #[napi(catch_unwind)]
    pub fn set_clock_offset(&self, milliseconds: f64) -> Result<()> {
        let milliseconds = number("milliseconds", milliseconds)?;
        self.delivery.with_engine(|engine| {
            engine.set_clock_offset(milliseconds);
            Ok(())
        })
    }

    /// Stops a group and deletes its data.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn remove_group<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let removing = engine.clone();
        promise(
            env,
            &engine,
            async move { removing.remove_group(group).await },
        )
    }

    /// Declares that groups with ids under `below` are permanently gone unless listed in
    /// `existing`, and discards their retained votes. Durable; late and repeated calls are safe.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn forget_removed<'env>(
        &self,
        env: &'env Env,
        below: f64,
        existing: Vec<f64>,
    ) -> Result<Object<'env>> {
        let (engine, below) = (self.delivery.engine()?, id("below", below)?);
        let existing = existing.into_iter().map(|group| id("existing", group));
        let existing = existing.collect::<Result<Vec<u32>>>()?;
        let forgetting = engine.clone();
        promise(env, &engine, async move {
            forgetting.forget_removed(below, existing).await
        })
    }

    /// Replaces the set of groups that use the opposite of the engine's default durability.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn set_durability_overrides<'env>(
        &self,
        env: &'env Env,
        groups: Vec<f64>,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let groups = groups.into_iter().map(|group| id("groups", group));
        let groups = groups.collect::<Result<FxHashSet<u32>>>()?;
        let setting = engine.clone();
        promise(env, &engine, async move {
            setting.set_durability_overrides(groups).await
        })
    }

    /// Overrides a group's election timeout. 0 restores the default.
    #[napi(catch_unwind)]
    pub fn set_election_timeout(&self, group: f64, milliseconds: f64) -> Result<()> {
        let group = id("group", group)?;
        let milliseconds = integer("milliseconds", milliseconds, u64::from(u32::MAX))?;
        let timeout = (milliseconds > 0).then(|| Duration::from_millis(milliseconds));
        self.delivery.with_engine(|engine| {
            engine.set_election_timeout(group, timeout);
            Ok(())
        })
    }

    /// Returns this node's view of a group.
    #[napi(catch_unwind, ts_return_type = "Promise<NativeGroupStatus>")]
    pub fn group_status<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let handle = engine.clone();
        promise(env, &engine, async move {
            let status = handle.group_status(group).await;
            status.map(NativeGroupStatus::from)
        })
    }

    /// Adds a learner without waiting for it to catch up. Leader only.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn add_learner<'env>(
        &self,
        env: &'env Env,
        group: f64,
        member: NativeMember,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let member = member.checked()?;
        let adding = engine.clone();
        promise(env, &engine, async move {
            adding.add_learner(group, member).await
        })
    }

    /// Waits up to a few seconds for a member to catch up. Leader only.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn wait_for_member<'env>(
        &self,
        env: &'env Env,
        group: f64,
        node: f64,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let node = self::node("node", node)?;
        let waiting = engine.clone();
        promise(env, &engine, async move {
            waiting.wait_for_member(group, node).await
        })
    }

    /// Sets the voters and learners by joint consensus and removes all other members. Leader only.
    /// A leader that is not among `voters` transfers leadership and fails; retry on the new leader.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn change_members<'env>(
        &self,
        env: &'env Env,
        group: f64,
        voters: Vec<f64>,
        learners: Vec<f64>,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let voters: BTreeSet<u64> = nodes("voters", &voters)?;
        let learners = nodes("learners", &learners)?;
        let changing = engine.clone();
        promise(env, &engine, async move {
            changing.change_members(group, voters, learners).await
        })
    }

    /// Recovers from permanent quorum loss: without consensus, makes this node the only voter and
    /// the other `members` learners. `knownTerm` is the highest term known to any member. Closes
    /// the group, waits an election timeout, and resolves to the index of the new membership entry.
    #[napi(catch_unwind, ts_return_type = "Promise<number>")]
    pub fn recover_group<'env>(
        &self,
        env: &'env Env,
        group: f64,
        known_term: f64,
        members: Vec<NativeMember>,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let known_term = self::number("knownTerm", known_term)?;
        let members = self::members(members)?;
        let recovering = engine.clone();
        promise(env, &engine, async move {
            let index = recovering.recover_group(group, known_term, members).await;
            index.map(|index| index as f64)
        })
    }

    /// Returns the term and index of a group's last stored entry. The group need not be open.
    #[napi(catch_unwind, ts_return_type = "Promise<[number, number] | null>")]
    pub fn log_end<'env>(&self, env: &'env Env, group: f64) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let reading = engine.clone();
        promise(env, &engine, async move {
            let end = reading.log_end(group).await?;
            Ok(end.map(|(term, index)| vec![term as f64, index as f64]))
        })
    }

    /// Transfers leadership to a responsive voter and resolves once it leads. Leader only. With
    /// `force`, the transferee need not have the module or be caught up.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn transfer_leader<'env>(
        &self,
        env: &'env Env,
        group: f64,
        to: f64,
        force: Option<bool>,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let to = node("to", to)?;
        let moving = engine.clone();
        promise(env, &engine, async move {
            match force {
                Some(true) => moving.force_transfer_leader(group, to).await,
                _ => moving.transfer_leader(group, to).await,
            }
        })
    }

    /// Confirms leadership with a quorum. A "read ready" event with `number` is delivered after
    /// every entry that a linearizable read started before this call must see.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn read_index<'env>(
        &self,
        env: &'env Env,
        group: f64,
        number: f64,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let number = self::number("number", number)?;
        let reading = engine.clone();
        promise(env, &engine, async move {
            reading.read_index(group, number).await
        })
    }

    /// Sets where to forward commands for a group with no local replica. If empty, they are
    /// refused.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn set_remote_members<'env>(
        &self,
        env: &'env Env,
        group: f64,
        members: Vec<NativeMember>,
    ) -> Result<Object<'env>> {
        let (engine, group) = (self.delivery.engine()?, id("group", group)?);
        let members = self::members(members)?;
        let handle = engine.clone();
        promise(env, &engine, async move {
            handle.set_remote_members(group, members).await
        })
    }

    /// Replies to a "results wanted" event. Returns whether the sender is still waiting.
    #[napi(catch_unwind)]
    pub fn give_results(&self, ticket: f64, results: &[u8]) -> Result<bool> {
        let ticket = integer_between("ticket", ticket, 1, crate::limits::INTEGER_MAX)?;
        let results = Bytes::copy_from_slice(results);
        self.delivery
            .with_engine(|engine| Ok(engine.give_results(ticket, results)))
    }
}
