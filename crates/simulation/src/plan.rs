//! The configuration of a run. Cluster size, timing and fault mix all vary with the seed, so
//! different runs stress different parts of the engine.

use raft_kv_engine::{InjectedBugs, PutGuard, ReadLeaseGuard as Lease, SharingGuard};
use raft_kv_state::Guard;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clock::{MILLISECOND, SECOND, Time};
use crate::network::NetworkProfile;
use crate::trace::hash_of;

/// A deliberate bug: one safeguard is disabled to prove that the simulation detects its absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trap {
    /// The vote lease is forgotten at a restart.
    ForgetsVoteLease,
    /// The lease is kept through a transfer of leadership.
    KeepsLeaseAtTransfer,
    /// The lease is kept through the removal of the leader.
    RemovesLeader,
    /// Elections skip the pre-vote.
    SkipsPreVote,
    /// A group stays quiescent although its leader has restarted and no longer leads.
    SleepsUnderAnyNode,
    /// Writes are acknowledged before fsync.
    AcknowledgesEarly,
    /// A restarted host delays opening its groups.
    OpensLate,
    /// A mutation is accepted although its command has already taken effect.
    ForgetsResults,
    /// A mutation is accepted although its key has changed since the commands ran.
    IgnoresVersions,
    /// An expiry is accepted before the key's expiry time.
    ExpiresEarly,
    /// A volatile replica votes normally after losing entries that it acknowledged.
    TrustsForgetful,
    /// Read leases work without one of their guards.
    Lacks(Lease),
    /// The same, where only clients hold leases.
    ClientLacks(Lease),
    /// Puts work without one of their guards.
    PutsLack(PutGuard),
    /// Shared groups work without one of their guards.
    SharingLacks(SharingGuard),
}

