//! A KMS plugin: serves version 2 of the plugin protocol on a Unix socket.
//!
//! A [`Backend`] holds the keys: a local file, a transit engine or a PKCS#11 token.

#![cfg(unix)]

mod backend;
mod health;
mod local;
#[cfg(feature = "pkcs11")]
pub mod pkcs11;
mod resets;
mod serve;
mod socket;
pub mod transit;

pub use backend::{Backend, BackendError};
pub use local::{KeyFileError, LocalKeys};
pub use serve::{Plugin, serve};
pub use socket::{Socket, SocketError};
