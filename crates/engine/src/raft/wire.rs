//! Between openraft's messages and those of [`network`](crate::network).

use std::io;

use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use crate::entries::{STORED_HEADER_BYTES, is_whole};
use crate::limits::{ENTRY_COPIED_BYTES_MAX, NUMBER_END};
use crate::network;
use crate::raft::codec::{damaged, decode_entry, encode_entry};
use crate::raft::ids::{log_id_in, log_id_out, vote_in, vote_out};
use crate::raft::types::{Commands, Entry, LogId, Payload, TypeConfig, Vote};
use crate::shards::is_written;

/// An append to send. Entries that were stored before are not copied.
pub(crate) fn append_out(request: AppendEntriesRequest<TypeConfig>) -> network::AppendRequest {
    network::AppendRequest {
        vote: vote_out(&request.vote),
        previous: request.prev_log_id.as_ref().map(log_id_out),
        commit: request.leader_commit.as_ref().map(log_id_out),
        entries: request.entries.into_iter().map(encode_entry).collect(),
    }
}

/// The entry without the frame that it came in, unless it makes up much of it.
fn apart(stored: Bytes) -> Bytes {
    if stored.len() <= ENTRY_COPIED_BYTES_MAX {
        Bytes::copy_from_slice(&stored)
    } else {
        stored
    }
}

/// A received entry. Hosts read the commands of what is in the log and rely on their layout. What a
/// shard that `is_kept` here takes over is read as a whole before that.
fn entry_in(stored: Bytes, is_kept: bool) -> io::Result<Entry> {
    let entry = decode_entry(apart(stored))?;
    let is_sound = if is_kept { is_written } else { is_whole };
    match &entry.payload {
        Payload::Normal(Commands(stored)) if !is_sound(&stored[STORED_HEADER_BYTES..]) => {
            Err(damaged("entry's commands"))
        }
        _ if entry.log_id.index >= NUMBER_END => Err(damaged("entry's index")),
        _ => Ok(entry),
    }
}

/// Whether node `from` can have given this vote: in its own name, and in a term far from where
/// counting ends. openraft takes a vote in this node's name for one of its own.
pub(crate) fn is_vote_of(vote: &network::Vote, from: u64) -> bool {
    vote.node == from && vote.term < NUMBER_END
}

/// Whether a request is such as node `from` can have made.
pub(crate) fn is_sound(request: &network::Request, from: u64) -> bool {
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

/// A received append.
pub(crate) fn append_in(
    request: network::AppendRequest,
    is_kept: bool,
) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let entries = request.entries.into_iter();
    let entries = entries.map(|stored| entry_in(stored, is_kept));
    let entries: io::Result<Vec<_>> = entries.collect();
    Ok(AppendEntriesRequest {
        vote: vote_in(request.vote),
        prev_log_id: request.previous.map(log_id_in),
        entries: entries?,
        leader_commit: request.commit.map(log_id_in),
    })
}

/// An append's answer to send.
pub(crate) fn appended_out(result: &AppendResult<TypeConfig>) -> network::AppendResponse {
    match result {
        Ok(_) => network::AppendResponse::Success,
        Err(AppendError::Conflict { .. }) => network::AppendResponse::Conflict,
        Err(AppendError::HigherVote(vote)) => network::AppendResponse::HigherVote(vote_out(vote)),
    }
}

/// A received answer to an append of what follows `previous`, up to `last`; `None`: it cannot be one.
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

/// A vote request to send.
pub(crate) fn candidate_out(request: &VoteRequest<TypeConfig>) -> network::VoteRequest {
    network::VoteRequest {
        vote: vote_out(&request.vote),
        last_log: request.last_log_id.as_ref().map(log_id_out),
        leadership_transfer: request.leadership_transfer_from.is_some(),
    }
}

/// A received vote request; `from`: the leader that handed over to the candidate.
pub(crate) fn candidate_in(
    request: network::VoteRequest,
    from: Option<Vote>,
) -> VoteRequest<TypeConfig> {
    let mut received = VoteRequest::new(vote_in(request.vote), request.last_log.map(log_id_in));
    received.leadership_transfer_from = from;
    received
}

/// A vote's answer to send.
pub(crate) fn voted_out(response: &VoteResponse<TypeConfig>) -> network::VoteResponse {
    network::VoteResponse {
        vote: vote_out(&response.vote),
        granted: response.vote_granted,
        last_log: response.last_log_id.as_ref().map(log_id_out),
    }
}

/// A received answer to a vote request.
pub(crate) fn voted_in(response: network::VoteResponse) -> VoteResponse<TypeConfig> {
    let last = response.last_log.map(log_id_in);
    VoteResponse::new(vote_in(response.vote), last, response.granted)
}

/// A transfer to send.
pub(crate) fn transfer_out(
    request: &TransferLeaderRequest<TypeConfig>,
) -> network::TransferRequest {
    network::TransferRequest {
        from: vote_out(request.from_leader()),
        to: *request.to_node_id(),
        last_log: request.last_log_id().map(log_id_out),
    }
}

/// A received transfer.
pub(crate) fn transfer_in(request: &network::TransferRequest) -> TransferLeaderRequest<TypeConfig> {
    let last = request.last_log.map(log_id_in);
    TransferLeaderRequest::new(vote_in(request.from), request.to, last)
}
