//! Audits which provider and key protect each stored value, in a running store or in a snapshot file.
//!
//! [`live`] and [`snapshot`] read all values, and an [`Auditor`] classifies each one. The [`Report`] has totals by
//! resource, provider and key, and names each value that has a problem. It never contains values or key material.

pub mod drift;
pub mod key_guard;
pub mod live;
mod misplaced;
mod newest;
mod report;
pub mod snapshot;
mod verdict;

pub use report::{Copies, Finding, Problem, Report};
pub use verdict::{Auditor, Verdict};
