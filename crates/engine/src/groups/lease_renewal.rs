//! Requests, renews and releases the read leases that the host wants.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::groups::group::Endpoint;
use crate::host::expiry_tick;
use crate::limits::{LEASE_MARGIN_DIVISOR, READ_LEASE_LENGTH};
use crate::network::lease_messages::{Grant, LeaseRequest, encode_requests, get_reply};
use crate::network::{Answer, Links, Member, PeerError, method};
use crate::shards::{HeldGrant, LeaderId, LeaseObstacle, LeaseTicket};
use crate::world::{InjectedBugs, ReadLeaseGuard, SteadyClock, World, spawn};

/// Interval between renewals. A lease survives one lost renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(80);

/// Minimum interval between rounds, so that many new demands or releases share one.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// How long a demand lasts unless the host repeats it.
const DEMAND_LENGTH: Duration = Duration::from_secs(2);

/// Delay before asking again after a refusal whose reason is unlikely to pass soon.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);

/// The holder of one shard's lease: a follower or a client.
pub(crate) trait LeaseHolder: Clone + Send + Sync + 'static {
    /// The call that carries its requests.
    const METHOD: u32;

    /// The shard's leader and its term, if a lease could be used now.
    fn leader(&self) -> Option<(Member, u64)>;

    /// Must precede a request. Returns `None` if no lease could be used.
    fn begin_request(&self) -> Option<LeaseTicket>;

    /// Must ignore a grant whose ticket predates a release.
    fn granted(&self, renewer: &Arc<LeaseRenewer<Self>>, ticket: LeaseTicket, grant: HeldGrant);

    /// Must end the lease before it returns.
    fn release(&self, obstacle: LeaseObstacle);

    /// The renewer is about to forget this holder.
    fn demand_ended(&self) {}
}

/// A refusal, and when to ask that leader again.
#[derive(Clone, Copy)]
struct Retry {
    obstacle: LeaseObstacle,
    leader: LeaderId,
    at: Instant,
}

/// The host's wish for one shard's lease.
struct Demand<Holder> {
    holder: Holder,
    reads_per_second: u32,
    until: Instant,
    retry: Option<Retry>,
    /// The leader that may have granted a lease since the last release.
    asked: Option<Member>,
    /// That leader has granted one, so its writes wait for this node.
    is_granted: bool,
}

struct State<Holder> {
    demands: BTreeMap<u32, Demand<Holder>>,
    /// The number of the last round.
    round: u64,
    is_running: bool,
    is_closed: bool,
}

/// A request that awaits its reply.
struct OpenRequest<Holder> {
    group: u32,
    holder: Holder,
    leader: LeaderId,
    ticket: LeaseTicket,
    /// On the steady clock, before the request left.
    sent: Duration,
}

/// One round's message to one leader.
type Message<Holder> = (Vec<LeaseRequest>, Vec<OpenRequest<Holder>>);

/// Renews a node's read leases of one kind together, with one message per leader and round. Its
/// task runs only while there is demand.
///
/// Messages are numbered by their round. A lease is cleared before a release for it is numbered,
/// and later requests get higher numbers, so a leader can tell whether a release is outdated.
pub(crate) struct LeaseRenewer<Holder> {
    pub(super) links: Arc<Links>,
    incarnation: u32,
    clock: SteadyClock,
    injected_bugs: InjectedBugs,
    state: Mutex<State<Holder>>,
    /// Starts the next round early.
    hurry: Notify,
}

impl<Holder: LeaseHolder> LeaseRenewer<Holder> {
    pub(crate) fn new(links: &Arc<Links>, incarnation: u32, world: &World) -> Arc<Self> {
        Arc::new(Self {
            links: links.clone(),
            incarnation,
            clock: world.steady_clock(),
            injected_bugs: world.injected_bugs(),
            state: Mutex::new(State {
                demands: BTreeMap::new(),
                round: 0,
                is_running: false,
                is_closed: false,
            }),
            hurry: Notify::new(),
        })
    }

    /// The current lease tick.
    pub(crate) fn tick(&self) -> i32 {
        expiry_tick(self.clock.now())
    }

