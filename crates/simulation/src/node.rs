//! A node: a disk, and the process that runs on it for a while. Each process has a runtime with one
//! thread and a clock of its own, so that it can be ended, or stand still, between any two steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_kv_engine::{Engine, EngineError, EngineOptions, Location, World};
use raft_kv_journal::{SimulatedDisk, WriterStep};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use crate::clock::{MILLISECOND, NodeClock, Time};
use crate::held::Holdings;
use crate::host::{Bell, serve};
use crate::kept::{KEYSPACE, is_kept};
use crate::network::Place;
use crate::peers::Link;
use crate::process::{Common, Habits, Process, Way, Work};
use crate::trace::hash_of;

/// 2026, so that times of day look as usual.
const TIME_OF_DAY_MS: u64 = 1_790_000_000_000;

/// A process as the world sees it.
pub struct Running {
    pub process: Arc<Process>,
    disk: SimulatedDisk,
    inbox: mpsc::UnboundedSender<(Time, Work)>,
    clock: NodeClock,
    world: World,
    /// Declared last: everything else goes first.
    runtime: Runtime,
}

impl Running {
    /// Starts a process on a disk.
    pub fn start(
        (place, boot): (Place, u32),
        disk: &SimulatedDisk,
        now: Time,
        habits: Habits,
        common: &Common,
    ) -> Result<Running, EngineError> {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(|error| EngineError::StorageFailed(error.to_string()))?;
        let (disk, woken) = stepped(disk, common.traps.acknowledges_early);
        // Memory is a disk that nothing is read from again.
        let (passing, passing_woken) = stepped(&SimulatedDisk::new(), false);
        let (inbox, arrivals) = mpsc::unbounded_channel();
        let handle = runtime.handle().clone();
        let world = World::simulated(handle, habits.seed, common.traps);
        let begun = runtime.block_on(async {
            let clock = NodeClock::begin(now, habits.speed);
            let options = options((&disk, &passing), habits, world.clone());
            let bell = Bell::default();
            let rung = bell.0.clone();
            let engine = Engine::open(options, Arc::new(bell))?;
            let way = Way {
                network: common.network.clone(),
                clock,
                place,
                boot,
                holdings: Holdings::default(),
                trace: common.trace.clone(),
            };
            let node = engine.identity().node;
            engine.connect(Arc::new(Link {
                way: way.clone(),
                node,
                directory: common.directory.clone(),
            }))?;
            let process = Arc::new(Process::new(engine, way, common, &habits));
            common.directory.lock().insert(place, node);
            drop(tokio::spawn(serve(process.clone(), rung)));
            drop(tokio::spawn(receive(process.clone(), arrivals)));
            drop(tokio::spawn(write(disk.clone(), woken, habits)));
            if habits.passes {
                drop(tokio::spawn(write_at_once(passing, passing_woken, habits)));
            }
            let stored = stored_groups(&process.engine);
            for group in 1..=habits.groups {
                if is_kept(group) {
                    engine_routes(&process.engine, group)?;
                }
                if stored.contains(&group) {
                    process.bind_after(group, common.opens_after);
                } else if boot > 1 {
                    process.send_elsewhere(group);
                }
            }
            Ok::<_, EngineError>((process, clock))
        });
        let (process, clock) = begun?;
        common.network.lock().set_running(place, Some(boot));
        Ok(Running {
            process,
            disk,
            inbox,
            clock,
            world,
            runtime,
        })
    }

    /// Hands over what arrives at a time.
    pub fn hand(&self, time: Time, work: Work) {
        // The task that takes it lives as long as the runtime.
        drop(self.inbox.send((time, work)));
    }

    /// Lets the process live from one time to another. What it missed before, it missed.
    pub fn run(&self, from: Time, to: Time) {
        let clock = self.clock;
        self.runtime.block_on(async {
            let missed = clock.at(from).saturating_duration_since(Instant::now());
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            sleep_until(clock.at(to)).await;
        });
    }

