//! `NativeEngine` methods for connections and RPCs between nodes.

use std::time::Duration;

use bytes::Bytes;
use napi::{
    Env,
    bindgen_prelude::{Buffer, Either, Null, Object},
};
use napi_derive::napi;
use raft_kv_engine::{CallResponse, ListenOptions, RoleRights, TlsOptions};

use crate::{
    arguments::{integer_between, member_or_client, node, nodes},
    delivery::Copied,
    engine::NativeEngine,
    errors::{Result, from_engine, invalid},
    limits::{CALL_WAIT_MS_MAX, INTEGER_MAX},
    promise::promise,
};

/// Certificates and key, as PEM.
#[napi(object)]
pub struct NativeTls {
    /// The trusted certificate authorities.
    pub ca: String,
    /// Authorities that are trusted only for connections from clients. May be empty.
    pub client_ca: String,
    /// Like `clientCa`, for each role.
    pub role_cas: Vec<String>,
    /// This node's certificate.
    pub cert: String,
    /// This node's private key.
    pub key: String,
    /// The name expected in every node's certificate. Defaults to the dialled host.
    pub server_name: Either<String, Null>,
}

/// The keyspaces of a role, by name. "*" means all.
#[napi(object, object_to_js = false)]
pub struct NativeRights {
    /// The keyspaces that it may read, including those that it may write.
    pub read: Vec<String>,
    /// The keyspaces that it may write.
    pub write: Vec<String>,
}

/// Where to listen for other nodes.
#[napi(object, object_to_js = false)]
pub struct NativeListenOptions {
    /// The local host and port.
    pub listen: String,
    /// The address that peers should dial, if it differs from `listen`.
    pub advertise: Either<String, Null>,
    /// Null disables encryption.
    pub tls: Either<NativeTls, Null>,
    /// The rights of each role in `tls`.
    pub roles: Vec<NativeRights>,
}

fn into_option<T>(value: Either<T, Null>) -> Option<T> {
    match value {
        Either::A(value) => Some(value),
        Either::B(Null) => None,
    }
}

impl From<NativeListenOptions> for ListenOptions {
    fn from(options: NativeListenOptions) -> Self {
        Self {
            listen: options.listen,
            advertise: into_option(options.advertise),
            tls: into_option(options.tls).map(Into::into),
            roles: options.roles.into_iter().map(Into::into).collect(),
        }
    }
}

impl From<NativeRights> for RoleRights {
    fn from(rights: NativeRights) -> Self {
        Self {
            read: rights.read.into_iter().collect(),
            write: rights.write.into_iter().collect(),
        }
    }
}

impl From<NativeTls> for TlsOptions {
    fn from(tls: NativeTls) -> Self {
        Self {
            ca: tls.ca.into(),
            client_ca: tls.client_ca.into(),
            role_cas: tls.role_cas.into_iter().map(Into::into).collect(),
            certificate: tls.cert.into(),
            key: tls.key.into(),
            server_name: into_option(tls.server_name),
        }
    }
}

/// Derives certificates accepted by every node that shares one of these 32-byte seeds. Peers that
/// share only one of `clientSeeds`, or of a role's seeds, are accepted as clients.
#[napi(catch_unwind)]
pub fn shared_tls(seeds: &[u8], client_seeds: &[u8], roles: Vec<Buffer>) -> Result<NativeTls> {
    let roles = roles.iter().map(|it| split_seeds(it));
    let roles = roles.collect::<Result<Vec<_>>>()?;
    let tls =
        TlsOptions::shared_with_roles(split_seeds(seeds)?, split_seeds(client_seeds)?, &roles)
            .map_err(|error| invalid(error.to_string()))?;
    let text = |pem: Vec<u8>| String::from_utf8_lossy(&pem).into_owned();
    Ok(NativeTls {
        ca: text(tls.ca),
        client_ca: text(tls.client_ca),
        role_cas: tls.role_cas.into_iter().map(text).collect(),
        cert: text(tls.certificate),
        key: text(tls.key),
        server_name: tls.server_name.map_or(Either::B(Null), Either::A),
    })
}

fn split_seeds(bytes: &[u8]) -> Result<&[[u8; 32]]> {
    match bytes.as_chunks::<32>() {
        (seeds, []) => Ok(seeds),
        _ => Err(invalid("each seed must be 32 bytes long")),
    }
}

/// An RPC response and the identity of the node that sent it.
#[napi(object, object_from_js = false)]
pub struct NativeAddressResponse {
    /// The node's id.
    pub node: f64,
    /// The node's incarnation.
    pub incarnation: f64,
    /// The node's cluster id, or 0 if it has not joined one.
    pub cluster: f64,
    /// The node's advertised address.
    pub address: String,
    /// The response body.
    pub body: Buffer,
}

impl From<CallResponse> for NativeAddressResponse {
    fn from(answered: CallResponse) -> Self {
        Self {
            node: answered.node as f64,
            incarnation: answered.incarnation as f64,
            cluster: answered.cluster as f64,
            address: answered.address,
            body: answered.body.to_vec().into(),
        }
    }
}

pub fn wait(milliseconds: f64) -> Result<Duration> {
    integer_between("timeoutMs", milliseconds, 1, CALL_WAIT_MS_MAX).map(Duration::from_millis)
}

