//! Forwards batched commands from a non-leader to the group's leader.
//!
//! Batches keep the originating node's session, so a command forwarded twice is applied once. If
//! the local host applies the group's log, it computes the results itself. Otherwise the leader
//! returns them.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::future::{Either, select, select_all};
use tokio::time::sleep;

use crate::groups::Destination;
use crate::limits::{CALL_WAIT, PROGRESS_INTERVAL};
use crate::network::log_ids::{LOG_ID_BYTES, get_log_id, put_log_id};
use crate::network::{Answer, Links, LogId, Member, PeerError, method};

/// Forwarding attempts before commands are refused.
const FORWARD_ATTEMPTS_MAX: usize = 4;

/// How long to wait for a deposed leader's response before the outcome is unknown. It may never get
/// a quorum again.
const FORMER_LEADER_WAIT: Duration = Duration::from_millis(200);

/// Silence after which a node without a replica asks who else leads. A live node answers a ping
/// sooner, however busy its host is.
const LEADER_SILENCE: Duration = Duration::from_millis(500);

/// Interval between those questions to each member.
const SUCCESSOR_POLL: Duration = Duration::from_millis(40);

const APPLIED: u8 = 1;
const NOT_LEADER: u8 = 2;
const UNKNOWN: u8 = 3;
const EXCLUDED: u8 = 4;
const OUT_OF_ORDER: u8 = 5;
const PUTS: u8 = 6;
const DENIED: u8 = 7;

/// Size of the group id and the results flag, written into the entry's reserved header space. The
/// predecessor batch number from `order.rs` follows them.
pub(crate) const ADDRESS_BYTES: usize = 8;

/// The outcome of a forwarded entry.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// Applied. Carries the leader's results if requested.
    Applied(Bytes),
    /// Applied as puts. Carries their answers.
    Puts(Bytes),
    /// Not proposed. Carries a leader hint, or 0.
    NotLeader(u64),
    /// Possibly proposed.
    Unknown,
    /// Not proposed: the sender was removed as of this log id, so its replica would never see the
    /// entry.
    Excluded(LogId),
    /// Not proposed: the entry's predecessor is missing from the leader's log.
    OutOfOrder,
    /// Not proposed: the sender's role may not write the keyspace.
    Denied,
}

impl Outcome {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        match self {
            Outcome::Applied(results) => {
                bytes.put_u8(APPLIED);
                bytes.put_slice(results);
            }
            Outcome::Puts(answers) => {
                bytes.put_u8(PUTS);
                bytes.put_slice(answers);
            }
            Outcome::NotLeader(leader) => {
                bytes.put_u8(NOT_LEADER);
                bytes.put_u64_le(*leader);
            }
            Outcome::Unknown => bytes.put_u8(UNKNOWN),
            Outcome::OutOfOrder => bytes.put_u8(OUT_OF_ORDER),
            Outcome::Denied => bytes.put_u8(DENIED),
            Outcome::Excluded(membership) => {
                bytes.put_u8(EXCLUDED);
                put_log_id(&mut bytes, *membership);
            }
        }
        bytes.freeze()
    }

    /// Decodes a response. Malformed bytes yield `Unknown`.
    pub(crate) fn decode(mut bytes: Bytes) -> Outcome {
        match bytes.try_get_u8() {
            Ok(APPLIED) => Outcome::Applied(bytes),
            Ok(PUTS) => Outcome::Puts(bytes),
            Ok(NOT_LEADER) => bytes
                .try_get_u64_le()
                .map_or(Outcome::Unknown, Outcome::NotLeader),
            Ok(EXCLUDED) if bytes.remaining() >= LOG_ID_BYTES => {
                Outcome::Excluded(get_log_id(&mut bytes))
            }
            Ok(OUT_OF_ORDER) => Outcome::OutOfOrder,
            Ok(DENIED) => Outcome::Denied,
            _ => Outcome::Unknown,
        }
    }
}

/// An in-flight forwarded entry.
pub(crate) struct Forward {
    to: Destination,
    links: Arc<Links>,
    body: Bytes,
    asked: u64,
    /// The leader that was known when it was sent.
    leader: u64,
    answer: Answer<Bytes>,
}

impl Forward {
    /// Queues an entry for the presumed leader. Returns `None` if there is no other member.
    pub(crate) fn begin(to: &Destination, links: &Arc<Links>, stored: BytesMut) -> Option<Self> {
        let leader = to.leader();
        let member = choose(to, leader, 0)?;
        let body = address(to.queue().group, to.needs_results(), stored);
        Some(Self {
            answer: links.call(&member, method::COMMANDS, body.clone()),
            to: to.clone(),
            links: links.clone(),
            body,
            asked: member.node,
            leader,
        })
    }

