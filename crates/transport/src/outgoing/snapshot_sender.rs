//! Sends each snapshot on a dedicated connection, so that its data and flow control cannot delay
//! requests and pings.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::dialer::{status_to_error, validate_hello};
use crate::error::{CallError, Refusal, SnapshotError, with_causes};
use crate::limits::{
    HELLO_TIMEOUT, KEEPALIVE_INTERVAL, REFUSAL_LINGER, SNAPSHOT_CHUNK_BYTES_MAX,
    SNAPSHOT_HEADER_BYTES_MAX,
};
use crate::messages::wire::snapshot_frame::Kind as Frame;
use crate::messages::wire::snapshot_reply::Kind as Reply;
use crate::messages::{refusal_to_wire, wire};
use crate::nodes::{Core, PeerChannel};

/// Chunks of a snapshot that are read ahead of the network.
const READ_AHEAD_CHUNKS_MAX: usize = 2;

type Frames = mpsc::Sender<wire::SnapshotFrame>;
type Replies = Streaming<wire::SnapshotReply>;

/// Implements [`crate::Peer::send_snapshot`].
pub(crate) async fn send_snapshot<F, S>(
    core: Arc<Core>,
    channel: Arc<PeerChannel>,
    header: Bytes,
    chunks: F,
) -> Result<Bytes, SnapshotError>
where
    F: FnOnce(u64) -> S + Send,
    S: Stream<Item = io::Result<Bytes>> + Send,
{
    if header.len() > SNAPSHOT_HEADER_BYTES_MAX {
        return Err(CallError::TooLong(header.len()).into());
    }
    let stream = channel.outbox(&core, true)?;
    if !channel.is_up() {
        return Err(CallError::unreachable("not connected yet").into());
    }
    let permits = channel.snapshots.clone();
    let _permit = permits.try_acquire_owned().map_err(|error| match error {
        tokio::sync::TryAcquireError::Closed => CallError::Closed,
        tokio::sync::TryAcquireError::NoPermits => CallError::Overloaded,
    })?;
    tokio::select! {
        biased;
        () = stream.closed() => Err(lost("the node disconnected")),
        result = transfer(&core, &channel, header, chunks) => result,
    }
}

fn lost(reason: &str) -> SnapshotError {
    SnapshotError::Call(CallError::Lost(reason.into()))
}

fn frame(kind: Frame) -> wire::SnapshotFrame {
    wire::SnapshotFrame { kind: Some(kind) }
}

async fn transfer<F, S>(
    core: &Arc<Core>,
    channel: &PeerChannel,
    header: Bytes,
    chunks: F,
) -> Result<Bytes, SnapshotError>
where
    F: FnOnce(u64) -> S + Send,
    S: Stream<Item = io::Result<Bytes>> + Send,
{
    let address = channel.address();
    let mut client = core.connector.connect(&address, KEEPALIVE_INTERVAL).await?;
    let (frames, mut outgoing) = mpsc::channel(READ_AHEAD_CHUNKS_MAX);
    let outgoing = stream::poll_fn(move |context| outgoing.poll_recv(context));
    // The channel is empty and its receiver is alive, so this cannot fail.
    let _ = frames.try_send(frame(Frame::Hello(core.hello(channel.node()))));
    let handshake = async {
        let mut replies = client.snapshot(outgoing).await?;
        let first = replies.message().await?;
        Ok::<_, Status>((replies, first.and_then(|reply| reply.kind)))
    };
    let (mut replies, first) = tokio::time::timeout(HELLO_TIMEOUT, handshake)
        .await
        .map_err(|_| CallError::unreachable("the handshake timed out"))?
        .map_err(|status| status_to_error(&status))?;
    let (hello, refusal) = match first {
        Some(Reply::Hello(hello)) => (Some(hello), None),
        Some(Reply::Refusal(refusal)) => (None, Some(refusal)),
        _ => (None, None),
    };
    if let Err(refusal) = validate_hello(core, &address, channel.node(), hello, refusal).await {
        if refusal.by_this_node {
            refuse(frames, &mut replies, &refusal).await;
        }
        return Err(CallError::Refused(Arc::new(refusal)).into());
    }
    let _ = frames.send(frame(Frame::Header(header))).await;
    let start = match next(&mut replies).await? {
        Progress::Start(start) => start,
        Progress::Done(answer) => return Ok(answer),
    };
    let sending = send_chunks(frames, start, chunks(start));
    tokio::pin!(sending);
    let mut sent = false;
    loop {
        tokio::select! {
            result = &mut sending, if !sent => { result?; sent = true; }
            progress = next(&mut replies) => match progress? {
                Progress::Done(answer) => return Ok(answer),
                Progress::Start(_) => return Err(SnapshotError::Damaged("duplicate start")),
            }
        }
    }
}

async fn refuse(frames: Frames, replies: &mut Replies, refusal: &Refusal) {
    let _ = frames
        .send(frame(Frame::Refusal(refusal_to_wire(refusal))))
        .await;
    drop(frames);
    let ended = async { while let Ok(Some(_)) = replies.message().await {} };
    // The stream ends even if the peer never reads the refusal.
    let _ = tokio::time::timeout(REFUSAL_LINGER, ended).await;
}

enum Progress {
    Start(u64),
    Done(Bytes),
}

async fn next(replies: &mut Replies) -> Result<Progress, SnapshotError> {
    let reply = replies.message().await;
    let reply = reply.map_err(|status| lost(&with_causes(&status)))?;
    match reply.and_then(|reply| reply.kind) {
        Some(Reply::Start(start)) => Ok(Progress::Start(start)),
        Some(Reply::Done(answer)) => Ok(Progress::Done(answer)),
        Some(Reply::Fault(fault)) => Err(SnapshotError::Receiver(fault.text)),
        _ => Err(lost("the receiver disconnected")),
    }
}

/// Sends the chunks. A disconnect is not an error here, because the reply stream reports its cause.
async fn send_chunks(
    frames: Frames,
    start: u64,
    chunks: impl Stream<Item = io::Result<Bytes>> + Send,
) -> Result<(), SnapshotError> {
    let mut offset = start;
    tokio::pin!(chunks);
    while let Some(chunk) = chunks.next().await {
        let mut rest = chunk.map_err(|error| SnapshotError::Source(Arc::new(error)))?;
        while !rest.is_empty() {
            let bytes = rest.split_to(rest.len().min(SNAPSHOT_CHUNK_BYTES_MAX));
            let length = bytes.len() as u64;
            let chunk = wire::SnapshotChunk {
                offset,
                checksum: crc32fast::hash(&bytes),
                bytes,
            };
            if frames.send(frame(Frame::Chunk(chunk))).await.is_err() {
                return Ok(());
            }
            offset += length;
        }
    }
    let end = wire::SnapshotEnd { length: offset };
    let _ = frames.send(frame(Frame::End(end))).await;
    Ok(())
}
