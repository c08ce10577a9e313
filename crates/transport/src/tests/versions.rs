//! Other protocol versions, unknown item types and protocol violations, simulated by a raw client
//! and server.

use std::time::Instant;

use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Status, Streaming};

use super::hello::local_identity;
use super::support::{TEST_TIMEOUT, node};
use crate::error::{CallError, RefusalReason};
use crate::limits::{DECODE_BYTES_MAX, PROTOCOL_MAX, PROTOCOL_MIN};
use crate::messages::link::{Link, LinkClient, LinkServer};
use crate::messages::wire;
use crate::messages::wire::item::Kind;
use crate::names::FIRST_CLIENT_NODE;
use crate::transport::Transport;

async fn client(transport: &Transport) -> LinkClient {
    let address = format!("http://{}", transport.address());
    let endpoint = tonic::transport::Endpoint::from_shared(address).unwrap();
    LinkClient::new(endpoint.connect().await.unwrap())
}

/// Sends `frames` and collects the responses until the stream ends or `enough` returns true.
async fn exchange(
    transport: &Transport,
    frames: Vec<wire::Frame>,
    enough: impl Fn(&[wire::Frame]) -> bool,
) -> Vec<wire::Frame> {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    frames
        .into_iter()
        .for_each(|frame| sender.send(frame).unwrap());
    let outgoing = stream::poll_fn(move |context| receiver.poll_recv(context));
    let mut client = client(transport).await;
    let talking = async {
        let Ok(mut answers) = client.exchange(outgoing).await else {
            return Vec::new();
        };
        let mut all = Vec::new();
        while let Ok(Some(frame)) = answers.message().await {
            all.push(frame);
            if enough(&all) {
                break;
            }
        }
        all
    };
    let answers = tokio::time::timeout(TEST_TIMEOUT, talking).await.unwrap();
    drop(sender);
    answers
}

fn hello(change: impl FnOnce(&mut wire::Hello)) -> wire::Frame {
    let mut hello = local_identity(2).hello(1);
    change(&mut hello);
    wire::Frame {
        hello: Some(hello),
        ..wire::Frame::default()
    }
}

