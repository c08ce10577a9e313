//! How well a node's disk serves; `lifecycle/disk_watch.rs` finds that out.

/// From the best to the worst. Other nodes are told the number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskState {
    #[default]
    Quick = 0,
    /// It has held shards up in the last moments.
    Busy = 1,
    /// It has done so for seconds while they were led here. That may be the load's doing, which another disk would bear no better.
    Slow = 2,
    /// It stands still, or nearly: any other is better.
    Behind = 3,
}

impl DiskState {
    /// What another node has told. Earlier releases tell nothing.
    pub(crate) fn told(number: Option<u8>) -> Self {
        match number {
            None | Some(0) => Self::Quick,
            Some(1) => Self::Busy,
            Some(2) => Self::Slow,
            Some(_) => Self::Behind,
        }
    }
}
