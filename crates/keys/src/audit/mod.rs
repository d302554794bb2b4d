//! Audits which provider and key protect each stored value, in a running store or in a snapshot file.
//!
//! [`live`] and [`snapshot`] read all values, and an [`Auditor`] classifies each one. The [`Report`] has totals by
//! resource, provider and key, and names each value that has a problem. It never contains values or key material.
//!
//! Plaintext outlives a migration in the store's history, and after a compaction in the free pages of its file. An
//! audit is clean only if it finds none in either. The private module `free_pages` says how those are searched.

pub mod drift;
pub(crate) mod free_pages;
pub mod key_guard;
pub mod live;
mod misplaced;
mod newest;
mod report;
pub(crate) mod samples;
pub mod snapshot;
mod verdict;

pub use report::{Copies, Engine, Finding, Problem, Report, Residue};
pub use verdict::{Auditor, Verdict};
