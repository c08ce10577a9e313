//! The server side of the gRPC service.

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{BoxStream, Map};
use tonic::transport::server::TlsConnectInfo;
use tonic::{Request, Status, Streaming};

use super::handshake::{first, validate_hello};
use super::receiver;
use super::slots::Admission;
use super::snapshot_receiver;
use crate::connecting::MemberVerifier;
use crate::error::{Refusal, RefusalReason};
use crate::messages::link::Link;
use crate::messages::{Frames, Outbox, PeerIdentity, refusal_to_wire, wire};
use crate::names::is_client;
use crate::nodes::{ClientStream, Core};

type Responses = Map<Frames, fn(wire::Frame) -> Result<wire::Frame, Status>>;

/// Validates the hello of each inbound stream, then passes the stream to a receiver task.
#[derive(Clone)]
pub(crate) struct Acceptor {
    core: Arc<Core>,
    members: MemberVerifier,
}

impl Acceptor {
    pub(crate) fn new(core: Arc<Core>, members: MemberVerifier) -> Self {
        Self { core, members }
    }

    /// Whether the request's connection was authenticated with a member's credentials.
    fn is_trusted<T>(&self, request: &Request<T>) -> bool {
        let tls = request.extensions().get::<TlsConnectInfo<Admission>>();
        let chain = tls.and_then(TlsConnectInfo::peer_certs);
        self.members.accepts(&chain.unwrap_or_default())
    }

    fn admit(
        &self,
        node: u64,
        is_lasting: bool,
        admission: Option<Admission>,
    ) -> Result<(), Refusal> {
        if !is_client(node) {
            admission.inspect(if is_lasting {
                Admission::admit_member_stream
            } else {
                Admission::admit
            });
            return Ok(());
        }
        let reserved = admission.zip(self.core.clients.reserve());
        if reserved.is_some_and(|(admission, slot)| admission.admit_client(slot)) {
            return Ok(());
        }
        let text = "the member has reached its limit of client connections".to_owned();
        let refusal = Refusal::ours(RefusalReason::TooManyClients, text);
        self.core.events.report(0, "a client", &refusal);
        Err(refusal)
    }
}

impl Link for Acceptor {
    type Responses = Responses;
    type Replies = BoxStream<'static, Result<wire::SnapshotReply, Status>>;

    async fn exchange(self, request: Request<Streaming<wire::Frame>>) -> Result<Responses, Status> {
        let admission = request.extensions().get::<Admission>().cloned();
        let is_trusted = self.is_trusted(&request);
        let mut inbound = request.into_inner();
        let first = first(&mut inbound).await?;
        // One-off calls go to an address rather than to a node.
        let is_lasting = first.hello.as_ref().is_some_and(|it| it.expected_node != 0);
        let validated = validate_hello(&self.core, first.hello, first.refusal, is_trusted).await?;
        let admit =
            |peer: PeerIdentity| self.admit(peer.node, is_lasting, admission).map(|()| peer);
        match validated.and_then(admit) {
            Ok(peer) => {
                let outbox = Outbox::new(self.core.counters(peer.node));
                let answers = outbox.response_frames().map(Ok as fn(_) -> _);
                let accepted = self
                    .core
                    .accept(&peer, &outbox)
                    .ok_or_else(|| Status::unavailable("closed"))?;
                self.core.announce_on(&outbox, peer.node);
                outbox.open();
                let core = self.core.clone();
                let client = is_client(peer.node).then(|| {
                    let key = (peer.node, accepted);
                    ClientStream::register(core.clients.clone(), key, outbox.clone(), is_lasting)
                });
                self.core.spawn(receiver::serve(
                    core, accepted, peer, inbound, outbox, client,
                ));
                Ok(answers)
            }
            Err(refusal) => {
                let outbox = Outbox::new(Arc::default());
                let answers = outbox.response_frames().map(Ok as fn(_) -> _);
                outbox.refuse(refusal_to_wire(&refusal));
                Ok(answers)
            }
        }
    }

    async fn snapshot(
        self,
        request: Request<Streaming<wire::SnapshotFrame>>,
    ) -> Result<Self::Replies, Status> {
        let admission = request.extensions().get::<Admission>().cloned();
        let is_trusted = self.is_trusted(&request);
        snapshot_receiver::accept(&self.core, request.into_inner(), admission, is_trusted).await
    }
}
