//! How connections are made, and by what both sides prove that they belong together.

mod dialing;
mod hosts;
mod proof;
mod secret;

pub(crate) use dialing::Dialing;
