//! The hello exchange that starts an inbound stream.

use std::sync::Arc;

use tonic::{Status, Streaming};

use crate::connecting::Credential;
use crate::error::{Refusal, RefusalReason, truncate_text};
use crate::limits::HELLO_TIMEOUT;
use crate::messages::{PeerIdentity, refusal_from_wire, wire};
use crate::names::is_client;
use crate::nodes::{CUT_OFF, Core};

/// Reads a stream's first message, subject to the hello timeout.
pub(crate) async fn first<T>(inbound: &mut Streaming<T>) -> Result<T, Status> {
    tokio::time::timeout(HELLO_TIMEOUT, inbound.message())
        .await
        .map_err(|_| Status::deadline_exceeded("no hello"))??
        .ok_or_else(|| Status::invalid_argument("no hello"))
}

/// Validates the dialer's hello and reports a refusal by either side. The caller must send an
/// `Ok(Err(_))` refusal to the dialer.
///
/// Refusals that involve a client are not reported, because some of them make a member stop.
pub(crate) async fn validate_hello(
    core: &Arc<Core>,
    hello: Option<wire::Hello>,
    refusal: Option<wire::Refusal>,
    credential: Credential,
) -> Result<Result<PeerIdentity, Refusal>, Status> {
    let (node, address) = hello
        .as_ref()
        .map_or((0, ""), |hello| (hello.node, hello.address.as_str()));
    if core.partitions.from(node) {
        return Err(Status::unavailable(CUT_OFF));
    }
    if let Some(hello) = hello.as_ref().filter(|hello| is_client(hello.node)) {
        let role = match credential {
            Credential::Role(index) => Some(index),
            Credential::Member | Credential::Client => None,
        };
        let admitted = core.admit(hello, 0).await;
        return Ok(admitted.map(|peer| PeerIdentity { role, ..peer }));
    }
    if credential != Credential::Member {
        let text =
            "a client secret does not allow membership: give all members the same option secret";
        return Ok(Err(Refusal::ours(RefusalReason::Tls, text.to_owned())));
    }
    if let Some(refusal) = refusal {
        let refusal = refusal_from_wire(refusal);
        core.events.report(node, address, &refusal);
        return Err(Status::aborted("refused"));
    }
    let validated = match &hello {
        Some(hello) => core.admit(hello, 0).await,
        None => Err(Refusal::ours(
            RefusalReason::Malformed,
            "a stream does not begin with a hello".to_owned(),
        )),
    };
    if let Err(refusal) = &validated {
        core.events.report(node, truncate_text(address), refusal);
    }
    Ok(validated)
}
