//! Requests of other members, as openraft answers them.

use crate::network::{AppendRequest, Response, TransferRequest, VoteRequest};
use crate::raft::handle::Raft;
use crate::raft::types::Vote;
use crate::raft::wire::{append_in, appended_out, candidate_in, transfer_in, voted_out};

/// That a request was not answered, and why.
pub(crate) fn failed(what: impl ToString) -> Response {
    Response::Failed(what.to_string())
}

/// Appends the entries of a leader; `is_kept`: to the log of a shard that the engine keeps.
pub(crate) async fn append(raft: &Raft, request: AppendRequest, is_kept: bool) -> Response {
    let request = match append_in(request, is_kept) {
        Ok(request) => request,
        Err(error) => return failed(error),
    };
    match raft.append_entries(request).await {
        Ok(response) => Response::Append(appended_out(&response)),
        Err(error) => failed(error),
    }
}

/// Gives a vote; or only tells, if it is asked whether it `would`.
pub(crate) async fn vote(raft: &Raft, request: VoteRequest, would: bool) -> Response {
    let from = handing_over(raft, &request).await;
    let request = candidate_in(request, from);
    let answered = if would {
        raft.pre_vote(request).await
    } else {
        raft.vote(request).await
    };
    match answered {
        Ok(response) if would => Response::PreVote(voted_out(&response)),
        Ok(response) => Response::Vote(voted_out(&response)),
        Err(error) => failed(error),
    }
}

/// The leader that has handed over to a candidate. Requests do not name it: it is that of the term before.
async fn handing_over(raft: &Raft, request: &VoteRequest) -> Option<Vote> {
    if !request.leadership_transfer {
        return None;
    }
    let followed = raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
    (followed.leader_id().term + 1 == request.vote.term).then_some(followed)
}

/// Takes the leadership that this member is given, or hears that another one is.
pub(crate) async fn transfer(raft: &Raft, request: &TransferRequest) -> Response {
    match raft.handle_transfer_leader(transfer_in(request)).await {
        Ok(Ok(())) => Response::TransferLeader,
        Ok(Err(error)) => failed(error),
        Err(error) => failed(error),
    }
}
