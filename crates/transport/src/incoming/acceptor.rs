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
use crate::connecting::{Credential, CredentialVerifier};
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
    credentials: CredentialVerifier,
}

impl Acceptor {
    pub(crate) fn new(core: Arc<Core>, credentials: CredentialVerifier) -> Self {
        Self { core, credentials }
    }

    /// The credential with which the request's connection was authenticated.
    fn credential<T>(&self, request: &Request<T>) -> Result<Credential, Status> {
        let tls = request.extensions().get::<TlsConnectInfo<Admission>>();
        let chain = tls.and_then(TlsConnectInfo::peer_certs);
        let credential = self.credentials.identify(&chain.unwrap_or_default());
        credential.ok_or_else(|| Status::unauthenticated("unknown certificate"))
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
        let credential = self.credential(&request)?;
        let mut inbound = request.into_inner();
        let first = first(&mut inbound).await?;
        // One-off calls go to an address rather than to a node.
        let is_lasting = first.hello.as_ref().is_some_and(|it| it.expected_node != 0);
        let validated = validate_hello(&self.core, first.hello, first.refusal, credential).await?;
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
                let register = || {
                    let (clients, key) = (core.clients.clone(), (peer.node, accepted));
                    ClientStream::register(clients, key, peer.role, outbox.clone(), is_lasting)
                        .ok_or_else(|| {
                            core.release(accepted);
                            Status::permission_denied("the id belongs to a client of another role")
                        })
                };
                let client = is_client(peer.node).then(register).transpose()?;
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
        let credential = self.credential(&request)?;
        snapshot_receiver::accept(&self.core, request.into_inner(), admission, credential).await
    }
}
