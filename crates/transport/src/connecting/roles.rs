//! Tells members' certificates from clients'.

use std::error::Error;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use crate::error::TransportError;
use crate::options::TlsOptions;

/// Verifies a peer's chain again, against the members' CAs alone.
///
/// The TLS handshake accepts both kinds of CA and does not say which one it used. Names in the
/// chain are no evidence, because whoever has a client secret can issue any certificate.
#[derive(Clone)]
pub(crate) struct MemberVerifier(Option<Arc<dyn ClientCertVerifier>>);

impl MemberVerifier {
    pub(crate) fn new(tls: Option<&TlsOptions>) -> Result<Self, TransportError> {
        tls.filter(|tls| !tls.client_ca.is_empty())
            .map(|tls| verifier(&tls.ca))
            .transpose()
            .map(Self)
            .map_err(|error| TransportError::InvalidTls(error.to_string()))
    }

    /// Whether the peer that completed a handshake with `chain` may act as a member. Without client
    /// CAs, every such peer may.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        self.0.as_ref().is_none_or(|verifier| {
            chain.split_first().is_some_and(|(leaf, issuers)| {
                verifier
                    .verify_client_cert(leaf, issuers, UnixTime::now())
                    .is_ok()
            })
        })
    }
}

fn verifier(pem: &[u8]) -> Result<Arc<dyn ClientCertVerifier>, Box<dyn Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(pem) {
        roots.add(certificate?)?;
    }
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange; this only checks signatures"
    )]
    let provider = Arc::new(ring::default_provider());
    Ok(WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()?)
}
