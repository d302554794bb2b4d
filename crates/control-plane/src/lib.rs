//! Runs the API server with its store, keys and data directory.
//!
//! This crate joins `coffer-server`, `coffer-store` and `coffer-keys`, and serves Coffer's own [`routes`].
//! It prints nothing, and reads no argument or environment variable: the caller passes settings, and decides what
//! to advise for each [`ErrorKind`].
//!
//! ```
//! use std::sync::Arc;
//!
//! use coffer_control_plane::store::{self, EtcdSettings};
//! use coffer_control_plane::{ControlPlane, DataDir, ServerOptions};
//! use coffer_runtime::{clock::SystemClock, random::SystemRandom};
//! use coffer_server::access::SecurityConfig;
//! use coffer_store::clusters::Clusters;
//! use coffer_types::{random::Random, time::Clock};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
//! let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
//!
//! // An empty directory gets an embedded store, an encryption key and certificates.
//! let data = DataDir::open(directory.path())?;
//! let (kv, encryption) = data.open_store(&EtcdSettings::default(), "/registry", &clock, &random).await?;
//! let pki = data.pki(clock.now(), Vec::new())?;
//! let (ca, key) = (pki["ca.crt"].expose(), pki["service-account.key"].expose());
//! let security = SecurityConfig::of(ca, key, "https://issuer.example", "127.0.0.1:6443");
//!
//! let control_plane = ControlPlane::start(ServerOptions::new(Clusters::one(kv), encryption, security))?;
//! control_plane.wait_ready().await?;
//! assert!(control_plane.server.ready());
//! control_plane.stop().await;
//! store::close_embedded().await;
//! # Ok(())
//! # }
//! ```

mod bootstrap;
pub mod certificate;
mod data_dir;
mod ec_key;
pub mod encryption;
mod error;
mod identity;
mod key_guard;
mod policy;
pub mod routes;
mod server;
#[cfg(test)]
mod slow_store;
pub mod store;
mod takeover;
mod watched_file;

pub use data_dir::{DataDir, own_encryption};
pub use error::{Error, ErrorKind, InputFile};
pub use identity::Announcement;
pub use server::{ControlPlane, ServerOptions};
pub use watched_file::WatchedFile;
