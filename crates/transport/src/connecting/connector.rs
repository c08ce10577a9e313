//! Client-side HTTP/2 and TLS configuration.

use std::net::SocketAddr;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::codegen::Service;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

use super::auth::AuthMode;
use super::resolver::Resolver;
use crate::error::{CallError, with_causes};
use crate::limits::{
    CONNECTION_WINDOW_BYTES, HTTP2_FRAME_BYTES_MAX, KEEPALIVE_TIMEOUT, STREAM_WINDOW_BYTES,
};
use crate::messages::link::LinkClient;
use crate::options::TlsOptions;

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// First byte of a TLS alert, which is how a TLS server responds to plaintext.
const TLS_ALERT: u8 = 21;

/// Opens outbound connections.
#[derive(Clone)]
pub(crate) struct Connector {
    /// Applies to both inbound and outbound connections.
    pub auth: AuthMode,
    tls: Option<ClientTlsConfig>,
    resolver: Resolver,
    http: HttpConnector<Resolver>,
    connect_timeout: Duration,
}

impl Connector {
    pub(crate) fn new(tls: Option<&TlsOptions>, connect_timeout: Duration) -> Self {
        let auth = AuthMode::of(tls);
        let tls = tls.map(|tls| {
            let config = ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(&tls.ca))
                .identity(Identity::from_pem(&tls.certificate, &tls.key))
                .timeout(connect_timeout);
            match &tls.server_name {
                Some(name) => config.domain_name(name),
                None => config,
            }
        });
        let resolver = Resolver::new();
        let mut http = HttpConnector::new_with_resolver(resolver.clone());
        http.enforce_http(false);
        http.set_nodelay(true);
        http.set_connect_timeout(Some(connect_timeout));
        Self {
            auth,
            tls,
            resolver,
            http,
            connect_timeout,
        }
    }

    /// Builds the endpoint for `address`. Fails if the address or the certificates are invalid.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))
            .map_err(|error| format!("{address} is not a valid address: {}", with_causes(&error)))?
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(HTTP2_FRAME_BYTES_MAX);
        match &self.tls {
            Some(tls) => endpoint
                .tls_config(tls.clone())
                .map_err(|error| with_causes(&error)),
            None => Ok(endpoint),
        }
    }

    /// Opens a new connection, which sends an HTTP/2 ping after a silence of `keepalive`.
    pub(crate) async fn connect(
        &self,
        address: &str,
        keepalive: Duration,
    ) -> Result<LinkClient, CallError> {
        let endpoint = self.endpoint(address).map_err(CallError::unreachable)?;
        let endpoint = endpoint.http2_keep_alive_interval(keepalive);
        let channel = endpoint.connect_with_connector(self.http.clone()).await;
        let channel = channel.map_err(|error| CallError::unreachable(with_causes(&error)))?;
        Ok(LinkClient::new(channel))
    }

    /// Returns one address per host if the name in `address` last resolved to multiple hosts.
    pub(crate) fn resolved_addresses(&self, address: &str) -> Option<Vec<String>> {
        let (name, port) = address.rsplit_once(':')?;
        let (hosts, port) = (self.resolver.distinct_hosts(name), port.parse().ok()?);
        let addresses = hosts
            .into_iter()
            .map(|it| SocketAddr::new(it, port).to_string());
        Some(addresses.collect())
    }

    /// Probes whether the peer requires TLS while this node has none. The HTTP/2 error alone does
    /// not show this, because it depends on which side failed first.
    pub(crate) async fn peer_requires_tls(&self, address: &str) -> bool {
        let probe = async {
            let uri = self.endpoint(address).ok()?.uri().clone();
            let mut stream = self.http.clone().call(uri).await.ok()?.into_inner();
            stream.write_all(HTTP2_PREFACE).await.ok()?;
            stream.read_u8().await.ok()
        };
        self.tls.is_none()
            && matches!(
                tokio::time::timeout(self.connect_timeout, probe).await,
                Ok(Some(TLS_ALERT))
            )
    }
}
