//! Field ownership: `metadata.managedFields` and server-side apply, as in upstream's field manager and
//! structured-merge-diff.
//!
//! [`set`] and [`element`] represent the paths in an entry, and [`shape`] describes how a schema merges each value.
//! [`compare`] finds what a write changed, [`update`] transfers ownership, and [`apply`] merges a manager's
//! configuration. Everything is pure: the caller supplies the time and the schemas.

pub mod apply;
pub mod compare;
pub mod conflict;
pub mod element;
pub mod error;
mod last_applied;
mod managers;
mod merge;
mod name;
pub mod numbers;
mod overlay;
mod reconcile;
mod remove;
pub mod scale;
pub mod set;
mod shape;
pub mod typed;
pub mod update;

pub use apply::{Applied, Apply, ApplyError};
pub use compare::{Comparison, compare};
pub use conflict::{Conflict, Conflicts};
pub use element::{PathElement, Scalar};
pub use error::SetError;
pub use managers::{UPDATE_ENTRIES_LIMIT, check, ignore_timestamps};
pub use name::Name;
pub use overlay::{OverlayError, overlay};
pub use set::Set;
pub use shape::Schema;
pub use typed::{Duplicates, TypeErrors, validate};
pub use update::{OneVersion, VersionError, Versions, Write, update};
