//! The progress of a migration, which is saved so that an interrupted run can resume.

use serde::{Deserialize, Serialize};

/// The progress of a migration. It contains names and counts, and never an object's data.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Progress {
    /// The server's address. Continue tokens are valid only for the server that issued them.
    pub server: String,
    /// Whether the server was asked to write nothing.
    pub dry_run: bool,
    /// The resources, in the order in which they are migrated.
    pub resources: Vec<ResourceProgress>,
}

/// The progress of one resource.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResourceProgress {
    /// The resource, such as `secrets` or `deployments.apps`.
    pub resource: String,
    /// The continue token of the next page; empty for the first.
    pub token: String,
    /// Whether all objects of the resource have been processed.
    pub finished: bool,
    /// The number of objects that were processed, with any result.
    pub done: u64,
    /// The number of objects that the server wrote again.
    pub rewritten: u64,
    /// The number of objects that were deleted or recreated after they were listed.
    pub gone: u64,
    /// The number of objects still to come, if the server reports that.
    pub remaining: Option<u64>,
    /// The objects that could not be rewritten.
    pub failed: Vec<Failed>,
}

/// An object that could not be rewritten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Failed {
    /// `<namespace>/<name>` or `<name>`.
    pub name: String,
    /// Why the object could not be rewritten; usually the server's message.
    pub reason: String,
}

impl Progress {
    /// Creates the progress of a migration that has not begun.
    pub fn new(server: &str, resources: &[String], dry_run: bool) -> Self {
        let resources = resources
            .iter()
            .map(|resource| ResourceProgress { resource: resource.clone(), ..ResourceProgress::default() })
            .collect();
        Self { server: server.to_owned(), dry_run, resources }
    }

    /// Whether this is the progress of a run over the same resources of the same server.
    pub fn belongs_to(&self, server: &str, resources: &[String], dry_run: bool) -> bool {
        self.server == server
            && self.dry_run == dry_run
            && self.resources.iter().map(|progress| &progress.resource).eq(resources)
    }

    /// Counts the objects that could not be rewritten.
    pub fn failed(&self) -> usize {
        self.resources.iter().map(|resource| resource.failed.len()).sum()
    }

    /// Counts the objects that were processed.
    pub fn done(&self) -> u64 {
        self.resources.iter().map(|resource| resource.done).sum()
    }

    /// Counts the objects that are known to be left.
    pub fn remaining(&self) -> u64 {
        self.resources.iter().filter_map(|resource| resource.remaining).sum()
    }
}