#[napi]
impl NativeEngine {
    /// Starts listening for peers and resolves to the advertised address. Call it only once. Fails
    /// with `ADDRESS_IN_USE` or `INVALID_OPTION`.
    #[napi(catch_unwind, ts_return_type = "Promise<string>")]
    pub fn listen<'env>(
        &self,
        env: &'env Env,
        options: NativeListenOptions,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let listening = engine.clone();
        promise(env, &engine, async move {
            listening.listen(options.into()).await
        })
    }

    /// Lets a client dial members. Call it once, instead of `listen`.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn start_dialing<'env>(
        &self,
        env: &'env Env,
        tls: Either<NativeTls, Null>,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let starting = engine.start_dialing(into_option(tls).map(Into::into));
        promise(env, &engine, starting)
    }

    /// Durably sets the cluster id. Fails with `CLUSTER_MISMATCH` if a different one is set.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn set_cluster<'env>(&self, env: &'env Env, cluster: f64) -> Result<Object<'env>> {
        let (engine, cluster) = (self.delivery.engine()?, node("cluster", cluster)?);
        let setting = engine.clone();
        promise(
            env,
            &engine,
            async move { setting.set_cluster(cluster).await },
        )
    }

    /// Sets a node's current address, overriding the addresses in group memberships.
    #[napi(catch_unwind)]
    pub fn set_node_address(&self, node: f64, address: String) -> Result<()> {
        let node = self::node("node", node)?;
        self.delivery.with_engine(|engine| {
            engine.set_node_address(node, &address);
            Ok(())
        })
    }

    /// Closes the streams to a node that has left the cluster.
    #[napi(catch_unwind)]
    pub fn forget_node(&self, node: f64) -> Result<()> {
        let node = self::node("node", node)?;
        self.delivery.with_engine(|engine| {
            engine.forget_node(node);
            Ok(())
        })
    }

    /// Returns the known nodes that have no stream to this one.
    #[napi(catch_unwind)]
    pub fn silent_nodes(&self) -> Result<Vec<f64>> {
        let silent = self.delivery.engine()?.silent_nodes();
        Ok(silent.into_iter().map(|node| node as f64).collect())
    }

    /// Durably marks nodes as permanently lost. They are never accepted or dialled again.
    #[napi(catch_unwind, ts_return_type = "Promise<void>")]
    pub fn mark_nodes_lost<'env>(&self, env: &'env Env, nodes: Vec<f64>) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let nodes = self::nodes("nodes", &nodes)?.into_iter().collect();
        let handle = engine.clone();
        promise(
            env,
            &engine,
            async move { handle.mark_nodes_lost(nodes).await },
        )
    }

    /// Simulates a partition until the next call: closes and blocks outgoing streams to `to` and
    /// incoming streams from `from`. The engine must be listening.
    #[napi(catch_unwind)]
    pub fn cut_off(&self, to: Vec<f64>, from: Vec<f64>) -> Result<()> {
        let to: Vec<u64> = nodes("to", &to)?.into_iter().collect();
        let from: Vec<u64> = nodes("from", &from)?.into_iter().collect();
        self.delivery.with_engine(|engine| {
            engine
                .cut_off(&to, &from)
                .map_err(|error| from_engine(&error))
        })
    }

    /// Sends an RPC to a node's host, which receives a "call" event. Resolves to the response.
    #[napi(catch_unwind, ts_return_type = "Promise<Buffer>")]
    pub fn call_node<'env>(
        &self,
        env: &'env Env,
        node: f64,
        body: &[u8],
        timeout_ms: f64,
    ) -> Result<Object<'env>> {
        let (engine, node) = (self.delivery.engine()?, member_or_client("node", node)?);
        let (body, wait) = (Bytes::copy_from_slice(body), wait(timeout_ms)?);
        let calling = engine.clone();
        promise(env, &engine, async move {
            calling.call_node(node, &body, wait).await.map(Copied)
        })
    }

    /// Reads stored values from a node's engine, without involving its host.
    #[napi(catch_unwind, ts_return_type = "Promise<Buffer>")]
    pub fn read_values<'env>(
        &self,
        env: &'env Env,
        node: f64,
        keys: &[u8],
        timeout_ms: f64,
    ) -> Result<Object<'env>> {
        let (engine, node) = (self.delivery.engine()?, self::node("node", node)?);
        let reading = engine.read_values(node, Bytes::copy_from_slice(keys), wait(timeout_ms)?);
        promise(env, &engine, async move { reading.await.map(Copied) })
    }

    /// Sends an RPC to the node at an address, which may be this node.
    #[napi(catch_unwind, ts_return_type = "Promise<NativeAddressResponse>")]
    pub fn call_address<'env>(
        &self,
        env: &'env Env,
        address: String,
        body: &[u8],
        timeout_ms: f64,
    ) -> Result<Object<'env>> {
        let engine = self.delivery.engine()?;
        let (body, wait) = (Bytes::copy_from_slice(body), wait(timeout_ms)?);
        let calling = engine.clone();
        promise(env, &engine, async move {
            let answer = calling.call_address(&address, &body, wait).await;
            answer.map(NativeAddressResponse::from)
        })
    }

    /// Returns each host's address if the name resolved to several hosts when last dialled.
    #[napi(catch_unwind)]
    pub fn resolved_addresses(&self, address: String) -> Result<Vec<String>> {
        self.delivery
            .with_engine(|engine| Ok(engine.resolved_addresses(&address)))
    }

    /// Replies to a "call" event.
    #[napi(catch_unwind)]
    pub fn answer_call(&self, ticket: f64, body: &[u8]) -> Result<()> {
        let ticket = integer_between("ticket", ticket, 1, INTEGER_MAX)?;
        let body = Bytes::copy_from_slice(body);
        self.delivery.with_engine(|engine| {
            // The caller may have stopped waiting.
            engine.answer_host_call(ticket, body);
            Ok(())
        })
    }
}
