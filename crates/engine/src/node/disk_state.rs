//! Disk health levels, as determined by `health/disk.rs`.

/// Ordered from best to worst. The discriminants are wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskState {
    #[default]
    Healthy = 0,
    /// It has just delayed shards.
    Busy = 1,
    /// It has delayed locally led shards for seconds. Another disk may do no better under this
    /// load.
    Slow = 2,
    /// It makes little or no progress; any other disk is better.
    Stalled = 3,
}

impl DiskState {
    /// Decodes a peer's state.
    pub(crate) fn from_wire(number: Option<u8>) -> Self {
        match number {
            None | Some(0) => Self::Healthy,
            Some(1) => Self::Busy,
            Some(2) => Self::Slow,
            Some(_) => Self::Stalled,
        }
    }
}
