//! Limits that are exported or shared by several modules.

use std::time::Duration;

/// Oldest supported protocol version, that of 0.5.0.
pub const PROTOCOL_MIN: u32 = 3;

/// Newest supported protocol version. Every release raises it, so that the handshake identifies it.
pub const PROTOCOL_MAX: u32 = 4;

/// Size up to which items are batched into one frame.
pub const FRAME_BYTES_MAX: usize = 128 * 1024;

/// Maximum item size: the largest command plus entry and append overhead.
pub const ITEM_BYTES_MAX: usize = 66 * 1024 * 1024;

/// Maximum size of a decoded message: an unsplit item plus the frame's other fields.
pub const DECODE_BYTES_MAX: usize = 1024 * 1024;

/// Send queue size per peer. An empty queue accepts one item of any size.
pub const QUEUE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Send queue length per peer.
pub const QUEUE_ITEMS_MAX: usize = 64 * 1024;

/// Maximum number of requests awaiting a response from one peer.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 64 * 1024;

/// Node calls handled concurrently per stream. Further calls are queued.
pub const CALLS_HANDLED_MAX: usize = 1024;

/// Raft requests handled concurrently per stream, counted separately for those with and without
/// entries. Further requests are rejected.
pub const REQUESTS_HANDLED_MAX: usize = 16 * 1024;

/// Total size of concurrently handled requests at which further ones are rejected.
pub const REQUEST_BYTES_HANDLED_MAX: usize = 48 * 1024 * 1024;

/// Maximum size of a snapshot chunk.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 256 * 1024;

/// Concurrent snapshot transfers to one peer.
pub const SNAPSHOTS_PER_PEER_MAX: usize = 4;

/// Maximum size of a snapshot's header and of the receiver's response.
pub const SNAPSHOT_HEADER_BYTES_MAX: usize = 512 * 1024;

/// Maximum length of a cluster name.
pub const CLUSTER_NAME_BYTES_MAX: usize = 255;

/// Maximum length of an address: a 253-byte host name, a colon and a port.
pub const ADDRESS_BYTES_MAX: usize = 259;

/// Maximum length of the text of a refusal or fault.
pub const TEXT_BYTES_MAX: usize = 1024;

/// HTTP/2 stream window, which bounds the data sent to a receiver that is not reading.
pub const STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// HTTP/2 connection window.
pub const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// Maximum size of an HTTP/2 data frame.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 128 * 1024;

/// Time allowed for the hello exchange, on both sides.
pub const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the refusing side waits for the peer to read the refusal and disconnect.
pub const REFUSAL_LINGER: Duration = Duration::from_secs(1);

/// Interval of the dialer's HTTP/2 pings on all connections except those between members. Both
/// sides rely on them to detect a dead connection.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Timeout of an HTTP/2 ping.
pub const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time between two pings on an idle stream between members.
pub const IDLE_PING_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// Replaces [`KEEPALIVE_INTERVAL`] for a stream between members. Protocol pings detect its failure
/// much earlier, so this only frees the dead connection.
pub const MEMBER_KEEPALIVE_INTERVAL: Duration = IDLE_PING_INTERVAL_MAX.saturating_mul(2);
