//! One module and one Cargo feature per external store.
#[cfg(feature = "aws")]
pub mod aws;
#[cfg(feature = "azurekv")]
pub mod azurekv;
pub(crate) mod cloud;
#[cfg(feature = "gcpsm")]
pub mod gcpsm;
