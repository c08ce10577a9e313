//! Starts, runs and stops the process of a simulated node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use raft_kv_engine::{Engine, EngineError, EngineOptions, Location, World};
use raft_kv_journal::{SimulatedDisk, WriterStep};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until};

use crate::clock::{MILLISECOND, NodeClock, Time};
use crate::endpoints::Endpoints;
use crate::host::{HostWaker, serve};
use crate::native::{KEYSPACE, is_native};
use crate::network::NodeIndex;
use crate::peers::Link;
use crate::process::{Common, Process, ProcessConfig, Socket, Work};
use crate::trace::hash_of;

/// The initial wall-clock time: a realistic date in 2026.
const TIME_OF_DAY_MS: u64 = 1_790_000_000_000;

/// The simulator's handle to a process. Each process has its own single-threaded runtime and clock,
/// so it can be killed or paused between any two ticks.
pub struct ProcessHandle {
    pub process: Arc<Process>,
    disk: SimulatedDisk,
    inbox: mpsc::UnboundedSender<(Time, Work)>,
    clock: NodeClock,
    world: World,
    /// Declared last so that it is dropped last.
    runtime: Runtime,
}

impl ProcessHandle {
    /// Starts a process on a disk.
    pub fn start(
        (node_index, boot): (NodeIndex, u32),
        disk: &SimulatedDisk,
        now: Time,
        config: ProcessConfig,
        common: &Common,
    ) -> Result<ProcessHandle, EngineError> {
        let runtime = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .map_err(|error| EngineError::StorageFailed(error.to_string()))?;
        let (disk, woken) = stepped(disk, common.traps.acknowledges_early);
        // Volatile storage is modelled as a disk that is never reopened.
        let (volatile, volatile_woken) = stepped(&SimulatedDisk::new(), false);
        let (inbox, arrivals) = mpsc::unbounded_channel();
        let handle = runtime.handle().clone();
        let world = World::simulated(handle, config.seed, common.traps);
        let begun = runtime.block_on(async {
            let clock = NodeClock::begin(now, config.speed);
            let options = options((&disk, &volatile), config, world.clone());
            let waker = HostWaker::default();
            let wakeups = waker.0.clone();
            let engine = Engine::open(options, Arc::new(waker))?;
            let socket = Socket {
                network: common.network.clone(),
                clock,
                node_index,
                boot,
                endpoints: Endpoints::default(),
                trace: common.trace.clone(),
            };
            let node = engine.identity().node;
            engine.connect(Arc::new(Link {
                socket: socket.clone(),
                node,
                directory: common.directory.clone(),
            }))?;
            let process = Arc::new(Process::new(engine, socket, common, &config));
            common.directory.lock().insert(node_index, node);
            drop(tokio::spawn(serve(process.clone(), wakeups)));
            drop(tokio::spawn(receive(process.clone(), arrivals)));
            drop(tokio::spawn(write(disk.clone(), woken, config)));
            if config.volatile {
                drop(tokio::spawn(write_at_once(
                    volatile,
                    volatile_woken,
                    config,
                )));
            }
            let stored = stored_groups(&process.engine);
            for group in 1..=config.groups {
                if is_native(group) {
                    engine_routes(&process.engine, group)?;
                }
                let own = process.group_of(group);
                if stored.contains(&own) && *process.shards_of(own).start() == group {
                    process.bind_after(own, common.opens_after);
                }
                // A replica of a shared group may have yet to learn of the shard.
                if own != group || (boot > 1 && !stored.contains(&group)) {
                    process.route_to_peers(group);
                }
            }
            Ok::<_, EngineError>((process, clock))
        });
        let (process, clock) = begun?;
        common.network.lock().set_running(node_index, Some(boot));
        Ok(ProcessHandle {
            process,
            disk,
            inbox,
            clock,
            world,
            runtime,
        })
    }

    /// Schedules `work` to run in the process at `time`.
    pub fn schedule(&self, time: Time, work: Work) {
        // The receiving task lives as long as the runtime.
        drop(self.inbox.send((time, work)));
    }

    /// Runs the process from `from` to `to`. After a pause, its clock first jumps to `from`.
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

