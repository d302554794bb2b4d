//! Checks whether the API server would admit a new pod of a workload, and whether a node would take it.
//!
//! The permissions for this are optional. A check that Coffer may not run is skipped, and named in the report.

use std::collections::BTreeSet;
use std::fmt;

use coffer_inventory::input::Input;
use coffer_inventory::kinds::{DAEMON_SETS, DEPLOYMENTS, REPLICA_SETS, STATEFUL_SETS};
use coffer_inventory::list;
use coffer_inventory::object::Object;
use coffer_inventory::workload::refusal::without_values;
use coffer_inventory::workload::{Controller, Method, Obstacle, SKIP_POD_CHECKS};
use coffer_model::json::{filled, items, string};
use coffer_runtime::api::{Api, ApiError, ObjectKey, PODS, Resource, SERVICE_ACCOUNTS};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::decision::Hindrance;
use crate::member::Member;
use crate::pod_security::{self, Finding};
use crate::{claims, placement, quota};

const QUOTAS: Resource = Resource::namespaced("", "v1", "resourcequotas", "ResourceQuota");
const LIMIT_RANGES: Resource = Resource::namespaced("", "v1", "limitranges", "LimitRange");

/// The checks before a restart that could not be run, each with the reason. It is displayed as the end of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Skipped {
    checks: Vec<&'static str>,
    /// Whether the dry run of a pod is among the skipped checks.
    lacks_dry_run: bool,
    /// The Secrets and ConfigMaps that were deleted and created again, and may have been immutable before. If one was,
    /// a node can still give its earlier values to new pods.
    pub(crate) recreated: BTreeSet<Input>,
}

impl Skipped {
    fn push(&mut self, check: &'static str) {
        if !self.checks.contains(&check) {
            self.checks.push(check);
        }
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recreated = self.recreated.iter().map(|it| format!("whether {it} replaces an immutable one"));
        let all = Vec::from_iter(self.checks.iter().map(|it| (*it).to_owned()).chain(recreated));
        match all.is_empty() {
            true => Ok(()),
            false => write!(formatter, "; not checked: {}", all.join(", ")),
        }
    }
}

/// Checks that the pods which a restart by `method` stops could be replaced. Returns the checks that were skipped,
/// or the hindrance and its message.
pub(crate) async fn check(
    api: &Api,
    member: &Member<'_>,
    method: Method,
) -> Result<Skipped, (Hindrance, String)> {
    let mut skipped = Skipped::default();
    let (hindrance, why) = match refusal(api, member, method, &mut skipped).await {
        Ok(None) => return Ok(skipped),
        Ok(Some(why)) => {
            let stops_all = member.controller.has_downtime || member.controller.wanted == 1;
            let left = if stops_all { "without pods" } else { "with fewer pods" };
            (Hindrance::Blocked, format!("a restart would leave it {left}: {why}"))
        }
        Err(error) => {
            (Hindrance::after(&error), format!("cannot tell whether a new pod would be admitted: {error}"))
        }
    };
    Err((hindrance, format!("{why}; to skip this check, annotate it with {SKIP_POD_CHECKS}=true")))
}

/// Why the pods of the workload `member` could not be replaced by a restart with `method`, or `None` if no check finds
/// a reason. The checks that cannot be run are added to `skipped`.
async fn refusal(
    api: &Api,
    member: &Member<'_>,
    method: Method,
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let controller = member.controller;
    // A DaemonSet must have no pods on nodes that would not take a new one.
    let workload = read_workload(api, controller).await?;
    if let Some(why) = workload.as_ref().and_then(placement::misscheduled) {
        return Ok(Some(why));
    }

    // The strategy `Recreate` starts no pod until every old one is gone, so a single stuck pod means an outage.
    let adds_replica_set = controller.resource == DEPLOYMENTS && method == Method::Template;
    let recreates =
        adds_replica_set && workload.as_ref().is_some_and(|it| it.spec["strategy"]["type"] == "Recreate");
    if recreates && let Some(pod) = stuck_pod(api, member, skipped).await? {
        return Ok(Some(format!(
            "Recreate waits for pod {pod}, which does not terminate or is on a lost node"
        )));
    }

    let Some(workload) = workload.filter(|it| it.template().is_object()) else { return Ok(None) };
    let mut pod = pod_from_template(controller, &workload);

    // While a pause or a partition holds back a release, an evicted pod returns in its own revision, and not in that of
    // the template. Test the successors of the first and the last live pod as samples of those revisions.
    let is_held = matches!(controller.obstacle, Some(Obstacle::Paused | Obstacle::Partitioned));
    let held_pods =
        if is_held && !controller.is_updated { claims::live_pods(api, member).await? } else { Vec::new() };
    for sample in held_pods.first().into_iter().chain(held_pods.iter().skip(1).next_back()) {
        let mut earlier = successor_of(sample, &pod);
        if let Some(why) = pod_refusal(api, member, &mut earlier, Revision::Earlier, skipped).await? {
            return Ok(Some(format!("its pods return in an earlier revision; {why}")));
        }
    }

    // Test a pod of the present template, and then whether the quotas have room for all new pods.
    if let Some(why) = pod_refusal(api, member, &mut pod, Revision::Template, skipped).await? {
        return Ok(Some(why));
    }
    let template = held_pods.is_empty().then_some(&pod["spec"]);
    shortage(api, member, template, adds_replica_set, skipped).await
}

