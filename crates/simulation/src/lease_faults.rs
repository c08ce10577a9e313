//! Fault sequences that aim at the guards of read leases. A lease is so short that independent
//! random faults rarely line up within one.

use raft_kv_engine::ReadLeaseGuard;
use rand::RngExt;
use rand::seq::IndexedRandom;

use crate::calls::Answer;
use crate::clients;
use crate::clock::{MILLISECOND, SECOND, Time};
use crate::native::callers::TIMEOUT_EVERY;
use crate::native::client_reads;
use crate::native::local_reads::{holds_lease, set_wanted};
use crate::nemesis::{leads, transfer_leadership};
use crate::network::{LATENCY_MIN, NodeIndex};
use crate::plan::Trap;
use crate::process::Process;
use crate::simulation::Simulation;

/// The first native shard.
const GROUP: u32 = 2;

/// The length of a read lease.
const LEASE: Time = 250 * MILLISECOND;

/// The longest that a holder may delay a write: a lease, the 20 ms in which a late holder still
/// gets a renewal, and the write's own round trips on a fast network.
const STALL_MAX: Time = LEASE + 60 * MILLISECOND;

/// The longest that a write takes on a fast network.
const WRITE_MAX: Time = 40 * MILLISECOND;

/// Enough time for a node to act and for its message to arrive on a fast network.
const DELIVERY: Time = 4 * LATENCY_MIN;

/// Guards whose scenarios do not mix with other faults: a stall is measured on a fast network, and
/// a sole voter does not survive the loss of its disk.
const CALM_ONLY: [ReadLeaseGuard; 4] = [
    ReadLeaseGuard::FlushGate,
    ReadLeaseGuard::RestartWait,
    ReadLeaseGuard::LateRefusal,
    ReadLeaseGuard::MembershipRevocation,
];

/// The leader of [`GROUP`], a node with a lease, and another node.
#[derive(Clone, Copy)]
struct Roles {
    leader: NodeIndex,
    holder: NodeIndex,
    other: NodeIndex,
}

type Scenario = fn(&mut Simulation, Roles) -> Result<(), String>;

/// The scenario that exposes the absence of a guard.
fn scenario_for(guard: ReadLeaseGuard) -> Scenario {
    use ReadLeaseGuard::*;
    match guard {
        Gate | KeyMarks | StepFloor | Announcement | ReadStamp => Simulation::isolate_holder,
        InitialFloor => Simulation::restart_marking,
        Barrier => Simulation::grant_to_laggard,
        CountFromSending => Simulation::delay_grant,
        Nesting => Simulation::partition_with_leader,
        ElectionWait => Simulation::depose_leader,
        ReopenWait => Simulation::reopen_leader,
        TransferRevocation => Simulation::transfer_past_holder,
        MembershipRevocation => Simulation::shrink_to_leader,
        Cancellation => Simulation::release_before_grant,
        NumberedRelease => Simulation::delay_release,
        SnapshotRelease => Simulation::compact_past_holder,
        LateRefusal => Simulation::measure_stall,
        Horizon => Simulation::advance_clock,
        Tenure => Simulation::outlast_lease,
        FlushGate => Simulation::isolate_from_sole_voter,
        RestartWait => Simulation::restart_sole_voter,
    }
}

/// The same where only clients hold leases.
fn client_scenario_for(guard: ReadLeaseGuard) -> Scenario {
    match guard {
        ReadLeaseGuard::ReopenWait => Simulation::reopen_sole_voter,
        ReadLeaseGuard::Cancellation => Simulation::change_leader_before_grant,
        ReadLeaseGuard::NumberedRelease => Simulation::delay_client_release,
        _ => scenario_for(guard),
    }
}

impl Simulation {
    /// Heals the network, waits for a lease, and runs the trap's scenario or a random one.
    pub fn challenge_read_lease(&mut self) -> Result<(), String> {
        let guard = match self.plan.trap {
            Some(Trap::Lacks(guard) | Trap::ClientLacks(guard)) => guard,
            _ => {
                let all = Trap::ALL.iter().filter_map(|(_, trap)| match trap {
                    Trap::Lacks(guard) if !CALM_ONLY.contains(guard) => Some(*guard),
                    Trap::ClientLacks(guard @ ReadLeaseGuard::Tenure)
                        if self.conditions.has_client_leases =>
                    {
                        Some(*guard)
                    }
                    _ => None,
                });
                let all: Vec<_> = all.collect();
                *all.choose(&mut self.random).ok_or("there are no guards")?
            }
        };
        self.heal_network();
        self.run_until(2 * SECOND, |it| it.roles().is_some())?;
        if let Some(roles) = self.roles() {
            let Roles { leader, holder, .. } = roles;
            self.note(format_args!("{guard:?}: {leader} leads, {holder} holds"));
            match self.conditions.has_follower_leases {
                true => scenario_for(guard)(self, roles)?,
                false => client_scenario_for(guard)(self, roles)?,
            }
        }
        self.has_load = true;
        self.run_for(LEASE)
    }

