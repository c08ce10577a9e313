//! Tests the simulation itself: it must detect each deliberately injected bug.
//!
//! A test runs only the stored seed of its trap, so a stale one fails in every suite.
//! `npm run test:seeds` searches for another, and stores it.

use std::io::Write;

use raft_kv_simulation::{Outcome, Plan, PutGuard, ReadLeaseGuard, SharingGuard, Trap, simulate};

/// Lines of `SEED TRAP`. The last one for a trap counts.
const STORED_SEEDS: &str = "tests/trap-seeds.txt";

/// The number of seeds that a search tries per trap.
const SEARCHED_SEEDS: u64 = 60;

/// The number of faults per seed.
const STEPS: u32 = 10;

/// The number of read lease scenarios per seed.
const LEASE_STEPS: u32 = 3;

const STALE_READ: &str = "commands under a read lease";

fn stored_seed(trap: &str) -> Option<u64> {
    let lines = std::fs::read_to_string(STORED_SEEDS).expect("tests run in the crate's folder");
    let mut stored = lines.lines().filter_map(|line| line.split_once(' '));
    let (seed, _) = stored.rfind(|(_, name)| *name == trap)?;
    seed.parse().ok()
}

fn store_seed(trap: &str, seed: u64) {
    // One write, because other tests append concurrently.
    let line = format!("{seed} {trap}\n");
    let file = std::fs::File::options().append(true).open(STORED_SEEDS);
    file.and_then(|mut file| file.write_all(line.as_bytes()))
        .expect("the checkout is writable");
}

/// Asserts that a seed ends in one of `violations`, and that it passes with the safeguard enabled.
fn assert_detected(trap: Trap, steps: u32, violations: &[&str]) {
    let name = format!("{trap:?}");
    let is_searching = std::env::var_os("RAFT_KV_STORE_SEEDS").is_some();
    let (searched, problem) = if is_searching {
        (SEARCHED_SEEDS, "no seed finds the bug")
    } else {
        (
            0,
            "no stored seed finds the bug: run `npm run test:seeds -- rust`",
        )
    };
    let plan = |seed| Plan {
        steps,
        trap: Some(trap),
        ..Plan::new(seed)
    };
    let mut seeds = stored_seed(&name).into_iter().chain(1..=searched);
    let found = seeds.find(|&seed| {
        let outcome = simulate(plan(seed)).outcome;
        eprintln!("seed {seed}: {outcome:?}");
        matches!(outcome, Outcome::Violated(message)
            if violations.iter().any(|violation| message.contains(violation)))
    });
    let seed = found.expect(problem);
    let guarded = Plan {
        guarded: true,
        ..plan(seed)
    };
    assert_eq!(simulate(guarded).outcome, Outcome::Passed, "seed {seed}");
    if is_searching {
        store_seed(&name, seed);
    }
}

#[test]
fn detects_vote_lease_lost_on_restart() {
    assert_detected(Trap::ForgetsVoteLease, STEPS, &["linearizable"]);
}

#[test]
fn detects_lease_kept_through_leadership_transfer() {
    assert_detected(Trap::KeepsLeaseAtTransfer, STEPS, &["linearizable"]);
}

#[test]
fn detects_lease_kept_through_leader_removal() {
    assert_detected(Trap::RemovesLeader, STEPS, &["linearizable"]);
}

#[test]
fn detects_elections_without_pre_vote() {
    assert_detected(Trap::SkipsPreVote, STEPS, &["does not raise its term"]);
}

#[test]
fn detects_quiescent_group_ignoring_leader_restart() {
    assert_detected(Trap::SleepsUnderAnyNode, 1, &["progress"]);
}

#[test]
fn detects_groups_opened_late() {
    assert_detected(Trap::OpensLate, STEPS, &["availability"]);
}

#[test]
fn detects_acknowledgement_before_fsync() {
    assert_detected(Trap::AcknowledgesEarly, STEPS, &["committed"]);
}