impl Trap {
    /// Every trap, with its command-line name.
    pub const ALL: [(&'static str, Trap); 52] = [
        ("forgets-vote-lease", Trap::ForgetsVoteLease),
        ("keeps-lease-at-transfer", Trap::KeepsLeaseAtTransfer),
        ("removes-leader", Trap::RemovesLeader),
        ("skips-pre-vote", Trap::SkipsPreVote),
        ("sleeps-under-any-node", Trap::SleepsUnderAnyNode),
        ("acknowledges-early", Trap::AcknowledgesEarly),
        ("opens-late", Trap::OpensLate),
        ("forgets-results", Trap::ForgetsResults),
        ("ignores-versions", Trap::IgnoresVersions),
        ("expires-early", Trap::ExpiresEarly),
        ("trusts-forgetful", Trap::TrustsForgetful),
        ("no-gate", Trap::Lacks(Lease::Gate)),
        ("no-key-marks", Trap::Lacks(Lease::KeyMarks)),
        ("no-step-floor", Trap::Lacks(Lease::StepFloor)),
        ("no-initial-floor", Trap::Lacks(Lease::InitialFloor)),
        ("no-barrier", Trap::Lacks(Lease::Barrier)),
        ("no-announcement", Trap::Lacks(Lease::Announcement)),
        (
            "no-count-from-sending",
            Trap::Lacks(Lease::CountFromSending),
        ),
        ("no-nesting", Trap::Lacks(Lease::Nesting)),
        ("no-election-wait", Trap::Lacks(Lease::ElectionWait)),
        ("no-reopen-wait", Trap::Lacks(Lease::ReopenWait)),
        (
            "no-transfer-revocation",
            Trap::Lacks(Lease::TransferRevocation),
        ),
        (
            "no-membership-revocation",
            Trap::Lacks(Lease::MembershipRevocation),
        ),
        ("no-cancellation", Trap::Lacks(Lease::Cancellation)),
        ("no-numbered-release", Trap::Lacks(Lease::NumberedRelease)),
        ("no-snapshot-release", Trap::Lacks(Lease::SnapshotRelease)),
        ("no-late-refusal", Trap::Lacks(Lease::LateRefusal)),
        ("no-horizon", Trap::Lacks(Lease::Horizon)),
        ("client-no-gate", Trap::ClientLacks(Lease::Gate)),
        ("client-no-flush-gate", Trap::ClientLacks(Lease::FlushGate)),
        ("client-no-key-marks", Trap::ClientLacks(Lease::KeyMarks)),
        ("client-no-step-floor", Trap::ClientLacks(Lease::StepFloor)),
        (
            "client-no-initial-floor",
            Trap::ClientLacks(Lease::InitialFloor),
        ),
        ("client-no-tenure", Trap::ClientLacks(Lease::Tenure)),
        ("client-no-read-stamp", Trap::ClientLacks(Lease::ReadStamp)),
        (
            "client-no-restart-wait",
            Trap::ClientLacks(Lease::RestartWait),
        ),
        (
            "client-no-reopen-wait",
            Trap::ClientLacks(Lease::ReopenWait),
        ),
        (
            "client-no-count-from-sending",
            Trap::ClientLacks(Lease::CountFromSending),
        ),
        ("client-no-nesting", Trap::ClientLacks(Lease::Nesting)),
        (
            "client-no-election-wait",
            Trap::ClientLacks(Lease::ElectionWait),
        ),
        (
            "client-no-transfer-revocation",
            Trap::ClientLacks(Lease::TransferRevocation),
        ),
        (
            "client-no-cancellation",
            Trap::ClientLacks(Lease::Cancellation),
        ),
        (
            "client-no-numbered-release",
            Trap::ClientLacks(Lease::NumberedRelease),
        ),
        (
            "client-no-late-refusal",
            Trap::ClientLacks(Lease::LateRefusal),
        ),
        ("client-no-horizon", Trap::ClientLacks(Lease::Horizon)),
        ("puts-no-predecessor", Trap::PutsLack(PutGuard::Predecessor)),
        ("puts-pass-host", Trap::PutsLack(PutGuard::BehindHost)),
        ("puts-pass-round", Trap::PutsLack(PutGuard::BehindRound)),
        ("puts-ignore-failure", Trap::PutsLack(PutGuard::FailedRound)),
        (
            "puts-no-announcement",
            Trap::PutsLack(PutGuard::Announcement),
        ),
        (
            "compacts-unsaved",
            Trap::SharingLacks(SharingGuard::AllSaved),
        ),
        (
            "no-tombstones",
            Trap::SharingLacks(SharingGuard::Tombstones),
        ),
    ];

    /// The engine flags that enable this trap.
    fn traps(self) -> InjectedBugs {
        let mut traps = InjectedBugs::default();
        match self {
            Trap::ForgetsVoteLease => traps.forgets_vote_lease = true,
            Trap::KeepsLeaseAtTransfer => traps.keeps_lease_at_transfer = true,
            Trap::RemovesLeader => traps.removes_leader = true,
            Trap::SkipsPreVote => traps.skips_pre_vote = true,
            Trap::SleepsUnderAnyNode => traps.any_message_is_liveness = true,
            Trap::AcknowledgesEarly => traps.acknowledges_early = true,
            Trap::TrustsForgetful => traps.votes_while_in_doubt = true,
            Trap::Lacks(guard) | Trap::ClientLacks(guard) => traps.missing_guard = Some(guard),
            Trap::PutsLack(guard) => traps.missing_put_guard = Some(guard),
            Trap::SharingLacks(guard) => traps.missing_sharing_guard = Some(guard),
            // These are implemented in the host or in the state crate.
            Trap::OpensLate | Trap::ForgetsResults | Trap::IgnoresVersions | Trap::ExpiresEarly => {
            }
        }
        traps
    }

    /// The check in the state crate that this trap disables, if any.
    pub(crate) fn guard(self) -> Option<Guard> {
        match self {
            Trap::ForgetsResults => Some(Guard::Known),
            Trap::IgnoresVersions => Some(Guard::Version),
            Trap::ExpiresEarly => Some(Guard::Expiry),
            _ => None,
        }
    }

    /// Restricts the fault mix to the faults that expose this trap.
    fn select_faults(self, conditions: &mut Conditions) {
        conditions.commands_per_second = 150.0;
        conditions.weights = Weights::default();
        let weights = &mut conditions.weights;
        match self {
            Trap::ForgetsVoteLease => weights.challenge_lease = 1,
            Trap::KeepsLeaseAtTransfer => (weights.transfer, weights.heal_network) = (2, 1),
            Trap::RemovesLeader => (weights.remove_leader, weights.heal_network) = (2, 1),
            Trap::SkipsPreVote => weights.isolate = 1,
            Trap::SleepsUnderAnyNode => weights.quiesce = 1,
            Trap::OpensLate => weights.fail_minority = 1,
            Trap::ForgetsResults => (weights.kill, weights.transfer) = (1, 1),
            Trap::ExpiresEarly => weights.pause = 1,
            Trap::IgnoresVersions => (weights.pause, conditions.abandons_proposals) = (1, true),
            Trap::AcknowledgesEarly => {
                weights.power_cut = 1;
                conditions.write_latency_max = 200 * MILLISECOND;
            }
            Trap::TrustsForgetful => {
                weights.restart_volatile = 1;
                conditions.volatile = true;
            }
            Trap::PutsLack(_) => {
                (weights.isolate, weights.pause, weights.cut_link) = (2, 1, 1);
                (weights.transfer, weights.heal_network) = (2, 3);
                (conditions.has_puts, conditions.groups) = (true, 2);
            }
            Trap::SharingLacks(_) => {
                (weights.kill, weights.churn_shards) = (1, 1);
                conditions.memory_bytes = 1;
            }
            Trap::Lacks(guard) => conditions.aim_at(guard),
            Trap::ClientLacks(guard) => {
                conditions.aim_at(guard);
                (conditions.has_follower_leases, conditions.has_client_leases) = (false, true);
            }
        }
    }
}

/// The caller's settings for a run. Everything else derives from the seed.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// The number of nodes, from 3 to 5. `None` derives it from the seed.
    pub nodes: Option<usize>,
    /// The number of faults to inject before the cluster is healed.
    pub steps: u32,
    /// Whether to inject only minority faults, each followed by an availability check.
    pub pairs: bool,
    /// Whether native shards lose their data when their process stops.
    pub volatile: bool,
    /// Whether the native shards share one group, whatever the seed.
    pub shared: bool,
    /// The bug to inject.
    pub trap: Option<Trap>,
    /// Whether this is a control run: it uses the trap's fault mix but keeps the safeguard.
    pub guarded: bool,
    /// Whether to print the trace to standard error.
    pub printed: bool,
}

