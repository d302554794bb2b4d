//! Credentials that several providers use.

pub(crate) mod aws;
#[cfg(feature = "azurekv")]
pub(crate) mod azure;
pub(crate) mod encrypted_key;
pub(crate) mod gcp;
pub(crate) mod identifiers;
pub(crate) mod inline;
pub(crate) mod jwt;
pub(crate) mod oauth;
mod reqsign;
mod token_cache;
mod trust;

pub use token_cache::TokenCache;
pub use trust::{CaProvider, Trust};
