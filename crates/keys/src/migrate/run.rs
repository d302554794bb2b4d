//! Runs a migration: lists each resource page by page, and rewrites its objects at a limited rate.

use std::future::Future;
use std::io;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use coffer_runtime::token_bucket::{Rate, TokenBucket};
use coffer_store::continue_token::{ContinueToken, LATEST};
use coffer_types::time::{Clock, backoff};
use futures::StreamExt;

use super::progress::{Failed, Progress, ResourceProgress};
use super::{CallError, Listed, Meaning, Objects, Page, Rewritten, meaning};

/// How many objects are listed in one request.
const PAGE: u32 = 500;

/// How many rewrites are in flight at once. More would only wait at the server.
const CONCURRENCY: usize = 8;

/// How many times a call is tried if its errors are transient.
const ATTEMPTS: u32 = 8;

/// The first pause between two attempts; each is twice as long as the one before.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// The limit on a pause, even if the server asks for a longer one.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// The settings of a migration.
#[derive(Clone)]
pub struct Options {
    /// The limit on rewrites per second.
    pub rate: NonZeroU32,
    /// The clock for the rate limit and for pauses between attempts.
    pub clock: Arc<dyn Clock>,
}

/// Why a migration stopped before its end. What was done is in the progress.
#[derive(Debug, thiserror::Error)]
pub enum Stopped {
    /// The server does not respond to a list, or rejects it.
    #[error("cannot list {resource}: {error}")]
    List {
        /// The resource.
        resource: String,
        /// The error of the last attempt.
        #[source]
        error: CallError,
    },
    /// The user may not patch the resource.
    #[error("not allowed to rewrite {resource}: {error}")]
    Forbidden {
        /// The resource.
        resource: String,
        /// The server's denial.
        #[source]
        error: CallError,
    },
    /// The progress could not be saved.
    #[error("cannot save the checkpoint: {0}")]
    Keep(#[from] io::Error),
}

/// Rewrites the objects of the resources in `progress`, starting where that left off. `keep` is called after each
/// page, so that the caller can save the progress.
///
/// # Errors
/// A list keeps failing, the user lacks permission, or `keep` fails. An object that cannot be rewritten is no error:
/// it is recorded in the progress.
pub async fn run(
    objects: &dyn Objects,
    progress: &mut Progress,
    options: &Options,
    keep: &mut (dyn FnMut(&Progress) -> io::Result<()> + Send),
) -> Result<(), Stopped> {
    let mut limiter = TokenBucket::default();
    for index in 0..progress.resources.len() {
        let mut limit = PAGE;
        while !progress.resources[index].finished {
            let dry_run = progress.dry_run;
            let current = &mut progress.resources[index];
            let page = next_page(objects, current, &mut limit, &*options.clock).await?;
            rewrite_page(objects, &page, current, dry_run, options, &mut limiter).await?;

            current.finished = page.token.is_empty();
            current.token = page.token;
            current.remaining = if current.finished { Some(0) } else { page.remaining };
            keep(progress)?;
        }
    }
    Ok(())
}

/// Lists the next page of a resource, and adapts `limit`, the size of a page.
///
/// A page with an unreadable object fails as a whole. The size is then halved until that object is the next one. The
/// object is recorded as failed and skipped, and the size grows again.
async fn next_page(
    objects: &dyn Objects,
    progress: &mut ResourceProgress,
    limit: &mut u32,
    clock: &dyn Clock,
) -> Result<Page, Stopped> {
    loop {
        match with_retries(clock, || objects.page(&progress.resource, *limit, &progress.token)).await {
            Ok(page) => {
                *limit = PAGE.min(*limit * 2);
                return Ok(page);
            }
            Err(CallError { unreadable: Some(_), .. }) if 1 < *limit => *limit /= 2,
            // Tokens are opaque, so a server may not accept this one. It then reports the same object again.
            Err(CallError { unreadable: Some(object), .. }) if !progress.failed.contains(&object) => {
                progress.token =
                    ContinueToken::after(object.name.as_bytes(), LATEST).encode().unwrap_or_default();
                progress.done += 1;
                progress.failed.push(*object);
            }
            // The error has a new token, which continues the list at the current revision.
            Err(expired)
                if meaning(&expired.error) == Meaning::Expired && expired.token != progress.token =>
            {
                progress.token = expired.token;
            }
            Err(error) => return Err(Stopped::List { resource: progress.resource.clone(), error }),
        }
    }
}

/// Rewrites the objects of one page concurrently, and records the results. Only a missing permission stops it.
async fn rewrite_page(
    objects: &dyn Objects,
    page: &Page,
    progress: &mut ResourceProgress,
    dry_run: bool,
    options: &Options,
    limiter: &mut TokenBucket,
) -> Result<(), Stopped> {
    let resource = &progress.resource.clone();
    let clock = &options.clock;
    // A burst of one spaces the starts of the rewrites evenly.
    let rate = Rate::per_second(options.rate.get(), 1);
    // The iterator is lazy, so a start time is reserved only when the stream has room for another call.
    let calls = page.objects.iter().map(|object| {
        let now = clock.monotonic();
        let start = now + limiter.reserve(rate, now);
        async move {
            clock.sleep(start.saturating_sub(clock.monotonic())).await;
            (object, with_retries(&**clock, || objects.rewrite(resource, object, dry_run)).await)
        }
    });

    let mut results = futures::stream::iter(calls).buffer_unordered(CONCURRENCY).boxed();
    while let Some((object, result)) = results.next().await {
        match result {
            Ok(Rewritten::Yes) => progress.rewritten += 1,
            Ok(Rewritten::NotNeeded) => {}
            Err(error) if lacks_namespace(object, &error) => progress.failed.push(Failed {
                name: object.key.to_string(),
                reason: "its namespace does not exist; create that again, or delete the object".to_owned(),
            }),
            Err(error) => match meaning(&error.error) {
                Meaning::Gone => progress.gone += 1,
                Meaning::Forbidden => return Err(Stopped::Forbidden { resource: resource.clone(), error }),
                Meaning::Retry | Meaning::Expired | Meaning::Refused => {
                    progress.failed.push(failed(object, &error))
                }
            },
        }
        progress.done += 1;
    }
    Ok(())
}

/// Whether admission has rejected an object with 404 because its namespace is gone. The object is still stored.
fn lacks_namespace(object: &Listed, CallError { error, .. }: &CallError) -> bool {
    error.code == 404 && error.message == format!("namespaces {:?} not found", object.key.namespace)
}

fn failed(object: &Listed, error: &CallError) -> Failed {
    Failed { name: object.key.to_string(), reason: error.error.message.clone() }
}

/// Repeats a call with growing pauses while its errors are transient, at most [`ATTEMPTS`] times in all.
async fn with_retries<T, F: Future<Output = Result<T, CallError>>>(
    clock: &dyn Clock,
    mut call: impl FnMut() -> F,
) -> Result<T, CallError> {
    for failures in 0..ATTEMPTS - 1 {
        match call().await {
            Err(error) if meaning(&error.error) == Meaning::Retry => {
                clock
                    .sleep(
                        backoff(FIRST_PAUSE, LONGEST_PAUSE, failures)
                            .max(error.retry_after)
                            .min(LONGEST_PAUSE),
                    )
                    .await;
            }
            done => return done,
        }
    }
    call().await
}