    /// The holder of a shard whose lease is in demand.
    pub(crate) fn holder(&self, group: u32) -> Option<Holder> {
        let state = self.state.lock();
        state.demands.get(&group).map(|it| it.holder.clone())
    }

    /// The number of holders that match.
    pub(crate) fn count(&self, matches: impl Fn(&Holder) -> bool) -> usize {
        let demands = &self.state.lock().demands;
        demands.values().filter(|it| matches(&it.holder)).count()
    }

    /// Records the host's read rate. On `true`, the caller must spawn [`run`](Self::run).
    pub(crate) fn demand(&self, group: u32, holder: Holder, reads_per_second: u32) -> bool {
        let mut state = self.state.lock();
        let until = Instant::now() + DEMAND_LENGTH;
        let demand = state.demands.entry(group).or_insert_with(|| {
            self.hurry.notify_one();
            Demand {
                holder: holder.clone(),
                reads_per_second,
                until,
                retry: None,
                asked: None,
                is_granted: false,
            }
        });
        demand.holder = holder;
        (demand.reads_per_second, demand.until) = (reads_per_second, until);
        !std::mem::replace(&mut state.is_running, true)
    }

    /// Ends a shard's demand, and releases its lease in an early round.
    pub(crate) fn withdraw(&self, group: u32) {
        if let Some(demand) = self.state.lock().demands.get_mut(&group) {
            demand.until = Instant::now();
            self.hurry.notify_one();
        }
    }

    /// Releases all leases, so that the leaders need not wait for them to expire.
    pub(crate) async fn close(&self) {
        self.state.lock().is_closed = true;
        let answers = self.send_round().into_iter().map(|(answer, _)| answer);
        drop(timeout(READ_LEASE_LENGTH, join_all(answers)).await);
    }

    /// Runs rounds until no demand is left.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            for (answer, open) in self.send_round() {
                spawn(self.clone().receive(answer, open));
            }
            {
                let mut state = self.state.lock();
                state.is_running = !state.demands.is_empty();
                if !state.is_running {
                    return;
                }
            }
            let hurried = timeout(RENEWAL_INTERVAL, self.hurry.notified()).await;
            if hurried.is_ok() {
                sleep(ROUND_INTERVAL_MIN).await;
            }
        }
    }

    fn send_round(&self) -> Vec<(Answer<Bytes>, Vec<OpenRequest<Holder>>)> {
        let state = &mut *self.state.lock();
        let now = Instant::now();
        let mut messages: BTreeMap<Member, Message<Holder>> = BTreeMap::new();
        state.demands.retain(|&group, demand| {
            let is_wanted = now < demand.until && !state.is_closed;
            let leader = demand.leader_to_ask(now).filter(|_| is_wanted);
            let is_other = |asked: &mut Member| leader.as_ref().is_none_or(|it| it.0 != *asked);
            if let Some(asked) = demand.asked.take_if(is_other) {
                let obstacle = demand
                    .retry
                    .map_or(LeaseObstacle::Pending, |it| it.obstacle);
                demand.holder.release(obstacle);
                demand.is_granted = false;
                messages.entry(asked).or_default().0.push(release_of(group));
            }
            if let Some((leader, term)) = leader
                && let Some(ticket) = demand.holder.begin_request()
            {
                let (requests, open) = messages.entry(leader.clone()).or_default();
                requests.push(LeaseRequest {
                    group,
                    term,
                    version: ticket.version,
                    reads_per_second: demand.reads_per_second,
                });
                open.push(OpenRequest {
                    group,
                    holder: demand.holder.clone(),
                    leader: (term, leader.node),
                    ticket,
                    sent: self.clock.now(),
                });
                (demand.asked, demand.retry) = (Some(leader), None);
            }
            if !is_wanted {
                demand.holder.demand_ended();
            }
            is_wanted
        });
        state.round += 1;
        let send = |(leader, (requests, open)): (Member, Message<Holder>)| {
            let body = encode_requests((self.incarnation, state.round), &requests);
            (self.links.call(&leader, Holder::METHOD, body), open)
        };
        messages.into_iter().map(send).collect()
    }

    async fn receive(self: Arc<Self>, answer: Answer<Bytes>, open: Vec<OpenRequest<Holder>>) {
        // Later grants have expired. The next round asks again.
        let mut response = match timeout(READ_LEASE_LENGTH, answer).await {
            Ok(Ok(response)) => Some(response),
            Ok(Err(PeerError::Refused(_))) => None,
            Ok(Err(_)) | Err(_) => return,
        };
        for request in open {
            let reply = response.as_mut().and_then(get_reply);
            match reply.unwrap_or(Err(LeaseObstacle::Unsupported)) {
                Ok(grant) => self.granted(&request, grant),
                Err(obstacle) => {
                    self.refused(request.group, &request.holder, request.leader, obstacle);
                }
            }
        }
    }

    fn granted(self: &Arc<Self>, request: &OpenRequest<Holder>, grant: Grant) {
        let mut state = self.state.lock();
        let Some(demand) = state.demands.get_mut(&request.group) else {
            return;
        };
        let start = match self.injected_bugs.has(ReadLeaseGuard::CountFromSending) {
            true => request.sent,
            false => self.clock.now(),
        };
        let length = grant.length.min(READ_LEASE_LENGTH);
        let held = HeldGrant {
            leader: request.leader,
            barrier: grant.barrier,
            tenure: grant.tenure,
            until: expiry_tick(start + length - length / LEASE_MARGIN_DIVISOR),
            horizon_ms: grant.horizon_ms,
        };
        request.holder.granted(self, request.ticket, held);
        demand.is_granted = true;
    }

    /// Releases a lease that `leader` has refused or revoked, and pauses the requests for it.
    pub(super) fn refused(
        &self,
        group: u32,
        holder: &Holder,
        leader: LeaderId,
        obstacle: LeaseObstacle,
    ) {
        let mut state = self.state.lock();
        let Some(demand) = state.demands.get_mut(&group) else {
            return;
        };
        holder.release(obstacle);
        let delay = match obstacle {
            LeaseObstacle::Pending if !demand.is_granted => return,
            LeaseObstacle::Pending => RENEWAL_INTERVAL,
            _ => REFUSAL_DELAY,
        };
        let at = Instant::now() + delay;
        demand.retry = Some(Retry {
            obstacle,
            leader,
            at,
        });
        if demand.is_granted {
            self.hurry.notify_one();
        }
    }
}

