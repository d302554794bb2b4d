//! The pods that were deleted by force. They leave the API at once, but their containers can run until the end of
//! their grace period. Only the event of the deletion shows that, so a wait replays the events of pods.
//!
//! A strict wait lasts until the end of that period if the pod had an old value in its spec, or used the Secret or a
//! tracked copy. kube-apiserver keeps the watch events of deletions for at least 75 s, so a wait that starts later can
//! miss one.

use std::collections::HashMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use coffer_inventory::input::InputKind;
use coffer_inventory::object::{Object, second};
use coffer_inventory::pod::{Pod, Run};
use coffer_inventory::{list, text};
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ApiError, PODS};
use coffer_runtime::pages;
use kube::{Client, Error};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::scan;
use super::values::Needles;

/// The seconds that a kubelet adds after a `preStop` hook has used up the grace period.
const EXTENSION: i64 = 2;
/// The most watches, of one second each, that one trace sends to catch up with the events of pods.
const MAX_WATCHES: usize = 30;
/// The part of the API server's error that precedes the requested revision and, in parentheses, the oldest available
/// one.
const TOO_OLD: &str = "too old resource version: ";

#[derive(Deserialize)]
struct Event<'a> {
    #[serde(rename = "type")]
    kind: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// A pod that was deleted by force, and whose containers may still run.
struct Lingering {
    pod: Pod,
    literals: SecretMap,
    /// The end of its grace period.
    end: i64,
}

/// The pods that were deleted by force and may still run with an old value, as seen in the events of pods during
/// `coffer trace --wait`.
#[derive(Default)]
pub(crate) struct ForcedDeletions {
    /// The revision of the last event that was read, by the path of the watch.
    cursors: Mutex<HashMap<String, u64>>,
    pods: Mutex<Vec<Lingering>>,
    is_partial: AtomicBool,
}

impl ForcedDeletions {
    /// Reads the pod events since the last call, which takes about a second. The first call reads all that the API
    /// server still has or, if it does not say which those are, the events since the revision `written`.
    ///
    /// A caller who may not watch all namespaces gets that error, and the events of `namespace`.
    pub(super) async fn read(
        &self,
        client: &Client,
        namespace: &str,
        written: Option<u64>,
        now: i64,
    ) -> Result<(), ApiError> {
        self.pods.lock().retain(|it| now <= it.end);
        let everywhere = self.catch_up(client, "", written, now).await;
        if everywhere.as_ref().is_err_and(|it| it.code == 403) {
            self.catch_up(client, namespace, written, now).await?;
        }
        everywhere
    }

    /// Whether some events of pods had expired before they were read, so that a forced deletion may have been missed.
    pub(crate) fn is_partial(&self) -> bool {
        self.is_partial.load(Relaxed)
    }

    /// Replays the watch events of the pods in `namespace` up to the present, to find those that were deleted by force.
    /// `written` is the revision from which to read if the server does not say which events it still has.
    ///
    /// The server ends a watch on time even if events are left, so only an empty watch or a recent event shows that all
    /// were read.
    async fn catch_up(
        &self,
        client: &Client,
        namespace: &str,
        written: Option<u64>,
        now: i64,
    ) -> Result<(), ApiError> {
        // `latest` is the revision to reach. `cursors` has the revision that earlier watches of each path have reached.
        let path = PODS.path(namespace, "", "");
        let list: Object = list::get(client, &format!("{path}?limit=1")).await?;
        let latest: u64 = list.metadata.resource_version.parse().unwrap_or_default();
        let is_first = !self.cursors.lock().contains_key(&path);

        // Send short watches until one has caught up. An empty watch directly after a 410 proves nothing
        // (`may_expire`), because the server also ends a watch without an error if its first event expires meanwhile.
        let mut may_expire = false;
        for _ in 0..MAX_WATCHES {
            // The first watch starts at revision 1. If that is too old, the error may name the oldest available one.
            let start = self.cursors.lock().get(&path).copied().unwrap_or(1);
            let (reached, is_done) = match self.replay(client, &path, start, now).await {
                Ok(reached) => {
                    let is_sure = !std::mem::take(&mut may_expire);
                    (reached, reached == start && is_sure || latest <= reached)
                }
                Err(Error::Api(status)) if status.code == 410 => {
                    // The events at `start` have expired, so skip ahead. The oldest event is also the next to go, so a
                    // retry skips a tenth of the rest too. `is_partial` notes that a deletion may have been missed.
                    let margin =
                        |oldest: u64| if start == 1 { 0 } else { latest.saturating_sub(oldest) / 10 };
                    let oldest = oldest_revision(&status.message).map(|it| it + margin(it));
                    let next = oldest.or(written.filter(|it| start < *it));
                    self.is_partial.fetch_or(oldest.is_none() || !is_first, Relaxed);
                    may_expire = true;
                    (next.unwrap_or(latest), false)
                }
                Err(error) => return Err(error.into()),
            };
            self.cursors.lock().insert(path.clone(), reached);
            if is_done {
                return Ok(());
            }
        }
        Err(ApiError::unreachable("the events of pods have not all been read yet"))
    }

