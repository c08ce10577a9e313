//! Deliberate bugs that prove the simulation can detect them. Only a simulated world can enable
//! one.

/// The safety mechanisms to disable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct InjectedBugs {
    /// A reopened replica votes immediately, ignoring leases it acknowledged earlier.
    pub forgets_vote_lease: bool,
    /// A leader keeps its lease during a leadership transfer.
    pub keeps_lease_at_transfer: bool,
    /// A leader is removed without a transfer, and steps down shortly afterwards.
    pub removes_leader: bool,
    /// Replicas campaign without a pre-vote.
    pub skips_pre_vote: bool,
    /// Any message from a node counts as liveness of the quiescent groups that it led.
    pub any_message_is_liveness: bool,
    /// A commit batch is acknowledged before it is durable.
    pub acknowledges_early: bool,
    /// A replica that lost acknowledged entries votes normally.
    pub votes_while_in_doubt: bool,
    /// Read leases also go to followers that lag or have delayed writes. This must be safe.
    pub grants_to_laggards: bool,
    /// Read leases work without this guard.
    pub missing_guard: Option<ReadLeaseGuard>,
    /// Some rounds of puts never reach the log, as when a leader's lease lapses. This must be safe.
    pub loses_rounds: bool,
    /// Puts work without this guard.
    pub missing_put_guard: Option<PutGuard>,
    /// Shared groups work without this guard.
    pub missing_sharing_guard: Option<SharingGuard>,
}

/// The safety mechanisms of shared groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharingGuard {
    /// The log is compacted only when every changed shard has been saved.
    AllSaved,
    /// A late entry does not bring back a removed shard.
    Tombstones,
}

/// The safety mechanisms of puts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PutGuard {
    /// An entry is taken only after its sender's previous one.
    Predecessor,
    /// A put goes to the host if an unacknowledged command on its key went there.
    BehindHost,
    /// A command waits for its sender's unfinished puts on its key.
    BehindRound,
    /// The commands that follow a failed round are refused.
    FailedRound,
    /// The leader's host learns of a round's index before any caller is answered.
    Announcement,
}

/// The safety mechanisms of read leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadLeaseGuard {
    /// An entry commits only once every holder has it.
    Gate,
    /// A holder marks an entry's keys before it acknowledges the entry.
    KeyMarks,
    /// Entries that can change any key raise the floor.
    StepFloor,
    /// Entries that arrived before marking began raise the floor.
    InitialFloor,
    /// A grant takes effect only once the holder has the entries that passed the gate before it.
    Barrier,
    /// The leader's host learns of a commit index before any holder does.
    Announcement,
    /// A holder counts its lease from when it sent the request.
    CountFromSending,
    /// A read lease ends no later than the leader's own lease.
    Nesting,
    /// A former leader neither votes nor campaigns while its grants run.
    ElectionWait,
    /// That also holds after its replica is reopened.
    ReopenWait,
    /// Leases are revoked before a leadership transfer.
    TransferRevocation,
    /// Leases are revoked before a membership change.
    MembershipRevocation,
    /// A release cancels the holder's open requests.
    Cancellation,
    /// The leader ignores a release that is older than its last grant.
    NumberedRelease,
    /// A holder gives up its lease when it installs a snapshot.
    SnapshotRelease,
    /// A holder that delays writes gets no renewal.
    LateRefusal,
    /// Shard time does not pass the horizon of a running lease.
    Horizon,
    /// A sole voter commits an entry only once every client with a lease has marked it.
    FlushGate,
    /// A client discards its stamps when the leader has started a new record of it.
    Tenure,
    /// A client's stamp is the applied index of the read, not the last appended one.
    ReadStamp,
    /// A sole voter waits out the leases of its previous process before it leads.
    RestartWait,
}

impl InjectedBugs {
    /// Whether a guard is in effect.
    pub(crate) fn has(self, guard: ReadLeaseGuard) -> bool {
        self.missing_guard != Some(guard)
    }

    /// Whether a guard of shared groups is in effect.
    pub(crate) fn has_for_sharing(self, guard: SharingGuard) -> bool {
        self.missing_sharing_guard != Some(guard)
    }

    /// Whether a guard of puts is in effect.
    pub(crate) fn has_for_puts(self, guard: PutGuard) -> bool {
        self.missing_put_guard != Some(guard)
    }
}