fn refusal(frames: &[wire::Frame]) -> Option<RefusalReason> {
    let refusal = frames.iter().find_map(|frame| frame.refusal.clone())?;
    assert!(!refusal.text.is_empty());
    Some(RefusalReason::from_number(refusal.reason))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_a_common_version_is_refused() {
    let (transport, handler) = node();
    let newer = hello(|hello| {
        hello.protocol_min = PROTOCOL_MAX + 1;
        hello.protocol_max = PROTOCOL_MAX + 1;
    });
    let answers = exchange(&transport, vec![newer], |_| false).await;
    assert_eq!(refusal(&answers), Some(RefusalReason::NoCommonVersion));
    handler.until_refused(RefusalReason::NoCommonVersion).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_from_before_the_previous_release_is_refused() {
    let (transport, _) = node();
    let speaking = |protocol| {
        vec![hello(|hello| {
            (hello.protocol_min, hello.protocol_max) = (2, protocol);
        })]
    };
    let answers = exchange(&transport, speaking(PROTOCOL_MIN - 1), |_| false).await;
    assert_eq!(refusal(&answers), Some(RefusalReason::NoCommonVersion));

    let answers = exchange(&transport, speaking(PROTOCOL_MIN), |_| true).await;
    assert!(answers[0].hello.is_some() && refusal(&answers).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_client_is_served_and_unknown_items_are_unsupported() {
    let (transport, _) = node();
    let mut newer = hello(|hello| hello.protocol_max = PROTOCOL_MAX + 9);
    let item = |id, kind| wire::Item { id, group: 3, kind };
    let answer_kind = Kind::CallResponse(Bytes::new());
    let call = wire::NodeCall {
        method: 1,
        body: Bytes::from_static(b"body"),
    };
    newer.items = vec![
        item(1, None),
        item(2, Some(answer_kind)),
        item(3, Some(Kind::Append(wire::AppendRequest::default()))),
        item(4, Some(Kind::Call(call))),
    ];
    let items = newer.items.split_off(0);
    let asking = wire::Frame {
        items,
        ..wire::Frame::default()
    };
    let answers = exchange(&transport, vec![newer, asking], |frames| {
        frames.iter().map(|frame| frame.items.len()).sum::<usize>() == 4
    })
    .await;
    assert_eq!(refusal(&answers), None);
    let items = answers.into_iter().flat_map(|frame| frame.items);
    let (mut unsupported, mut answered) = (Vec::new(), Vec::new());
    for item in items {
        match crate::messages::convert::call_result_from_wire(item.kind.unwrap()) {
            Err(CallError::Unsupported) => unsupported.push(item.id),
            result => answered.push((item.id, result)),
        }
    }
    assert_eq!(unsupported, [1, 2, 3]);
    assert_eq!(answered, [(4, Ok(Bytes::from_static(b"body")))]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_protocol_violation_ends_the_stream() {
    let (transport, handler) = node();
    let nothing = wire::Frame::default();
    let answers = exchange(&transport, vec![nothing], |_| false).await;
    assert_eq!(refusal(&answers), Some(RefusalReason::Malformed));
    let bytes = Bytes::from_static(&[0xff; 10]);
    let part = wire::Part { last: true, bytes };
    let parts = wire::Frame {
        part: Some(part),
        ..wire::Frame::default()
    };
    let stamp = 4;
    let older = wire::Ping {
        incarnation: 2,
        stamp,
    };
    let ping = wire::Frame {
        ping: Some(older),
        ..wire::Frame::default()
    };
    let other_node = hello(|hello| hello.node = 3);
    for wrong in [parts, ping, other_node] {
        let answers = exchange(&transport, vec![hello(|_| ()), wrong], |_| false).await;
        assert_eq!(refusal(&answers), Some(RefusalReason::Malformed));
    }
    handler.until_refused(RefusalReason::Malformed).await;
    // An oversized frame ends the stream without any response item.
    let long = wire::Part {
        last: false,
        bytes: Bytes::from(vec![0; DECODE_BYTES_MAX]),
    };
    let oversized = wire::Frame {
        part: Some(long),
        ..wire::Frame::default()
    };
    let answers = exchange(&transport, vec![hello(|_| ()), oversized], |_| false).await;
    assert!(answers.iter().all(|frame| frame.items.is_empty()));
    // The node still accepts streams.
    let answers = exchange(&transport, vec![hello(|_| ())], |_| true).await;
    assert!(answers[0].hello.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_snapshot_chunks_are_detected() {
    let (transport, _) = node();
    let frame = |kind| wire::SnapshotFrame { kind: Some(kind) };
    let chunk = |offset: u64, bytes: &'static [u8], damage: u32| {
        frame(wire::snapshot_frame::Kind::Chunk(wire::SnapshotChunk {
            offset,
            checksum: crc32fast::hash(bytes) ^ damage,
            bytes: Bytes::from_static(bytes),
        }))
    };
    let end = |length| {
        frame(wire::snapshot_frame::Kind::End(wire::SnapshotEnd {
            length,
        }))
    };
    let cases = [
        (vec![chunk(0, b"abc", 0), chunk(3, b"d", 0), end(4)], None),
        (vec![chunk(0, b"abc", 1)], Some("checksum")),
        (vec![chunk(1, b"abc", 0)], Some("follow")),
        (
            vec![chunk(0, b"abc", 0), chunk(0, b"abc", 0)],
            Some("follow"),
        ),
        (vec![chunk(0, b"abc", 0), end(4)], Some("missing")),
        (vec![chunk(0, b"", 0)], Some("length")),
        (vec![chunk(0, b"abc", 0)], Some("disconnected")),
    ];
    for (chunks, expected) in cases {
        let introduced = local_identity(2).hello(1);
        let begin = [
            frame(wire::snapshot_frame::Kind::Hello(introduced)),
            frame(wire::snapshot_frame::Kind::Header(Bytes::new())),
        ];
        let frames = stream::iter(begin.into_iter().chain(chunks));
        let mut client = client(&transport).await;
        let replies = client.snapshot(frames).await.unwrap();
        let replies = replies.map(|reply| reply.unwrap().kind.unwrap());
        let replies: Vec<_> = tokio::time::timeout(TEST_TIMEOUT, replies.collect())
            .await
            .unwrap();
        match (replies.last().unwrap(), expected) {
            (wire::snapshot_reply::Kind::Done(_), None) => {}
            (wire::snapshot_reply::Kind::Fault(fault), Some(expected)) => {
                assert!(fault.text.contains(expected), "{}", fault.text);
            }
            (reply, expected) => panic!("{reply:?} instead of {expected:?}"),
        }
    }
}

/// Sends fixed frames on every stream and records the frames it receives.
#[derive(Clone)]
struct ScriptedServer {
    answers: Vec<wire::Frame>,
    recorded: mpsc::UnboundedSender<wire::Frame>,
}

impl Link for ScriptedServer {
    type Responses = BoxStream<'static, Result<wire::Frame, Status>>;
    type Replies = BoxStream<'static, Result<wire::SnapshotReply, Status>>;

    async fn exchange(
        self,
        request: Request<Streaming<wire::Frame>>,
    ) -> Result<Self::Responses, Status> {
        let recorded = self.recorded;
        let mut inbound = request.into_inner();
        let listening = async move {
            while let Ok(Some(frame)) = inbound.message().await {
                let _ = recorded.send(frame);
            }
        };
        let silence = listening.into_stream().filter_map(|()| async { None });
        let answers = stream::iter(self.answers.into_iter().map(Ok));
        Ok(answers.chain(silence).boxed())
    }

    async fn snapshot(
        self,
        _: Request<Streaming<wire::SnapshotFrame>>,
    ) -> Result<Self::Replies, Status> {
        Err(Status::unimplemented("not simulated"))
    }
}

async fn start_scripted_server(
    answers: Vec<wire::Frame>,
) -> (String, mpsc::UnboundedReceiver<wire::Frame>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (recorded, received) = mpsc::unbounded_channel();
    let service = LinkServer(ScriptedServer { answers, recorded });
    tokio::spawn(
        tonic::transport::Server::builder()
            .serve_with_incoming(service, TcpIncoming::from(listener)),
    );
    (address, received)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_without_a_common_version_receives_a_refusal() {
    let (transport, handler) = node();
    let (address, mut received) = start_scripted_server(vec![hello(|hello| {
        hello.protocol_min = PROTOCOL_MAX + 1;
        hello.protocol_max = PROTOCOL_MAX + 1;
    })])
    .await;
    let peer = transport.peer(2, &address);
    let call = peer.call(1, Bytes::new(), Instant::now() + TEST_TIMEOUT);
    let Err(CallError::Refused(refusal)) = call.await else {
        panic!("not refused");
    };
    assert_eq!(refusal.reason, RefusalReason::NoCommonVersion);
    assert!(refusal.by_this_node);
    handler.until_refused(RefusalReason::NoCommonVersion).await;
    let received = async {
        loop {
            let frame = received.recv().await.unwrap();
            assert!(frame.items.is_empty(), "it got the call");
            if let Some(refusal) = frame.refusal {
                return refusal;
            }
        }
    };
    let sent_refusal = tokio::time::timeout(TEST_TIMEOUT, received).await.unwrap();
    assert_eq!(sent_refusal.reason, RefusalReason::NoCommonVersion as u32);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_violates_the_protocol_is_disconnected() {
    let (transport, _) = node();
    let pong = wire::Frame {
        pong: Some(wire::Pong {
            incarnation: 99,
            stamp: 1,
        }),
        ..wire::Frame::default()
    };
    let silent = wire::Frame::default();
    for (node, answers) in [(2, vec![hello(|_| ()), pong]), (3, vec![silent])] {
        let (address, _received) = start_scripted_server(answers).await;
        let peer = transport.peer(node, &address);
        let deadline = Instant::now() + TEST_TIMEOUT;
        let call = peer.call(1, Bytes::new(), deadline).await.unwrap_err();
        let left = matches!(
            call,
            CallError::Refused(_) | CallError::Unreachable(_) | CallError::Lost(_)
        );
        assert!(left, "{node}: {call:?}");
    }
}

#[tokio::test]
async fn a_refusal_sent_by_a_client_is_not_reported() {
    let (transport, handler) = node();
    let refusal = wire::Frame {
        refusal: Some(wire::Refusal {
            reason: RefusalReason::OtherProcess as u32,
            text: "stop".into(),
        }),
        ..wire::Frame::default()
    };
    let hello = hello(|hello| hello.node = FIRST_CLIENT_NODE);
    exchange(&transport, vec![hello, refusal], |_| false).await;
    transport.close().await;
    assert_eq!(handler.refusal(RefusalReason::OtherProcess), None);
}
