//! The API server: HTTP, discovery, authentication, authorization, admission, resource strategies and in-process controllers.
//!
//! Absent on purpose: printing, arguments, environment, and any use of `node`, `keys` or `operator`.
//!
//! This example builds a server from its storage and policy, and creates a Namespace in process.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use std::sync::Arc;
//! # use coffer_runtime::{clock::SystemClock, random::SystemRandom};
//! # use coffer_server::api::{ApiServerConfig, Policy};
//! # use coffer_server::{access::SecurityConfig, security::Security};
//! # use coffer_auth::pki;
//! # use coffer_store::embedded::{Embedded, EmbeddedOptions};
//! # use coffer_types::time::Clock;
//! # let (clock, random) = (Arc::new(SystemClock::new()), Arc::new(SystemRandom::new()));
//! # let kv = Arc::new(Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await?);
//! # let plain: coffer_store::Transformers = Box::new(|_, _| Arc::new(coffer_crypto::Identity));
//! # let config = ApiServerConfig {
//! #     storage: coffer_store::Storage::new(coffer_store::StorageConfig::single(kv, clock.clone(), "/registry", plain)),
//! #     clock: clock.clone(), random: random.clone(), metrics: Arc::default(),
//! #     service_range: Default::default(), writing: Default::default(),
//! # };
//! use coffer_auth::ports::UserInfo;
//! use coffer_server::{api::Foundation, serve::options::Options};
//! use tower::Service;
//!
//! let foundation = Foundation::open(config)?;
//! # let mut files = pki::Files::new();
//! # pki::complete(&mut files, &pki::Wanted::default(), clock.now())?;
//! # let (ca, key) = (files["ca.crt"].expose(), files["service-account.key"].expose());
//! # let config = SecurityConfig::of(ca, key, "https://kubernetes.default.svc", "127.0.0.1:6443");
//! # let security = Security::new(&config, foundation.objects(), clock, random)?;
//! # let policy = Policy {
//! #     authenticator: security.authn, authorizer: security.authorizer, admission: Vec::new(),
//! #     create_only: security.create_only, routes: Vec::new(), health_checks: Vec::new(),
//! #     kubelets: None, audit_log: None, serving: Options::default(),
//! # };
//! let server = foundation.build(policy);
//! let admin = UserInfo { groups: vec!["system:masters".into()], ..UserInfo::default() };
//! let create = http::Request::post("/api/v1/namespaces")
//!     .header("content-type", "application/json")
//!     .body(r#"{"metadata": {"name": "shop"}}"#.to_owned())?;
//!
//! assert_eq!(server.in_process(admin).call(create).await?.status(), 201);
//! # Ok(())
//! # }
//! ```

pub mod access;
pub mod api;
pub mod audit_file;
pub mod audit_log;
pub mod body;
mod cause;
pub mod controllers;
mod conversion;
mod discovery;
pub mod encryption;
pub mod endpoints;
pub mod flags;
mod gzip;
mod handlers;
pub mod health;
pub mod kms;
pub mod kubelet;
mod list_batches;
mod list_body;
mod metrics;
mod negotiate;
mod openapi;
mod query;
mod resources;
mod respond;
mod route;
pub mod security;
pub mod serve;
pub mod service_addresses;
mod standard_checks;
mod state;
mod websocket;
mod wire;
