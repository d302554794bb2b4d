//! Credentials that several providers use.

mod token_cache;
mod trust;

pub use token_cache::TokenCache;
pub use trust::{CaProvider, Trust};