    /// Follows leader hints until a leader accepts the entry or the attempts run out.
    pub(crate) async fn finish(self) -> Outcome {
        let Self {
            to,
            links,
            body,
            mut asked,
            mut leader,
            mut answer,
        } = self;
        let mut hint = 0;
        for attempt in 1..=FORWARD_ATTEMPTS_MAX {
            let over = async {
                select(
                    pin!(to.wait_for_new_leader(&[asked, leader])),
                    pin!(wait_for_stall(|| progress(&to, &links, asked))),
                )
                .await;
            };
            let answered = match select(
                pin!(unless_replaced(answer, over)),
                pin!(wait_for_successor(&to, &links, asked)),
            )
            .await
            {
                Either::Left((answered, _)) => answered,
                Either::Right(_) => None,
            };
            let outcome = answered.map_or(Ok(Outcome::Unknown), |it| it.map(Outcome::decode));
            to.found(
                asked,
                matches!(
                    outcome,
                    Ok(Outcome::Applied(_) | Outcome::Puts(_) | Outcome::OutOfOrder)
                ),
            );
            match outcome {
                Ok(Outcome::NotLeader(other)) => hint = if other == asked { 0 } else { other },
                Ok(Outcome::Excluded(membership)) => {
                    links.queue_removal(to.queue().group, Some(membership));
                    return Outcome::Excluded(membership);
                }
                Ok(outcome) => return outcome,
                Err(PeerError::NotSent(_)) => hint = 0,
                // The node may have accepted the entry before it failed.
                Err(PeerError::Unreachable(_) | PeerError::Refused(_)) => return Outcome::Unknown,
            }
            if attempt == FORWARD_ATTEMPTS_MAX {
                break;
            }
            if hint == 0 {
                sleep(PROGRESS_INTERVAL).await;
                hint = match to.leader() {
                    leader if leader == asked => 0,
                    leader => leader,
                };
            }
            let Some(next) = choose(&to, hint, attempt) else {
                break;
            };
            (asked, leader) = (next.node, to.leader());
            answer = links.call(&next, method::COMMANDS, body.clone());
        }
        Outcome::NotLeader(hint)
    }
}

/// Awaits a leader's response, but only briefly once it is `replaced`: the sender cannot use the
/// new leader until this entry is resolved.
pub(crate) async fn unless_replaced<T>(
    answer: impl Future<Output = T> + Unpin,
    replaced: impl Future<Output = ()>,
) -> Option<T> {
    let over = async {
        replaced.await;
        sleep(FORMER_LEADER_WAIT).await;
    };
    match select(answer, pin!(over)).await {
        Either::Left((answer, _)) => Some(answer),
        Either::Right(_) => None,
    }
}

/// Resolves once node `asked` is silent and another member leads, which becomes the leader hint.
///
/// Without a replica, nothing else shows the election, and a client's connection to a frozen node
/// lasts twice as long. The search ends with that connection at the latest.
async fn wait_for_successor(to: &Destination, links: &Links, asked: u64) {
    let Destination::Remote(group) = to else {
        return pending().await;
    };
    sleep(LEADER_SILENCE).await;
    let _searching = group.search.lock().await;
    let is_silent = || links.silence(asked) >= LEADER_SILENCE;
    if is_silent() && ![0, asked].contains(&to.leader()) {
        return;
    }
    let until_leading = |node| async move {
        while !is_silent() || progress(to, links, node).await == 0 {
            sleep(SUCCESSOR_POLL).await;
        }
        node
    };
    let others = group.members().into_iter().filter(|it| it.node != asked);
    let polls: Vec<_> = others.map(|it| Box::pin(until_leading(it.node))).collect();
    if polls.is_empty() {
        return pending().await;
    }
    to.found(select_all(polls).await.0, true);
}

/// Resolves once the applied index stops advancing. Resending earlier would only duplicate work.
async fn wait_for_stall<F: Future<Output = u64>>(applied: impl Fn() -> F) {
    // Checking may cost an RPC, and nearly all responses arrive before this.
    sleep(CALL_WAIT / 2).await;
    let (mut before, mut pause) = (applied().await, CALL_WAIT / 2);
    loop {
        sleep(pause).await;
        let now = applied().await;
        if now <= before {
            return;
        }
        (before, pause) = (now, CALL_WAIT);
    }
}

/// The group's applied index, from the local replica or else from node `asked`; 0 if unknown.
async fn progress(to: &Destination, links: &Links, asked: u64) -> u64 {
    if let Destination::Local(endpoint) = to {
        return endpoint.group.replica.applied_index.load(Ordering::SeqCst);
    }
    let Some(leader) = to.other_members().into_iter().find(|it| it.node == asked) else {
        return 0;
    };
    let group = Bytes::copy_from_slice(&to.queue().group.to_le_bytes());
    let answer = links.call(&leader, method::PROGRESS, group).await;
    answer.unwrap_or_default().try_get_u64_le().unwrap_or(0)
}

/// Picks the leader if known, otherwise the other members in rotation.
fn choose(to: &Destination, leader: u64, attempt: usize) -> Option<Member> {
    let others = to.other_members();
    let known = others.iter().find(|member| member.node == leader);
    match known {
        Some(member) => Some(member.clone()),
        None if others.is_empty() => None,
        None => Some(others[attempt % others.len()].clone()),
    }
}

