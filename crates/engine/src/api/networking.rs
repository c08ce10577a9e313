//! Engine methods for listening, cluster identity, peer addresses and host-to-host RPCs.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use raft_kv_transport::{Identity, TlsOptions, Transport, TransportOptions};

use crate::api::engine::Engine;
use crate::error::EngineError;
use crate::health::monitor_links;
use crate::host::Caller;
use crate::incoming::{Receiver, RoleRights, dispatch_to_host};
use crate::limits::IDENTITY_BITS;
use crate::network::{CallResponse, Nodes, from_fault, method, transport_error, with_wait};
use crate::node::{Location, Shared, Work};
use crate::world::spawn;

/// Longer than between members, so that a brief stall does not make all clients reconnect at once.
const CLIENT_PING_INTERVAL: Duration = Duration::from_millis(400);

/// Allows for a member's queue of TLS handshakes after a restart.
const CLIENT_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Where to listen for other nodes.
#[derive(Clone, Debug)]
pub struct ListenOptions {
    /// Local host and port; port 0 picks a free one.
    pub listen: String,
    /// Where others reach this node, if that is another address.
    pub advertise: Option<String>,
    /// Certificates and key. Without them, traffic is unencrypted.
    pub tls: Option<TlsOptions>,
    /// The rights of each role in `tls`.
    pub roles: Vec<RoleRights>,
}

impl Engine {
    /// Starts listening and returns the advertised address. May be called once.
    pub fn listen(&self, options: ListenOptions) -> Work<String> {
        self.0.run(listen(self.0.clone(), options))
    }

    /// Lets a client dial members. Called once, instead of [`Engine::listen`].
    pub fn start_dialing(&self, tls: Option<TlsOptions>) -> Work<()> {
        self.0.run(start_dialing(self.0.clone(), tls))
    }

    /// Permanently assigns this node to a cluster. Durable on return.
    pub fn set_cluster(&self, cluster: u64) -> Work<()> {
        self.0.run(set_cluster(self.0.clone(), cluster))
    }

    /// Sets a node's address, overriding memberships. Also connects, so that the host learns
    /// whether the node is up.
    pub fn set_node_address(&self, node: u64, address: &str) {
        let shared = &self.0;
        shared.learn_address(node, address);
        if let Some(nodes) = shared.nodes.get().filter(|_| node != shared.identity.node) {
            nodes.watch(node);
            // While this thread syncs, it serves no peer. In a cluster it is therefore faster to
            // leave syncs to the journal's thread.
            if !matches!(shared.options.location, Location::Memory) {
                shared.journal.disable_inline_syncs();
            }
        }
    }

    /// Disconnects from a node that has left.
    pub fn forget_node(&self, node: u64) {
        self.0.addresses.forget(node);
        if let Some(nodes) = self.0.nodes.get() {
            nodes.forget(node);
        }
    }

    /// Known nodes that have no stream with this one.
    #[must_use]
    pub fn silent_nodes(&self) -> Vec<u64> {
        let nodes = self.0.nodes.get();
        nodes.map_or_else(Vec::new, |nodes| nodes.transport().disconnected_nodes())
    }

    /// For tests: blocks outgoing streams to `to` and incoming streams from `from`, replacing any
    /// earlier partition.
    pub fn cut_off(&self, to: &[u64], from: &[u64]) -> Result<(), EngineError> {
        nodes(&self.0)?.transport().cut_off(to, from);
        Ok(())
    }

    /// Calls a node's host, this node's included, and returns its answer.
    pub fn call_node(&self, node: u64, body: &[u8], wait: Duration) -> Work<Bytes> {
        let (shared, body) = (self.0.clone(), with_wait(body, wait));
        self.0.run(async move {
            shared.check_open()?;
            if node == shared.identity.node {
                return call_self(shared, body).await;
            }
            let nodes = nodes(&shared)?;
            nodes.call_for_host(node, method::HOST, body, wait).await
        })
    }

    /// Reads stored values from another node's engine. `incoming/value_reads.rs` has the formats.
    /// The future must run on the engine's runtime.
    pub fn read_values(
        &self,
        node: u64,
        keys: Bytes,
        wait: Duration,
    ) -> impl Future<Output = Result<Bytes, EngineError>> + use<> {
        let nodes = self.0.check_open().and_then(|()| nodes(&self.0));
        async move { nodes?.call_for_host(node, method::VALUES, keys, wait).await }
    }

    /// Calls the host of whatever node is at an address, this node included.
    pub fn call_address(&self, address: &str, body: &[u8], wait: Duration) -> Work<CallResponse> {
        let (shared, body) = (self.0.clone(), with_wait(body, wait));
        let address = address.to_owned();
        self.0.run(async move {
            shared.check_open()?;
            let nodes = nodes(&shared)?;
            let answered = nodes.call_host_at(&address, body.clone(), wait).await?;
            if let Some(answered) = answered {
                return Ok(answered);
            }
            Ok(CallResponse {
                node: shared.identity.node,
                incarnation: u64::from(shared.identity.incarnation),
                cluster: shared.cluster(),
                address: nodes.transport().advertised(),
                body: call_self(shared, body).await?,
            })
        })
    }

