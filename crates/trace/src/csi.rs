//! The values that the Secrets Store CSI driver mounts, which pass through no Secret.
//!
//! Versions are compared but never reported, because some providers use a digest of the value.
//!
//! For each class that a traced workload mounts, the versions that the driver reports for all pods of the namespace are
//! compared. Different versions are stale. Equal ones are unknown, because the store is not read, or current with
//! `--skip-source`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_inventory::object::Object;
use coffer_inventory::target::Target;
use coffer_inventory::verdict::Verdict;
use coffer_inventory::{kinds, list};
use coffer_model::json::{filled, items, string};
use coffer_resolver::pod_spec::csi_class;
use coffer_runtime::api::{ApiError, PODS};
use coffer_types::terminal::count;
use kube::{Client, Error};
use serde::Serialize;
use serde_json::Value as Json;

use crate::search::options::Options;

/// The mounts of one SecretProviderClass in all pods of its namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Mount {
    /// The class, as `SecretProviderClass/NAME`.
    pub object: String,
    /// Stale if the pods have different versions.
    pub verdict: Verdict,
    /// The evidence for the verdict, as a sentence.
    pub message: String,
}

impl fmt::Display for Mount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}: {}", self.object, self.message)
    }
}

/// The names of the SecretProviderClasses that the workloads among `targets` mount. Read them once, before
/// `coffer trace --wait` starts to poll, because a rotation replaces pods.
///
/// # Errors
/// If a workload or its pods cannot be read.
pub async fn classes(
    client: &Client,
    namespace: &str,
    targets: &[Target],
) -> Result<BTreeSet<String>, Error> {
    let mut classes = BTreeSet::new();
    for target in targets.iter().filter(|target| !target.is_one_secret() && target.input().is_none()) {
        let specs = target.pod_specs(client, namespace).await?;
        let volumes = specs.iter().flat_map(|spec| items(&spec["volumes"]));
        classes.extend(volumes.filter_map(csi_class).map(str::to_owned));
    }
    Ok(classes)
}

/// For each of the SecretProviderClasses `classes` of the Secrets Store CSI driver, compares the versions of the
/// secrets that its pods have mounted. A failed request gives an unknown verdict.
pub async fn mounts(
    client: &Client,
    namespace: &str,
    classes: &BTreeSet<String>,
    options: &Options,
) -> Vec<Mount> {
    let mut classes: BTreeMap<&str, Vec<Json>> =
        classes.iter().map(|name| (name.as_str(), Vec::new())).collect();
    if classes.is_empty() {
        return Vec::new();
    }

    // Find the finished pods, to skip them below: the driver's status object for a pod stays until the pod is deleted.
    // If this list fails, all statuses count.
    let mut finished = BTreeSet::new();
    let mut note_finished = |pod: Object| {
        if matches!(string(&pod.status["phase"]), "Succeeded" | "Failed") {
            finished.insert(pod.metadata.name);
        }
    };
    let pods_path = format!("{}?{}", PODS.path(namespace, "", ""), list::PAGED);
    _ = list::each(client, &pods_path, &mut note_finished).await;

    // Group the driver's status objects, which have the mounted versions, by class. A 404 means that the driver is not
    // installed, which is no failure.
    let mut add = |Object { status, .. }| {
        if let Some(statuses) = classes.get_mut(string(&status["secretProviderClassName"]))
            && !finished.contains(string(&status["podName"]))
        {
            statuses.push(status);
        }
    };
    let path = format!("{}?{}", kinds::CSI_POD_STATUSES.path(namespace, "", ""), list::PAGED);
    let listed = list::each(client, &path, &mut add).await.map_err(ApiError::from);
    let failure = listed.err().filter(|error| !error.is_not_found());

    let mounts = classes.into_iter().map(|(name, statuses)| {
        let (verdict, message) = match &failure {
            Some(error) => (Verdict::Unknown, error.message.clone()),
            None => compare(&statuses, options),
        };
        Mount { object: format!("SecretProviderClass/{name}"), verdict, message }
    });
    mounts.collect()
}

fn compare(statuses: &[Json], options: &Options) -> (Verdict, String) {
    let mut versions = BTreeMap::<_, BTreeSet<_>>::new();
    for object in statuses.iter().flat_map(|status| items(&status["objects"])) {
        if let Some(version) = filled(&object["version"]) {
            versions.entry(string(&object["id"])).or_default().insert(version);
        }
    }
    let differing = Vec::from_iter(versions.iter().filter(|(_, all)| 1 < all.len()).map(|(id, _)| *id));
    let pods = count(statuses.len(), "pod");

    if versions.is_empty() {
        (Verdict::Unknown, "no pod reports the versions that it mounts".to_owned())
    } else if !differing.is_empty() {
        (Verdict::Stale, format!("{pods} have different versions of {}", differing.join(", ")))
    } else if options.source.is_some() {
        let advice = "trace cannot read their source; use --skip-source to check only the cluster";
        (Verdict::Unknown, format!("the versions are equal in {pods}, but {advice}"))
    } else {
        (
            Verdict::Current,
            format!("the versions are equal in {pods}; their source and health were not checked"),
        )
    }
}
