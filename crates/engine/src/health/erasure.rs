//! Periodically erases deleted data from the node's files. docs/internals/storage.md has the steps.
//!
//! A *pass* takes the groups one at a time, and the journal last. It uses ordinary snapshots, log
//! compaction and garbage collection, so it may be interrupted anywhere. Only a finished pass is
//! recorded, and the next start repeats any other.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use raft_kv_journal::Journal;
use tokio::time::{Instant, sleep};

use crate::groups::Group;
use crate::node::{Shared, stored_groups};
use crate::world::{World, blocking};

/// Passes within `erase_within_ms`. The host takes part of that time to release stored results.
const PASSES_PER_LIMIT: u64 = 2;

/// The time between passes, divided by this, is the delay of a retry.
const RETRIES_PER_PERIOD: u32 = 12;

/// Bounds of the time that a pass waits for lagging replicas, and for each group's snapshot to begin.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(600);

/// Lets the host open its groups before an overdue pass.
const START_DELAY: Duration = Duration::from_secs(1);

/// Bounds of the interval at which a group is polled, which doubles.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Holds nothing that keeps the engine alive. A method returns `None` once that is closing.
struct Eraser {
    shared: Weak<Shared>,
    world: World,
    period: Duration,
}

/// Runs until the engine closes.
pub(crate) async fn erase_periodically(shared: Weak<Shared>) {
    let Some(options) = shared.upgrade().map(|it| it.options.clone()) else {
        return;
    };
    let eraser = Eraser {
        shared,
        world: options.world,
        period: Duration::from_millis(options.erase_within_ms.div_ceil(PASSES_PER_LIMIT)),
    };
    eraser.run().await;
}

impl Eraser {
    fn shared(&self) -> Option<Arc<Shared>> {
        let shared = self.shared.upgrade()?;
        (!shared.closing.load(Ordering::SeqCst) && shared.failure().is_none()).then_some(shared)
    }