    /// The individual addresses of a name that resolved to several when last dialled.
    #[must_use]
    pub fn resolved_addresses(&self, address: &str) -> Vec<String> {
        let nodes = self.0.nodes.get();
        nodes.map_or_else(Vec::new, |it| it.transport().resolved_addresses(address))
    }

    /// Replies to a `Call` event. Returns whether the caller is still waiting.
    pub fn answer_host_call(&self, ticket: u64, body: Bytes) -> bool {
        self.0.calls.answer(ticket, body)
    }
}

async fn call_self(shared: Arc<Shared>, body: Bytes) -> Result<Bytes, EngineError> {
    let caller = Caller {
        node: shared.identity.node,
        incarnation: u64::from(shared.identity.incarnation),
        member: shared.cluster() != 0,
        role: None,
    };
    let answer = dispatch_to_host(shared, caller, body).await;
    answer.map_err(from_fault)
}

fn nodes(shared: &Shared) -> Result<Arc<Nodes>, EngineError> {
    let nodes = shared.nodes.get().cloned();
    nodes.ok_or_else(|| EngineError::NotSent("this node is not listening".into()))
}

/// The identity for the node's only transport. The caller holds the identity lock until it has
/// called [`install`].
fn transport_identity(shared: &Shared) -> Result<Identity, EngineError> {
    shared.check_open()?;
    if shared.nodes.get().is_some() {
        return Err(EngineError::InvalidArgument(
            "this node is already listening".into(),
        ));
    }
    Ok(Identity {
        cluster_name: shared.identity.cluster_name.clone(),
        cluster: shared.cluster(),
        node: shared.identity.node,
        incarnation: shared.identity.incarnation.into(),
    })
}

fn install(shared: &Shared, transport: Transport) {
    let nodes = Arc::new(Nodes::new(transport, shared.addresses.clone()));
    // Neither is set yet, as `transport_identity` has checked.
    drop(shared.nodes.set(nodes.clone()));
    shared.links.connect(nodes.clone());
    let known = shared.addresses.nodes();
    known.into_iter().for_each(|node| nodes.watch(node));
}

async fn start_dialing(shared: Arc<Shared>, tls: Option<TlsOptions>) -> Result<(), EngineError> {
    let _guard = shared.identity_lock.lock().await;
    let options = TransportOptions {
        tls,
        ping_interval: CLIENT_PING_INTERVAL,
        connect_timeout: CLIENT_CONNECT_TIMEOUT,
        ..TransportOptions::new("", transport_identity(&shared)?)
    };
    let receiver = Arc::new(Receiver::new(&shared, Vec::new()));
    let transport = Transport::dial_only(&options, receiver, shared.runtime.clone());
    install(&shared, transport.map_err(transport_error)?);
    Ok(())
}

async fn listen(shared: Arc<Shared>, options: ListenOptions) -> Result<String, EngineError> {
    let _guard = shared.identity_lock.lock().await;
    if shared.options.is_client {
        return Err(EngineError::InvalidArgument(
            "a client cannot listen".into(),
        ));
    }
    let identity = transport_identity(&shared)?;
    let advertises = options.advertise.is_some();
    let receiver = Arc::new(Receiver::new(&shared, options.roles));
    let options = TransportOptions {
        advertise: options.advertise,
        tls: options.tls,
        ..TransportOptions::new(options.listen, identity)
    };
    let transport = Transport::bind(options, receiver, shared.runtime.clone());
    let transport = transport.map_err(transport_error)?;
    if !advertises && transport.address().ip().is_unspecified() {
        let what = "other nodes cannot reach a wildcard address: set the advertise option";
        transport.close().await;
        return Err(EngineError::InvalidOption(what.into()));
    }
    transport.refuse_nodes(&shared.lost.all());
    let advertised = transport.advertised();
    install(&shared, transport);
    spawn(monitor_links(Arc::downgrade(&shared)));
    Ok(advertised)
}

async fn set_cluster(shared: Arc<Shared>, cluster: u64) -> Result<(), EngineError> {
    let _guard = shared.identity_lock.lock().await;
    shared.check_open()?;
    if cluster == 0 || cluster >> IDENTITY_BITS != 0 {
        return Err(EngineError::InvalidArgument(format!(
            "{cluster} is not a valid cluster id"
        )));
    }
    let stored = shared.cluster();
    if stored != 0 && stored != cluster {
        return Err(EngineError::OtherCluster(format!(
            "this node's data belongs to cluster {stored}, not to {cluster}"
        )));
    }
    if stored == 0 {
        shared.save_identity(cluster).await?;
        shared.cluster.store(cluster, Ordering::SeqCst);
    }
    match shared.nodes.get() {
        Some(nodes) => nodes
            .transport()
            .set_cluster(cluster)
            .map_err(transport_error),
        None => Ok(()),
    }
}
