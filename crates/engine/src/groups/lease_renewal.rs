//! Requests, renews and releases the read leases that the host wants.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::groups::group::Group;
use crate::host::expiry_tick;
use crate::limits::{LEASE_MARGIN_DIVISOR, READ_LEASE_LENGTH};
use crate::network::lease_messages::{LeaseReply, LeaseRequest, encode_requests, get_reply};
use crate::network::{Answer, Links, Member, PeerError, method};
use crate::raft::Replica;
use crate::shards::{HeldGrant, LeaderId, LeaseObstacle, LeaseTicket};
use crate::world::{ReadLeaseGuard, spawn};

/// Interval between renewals. A lease survives one lost renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(80);

/// Minimum interval between rounds, so that many new demands or releases share one.
const ROUND_INTERVAL_MIN: Duration = Duration::from_millis(5);

/// How long a demand lasts unless the host repeats it.
const DEMAND_LENGTH: Duration = Duration::from_secs(2);

/// Delay before asking again after a refusal whose reason is unlikely to pass soon.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);

/// A refusal, and when to ask that term's leader again.
#[derive(Clone, Copy)]
struct Retry {
    obstacle: LeaseObstacle,
    term: u64,
    at: Instant,
}

/// The host's wish for one shard's lease.
struct Demand {
    group: Weak<Group>,
    reads_per_second: u32,
    until: Instant,
    retry: Option<Retry>,
    /// The leader that may have granted a lease since the last release.
    asked: Option<Member>,
    /// That leader has granted one, so its writes wait for this node.
    is_granted: bool,
}

#[derive(Default)]
struct State {
    demands: BTreeMap<u32, Demand>,
    /// The number of the last round.
    round: u64,
    is_running: bool,
    is_closed: bool,
}

/// A request that awaits its reply.
struct OpenRequest {
    group: Weak<Group>,
    leader: LeaderId,
    ticket: LeaseTicket,
    /// On the steady clock, before the request left.
    sent: Duration,
}

/// One round's message to one leader.
#[derive(Default)]
struct Message {
    requests: Vec<LeaseRequest>,
    open: Vec<OpenRequest>,
}

/// Renews all of a node's read leases together, with one message per leader and round. Its task
/// runs only while there is demand.
///
/// Messages are numbered by their round. A lease is cleared before a release for it is numbered,
/// and later requests get higher numbers, so a leader can tell whether a release is outdated.
pub(crate) struct LeaseRenewer {
    links: Arc<Links>,
    incarnation: u32,
    state: Mutex<State>,
    /// Starts the next round early.
    hurry: Notify,
}

impl LeaseRenewer {
    pub(crate) fn new(links: Arc<Links>, incarnation: u32) -> Arc<Self> {
        Arc::new(Self {
            links,
            incarnation,
            state: Mutex::default(),
            hurry: Notify::new(),
        })
    }

