//! Named safety checks. Tests and the simulation disable them one at a time to prove that the
//! resulting bug is detected. Production builds cannot disable them.

/// A check that enforces one of the crate's invariants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guard {
    /// The key still has the mutation's base version.
    Version,
    /// The shard owns the key.
    Owned,
    /// The request has no result yet.
    Known,
    /// The request is unacknowledged, and its session has not been superseded.
    Acknowledged,
    /// No earlier request of the same session and hash is awaiting retry.
    Overtaking,
    /// A session's request numbers ascend within a mutation, which rules out duplicates.
    Rising,
    /// An expiry mutation applies only to a key that has expired.
    Expiry,
    /// A receiver opens a range only if it holds exactly the keys that were handed off.
    Certificate,
    /// A key in a receiver's buffer is replaced only by a higher version.
    Newer,
    /// The sender copies tombstones to the receiver.
    Removed,
    /// Retained results move with their keys.
    Results,
    /// Steps of a finished transfer have no effect.
    Over,
    /// Only its transaction changes a locked key.
    Locked,
    /// The shard owns all keys of a prepare or decision.
    KeysOwned,
    /// No other attempt has locked a key of a prepare or decision.
    KeysUnlocked,
    /// The keys of a prepare or decision still have their base versions.
    KeysCurrent,
    /// Only the owner of a hash decides, recovers or acknowledges a resolve for it.
    StepOwner,
    /// A resolve applies only to the intent at the recorded position.
    Position,
    /// A refused decision is retained, so that a duplicate cannot commit.
    LoggedRefusal,
    /// The eviction fence applies to decisions.
    DecisionStamp,
    /// Recovery refuses an undecided attempt for good.
    RecoveryRefusal,
    /// Recovery's refusal outlasts the eviction of the session.
    RecoveryStamp,
    /// Recovery records no refusal for an attempt whose outcome may have been evicted.
    RecoveryFloor,
    /// A shard with intents or commit records hands off no range.
    Drained,
}

#[cfg(not(any(test, feature = "testing")))]
pub(crate) const fn is_enabled(_guard: Guard) -> bool {
    true
}

#[cfg(any(test, feature = "testing"))]
pub(crate) use removal::is_enabled;
#[cfg(any(test, feature = "testing"))]
pub use removal::without;

#[cfg(any(test, feature = "testing"))]
mod removal {
    use std::cell::Cell;

    use super::Guard;

    thread_local! {
        static DISABLED: Cell<Option<Guard>> = const { Cell::new(None) };
    }

    pub(crate) fn is_enabled(guard: Guard) -> bool {
        DISABLED.get() != Some(guard)
    }

    /// Calls `run` with `guard`, if any, disabled on the current thread.
    pub fn without<T>(guard: Option<Guard>, run: impl FnOnce() -> T) -> T {
        DISABLED.set(guard);
        let outcome = run();
        DISABLED.set(None);
        outcome
    }
}
