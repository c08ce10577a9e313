//! Answers the requests of followers and clients for read leases, and the polls of clients.

use bytes::{Bytes, BytesMut};

use crate::groups::wake_group;
use crate::incoming::rights::Rights;
use crate::network::invalidations::{Poll, encode_invalidation};
use crate::network::lease_messages::{decode_requests, put_reply};
use crate::node::Shared;
use crate::shards::LeaseObstacle;

/// Whether the sender of a request has a replica.
#[derive(Clone, Copy)]
pub(super) enum Holder {
    Follower,
    Client,
}

/// Returns the response, or `None` if the call is malformed.
pub(super) fn handle_lease_requests(
    shared: &Shared,
    holder: Holder,
    from: u64,
    rights: Rights<'_>,
    body: Bytes,
) -> Option<Bytes> {
    let (number, requests) = decode_requests(body)?;
    let mut response = BytesMut::new();
    for request in requests {
        let found = shared.find_shard(request.group);
        if request.reads_per_second == 0 {
            match (found, holder) {
                (Some((it, shard)), Holder::Follower) => {
                    it.replica.read_grants.release(shard.id, from, number)
                }
                (Some((it, shard)), Holder::Client) => it
                    .replica
                    .read_grants
                    .release_client(shard.id, from, number),
                (None, _) => {}
            }
            continue;
        }
        let Some((group, shard)) = found else {
            put_reply(&mut response, Err(LeaseObstacle::Pending));
            continue;
        };
        let reply = match holder {
            _ if !rights.may_read(shard.native.keyspace()) => Err(LeaseObstacle::Version),
            Holder::Follower => group
                .replica
                .grant_read_lease(&shard, from, number, &request),
            Holder::Client => (shared.granted_leases.mark())
                .map_err(|_| LeaseObstacle::Pending)
                .and_then(|()| {
                    group
                        .replica
                        .grant_client_lease(&shard, from, number, &request)
                }),
        };
        put_reply(&mut response, reply);
        // Read leases need the leader's own lease, which a quiescent group gives up.
        if matches!(reply, Ok(_) | Err(LeaseObstacle::Pending)) {
            group.replica.quiescence.touch();
            if !group.replica.quiescence.is_awake() {
                shared.spawn(async move { wake_group(&group).await });
            }
        }
    }
    Some(response.freeze())
}

/// Answers once there are writes to report. Returns `None` if the call is malformed.
pub(super) async fn handle_poll(
    shared: &Shared,
    from: u64,
    rights: Rights<'_>,
    body: Bytes,
) -> Option<Bytes> {
    let poll = Poll::decode(body)?;
    let invalidation = match shared.find_shard(poll.group) {
        Some((group, shard)) if rights.may_read(shard.native.keyspace()) => {
            group.replica.read_grants.poll(from, poll).await
        }
        _ => None,
    };
    Some(encode_invalidation(invalidation))
}