    /// Reads the events after the revision `start` for one second, and returns the revision that it has reached.
    async fn replay(&self, client: &Client, path: &str, start: u64, now: i64) -> Result<u64, Error> {
        let path = format!("{path}?watch=1&timeoutSeconds=1&resourceVersion={start}");
        let body = list::body(client, &path).await?;

        let mut reached = start;
        for line in body.expose().split(|it| *it == b'\n').filter(|it| !it.is_empty()) {
            let Event { kind, object } = pages::decode(line)?;
            if kind == "ERROR" {
                return Err(Error::Api(pages::decode(object.get().as_bytes())?));
            }
            let object: Object = pages::decode(object.get().as_bytes())?;
            reached = object.metadata.resource_version.parse().unwrap_or(reached);
            if kind == "DELETED" {
                self.pods.lock().extend(lingering(&object, now));
            }
        }
        Ok(reached)
    }

    /// Describes each workload with a force-deleted pod that may still run with an old value: its spec has one, or it
    /// uses a Secret or copy for which `is_tracked` is true.
    pub(super) fn holders(
        &self,
        needles: &Needles,
        is_tracked: impl Fn(&ObjectRef) -> bool,
    ) -> Vec<(ObjectRef, String)> {
        let holds = |Lingering { pod, literals, .. }: &&Lingering| {
            literals.values().any(|it| needles.finds_old(it.expose()))
                || pod.uses.iter().any(|it| is_tracked(&it.object(&pod.namespace)))
        };
        let describe = |Lingering { pod, end, .. }: &Lingering| {
            let workload = pod.deployment.clone().or(pod.cron_job()).unwrap_or_else(|| pod.workload.clone());
            let message =
                format!("pod {} was deleted by force, and may run until {}", pod.name, text::time(*end));
            (workload, message)
        };
        self.pods.lock().iter().filter(holds).map(describe).collect()
    }
}

/// Returns a deleted pod if it may still run: its grace period is not over, and its last status has a running
/// container.
fn lingering(object: &Object, now: i64) -> Option<Lingering> {
    let pod = Pod::new(object, &InputKind::ALL);
    let requested = second(&object.metadata.deletion_timestamp).unwrap_or(now);
    let grace = object.spec["terminationGracePeriodSeconds"].as_i64().unwrap_or_default();
    let end = requested.saturating_add(grace).saturating_add(EXTENSION);
    let runs = !pod.finished && pod.containers.iter().any(|it| matches!(it.1, Run::Running(_)));
    (runs && now <= end).then(|| Lingering {
        pod,
        literals: scan::literals(&object.spec, &object.metadata.annotations),
        end,
    })
}

fn oldest_revision(message: &str) -> Option<u64> {
    message.split_once(TOO_OLD)?.1.split_once('(')?.1.split_once(')')?.0.parse().ok()
}
