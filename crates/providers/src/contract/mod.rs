//! The interface between the operator and the providers.
//!
//! A store implements [`StoreBackend`] and returns a [`SecretsClient`] and, if it can write, a
//! [`SecretWriter`]. A generator implements [`GeneratorBackend`]. Both reach the cluster, the network
//! and the environment only through a [`ProviderContext`]. The operator uses the object-safe
//! [`Provider`] and [`Generator`], which every backend implements automatically.

mod access;
mod ambient;
mod author;
mod backend;
mod changes;
mod context;
mod diagnosis;
mod error;
mod exchange;
mod generator;
mod lenient;
mod ownership;
mod provider;
mod reader;
mod search;
mod selecting;
mod selectors;
mod writer;

pub use access::{Access, AccessError, Calls, RetrySettings, Scope, ServiceAccount, Services};
pub(crate) use ambient::METADATA_DISABLED;
pub use ambient::{Ambient, Environment, METADATA_DISABLED_ERROR, ProcessEnvironment, StaticEnvironment};
pub use author::Author;
pub use backend::StoreBackend;
pub(crate) use changes::agree;
pub use changes::{EventSource, NameFilter, Read};
pub use context::ProviderContext;
pub use diagnosis::{Cause, Diagnosis, Rejection};
pub use error::{Absence, FailureKind, ProviderError};
pub(crate) use error::{Result, config, parse};
pub use exchange::{Exchange, Identity};
pub use generator::{
    AdministratorSecret, Claim, Generated, Generator, GeneratorBackend, Lifetime, OpenSessions, Prepared,
    Relation, Survey, ValidCredential,
};
pub use ownership::{Address, Destination, Found, Leftover, Receipt};
pub use provider::{Capabilities, Clients, Maintenance, Provider};
pub use reader::{
    Document, Find, PropertyRoot, RemoteKey, RemoteRef, SecretMap, SecretsClient, Validation, fetched_version,
};
pub use search::Search;
pub use selectors::{PropertySupport, Selectors, Support, UnsupportedField};
pub use writer::{Push, PushRef, SecretWriter, SourceSecret};
