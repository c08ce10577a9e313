//! Passes inbound Raft requests to openraft.

use crate::entries::EntryLayout;
use crate::network::{AppendRequest, Response, TransferRequest, VoteRequest};
use crate::raft::state_machine::Raft;
use crate::raft::types::Vote;
use crate::raft::wire::{append_in, appended_out, candidate_in, transfer_in, voted_out};

/// Builds a failure response.
pub(crate) fn failed(what: impl ToString) -> Response {
    Response::Failed(what.to_string())
}

/// Handles an append. `layout` is set if the entries are for native shards.
pub(crate) async fn append(
    raft: &Raft,
    request: AppendRequest,
    layout: Option<EntryLayout>,
) -> Response {
    let request = match append_in(request, layout) {
        Ok(request) => request,
        Err(error) => return failed(error),
    };
    match raft.append_entries(request).await {
        Ok(response) => Response::Append(appended_out(&response)),
        Err(error) => failed(error),
    }
}

/// Handles a vote or pre-vote request.
pub(crate) async fn vote(raft: &Raft, request: VoteRequest, is_pre_vote: bool) -> Response {
    let from = transferring_leader(raft, &request).await;
    let request = candidate_in(request, from);
    let answered = if is_pre_vote {
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    match answered {
        Ok(response) if is_pre_vote => Response::PreVote(voted_out(&response)),
        Ok(response) => Response::Vote(voted_out(&response)),
        Err(error) => failed(error),
    }
}

/// The vote of the leader that started a transfer. The request omits it, so use the previous
/// term's.
async fn transferring_leader(raft: &Raft, request: &VoteRequest) -> Option<Vote> {
    if !request.leadership_transfer {
        return None;
    }
    let followed = raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
    (followed.leader_id().term + 1 == request.vote.term).then_some(followed)
}

/// Handles a leadership transfer to this or another member.
pub(crate) async fn transfer(raft: &Raft, request: &TransferRequest) -> Response {
    match raft.handle_transfer_leader(transfer_in(request)).await {
        Ok(Ok(())) => Response::TransferLeader,
        Ok(Err(error)) => failed(error),
        Err(error) => failed(error),
    }
}
