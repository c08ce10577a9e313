//! A group that has no member on this node: where its members are, so that commands can be sent
//! there.

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::groups::queue::CommandQueue;
use crate::network::Member;

/// See the module.
pub(crate) struct RemoteGroup {
    /// Commands on their way to the leader.
    pub(crate) queue: CommandQueue,
    members: Mutex<Vec<Member>>,
    /// Has no permits, and is closed at the end: that wakes who waits in their order, which a watch does not.
    ended: Semaphore,
}

impl RemoteGroup {
    /// A group with these members.
    pub(crate) fn new(queue: CommandQueue, members: Vec<Member>) -> Self {
        Self {
            queue,
            members: Mutex::new(members),
            ended: Semaphore::new(0),
        }
    }

    /// The members.
    pub(crate) fn members(&self) -> Vec<Member> {
        self.members.lock().clone()
    }

    /// The members are others now.
    pub(crate) fn set_members(&self, members: Vec<Member>) {
        *self.members.lock() = members;
    }

    /// The engine closes: no answer is waited for much longer.
    pub(crate) fn halt(&self) {
        self.ended.close();
    }

    /// Waits for that.
    pub(crate) async fn wait_until_halted(&self) {
        drop(self.ended.acquire().await);
    }
}
