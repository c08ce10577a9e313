//! Clients: calls in both directions, roles and limits.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::{FutureExt, future, stream};
use raft_kv_transport::{
    CallError, FIRST_CLIENT_NODE, Note, PeerState, RefusalReason, SnapshotError, TlsOptions,
    Transport, TransportOptions,
};
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use crate::support::{
    TEST_TIMEOUT, TestHandler, TestNode, assert_responds, numbered, options, soon, start,
    start_with,
};

const SECRET: [u8; 32] = [1; 32];
const CLIENT_SECRET: [u8; 32] = [2; 32];

fn secured(node: u64, secret: [u8; 32], clients: &[[u8; 32]]) -> TransportOptions {
    let tls = Some(TlsOptions::shared(&[secret], clients).unwrap());
    TransportOptions {
        tls,
        ..options(node)
    }
}

fn client_with(options: &TransportOptions) -> TestNode {
    let handler = Arc::new(TestHandler::default());
    let transport = Transport::dial_only(options, handler.clone(), Handle::current()).unwrap();
    TestNode {
        id: options.identity.node,
        transport,
        handler,
    }
}

pub(crate) fn client(number: u64) -> TestNode {
    client_with(&options(FIRST_CLIENT_NODE + number))
}

async fn call(from: &TestNode, to: &TestNode) -> Result<Bytes, CallError> {
    from.peer(to).call(1, Bytes::new(), soon()).await
}

async fn refusal(from: &TestNode, to: &TestNode) -> Option<RefusalReason> {
    match call(from, to).await {
        Err(CallError::Refused(refusal)) => Some(refusal.reason),
        _ => None,
    }
}

#[tokio::test]
async fn a_member_calls_a_client_until_it_disconnects() {
    let (member, client) = (start(1), client(0));
    let push = |body| member.transport.call_client(client.id, 1, body, soon());
    call(&client, &member).await.unwrap();
    let large = Bytes::from(vec![7; 2 << 20]);
    assert!(push(large.clone()).await == Ok(large));

    *client.handler.on_call.lock() = Arc::new(|_, _, _| future::pending().boxed());
    let pending = push(Bytes::new());
    call(&client, &member).await.unwrap();
    client.transport.close().await;
    assert!(matches!(pending.await, Err(CallError::Lost(_))));
    member.handler.until_down(client.id).await;
    assert!(matches!(
        push(Bytes::new()).await,
        Err(CallError::Unreachable(_))
    ));
    assert!(member.transport.disconnected_nodes().is_empty());
}

#[tokio::test]
async fn a_client_cannot_send_raft_messages_or_snapshots() {
    let (member, client) = (start(1), client(0));
    let peer = client.peer(&member);
    peer.note(1, Note::default()).unwrap();
    assert_eq!(
        peer.request(1, numbered(1, 1), soon()).await,
        Err(CallError::NoCluster)
    );
    assert!(member.handler.seen.lock().notes.is_empty());
    let sent = peer.send_snapshot(Bytes::new(), |_| stream::empty()).await;
    assert!(
        matches!(sent, Err(SnapshotError::Call(CallError::Refused(_)))),
        "{sent:?}"
    );
}

#[tokio::test]
async fn either_secret_admits_a_client() {
    let member = start_with(secured(1, SECRET, &[CLIENT_SECRET]));
    for secret in [SECRET, CLIENT_SECRET] {
        call(
            &client_with(&secured(FIRST_CLIENT_NODE, secret, &[])),
            &member,
        )
        .await
        .unwrap();
    }
    let wrong = client_with(&secured(FIRST_CLIENT_NODE, [3; 32], &[]));
    assert_eq!(refusal(&wrong, &member).await, Some(RefusalReason::Tls));
    assert_eq!(refusal(&client(0), &member).await, Some(RefusalReason::Tls));
}

/// A member with two roles, of which the second is rotating its secret. It answers with the role.
fn member_with_roles() -> TestNode {
    let roles: [&[[u8; 32]]; 2] = [&[[3; 32]], &[[4; 32], [5; 32]]];
    let tls = TlsOptions::shared_with_roles(&[SECRET], &[CLIENT_SECRET], &roles).unwrap();
    let member = start_with(TransportOptions {
        tls: Some(tls),
        ..options(1)
    });
    *member.handler.on_call.lock() =
        Arc::new(|from, _, _| future::ok(format!("{:?}", from.role).into()).boxed());
    member
}

#[tokio::test]
async fn a_clients_secret_decides_its_role() {
    let member = member_with_roles();
    for (secret, role) in [
        (1, None),
        (2, None),
        (3, Some(0)),
        (4, Some(1)),
        (5, Some(1)),
    ] {
        let mut options = secured(FIRST_CLIENT_NODE + u64::from(secret), [secret; 32], &[]);
        // A member's chain is public, so its mere presence must not count.
        let public = TlsOptions::shared(&[SECRET], &[CLIENT_SECRET]).unwrap();
        (options.tls.as_mut().unwrap().certificate).extend(public.certificate);
        let client = client_with(&options);
        let expected = Ok(Bytes::from(format!("{role:?}")));
        assert_eq!(call(&client, &member).await, expected);
    }
    let outsider = start_with(secured(2, [3; 32], &[]));
    assert_eq!(refusal(&outsider, &member).await, Some(RefusalReason::Tls));
}

