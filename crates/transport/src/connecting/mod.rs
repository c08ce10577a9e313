//! Connection setup: DNS, TLS and mutual authentication.

mod auth;
mod connector;
mod resolver;
mod roles;
mod secret;

pub(crate) use connector::Connector;
pub(crate) use roles::{Credential, CredentialVerifier};
