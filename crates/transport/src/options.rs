//! Transport configuration.

use std::fmt;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Needed because the kernel accepts connections for a frozen process, which then never responds.
const FIRST_STREAM_TIMEOUT: Duration = Duration::from_millis(500);

const PING_INTERVAL: Duration = Duration::from_millis(200);

const IDLE_PING_SPACING: Duration = Duration::from_millis(500);

const PINGS_UNANSWERED_MAX: u32 = 5;

const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);

const CLIENTS_MAX: usize = 4096;

const CLIENT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Certificates and key, as PEM; see [`TransportOptions::tls`].
#[derive(Clone)]
pub struct TlsOptions {
    /// The trusted CA certificates.
    pub ca: Vec<u8>,
    /// CA certificates that are trusted only for inbound connections from clients. May be empty.
    pub client_ca: Vec<u8>,
    /// Like `client_ca`, for each role. The handler learns the index of a client's role.
    pub role_cas: Vec<Vec<u8>>,
    /// This node's certificate, followed by any intermediates.
    pub certificate: Vec<u8>,
    /// This node's private key.
    pub key: Vec<u8>,
    /// The name to verify in every node's certificate. Defaults to the dialled host name or IP
    /// address.
    pub server_name: Option<String>,
}

impl fmt::Debug for TlsOptions {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("TlsOptions")
            .field("server_name", &self.server_name)
            .finish_non_exhaustive()
    }
}

/// A node's identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster's name.
    pub cluster_name: String,
    /// The cluster id, or 0 if the node has no cluster yet.
    pub cluster: u64,
    /// The node id. Must not be 0.
    pub node: u64,
    /// Incremented each time the data directory is opened. Two processes must never share a value.
    pub incarnation: u64,
}

/// Transport configuration.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// The `host:port` to listen on. Port 0 picks a free port.
    pub listen: String,
    /// The address that peers dial. Defaults to the bound address.
    pub advertise: Option<String>,
    /// Enables mutual TLS. Without it, traffic is neither encrypted nor authenticated.
    pub tls: Option<TlsOptions>,
    /// This node's identity.
    pub identity: Identity,
    /// The data format version of the upper layers. Sent to peers but not checked here.
    pub format_version: u32,
    /// Time between two pings while the peer owes a response or a pong.
    pub ping_interval: Duration,
    /// Time between two pings on a member's idle stream, per known node. The cost of idle pings
    /// therefore does not grow with the cluster.
    pub idle_ping_spacing: Duration,
    /// Consecutive pings without any inbound frame after which a peer is considered down.
    pub pings_unanswered_max: u32,
    /// Timeout for establishing a connection.
    pub connect_timeout: Duration,
    /// How long requests wait for the first stream to a peer.
    pub first_stream_timeout: Duration,
    /// Maximum reconnect backoff.
    pub reconnect_backoff_max: Duration,
    /// Maximum number of client connections.
    pub clients_max: usize,
    /// Maximum bytes buffered for all clients together.
    pub client_bytes_max: usize,
}

impl TransportOptions {
    /// Creates options with default settings.
    #[must_use]
    pub fn new(listen: impl Into<String>, identity: Identity) -> Self {
        Self {
            listen: listen.into(),
            advertise: None,
            tls: None,
            identity,
            format_version: 1,
            ping_interval: PING_INTERVAL,
            idle_ping_spacing: IDLE_PING_SPACING,
            pings_unanswered_max: PINGS_UNANSWERED_MAX,
            connect_timeout: CONNECT_TIMEOUT,
            first_stream_timeout: FIRST_STREAM_TIMEOUT,
            reconnect_backoff_max: RECONNECT_BACKOFF_MAX,
            // Leave half of the file descriptors to storage, members and the application.
            clients_max: CLIENTS_MAX.min(open_files_max() / 2),
            client_bytes_max: CLIENT_BYTES_MAX,
        }
    }
}

fn open_files_max() -> usize {
    #[cfg(unix)]
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        return usize::try_from(limit).unwrap_or(usize::MAX);
    }
    usize::MAX
}
