//! Stateless validation of the hello, the first message of every stream.

use std::sync::Arc;

use super::wire;
use crate::error::{Refusal, RefusalReason};
use crate::limits::{ADDRESS_BYTES_MAX, CLUSTER_NAME_BYTES_MAX, PROTOCOL_MAX, PROTOCOL_MIN};
use crate::names::{NodeName, is_same_cluster_name};
use crate::options::Identity;

/// What to do about a peer from before 0.5.0.
const UPGRADE_ADVICE: &str = "Rolling upgrades work only from raft-kv 0.5.0: stop all nodes, \
    then start them with the new release. See docs/operations/upgrades.md";

/// How the releases up to 0.4.0 end their refusal, which has no advice.
const OUTDATED_REFUSAL_ENDS: [&str; 2] = [" 1 to 1", " 2 to 2"];

/// A peer's identity, as stated in its hello.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The node id.
    pub node: u64,
    /// The number of times its data directory has been opened.
    pub incarnation: u64,
    /// The cluster id, or 0 if the peer has no cluster yet.
    pub cluster: u64,
    /// The advertised address.
    pub address: Arc<str>,
    /// The highest protocol version that both sides support.
    pub protocol: u32,
    /// The data format version of the peer's upper layers.
    pub format_version: u32,
    /// The index of a client's role in `TlsOptions::role_cas`. It comes from the certificate, and
    /// never from the hello.
    pub role: Option<usize>,
}

impl PeerIdentity {
    /// Whether the peer belongs to `cluster`, which group messages require.
    pub(crate) fn shares_cluster(&self, cluster: u64) -> bool {
        self.cluster != 0 && self.cluster == cluster
    }
}

/// The identity that this node presents in its hello.
#[derive(Clone, Debug)]
pub(crate) struct LocalIdentity {
    pub identity: Identity,
    pub instance: u64,
    pub format_version: u32,
    pub address: String,
}

impl LocalIdentity {
    /// Builds the hello for `expected_node` (0 for any node).
    pub(crate) fn hello(&self, expected_node: u64) -> wire::Hello {
        wire::Hello {
            cluster_name: self.identity.cluster_name.clone(),
            cluster: self.identity.cluster,
            node: self.identity.node,
            incarnation: self.identity.incarnation,
            instance: self.instance,
            protocol_min: PROTOCOL_MIN,
            protocol_max: PROTOCOL_MAX,
            format_version: self.format_version,
            address: self.address.clone(),
            expected_node,
        }
    }

    /// Validates a peer's hello. `expected` is the required node id, or 0 for any node.
    pub(crate) fn validate(
        &self,
        hello: &wire::Hello,
        expected: u64,
    ) -> Result<PeerIdentity, Refusal> {
        let own = &self.identity;
        let refuse = |reason, text: String| Err(Refusal::ours(reason, text));
        if !is_well_formed(hello) {
            return refuse(RefusalReason::Malformed, "the hello is malformed".into());
        }
        let them = format!("{} at {}", NodeName(hello.node), hello.address);
        let us = format!("{} at {}", NodeName(own.node), self.address);
        let protocol =
            common_protocol(hello).ok_or_else(|| no_common_protocol(hello, &them, &us))?;
        if !is_same_cluster_name(&hello.cluster_name, &own.cluster_name) {
            return refuse(
                RefusalReason::OtherName,
                format!(
                    "{them} belongs to cluster {:?}, {us} to {:?}",
                    hello.cluster_name, own.cluster_name
                ),
            );
        }
        if hello.node == own.node && hello.instance == self.instance {
            return refuse(
                RefusalReason::OwnNode,
                format!("{them} is this node itself"),
            );
        }
        if hello.node == own.node {
            let text = "one of them has a copy of the other's data directory";
            return refuse(
                RefusalReason::DuplicateNode,
                format!("{them} and {us} have the same id: {text}"),
            );
        }
        if hello.cluster != own.cluster && hello.cluster != 0 && own.cluster != 0 {
            return refuse(
                RefusalReason::OtherCluster,
                format!(
                    "{them} belongs to another cluster named {:?} ({}) than {us} ({})",
                    own.cluster_name, hello.cluster, own.cluster
                ),
            );
        }
        if hello.expected_node != 0 && hello.expected_node != own.node {
            return refuse(
                RefusalReason::OtherNode,
                format!(
                    "{them} expected {} but found {us}",
                    NodeName(hello.expected_node)
                ),
            );
        }
        if expected != 0 && hello.node != expected {
            return refuse(
                RefusalReason::OtherNode,
                format!("{us} expected {} but found {them}", NodeName(expected)),
            );
        }
        Ok(PeerIdentity {
            node: hello.node,
            incarnation: hello.incarnation,
            cluster: hello.cluster,
            address: hello.address.as_str().into(),
            protocol,
            format_version: hello.format_version,
            role: None,
        })
    }
}

fn is_well_formed(hello: &wire::Hello) -> bool {
    // Larger ids would be rounded in JavaScript.
    (1..1 << 53).contains(&hello.node)
        && hello.address.len() <= ADDRESS_BYTES_MAX
        && hello.cluster_name.len() <= CLUSTER_NAME_BYTES_MAX
        && hello.protocol_min <= hello.protocol_max
}

/// The highest protocol version that both sides support.
fn common_protocol(hello: &wire::Hello) -> Option<u32> {
    let newest = hello.protocol_max.min(PROTOCOL_MAX);
    (newest >= hello.protocol_min.max(PROTOCOL_MIN)).then_some(newest)
}

fn no_common_protocol(hello: &wire::Hello, them: &str, us: &str) -> Refusal {
    let mut text = format!(
        "{them} speaks protocol {} to {}, {us} {PROTOCOL_MIN} to {PROTOCOL_MAX}",
        hello.protocol_min, hello.protocol_max
    );
    if hello.protocol_max < PROTOCOL_MIN {
        text = format!("{text}. {UPGRADE_ADVICE}");
    }
    Refusal::ours(RefusalReason::NoCommonVersion, text)
}

pub(crate) fn refusal_to_wire(refusal: &Refusal) -> wire::Refusal {
    wire::Refusal {
        reason: refusal.reason as u32,
        text: crate::error::truncate_text(&refusal.text).to_owned(),
    }
}

pub(crate) fn refusal_from_wire(refusal: wire::Refusal) -> Refusal {
    let reason = RefusalReason::from_number(refusal.reason);
    let mut text = crate::error::truncate_text(&refusal.text).to_owned();
    let is_outdated = OUTDATED_REFUSAL_ENDS.iter().any(|end| text.ends_with(end));
    if reason == RefusalReason::NoCommonVersion && is_outdated {
        text = format!("{text}. {UPGRADE_ADVICE}");
    }
    Refusal {
        reason,
        text,
        by_this_node: false,
    }
}
