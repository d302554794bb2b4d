//! Migrates one page at a time, so that the role, a pause and requests are checked between pages.

use std::io;

use async_trait::async_trait;

use super::Manager;
use super::observe::Observed;
use crate::migrate::{self, CallError, Client, Listed, Objects, Options, Page, Progress, Rewritten, Stopped};
use crate::rotation::Error;
use crate::rotation::role::Role;
use crate::rotation::status::Migration;

/// The number of failed objects that the status names.
pub(super) const NAMED_FAILURES: usize = 20;
/// The time that one page may take at the configured rate, which limits the size of pages.
const PAGE_SECONDS: u32 = 5;

/// One pass of a migration, which rewrites all objects of some resources under the write key.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    /// Identifies the site's role and write keys. A checkpoint of another run is not resumed.
    pub(super) run: &'a str,
    /// The resources, as an EncryptionConfiguration names them.
    pub(super) resources: &'a [String],
}

/// Re-encrypts the next page of objects under the write key, continuing from the position saved in `last`. Returns the
/// new state of the migration, which has no checkpoint after the last page.
pub(super) async fn advance(
    manager: &Manager,
    client: &Client,
    observed: &Observed,
    pass: Pass<'_>,
    last: Option<&Migration>,
) -> Result<Migration, Error> {
    let state = &observed.config.status.rotation;
    let resources = client.resources();
    // The saved position is used only if it is from a run with the same role, keys and resources.
    let resumed = last.and_then(|last| Some((last.checkpoint.clone()?, last.failed)));
    let (mut progress, failed_before) = resumed
        .filter(|(progress, _)| progress.belongs_to(pass.run, &resources, false))
        .unwrap_or_else(|| (Progress::new(pass.run, &resources, false), 0));
    // A checkpoint keeps the names of only the first failures, so the others are carried over as a number.
    let unnamed_failures = failed_before.saturating_sub(progress.failed());

    // Rewrite the objects that this site owns, at the configured rate. On a Standby, that omits the replicated ones.
    let options = Options { rate: observed.config.spec.rate(), clock: manager.clock.clone() };
    let objects = OwnObjects { client, observed };
    // The callback interrupts the run after the first page that had an object, which shows as `Stopped::Keep`. Empty
    // pages are thus skipped.
    let done = progress.done();
    let mut stop_after_page =
        |now: &Progress| if now.done() == done { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) };
    match migrate::run(&objects, &mut progress, &options, &mut stop_after_page).await {
        Ok(()) | Err(Stopped::Keep(_)) => {}
        Err(error) => return Err(Error::rejected(error)),
    }

    let failed = unnamed_failures + progress.failed();
    tracing::debug!(done = progress.done(), failed, "key rotation: rewrote a page");
    let message = summarize_failures(&mut progress, failed);
    // An earlier pass's failure stays in the status until a pass succeeds.
    let failure = last.filter(|last| last.state == "Failed").and_then(|last| last.failure.clone());
    Ok(Migration {
        revision: state.revision,
        resources: pass.resources.to_vec(),
        state: if failure.is_some() { "Failed" } else { "Processing" }.to_owned(),
        failure,
        message,
        complete_timestamp: None,
        done: progress.done(),
        total: progress.done() + progress.remaining(),
        failed,
        checkpoint: Some(progress)
            .filter(|progress| progress.resources.iter().any(|resource| !resource.finished)),
    })
}

/// Describes the objects that could not be rewritten, and shortens their lists in `progress` to those it names.
/// The reasons are dropped, because a webhook's message can quote the object.
fn summarize_failures(progress: &mut Progress, failed: usize) -> String {
    let mut names = Vec::new();
    for entry in &mut progress.resources {
        entry.failed.truncate(NAMED_FAILURES - names.len());
        for object in &mut entry.failed {
            object.reason.clear();
            names.push(format!("{}/{}", entry.resource, object.name));
        }
    }

    let resources = progress
        .resources
        .iter()
        .filter(|entry| !entry.failed.is_empty())
        .map(|entry| entry.resource.as_str());
    match failed {
        0 => String::new(),
        _ => format!(
            "cannot rewrite {} ({failed} in all); see why with: coffer keys migrate --dry-run {}",
            names.join(", "),
            resources.collect::<Vec<_>>().join(" ")
        ),
    }
}

/// The objects that this site owns: on a Standby, those that are not replicated.
struct OwnObjects<'a> {
    client: &'a Client,
    observed: &'a Observed,
}

#[async_trait]
impl Objects for OwnObjects<'_> {
    async fn page(&self, resource: &str, limit: u32, token: &str) -> Result<Page, CallError> {
        let limit = limit.min(self.observed.config.spec.rate().get().saturating_mul(PAGE_SECONDS));
        let mut page = self.client.page(resource, limit, token).await?;
        if self.observed.role == Role::Standby {
            page.objects.retain(|Listed { key, .. }| {
                self.observed.peer.is_local(resource, &key.namespace, &key.name)
            });
        }
        Ok(page)
    }

    async fn rewrite(&self, resource: &str, object: &Listed, dry_run: bool) -> Result<Rewritten, CallError> {
        match self.client.rewrite(resource, object, dry_run).await {
            // Replication can delete a namespace and leave the Standby's own objects in it, which then cannot be
            // written. The audit still counts them, so their keys are not pruned.
            Err(failure) if self.observed.role == Role::Standby && failure.error.code == 404 => {
                Ok(Rewritten::NotNeeded)
            }
            result => result,
        }
    }
}
