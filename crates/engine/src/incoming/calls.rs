//! Dispatches engine-to-engine RPCs that are not Raft messages.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Buf, Bytes};

use crate::error::EngineError;
use crate::incoming::commands::handle_commands;
use crate::incoming::read_leases::{Holder, handle_lease_requests, handle_poll};
use crate::incoming::rights::Rights;
use crate::incoming::value_reads::{read_records, read_values};
use crate::lifecycle::{
    Readiness, create_requested, notify_if_removed, offer_snapshot, read_snapshot_piece, readiness,
    report_log_status, served_list,
};
use crate::network::{get_head, method};
use crate::node::Shared;

/// Handles an RPC from another node's engine.
pub(crate) async fn handle_call(
    shared: Arc<Shared>,
    from: u64,
    rights: Rights<'_>,
    method: u32,
    mut body: Bytes,
) -> Result<Bytes, EngineError> {
    shared.check_not_lost(from)?;
    let malformed = || EngineError::MalformedFrame(format!("call {method} of node {from}"));
    match method {
        method::CREATE_MEMBER => {
            let (group, membership) = get_head(&mut body).ok_or_else(malformed)?;
            let creating = create_requested(shared.clone(), group, membership, body);
            shared.run(creating).await?;
            Ok(Bytes::new())
        }
        method::EXCLUDED => {
            let (group, membership) = get_head(&mut body).ok_or_else(malformed)?;
            shared.links.queue_removal(group, membership);
            Ok(Bytes::new())
        }
        // Not spawned, so that entries are proposed in arrival order.
        method::COMMANDS => handle_commands(shared, from, rights, body).await,
        method::QUIESCENT_GROUPS => {
            let find = |group| shared.find(group);
            shared.liveness.handle_quiescent_list(from, body, find)
        }
        method::COULD_LEAD => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            Ok(could_lead(&shared, from, group, body.first() == Some(&1)))
        }
        method::CHECK_MEMBERSHIP => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            notify_if_removed(&shared, group, from);
            Ok(Bytes::new())
        }
        method::LOG_STATUS => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            report_log_status(shared, group).await
        }
        method::PROGRESS => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            let led = shared
                .find_endpoint(group)
                .map(|it| it.group.clone())
                .filter(|it| it.replica.leadership.leader() == shared.identity.node);
            let applied = led.map_or(0, |it| it.replica.applied_index.load(Ordering::SeqCst));
            Ok(Bytes::copy_from_slice(&applied.to_le_bytes()))
        }
        method::SNAPSHOT_OFFER => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            let index = body.try_get_u64_le().map_err(|_| malformed())?;
            offer_snapshot(&shared, from, group, index).await
        }
        method::SNAPSHOT_PIECE => {
            let group = body.try_get_u32_le().map_err(|_| malformed())?;
            let number = body.try_get_u64_le().map_err(|_| malformed())?;
            let position = body.try_get_u64_le().map_err(|_| malformed())?;
            read_snapshot_piece(&shared, from, group, number, position).await
        }
        _ => handle_read(&shared, from, rights, method, body)
            .await
            .ok_or_else(malformed),
    }
}

/// Tells a leader how well this node could take over.
fn could_lead(shared: &Shared, from: u64, group: u32, is_asker_stalled: bool) -> Bytes {
    let answer = readiness(shared, group);
    let open = shared.find(group);
    let is_behind = open.as_ref().is_some_and(|it| !it.replica.is_up_to_date());
    if answer == Readiness::CouldLead && !is_behind && is_asker_stalled {
        tracing::warn!(
            node = from,
            group,
            "taking over leadership from a node whose event loop is stalled"
        );
    }
    let disk = *shared.disk.lock() as u8;
    let served = open
        .as_ref()
        .map_or_else(Vec::new, |it| it.replica.served_shards());
    let has_slow_quorum = open.is_some_and(|it| shared.has_slow_quorum(&it.replica));
    let head = [answer as u8, is_behind.into(), disk, has_slow_quorum.into()];
    head.into_iter().chain(served_list(&served)).collect()
}

/// Handles the calls of the read path. Returns `None` if the call is unknown or malformed.
async fn handle_read(
    shared: &Shared,
    from: u64,
    rights: Rights<'_>,
    method: u32,
    body: Bytes,
) -> Option<Bytes> {
    match method {
        method::VALUES => read_values(shared, rights, &body),
        method::RECORDS => read_records(shared, from, rights, &body),
        method::READ_LEASES => handle_lease_requests(shared, Holder::Follower, from, rights, body),
        method::CLIENT_LEASES => handle_lease_requests(shared, Holder::Client, from, rights, body),
        method::INVALIDATIONS => handle_poll(shared, from, rights, body).await,
        _ => None,
    }
}