    /// What time of day it is at this time, for a process whose clock is off.
    pub fn set_time_of_day(&self, now: Time, error_ms: i64) {
        let right = TIME_OF_DAY_MS + now / MILLISECOND;
        self.world
            .set_time_of_day(right.saturating_add_signed(error_ms));
    }

    /// Does something within the process.
    pub fn within<T>(&self, work: impl FnOnce(&Arc<Process>) -> T) -> T {
        let _within = self.runtime.enter();
        work(&self.process)
    }

    /// Ends the process: of what its disk has not made durable, `kept` changes stay, and of the
    /// next one `torn` bytes.
    pub fn end(self, kept: usize, torn: usize) {
        self.disk.crash(kept, torn);
        self.process.way.holdings.let_go();
    }

    /// Changes that an end may take away.
    pub fn unsynced(&self) -> usize {
        self.disk.unsynced_changes()
    }
}

/// A keyspace of one shard.
fn engine_routes(engine: &Engine, group: u32) -> Result<(), EngineError> {
    engine.set_routes(group, KEYSPACE, &[0], &[group])
}

fn stored_groups(engine: &Engine) -> BTreeSet<u32> {
    let stored = engine.stored_groups();
    stored.into_iter().map(|stored| stored.group).collect()
}

/// A disk without a thread that writes, and what wakes whoever does that.
fn stepped(disk: &SimulatedDisk, acknowledges_early: bool) -> (SimulatedDisk, Arc<Notify>) {
    let woken = Arc::new(Notify::new());
    let wakes = woken.clone();
    let wake = Arc::new(move || wakes.notify_one());
    (disk.stepped(wake, acknowledges_early), woken)
}

fn options(
    (disk, passing): (&SimulatedDisk, &SimulatedDisk),
    habits: Habits,
    world: World,
) -> EngineOptions {
    EngineOptions {
        passing: Location::Simulated(passing.clone()),
        heartbeat_interval_ms: habits.heartbeat_interval_ms,
        election_timeout_ms: habits.election_timeout_ms,
        sleep_after_ms: habits.sleep_after_ms,
        snapshot_log_bytes_min: habits.snapshot_log_bytes_min,
        memory_bytes: habits.memory_bytes,
        world,
        ..EngineOptions::new(Location::Simulated(disk.clone()), "simulation")
    }
}

/// Takes what arrives, when it arrives.
async fn receive(process: Arc<Process>, mut arrivals: mpsc::UnboundedReceiver<(Time, Work)>) {
    while let Some((time, work)) = arrivals.recv().await {
        sleep_until(process.way.clock.at(time)).await;
        work(&process);
    }
}

/// Does the work of memory, once there is any.
async fn write_at_once(passing: SimulatedDisk, woken: Arc<Notify>, habits: Habits) {
    let at_once = Habits {
        write_max: 0,
        ..habits
    };
    loop {
        write(passing.clone(), woken.clone(), at_once).await;
        sleep(Duration::from_millis(1)).await;
    }
}

/// Does the work of the disk.
async fn write(disk: SimulatedDisk, woken: Arc<Notify>, habits: Habits) {
    let mut random = StdRng::seed_from_u64(hash_of((habits.seed, "disk")));
    loop {
        match disk.begin_round(Instant::now().into_std()) {
            WriterStep::Begun => {
                let share = random.random::<f64>().powi(4);
                let takes = (habits.write_max as f64 * share) as u64;
                sleep(Duration::from_micros(takes)).await;
                disk.finish_round(Instant::now().into_std());
            }
            WriterStep::RestsUntil(time) => {
                let rest = std::pin::pin!(sleep_until(time.into()));
                let wake = std::pin::pin!(woken.notified());
                futures::future::select(rest, wake).await;
            }
            WriterStep::Rests => woken.notified().await,
            WriterStep::Closed => return,
        }
    }
}