impl Plan {
    /// The default plan for a seed.
    #[must_use]
    pub fn new(seed: u64) -> Plan {
        Plan {
            seed,
            nodes: None,
            steps: 40,
            pairs: false,
            volatile: false,
            shared: false,
            trap: None,
            guarded: false,
            printed: false,
        }
    }

    /// The trap whose safeguard is actually disabled.
    pub(crate) fn missing(&self) -> Option<Trap> {
        self.trap.filter(|_| !self.guarded)
    }
}

/// The relative probability of each fault.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Weights {
    pub kill: u32,
    pub power_cut: u32,
    pub pause: u32,
    pub partition: u32,
    pub isolate: u32,
    pub cut_link: u32,
    pub heal_network: u32,
    pub transfer: u32,
    pub change_members: u32,
    pub fail_disk: u32,
    pub quiesce: u32,
    pub remove_leader: u32,
    pub challenge_lease: u32,
    pub skew_clock: u32,
    pub lose_disk: u32,
    pub fail_minority: u32,
    pub rebuild: u32,
    pub restart_volatile: u32,
    pub challenge_read_lease: u32,
    pub churn_shards: u32,
}

/// The parameters derived from a plan and its seed.
#[derive(Clone, Debug)]
pub(crate) struct Conditions {
    pub nodes: usize,
    pub groups: u32,
    pub keys: u32,
    pub network_profile: NetworkProfile,
    pub weights: Weights,
    /// The maximum time between two faults.
    pub step_max: Time,
    pub commands_per_second: f64,
    pub write_latency_max: Time,
    pub host_delay_max: Time,
    pub election_timeout_ms: u64,
    pub heartbeat_interval_ms: u64,
    pub quiesce_after_ms: u64,
    pub prompt_commit_ms: u64,
    pub snapshot_log_bytes_min: u64,
    pub memory_bytes: u64,
    /// Whether native shards lose their data when their process stops.
    pub volatile: bool,
    /// Whether native shards share one group.
    pub shared: bool,
    /// Whether native shards grant read leases.
    pub has_read_leases: bool,
    /// Whether followers ask for them.
    pub has_follower_leases: bool,
    /// Whether nodes also ask for them as clients do.
    pub has_client_leases: bool,
    /// Whether slow followers get leases too. Otherwise slow networks and disks would see few.
    pub grants_to_laggards: bool,
    /// Whether a disconnected node raises its term, and so deposes the leader when it returns.
    pub skips_pre_vote: bool,
    /// Whether leaders sometimes forget their proposals in flight, as after an unexpected error.
    /// The next commands then run on outdated values.
    pub abandons_proposals: bool,
    /// Whether clients also write registers, mostly with puts.
    pub has_puts: bool,
}

