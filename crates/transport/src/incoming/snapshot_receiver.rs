//! Receives snapshots from other nodes.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::handshake::{first, validate_hello};
use super::slots::Admission;
use crate::connecting::Credential;
use crate::error::{Refusal, RefusalReason};
use crate::limits::SNAPSHOT_HEADER_BYTES_MAX;
use crate::messages::convert::snapshot_fault;
use crate::messages::wire::snapshot_frame::Kind as Frame;
use crate::messages::wire::snapshot_reply::Kind as Reply;
use crate::messages::{PeerIdentity, Replies, SnapshotStream, refusal_to_wire, reply, wire};
use crate::names::is_client;
use crate::nodes::Core;

/// A transfer has three replies: hello, start offset and result.
const REPLIES_MAX: usize = 3;

/// Validates the sender and spawns a task that receives the snapshot.
pub(crate) async fn accept(
    core: &Arc<Core>,
    mut inbound: Streaming<wire::SnapshotFrame>,
    admission: Option<Admission>,
    credential: Credential,
) -> Result<BoxStream<'static, Result<wire::SnapshotReply, Status>>, Status> {
    let (hello, refusal) = match first(&mut inbound).await?.kind {
        Some(Frame::Hello(hello)) => (Some(hello), None),
        Some(Frame::Refusal(refusal)) => (None, Some(refusal)),
        _ => (None, None),
    };
    let validated = validate_hello(core, hello, refusal, credential)
        .await?
        .and_then(|peer| {
            if peer.cluster == 0 || core.cluster() == 0 || is_client(peer.node) {
                let text = "both nodes must belong to a cluster to transfer a snapshot".to_owned();
                return Err(Refusal::ours(RefusalReason::NoCluster, text));
            }
            Ok(peer)
        });
    let peer = match validated {
        Ok(peer) => peer,
        Err(refusal) => {
            let refusal = reply(Reply::Refusal(refusal_to_wire(&refusal)));
            return Ok(stream::once(std::future::ready(Ok(refusal))).boxed());
        }
    };
    admission.as_ref().inspect(|admission| admission.admit());
    let (replies, mut outgoing) = mpsc::channel(REPLIES_MAX);
    // The channel is empty, so this cannot fail.
    let _ = replies.try_send(reply(Reply::Hello(core.hello(peer.node))));
    core.spawn(serve(core.clone(), peer, inbound, replies));
    Ok(stream::poll_fn(move |context| outgoing.poll_recv(context))
        .map(Ok)
        .boxed())
}

async fn serve(
    core: Arc<Core>,
    peer: PeerIdentity,
    inbound: Streaming<wire::SnapshotFrame>,
    replies: Replies,
) {
    let receiving = receive_chunks(&core, &peer, inbound, replies.clone());
    let result = tokio::select! {
        () = core.until_closed() => return,
        () = replies.closed() => return,
        result = receiving => result,
    };
    let result = match result {
        Ok(answer) if answer.len() <= SNAPSHOT_HEADER_BYTES_MAX => Reply::Done(answer),
        Ok(_) => Reply::Fault(snapshot_fault("the response is too long")),
        Err(text) => Reply::Fault(snapshot_fault(&text)),
    };
    // The channel has capacity, so this fails only if the sender has disconnected.
    let _ = replies.try_send(reply(result));
}

async fn receive_chunks(
    core: &Core,
    peer: &PeerIdentity,
    mut inbound: Streaming<wire::SnapshotFrame>,
    replies: Replies,
) -> Result<Bytes, String> {
    let next = inbound.message().map_err(|status| status.to_string());
    let header = match next.await?.and_then(|frame| frame.kind) {
        Some(Frame::Header(header)) if header.len() <= SNAPSHOT_HEADER_BYTES_MAX => header,
        _ => return Err("a snapshot does not begin with a header".to_owned()),
    };
    let chunks = SnapshotStream::new(inbound, replies);
    core.handler.snapshot(peer, header, chunks).await
}
