//! Transactions: their encodings, and a seeded simulation of the commit protocol.

mod cluster;
mod encoding;
mod oracle;
mod random;
mod simulation;
mod steps;

use crate::guards::{Guard, without};

use oracle::{Totals, Violation};
use simulation::Simulation;

/// Seeds that must pass with every guard enabled.
const SEEDS: u64 = 400;
/// Seeds within which the removal of a guard must be detected.
const SEARCH_SEEDS: u64 = 4_000;

fn run(seed: u64, removed: Option<Guard>) -> Result<Totals, Violation> {
    without(removed, || Simulation::new(seed).run())
}

#[test]
fn transactions_are_atomic_serializable_and_applied_once() {
    let chosen = std::env::var("SEED").ok().map(|it| it.parse().unwrap());
    let mut totals = Totals::default();
    for seed in chosen.map_or(0..SEEDS, |seed: u64| seed..seed + 1) {
        match run(seed, None) {
            Ok(run) => totals.add(&run),
            Err(violation) => panic!("{violation}\nrepeat: SEED={seed} npm test -- crates/state"),
        }
    }
    if chosen.is_none() {
        assert!(totals.least() > SEEDS / 2, "too little ran: {totals:?}");
    }
}

fn assert_detected(guard: Guard) {
    let seed = (0..SEARCH_SEEDS).find(|&seed| run(seed, Some(guard)).is_err());
    let seed = seed.unwrap_or_else(|| panic!("no seed fails without {guard:?}"));
    assert_eq!(run(seed, None).err(), None, "seed {seed} fails anyway");
}

macro_rules! detects {
    ($($test:ident: $guard:ident,)*) => {
        $(
            #[test]
            fn $test() {
                assert_detected(Guard::$guard);
            }
        )*
    };
}

detects! {
    detects_a_write_to_a_locked_key: Locked,
    detects_a_lock_on_a_foreign_key: KeysOwned,
    detects_two_locks_on_one_key: KeysUnlocked,
    detects_a_lock_on_a_changed_key: KeysCurrent,
    detects_a_step_on_the_wrong_shard: StepOwner,
    detects_the_commit_of_a_duplicate_intent: Position,
    detects_a_commit_after_a_refusal: LoggedRefusal,
    detects_a_decision_from_an_evicted_session: DecisionStamp,
    detects_a_commit_after_recovery: RecoveryRefusal,
    detects_a_commit_after_recovery_and_eviction: RecoveryStamp,
    detects_a_refusal_of_an_evicted_commit: RecoveryFloor,
    detects_a_handoff_with_unfinished_transactions: Drained,
    detects_a_repeated_decision: Known,
    detects_a_decision_after_its_acknowledgement: Acknowledged,
    detects_an_outcome_left_behind_by_a_handoff: Results,
}
