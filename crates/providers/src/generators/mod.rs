//! One module and one Cargo feature per generator.

#[cfg(feature = "ecr")]
pub mod ecr;
#[cfg(feature = "fake")]
pub mod fake;
#[cfg(feature = "mfa")]
pub mod mfa;
#[cfg(feature = "password")]
pub mod password;
#[cfg(feature = "sshkey")]
pub mod ssh_key;
#[cfg(feature = "sts")]
pub mod sts;
#[cfg(feature = "uuid")]
pub mod uuid;
#[cfg(feature = "vault-dynamic-secret")]
pub mod vault_dynamic_secret;
#[cfg(feature = "webhook")]
pub mod webhook;
