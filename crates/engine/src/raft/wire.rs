//! Converts and validates messages between openraft and [`network`](crate::network).

use std::io;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use crate::entries::{EntryLayout, is_valid_entry};
use crate::limits::NUMBER_END;
use crate::network;
use crate::raft::ids::{log_id_in, log_id_out, vote_in, vote_out};
use crate::raft::storage::codec::{damaged, decode_entry, encode_entry};
use crate::raft::types::{Entry, LogId, Payload, TypeConfig, Vote};

/// Received entries up to this length are copied, so that they do not keep whole frames in memory.
const ENTRY_COPIED_BYTES_MAX: usize = 32 * 1024;

/// Already stored entries are not copied.
pub(crate) fn append_out(request: AppendEntriesRequest<TypeConfig>) -> network::AppendRequest {
    network::AppendRequest {
        vote: vote_out(&request.vote),
        previous: request.prev_log_id.as_ref().map(log_id_out),
        commit: request.leader_commit.as_ref().map(log_id_out),
        entries: request.entries.into_iter().map(encode_entry).collect(),
    }
}

/// Copies a small entry, so that it does not keep its whole network frame alive.
fn detach(stored: Bytes) -> Bytes {
    if stored.len() <= ENTRY_COPIED_BYTES_MAX {
        Bytes::copy_from_slice(&stored)
    } else {
        stored
    }
}

/// Decodes and validates an entry. Command entries are checked fully, because the host trusts their
/// layout. Native entries are validated later, on apply.
fn entry_in(stored: Bytes, layout: Option<EntryLayout>) -> io::Result<Entry> {
    let entry = decode_entry(detach(stored))?;
    let is_valid = |entry: Bytes| match layout {
        Some(layout) => layout.decode(entry).is_some(),
        None => is_valid_entry(&entry),
    };
    match &entry.payload {
        Payload::Normal(commands) if !is_valid(commands.entry()) => {
            Err(damaged("entry's commands"))
        }
        _ if entry.log_id.index >= NUMBER_END => Err(damaged("entry's index")),
        _ => Ok(entry),
    }
}

/// Whether a vote names its sender and has a term far from overflow. openraft would treat a vote
/// naming this node as its own.
pub(crate) fn is_vote_of(vote: &network::Vote, from: u64) -> bool {
    vote.node == from && vote.term < NUMBER_END
}

/// Whether a request's vote and log ids are plausible for node `from`.
pub(crate) fn is_valid_request(request: &network::Request, from: u64) -> bool {
    let number = |number: u64| number < NUMBER_END;
    let vote = |vote: &network::Vote| is_vote_of(vote, from);
    let log_id = |log_id: &Option<network::LogId>| {
        log_id.is_none_or(|log_id| number(log_id.term) && number(log_id.index))
    };
    match request {
        network::Request::Vote(asked) | network::Request::PreVote(asked) => {
            vote(&asked.vote) && log_id(&asked.last_log)
        }
        network::Request::Append(append) => {
            vote(&append.vote) && log_id(&append.previous) && log_id(&append.commit)
        }
        network::Request::TransferLeader(transfer) => {
            vote(&transfer.from) && log_id(&transfer.last_log)
        }
    }
}

pub(crate) fn append_in(
    request: network::AppendRequest,
    layout: Option<EntryLayout>,
) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let entries = request.entries.into_iter();
    let entries = entries.map(|stored| entry_in(stored, layout));
    let entries: io::Result<Vec<_>> = entries.collect();
    Ok(AppendEntriesRequest {
        vote: vote_in(request.vote),
        prev_log_id: request.previous.map(log_id_in),
        entries: entries?,
        leader_commit: request.commit.map(log_id_in),
    })
}

pub(crate) fn appended_out(result: &AppendResult<TypeConfig>) -> network::AppendResponse {
    match result {
        Ok(_) => network::AppendResponse::Success,
        Err(AppendError::Conflict { .. }) => network::AppendResponse::Conflict,
        Err(AppendError::HigherVote(vote)) => network::AppendResponse::HigherVote(vote_out(vote)),
    }
}

/// Converts the response to an append of `(previous, last]`. Returns `None` if it is impossible.
pub(crate) fn appended_in(
    response: network::AppendResponse,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Option<AppendResult<TypeConfig>> {
    Some(match response {
        network::AppendResponse::Success => Ok(last),
        network::AppendResponse::Partial(matching) => Ok(matching.map(log_id_in)),
        network::AppendResponse::Conflict => Err(AppendError::Conflict {
            log_id: previous?,
            hint: None,
        }),
        network::AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote_in(vote))),
    })
}

pub(crate) fn candidate_out(request: &VoteRequest<TypeConfig>) -> network::VoteRequest {
    network::VoteRequest {
        vote: vote_out(&request.vote),
        last_log: request.last_log_id.as_ref().map(log_id_out),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// `from` is the vote of the leader that started a transfer, if any.
pub(crate) fn candidate_in(
    request: network::VoteRequest,
    from: Option<Vote>,
) -> VoteRequest<TypeConfig> {
    let mut received = VoteRequest::new(vote_in(request.vote), request.last_log.map(log_id_in));
    received.leadership_transfer_from = from;
    received
}

pub(crate) fn voted_out(response: &VoteResponse<TypeConfig>) -> network::VoteResponse {
    network::VoteResponse {
        vote: vote_out(&response.vote),
        granted: response.vote_granted,
        last_log: response.last_log_id.as_ref().map(log_id_out),
    }
}

pub(crate) fn voted_in(response: network::VoteResponse) -> VoteResponse<TypeConfig> {
    let last = response.last_log.map(log_id_in);
    VoteResponse::new(vote_in(response.vote), last, response.granted)
}

pub(crate) fn transfer_out(
    request: &TransferLeaderRequest<TypeConfig>,
) -> network::TransferRequest {
    network::TransferRequest {
        from: vote_out(request.from_leader()),
        to: *request.to_node_id(),
        last_log: request.last_log_id().map(log_id_out),
    }
}

pub(crate) fn transfer_in(request: &network::TransferRequest) -> TransferLeaderRequest<TypeConfig> {
    let last = request.last_log.map(log_id_in);
    TransferLeaderRequest::new(vote_in(request.from), request.to, last)
}
