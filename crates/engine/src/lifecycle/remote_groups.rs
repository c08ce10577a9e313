//! Registers groups without a local replica for forwarding.

use std::sync::Arc;

use crate::entries::Stamper;
use crate::error::EngineError;
use crate::groups::{CommandQueue, RemoteGroup};

use crate::lifecycle::opening::check_group_number;
use crate::network::Member;
use crate::node::Shared;

/// Sets a remote group's members. An empty list unregisters the group.
pub(crate) async fn set_remote_members(
    shared: Arc<Shared>,
    id: u32,
    members: Vec<Member>,
) -> Result<(), EngineError> {
    check_group_number(id)?;
    let _held = shared.locks.hold(id).await;
    let others = members.iter().filter(|it| it.node != shared.identity.node);
    let others = others.cloned().collect();
    shared.update_remote(id, |known| match known {
        _ if members.is_empty() => None,
        Some(known) => {
            known.set_members(others);
            Some(known)
        }
        None => {
            let stamper = Arc::new(Stamper::new(shared.options.world.clone()));
            let queue = CommandQueue::new(id, stamper, shared.proposer.flights.take(id));
            Some(Arc::new(RemoteGroup::new(queue, others)))
        }
    })
}
