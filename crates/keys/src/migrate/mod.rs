//! Rewrites stored objects through the API, so that they are under the write key and in the current storage version.
//!
//! An object is rewritten by a patch that changes nothing. The server writes the object again if its stored value is
//! stale, and leaves it alone otherwise. Only metadata is requested, so no Secret's data leaves the server, and only
//! an object's `resourceVersion` changes.
//!
//! [`run`] processes resources page by page at a limited rate, and [`meaning`] decides how it reacts to an error.
//! After each page, the caller can save the [`Progress`], from which a later run resumes.

mod client;
mod outcome;
mod progress;
mod run;

pub use client::Client;
pub use outcome::{CallError, Meaning, meaning};
pub use progress::{Failed, Progress, ResourceProgress};
pub use run::{Options, Stopped, run};

use async_trait::async_trait;
use coffer_runtime::api::ObjectKey;

/// An object to rewrite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The object's namespace and name.
    pub key: ObjectKey,
    /// The object's UID. An object that was recreated since has another, and needs no rewrite.
    pub uid: String,
    /// The object's `resourceVersion` when it was listed.
    pub resource_version: String,
}

/// A page of objects.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The objects.
    pub objects: Vec<Listed>,
    /// The continue token of the next page; empty on the last page.
    pub token: String,
    /// How many objects follow this page, if the server reports that.
    pub remaining: Option<u64>,
}

/// What a rewrite did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rewritten {
    /// The server wrote the object again.
    Yes,
    /// The server wrote nothing, because the stored value is current or the request was a dry run.
    NotNeeded,
}

/// The API calls that a migration needs.
#[async_trait]
pub trait Objects: Send + Sync {
    /// Lists the metadata of a resource's objects, in all namespaces.
    async fn page(&self, resource: &str, limit: u32, token: &str) -> Result<Page, CallError>;

    /// Makes the server store one object again, unchanged. With `dry_run`, the server does everything but write.
    async fn rewrite(&self, resource: &str, object: &Listed, dry_run: bool) -> Result<Rewritten, CallError>;
}
