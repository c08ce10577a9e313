//! Slows the shards of a node down where entries come faster than keys come to rest. A snapshot that is written
//! whole takes the longer the larger its shard is, and all that changes meanwhile stays in memory.

use tokio::sync::Mutex;

use crate::limits::{SLOWED_BYTES_MIN, SLOWED_HALVINGS_MAX, SLOWED_STEP};

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Slowing {
    /// Bytes that were taken and not waited for. Shards wait in turn, so the pace is that of all together.
    owed: Mutex<u64>,
}

/// How many bytes of entries may be applied in a second, where so much of a limit is used; `None`: all that come.
///
/// From three quarters on that is a quarter of the limit, and half as many with each further quarter: so twice the
/// limit is used after half a minute.
pub(super) fn pace(used: u64, limit: u64) -> Option<u64> {
    let quarter = (limit / 4).max(1);
    let halvings = used.checked_sub(3 * quarter)? / quarter;
    Some(quarter.max(SLOWED_BYTES_MIN) >> halvings.min(SLOWED_HALVINGS_MAX))
}

impl Slowing {
    /// Whether a shard waits just now.
    pub(super) fn is_waiting(&self) -> bool {
        self.owed.try_lock().is_err()
    }

    /// Waits as long as so many bytes take at a pace, or until there is none any more.
    pub(super) async fn wait(&self, bytes: u64, pace: impl Fn() -> Option<u64>) {
        let mut owed = self.owed.lock().await;
        *owed += bytes;
        while let Some(pace) = pace() {
            let step = (pace as f64 * SLOWED_STEP.as_secs_f64()) as u64;
            if *owed < step {
                return;
            }
            tokio::time::sleep(SLOWED_STEP).await;
            *owed -= step;
        }
        *owed = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_pace_halves_with_each_quarter_and_never_stops() {
        let at = |used: u64| pace(used * MIB, 64 * MIB);
        assert_eq!(at(47), None);
        assert_eq!(at(48), Some(16 * MIB));
        assert_eq!(at(64), Some(8 * MIB));
        assert_eq!(at(1_000_000), Some(MIB / 4));
        assert_eq!(pace(u64::MAX / 2, u64::MAX), None);
        assert!(pace(1_000, 0) > Some(0));
    }

    #[tokio::test(start_paused = true)]
    async fn all_shards_share_the_pace_however_small_their_entries_are() {
        let (slowing, begun) = (Slowing::default(), Instant::now());
        let shard = |bytes: u64| {
            let slowing = &slowing;
            async move {
                for _ in 0..1_000_000 / bytes {
                    slowing.wait(bytes, || Some(1_000_000)).await;
                }
            }
        };
        tokio::join!(shard(100), shard(250_000));
        assert_eq!(begun.elapsed(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_waits_once_there_is_room_or_for_what_came_before() {
        let (slowing, begun) = (Slowing::default(), Instant::now());
        let until_room = || (begun.elapsed() < Duration::from_secs(1)).then_some(1_000);
        slowing.wait(MIB, until_room).await;
        slowing.wait(1, || Some(1_000)).await;
        assert_eq!(begun.elapsed(), Duration::from_secs(1));
    }
}