    async fn with_journal<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Journal) -> T + Send + 'static,
    ) -> Option<T> {
        let journal = self.shared()?.journal.clone();
        blocking(move || work(&journal)).await.ok()
    }

    /// The wall clock, because downtime counts.
    fn now_ms(&self) -> u64 {
        self.world.time_of_day_ms() as u64
    }

    /// A clock that was set back far must not postpone the next pass.
    fn until_due(&self, last_ms: u64) -> Duration {
        let elapsed = Duration::from_millis(self.now_ms().abs_diff(last_ms));
        self.period.saturating_sub(elapsed)
    }

    async fn run(&self) -> Option<()> {
        let retry_delay = self.period / RETRIES_PER_PERIOD;
        let mut last_ms = self.now_ms();
        match self.with_journal(Journal::erased_at).await? {
            Some(stored) => last_ms = stored,
            None => {
                self.with_journal(move |it| it.save_erased_at(last_ms))
                    .await?
            }
        }
        sleep(START_DELAY).await;
        loop {
            // In steps, because this sleep does not count a suspended system's time.
            while !self.until_due(last_ms).is_zero() {
                sleep(self.until_due(last_ms).min(retry_delay)).await;
                self.shared()?;
            }
            last_ms = self.now_ms();
            let mut groups: Vec<_> =
                (stored_groups(&self.shared()?.journal).map(|it| it.0)).collect();
            // Only the groups that have failed are retried, and only until the next pass.
            loop {
                if self.pass(&mut groups).await? {
                    self.with_journal(move |it| it.save_erased_at(last_ms))
                        .await?;
                    break;
                }
                sleep(retry_delay).await;
                if self.until_due(last_ms).is_zero() {
                    break;
                }
            }
        }
    }

    fn patience(&self) -> Duration {
        (self.period / RETRIES_PER_PERIOD).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    /// Leaves the groups that could not be erased in `groups`. Returns whether all went well.
    async fn pass(&self, groups: &mut Vec<u32>) -> Option<bool> {
        let begun = Instant::now();
        for id in std::mem::take(groups) {
            let is_erased = match self.await_ready(id, begun + self.patience()).await? {
                Some(group) => {
                    let is_erased = self.erase_group(&group).await?;
                    if let Some(group) = group.upgrade().filter(|_| !is_erased) {
                        group.replica.abandon_erasure();
                    }
                    is_erased
                }
                None => false,
            };
            if !is_erased && self.shared()?.stored_log(id).is_ok() {
                groups.push(id);
            }
        }
        let is_erased = self.with_journal(Journal::erase_dead_records).await?.ok()?;
        if let Some(group) = groups.first() {
            tracing::warn!(
                group,
                groups = groups.len(),
                "deleted data stays on disk until these groups can write a snapshot"
            );
        } else if is_erased {
            let ms = begun.elapsed().as_millis() as u64;
            tracing::info!(ms, "erased deleted data from the log and the snapshots");
        }
        Some(is_erased && groups.is_empty())
    }

    /// Waits until a group runs, and neither it nor a responsive follower lags behind its present
    /// log. Returns the group if it runs by the deadline.
    async fn await_ready(&self, id: u32, deadline: Instant) -> Option<Option<Weak<Group>>> {
        let last = self.shared()?.log(id).state().next_index.saturating_sub(1);
        let mut pause = POLL_INTERVAL_MIN;
        loop {
            {
                let shared = self.shared()?;
                let group = shared.find(id).filter(|it| it.raft().is_some());
                if group
                    .as_ref()
                    .is_some_and(|it| it.replica.is_ready_to_erase(last))
                    || shared.stored_log(id).is_err()
                    || Instant::now() >= deadline
                {
                    return Some(group.as_ref().map(Arc::downgrade));
                }
            }
            sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(2 * pause);
        }
    }

    /// Rewrites a group's snapshots and purges its log. Returns whether that succeeded.
    async fn erase_group(&self, group: &Weak<Group>) -> Option<bool> {
        let Some(replica) = group.upgrade().map(|it| it.replica.clone()) else {
            return Some(false);
        };
        // Only the host could write its snapshot. Such a log has no keys, unless it is from 0.1.0.
        if !replica.applies() {
            return Some(true);
        }
        replica.discard_obsolete_download().await;
        let begin = move || replica.can_erase().then(|| replica.begin_erasure());
        let Some(last) = blocking(begin).await.ok()? else {
            return Some(false);
        };
        let (mut deadline, mut pause) = (Instant::now() + self.patience(), POLL_INTERVAL_MIN);
        loop {
            let Some(open) = group.upgrade().filter(|it| it.replica.can_erase()) else {
                return Some(false);
            };
            if self.step(&open, last).await? {
                return Some(true);
            }
            if open.replica.awaits_rewrite() && open.replica.is_saving() {
                deadline = Instant::now() + self.patience();
            } else if Instant::now() >= deadline {
                return Some(false);
            }
            drop(open);
            sleep(pause).await;
            pause = POLL_INTERVAL_MAX.min(2 * pause);
        }
    }

    /// Asks for what is missing, which openraft ignores while it is busy with that. Returns whether
    /// the snapshots are rewritten and the log is purged up to `last`.
    async fn step(&self, group: &Arc<Group>, last: u64) -> Option<bool> {
        let (replica, Some(raft)) = (&group.replica, group.raft()) else {
            return Some(false);
        };
        let covered = raft
            .metrics()
            .borrow_watched()
            .snapshot
            .map_or(0, |it| it.index);
        if replica.awaits_rewrite() || covered < last {
            self.shared()?.proposer.request_snapshot(group);
            return Some(false);
        }
        let is_purged = last == 0 || replica.log.state().first_index > last;
        if !is_purged {
            drop(raft.trigger().purge_log(last).await);
        }
        Some(is_purged)
    }
}
