//! Checks inbound Raft requests before openraft sees them.
//!
//! - A reopened replica withholds votes while a lease it acknowledged may be valid, because
//!   openraft forgets leases on restart.
//! - A replica that cannot apply stores entries but ignores the commit index.
//! - Removed members are notified of their removal, and lost nodes are rejected.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::Instant;

use crate::groups::{Group, wake_group};
use crate::lifecycle::unknown_group_response;
use crate::network::{
    AppendRequest, AppendResponse, LogId, Request, Response, TransferRequest, VoteRequest,
};
use crate::node::Shared;
use crate::raft::requests::{self, failed};
use crate::raft::{Raft, Replica, is_older, is_valid_request};
use crate::world::spawn;

/// Handles a Raft request from node `from`.
pub(crate) async fn handle_request(
    shared: Arc<Shared>,
    from: u64,
    id: u32,
    request: Request,
) -> Response {
    if !is_valid_request(&request, from) {
        tracing::warn!(node = from, group = id, "rejected an invalid Raft request");
        return failed("the request has an out-of-range term or index, or another node's vote");
    }
    if let Err(error) = shared.check_not_lost(from) {
        return failed(error);
    }
    if shared.options.world.injected_bugs().any_message_is_liveness {
        shared.liveness.heard_node(from);
    }
    let Some(group) = shared.find(id) else {
        return unknown_group_response(&shared, id);
    };
    let Some(raft) = group.raft().cloned() else {
        return failed("the group is being opened");
    };
    let response = match request {
        Request::Append(request) => append(&shared, &group.replica, &raft, request).await,
        Request::Vote(request) => vote(&group, &raft, from, request, false).await,
        Request::PreVote(request) => pre_vote(&shared, &group, &raft, from, request).await,
        Request::TransferLeader(request) => transfer(&group.replica, &raft, from, &request).await,
    };
    if group.replica.is_leaving.load(Ordering::SeqCst) {
        return failed("this member is being deleted");
    }
    response
}

/// The response to a removed member.
fn excluded(membership: LogId) -> Response {
    let membership = Some(membership);
    Response::GroupRemoved { membership }
}

async fn append(
    shared: &Shared,
    replica: &Replica,
    raft: &Raft,
    mut request: AppendRequest,
) -> Response {
    replica.heard_from(request.vote);
    if !replica.applies() {
        request.commit = None;
    }
    if let Some(commit) = request.commit {
        replica.heard_commit(commit.index);
    }
    let bytes: usize = request.entries.iter().map(Bytes::len).sum();
    if bytes > 0 && replica.has_full_backlog() {
        return failed("this member's apply backlog is full");
    }
    let last = request.previous.map_or(0, |it| it.index) + request.entries.len() as u64;
    let response =
        requests::append(raft, request, replica.shards.as_ref().map(|it| it.layout)).await;
    if bytes > 0 && matches!(response, Response::Append(AppendResponse::Success)) {
        replica.delay_ack(last, bytes, &shared.delayed_acks).await;
    }
    response
}

async fn pre_vote(
    shared: &Shared,
    group: &Arc<Group>,
    raft: &Raft,
    from: u64,
    request: VoteRequest,
) -> Response {
    let position = |last: Option<LogId>| last.map(|it| (it.term, it.index));
    let candidate = position(request.last_log);
    let response = vote(group, raft, from, request, true).await;
    if matches!(&response, Response::PreVote(own) if position(own.last_log) > candidate) {
        shared.timer.campaign_instead(group).await;
    }
    response
}

async fn vote(
    group: &Arc<Group>,
    raft: &Raft,
    from: u64,
    mut request: VoteRequest,
    is_pre_vote: bool,
) -> Response {
    let replica = &group.replica;
    let last = request.last_log.map(|last| (last.term, last.index));
    // A candidate whose log includes its own removal must have been re-added by a later membership
    // that this replica has not seen.
    if let Some(membership) = replica.removed_at(from)
        && last < Some((membership.term, membership.index))
    {
        return excluded(membership);
    }
    // A transfer revokes only the lease of the leader that started it.
    request.leadership_transfer &= request.vote.term == replica.leadership.term() + 1;
    if !request.leadership_transfer
        && replica.lease.leading_term().is_some()
        && replica.quiescence.needs_confirmation()
    {
        // Resume heartbeats so that the candidate learns of this leader.
        let group = group.clone();
        spawn(async move { wake_group(&group).await });
        return failed("this node is the leader of the quiescent group");
    }
    if !request.leadership_transfer && replica.has_live_quiescent_leader() {
        return failed("the group is quiescent and its leader is alive");
    }
    if !request.leadership_transfer && replica.timing.guarded_until > Instant::now() {
        return failed("this member may have acknowledged a lease before it was restarted");
    }
    let promised = replica.promised_log_end();
    if promised.is_some_and(|promised| is_older(last, &promised)) {
        return failed("this member may have acknowledged more than that log holds");
    }
    requests::vote(raft, request, is_pre_vote).await
}

async fn transfer(
    replica: &Replica,
    raft: &Raft,
    from: u64,
    request: &TransferRequest,
) -> Response {
    if request.to == replica.node && !replica.applies() {
        return failed("the group's code is not bound here");
    }
    match requests::transfer(raft, request).await {
        // A former leader retries until it learns of the new leader or its own removal.
        Response::TransferLeader => match replica.removed_at(from) {
            Some(membership) => excluded(membership),
            None => Response::TransferLeader,
        },
        failed => failed,
    }
}
