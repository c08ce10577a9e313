//! The crate's entry point.

use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::{Certificate, Identity as Credentials, Server, ServerTlsConfig};

use crate::connecting::{Connector, CredentialVerifier};
use crate::error::{CallError, TransportError, with_causes};
use crate::handler::Handler;
use crate::incoming::{self, Acceptor};
use crate::limits::{
    ADDRESS_BYTES_MAX, CLUSTER_NAME_BYTES_MAX, CONNECTION_WINDOW_BYTES, HTTP2_FRAME_BYTES_MAX,
    STREAM_WINDOW_BYTES,
};
use crate::messages::link::LinkServer;
use crate::messages::wire::item::Kind;
use crate::messages::{LocalIdentity, PeerIdentity, convert, wire};
use crate::names::is_client;
use crate::nodes::{Core, Event, PeerChannel, dispatch_events};
use crate::options::{TlsOptions, TransportOptions};
use crate::outgoing;
use crate::peer::Peer;
use crate::statistics::{PeerStatistics, RoundTrips};

/// Concurrent HTTP/2 streams per inbound connection.
const STREAMS_PER_CONNECTION_MAX: u32 = 16;

/// How long `close` waits for inbound connections to end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A node's network endpoint, which owns the listener and all streams. Dropping it closes it
/// without waiting.
pub struct Transport {
    core: Arc<Core>,
    address: SocketAddr,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Transport")
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

fn listen(address: &str) -> Result<(StdListener, SocketAddr), TransportError> {
    let failed = |error: io::Error| match error.kind() {
        io::ErrorKind::AddrInUse => TransportError::AddressInUse(address.to_owned()),
        _ => TransportError::CannotListen {
            address: address.to_owned(),
            reason: error.to_string(),
        },
    };
    let listener = StdListener::bind(address).map_err(failed)?;
    listener.set_nonblocking(true).map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

fn server(tls: Option<&TlsOptions>) -> Result<Server, TransportError> {
    let server = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(HTTP2_FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX);
    let Some(tls) = tls else {
        return Ok(server);
    };
    let trusted = [&tls.ca, &tls.client_ca].into_iter().chain(&tls.role_cas);
    let trusted: Vec<&[u8]> = trusted.map(Vec::as_slice).collect();
    let config = ServerTlsConfig::new()
        .identity(Credentials::from_pem(&tls.certificate, &tls.key))
        .client_ca_root(Certificate::from_pem(trusted.join(&b'\n')))
        .client_auth_optional(false);
    server
        .tls_config(config)
        .map_err(|error| TransportError::InvalidTls(with_causes(&error)))
}

fn validate_options(options: &TransportOptions) -> Result<(), TransportError> {
    let invalid = |text: &str| Err(TransportError::InvalidOption(text.to_owned()));
    let identity = &options.identity;
    if identity.node == 0 {
        return invalid("the node id must not be 0");
    }
    if identity.cluster_name.len() > CLUSTER_NAME_BYTES_MAX {
        return invalid("the cluster's name is too long");
    }
    let durations = [
        options.ping_interval,
        options.connect_timeout,
        options.first_stream_timeout,
        options.reconnect_backoff_max,
    ];
    if durations.iter().any(Duration::is_zero) || options.pings_unanswered_max == 0 {
        return invalid("intervals, timeouts and the unanswered ping limit must not be 0");
    }
    Ok(())
}

impl Transport {
    /// Starts listening. Streams and the handler run on `runtime`, which needs I/O and timers
    /// enabled.
    ///
    /// # Errors
    /// If the address cannot be bound, or an option or the TLS configuration is invalid.
    pub fn bind(
        options: TransportOptions,
        handler: Arc<dyn Handler>,
        runtime: Handle,
    ) -> Result<Self, TransportError> {
        validate_options(&options)?;
        let server = server(options.tls.as_ref())?;
        let credentials = CredentialVerifier::new(options.tls.as_ref())?;
        let (listener, address) = listen(&options.listen)?;
        let transport = Self::start(&options, address, handler, runtime)?;
        let serving = serve(&transport.core, server, credentials, listener).map_err(|error| {
            TransportError::CannotListen {
                address: options.listen,
                reason: error.to_string(),
            }
        })?;
        transport.tasks.lock().insert(0, serving);
        Ok(transport)
    }

    /// Creates a client's transport. It ignores [`TransportOptions::listen`], and its address is
    /// unspecified.
    ///
    /// # Errors
    /// If the node id is not a client's, or an option or the TLS configuration is invalid.
    pub fn dial_only(
        options: &TransportOptions,
        handler: Arc<dyn Handler>,
        runtime: Handle,
    ) -> Result<Self, TransportError> {
        validate_options(options)?;
        if !is_client(options.identity.node) {
            let text = "only a client can dial without listening".to_owned();
            return Err(TransportError::InvalidOption(text));
        }
        Self::start(options, ([0, 0, 0, 0], 0).into(), handler, runtime)
    }

    fn start(
        options: &TransportOptions,
        address: SocketAddr,
        handler: Arc<dyn Handler>,
        runtime: Handle,
    ) -> Result<Self, TransportError> {
        let connector = Connector::new(options.tls.as_ref(), options.connect_timeout);
        let advertised = options
            .advertise
            .clone()
            .unwrap_or_else(|| address.to_string());
        if advertised.len() > ADDRESS_BYTES_MAX {
            let text = "the advertised address is too long".to_owned();
            return Err(TransportError::InvalidOption(text));
        }
        connector
            .endpoint(&advertised)
            .map_err(|text| match options.tls {
                Some(_) => TransportError::InvalidTls(text),
                None => TransportError::InvalidOption(text),
            })?;
        let local_identity = LocalIdentity {
            identity: options.identity.clone(),
            instance: rand::random(),
            format_version: options.format_version,
            address: advertised,
        };
        let (events, queue) = mpsc::unbounded_channel();
        let core = Core::new(
            local_identity,
            handler.clone(),
            runtime,
            connector,
            options,
            events,
            outgoing::dial,
        );
        let dispatching = core.spawn(dispatch_events(handler, queue));
        Ok(Self {
            core,
            address,
            tasks: Mutex::new(vec![dispatching]),
        })
    }

    /// Whether this node is a client.
    #[must_use]
    pub fn is_client(&self) -> bool {
        self.core.is_client()
    }

    /// The bound address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address advertised to peers.
    #[must_use]
    pub fn advertised(&self) -> String {
        self.core.local_identity.read().address.clone()
    }

    /// Records that this node has created or joined a cluster. Existing streams can then carry
    /// group messages.
    ///
    /// # Errors
    /// If the node already belongs to another cluster.
    pub fn set_cluster(&self, cluster: u64) -> Result<(), TransportError> {
        let mut local_identity = self.core.local_identity.write();
        let stored = local_identity.identity.cluster;
        if stored != 0 && stored != cluster {
            let given = cluster;
            return Err(TransportError::ClusterFixed { stored, given });
        }
        local_identity.identity.cluster = cluster;
        drop(local_identity);
        if stored != cluster {
            self.core.announce_to_all();
        }
        Ok(())
    }

    /// Returns a handle to a node. A new address replaces the previous one and fails the requests
    /// in flight to it.
    #[must_use]
    pub fn peer(&self, node: u64, address: &str) -> Peer {
        let channel = self.core.channel(node, address).unwrap_or_else(|| {
            let channel = PeerChannel::new(node, address, Arc::default());
            channel.close("closed");
            channel
        });
        channel.move_to(&self.core, address);
        Peer::new(self.core.clone(), channel)
    }

    /// Closes all streams with a node and discards its state. Existing [`Peer`] handles then fail
    /// with [`CallError::Closed`].
    pub fn forget(&self, node: u64) {
        self.core.forget(node);
    }

    /// Returns the known nodes that have no stream in either direction.
    #[must_use]
    pub fn disconnected_nodes(&self) -> Vec<u64> {
        self.core.disconnected_nodes()
    }

    /// Returns one address per host if the name in `address` last resolved to multiple hosts.
    #[must_use]
    pub fn resolved_addresses(&self, address: &str) -> Vec<String> {
        self.core
            .connector
            .resolved_addresses(address)
            .unwrap_or_default()
    }

    /// Calls the node at `address`, whatever its id, on a dedicated stream. Returns its identity
    /// and its response.
    ///
    /// # Errors
    /// As for [`Peer::call`], or [`crate::RefusalReason::OwnNode`] if the address is this node's.
    pub fn call_address(
        &self,
        address: &str,
        method: u32,
        body: Bytes,
        timeout: Duration,
    ) -> impl Future<Output = Result<(PeerIdentity, Bytes), CallError>> + Send + use<> {
        let (core, address) = (self.core.clone(), address.to_owned());
        async move {
            let deadline = Instant::now() + timeout;
            let call = Kind::Call(wire::NodeCall { method, body });
            tokio::select! {
                // `Closed` takes precedence if both branches are ready.
                biased;
                () = core.until_closed() => Err(CallError::Closed),
                result = tokio::time::timeout_at(
                    deadline.into(),
                    outgoing::call_once(&core, &address, call, deadline),
                ) => result.unwrap_or(Err(CallError::TimedOut)),
            }
        }
    }

    /// Calls a client on the stream that it opened to this node.
    ///
    /// # Errors
    /// As for [`Peer::call`]. A client without a stream is unreachable.
    pub fn call_client(
        &self,
        node: u64,
        method: u32,
        body: Bytes,
        deadline: Instant,
    ) -> impl Future<Output = Result<Bytes, CallError>> + Send + use<> {
        let call = Kind::Call(wire::NodeCall { method, body });
        let pending = self.core.clients.call(node, call);
        async move { convert::call_result_from_wire(pending?.wait(deadline).await?) }
    }

    /// Closes all streams with nodes that were declared lost, and refuses new ones.
    pub fn refuse_nodes(&self, nodes: &[u64]) {
        self.core.refuse_nodes(nodes);
    }

    /// For tests: blocks outbound streams to the nodes in `to` and inbound streams from those in
    /// `from`, until the next call. Existing streams close immediately. An incoming snapshot
    /// continues until its sender notices the partition.
    pub fn cut_off(&self, to: &[u64], from: &[u64]) {
        self.core.cut_off(to, from);
    }

    /// Returns the statistics of every peer.
    #[must_use]
    pub fn statistics(&self) -> Vec<PeerStatistics> {
        let channels = self.core.channels();
        channels
            .iter()
            .map(|channel| channel.statistics())
            .collect()
    }

    /// Returns each peer's ping latency since the previous call.
    #[must_use]
    pub fn take_round_trips(&self) -> Vec<RoundTrips> {
        let channels = self.core.channels();
        channels
            .iter()
            .map(|channel| channel.take_round_trips())
            .collect()
    }

    /// Closes all streams, fails pending calls and stops listening. Resolves once the handler has
    /// received the last event. Idempotent.
    pub async fn close(&self) {
        self.core.close();
        self.core.events.emit(Event::End);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for mut task in tasks {
            if tokio::time::timeout(CLOSE_TIMEOUT, &mut task)
                .await
                .is_err()
            {
                task.abort();
            }
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.core.close();
        self.core.events.emit(Event::End);
    }
}

fn serve(
    core: &Arc<Core>,
    server: Server,
    credentials: CredentialVerifier,
    listener: StdListener,
) -> io::Result<JoinHandle<()>> {
    let _context = core.runtime.enter();
    let listener = TcpListener::from_std(listener)?;
    let connections = incoming::connections(listener, core.clone());
    let service = LinkServer(Acceptor::new(core.clone(), credentials));
    let serving = core.clone();
    Ok(core.spawn(async move {
        let closed = serving.until_closed();
        let served = server
            .serve_with_incoming_shutdown(service, connections, closed)
            .await;
        if let Err(error) = served {
            tracing::error!(error = with_causes(&error), "the listener failed");
        }
    }))
}