    /// Records the host's read rate. On `true`, the caller must spawn [`run`](Self::run).
    pub(crate) fn demand(&self, group: &Arc<Group>, reads_per_second: u32) -> bool {
        if reads_per_second == 0 {
            self.withdraw(group.id);
            group.replica.release_read_lease(LeaseObstacle::Pending);
            return false;
        }
        let mut state = self.state.lock();
        let until = Instant::now() + DEMAND_LENGTH;
        let demand = state.demands.entry(group.id).or_insert_with(|| {
            self.hurry.notify_one();
            Demand {
                group: Weak::new(),
                reads_per_second,
                until,
                retry: None,
                asked: None,
                is_granted: false,
            }
        });
        demand.group = Arc::downgrade(group);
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

    fn send_round(&self) -> Vec<(Answer<Bytes>, Vec<OpenRequest>)> {
        let state = &mut *self.state.lock();
        let now = Instant::now();
        let mut messages: BTreeMap<Member, Message> = BTreeMap::new();
        state.demands.retain(|id, demand| {
            let is_wanted = now < demand.until && !state.is_closed;
            let group = demand.group.upgrade();
            let replica = group.as_ref().map(|group| &*group.replica);
            let leader = replica.and_then(|it| demand.leader_to_ask(it, now));
            let leader = leader.filter(|_| is_wanted);
            if let Some(asked) = demand.asked.take_if(|it| Some(&*it) != leader.as_ref()) {
                if let Some(replica) = replica {
                    let obstacle = demand.retry.map(|it| it.obstacle);
                    replica.release_read_lease(obstacle.unwrap_or(LeaseObstacle::Pending));
                }
                demand.is_granted = false;
                let requests = &mut messages.entry(asked).or_default().requests;
                requests.push(release_of(*id));
            }
            if let Some(leader) = leader
                && let Some((request, open)) =
                    replica.and_then(|it| demand.begin_request(it, leader.node))
            {
                let message = messages.entry(leader.clone()).or_default();
                message.requests.push(request);
                message.open.push(open);
                (demand.asked, demand.retry) = (Some(leader), None);
            }
            is_wanted
        });
        state.round += 1;
        let send = |(leader, message): (Member, Message)| {
            let body = encode_requests((self.incarnation, state.round), &message.requests);
            let answer = self.links.call(&leader, method::READ_LEASES, body);
            (answer, message.open)
        };
        messages.into_iter().map(send).collect()
    }

    async fn receive(self: Arc<Self>, answer: Answer<Bytes>, open: Vec<OpenRequest>) {
        // Later grants have expired. The next round asks again.
        let mut response = match timeout(READ_LEASE_LENGTH, answer).await {
            Ok(Ok(response)) => Some(response),
            Ok(Err(PeerError::Refused(_))) => None,
            Ok(Err(_)) | Err(_) => return,
        };
        for request in open {
            let reply = response.as_mut().and_then(get_reply);
            self.handle_reply(&request, reply.unwrap_or(Err(LeaseObstacle::Unsupported)));
        }
    }

    fn handle_reply(&self, request: &OpenRequest, reply: LeaseReply) {
        let Some(group) = request.group.upgrade() else {
            return;
        };
        let mut state = self.state.lock();
        let (Some(lease), Some(demand)) =
            (group.replica.read_lease(), state.demands.get_mut(&group.id))
        else {
            return;
        };
        match reply {
            Ok(grant) => {
                let start = match lease.injected_bugs.has(ReadLeaseGuard::CountFromSending) {
                    true => request.sent,
                    false => group.replica.lease.now(),
                };
                let length = grant.length.min(READ_LEASE_LENGTH);
                let held = HeldGrant {
                    leader: request.leader,
                    barrier: grant.barrier,
                    until: expiry_tick(start + length - length / LEASE_MARGIN_DIVISOR),
                    horizon_ms: grant.horizon_ms,
                };
                lease.granted(request.ticket, held);
                demand.is_granted = true;
            }
            Err(obstacle) => {
                lease.release(obstacle);
                let delay = match obstacle {
                    LeaseObstacle::Pending if !demand.is_granted => return,
                    LeaseObstacle::Pending => RENEWAL_INTERVAL,
                    _ => REFUSAL_DELAY,
                };
                demand.retry = Some(Retry {
                    obstacle,
                    term: request.leader.0,
                    at: Instant::now() + delay,
                });
                if demand.is_granted {
                    self.hurry.notify_one();
                }
            }
        }
    }
}

impl Demand {
    /// The shard's leader, if this replica could use a lease from it now.
    fn leader_to_ask(&self, replica: &Replica, now: Instant) -> Option<Member> {
        let (leader, term) = (replica.leadership.leader(), replica.leadership.term());
        let is_refused = self.retry.is_some_and(|it| it.term == term && now < it.at);
        let is_rebuilding = replica.shard.as_ref()?.awaits_rebuild();
        if is_refused || is_rebuilding || !replica.is_up_to_date() {
            return None;
        }
        replica.read_lease().filter(|lease| lease.is_usable())?;
        let mut others = replica.other_members().into_iter();
        others.find(|member| member.node == leader)
    }

    fn begin_request(&self, replica: &Replica, leader: u64) -> Option<(LeaseRequest, OpenRequest)> {
        let ticket = replica.read_lease()?.begin_request()?;
        let term = replica.leadership.term();
        let request = LeaseRequest {
            group: replica.id,
            term,
            version: ticket.version,
            reads_per_second: self.reads_per_second,
        };
        let open = OpenRequest {
            group: self.group.clone(),
            leader: (term, leader),
            ticket,
            sent: replica.lease.now(),
        };
        Some((request, open))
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
