//! The only access to the runtime, randomness and clocks, so that a simulation can replace them.
//!
//! Deadlines and heartbeats use `tokio::time::Instant`. On Linux and macOS it stops during system
//! suspend, so a resume causes no spurious timeouts. Leases must expire regardless, and use the
//! [`SteadyClock`].
//!
//! On a simulated runtime, blocking work runs inline.

mod busy_time;
mod injected_bugs;
mod runtime;

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::Dispatch;
use tracing::dispatcher::with_default;
use tracing::instrument::WithSubscriber;

use crate::error::EngineError;
use crate::world::runtime::{is_current, runtime};

pub use injected_bugs::{InjectedBugs, PutGuard, ReadLeaseGuard, SharingGuard};
pub(crate) use runtime::write_for;

struct Simulated {
    runtime: Handle,
    random: Mutex<StdRng>,
    /// Milliseconds since 1970.
    time_of_day: AtomicU64,
    /// The steady clock's epoch, set on first use.
    begun: OnceLock<Instant>,
    injected_bugs: InjectedBugs,
}

/// A monotonic clock that keeps running during system suspend.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SteadyClock {
    /// The system's boot-time clock.
    Real,
    /// The calling runtime's clock, with this epoch.
    Simulated(Instant),
}

/// The steady clock's process-wide epoch, shared by all engines and lease readers.
#[expect(clippy::disallowed_methods, reason = "wraps the clock")]
static EPOCH: LazyLock<boot_time::Instant> = LazyLock::new(boot_time::Instant::now);

impl SteadyClock {
    /// Time since the epoch.
    pub(crate) fn now(self) -> Duration {
        match self {
            SteadyClock::Real => EPOCH.elapsed(),
            SteadyClock::Simulated(begun) => begun.elapsed(),
        }
    }
}

/// An engine's environment: the real one by default, or a simulated one.
#[derive(Clone, Default)]
pub struct World(Option<Arc<Simulated>>);

impl fmt::Debug for World {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let simulated = self.0.is_some();
        formatter.write_str(if simulated { "simulated" } else { "real" })
    }
}

impl World {
    /// Creates a simulated environment for one engine. `runtime` must be single-threaded with
    /// paused time. All randomness derives from `seed`.
    #[doc(hidden)]
    #[must_use]
    pub fn simulated(runtime: Handle, seed: u64, injected_bugs: InjectedBugs) -> World {
        World(Some(Arc::new(Simulated {
            runtime,
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            time_of_day: AtomicU64::new(0),
            begun: OnceLock::new(),
            injected_bugs,
        })))
    }

    /// Sets the simulated wall clock (Unix ms).
    #[doc(hidden)]
    pub fn set_time_of_day(&self, milliseconds: u64) {
        if let Some(simulated) = &self.0 {
            simulated.time_of_day.store(milliseconds, Ordering::Relaxed);
        }
    }

    /// The injected bugs; always none outside simulations.
    pub(crate) fn injected_bugs(&self) -> InjectedBugs {
        self.0
            .as_ref()
            .map_or(InjectedBugs::default(), |it| it.injected_bugs)
    }

    pub(crate) fn runtime(&self) -> Result<Handle, EngineError> {
        match &self.0 {
            Some(simulated) => Ok(simulated.runtime.clone()),
            None => runtime(),
        }
    }

    /// In a simulation, this must be called within the simulated runtime.
    pub(crate) fn steady_clock(&self) -> SteadyClock {
        match &self.0 {
            Some(simulated) => SteadyClock::Simulated(*simulated.begun.get_or_init(Instant::now)),
            None => SteadyClock::Real,
        }
    }

    /// Like [`busy_time`]. A simulated engine is always busy, so that its rounds have to wait.
    pub(crate) fn busy_time(&self) -> Duration {
        match &self.0 {
            Some(_) => self.steady_clock().now(),
            None => busy_time(),
        }
    }

    /// 64 random bits.
    #[expect(clippy::disallowed_methods, reason = "wraps randomness")]
    pub(crate) fn random(&self) -> u64 {
        match &self.0 {
            Some(simulated) => simulated.random.lock().random(),
            None => rand::random(),
        }
    }

    /// A uniform random number in `[0, 1)`.
    pub(crate) fn random_share(&self) -> f64 {
        // An `f64` has 53 bits of precision.
        (self.random() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Milliseconds since 1970.
    #[expect(clippy::disallowed_methods, reason = "wraps the wall clock")]
    pub(crate) fn time_of_day_ms(&self) -> f64 {
        match &self.0 {
            Some(simulated) => simulated.time_of_day.load(Ordering::Relaxed) as f64,
            None => {
                let now = SystemTime::now().duration_since(UNIX_EPOCH);
                now.unwrap_or_default().as_millis() as f64
            }
        }
    }
}

/// How long the process-wide runtime has run tasks. Excludes journal writes, which mostly wait.
pub(crate) fn busy_time() -> Duration {
    busy_time::BUSY_TIME.total()
}

/// Spawns a task on the caller's runtime with the caller's log subscriber.
#[expect(clippy::disallowed_methods, reason = "wraps task spawning")]
pub(crate) fn spawn<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(work.with_current_subscriber())
}

/// Runs work that may block on disk.
#[expect(clippy::disallowed_methods, reason = "wraps threading")]
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<T> {
    if !is_current() {
        return Ok(work());
    }
    let log = tracing::dispatcher::get_default(Dispatch::clone);
    let work = move || with_default(&log, work);
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(std::io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_random_numbers() {
        let runtime = runtime().unwrap();
        let draw = |seed| {
            let world = World::simulated(runtime.clone(), seed, InjectedBugs::default());
            [world.random(), world.random()]
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
        let real = World::default();
        assert_ne!(real.random(), real.random());
        for world in [real, World::simulated(runtime, 3, InjectedBugs::default())] {
            assert!((0..100).all(|_| (0.0..1.0).contains(&world.random_share())));
        }
    }

    #[test]
    fn discard_drops_on_another_thread() {
        struct Told(std::sync::mpsc::Sender<std::thread::ThreadId>);
        impl Drop for Told {
            fn drop(&mut self) {
                self.0.send(std::thread::current().id()).unwrap();
            }
        }
        runtime().unwrap();
        let (sender, dropped) = std::sync::mpsc::channel();
        runtime::discard(Told(sender));
        assert_ne!(dropped.recv().unwrap(), std::thread::current().id());
    }

    #[test]
    fn wall_clock_is_real_or_simulated() {
        let world = World::simulated(runtime().unwrap(), 1, InjectedBugs::default());
        world.set_time_of_day(7);
        assert_eq!(world.time_of_day_ms(), 7.0);
        assert!(World::default().time_of_day_ms() > 1.7e12);
    }
}