/// The maximum drift of one clock, in parts per million. Leases allow two clocks to differ by 2%.
pub(crate) const CLOCK_DRIFT_PPM_MAX: u64 = 9_000;

/// The longest allowed outage while a majority of voters is alive and connected. This is the
/// product's guarantee for the default election timeout, with fast disks and networks.
const OUTAGE_MAX: Time = 3 * SECOND;
const DEFAULT_ELECTION_TIMEOUT_MS: u64 = 1000;

/// The number of sequential network, disk and host delays in a failover: voting, several probes to
/// find where the logs match, the new leader's first entry, and the command.
const FAILOVER_ROUND_TRIPS: u64 = 8;

impl Conditions {
    /// The network profile for the availability check. Delays are capped well below the election
    /// timeout, to avoid competing candidates. Streams never break at random: that would be an
    /// extra fault, which can take a second to detect.
    pub(crate) fn availability_profile(&self) -> NetworkProfile {
        let delay_max = self.election_timeout_ms * MILLISECOND / 10;
        NetworkProfile {
            delay_max: self.network_profile.delay_max.min(delay_max),
            break_chance: 0.0,
            ..self.network_profile
        }
    }

    /// `OUTAGE_MAX`, extended for a longer election timeout and for the simulated latencies.
    pub(crate) fn outage_max(&self) -> Time {
        let longer = self
            .election_timeout_ms
            .saturating_sub(DEFAULT_ELECTION_TIMEOUT_MS);
        // A restarted voter waits a full timeout before the others' timeouts can begin.
        let elections = 2 * longer * MILLISECOND;
        let answer = 2 * self.availability_profile().delay_max;
        OUTAGE_MAX
            + elections
            + FAILOVER_ROUND_TRIPS * (answer + self.write_latency_max + self.host_delay_max)
    }

    /// Makes native shards volatile, and disables faults that could wipe several replicas at once.
    fn make_volatile(&mut self) {
        self.volatile = true;
        self.weights = Weights {
            restart_volatile: 12,
            kill: 0,
            power_cut: 0,
            change_members: 0,
            fail_disk: 0,
            quiesce: 0,
            remove_leader: 0,
            challenge_lease: 0,
            challenge_read_lease: 0,
            lose_disk: 0,
            fail_minority: 0,
            ..self.weights
        };
    }

    /// Sets up a fast, reliable cluster in which only the guard's scenario causes faults.
    fn aim_at(&mut self, guard: Lease) {
        self.weights.challenge_read_lease = 1;
        (self.has_read_leases, self.has_follower_leases) = (true, true);
        self.grants_to_laggards = guard != Lease::LateRefusal;
        self.skips_pre_vote = guard == Lease::ElectionWait;
        self.nodes = match guard {
            Lease::Nesting | Lease::TransferRevocation => 5,
            _ => 3,
        };
        (self.groups, self.step_max) = (2, 100 * MILLISECOND);
        self.network_profile = NetworkProfile::default();
        (self.election_timeout_ms, self.heartbeat_interval_ms) = (500, 100);
        let delay_for = |wanted| if guard == wanted { 40 * MILLISECOND } else { 0 };
        self.write_latency_max = delay_for(Lease::InitialFloor);
        self.host_delay_max = 2 * delay_for(Lease::Announcement);
        self.memory_bytes = u64::MAX;
        self.snapshot_log_bytes_min = match guard {
            Lease::SnapshotRelease => 500,
            _ => 1_000_000,
        };
    }

    /// The engine's switches for these conditions and a trap.
    pub(crate) fn injected_bugs(&self, missing: Option<Trap>) -> InjectedBugs {
        let mut bugs = missing.map(Trap::traps).unwrap_or_default();
        bugs.grants_to_laggards = self.grants_to_laggards;
        bugs.loses_rounds = self.has_puts;
        bugs.skips_pre_vote |= self.skips_pre_vote;
        bugs
    }

