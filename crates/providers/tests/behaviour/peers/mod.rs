//! The providers that are tested against real servers.

mod cloud;
mod kubernetes;
pub(crate) mod vault;