/// Reads the whole object of a workload. It uses a list, because the role for restarts may not get workloads.
async fn read_workload(api: &Api, controller: &Controller) -> Result<Option<Object>, ApiError> {
    let ObjectKey { namespace, name } = controller.key();
    let path =
        format!("{}?fieldSelector=metadata.name%3D{name}", controller.resource.path(&namespace, "", ""));
    let mut found = None;
    list::each(api.client(), &path, &mut |it: Object| found = Some(it)).await?;
    Ok(found)
}

/// The name of an old pod that will not terminate, so that a Deployment with the strategy `Recreate` would never start
/// new ones. If Coffer may not list nodes, it adds the check to `skipped`.
async fn stuck_pod<'a>(
    api: &Api,
    member: &Member<'a>,
    skipped: &mut Skipped,
) -> Result<Option<&'a str>, ApiError> {
    match placement::stuck(api, member).await {
        Err(error) if error.code == 403 => {
            skipped.push("whether a pod is on a lost node (Coffer may not list nodes)");
            Ok(None)
        }
        result => result,
    }
}

/// The pod that would replace `live` in the same revision. `from_template` supplies its name and owner.
fn successor_of(live: &Object, from_template: &Json) -> Json {
    let mut pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": from_template["metadata"], "spec": live.spec});
    pod["metadata"]["labels"] = live.metadata.labels.clone();
    pod["metadata"]["annotations"] = live.metadata.annotations.clone();
    if let Some(spec) = pod["spec"].as_object_mut() {
        spec.retain(|field, _| !["nodeName", "ephemeralContainers"].contains(&field.as_str()));
    }
    pod
}

/// Why the namespace's LimitRanges or quotas would keep out the new pods of the workload `member`, even after the old
/// ones are gone.
///
/// `template` is the spec of the new pods. Without one, the pods return with their own specs. The checks that cannot be
/// run are added to `skipped`.
async fn shortage(
    api: &Api,
    member: &Member<'_>,
    template: Option<&Json>,
    adds_replica_set: bool,
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    // The LimitRanges are checked below only if no pod could be created in a dry run. The API server tests such a pod
    // against them, even if a quota then rejects it.
    let lacks_dry_run = skipped.lacks_dry_run;
    // Lists one resource. If that is forbidden, it notes `check` as skipped and returns `None`.
    let mut read = async |resource: Resource, check: &'static str| {
        let path = resource.path(&member.controller.key().namespace, "", "");
        let mut all = Vec::new();
        match list::each(api.client(), &path, &mut |it: Object| all.push(it)).await.map_err(ApiError::from) {
            Err(error) if error.code == 403 => {
                skipped.push(check);
                Ok(None)
            }
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(Some(all)),
        }
    };
    let quotas = read(QUOTAS, "its quotas (Coffer may not list them)").await?.unwrap_or_default();
    let ranges = read(LIMIT_RANGES, "its LimitRanges (Coffer may not list them)").await?;
    let could_list_ranges = ranges.is_some();
    let ranges = ranges.unwrap_or_default();
    if quotas.is_empty() && ranges.is_empty() {
        return Ok(None);
    }

    // `old_specs` has the specs of the live pods, whose share of the quotas the restart frees.
    let old_specs = claims::specs(api, member).await?;
    let new_specs = template.map_or_else(|| Vec::from_iter(&old_specs), |it| vec![it]);
    if lacks_dry_run && let Some(resource) = new_specs.iter().find_map(|it| quota::out_of_range(it, &ranges))
    {
        return Ok(Some(format!("a LimitRange does not allow the {resource} of its pods")));
    }

    // Another workload that is waiting for a quota could take what the old pods free.
    if let Some(why) = rival(api, member.controller, &quotas, &ranges, &old_specs, skipped).await? {
        return Ok(Some(why));
    }

    // Check that the new pods state the resources that each quota requires, and fit into it.
    let obstacle = |spec: &Json| {
        let spec = quota::with_defaults(spec, &ranges);
        quotas.iter().find_map(|quota| {
            let name = &quota.metadata.name;
            if could_list_ranges && let Some(resource) = quota::unstated(quota, &spec, &old_specs) {
                return Some(format!("the quota {name} requires {resource} of each container"));
            }
            let resource = quota::shortage(quota, &spec, &old_specs, adds_replica_set)?;
            Some(format!("the quota {name} has too little {resource} left"))
        })
    };
    // Each spec is tested as if all pods had it, so only an obstacle for every one of them counts.
    Ok(new_specs.into_iter().map(obstacle).collect::<Option<Vec<_>>>().and_then(|mut all| all.pop()))
}