/// Writes the group id and results flag into the entry's reserved header space.
fn address(group: u32, results: bool, mut bytes: BytesMut) -> Bytes {
    bytes[..4].copy_from_slice(&group.to_le_bytes());
    bytes[4..ADDRESS_BYTES].copy_from_slice(&u32::from(results).to_le_bytes());
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;
    use parking_lot::Mutex;
    use tokio::time::{Instant, timeout};

    use super::*;
    use crate::entries::{STORED_HEADER_BYTES, Stamper};
    use crate::groups::{CommandQueue, RemoteGroup};
    use crate::network::{Peers, Pieces, Request, Response};
    use crate::world::World;

    const ELECTION: Duration = Duration::from_millis(1_200);

    /// Node 1 never answers commands, and node 3 leads after `ELECTION`.
    struct Failover {
        start: Instant,
        is_frozen: bool,
        /// The node and method of each call.
        calls: Mutex<Vec<(u64, u32)>>,
    }

    impl Peers for Failover {
        fn request(&self, _: &Member, _: u32, _: Request) -> Answer<Response> {
            pending().boxed()
        }

        fn snapshot(&self, _: &Member, _: Bytes, _: Pieces) -> Answer<Bytes> {
            pending().boxed()
        }

        fn silence(&self, node: u64) -> Duration {
            self.start.elapsed() * u32::from(self.is_frozen && node == 1)
        }

        fn call(&self, to: &Member, method: u32, _: Bytes) -> Answer<Bytes> {
            self.calls.lock().push((to.node, method));
            if to.node == 1 {
                return pending().boxed();
            }
            let applied = u64::from(to.node == 3 && self.start.elapsed() >= ELECTION);
            std::future::ready(Ok(Bytes::copy_from_slice(&applied.to_le_bytes()))).boxed()
        }
    }

    /// Forwards entries to node 1. Returns the peers, the destination and all outcomes.
    fn forward(
        entries: usize,
        is_frozen: bool,
    ) -> (
        Arc<Failover>,
        Destination,
        impl Future<Output = Vec<Outcome>>,
    ) {
        let peers = Arc::new(Failover {
            start: Instant::now(),
            is_frozen,
            calls: Mutex::default(),
        });
        let links = Arc::new(Links::new().0);
        links.connect(peers.clone());
        let queue = CommandQueue::new(7, Arc::new(Stamper::new(World::default())), Arc::default());
        let members = [1, 2, 3].map(|node| Member {
            node,
            ..Member::default()
        });
        let to = Destination::Remote(Arc::new(RemoteGroup::new(queue, members.into())));
        to.found(1, true);
        let begin = |_| Forward::begin(&to, &links, BytesMut::zeroed(STORED_HEADER_BYTES));
        let outcomes = join_all((0..entries).filter_map(begin).map(Forward::finish));
        (peers, to, outcomes)
    }

    #[tokio::test(start_paused = true)]
    async fn finds_a_frozen_leaders_successor_with_one_search_for_all_entries() {
        let mut questions = Vec::new();
        for entries in [1, 8] {
            let (peers, to, outcomes) = forward(entries, true);
            let outcomes = outcomes.await;
            assert!((ELECTION..=ELECTION + SUCCESSOR_POLL).contains(&peers.start.elapsed()));
            assert!(outcomes.iter().all(|it| matches!(it, Outcome::Unknown)));
            assert_eq!((outcomes.len(), to.leader()), (entries, 3));
            questions.push(peers.calls.lock().len() - entries);
        }
        assert_eq!(questions[0], questions[1]);
    }

    #[tokio::test(start_paused = true)]
    async fn asks_nobody_else_while_a_slow_leader_answers_pings() {
        let (peers, _, outcomes) = forward(1, false);
        assert!(timeout(4 * ELECTION, outcomes).await.is_err());
        assert_eq!(*peers.calls.lock(), [(1, method::COMMANDS)]);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_while_the_group_makes_progress() {
        let begun = tokio::time::Instant::now();
        wait_for_stall(|| async { begun.elapsed().min(CALL_WAIT * 3).as_secs() }).await;
        assert_eq!(begun.elapsed(), CALL_WAIT * 4);
    }

    #[test]
    fn outcomes_round_trip() {
        let applied = Outcome::Applied(Bytes::from_static(b"results")).encode();
        assert_eq!(applied[..], *b"\x01results");
        assert!(matches!(Outcome::decode(applied), Outcome::Applied(it) if it[..] == *b"results"));
        let hint = Outcome::NotLeader(7).encode();
        assert!(matches!(Outcome::decode(hint), Outcome::NotLeader(7)));
        for bytes in [&b""[..], b"\x02abc", b"\x03", b"\x09"] {
            let outcome = Outcome::decode(Bytes::copy_from_slice(bytes));
            assert!(matches!(outcome, Outcome::Unknown), "{bytes:?}");
        }
    }
}
