//! Handles forwarded commands on the leader.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use openraft::errors::ClientWriteError;
use raft_kv_routing::{HASH_SPACE, KeyspaceHasher};
use raft_kv_state::ordered_key;
use raft_kv_transport::is_client;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::commands::{ADDRESS_BYTES, Outcome, unless_replaced};
use crate::entries::{Records, STORED_HEADER_BYTES, Stamper, batches, is_valid_entry, word};
use crate::error::EngineError;
use crate::groups::{Endpoint, wake_group};
use crate::host::Event;
use crate::incoming::rights::Rights;
use crate::node::Shared;
use crate::raft::{Applied, Callback, Commands};

/// How long the host may take to return the results of forwarded commands.
const RESULTS_WAIT: Duration = Duration::from_secs(4);

/// The tag of a short string, to which its length is added (`ts/base/codec/tags.ts`).
const SHORT_TEXT: u8 = 0x80;

/// Proposes a forwarded entry and returns its encoded outcome.
pub(crate) async fn handle_commands(
    shared: Arc<Shared>,
    from: u64,
    rights: Rights<'_>,
    body: Bytes,
) -> Result<Bytes, EngineError> {
    let whole = body.get(STORED_HEADER_BYTES..).is_some_and(is_valid_entry);
    if !whole {
        return Err(EngineError::MalformedFrame("forwarded entry".into()));
    }
    let (id, results) = (word(&body, 0), word(&body, 4) == 1);
    let endpoint = shared.find_endpoint(id);
    if is_client(from) {
        authorize_client(
            from,
            endpoint.as_deref(),
            &body[STORED_HEADER_BYTES..],
            results,
        )?;
        let shard = endpoint.as_ref().and_then(|it| it.shard.as_ref());
        if shard.is_some_and(|it| !rights.may_write(it.native.keyspace())) {
            return Ok(Outcome::Denied.encode());
        }
    }
    let leading = endpoint
        .as_ref()
        .map(|it| &it.group)
        .filter(|group| group.replica.lease.leading_term().is_some());
    let excluded = leading.and_then(|group| group.replica.removed_at(from));
    let outcome = match (endpoint, excluded) {
        // The sender missed its removal notice, or crashed while handling it.
        (Some(_), Some(membership)) if !results => Outcome::Excluded(membership),
        (Some(endpoint), _) => propose(&shared, &endpoint, from, body, results).await,
        (None, _) => Outcome::NotLeader(0),
    };
    Ok(outcome.encode())
}

/// Restricts a client to its own session and to native shards, whose leader checks each command.
/// Other groups, such as the fleet and the directory, log commands unchecked.
fn authorize_client(
    client: u64,
    endpoint: Option<&Endpoint>,
    entry: &[u8],
    results: bool,
) -> Result<(), EngineError> {
    // Without `results`, the host would take the commands for those of a local caller.
    let is_own = results
        && batches(entry).next().is_some()
        && batches(entry).all(|it| it.origin.node == client && it.origin.incarnation == 1);
    let refusal = match endpoint.map(|it| &it.shard) {
        _ if !is_own => "a client may only send its own commands",
        Some(None) => "a client may only send commands to native shards",
        Some(Some(_)) if !has_valid_keys(entry) => "the key of a client's command is malformed",
        Some(Some(shard)) if !has_valid_hashes(shard.native.keyspace(), entry) => {
            "the hash of a client's command does not match its key"
        }
        _ => return Ok(()),
    };
    Err(EngineError::InvalidArgument(refusal.into()))
}

/// A put's key is stored as it arrives, and one that the host cannot decode would fail every scan. A
/// second encoding of a key would be listed twice, and could not be deleted.
fn has_valid_keys(entry: &[u8]) -> bool {
    batches(entry)
        .flat_map(|batch| Records::new(batch.records, batch.acknowledged).flatten())
        .all(|record| match record.key {
            [] => true,
            // Most keys are short Latin-1 strings, in which every byte is valid.
            [tag, text @ ..] if *tag >= SHORT_TEXT => usize::from(tag - SHORT_TEXT) == text.len(),
            key => ordered_key(key).is_some(),
        })
}

/// The leader's host decides from a record's hash whether its shard owns the key, and caches the key
/// under it. A record without a key names the start of a range.
fn has_valid_hashes(keyspace: &str, entry: &[u8]) -> bool {
    let hasher = KeyspaceHasher::new(keyspace);
    batches(entry)
        .flat_map(|batch| Records::new(batch.records, batch.acknowledged))
        .all(|record| match record {
            Ok(record) if record.key.is_empty() => record.claimed_hash().hash < HASH_SPACE,
            Ok(record) => record.claimed_hash() == hasher.hash(record.key),
            Err(_) => false,
        })
}