#[tokio::test]
async fn a_role_outlasts_a_second_hello() {
    let member = member_with_roles();
    let mut options = secured(FIRST_CLIENT_NODE, [3; 32], &[]);
    let cluster = std::mem::take(&mut options.identity.cluster);
    let client = client_with(&options);
    let peer = client.peer(&member);
    peer.call(1, Bytes::new(), soon()).await.unwrap();
    client.transport.set_cluster(cluster).unwrap();
    assert_eq!(peer.call(1, Bytes::new(), soon()).await.unwrap(), "Some(0)");
}

#[tokio::test]
async fn a_connected_clients_id_is_closed_to_other_roles() {
    let member = member_with_roles();
    let owner = client_with(&secured(FIRST_CLIENT_NODE, CLIENT_SECRET, &[]));
    let peer = owner.peer(&member);
    peer.call(1, Bytes::new(), soon()).await.unwrap();
    let other = client_with(&secured(FIRST_CLIENT_NODE, [3; 32], &[]));
    assert!(call(&other, &member).await.is_err());
    assert_eq!(peer.call(1, Bytes::new(), soon()).await.unwrap(), "None");
}

#[tokio::test]
async fn a_client_secret_does_not_make_a_member_in_either_direction() {
    let member = start_with(secured(1, SECRET, &[CLIENT_SECRET]));
    let mut options = secured(2, CLIENT_SECRET, &[]);
    // A member's chain is public, so its mere presence must not count.
    let public = TlsOptions::shared(&[SECRET], &[]).unwrap().certificate;
    options.tls.as_mut().unwrap().certificate.extend(public);
    let outsider = start_with(options);
    assert_eq!(refusal(&outsider, &member).await, Some(RefusalReason::Tls));
    assert!(matches!(
        call(&member, &outsider).await,
        Err(CallError::Unreachable(_))
    ));

    let without_clients = start_with(secured(3, SECRET, &[]));
    assert_responds(&member.peer(&without_clients)).await;
    assert_responds(&without_clients.peer(&member)).await;
}

#[tokio::test]
async fn the_connection_limit_affects_only_clients() {
    let member = start_with(TransportOptions {
        clients_max: 1,
        ..options(1)
    });
    let (first, second, other) = (client(0), client(1), start(2));
    call(&first, &member).await.unwrap();
    assert_eq!(
        refusal(&second, &member).await,
        Some(RefusalReason::TooManyClients)
    );
    assert_responds(&other.peer(&member)).await;
    first.transport.close().await;
    second.handler.until_up(member.id).await;
}

#[tokio::test]
async fn the_client_that_holds_most_is_disconnected_over_the_budget() {
    let member = start_with(TransportOptions {
        client_bytes_max: 1_000_000,
        ..options(1)
    });
    *member.handler.on_call.lock() = Arc::new(|_, _, body| {
        if body.is_empty() {
            future::ready(Ok(body)).boxed()
        } else {
            future::pending().boxed()
        }
    });
    let (large, small) = (client(0), client(1));
    let hold = |from: &TestNode, bytes| from.peer(&member).call(1, vec![0; bytes].into(), soon());
    let evicted = hold(&large, 900_000);
    call(&large, &member).await.unwrap();
    let _kept = hold(&small, 200_000);
    assert!(matches!(evicted.await, Err(CallError::Lost(_))));
    call(&small, &member).await.unwrap();
    assert!(member.handler.states(small.id).is_empty());
}

#[tokio::test]
async fn a_client_of_another_cluster_is_not_reported_as_a_conflict() {
    let member = start(1);
    let mut options = options(FIRST_CLIENT_NODE);
    options.identity.cluster += 1;
    assert_eq!(
        refusal(&client_with(&options), &member).await,
        Some(RefusalReason::OtherCluster)
    );
    member.transport.close().await;
    assert!(member.handler.seen.lock().refused.is_empty());
}

#[tokio::test]
async fn a_one_off_call_releases_its_connection() {
    let member = start_with(TransportOptions {
        clients_max: 1,
        ..options(1)
    });
    let client = client(0);
    let calling = client
        .transport
        .call_address(&member.address(), 1, Bytes::new(), TEST_TIMEOUT);
    calling.await.unwrap();
    client.peer(&member).connect();
    client.handler.until_up(member.id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_without_a_hello_do_not_lock_members_out() {
    const SLOTS: usize = 1024;
    const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
    let (member, earlier, later) = (start(1), start(2), start(3));
    call(&earlier, &member).await.unwrap();
    let opened = Instant::now();
    let mut silent = Vec::new();
    for _ in 0..SLOTS {
        silent.push(TcpStream::connect(member.address()).await.unwrap());
    }
    while call(&later, &member).await.is_err() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Otherwise the hello timeout has freed the slot.
    assert!(opened.elapsed() < HELLO_TIMEOUT);
    call(&earlier, &member).await.unwrap();
    assert_eq!(earlier.handler.states(member.id), [PeerState::Up]);
}
