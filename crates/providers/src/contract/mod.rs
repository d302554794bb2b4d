//! The interface between the operator and the providers.
//!
//! A store implements [`StoreBackend`] and returns a [`SecretsClient`] and, if it can write, a
//! [`SecretWriter`]. The operator uses it as the object-safe [`Provider`]. A [`GeneratorKind`] parses a spec into a
//! [`Generator`], which offers [`GeneratorCapabilities`]. All reach the cluster, the network and the environment only
//! through a [`ProviderContext`].

mod access;
mod ambient;
mod author;
mod backend;
mod changes;
mod context;
mod diagnosis;
mod error;
mod exchange;
mod facts;
mod generator;
mod lenient;
mod methods;
mod own_identity;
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
pub(crate) use backend::schema;
pub(crate) use changes::agree;
pub use changes::{EventSource, NameFilter, Read};
pub use context::ProviderContext;
pub use diagnosis::{Cause, Diagnosis, Rejection};
pub use error::{Absence, FailureKind, ProviderError};
pub(crate) use error::{Result, absent_if, config, parse};
pub use exchange::{Exchange, Identity};
pub use facts::{Evidence, Operation, Tested, Witness};
pub use generator::capabilities::{
    CheckLogin, EndHandMade, FindOriginal, GeneratorCapabilities, Inspect, ListSessions, Prepare, Renew,
    Revoke,
};
pub use generator::credentials::{
    Claim, Generated, Lifetime, OpenSessions, Prepared, Relation, Survey, ValidCredential,
};
pub use generator::{AdministratorSecret, Generator, GeneratorKind, Properties};
pub use methods::StoreMethod;
pub use own_identity::OwnIdentity;
pub(crate) use own_identity::{Condition, first, lacks};
pub use ownership::{Address, Destination, Found, Leftover, Receipt};
pub use provider::{Capabilities, Clients, Maintenance, Provider};
pub use reader::{
    Document, Find, PropertyRoot, RemoteKey, RemoteRef, SecretMap, SecretsClient, Validation, fetched_version,
};
pub use search::Search;
pub use selectors::{PropertySupport, Selectors, Support, UnsupportedField};
pub(crate) use writer::reject_property;
pub use writer::{Push, PushRef, SecretWriter, SourceSecret};
