//! Tells the certificates of members, clients and each role apart.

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

type Verifier = Arc<dyn ClientCertVerifier>;

/// What a peer's certificate entitles it to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Credential {
    /// To be a member or a client.
    Member,
    /// To be a client.
    Client,
    /// To be a client with the role at this index of [`TlsOptions::role_cas`].
    Role(usize),
}

/// Verifies a peer's chain again, against one kind of CA at a time.
///
/// The TLS handshake accepts all kinds and does not say which one it used. Names in the chain are
/// no evidence, because whoever has a client secret can issue any certificate.
#[derive(Clone)]
pub(crate) struct CredentialVerifier(Arc<[(Credential, Verifier)]>);

impl CredentialVerifier {
    pub(crate) fn new(tls: Option<&TlsOptions>) -> Result<Self, TransportError> {
        let Some(tls) = tls.filter(|tls| !tls.client_ca.is_empty() || !tls.role_cas.is_empty())
        else {
            return Ok(Self(Arc::default()));
        };
        let roles = tls.role_cas.iter().enumerate();
        [
            (Credential::Member, &tls.ca),
            (Credential::Client, &tls.client_ca),
        ]
        .into_iter()
        .chain(roles.map(|(index, ca)| (Credential::Role(index), ca)))
        .filter(|(_, ca)| !ca.is_empty())
        .map(|(credential, ca)| verifier(ca).map(|it| (credential, it)))
        .collect::<Result<_, _>>()
        .map(Self)
        .map_err(|error| TransportError::InvalidTls(error.to_string()))
    }

    /// The first credential that the peer which completed a handshake with `chain` has. Without
    /// CAs for clients, every such peer is a member.
    pub(crate) fn identify(&self, chain: &[CertificateDer<'_>]) -> Option<Credential> {
        if self.0.is_empty() {
            return Some(Credential::Member);
        }
        let (leaf, issuers) = chain.split_first()?;
        let now = UnixTime::now();
        let accepts = |it: &Verifier| it.verify_client_cert(leaf, issuers, now).is_ok();
        self.0.iter().find(|(_, it)| accepts(it)).map(|it| it.0)
    }
}

fn verifier(pem: &[u8]) -> Result<Verifier, Box<dyn Error>> {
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