    /// Derives the parameters from the plan's seed.
    pub(crate) fn of(plan: &Plan) -> Conditions {
        let mut random = StdRng::seed_from_u64(hash_of((plan.seed, "conditions")));
        let nodes = random.random_range(3..=5);
        let has_read_leases = plan.trap.is_none() && plan.seed % 5 < 3;
        let mut weight = |usual: u32| if random.random_bool(0.6) { usual } else { 0 };
        let weights = Weights {
            kill: weight(8),
            power_cut: weight(8),
            pause: weight(6),
            partition: weight(5),
            isolate: weight(6),
            cut_link: weight(4),
            heal_network: 6,
            transfer: weight(10),
            change_members: weight(8),
            fail_disk: weight(2),
            quiesce: weight(3),
            remove_leader: weight(5),
            challenge_lease: weight(3),
            skew_clock: weight(4),
            lose_disk: weight(1),
            fail_minority: 6,
            rebuild: 4,
            restart_volatile: 0,
            challenge_read_lease: if has_read_leases { 12 } else { 0 },
            churn_shards: 0,
        };
        let mut one_of = |choices: [u64; 4]| choices[random.random_range(0..4)];
        let network_profile = NetworkProfile {
            delay_max: one_of([2, 10, 60, 200]) * MILLISECOND,
            break_chance: one_of([0, 0, 2, 10]) as f64 / 1000.0,
            duplicate_chance: one_of([0, 0, 10, 50]) as f64 / 1000.0,
        };
        let election_timeout_ms = one_of([500, 800, 1000, 1500]);
        let mut conditions = Conditions {
            nodes: plan.nodes.unwrap_or(nodes).clamp(3, 5),
            groups: 2 + (one_of([0, 0, 1, 1]) as u32),
            keys: 3,
            network_profile,
            weights,
            step_max: one_of([200, 400, 800, 1500]) * MILLISECOND,
            commands_per_second: one_of([10, 40, 80, 150]) as f64,
            write_latency_max: one_of([1, 5, 30, 200]) * MILLISECOND,
            host_delay_max: one_of([0, 0, 20, 300]) * MILLISECOND,
            election_timeout_ms,
            heartbeat_interval_ms: election_timeout_ms / 5,
            quiesce_after_ms: 2 * SECOND / MILLISECOND,
            // Long enough to defer followers on the faster networks. A trap's faults assume that
            // every follower is sent entries at once.
            prompt_commit_ms: plan.trap.map_or(election_timeout_ms / 40, |_| 0),
            snapshot_log_bytes_min: one_of([500, 3_000, 20_000, 1_000_000]),
            // Even seeds get too little memory for a single key, which forces eviction.
            memory_bytes: [1, u64::MAX][plan.seed as usize % 2],
            volatile: false,
            shared: false,
            has_read_leases,
            has_follower_leases: has_read_leases,
            has_client_leases: has_read_leases && !plan.seed.is_multiple_of(5),
            grants_to_laggards: plan.seed % 5 < 2 && has_read_leases,
            skips_pre_vote: false,
            abandons_proposals: false,
            has_puts: plan.trap.is_none() && [1, 4].contains(&(plan.seed % 7)),
        };
        conditions.apply(plan);
        conditions
    }

    /// Narrows the seed's parameters to what the plan asks for.
    fn apply(&mut self, plan: &Plan) {
        let draws = |what: &str, one_in| {
            plan.trap.is_none() && hash_of((plan.seed, what)).is_multiple_of(one_in)
        };
        if plan.pairs {
            self.weights = Weights::default();
            self.weights.fail_minority = 1;
        } else if plan.volatile || (draws("passes", 8) && !plan.shared) {
            self.make_volatile();
        }
        if let Some(trap) = plan.trap {
            trap.select_faults(self);
        }
        let is_aimed = matches!(plan.trap, Some(Trap::SharingLacks(_)));
        if !self.volatile && (plan.shared || is_aimed || draws("shared", 3)) {
            (self.shared, self.groups) = (true, self.groups + 1);
            if plan.trap.is_none() && !plan.pairs {
                self.weights.churn_shards = 8;
            }
        }
    }
}
