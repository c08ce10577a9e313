//! Inbound TCP connections.
//!
//! Their number is bounded. A connection is aborted when the transport closes, when no hello is
//! accepted in time, when it loses its slot, or when the dialer's pings stop. Failed TLS handshakes
//! are reported, as are handshakes sent to a node without TLS.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::transport::server::Connected;

use super::slots::{Admission, Slot, Slots};
use crate::error::Refusal;
use crate::limits::HELLO_TIMEOUT;
use crate::nodes::Core;

/// Maximum number of open inbound connections, apart from those of admitted clients.
const CONNECTIONS_MAX: usize = 1024;

/// Upper bound for a TLS alert and the records before it. A client that presents a certificate, or
/// an empty certificate list, sends more.
const TLS_ALERT_BYTES_MAX: usize = 64;

/// Pause after a failed `accept`, for example when file descriptors run out.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// First byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 22;

/// Diagnoses a failed TLS handshake from the TCP level, where only its first message is readable.
struct HandshakeObserver {
    core: Arc<Core>,
    from: IpAddr,
    slot: Arc<Slot>,
    first: Option<u8>,
    answered: bool,
    /// Bytes received after this side's first write.
    bytes_after_reply: usize,
    /// Set when the server asks for connection info, which it does after the handshake.
    done: AtomicBool,
}

impl HandshakeObserver {
    fn received(&mut self, bytes: &[u8]) {
        self.first = self.first.or(bytes.first().copied());
        if self.answered {
            self.bytes_after_reply = self.bytes_after_reply.saturating_add(bytes.len());
        }
    }

    /// Why the handshake failed. `None` if it succeeded or the client sent nothing.
    fn refusal(&self) -> Option<Refusal> {
        let first = self.first?;
        let auth = self.core.connector.auth;
        if !auth.is_tls() {
            return (first == TLS_HANDSHAKE).then(|| auth.tls_mismatch());
        }
        if self.done.load(Ordering::Relaxed) {
            return None;
        }
        if first != TLS_HANDSHAKE {
            return Some(auth.tls_mismatch());
        }
        // A client that rejects the certificate sends an alert. Silence means that it gave up, for
        // example on a lossy link.
        if self.answered && self.bytes_after_reply == 0 {
            return None;
        }
        let refused_there = self.answered && self.bytes_after_reply <= TLS_ALERT_BYTES_MAX;
        let text = if refused_there {
            "the client rejected this node's certificate or disconnected"
        } else {
            "the client has no valid certificate from this node's certificate authority"
        };
        Some(auth.certificate_refusal(text, !refused_there))
    }
}

impl Drop for HandshakeObserver {
    fn drop(&mut self) {
        if *self.core.closed.borrow() || self.slot.is_displaced() {
            return;
        }
        if let Some(refusal) = self.refusal() {
            self.core.events.report(0, &self.from.to_string(), &refusal);
        }
    }
}

/// An accepted connection.
pub(crate) struct Socket {
    stream: TcpStream,
    /// Resolves when the connection must be aborted.
    end: BoxFuture<'static, ()>,
    aborted: bool,
    handshake: HandshakeObserver,
}

impl Socket {
    fn new(
        stream: TcpStream,
        mut closed: watch::Receiver<bool>,
        handshake: HandshakeObserver,
    ) -> Self {
        let slot = handshake.slot.clone();
        let end = async move {
            let rejected = async {
                let in_time = tokio::time::timeout(HELLO_TIMEOUT, slot.displaced()).await;
                if in_time.is_err() && slot.is_admitted() {
                    tokio::select! {
                        // It may have been displaced just before its admission.
                        () = slot.displaced() => {}
                        () = slot.silence.elapsed() => {}
                    }
                }
            };
            tokio::select! {
                // An error means that the transport was dropped, which counts as closed.
                _ = closed.wait_for(|closed| *closed) => {}
                () = rejected => {}
            }
        };
        Self {
            stream,
            end: end.boxed(),
            aborted: false,
            handshake,
        }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.aborted || self.end.poll_unpin(context).is_ready() {
            self.aborted = true;
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.handshake.received(&buffer.filled()[before..]);
        if buffer.filled().len() > before {
            self.handshake.slot.silence.record_read();
        }
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.handshake.answered = true;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.handshake.answered = true;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

impl Connected for Socket {
    type ConnectInfo = Admission;

    fn connect_info(&self) -> Admission {
        self.handshake.done.store(true, Ordering::Relaxed);
        Admission::of(&self.handshake.slot)
    }
}

/// Returns an endless stream of accepted connections. It never yields an error.
pub(crate) fn connections(
    listener: TcpListener,
    core: Arc<Core>,
) -> impl Stream<Item = io::Result<Socket>> + Send {
    let slots = Slots::new(CONNECTIONS_MAX);
    stream::unfold(
        (listener, core, slots),
        move |(listener, core, mut slots)| async move {
            let (stream, from, slot) = loop {
                match listener.accept().await {
                    Ok((stream, from)) => match slots.claim(from.ip(), Instant::now()) {
                        Some(slot) => break (stream, from, slot),
                        None => tracing::debug!(%from, "no slot is free for a connection"),
                    },
                    Err(error) => {
                        tracing::debug!(%error, "a connection could not be accepted");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                }
            };
            let handshake = HandshakeObserver {
                core: core.clone(),
                from: from.ip(),
                slot,
                first: None,
                answered: false,
                bytes_after_reply: 0,
                done: AtomicBool::new(false),
            };
            let socket = stream
                .set_nodelay(true)
                .map(|()| Socket::new(stream, core.closed.subscribe(), handshake));
            Some((socket, (listener, core, slots)))
        },
    )
    .filter(|socket| std::future::ready(socket.is_ok()))
}