    fn roles(&self) -> Option<Roles> {
        let leader = self.leader_of(GROUP)?;
        let mut active = self.active();
        let holds = |process: &Process| match process.has_follower_leases {
            true => holds_lease(process, GROUP),
            false => client_reads::running_lease(process, GROUP).is_some(),
        };
        let (holder, _) = active.find(|(_, it)| it.within(|it| holds(it)))?;
        let other = (0..self.nodes.len()).find(|it| ![leader, holder].contains(it))?;
        (holder != leader).then_some(Roles {
            leader,
            holder,
            other,
        })
    }

    fn run_until(&mut self, most: Time, is_done: impl Fn(&Self) -> bool) -> Result<(), String> {
        let end = self.now + most;
        while self.now < end && !is_done(self) {
            self.tick()?;
        }
        Ok(())
    }

    /// Stops the commands and lets those in flight finish. Local reads continue.
    fn stop_writes(&mut self) -> Result<(), String> {
        self.has_load = false;
        self.run_for(LEASE)
    }

    fn want_lease(&mut self, node_index: NodeIndex, is_wanted: bool) -> Result<(), String> {
        self.within(node_index, move |it| {
            set_wanted(it, GROUP, is_wanted);
            client_reads::set_wanted(it, GROUP, is_wanted);
        });
        self.run_for(DELIVERY)
    }

    fn isolate_holder(&mut self, roles: Roles) -> Result<(), String> {
        self.isolate_node(roles.holder);
        Ok(())
    }

    /// Releases and requests leases while entries are in flight.
    fn restart_marking(&mut self, roles: Roles) -> Result<(), String> {
        for _ in 0..10 {
            self.want_lease(roles.holder, false)?;
            self.want_lease(roles.holder, true)?;
            self.run_for(DELIVERY)?;
        }
        Ok(())
    }

    /// Drops some entries in flight to a follower, which then asks for a lease.
    fn grant_to_laggard(&mut self, roles: Roles) -> Result<(), String> {
        self.want_lease(roles.holder, false)?;
        self.set_cut(roles.leader, roles.holder, true);
        self.run_for(3 * DELIVERY)?;
        self.set_cut(roles.leader, roles.holder, false);
        self.want_lease(roles.holder, true)
    }

    /// Delivers a grant late, and nothing after it.
    fn delay_grant(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_detour(roles.leader, roles.holder, 160 * MILLISECOND);
        self.run_for(80 * MILLISECOND)?;
        self.set_detour(roles.leader, roles.holder, 0);
        self.set_cut(roles.holder, roles.leader, true);
        self.run_for(160 * MILLISECOND)?;
        self.isolate_holder(roles)
    }

    /// Leaves the leader with only the holder, while the other voters elect a new one.
    fn partition_with_leader(&mut self, roles: Roles) -> Result<(), String> {
        self.add_all_as_voters()?;
        let pair = [roles.leader, roles.holder];
        for other in (0..self.nodes.len()).filter(|it| !pair.contains(it)) {
            for one in pair {
                self.set_cut(one, other, true);
                self.set_cut(other, one, true);
            }
        }
        let timeout = self.conditions.election_timeout_ms * MILLISECOND;
        self.run_until(timeout, |it| {
            let running = it.nodes[roles.leader].running.as_ref();
            !running.is_some_and(|it| it.within(|process| clients::may_answer(process, GROUP)))
        })?;
        // A refused renewal would make the holder release its lease.
        self.isolate_node(roles.holder);
        self.run_until(timeout, |it| {
            let mut others = it.active().filter(|(it, _)| !pair.contains(it));
            others.any(|(_, it)| it.within(|process| leads(process, GROUP)))
        })
    }

