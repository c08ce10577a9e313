//! Connects the transport's inbound traffic to the engine.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use raft_kv_transport::{
    Handler, NodeFault, Note, PeerIdentity, PeerState, RefusalReason, RefusedStream, Request,
    Response, SnapshotStream, is_client,
};

use crate::host::{Caller, Event, PeerChange, StreamRefusal};
use crate::incoming::calls::handle_call;
use crate::incoming::host_calls::dispatch_to_host;
use crate::incoming::requests::handle_request;
use crate::incoming::rights::{Rights, RoleRights};
use crate::incoming::snapshots::receive_snapshot;
use crate::network::{IncomingPieces, fault, method};
use crate::node::Shared;

/// The engine RPCs that clients may call. The host has its own allowlist for host calls. Each of
/// these must check the caller's [`Rights`], except `PROGRESS`, which reveals only a log index.
const CLIENT_METHODS: [u32; 6] = [
    method::COMMANDS,
    method::PROGRESS,
    method::VALUES,
    method::CLIENT_LEASES,
    method::INVALIDATIONS,
    method::RECORDS,
];

/// The transport's [`Handler`]. Holds the engine weakly.
pub(crate) struct Receiver {
    shared: Weak<Shared>,
    roles: Vec<Arc<RoleRights>>,
}

impl Receiver {
    pub(crate) fn new(shared: &Arc<Shared>, roles: Vec<RoleRights>) -> Self {
        Self {
            shared: Arc::downgrade(shared),
            roles: roles.into_iter().map(Arc::new).collect(),
        }
    }

    fn shared(&self) -> Option<Arc<Shared>> {
        self.shared.upgrade()
    }
}

impl IncomingPieces for SnapshotStream {
    fn start_at(&mut self, offset: u64) {
        SnapshotStream::start_at(self, offset);
    }

    fn next(&mut self) -> BoxFuture<'_, Option<std::io::Result<Bytes>>> {
        let next = SnapshotStream::next(self);
        next.map(|piece| piece.map(|piece| piece.map_err(std::io::Error::other)))
            .boxed()
    }
}

impl Handler for Receiver {
    fn request(
        &self,
        from: &PeerIdentity,
        group: u32,
        request: Request,
    ) -> BoxFuture<'static, Response> {
        let Some(shared) = self.shared() else {
            return std::future::ready(Response::Failed("closed".into())).boxed();
        };
        if matches!(request, Request::Vote(_) | Request::PreVote(_)) {
            // The candidate may have restarted at a new address.
            shared.learn_address(from.node, &from.address);
        }
        handle_request(shared, from.node, group, request).boxed()
    }

    fn node_call(
        &self,
        from: &PeerIdentity,
        method: u32,
        body: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, NodeFault>> {
        let Some(shared) = self.shared() else {
            return std::future::ready(Err(fault(fault::CLOSED, "closed"))).boxed();
        };
        let client = is_client(from.node);
        let member = !client && from.cluster != 0 && from.cluster == shared.cluster();
        if member {
            shared.learn_address(from.node, &from.address);
        }
        if method == method::HOST {
            let caller = Caller {
                node: from.node,
                incarnation: from.incarnation,
                member,
                role: from.role,
            };
            return dispatch_to_host(shared, caller, body).boxed();
        }
        let is_client_call = client && CLIENT_METHODS.contains(&method);
        if !member && !is_client_call {
            let what = "the caller is not a member of this cluster";
            return std::future::ready(Err(fault(fault::ENGINE, what))).boxed();
        }
        // An unknown role has no rights.
        let role = (from.role).map(|index| self.roles.get(index).cloned().unwrap_or_default());
        let from = from.node;
        async move {
            let answered = handle_call(shared, from, Rights(role.as_deref()), method, body).await;
            answered.map_err(|error| fault(fault::ENGINE, &error.to_string()))
        }
        .boxed()
    }

    fn note(&self, from: &PeerIdentity, group: u32, note: Note) {
        tracing::debug!(node = from.node, group, kind = note.kind, "an unknown note");
    }

    fn snapshot(
        &self,
        from: &PeerIdentity,
        header: Bytes,
        pieces: SnapshotStream,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        let Some(shared) = self.shared() else {
            return std::future::ready(Err("closed".into())).boxed();
        };
        let from = from.node;
        receive_snapshot(shared, from, header, pieces).boxed()
    }

    fn peer_changed(&self, node: u64, state: PeerState) {
        let Some(shared) = self.shared() else { return };
        shared.quiescer.peer_changed(node);
        let (state, incarnation) = match state {
            PeerState::Up => {
                let nodes = shared.nodes.get();
                let incarnation = nodes.and_then(|nodes| nodes.incarnation(node));
                (PeerChange::Up, incarnation.unwrap_or(0))
            }
            PeerState::Down { .. } => (PeerChange::Down, 0),
            PeerState::Restarted { incarnation } => (PeerChange::Restarted, incarnation),
        };
        shared.events.push(Event::PeerChanged {
            node,
            state,
            incarnation: incarnation as u32,
        });
    }

    fn refused(&self, refused: RefusedStream) {
        let Some(shared) = self.shared() else { return };
        let RefusedStream {
            node,
            address,
            refusal,
        } = refused;
        let reason = match refusal.reason {
            RefusalReason::OtherName => StreamRefusal::OtherName,
            RefusalReason::OtherCluster => StreamRefusal::OtherCluster,
            RefusalReason::OtherProcess | RefusalReason::DuplicateNode => {
                StreamRefusal::OtherProcess
            }
            RefusalReason::Tls => StreamRefusal::Tls,
            RefusalReason::LostNode => StreamRefusal::Lost,
            RefusalReason::NoCommonVersion | RefusalReason::Malformed => StreamRefusal::Protocol,
            // Dialling our own address is not an error.
            RefusalReason::OwnNode => return,
            _ => StreamRefusal::Other,
        };
        let text = format!("{address}: {refusal}");
        if refusal.reason == RefusalReason::OtherProcess && !refusal.by_this_node {
            // Two processes with one node id could vote twice. The one that a peer rejects stops,
            // even if it started first.
            return shared.journal.supersede(&text);
        }
        shared
            .events
            .push(Event::StreamRefused { node, reason, text });
    }
}