    /// Sets the wall clock to `now`, skewed by `error_ms`.
    pub fn set_time_of_day(&self, now: Time, error_ms: i64) {
        let right = TIME_OF_DAY_MS + now / MILLISECOND;
        self.world
            .set_time_of_day(right.saturating_add_signed(error_ms));
    }

    /// Runs `work` immediately, inside the process's runtime.
    pub fn within<T>(&self, work: impl FnOnce(&Arc<Process>) -> T) -> T {
        let _within = self.runtime.enter();
        work(&self.process)
    }

    /// Stops the process. The first `surviving` unsynced writes persist, plus `torn` bytes of the
    /// next one.
    pub fn end(self, surviving: usize, torn: usize) {
        self.disk.crash(surviving, torn);
        self.process.socket.endpoints.release_all();
    }

    /// The number of writes that a power cut could lose.
    pub fn unsynced(&self) -> usize {
        self.disk.unsynced_changes()
    }
}

/// Routes a whole keyspace to one shard.
fn engine_routes(engine: &Engine, group: u32) -> Result<(), EngineError> {
    engine.set_routes(group, KEYSPACE, &[0], &[group])
}

fn stored_groups(engine: &Engine) -> BTreeSet<u32> {
    let stored = engine.stored_groups();
    stored.into_iter().map(|stored| stored.group).collect()
}

/// Returns a disk that is driven by a task instead of a writer thread, and that task's wake-up
/// signal.
fn stepped(disk: &SimulatedDisk, acknowledges_early: bool) -> (SimulatedDisk, Arc<Notify>) {
    let woken = Arc::new(Notify::new());
    let wakes = woken.clone();
    let wake = Arc::new(move || wakes.notify_one());
    (disk.stepped(wake, acknowledges_early), woken)
}

fn options(
    (disk, volatile): (&SimulatedDisk, &SimulatedDisk),
    config: ProcessConfig,
    world: World,
) -> EngineOptions {
    EngineOptions {
        ephemeral: Location::Simulated(volatile.clone()),
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        election_timeout_ms: config.election_timeout_ms,
        quiesce_after_ms: config.quiesce_after_ms,
        prompt_commit_ms: config.prompt_commit_ms,
        snapshot_log_bytes_min: config.snapshot_log_bytes_min,
        memory_bytes: config.memory_bytes,
        world,
        ..EngineOptions::new(Location::Simulated(disk.clone()), "simulation")
    }
}

/// Runs each incoming message at its arrival time.
async fn receive(process: Arc<Process>, mut arrivals: mpsc::UnboundedReceiver<(Time, Work)>) {
    while let Some((time, work)) = arrivals.recv().await {
        sleep_until(process.socket.clock.at(time)).await;
        work(&process);
    }
}

/// Drives the volatile WAL without latency. Polls until the engine has opened it.
async fn write_at_once(volatile: SimulatedDisk, woken: Arc<Notify>, config: ProcessConfig) {
    let at_once = ProcessConfig {
        write_latency_max: 0,
        ..config
    };
    loop {
        write(volatile.clone(), woken.clone(), at_once).await;
        sleep(Duration::from_millis(1)).await;
    }
}

/// Drives the WAL writer, with a random latency per commit batch.
async fn write(disk: SimulatedDisk, woken: Arc<Notify>, config: ProcessConfig) {
    let mut random = StdRng::seed_from_u64(hash_of((config.seed, "disk")));
    loop {
        match disk.begin_batch(Instant::now().into_std()) {
            WriterStep::Begun => {
                let share = random.random::<f64>().powi(4);
                let latency = (config.write_latency_max as f64 * share) as u64;
                sleep(Duration::from_micros(latency)).await;
                disk.finish_batch(Instant::now().into_std());
            }
            WriterStep::IdleUntil(time) => {
                let rest = std::pin::pin!(sleep_until(time.into()));
                let wake = std::pin::pin!(woken.notified());
                futures::future::select(rest, wake).await;
            }
            WriterStep::Idle => woken.notified().await,
            WriterStep::Closed => return,
        }
    }
}
