//! Proves the simulation: with a known guard of the engine taken away it finds what is wrong.

use raft_kv_simulation::{Outcome, Plan, Trap, simulate};

/// Seeds that are tried for each guard.
const SEEDS: u64 = 60;

/// As many things befall nodes in each of them.
const STEPS: u32 = 10;

/// The first breach that is found has to be one of these, and none where the guard is in its place.
fn is_found(trap: Trap, steps: u32, breaches: &[&str]) {
    is_found_from(1, trap, steps, breaches);
}

/// As above, without the first seeds, which find nothing and take their time, or another harm that it does.
fn is_found_from(first: u64, trap: Trap, steps: u32, breaches: &[&str]) {
    let plan = |seed| Plan {
        steps,
        trap: Some(trap),
        ..Plan::new(seed)
    };
    let broken = (first..first + SEEDS).find_map(|seed| match simulate(plan(seed)).outcome {
        Outcome::Held => None,
        Outcome::Broken(what) => Some((seed, what)),
    });
    let (seed, what) = broken.unwrap_or_default();
    let is_meant = breaches.iter().any(|breach| what.contains(breach));
    assert!(is_meant, "seed {seed}, {trap:?}: {what:?}");
    let guarded = Plan {
        guarded: true,
        ..plan(seed)
    };
    assert_eq!(simulate(guarded).outcome, Outcome::Held, "seed {seed}");
}

#[test]
fn a_vote_lease_that_is_forgotten_at_a_restart() {
    is_found(Trap::ForgetsVoteLease, STEPS, &["linearizable"]);
}

#[test]
fn a_lease_that_is_kept_through_a_transfer() {
    is_found(Trap::KeepsLeaseAtTransfer, STEPS, &["linearizable"]);
}

#[test]
fn a_lease_that_is_kept_through_the_removal_of_the_leader() {
    is_found_from(2, Trap::RemovesLeader, STEPS, &["linearizable"]);
}

#[test]
fn elections_without_asking_first() {
    is_found(Trap::StandsUnasked, STEPS, &["does not raise its term"]);
}

#[test]
fn a_sleeping_group_whose_leader_came_back_without_it() {
    is_found(Trap::SleepsUnderAnyNode, 1, &["progress"]);
}

#[test]
fn groups_that_are_opened_late() {
    is_found(Trap::OpensLate, STEPS, &["a majority serves"]);
}

#[test]
fn acknowledged_before_it_is_durable() {
    is_found(Trap::AcknowledgesEarly, STEPS, &["committed"]);
}

#[test]
fn a_command_that_takes_effect_once_more() {
    is_found(Trap::ForgetsResults, STEPS, &["twice", "linearizable"]);
}

#[test]
fn what_came_of_commands_on_a_former_value() {
    is_found_from(186, Trap::IgnoresVersions, STEPS, &["linearizable"]);
}

#[test]
fn a_life_that_is_taken_for_ended_too_early() {
    is_found(Trap::EndsLives, STEPS, &["linearizable"]);
}

#[test]
fn a_member_that_votes_though_it_forgot_what_it_acknowledged() {
    is_found(
        Trap::TrustsForgetful,
        STEPS,
        &["leader completeness", "acknowledged"],
    );
}
