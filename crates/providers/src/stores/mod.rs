//! One module and one Cargo feature per external store.

#[cfg(feature = "aws")]
pub mod aws;
#[cfg(feature = "azurekv")]
pub mod azurekv;
#[cfg(feature = "bitwarden")]
pub mod bitwarden;
pub(crate) mod cloud;
#[cfg(feature = "doppler")]
pub mod doppler;
#[cfg(feature = "fake")]
pub mod fake;
#[cfg(feature = "gcpsm")]
pub mod gcpsm;
#[cfg(feature = "github")]
pub mod github;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
#[cfg(feature = "onepassword")]
pub mod onepassword;
#[cfg(feature = "openbao")]
pub mod open_bao;
mod support;
#[cfg(feature = "vault")]
pub mod vault;
#[cfg(feature = "webhook")]
pub mod webhook;
