//! Implements openraft's network traits.
//!
//! Appends are queued in order and pipelined once the first is acknowledged. Responses renew the
//! lease from the time the request was *sent*. A follower that commits do not need gets its
//! entries in batches (`deferral.rs`).
//!
//! An acknowledgement is withheld from openraft until all holders of read leases have the entry
//! (`read_grants.rs`). To openraft, that is just a slow network.
//!
//! openraft never times out a request and keeps only one heartbeat in flight, so one lost response
//! could depose the leader. Everything except entry replication therefore times out here.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use tokio::time::timeout;

use crate::network::{Answer, AppendResponse, Links, Member, PeerError, Request, Response};
use crate::raft::ids::vote_in;
use crate::raft::replica::Replica;
use crate::raft::replication::catch_up::{CatchUpCredit, acquire, hold_until_response};
use crate::raft::replication::commit_notices::piggyback_commits;
use crate::raft::replication::deferral::{DeferralTiming, defer_appends};
use crate::raft::snapshot::builder::StoredSnapshot;
use crate::raft::snapshot::sending;
use crate::raft::types::{LogId, TypeConfig, Vote};
use crate::raft::wire::{append_out, appended_in, candidate_out, transfer_out, voted_in};

/// Maximum in-flight appends per group and follower.
const APPENDS_IN_FLIGHT_MAX: usize = 64;

type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, StoredSnapshot>;
type Appended = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;
type Appending<'s> =
    futures::future::BoxFuture<'s, Result<BoxStream<'s, Appended>, RPCError<TypeConfig>>>;

/// Creates a group's [`RaftClient`]s.
#[derive(Clone)]
pub(crate) struct RaftClientFactory {
    replica: Arc<Replica>,
    links: Arc<Links>,
    deferral: DeferralTiming,
}

