//! A short simulation for the regular test suite. `RAFT_KV_TEST_SEED` is the first seed. For more
//! and longer runs, use `cargo run -p raft-kv-simulation --release -- --seeds 1000`.

use std::sync::atomic::{AtomicU64, Ordering};

use raft_kv_simulation::{Outcome, Plan, simulate};

/// The number of seeds, and of faults per seed.
const SEEDS: u64 = 40;
const STEPS: u32 = 4;

fn first_seed() -> u64 {
    let given = std::env::var("RAFT_KV_TEST_SEED").ok();
    given.and_then(|seed| seed.parse().ok()).unwrap_or(1)
}

fn plan(seed: u64) -> Plan {
    Plan {
        steps: STEPS,
        ..Plan::new(seed)
    }
}

#[test]
fn invariants_hold_for_many_seeds() {
    let first = first_seed();
    eprintln!("{SEEDS} seeds from {first} on");
    let (next, follower_reads) = (AtomicU64::new(first), AtomicU64::new(0));
    let client_reads = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::SeqCst);
                    if seed >= first + SEEDS {
                        return;
                    }
                    let report = simulate(plan(seed));
                    assert_eq!(
                        report.outcome,
                        Outcome::Passed,
                        "reproduce: cargo run -p raft-kv-simulation --release -- --seed {seed} \
                         --steps {STEPS} --trace"
                    );
                    assert!(
                        report.counts[0] > 0,
                        "seed {seed}: nothing was acknowledged"
                    );
                    follower_reads.fetch_add(report.counts[4], Ordering::SeqCst);
                    client_reads.fetch_add(report.counts[5], Ordering::SeqCst);
                }
            });
        }
    });
    assert!(follower_reads.into_inner() > 0, "no read lease was used");
    assert!(client_reads.into_inner() > 0, "no client's lease was used");
}

/// The runs are concurrent because tokio numbers the tasks of all runtimes with one counter. Seed
/// 6 has both kinds of read leases, and 28 and 54 corrupt a staging log. The last seed stops a
/// process that others are waiting for.
#[test]
fn runs_are_deterministic() {
    let runs = || {
        [3, 6, 28, 54, 43_400_779]
            .map(|seed| simulate(Plan::new(seed)))
            .map(|report| (report.trace_hash, report.counts))
    };
    let (one, again) = std::thread::scope(|scope| {
        let again = scope.spawn(runs);
        (runs(), again.join().unwrap())
    });
    assert_eq!(one, again);
    assert_ne!(one[0].0, one[1].0);
}