    /// With five voters, an election needs neither the leader's vote nor the holder's.
    fn add_all_as_voters(&mut self) -> Result<(), String> {
        self.has_load = false;
        self.give_members(GROUP, (0..self.nodes.len()).collect());
        self.run_for(SECOND)
    }

    /// Makes the other node campaign with a complete log, and lets it reach only the leader.
    fn start_candidate(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.isolate_node(roles.other);
        self.run_for(2 * self.conditions.election_timeout_ms * MILLISECOND)?;
        self.reconnect(roles.other);
        self.set_cut(roles.other, roles.holder, true);
        Ok(())
    }

    /// Shows the leader a candidate's higher term, and hides the election from the holder.
    fn depose_leader(&mut self, roles: Roles) -> Result<(), String> {
        self.start_candidate(roles)?;
        self.run_until(SECOND, |it| it.leader_of(GROUP) != Some(roles.leader))?;
        self.isolate_holder(roles)
    }

    /// Closes and reopens the leader's replica, which forgets its grants, while another node is
    /// asking for votes.
    fn reopen_leader(&mut self, roles: Roles) -> Result<(), String> {
        self.start_candidate(roles)?;
        self.reopen(roles.leader);
        self.isolate_holder(roles)
    }

    fn reopen(&self, node_index: NodeIndex) {
        self.within(node_index, |process| {
            let process = process.clone();
            drop(tokio::spawn(async move {
                let group = process.group_of(GROUP);
                let unbind = |shard| process.groups.slots.lock().remove(&shard);
                if process.shards_of(group).filter_map(unbind).count() > 0 {
                    drop(process.engine.close_group(group).await);
                    process.bind(group);
                }
            }));
        });
    }

    fn transfer_past_holder(&mut self, roles: Roles) -> Result<(), String> {
        self.add_all_as_voters()?;
        self.within(roles.leader, move |process| {
            transfer_leadership(process, GROUP, roles.other);
        });
        self.isolate_node(roles.holder);
        self.run_for(4 * DELIVERY)
    }

    /// Makes the leader the only voter, which commits without acknowledgements.
    fn shrink_to_leader(&mut self, roles: Roles) -> Result<(), String> {
        let last_index = |it: &Self| {
            let running = it.nodes[roles.leader].running.as_ref()?;
            let seen = running.within(|process| process.inspect(GROUP, 0))?;
            seen.entries.last().map(|entry| entry.index)
        };
        self.stop_writes()?;
        let before = last_index(self);
        self.give_members(GROUP, vec![roles.leader]);
        // The first entry is the joint membership, which still needs acknowledgements.
        self.run_until(2 * LEASE, |it| last_index(it) > before.map(|it| it + 1))?;
        self.isolate_node(roles.holder);
        self.has_load = true;
        self.run_for(LEASE)?;
        self.reconnect(roles.holder);
        self.has_load = false;
        self.give_members(GROUP, vec![roles.leader, roles.holder, roles.other]);
        self.run_for(SECOND)
    }

    /// Lets a request and then its release wait at the leader. The holder asks again, in vain,
    /// before the first grant arrives.
    fn release_before_grant(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_detour(roles.leader, roles.holder, 120 * MILLISECOND);
        self.run_for(80 * MILLISECOND)?;
        self.want_lease(roles.holder, false)?;
        self.set_detour(roles.leader, roles.holder, 0);
        self.set_cut(roles.holder, roles.leader, true);
        self.want_lease(roles.holder, true)?;
        self.run_for(100 * MILLISECOND)?;
        self.isolate_holder(roles)
    }

    /// Delivers a release after a later grant, as an old connection can.
    fn delay_release(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_detour(roles.holder, roles.leader, 60 * MILLISECOND);
        self.want_lease(roles.holder, false)?;
        self.set_detour(roles.holder, roles.leader, 0);
        self.want_lease(roles.holder, true)?;
        self.run_for(48 * MILLISECOND)?;
        self.isolate_holder(roles)
    }

    /// Makes the holder catch up by a snapshot, whose keys it never marks.
    fn compact_past_holder(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.isolate_node(roles.holder);
        // The leader retains its log until an append to the holder has timed out.
        for pause in [SECOND + LEASE, LEASE] {
            self.has_load = true;
            self.run_for(LEASE)?;
            self.has_load = false;
            self.run_for(pause)?;
        }
        self.reconnect(roles.holder);
        self.run_for(SECOND)
    }