async fn propose(
    shared: &Arc<Shared>,
    endpoint: &Arc<Endpoint>,
    from: u64,
    body: Bytes,
    results: bool,
) -> Outcome {
    let (group, replica) = (&endpoint.group, &endpoint.group.replica);
    let elsewhere = || match replica.leadership.leader() {
        leader if leader == replica.node => Outcome::NotLeader(0),
        leader => Outcome::NotLeader(leader),
    };
    let Some(raft) = group.raft() else {
        return elsewhere();
    };
    if replica.lease.leading_term().is_none() || shared.check_open().is_err() {
        return elsewhere();
    }
    // Keeps later entries from overtaking those waiting for the group to wake.
    let turn = group.turn.lock().await;
    wake_group(group).await;
    if endpoint.shard.is_some() {
        let stored = stamp(body, &endpoint.stamper);
        let outcome = shared.proposer.request_execution(endpoint, stored, results);
        drop(turn);
        // The sender gives up on a leader change. Do the same, or a stalled host would tie up RPC
        // slots.
        let outcome = unless_replaced(outcome, replica.wait_for_new_leader(&[replica.node])).await;
        return outcome.and_then(Result::ok).unwrap_or(Outcome::Unknown);
    }
    let entry = body.slice(STORED_HEADER_BYTES..);
    let (sender, receiver) = oneshot::channel();
    let callback = Callback::new(move |result| drop(sender.send(result)));
    let stored = stamp(body, &endpoint.stamper);
    if raft
        .client_write_ff(Commands(stored), Some(callback))
        .await
        .is_err()
    {
        return Outcome::Unknown;
    }
    drop(turn);
    match receiver.await {
        Ok(Ok(response)) if matches!(response.data, Applied::Queued(false)) => Outcome::OutOfOrder,
        Ok(Ok(_)) if results => ask_host(shared, group.id, entry).await,
        // The sender was removed meanwhile and will never see the entry. Its retry is deduplicated,
        // and tells it of the removal.
        Ok(Ok(_)) if replica.removed_at(from).is_some() => Outcome::Unknown,
        Ok(Ok(_)) => Outcome::Applied(Bytes::new()),
        // Rejected before being appended.
        Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
            let leader = forward.leader_id.filter(|leader| *leader != replica.node);
            Outcome::NotLeader(leader.unwrap_or(0))
        }
        Ok(Err(_)) | Err(_) => Outcome::Unknown,
    }
}

/// Applies this leader's timestamp and seed, and clears the forwarding header.
fn stamp(body: Bytes, stamper: &Stamper) -> Bytes {
    let mut bytes = body
        .try_into_mut()
        .unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    stamper.stamp(&mut bytes[STORED_HEADER_BYTES..]);
    bytes[..ADDRESS_BYTES].fill(0);
    bytes.freeze()
}

/// Requests the results of an entry that is already in the event queue.
async fn ask_host(shared: &Arc<Shared>, group: u32, entry: Bytes) -> Outcome {
    let (ticket, results) = shared.results.open(group);
    if shared.find(group).is_none() {
        // The group closed before the ticket was registered.
        shared.results.forget(ticket);
        return Outcome::Unknown;
    }
    shared.events.push(Event::ResultsWanted {
        group,
        ticket,
        entry,
    });
    match timeout(RESULTS_WAIT, results).await {
        Ok(Ok(results)) => Outcome::Applied(results),
        Ok(Err(_)) | Err(_) => {
            shared.results.forget(ticket);
            Outcome::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use raft_kv_transport::FIRST_CLIENT_NODE as CLIENT;

    use super::authorize_client;
    use crate::entries::ENTRY_HEADER_BYTES;

    const BATCH_BYTES: u32 = 64;

    fn is_allowed(senders: &[u64], results: bool) -> bool {
        let mut entry = vec![0; ENTRY_HEADER_BYTES];
        for sender in senders {
            let end = entry.len() + BATCH_BYTES as usize;
            entry.put_u32_le(BATCH_BYTES);
            entry.put_u64_le(*sender);
            entry.put_u32_le(1);
            entry.resize(end, 0);
        }
        authorize_client(CLIENT, None, &entry, results).is_ok()
    }

    #[test]
    fn a_client_may_use_only_its_own_session() {
        assert!(is_allowed(&[CLIENT, CLIENT], true));
        assert!(!is_allowed(&[CLIENT], false));
        for senders in [&[][..], &[1], &[CLIENT, CLIENT + 1]] {
            assert!(!is_allowed(senders, true), "{senders:?}");
        }
    }
}
