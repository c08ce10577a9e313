//! How fast a node is sent the entries that its shards have missed. They share a stream with heartbeats, commands and
//! the fleet's entries: as fast as openraft gives them, they would keep these waiting for seconds, or fill the queue.
//!
//! So all shards together have only so many bytes of them on their way to a node. Beside these each sends as many
//! entries as it commits meanwhile: however long answers take, a member that could keep up catches up.

use std::pin::pin;
use std::sync::Arc;

use openraft::raft::AppendEntriesRequest;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::limits::{ARREARS_BYTES_MAX, ARREARS_COUNT_FOR};
use crate::raft::types::{Payload, TypeConfig};

/// Of one stream of entries.
#[derive(Default)]
pub(super) struct Arrears {
    /// The last entry that was committed when the latest request was made.
    committed: Option<u64>,
    /// How many more were committed than sent for that.
    earned: u64,
}

impl Arrears {
    /// The bytes for which the next request needs room; `None`: it goes at once.
    pub(super) fn bytes(&mut self, request: &AppendEntriesRequest<TypeConfig>) -> Option<u32> {
        let entries = &request.entries;
        let (first, last) = (entries.first()?.log_id, entries.last()?.log_id);
        // A leader that has committed nothing yet waits for them.
        let committed = request.leader_commit?.index;
        self.counts(first.index, last.index, committed).then(|| {
            let bytes = entries.iter().map(|entry| match &entry.payload {
                Payload::Normal(commands) => commands.0.len(),
                Payload::Blank | Payload::Membership(_) => 0,
            });
            bytes.sum::<usize>().min(ARREARS_BYTES_MAX) as u32
        })
    }

    fn counts(&mut self, first: u64, last: u64, committed: u64) -> bool {
        let before = self.committed.replace(committed).unwrap_or(committed);
        if last > committed {
            self.earned = 0;
            return false;
        }
        self.earned += committed.saturating_sub(before);
        let left = self.earned.checked_sub(last - first + 1);
        self.earned = left.unwrap_or(self.earned);
        left.is_none()
    }
}

/// Waits for so many bytes of a node's room, if any are needed.
pub(super) async fn room(needed: Option<(Arc<Semaphore>, u32)>) -> Option<OwnedSemaphorePermit> {
    let (room, bytes) = needed?;
    room.acquire_many_owned(bytes).await.ok()
}

/// Holds room until an answer comes, but not for ever: a member that is stuck would keep all others behind.
pub(super) async fn holding<T>(room: OwnedSemaphorePermit, answer: impl Future<Output = T>) -> T {
    let mut answer = pin!(answer);
    let in_time = timeout(ARREARS_COUNT_FOR, &mut answer).await;
    drop(room);
    match in_time {
        Ok(answer) => answer,
        Err(_) => answer.await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    #[test]
    fn only_what_goes_beyond_the_pace_of_commits_counts() {
        let mut stream = Arrears::default();
        assert!(stream.counts(1, 10, 100));
        assert!(stream.counts(11, 20, 105));
        assert!(!stream.counts(21, 30, 125));
        assert!(!stream.counts(31, 40, 125));
        assert!(stream.counts(41, 50, 125));
        assert!(!stream.counts(51, 126, 125), "callers wait for it");
        assert!(!stream.counts(127, 130, 130), "another was a little faster");
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_never_comes_gives_its_room_back() {
        let (all, begun) = (Arc::new(Semaphore::new(10)), Instant::now());
        let held = room(Some((all.clone(), 10))).await.unwrap();
        tokio::select! {
            () = holding(held, std::future::pending()) => {}
            _ = room(Some((all, 1))) => {}
        }
        assert_eq!(begun.elapsed(), ARREARS_COUNT_FOR);
    }
}