    /// Stops entries from reaching the holder, whose requests still arrive. It may delay one write.
    fn measure_stall(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_cut(roles.leader, roles.holder, true);
        let mut most = STALL_MAX;
        for _ in 0..11 {
            let begun = self.now;
            let mut op = self.next_op();
            if op.is_multiple_of(TIMEOUT_EVERY) {
                op = self.next_op();
            }
            self.within(roles.leader, move |it| {
                clients::command(it, op, GROUP, 0, 0)
            });
            let is_done = |it: &Self| {
                let running = it.nodes[roles.leader].running.as_ref();
                running.and_then(|it| it.process.calls.answer(op)) == Some(Answer::Acknowledged)
            };
            self.run_until(most, is_done)?;
            if !is_done(self) {
                let most = most / MILLISECOND;
                return Err(format!("a lease holder stalls a write for over {most} ms"));
            }
            // A client may release in time for the first write, and then ask for another lease.
            if self.conditions.has_follower_leases || self.now - begun > WRITE_MAX {
                most = WRITE_MAX;
            }
            self.run_for(WRITE_MAX)?;
        }
        self.reconnect(roles.holder);
        self.run_for(SECOND)
    }

    /// Lets writes commit after the holder's lease has expired, and then lets it renew the lease.
    fn outlast_lease(&mut self, roles: Roles) -> Result<(), String> {
        self.isolate_node(roles.holder);
        self.run_for(2 * LEASE)?;
        self.stop_writes()?;
        self.reconnect(roles.holder);
        self.run_for(LEASE)
    }

    /// Makes the leader the only voter, and cuts a client off while `fault` strikes.
    fn with_sole_voter(&mut self, roles: Roles, fault: fn(&mut Self, Roles)) -> Result<(), String> {
        self.stop_writes()?;
        self.give_members(GROUP, vec![roles.leader]);
        self.run_for(SECOND)?;
        self.isolate_node(roles.holder);
        fault(self, roles);
        self.has_load = true;
        self.run_for(2 * LEASE)?;
        self.reconnect(roles.holder);
        self.has_load = false;
        self.give_members(GROUP, vec![roles.leader, roles.holder, roles.other]);
        self.run_for(SECOND)
    }

    fn isolate_from_sole_voter(&mut self, roles: Roles) -> Result<(), String> {
        self.with_sole_voter(roles, |_, _| {})
    }

    /// Like a takeover of a shared node, which is faster than a lease.
    fn restart_sole_voter(&mut self, roles: Roles) -> Result<(), String> {
        self.with_sole_voter(roles, |it, roles| it.kill(roles.leader, 0))
    }

    fn reopen_sole_voter(&mut self, roles: Roles) -> Result<(), String> {
        self.with_sole_voter(roles, |it, roles| it.reopen(roles.leader))
    }

    /// Delays a grant and some records until the client has turned to another node, and released.
    fn change_leader_before_grant(&mut self, roles: Roles) -> Result<(), String> {
        let Roles {
            leader,
            holder,
            other,
        } = roles;
        self.stop_writes()?;
        self.set_detour(leader, holder, 160 * MILLISECOND);
        self.run_for(80 * MILLISECOND)?;
        self.set_cut(holder, other, true);
        self.misinformed = Some(holder);
        self.within(holder, move |process| {
            client_reads::name_leader(process, GROUP, other);
            client_reads::repeat_demand(process, GROUP);
        });
        self.run_for(84 * MILLISECOND)?;
        self.set_cut(holder, leader, true);
        self.has_load = true;
        self.run_for(LEASE)?;
        self.set_detour(leader, holder, 0);
        self.misinformed = None;
        Ok(())
    }

    /// Like `delay_release`, but also hides from the client that its tenure has ended.
    fn delay_client_release(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_detour(roles.holder, roles.leader, 100 * MILLISECOND);
        self.want_lease(roles.holder, false)?;
        self.set_detour(roles.holder, roles.leader, 0);
        self.want_lease(roles.holder, true)?;
        self.run_for(64 * MILLISECOND)?;
        self.set_cut(roles.leader, roles.holder, true);
        Ok(())
    }

    fn advance_clock(&mut self, roles: Roles) -> Result<(), String> {
        self.nodes[roles.leader].clock_error_ms += self.random.random_range(100..10_000);
        Ok(())
    }

    fn set_detour(&mut self, from: NodeIndex, to: NodeIndex, delay: Time) {
        self.common.network.lock().set_detour(from, to, delay);
    }
}
