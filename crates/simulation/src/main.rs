//! The simulation's command line. The crate's README lists the options.
//!
//! On a violation it prints a command that reproduces the run and exits with code 1. With `--all`
//! it runs the remaining seeds first and lists every violation.

use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft_kv_simulation::{Outcome, Plan, Report, Trap, simulate};
use tracing_subscriber::EnvFilter;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

struct Arguments {
    plan: Plan,
    seeds: u64,
    threads: u64,
    trap: Option<&'static str>,
    all: bool,
}

/// Totals over all completed runs.
struct Totals {
    reported_at: Instant,
    counts: [u64; 7],
    /// The longest outage despite a healthy majority, in milliseconds, and its seed.
    outage: (u64, u64),
}

fn parse() -> Result<Arguments, String> {
    let mut arguments = Arguments {
        plan: Plan::new(1),
        seeds: 1,
        threads: 2,
        trap: None,
        all: false,
    };
    let mut words = std::env::args().skip(1);
    while let Some(option) = words.next() {
        let switch = match option.as_str() {
            "--trace" => Some(&mut arguments.plan.printed),
            "--all" => Some(&mut arguments.all),
            "--guarded" => Some(&mut arguments.plan.guarded),
            "--pairs" => Some(&mut arguments.plan.pairs),
            "--shared" => Some(&mut arguments.plan.shared),
            "--volatile" | "--passes" => Some(&mut arguments.plan.volatile),
            _ => None,
        };
        if let Some(switch) = switch {
            *switch = true;
            continue;
        }
        let value = words.next().ok_or(format!("{option} needs a value"))?;
        let number = value.parse::<u64>();
        let number = number.map_err(|_| format!("{option} {value}: expected a number"));
        match option.as_str() {
            "--seeds" => arguments.seeds = number?,
            "--first" | "--seed" => arguments.plan.seed = number?,
            "--nodes" => arguments.plan.nodes = Some(number? as usize),
            "--steps" => arguments.plan.steps = number? as u32,
            "--threads" => arguments.threads = number?.max(1),
            "--trap" => {
                let known = Trap::ALL.iter().find(|(name, _)| *name == value);
                let names = Trap::ALL.map(|(name, _)| name).join(", ");
                let (name, trap) = known.ok_or(format!("--trap must be one of {names}"))?;
                arguments.plan.trap = Some(*trap);
                arguments.trap = Some(name);
            }
            _ => return Err(format!("unknown option {option}")),
        }
    }
    Ok(arguments)
}

/// The shell command that reproduces a run.
fn repro_command(arguments: &Arguments, plan: Plan) -> String {
    let mut command = format!(
        "cargo run -p raft-kv-simulation --release -- --seed {} --steps {} --trace",
        plan.seed, plan.steps
    );
    if let Some(nodes) = plan.nodes {
        command += &format!(" --nodes {nodes}");
    }
    if plan.pairs {
        command += " --pairs";
    }
    if plan.guarded {
        command += " --guarded";
    }
    if plan.shared {
        command += " --shared";
    }
    if plan.volatile {
        command += " --volatile";
    }
    if let Some(trap) = arguments.trap {
        command += &format!(" --trap {trap}");
    }
    command
}

fn main() -> ExitCode {
    tracing_subscriber::fmt()
        // Logging is off by default, because injected disk failures would only add noise.
        .with_env_filter(
            EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("off")),
        )
        .with_writer(std::io::stderr)
        .init();
    let arguments = match parse() {
        Ok(arguments) => arguments,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    let begun = Instant::now();
    let (next, done) = (AtomicU64::new(0), AtomicU64::new(0));
    let broken = AtomicBool::new(false);
    let totals = Mutex::new(Totals {
        reported_at: Instant::now(),
        counts: [0; 7],
        outage: (0, 0),
    });
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads.min(arguments.seeds) {
            scope.spawn(|| {
                loop {
                    let offset = next.fetch_add(1, Ordering::SeqCst);
                    let over = broken.load(Ordering::SeqCst) && !arguments.all;
                    if offset >= arguments.seeds || over {
                        return;
                    }
                    let seed = arguments.plan.seed + offset;
                    let plan = Plan {
                        seed,
                        ..arguments.plan
                    };
                    let report = simulate(plan);
                    let done = done.fetch_add(1, Ordering::SeqCst) + 1;
                    if let Outcome::Violated(message) = &report.outcome {
                        broken.store(true, Ordering::SeqCst);
                        let lines = report.lines.iter().filter(|_| !arguments.all);
                        lines.for_each(|line| eprintln!("{line}"));
                        eprintln!("seed {seed} (run {done}): {message}");
                        eprintln!("reproduce with: {}", repro_command(&arguments, plan));
                    }
                    let mut totals = totals.lock();
                    totals.outage = totals.outage.max((report.outage_max_ms, seed));
                    record_progress(&mut totals, &report, done, arguments.seeds);
                }
            });
        }
    });
    print_totals(&totals.into_inner(), done.into_inner(), begun.elapsed());
    ExitCode::from(u8::from(broken.load(Ordering::SeqCst)))
}

fn print_totals(totals: &Totals, seeds: u64, elapsed: Duration) {
    let [
        commands,
        leased,
        confirmed,
        starts,
        local,
        cached,
        milliseconds,
    ] = totals.counts;
    eprintln!(
        "{} seeds in {:.1} s: {commands} commands, {leased} leased, {confirmed} confirmed, {local} \
         follower and {cached} client reads, {starts} process starts in {:.1} virtual hours; \
         longest outage {} ms (seed {})",
        seeds,
        elapsed.as_secs_f64(),
        milliseconds as f64 / 3_600_000.0,
        totals.outage.0,
        totals.outage.1
    );
}

fn record_progress(totals: &mut Totals, report: &Report, done: u64, seeds: u64) {
    let [commands, leased, confirmed, starts, local, cached] = report.counts;
    let all = [
        commands,
        leased,
        confirmed,
        starts,
        local,
        cached,
        report.milliseconds,
    ];
    for (count, more) in totals.counts.iter_mut().zip(all) {
        *count += more;
    }
    if totals.reported_at.elapsed() > PROGRESS_INTERVAL {
        totals.reported_at = Instant::now();
        eprintln!("{done} of {seeds} seeds");
    }
}
