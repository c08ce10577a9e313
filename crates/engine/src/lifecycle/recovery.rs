//! Operator-driven recovery from a permanent loss of quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::sleep;

use crate::error::{EngineError, damaged};
use crate::lifecycle::bootstrap::{nodes, write_members};
use crate::lifecycle::closing::close_to_reopen;
use crate::lifecycle::snapshot_repair::repair_snapshot;
use crate::network::Member;
use crate::node::Shared;
use crate::raft::{MemberRecord, Vote, durable, last_log_id};

/// Bypasses consensus to make this node the only voter and the other `members` learners. Closes the
/// group; once reopened, this node leads it with all entries of the local log.
///
/// Writes a vote and then a membership entry, in a term above any known locally or to the caller,
/// so no other node can have led in it. The vote alone is an ordinary vote, so a crash between the
/// writes is harmless and the call can be repeated.
pub(crate) async fn recover(
    shared: Arc<Shared>,
    id: u32,
    known_term: u64,
    members: Vec<Member>,
) -> Result<u64, EngineError> {
    let _held = shared.locks.hold(id).await;
    shared.check_open()?;
    let log = shared.stored_log(id)?;
    close_to_reopen(&shared, id).await;
    // A replica without state must not become the only voter.
    repair_snapshot(&shared, id, &log).await?;
    // Wait out any lease that the lost members granted.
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
        .map_err(|error| shared.storage_error(error))?;
    let voters = BTreeSet::from([node]);
    write_members(&shared, &log, term, voters, nodes(&members)).await
}

/// Term and index of a group's last stored entry.
pub(crate) async fn log_end(
    shared: Arc<Shared>,
    id: u32,
) -> Result<Option<(u64, u64)>, EngineError> {
    shared.check_open()?;
    let last = last_log_id(&shared.log(id)).await.map_err(damaged)?;
    Ok(last.map(|last| (last.leader_id.term, last.index)))
}
