//! Safety invariants, one per file, each with its source.

mod acknowledged;
mod call_order;
mod election_safety;
mod horizon;
mod leader_completeness;
mod linearizable;
mod log_matching;
mod order;
mod pre_vote;
mod registers;
mod replicas_equal;
mod state_machine_safety;

use crate::clock::Time;
use crate::facts::Fact;
use crate::machine::Machine;
use crate::network::NodeIndex;

/// The state of a group's replicas at the end of a run, after they have converged.
pub struct FinalState<'a> {
    pub group: u32,
    pub machines: Vec<(NodeIndex, &'a Machine)>,
}

/// A property that must hold in every run.
pub trait Invariant {
    /// The invariant's name and source, for failure messages.
    fn name(&self) -> &'static str;

    /// Checks a fact. Facts arrive in time order. An error describes the violation.
    fn observe(&mut self, time: Time, fact: &Fact) -> Result<(), String>;

    /// Checks a group's final state.
    fn end(&mut self, group: &FinalState<'_>) -> Result<(), String> {
        let _ = group;
        Ok(())
    }
}

/// Creates a checker for every invariant.
pub fn all() -> Vec<Box<dyn Invariant>> {
    vec![
        Box::new(order::Order),
        Box::<election_safety::ElectionSafety>::default(),
        Box::<log_matching::LogMatching>::default(),
        Box::<leader_completeness::LeaderCompleteness>::default(),
        Box::<state_machine_safety::StateMachineSafety>::default(),
        Box::<replicas_equal::ReplicasEqual>::default(),
        Box::<acknowledged::Acknowledged>::default(),
        Box::<call_order::CallOrder>::default(),
        Box::<linearizable::Linearizable>::default(),
        Box::<registers::Registers>::default(),
        Box::<horizon::Horizon>::default(),
        Box::<pre_vote::PreVote>::default(),
    ]
}