impl<Holder: LeaseHolder> Demand<Holder> {
    fn leader_to_ask(&self, now: Instant) -> Option<(Member, u64)> {
        let (leader, term) = self.holder.leader()?;
        let is_refused = |it: Retry| it.leader == (term, leader.node) && now < it.at;
        (!self.retry.is_some_and(is_refused)).then_some((leader, term))
    }
}

/// A follower. Its lease ends with its replica.
impl LeaseHolder for Weak<Endpoint> {
    const METHOD: u32 = method::READ_LEASES;

    fn leader(&self) -> Option<(Member, u64)> {
        let endpoint = self.upgrade()?;
        let (replica, shard) = (&endpoint.group.replica, endpoint.shard.as_ref()?);
        let (leader, term) = (replica.leadership.leader(), replica.leadership.term());
        if !replica.is_intact(shard)
            || !replica.is_up_to_date()
            || !shard.native.read_lease.is_usable()
        {
            return None;
        }
        let mut others = replica.other_members().into_iter();
        Some((others.find(|member| member.node == leader)?, term))
    }

    fn begin_request(&self) -> Option<LeaseTicket> {
        let endpoint = self.upgrade()?;
        let leases = &endpoint.group.replica.shards.as_ref()?.leases;
        leases.begin_request(endpoint.shard.as_ref()?)
    }

    fn granted(&self, _: &Arc<LeaseRenewer<Self>>, ticket: LeaseTicket, grant: HeldGrant) {
        if let Some(endpoint) = self.upgrade()
            && let (Some(shards), Some(shard)) = (&endpoint.group.replica.shards, &endpoint.shard)
        {
            shards.leases.granted(shard, ticket, grant);
        }
    }

    fn release(&self, obstacle: LeaseObstacle) {
        if let Some(shard) = self.upgrade().and_then(|it| it.shard.clone()) {
            shard.native.read_lease.release(obstacle);
        }
    }
}

fn release_of(group: u32) -> LeaseRequest {
    LeaseRequest {
        group,
        term: 0,
        version: 0,
        reads_per_second: 0,
    }
}
