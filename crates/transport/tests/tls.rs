//! Mutual TLS with trusted, untrusted, missing and secret-derived certificates.

#![allow(missing_docs, clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;

use crate::support::{
    TEST_TIMEOUT, TestHandler, TestNode, assert_responds, options, soon, start, within,
};
use bytes::Bytes;
use futures::stream;
use raft_kv_transport::{CallError, RefusalReason, TlsOptions, Transport};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::{TcpListener, TcpStream};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut parameters = CertificateParams::new(Vec::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap())
    }

    fn certify(&self, names: &[&str], server_name: Option<&str>) -> TlsOptions {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let key = KeyPair::generate().unwrap();
        let certificate = CertificateParams::new(names)
            .unwrap()
            .signed_by(&key, &self.0)
            .unwrap();
        TlsOptions {
            ca: self.0.pem().into_bytes(),
            client_ca: Vec::new(),
            role_cas: Vec::new(),
            certificate: certificate.pem().into_bytes(),
            key: key.serialize_pem().into_bytes(),
            server_name: server_name.map(ToOwned::to_owned),
        }
    }
}

fn start_tls(node: u64, tls: TlsOptions) -> TestNode {
    let mut options = options(node);
    options.tls = Some(tls);
    crate::support::start_with(options)
}

/// Returns the reason and `by_this_node` of each refusal that a node reported.
fn refusals(node: &TestNode) -> Vec<(RefusalReason, bool)> {
    let seen = node.handler.seen.lock();
    let refused = seen.refused.iter();
    let why = refused.map(|it| (it.refusal.reason, it.refusal.by_this_node));
    why.collect()
}

/// Dials until the client reports a refusal. A connection may be reset before its alert is read.
async fn until_refused(from: &TestNode, to: &TestNode, by_this_node: bool) {
    let retrying = async {
        while !refusals(from).contains(&(RefusalReason::Tls, by_this_node)) {
            unreachable(from, to).await;
        }
    };
    within(retrying).await;
}

/// Dials until the server reports a refusal.
async fn until_refused_at(from: &TestNode, to: &TestNode, by_this_node: bool) {
    let retrying = async {
        while !refusals(to).contains(&(RefusalReason::Tls, by_this_node)) {
            unreachable(from, to).await;
        }
    };
    within(retrying).await;
}

