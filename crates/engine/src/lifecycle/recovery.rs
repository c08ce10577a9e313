//! What an operator does when a majority of a group's voters is lost for good.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::sleep;

use crate::error::{EngineError, damaged};
use crate::lifecycle::beginning::{nodes, write_members};
use crate::lifecycle::closing::close_to_reopen;
use crate::network::Member;
use crate::node::Shared;
use crate::raft::{MemberRecord, Vote, durable, last_log_id};

/// Makes this node's member the only voter, against all rules of the group: a majority of its
/// voters is lost for good. The other `members` follow as learners. The group is closed by this;
/// opened again, it is led here, and has everything that this member's log holds.
///
/// Written is what a leader of a newer term would have: its vote, then a membership in that term.
/// Nobody else can have led in it, for the term is this node's and above all that is known here or
/// to the caller. Until the membership is written the vote is a promise like any other, so a crash
/// in between does no harm and the call can be repeated.
pub(crate) async fn recover(
    shared: Arc<Shared>,
    id: u32,
    known_term: u64,
    members: Vec<Member>,
) -> Result<u64, EngineError> {
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    let log = shared.log(id);
    if log.state().descriptor.is_none() {
        return Err(EngineError::NoSuchGroup(id));
    }
    close_to_reopen(&shared, id).await;
    // A leader that the lost members followed to the end may answer reads for so long.
    sleep(shared.election_timeout()).await;
    shared.check_open()?;
    let node = shared.identity.node;
    let state = log.state();
    let record = MemberRecord::of(&state).map_err(damaged)?;
    let voted = record.as_ref().map_or(0, |it| it.vote.leader_id().term);
    let last = last_log_id(&log).await.map_err(damaged)?;
    let logged = last.map_or(0, |last| last.leader_id.term);
    let term = known_term.max(voted).max(logged) + 1;
    let promised_log_end = record.and_then(|it| it.promised_log_end);
    let record = MemberRecord::new(Vote::new(term, node), promised_log_end);
    durable(|done| log.save_vote(record.encode(), done))
        .await
        .map_err(|error| shared.not_stored(error))?;
    let voters = BTreeSet::from([node]);
    write_members(&shared, &log, term, voters, nodes(&members)).await
}

/// Term and index of the last entry that is stored of a group.
pub(crate) async fn log_end(
    shared: Arc<Shared>,
    id: u32,
) -> Result<Option<(u64, u64)>, EngineError> {
    shared.check_open()?;
    let last = last_log_id(&shared.log(id)).await.map_err(damaged)?;
    Ok(last.map(|last| (last.leader_id.term, last.index)))
}
