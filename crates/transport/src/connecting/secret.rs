//! Derives TLS certificates from shared secrets.
//!
//! Each secret determines the key of a certificate authority (CA). On every start a node generates
//! fresh keys and has each of its CAs certify them. Two nodes therefore trust each other if they
//! have any secret in common, in any position. The CAs never cross-sign, so a retired secret grants
//! no access.
//!
//! The CAs of client secrets and roles certify a member's keys too, so that clients can verify the
//! member. The member trusts them only for inbound connections from clients.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, Error,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};

use crate::error::TransportError;
use crate::options::TlsOptions;

/// The server name in every derived certificate, verified instead of the node's address.
const NODE_NAME: &str = "node.raft-kv.internal";

/// PKCS #8 prefix of a 32-byte Ed25519 private key (RFC 8410).
const ED25519_KEY_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

impl TlsOptions {
    /// Generates certificates trusted by every node that shares one of these CA key seeds. A
    /// certificate allows offline guessing, so the seeds must have high entropy. Peers that
    /// share only one of `client_seeds` are accepted as clients.
    ///
    /// # Errors
    /// If `seeds` is empty.
    pub fn shared(seeds: &[[u8; 32]], client_seeds: &[[u8; 32]]) -> Result<Self, TransportError> {
        Self::shared_with_roles(seeds, client_seeds, &[])
    }

    /// Like [`TlsOptions::shared`], with the seeds of each role.
    ///
    /// # Errors
    /// If `seeds` is empty.
    pub fn shared_with_roles(
        seeds: &[[u8; 32]],
        client_seeds: &[[u8; 32]],
        roles: &[&[[u8; 32]]],
    ) -> Result<Self, TransportError> {
        if seeds.is_empty() {
            let text = "at least one secret is required to derive certificates".to_owned();
            return Err(TransportError::InvalidTls(text));
        }
        certify(seeds, client_seeds, roles)
            .map_err(|error| TransportError::InvalidTls(error.to_string()))
    }

    /// Whether the certificates were derived from a shared secret.
    pub(crate) fn is_shared(&self) -> bool {
        self.server_name.as_deref() == Some(NODE_NAME)
    }
}

fn certify(
    seeds: &[[u8; 32]],
    client_seeds: &[[u8; 32]],
    roles: &[&[[u8; 32]]],
) -> Result<TlsOptions, Error> {
    let intermediate = KeyPair::generate()?;
    let intermediate_parameters =
        authority("node", &intermediate, BasicConstraints::Constrained(0));
    let mut chain = String::new();
    let mut authorities = |seeds: &[[u8; 32]]| -> Result<Vec<u8>, Error> {
        let mut trusted = String::new();
        for seed in seeds {
            let key = KeyPair::try_from([&ED25519_KEY_PREFIX[..], seed].concat())?;
            let parameters = authority("secret", &key, BasicConstraints::Unconstrained);
            let issuer = CertifiedIssuer::self_signed(parameters, key)?;
            trusted.push_str(&issuer.pem());
            let certificate = intermediate_parameters.signed_by(&intermediate, &issuer)?;
            chain.push_str(&certificate.pem());
        }
        Ok(trusted.into_bytes())
    };
    let (ca, client_ca) = (authorities(seeds)?, authorities(client_seeds)?);
    let role_cas = roles.iter().copied().map(authorities);
    let role_cas = role_cas.collect::<Result<_, _>>()?;
    let key = KeyPair::generate()?;
    let mut parameters = non_expiring("node", &key);
    parameters.subject_alt_names =
        CertificateParams::new([NODE_NAME.to_owned()])?.subject_alt_names;
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let certificate =
        parameters.signed_by(&key, &Issuer::new(intermediate_parameters, intermediate))?;
    Ok(TlsOptions {
        ca,
        client_ca,
        role_cas,
        certificate: (certificate.pem() + &chain).into_bytes(),
        key: key.serialize_pem().into_bytes(),
        server_name: Some(NODE_NAME.to_owned()),
    })
}

fn authority(kind: &str, key: &KeyPair, constraints: BasicConstraints) -> CertificateParams {
    let mut parameters = non_expiring(kind, key);
    parameters.is_ca = IsCa::Ca(constraints);
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    parameters
}

/// The certificates never expire, because nothing renews them while the process runs and clocks can
/// jump. The name includes the key identifier because issuers are looked up by name.
fn non_expiring(kind: &str, key: &KeyPair) -> CertificateParams {
    let mut parameters = CertificateParams::default();
    parameters.not_before = date_time_ymd(1970, 1, 1);
    parameters.not_after = date_time_ymd(9999, 12, 31);
    parameters.use_authority_key_identifier_extension = true;
    let identifier = parameters.key_identifier(key);
    let digits: String = identifier
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    parameters.distinguished_name = DistinguishedName::new();
    parameters
        .distinguished_name
        .push(DnType::CommonName, format!("raft-kv {kind} {digits}"));
    parameters
}