#[test]
fn detects_duplicate_execution() {
    assert_detected(Trap::ForgetsResults, STEPS, &["twice", "linearizable"]);
}

#[test]
fn detects_mutation_based_on_stale_version() {
    assert_detected(Trap::IgnoresVersions, STEPS, &["linearizable"]);
}

#[test]
fn detects_compaction_past_an_unsaved_shard() {
    assert_detected(
        Trap::SharingLacks(SharingGuard::AllSaved),
        STEPS,
        &["has lost its state"],
    );
}

#[test]
fn detects_return_of_a_removed_shard() {
    assert_detected(
        Trap::SharingLacks(SharingGuard::Tombstones),
        STEPS,
        &["which was removed", "replicas equal"],
    );
}

#[test]
fn detects_premature_expiry() {
    assert_detected(Trap::ExpiresEarly, STEPS, &["linearizable"]);
}

#[test]
fn detects_vote_after_losing_acknowledged_entries() {
    assert_detected(
        Trap::TrustsForgetful,
        STEPS,
        &["leader completeness", "acknowledged"],
    );
}

/// Like `assert_detected`, for a guard of puts.
fn assert_puts_need(guard: PutGuard) {
    assert_detected(Trap::PutsLack(guard), STEPS, &["registers"]);
}

#[test]
fn detects_puts_taken_without_their_predecessor() {
    assert_puts_need(PutGuard::Predecessor);
}

#[test]
fn detects_puts_overtaking_a_command_in_the_host() {
    assert_puts_need(PutGuard::BehindHost);
}

#[test]
fn detects_puts_overtaking_an_unfinished_round() {
    assert_puts_need(PutGuard::BehindRound);
}

#[test]
fn detects_puts_continuing_after_a_failed_round() {
    assert_puts_need(PutGuard::FailedRound);
}

#[test]
fn detects_puts_answered_before_the_leader_drops_its_cache() {
    assert_puts_need(PutGuard::Announcement);
}

/// Like `assert_detected`, with the scenario that `lease_faults.rs` has for the guard.
fn assert_needed(guard: ReadLeaseGuard, violation: &str) {
    assert_detected(Trap::Lacks(guard), LEASE_STEPS, &[violation]);
}

#[test]
fn detects_commit_without_a_holder() {
    assert_needed(ReadLeaseGuard::Gate, STALE_READ);
}

#[test]
fn detects_unmarked_keys() {
    assert_needed(ReadLeaseGuard::KeyMarks, STALE_READ);
}

#[test]
fn detects_unmarked_fragment() {
    assert_needed(ReadLeaseGuard::StepFloor, STALE_READ);
}

#[test]
fn detects_entries_from_before_marking() {
    assert_needed(ReadLeaseGuard::InitialFloor, STALE_READ);
}

#[test]
fn detects_lease_used_before_its_barrier() {
    assert_needed(ReadLeaseGuard::Barrier, STALE_READ);
}

#[test]
fn detects_leader_read_older_than_a_follower_read() {
    assert_needed(ReadLeaseGuard::Announcement, "commands under a lease");
}

#[test]
fn detects_lease_counted_from_its_arrival() {
    let trap = Trap::Lacks(ReadLeaseGuard::CountFromSending);
    assert_detected(trap, LEASE_STEPS, &[STALE_READ, "has the horizon"]);
}

#[test]
fn detects_read_lease_outlasting_the_leader_lease() {
    assert_needed(ReadLeaseGuard::Nesting, STALE_READ);
}

#[test]
fn detects_vote_while_grants_run() {
    assert_needed(ReadLeaseGuard::ElectionWait, STALE_READ);
}

#[test]
fn detects_grants_forgotten_on_reopen() {
    assert_needed(ReadLeaseGuard::ReopenWait, STALE_READ);
}

#[test]
fn detects_transfer_while_grants_run() {
    assert_needed(ReadLeaseGuard::TransferRevocation, STALE_READ);
}

#[test]
fn detects_membership_change_while_grants_run() {
    assert_needed(ReadLeaseGuard::MembershipRevocation, STALE_READ);
}