async fn unreachable(from: &TestNode, to: &TestNode) {
    let answer = within(from.peer(to).call(1, Bytes::new(), soon())).await;
    assert!(
        matches!(answer, Err(CallError::Unreachable(_))),
        "{answer:?}"
    );
    let once = from
        .transport
        .call_address(&to.address(), 1, Bytes::new(), TEST_TIMEOUT);
    assert!(matches!(within(once).await, Err(CallError::Unreachable(_))));
    // No connection reached the hello, so every refusal is a TLS refusal.
    assert!(
        refusals(to)
            .iter()
            .all(|refused| refused.0 == RefusalReason::Tls)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_with_the_same_ca_exchange_requests_and_snapshots() {
    let authority = Authority::new();
    let a = start_tls(1, authority.certify(&["127.0.0.1"], None));
    let b = start_tls(2, authority.certify(&["127.0.0.1"], None));
    assert_responds(&a.peer(&b)).await;
    assert_responds(&b.peer(&a)).await;
    let chunks = |_| stream::iter((0..20).map(|_| Ok(Bytes::from(vec![1; 100_000]))));
    let answer = within(a.peer(&b).send_snapshot(Bytes::new(), chunks)).await;
    assert_eq!(&answer.unwrap()[..], b"2000000");
    let call = b
        .transport
        .call_address(&a.address(), 1, Bytes::from_static(b"x"), TEST_TIMEOUT);
    assert_eq!(&within(call).await.unwrap().1[..], b"x");
    within(a.transport.close()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_name_is_verified_instead_of_the_address() {
    let authority = Authority::new();
    let certify = || authority.certify(&["raft-kv.internal"], Some("raft-kv.internal"));
    let (a, b) = (start_tls(1, certify()), start_tls(2, certify()));
    assert_responds(&a.peer(&b)).await;
    let strict = start_tls(3, authority.certify(&["raft-kv.internal"], None));
    unreachable(&strict, &a).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_of_another_authority_are_refused_in_both_roles() {
    let a = start_tls(1, Authority::new().certify(&["127.0.0.1"], None));
    let b = start_tls(2, Authority::new().certify(&["127.0.0.1"], None));
    unreachable(&a, &b).await;
    unreachable(&b, &a).await;
    // The client trusts the server, but the server does not trust the client.
    let authority = Authority::new();
    let c = start_tls(3, authority.certify(&["127.0.0.1"], None));
    let mut impostor = Authority::new().certify(&["127.0.0.1"], None);
    impostor.ca = authority.certify(&[], None).ca;
    let impostor = start_tls(4, impostor);
    unreachable(&impostor, &c).await;
    // Each client learns the reason and which side refused.
    until_refused(&a, &b, true).await;
    until_refused(&b, &a, true).await;
    until_refused(&impostor, &c, false).await;
    // So does each server.
    until_refused_at(&impostor, &c, true).await;
    until_refused_at(&a, &b, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_reports_plaintext_clients_but_not_accepted_ones() {
    let authority = Authority::new();
    let secured = start_tls(1, authority.certify(&["127.0.0.1"], None));
    let friend = start_tls(2, authority.certify(&["127.0.0.1"], None));
    assert_responds(&friend.peer(&secured)).await;
    assert_eq!(refusals(&secured), []);
    let open = start(3);
    until_refused_at(&open, &secured, true).await;
    let seen = secured.handler.seen.lock();
    assert!(seen.refused[0].refusal.text.contains("does not speak TLS"));
    assert_eq!(&*seen.refused[0].address, "127.0.0.1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_abandoned_handshake_is_not_reported_as_a_wrong_secret() {
    let (acceptor, dialler) = (
        start_tls(1, of_secrets(&[1])),
        start_tls(2, of_secrets(&[1])),
    );
    // A link that drops all responses.
    let link = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = link.local_addr().unwrap().to_string();
    dialler.transport.peer(1, &address).connect();
    let (mut from, _) = link.accept().await.unwrap();
    let mut to = TcpStream::connect(acceptor.transport.address())
        .await
        .unwrap();
    assert!(copy(&mut from, &mut to).await.unwrap() > 0);
    to.shutdown().await.unwrap();
    assert!(copy(&mut to, &mut sink()).await.unwrap() > 0);
    assert_responds(&start_tls(3, of_secrets(&[1])).peer(&acceptor)).await;
    assert_eq!(refusals(&acceptor), []);
}

/// Both sides learn which one lacks the option, regardless of which one dials.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_report_that_only_one_uses_tls() {
    let authority = Authority::new();
    for open_dials in [true, false] {
        let secured = start_tls(1, authority.certify(&["127.0.0.1"], None));
        let open = start(2);
        let (from, to) = match open_dials {
            true => (&open, &secured),
            false => (&secured, &open),
        };
        unreachable(from, to).await;
        for (node, text) in [
            (
                &open,
                "speaks TLS, and this node has neither the option secret nor tls",
            ),
            (
                &secured,
                "does not speak TLS, and this node has the option tls",
            ),
        ] {
            node.handler.until(|seen| !seen.refused.is_empty()).await;
            let report = node.handler.seen.lock().refused[0].clone();
            assert_eq!(report.refusal.reason, RefusalReason::Tls);
            assert!(report.refusal.text.contains(text), "{report:?}");
            assert!(report.address.starts_with("127.0.0.1"), "{report:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_and_plaintext_nodes_cannot_connect() {
    let authority = Authority::new();
    let secured = start_tls(1, authority.certify(&["127.0.0.1"], None));
    let open = start(2);
    unreachable(&open, &secured).await;
    unreachable(&secured, &open).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_certificates_fail_at_bind() {
    let authority = Authority::new();
    let good = authority.certify(&["127.0.0.1"], None);
    let other = authority.certify(&["127.0.0.1"], None);
    let garbage = b"not a certificate".to_vec();
    let mut wrong_ca = good.clone();
    wrong_ca.ca = b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n".to_vec();
    let mut no_certificate = good.clone();
    no_certificate.certificate.clone_from(&garbage);
    let mut no_key = good.clone();
    no_key.key = garbage;
    let mut other_key = good;
    other_key.key = other.key;
    for tls in [wrong_ca, no_certificate, no_key, other_key] {
        let mut options = options(1);
        options.tls = Some(tls);
        let handler = Arc::new(TestHandler::default());
        let bound = Transport::bind(options, handler, tokio::runtime::Handle::current());
        let error = bound.unwrap_err();
        assert_eq!(error.code(), "INVALID_TLS", "{error}");
    }
}

/// Derives certificates from secrets, each represented by one byte.
fn of_secrets(secrets: &[u8]) -> TlsOptions {
    let seeds: Vec<[u8; 32]> = secrets.iter().map(|secret| [*secret; 32]).collect();
    TlsOptions::shared(&seeds, &[]).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_connect_if_they_share_any_secret() {
    let known: [&[u8]; 4] = [&[1], &[2], &[1, 2], &[2, 1]];
    for one in known {
        for other in known {
            let (a, b) = (
                start_tls(1, of_secrets(one)),
                start_tls(2, of_secrets(other)),
            );
            if one.iter().any(|secret| other.contains(secret)) {
                assert_responds(&a.peer(&b)).await;
                assert_responds(&b.peer(&a)).await;
                assert_eq!((refusals(&a), refusals(&b)), (vec![], vec![]));
            } else {
                unreachable(&a, &b).await;
                unreachable(&b, &a).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_sides_report_a_wrong_or_missing_secret() {
    let secured = start_tls(1, of_secrets(&[1]));
    let other = start_tls(2, of_secrets(&[2]));
    let open = start(3);
    until_refused(&secured, &other, true).await;
    until_refused_at(&secured, &other, false).await;
    for node in [&secured, &other] {
        let report = node.handler.seen.lock().refused[0].clone();
        let text = report.refusal.text;
        assert!(text.contains("does not have this node's secret"), "{text}");
    }
    let lonely = start_tls(4, of_secrets(&[1]));
    unreachable(&open, &lonely).await;
    for (node, text) in [
        (&open, "this node has neither the option secret nor tls"),
        (
            &lonely,
            "does not speak TLS, and this node has the option secret",
        ),
    ] {
        node.handler.until(|seen| !seen.refused.is_empty()).await;
        let report = node.handler.seen.lock().refused[0].clone();
        assert!(report.refusal.text.contains(text), "{report:?}");
    }
}

#[test]
fn derived_keys_are_fresh_and_require_a_secret() {
    let (one, other) = (of_secrets(&[1]), of_secrets(&[1]));
    assert_ne!(one.key, other.key);
    assert!(!format!("{one:?}").contains("KEY"));
    assert_eq!(
        TlsOptions::shared(&[], &[]).unwrap_err().code(),
        "INVALID_TLS"
    );
}