/// Describes another workload that is waiting for one of the `quotas`, and would race for what the `old` pods free.
///
/// A waiting Job does not count, because it frees the quota again.
async fn rival(
    api: &Api,
    controller: &Controller,
    quotas: &[Object],
    ranges: &[Object],
    old: &[Json],
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    if quotas.is_empty() {
        return Ok(None);
    }

    let mut found = None;
    for resource in [REPLICA_SETS, STATEFUL_SETS, DAEMON_SETS] {
        let mut visit = |set: Object| {
            let own = set.reference(resource.kind);
            let (owner, name) = match resource == REPLICA_SETS {
                true => (set.controller().unwrap_or(own), quota::awaited(&set, quotas, old)),
                false => {
                    let new = quota::with_defaults(&set.template()["spec"], ranges);
                    (own, quota::needed(resource.kind, &set, &new, quotas, old))
                }
            };
            if let Some(name) = name.filter(|_| owner != controller.object) {
                found =
                    Some(format!("{owner} is waiting for the quota {name}, and can take what its pods free"));
            }
        };

        let path = format!("{}?{}", resource.path(&controller.key().namespace, "", ""), list::PAGED);
        match list::each(api.client(), &path, &mut visit).await.map_err(ApiError::from) {
            Err(error) if error.code == 403 => {
                skipped.push("the workloads that wait for its quotas (Coffer may not list them)");
            }
            result => result?,
        }
    }
    Ok(found)
}

/// Where the spec of a tested pod comes from.
enum Revision {
    /// The workload's present template.
    Template,
    /// The spec of a live pod, which a paused or partitioned rollout keeps from the present template.
    Earlier,
}

/// Why no node would take `pod`, or why the API server rejects it in a dry run. A pod that is admitted is replaced by
/// the server's response, which has the defaults of admission.
///
/// `pod` stands for a new pod of the workload `member`. The checks that cannot be run are added to `skipped`.
async fn pod_refusal(
    api: &Api,
    member: &Member<'_>,
    pod: &mut Json,
    revision: Revision,
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let controller = member.controller;
    // Check the nodes first, because a dry run does not involve the scheduler.
    match placement::refusal(api, member, &pod["spec"]).await {
        Ok(Some(why)) => return Ok(Some(why)),
        Ok(None) => {}
        Err(error) if error.code == 403 => {
            skipped.push("whether a node takes it (Coffer may not list nodes)")
        }
        Err(error) => return Err(error),
    }

    // Create the pod in a dry run.
    let namespace = controller.key().namespace;
    let request = http::Request::post(format!("{}?dryRun=All", PODS.path(&namespace, "", "")))
        .header("content-type", "application/json")
        .body(pod.to_string().into_bytes())
        .map_err(|error| ApiError::unreachable(error.to_string()))?;
    let error = match api.request(request).await {
        Ok(admitted) => {
            *pod = admitted;
            return Ok(None);
        }
        Err(error) => error,
    };

    // The dry run has failed. Tell a rejection from an unknown result. The server's message may quote values, so those
    // are removed. The code 0 means that there was no response.
    match classify(&error) {
        DryRunFailure::QuotaExceeded => {
            // The dry run counts the old pods too, so check whether the new ones fit once those are gone.
            let message = without_values(&error.message);
            match quota::has_room(&error.message, &claims::specs(api, member).await?, controller.wanted) {
                Some(fits) => Ok((!fits).then_some(message)),
                None => Err(ApiError { message, ..error }),
            }
        }
        DryRunFailure::Rejected => Ok(Some(without_values(&error.message))),
        DryRunFailure::Unknown if error.code == 0 => Err(error),
        DryRunFailure::Unknown => Err(ApiError { message: without_values(&error.message), ..error }),
        // Without a dry run, Coffer makes the checks that it can make itself.
        DryRunFailure::NotPossible => {
            skipped.lacks_dry_run = true;
            skipped.push(match error.code {
                403 => "the admission of a new pod (Coffer may not create pods)",
                _ => "the admission of a new pod (a webhook takes no dry runs)",
            });
            refusal_without_dry_run(api, controller, &namespace, pod, revision, skipped).await
        }
    }
}