#[test]
fn detects_grant_accepted_after_a_release() {
    assert_needed(ReadLeaseGuard::Cancellation, STALE_READ);
}

#[test]
fn detects_outdated_release() {
    assert_needed(ReadLeaseGuard::NumberedRelease, STALE_READ);
}

#[test]
fn detects_cached_value_surviving_a_snapshot() {
    assert_needed(ReadLeaseGuard::SnapshotRelease, STALE_READ);
}

#[test]
fn detects_renewal_for_a_late_holder() {
    assert_needed(ReadLeaseGuard::LateRefusal, "stalls a write");
}

#[test]
fn detects_shard_time_passing_a_horizon() {
    assert_needed(ReadLeaseGuard::Horizon, "has the horizon");
}

/// The same guards and some more, where only clients hold leases.
mod clients {
    use super::{LEASE_STEPS, ReadLeaseGuard, Trap, assert_detected};

    const STALE_READ: &str = "commands under a client's lease";

    fn assert_needed(guard: ReadLeaseGuard, violations: &[&str]) {
        assert_detected(Trap::ClientLacks(guard), LEASE_STEPS, violations);
    }

    #[test]
    fn detects_commit_without_a_client() {
        assert_needed(ReadLeaseGuard::Gate, &[STALE_READ]);
    }

    #[test]
    fn detects_sole_voter_committing_without_a_client() {
        assert_needed(ReadLeaseGuard::FlushGate, &[STALE_READ]);
    }

    #[test]
    fn detects_unmarked_keys() {
        assert_needed(ReadLeaseGuard::KeyMarks, &[STALE_READ]);
    }

    #[test]
    fn detects_unmarked_fragment() {
        assert_needed(ReadLeaseGuard::StepFloor, &[STALE_READ]);
    }

    #[test]
    fn detects_entries_from_before_the_first_grant() {
        assert_needed(ReadLeaseGuard::InitialFloor, &[STALE_READ]);
    }

    #[test]
    fn detects_cache_surviving_an_expired_lease() {
        assert_needed(ReadLeaseGuard::Tenure, &[STALE_READ]);
    }

    #[test]
    fn detects_stamp_beyond_the_applied_index() {
        assert_needed(ReadLeaseGuard::ReadStamp, &[STALE_READ]);
    }

    #[test]
    fn detects_sole_voter_leading_right_after_a_restart() {
        assert_needed(ReadLeaseGuard::RestartWait, &[STALE_READ]);
    }

    #[test]
    fn detects_sole_voter_leading_right_after_a_reopen() {
        assert_needed(ReadLeaseGuard::ReopenWait, &[STALE_READ]);
    }

    #[test]
    fn detects_lease_counted_from_its_arrival() {
        assert_needed(
            ReadLeaseGuard::CountFromSending,
            &[STALE_READ, "has the horizon"],
        );
    }

    #[test]
    fn detects_lease_outlasting_the_leader_lease() {
        assert_needed(ReadLeaseGuard::Nesting, &[STALE_READ]);
    }

    #[test]
    fn detects_vote_while_grants_run() {
        assert_needed(ReadLeaseGuard::ElectionWait, &[STALE_READ]);
    }

    #[test]
    fn detects_transfer_while_grants_run() {
        assert_needed(ReadLeaseGuard::TransferRevocation, &[STALE_READ]);
    }

    #[test]
    fn detects_grant_accepted_after_a_release() {
        assert_needed(ReadLeaseGuard::Cancellation, &[STALE_READ]);
    }

    #[test]
    fn detects_outdated_release() {
        assert_needed(ReadLeaseGuard::NumberedRelease, &[STALE_READ]);
    }

    #[test]
    fn detects_renewal_for_a_late_holder() {
        assert_needed(ReadLeaseGuard::LateRefusal, &["stalls a write"]);
    }

    #[test]
    fn detects_shard_time_passing_a_horizon() {
        assert_needed(ReadLeaseGuard::Horizon, &["has the horizon"]);
    }
}
