//! Fault sequences that aim at the guards of read leases. A lease is so short that independent
//! random faults rarely line up within one.

use raft_kv_engine::ReadLeaseGuard;
use rand::Rng;
use rand::seq::IndexedRandom;

use crate::calls::Answer;
use crate::clients;
use crate::clock::{MILLISECOND, SECOND, Time};
use crate::native::local_reads::{holds_lease, set_wanted};
use crate::nemesis::transfer_leadership;
use crate::network::{LATENCY_MIN, NodeIndex};
use crate::plan::Trap;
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

/// The leader of [`GROUP`], a follower with a lease, and another node.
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
        Gate | KeyMarks | StepFloor | Announcement => Simulation::isolate_holder,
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
    }
}

impl Simulation {
    /// Heals the network, waits for a lease, and runs the trap's scenario or a random one.
    pub fn challenge_read_lease(&mut self) -> Result<(), String> {
        let guard = match self.plan.trap {
            Some(Trap::Lacks(guard)) => guard,
            _ => {
                let all = Trap::ALL.iter().filter_map(|(_, trap)| match trap {
                    // The stall can only be measured on a fast network.
                    Trap::Lacks(guard) if *guard != ReadLeaseGuard::LateRefusal => Some(*guard),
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
            scenario_for(guard)(self, roles)?;
        }
        self.has_load = true;
        self.run_for(LEASE)
    }

    fn roles(&self) -> Option<Roles> {
        let leader = self.leader_of(GROUP)?;
        let mut active = self.active();
        let (holder, _) = active.find(|(_, it)| it.within(|it| holds_lease(it, GROUP)))?;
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
        self.within(node_index, move |it| set_wanted(it, GROUP, is_wanted));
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

    /// Loses some entries on their way to a follower, which then asks for a lease.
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
        self.give_members(GROUP, (0..self.nodes.len()).collect());
        self.run_for(SECOND)?;
        let pair = [roles.leader, roles.holder];
        for other in (0..self.nodes.len()).filter(|it| !pair.contains(it)) {
            for one in pair {
                self.set_cut(one, other, true);
                self.set_cut(other, one, true);
            }
        }
        self.run_for(2 * self.conditions.election_timeout_ms * MILLISECOND)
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
        self.within(roles.leader, |process| {
            let process = process.clone();
            drop(tokio::spawn(async move {
                if process.groups.slots.lock().remove(&GROUP).is_some() {
                    drop(process.engine.close_group(GROUP).await);
                    process.bind(GROUP);
                }
            }));
        });
        self.isolate_holder(roles)
    }

    fn transfer_past_holder(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.within(roles.leader, move |process| {
            transfer_leadership(process, GROUP, roles.other);
        });
        self.isolate_holder(roles)
    }

    /// Makes the leader the only voter, which commits without acknowledgements.
    fn shrink_to_leader(&mut self, roles: Roles) -> Result<(), String> {
        self.give_members(GROUP, vec![roles.leader]);
        self.run_for(2 * LEASE)?;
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
        self.has_load = true;
        self.run_for(SECOND)?;
        self.stop_writes()?;
        self.reconnect(roles.holder);
        self.run_for(SECOND)
    }

    /// Stops entries from reaching the holder, whose requests still arrive. It may delay one write.
    fn measure_stall(&mut self, roles: Roles) -> Result<(), String> {
        self.stop_writes()?;
        self.set_cut(roles.leader, roles.holder, true);
        for most in [STALL_MAX].into_iter().chain([WRITE_MAX; 20]) {
            // These operations have no client timeout.
            let op = self.next_op() * 5 + 1_000_000_001;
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
            self.run_for(WRITE_MAX)?;
        }
        self.reconnect(roles.holder);
        self.run_for(2 * SECOND)
    }

    fn advance_clock(&mut self, roles: Roles) -> Result<(), String> {
        self.nodes[roles.leader].clock_error_ms += self.random.random_range(100..10_000);
        Ok(())
    }

    fn set_detour(&mut self, from: NodeIndex, to: NodeIndex, delay: Time) {
        self.common.network.lock().set_detour(from, to, delay);
    }
}
