//! Answers a follower's requests for read leases.

use bytes::{Bytes, BytesMut};

use crate::groups::wake_group;
use crate::network::lease_messages::{decode_requests, put_reply};
use crate::node::Shared;
use crate::shards::LeaseObstacle;

/// Returns the response, or `None` if the call is malformed.
pub(super) fn handle_lease_requests(shared: &Shared, from: u64, body: Bytes) -> Option<Bytes> {
    let (number, requests) = decode_requests(body)?;
    let mut response = BytesMut::new();
    for request in requests {
        let group = shared.find(request.group);
        if request.reads_per_second == 0 {
            if let Some(group) = group {
                group.replica.read_grants.release(from, number);
            }
            continue;
        }
        let Some(group) = group else {
            put_reply(&mut response, Err(LeaseObstacle::Pending));
            continue;
        };
        let reply = group.replica.grant_read_lease(from, number, &request);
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
