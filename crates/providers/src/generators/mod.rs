//! One module and one Cargo feature per generator.

#[cfg(feature = "fake")]
pub mod fake;
#[cfg(feature = "mfa")]
pub mod mfa;
#[cfg(feature = "password")]
pub mod password;
#[cfg(feature = "sshkey")]
pub mod ssh_key;
#[cfg(feature = "uuid")]
pub mod uuid;
