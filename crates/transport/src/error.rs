//! Transport errors, grouped by how the caller should react.

use std::fmt;
use std::sync::Arc;

/// A failure to bind or reconfigure a transport.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    /// Another process or transport is listening on the address.
    #[error("the address {0} is in use")]
    AddressInUse(String),
    /// The address is not local, or binding it is not permitted.
    #[error("cannot listen at {address}: {reason}")]
    CannotListen {
        /// The requested address.
        address: String,
        /// The operating system's error message.
        reason: String,
    },
    /// The certificates or the key cannot be parsed, or do not match.
    #[error("invalid TLS configuration: {0}")]
    InvalidTls(String),
    /// An option is invalid.
    #[error("{0}")]
    InvalidOption(String),
    /// The node already belongs to another cluster.
    #[error("this node already belongs to cluster {stored} and cannot join {given}")]
    ClusterFixed {
        /// The current cluster id.
        stored: u64,
        /// The requested cluster id.
        given: u64,
    },
}

impl TransportError {
    /// The error's code in the public API.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            TransportError::AddressInUse(_) => "ADDRESS_IN_USE",
            TransportError::CannotListen { .. } => "CANNOT_LISTEN",
            TransportError::InvalidTls(_) => "INVALID_TLS",
            TransportError::InvalidOption(_) => "INVALID_ARGUMENT",
            TransportError::ClusterFixed { .. } => "CLUSTER_MISMATCH",
        }
    }
}

/// Why a stream was refused. The discriminants are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u32)]
#[non_exhaustive]
pub enum RefusalReason {
    /// Any other reason, including those added by newer versions.
    Other = 0,
    /// The cluster names differ.
    OtherName = 1,
    /// The cluster names match but the cluster ids differ.
    OtherCluster = 2,
    /// The supported protocol versions do not overlap.
    NoCommonVersion = 3,
    /// The node dialled one of its own addresses.
    OwnNode = 4,
    /// A different node was expected at the address.
    OtherNode = 5,
    /// Another process is registered for this node id. The refused one is older or runs on a copied
    /// data directory, and must stop participating.
    OtherProcess = 6,
    /// Both sides have the same node id: one runs on a copy of the other's data directory.
    DuplicateNode = 7,
    /// A message violates the protocol.
    Malformed = 8,
    /// A node without a cluster may only make node calls.
    NoCluster = 9,
    /// One side was declared lost, and the cluster was recovered without it.
    LostNode = 10,
    /// One side rejects the other's certificate or does not use TLS.
    Tls = 11,
    /// The member has no capacity for another client.
    TooManyClients = 12,
}

impl RefusalReason {
    /// Decodes the wire representation.
    pub(crate) fn from_number(number: u32) -> Self {
        match number {
            1 => RefusalReason::OtherName,
            2 => RefusalReason::OtherCluster,
            3 => RefusalReason::NoCommonVersion,
            4 => RefusalReason::OwnNode,
            5 => RefusalReason::OtherNode,
            6 => RefusalReason::OtherProcess,
            7 => RefusalReason::DuplicateNode,
            8 => RefusalReason::Malformed,
            9 => RefusalReason::NoCluster,
            10 => RefusalReason::LostNode,
            11 => RefusalReason::Tls,
            12 => RefusalReason::TooManyClients,
            _ => RefusalReason::Other,
        }
    }
}

/// One node's refusal to communicate with another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The machine-readable reason.
    pub reason: RefusalReason,
    /// A human-readable explanation.
    pub text: String,
    /// True if this node refused, false if the peer did.
    pub by_this_node: bool,
}

impl Refusal {
    /// Creates a refusal by this node.
    pub(crate) fn ours(reason: RefusalReason, text: String) -> Self {
        Self {
            reason,
            text,
            by_this_node: true,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let who = if self.by_this_node {
            "this"
        } else {
            "the other"
        };
        write!(formatter, "refused by {who} node: {}", self.text)
    }
}

/// An error returned by the method of a node call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text} ({code})")]
pub struct NodeFault {
    /// A method-specific error code.
    pub code: u32,
    /// A human-readable explanation.
    pub text: String,
}

/// Why a call failed. Each variant states whether the peer may have executed the request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer is down. The request was not sent.
    #[error("unreachable: {0}")]
    Unreachable(Arc<str>),
    /// The send queue is full or too many calls are in flight. The request was not sent.
    #[error("the send queue for the peer is full")]
    Overloaded,
    /// The request exceeds the size limit and was not sent.
    #[error("a message of {0} bytes is too long")]
    TooLong(usize),
    /// One side has no cluster yet, so only node calls are allowed. The request was not executed.
    #[error("this node or the peer has no cluster yet")]
    NoCluster,
    /// One side refused the stream. The request was not executed.
    #[error("{0}")]
    Refused(Arc<Refusal>),
    /// The peer disconnected or restarted. It may have received the request.
    #[error("connection lost: {0}")]
    Lost(Arc<str>),
    /// The deadline passed. The peer may have received the request.
    #[error("the request timed out")]
    TimedOut,
    /// The peer does not know this request type. The request was not executed.
    #[error("the peer does not support this request type")]
    Unsupported,
    /// The peer executed the node call, which returned an error.
    #[error("{0}")]
    Failed(NodeFault),
    /// The peer's response violates the protocol.
    #[error("malformed response: {0}")]
    Malformed(&'static str),
    /// The transport is closed or the peer was forgotten. The request was not sent.
    #[error("closed")]
    Closed,
}

impl CallError {
    /// Whether it is unknown if the peer executed the request.
    #[must_use]
    pub fn outcome_unknown(&self) -> bool {
        matches!(
            self,
            CallError::Lost(_) | CallError::TimedOut | CallError::Malformed(_)
        )
    }

    pub(crate) fn unreachable(reason: impl AsRef<str>) -> Self {
        CallError::Unreachable(Arc::from(truncate_text(reason.as_ref())))
    }
}

/// Why a snapshot transfer did not complete.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The connection failed.
    #[error("{0}")]
    Call(#[from] CallError),
    /// The sender could not read the snapshot.
    #[error("cannot read the snapshot: {0}")]
    Source(Arc<std::io::Error>),
    /// The receiver rejected the snapshot.
    #[error("the receiver failed: {0}")]
    Receiver(String),
    /// A chunk has a bad checksum, or the chunks are not contiguous.
    #[error("corrupted in transit: {0}")]
    Damaged(&'static str),
}

/// Returns a refusal if the stream ended because the peer sent an undecodable or oversized message.
pub(crate) fn undecodable(status: &tonic::Status) -> Option<Refusal> {
    // Connection errors have a source; decoder errors do not.
    let is_connection = std::error::Error::source(status).is_some();
    let is_decoder = matches!(
        status.code(),
        tonic::Code::Internal | tonic::Code::OutOfRange
    );
    (is_decoder && !is_connection).then(|| {
        let text = format!("the peer's message cannot be decoded: {}", status.message());
        Refusal::ours(RefusalReason::Malformed, truncate_text(&text).to_owned())
    })
}

/// Truncates text to the wire limit, at a character boundary.
pub(crate) fn truncate_text(text: &str) -> &str {
    let mut end = text.len().min(crate::limits::TEXT_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Formats an error with its chain of causes, which tonic omits from its messages.
pub(crate) fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let next = error.to_string();
        if !text.ends_with(&next) {
            text.push_str(": ");
            text.push_str(&next);
        }
        cause = error.source();
    }
    text
}