/// Checks two common causes of a rejection in place of a dry run: Pod Security, and a missing ServiceAccount.
async fn refusal_without_dry_run(
    api: &Api,
    controller: &Controller,
    namespace: &str,
    pod: &Json,
    revision: Revision,
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let finding = match revision {
        Revision::Template => pod_security::check(api, controller).await?,
        Revision::Earlier => Finding::Skipped("Pod Security for the earlier revision of its pods"),
    };
    match finding {
        Finding::Clear => {}
        Finding::Refused(why) => return Ok(Some(why)),
        Finding::Skipped(check) => skipped.push(check),
    }

    // Kubernetes creates the default ServiceAccount again by itself.
    let account = filled(&pod["spec"]["serviceAccountName"]).filter(|it| *it != "default");
    let Some(account) = account else { return Ok(None) };
    match api.get::<IgnoredAny>(&SERVICE_ACCOUNTS, &ObjectKey::new(namespace, account)).await {
        Ok(None) => Ok(Some(format!("its ServiceAccount {account} does not exist"))),
        Ok(Some(_)) => Ok(None),
        Err(error) if error.code == 403 => {
            skipped.push("its ServiceAccount (Coffer may not get it)");
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Builds the pod that the workload's controller would create from its template.
fn pod_from_template(controller: &Controller, workload: &Object) -> Json {
    let template = workload.template();
    let name = &controller.object.name;
    let mut spec = template["spec"].clone();

    // A StatefulSet adds a volume for each claim template, which replaces a volume of the same name.
    let claims =
        items(&workload.spec["volumeClaimTemplates"]).iter().map(|it| string(&it["metadata"]["name"]));
    let mut volumes = Vec::from_iter(
        claims
            .map(|it| json!({"name": it, "persistentVolumeClaim": {"claimName": format!("{it}-{name}-0")}})),
    );
    let own =
        items(&spec["volumes"]).iter().filter(|it| volumes.iter().all(|claim| claim["name"] != it["name"]));
    volumes.extend(Vec::from_iter(own.cloned()));
    if let Some(spec) = spec.as_object_mut() {
        spec.insert("volumes".to_owned(), volumes.into());
    }

    let owner = json!({"apiVersion": controller.resource.api_version(), "kind": controller.resource.kind,
        "name": name, "uid": controller.uid, "controller": true});
    json!({"apiVersion": "v1", "kind": "Pod", "spec": spec,
        "metadata": {"generateName": format!("{name}-"), "ownerReferences": [owner],
            "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"]}})
}

/// What it means for a planned restart that the dry run of creating a new pod has failed.
#[derive(Debug, PartialEq, Eq)]
enum DryRunFailure {
    /// The pod exceeds a quota, which the old pods may free enough of.
    QuotaExceeded,
    /// Admission or validation rejects the pod.
    Rejected,
    /// Coffer may not create pods, or a webhook does not support dry runs.
    NotPossible,
    Unknown,
}

/// Classifies the `error` of a dry run. Several causes share a status code, so only the message distinguishes them.
fn classify(error: &ApiError) -> DryRunFailure {
    let says = |text| error.message.contains(text);
    match error.code {
        403 if says("cannot create resource \"pods\"") => DryRunFailure::NotPossible,
        400 if says("does not support dry run") => DryRunFailure::NotPossible,
        403 if says("exceeded quota: ") => DryRunFailure::QuotaExceeded,
        400 | 403 | 422 => DryRunFailure::Rejected,
        _ => DryRunFailure::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_that_outlasts_the_old_pods_counts() {
        for (code, message, expected) in [
            (
                403,
                "pods \"a\" is forbidden: exceeded quota: q, requested: pods=1".to_owned(),
                DryRunFailure::QuotaExceeded,
            ),
            (403, "failed quota: q: must specify requests.cpu for: c".to_owned(), DryRunFailure::Rejected),
            (400, "admission webhook \"w\" does not support dry run".to_owned(), DryRunFailure::NotPossible),
            (500, "failed calling webhook \"w\"".to_owned(), DryRunFailure::Unknown),
        ] {
            let error = ApiError { code, reason: String::new(), message };
            assert_eq!(classify(&error), expected, "{error}");
        }
    }
}