impl RaftClientFactory {
    pub(crate) fn new(replica: Arc<Replica>, links: Arc<Links>, prompt_commit: Duration) -> Self {
        Self {
            replica,
            links,
            deferral: DeferralTiming::new(prompt_commit),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> RaftClient {
        let member = Member {
            node: target,
            address: node.addr.clone(),
        };
        RaftClient {
            replica: self.replica.clone(),
            links: self.links.clone(),
            deferral: self.deferral,
            member,
            is_for_heartbeats: false,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &BasicNode) -> RaftClient {
        RaftClient {
            is_for_heartbeats: true,
            ..self.new_client(target, node).await
        }
    }
}

/// Sends Raft requests to one member of a group.
#[derive(Clone)]
pub(crate) struct RaftClient {
    replica: Arc<Replica>,
    links: Arc<Links>,
    deferral: DeferralTiming,
    member: Member,
    is_for_heartbeats: bool,
}

/// An in-flight append.
struct Sent {
    answer: Answer<Response>,
    context: AppendContext,
}

/// The request fields needed to interpret its response.
struct AppendContext {
    term: u64,
    at: Duration,
    previous: Option<LogId>,
    last: Option<LogId>,
    committed: Option<LogId>,
}

fn unreachable(what: impl Into<String>) -> RPCError<TypeConfig> {
    let error = io::Error::new(io::ErrorKind::HostUnreachable, what.into());
    RPCError::Unreachable(Unreachable::new(&error))
}

/// Applies openraft's timeout to a response.
async fn with_timeout<T>(
    option: &RPCOption,
    answer: impl Future<Output = T>,
) -> Result<T, RPCError<TypeConfig>> {
    let answered = timeout(option.hard_ttl(), answer).await;
    answered.map_err(|_| unreachable("the request timed out"))
}

/// Yields responses in order. The first append is a probe: nothing else is read or sent until it
/// completes.
fn probe_then_pipeline<'s, A>(sent: impl Stream<Item = A> + Send + 's) -> BoxStream<'s, A::Output>
where
    A: Future<Output: Send> + Send + 's,
{
    let answers = Box::pin(sent.fuse()).into_future().map(|(first, rest)| {
        let first = stream::iter(first).buffered(1);
        first.chain(rest.buffered(APPENDS_IN_FLIGHT_MAX))
    });
    answers.flatten_stream().boxed()
}

impl RaftClient {
    fn ask(&self, request: Request) -> Answer<Response> {
        self.links.request(&self.member, self.replica.id, request)
    }

    /// Handles an unsuccessful or unexpected response and converts it to an error.
    fn handle_failure(&self, response: Result<Response, PeerError>) -> RPCError<TypeConfig> {
        match response {
            Ok(Response::UnknownGroup) => {
                if let Some(invitation) = self.replica.invitation() {
                    self.links.create_member(&self.member, &invitation);
                }
                unreachable("the node does not know the group yet")
            }
            Ok(Response::GroupRemoved { membership }) => {
                self.links.queue_removal(self.replica.id, membership);
                unreachable("this node was removed from the group")
            }
            Ok(Response::Failed(what)) => {
                RPCError::Network(NetworkError::new(&io::Error::other(what)))
            }
            Ok(other) => unreachable(format!("unexpected response: {other:?}")),
            Err(error) => unreachable(error.to_string()),
        }
    }

    fn send(&self, request: AppendEntriesRequest<TypeConfig>) -> Sent {
        let (previous, committed) = (request.prev_log_id, request.leader_commit);
        let last = request.entries.last().map(|entry| entry.log_id);
        let term = request.vote.leader_id().term;
        // A native shard's results come from its leader, so a follower can expose an entry only
        // under a read lease.
        if let Some(commit) = committed
            && (self.replica.shards.is_none() || self.replica.read_grants.exposes(commit.index))
        {
            self.replica.lease.announce_commit(commit.index);
        }
        // Taken before queueing, so that the lease errs on the short side.
        let at = self.replica.lease.now();
        let answer = self.ask(Request::Append(append_out(request)));
        let context = AppendContext {
            term,
            at,
            previous,
            last: last.or(previous),
            committed,
        };
        Sent { answer, context }
    }

    async fn receive(&self, Sent { answer, context }: Sent) -> Appended {
        let (replica, member) = (&self.replica, self.member.node);
        let response = match answer.await {
            Ok(Response::Append(response)) => response,
            other => {
                // A follower that only rejects entries is not silent; each heartbeat would reset
                // its backoff.
                if self.is_for_heartbeats || !matches!(other, Ok(Response::Failed(_))) {
                    replica.follower(member, |it| it.is_silent = true);
                }
                return Err(self.handle_failure(other));
            }
        };
        let now = replica.lease.now();
        replica.round_trip.lock().record(context.at, now);
        if !matches!(response, AppendResponse::HigherVote(_)) {
            replica.lease.acknowledged(context.term, member, context.at);
        }
        let appended = appended_in(response, context.previous, context.last);
        let has_all = matches!(appended, Some(Ok(has)) if has >= context.committed);
        let was_silent = replica.follower(member, |it| {
            if has_all && context.committed.is_some() {
                it.complete = Some(context.at);
            }
            if let (Some(Ok(Some(matching))), false) = (&appended, self.is_for_heartbeats) {
                it.acknowledged = matching.index;
            }
            std::mem::take(&mut it.is_silent)
        });
        if was_silent {
            replica.notify(|listener| listener.member_answers(member));
        }
        if let (Some(Ok(Some(matching))), Some(_)) = (&appended, &replica.shards) {
            let grants = &replica.read_grants;
            grants.acknowledged(context.term, member, matching.index);
            // openraft takes no match index from a heartbeat.
            if !self.is_for_heartbeats {
                grants.pass_gate(context.term, matching.index).await;
            }
        }
        appended.ok_or_else(|| {
            let what = io::Error::other("conflict response to an append without a previous entry");
            RPCError::Network(NetworkError::new(&what))
        })
    }

    /// Returns the response and whether the pipeline may continue.
    async fn receive_in_stream(&self, sent: Sent) -> (Appended, bool) {
        let last = sent.context.last;
        let answer = self.receive(sent).await;
        let is_whole = matches!(answer, Ok(Ok(matching)) if matching == last);
        (answer, is_whole)
    }
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = StoredSnapshot;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Appended {
        with_timeout(&option, self.receive(self.send(rpc))).await?
    }

    fn stream_append<'s, S>(&'s mut self, input: S, option: RPCOption) -> Appending<'s>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return stream_append_sequential(self, input, option);
        }
        let client = &*self;
        let (node, mut credit) = (client.member.node, CatchUpCredit::default());
        let is_shard = client.replica.shards.is_some();
        let input = Box::pin(defer_appends(input, &client.replica, node, client.deferral));
        let is_urgent = move || client.replica.is_urgent(node);
        let input = piggyback_commits(input, node, is_urgent).then(move |request| {
            let bytes = credit.bytes(&request).filter(|_| is_shard);
            async move {
                let permit =
                    acquire(bytes.map(|bytes| (client.links.catch_up_window(node), bytes))).await;
                if !request.entries.is_empty()
                    && let Some(turn) = client.links.turn(node)
                {
                    turn.await;
                }
                (request, permit)
            }
        });
        // Requests are queued in stream order; only the responses are awaited concurrently.
        let sent = input.map(move |(request, permit)| {
            let mut sent = client.send(request);
            if let Some(permit) = permit {
                sent.answer = hold_until_response(permit, sent.answer).boxed();
            }
            client.receive_in_stream(sent)
        });
        let (answers, end) = stream::abortable(probe_then_pipeline(sent));
        client.replica.follower(node, |it| it.stream = Some(end));
        // Responses after the first failure are meaningless.
        let until_failure = stream::unfold(Some(answers), |answers| async {
            let mut answers = answers?;
            match answers.next().await {
                Some((answer, whole)) => Some((answer, whole.then_some(answers))),
                None if answers.is_aborted() => {
                    Some((Err(unreachable("follower too far behind")), None))
                }
                None => None,
            }
        });
        std::future::ready(Ok(until_failure.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match with_timeout(&option, self.ask(Request::Vote(candidate_out(&rpc)))).await? {
            Ok(Response::Vote(response)) => Ok(voted_in(response)),
            other => Err(self.handle_failure(other)),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match with_timeout(&option, self.ask(Request::PreVote(candidate_out(&rpc)))).await? {
            Ok(Response::PreVote(response)) => Ok(voted_in(response)),
            other => Err(self.handle_failure(other)),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let sending = sending::send(&self.links, &self.member, &self.replica, &vote, snapshot);
        match select(std::pin::pin!(sending), std::pin::pin!(cancel)).await {
            Either::Left((Ok(vote), _)) => Ok(SnapshotResponse::new(vote_in(vote))),
            Either::Left((Err(error), _)) => {
                Err(StreamingError::Unreachable(Unreachable::new(&error)))
            }
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        // The transferee campaigns only once it has the whole log.
        self.replica.end_deferral(self.member.node);
        let answer = self.ask(Request::TransferLeader(transfer_out(&request)));
        match with_timeout(&option, answer).await? {
            Ok(Response::TransferLeader) => Ok(Ok(())),
            other => Err(self.handle_failure(other)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn first_append_is_not_pipelined() {
        for expected in [&[][..], &[1], &[1, 4, 4, 4]] {
            let count = &AtomicUsize::new(0);
            // Each response is the number of requests sent so far.
            let sent = stream::unfold(expected.len(), |left| async move {
                let left = left.checked_sub(1)?;
                count.fetch_add(1, Ordering::SeqCst);
                Some((async { count.load(Ordering::SeqCst) }, left))
            });
            assert_eq!(
                probe_then_pipeline(sent).collect::<Vec<_>>().await,
                expected
            );
        }
    }
}
