//! Whether the API server would admit a new pod of a workload, and a node take it. The permissions for this are optional.

use std::collections::BTreeSet;
use std::fmt;

use coffer_inventory::input::Input;
use coffer_inventory::kinds::{DAEMON_SETS, DEPLOYMENTS, PODS, REPLICA_SETS, STATEFUL_SETS};
use coffer_inventory::list;
use coffer_inventory::object::{Object, filled, items, string};
use coffer_inventory::workload::refusal::without_values;
use coffer_inventory::workload::{Controller, Method, Obstacle, SKIP_POD_CHECKS};
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SERVICE_ACCOUNTS};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use crate::decision::Hindrance;
use crate::member::Member;
use crate::pod_security::{self, Finding};
use crate::{claims, placement, quota};

const QUOTAS: Resource = Resource::namespaced("", "v1", "resourcequotas", "ResourceQuota");
const LIMIT_RANGES: Resource = Resource::namespaced("", "v1", "limitranges", "LimitRange");

/// The checks that could not be run, each with the reason. It is displayed as the end of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Skipped {
    checks: Vec<&'static str>,
    /// Whether one of them is the dry run of a pod.
    lacks_dry_run: bool,
    /// The stale inputs whose predecessor may have been immutable.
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

async fn refusal(
    api: &Api,
    member: &Member<'_>,
    method: Method,
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let controller = member.controller;
    let (ObjectKey { namespace, name }, mut found) = (controller.key(), None);
    // Restarts may list workloads, but not get them.
    let path =
        format!("{}?fieldSelector=metadata.name%3D{name}", controller.resource.path(&namespace, "", ""));
    list::each(api.client(), &path, &mut |it: Object| found = Some(it)).await?;
    if let Some(why) = found.as_ref().and_then(placement::misscheduled) {
        return Ok(Some(why));
    }
    let adds_replica_set = controller.resource == DEPLOYMENTS && method == Method::Template;
    let recreates =
        adds_replica_set && found.as_ref().is_some_and(|it| it.spec["strategy"]["type"] == "Recreate");
    if recreates {
        match placement::stuck(api, member).await {
            Ok(Some(pod)) => {
                let why =
                    format!("Recreate waits for pod {pod}, which does not terminate or is on a lost node");
                return Ok(Some(why));
            }
            Ok(None) => {}
            Err(error) if error.code == 403 => {
                skipped.push("whether a pod is on a lost node (Coffer may not list nodes)");
            }
            Err(error) => return Err(error),
        }
    }
    let Some(mut pod) = found.filter(|it| it.template().is_object()).map(|it| pod(controller, &it)) else {
        return Ok(None);
    };
    // An evicted pod then returns in its own revision, for which it has to stand.
    let is_held = matches!(controller.obstacle, Some(Obstacle::Paused | Obstacle::Partitioned));
    let live =
        if is_held && !controller.is_updated { claims::live_pods(api, member).await? } else { Vec::new() };
    for Object { metadata, spec, .. } in live.first().into_iter().chain(live.iter().skip(1).next_back()) {
        let mut earlier =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": pod["metadata"], "spec": spec});
        earlier["metadata"]["labels"] = metadata.labels.clone();
        earlier["metadata"]["annotations"] = metadata.annotations.clone();
        if let Some(spec) = earlier["spec"].as_object_mut() {
            spec.retain(|field, _| !["nodeName", "ephemeralContainers"].contains(&field.as_str()));
        }
        if let Some(why) = refusal_of(api, member, (&mut earlier, false), skipped).await? {
            return Ok(Some(format!("its pods return in an earlier revision; {why}")));
        }
    }
    if let Some(why) = refusal_of(api, member, (&mut pod, true), skipped).await? {
        return Ok(Some(why));
    }
    shortage(api, member, (live.is_empty().then_some(&pod["spec"]), adds_replica_set), skipped).await
}

/// Without a `template`, the pods return with their own specs.
async fn shortage(
    api: &Api,
    member: &Member<'_>,
    (template, adds_replica_set): (Option<&Json>, bool),
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    // A dry run has met the LimitRanges after the webhooks, even if a quota has then refused it.
    let is_untried = skipped.lacks_dry_run;
    let mut read = async |resource: Resource, check: &'static str| {
        let (path, mut all) = (resource.path(&member.controller.key().namespace, "", ""), Vec::new());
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
    let (has_ranges, ranges) = (ranges.is_some(), ranges.unwrap_or_default());
    if quotas.is_empty() && ranges.is_empty() {
        return Ok(None);
    }
    let old = claims::specs(api, member).await?;
    let specs = template.map_or_else(|| Vec::from_iter(&old), |it| vec![it]);
    if let Some(resource) =
        specs.iter().filter(|_| is_untried).find_map(|it| quota::out_of_range(it, &ranges))
    {
        return Ok(Some(format!("a LimitRange does not allow the {resource} of its pods")));
    }
    if let Some(why) = rival(api, member.controller, (&quotas, &ranges), &old, skipped).await? {
        return Ok(Some(why));
    }
    let obstacle = |spec: &Json| {
        let spec = quota::with_defaults(spec, &ranges);
        quotas.iter().find_map(|it| {
            let name = &it.metadata.name;
            let unstated = quota::unstated(it, &spec, &old).filter(|_| has_ranges);
            let short = || quota::shortage(it, &spec, &old, adds_replica_set);
            (unstated.map(|resource| format!("the quota {name} requires {resource} of each container")))
                .or_else(|| Some(format!("the quota {name} has too little {} left", short()?)))
        })
    };
    // Each spec stands for all pods, so one that is larger than the others proves nothing.
    Ok(specs.into_iter().map(obstacle).collect::<Option<Vec<_>>>().and_then(|mut all| all.pop()))
}

/// Describes another workload that is waiting for one of the `quotas`, and would race for what the `old` pods free.
///
/// A waiting Job does not count, because it frees the quota again.
async fn rival(
    api: &Api,
    controller: &Controller,
    (quotas, ranges): (&[Object], &[Object]),
    old: &[Json],
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let mut found = None;
    for resource in [REPLICA_SETS, STATEFUL_SETS, DAEMON_SETS].into_iter().filter(|_| !quotas.is_empty()) {
        let mut visit = |set: Object| {
            let own = set.reference(resource.kind);
            let (owner, name) = match resource == REPLICA_SETS {
                true => (set.controller().unwrap_or(own), quota::awaited(&set, quotas, old)),
                false => {
                    let new = quota::with_defaults(&set.template()["spec"], ranges);
                    (own, quota::needed((resource.kind, &set), &new, quotas, old))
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

/// A `pod` that is admitted gets the defaults of admission.
async fn refusal_of(
    api: &Api,
    member: &Member<'_>,
    (pod, has_template): (&mut Json, bool),
    skipped: &mut Skipped,
) -> Result<Option<String>, ApiError> {
    let (controller, namespace) = (member.controller, member.controller.key().namespace);
    match placement::refusal(api, member, &pod["spec"]).await {
        Ok(Some(why)) => return Ok(Some(why)),
        Ok(None) => {}
        Err(error) if error.code == 403 => {
            skipped.push("whether a node takes it (Coffer may not list nodes)")
        }
        Err(error) => return Err(error),
    }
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
    match answer(&error) {
        Answer::Full => {
            let message = without_values(&error.message);
            match quota::has_room(&error.message, &claims::specs(api, member).await?, controller.wanted) {
                Some(fits) => Ok((!fits).then_some(message)),
                None => Err(ApiError { message, ..error }),
            }
        }
        Answer::Refused => Ok(Some(without_values(&error.message))),
        Answer::Unknown if error.code == 0 => Err(error),
        Answer::Unknown => Err(ApiError { message: without_values(&error.message), ..error }),
        Answer::NotAsked => {
            skipped.lacks_dry_run = true;
            skipped.push(match error.code {
                403 => "the admission of a new pod (Coffer may not create pods)",
                _ => "the admission of a new pod (a webhook takes no dry runs)",
            });
            let finding = match has_template {
                true => pod_security::check(api, controller).await?,
                false => Finding::Skipped("Pod Security for the earlier revision of its pods"),
            };
            match finding {
                Finding::Clear => {}
                Finding::Refused(why) => return Ok(Some(why)),
                Finding::Skipped(check) => skipped.push(check),
            }
            // The default one is created again by itself.
            let account = filled(&pod["spec"]["serviceAccountName"]).filter(|it| *it != "default");
            let Some(account) = account else { return Ok(None) };
            match api.get::<IgnoredAny>(&SERVICE_ACCOUNTS, &ObjectKey::new(&namespace, account)).await {
                Ok(None) => Ok(Some(format!("its ServiceAccount {account} does not exist"))),
                Ok(Some(_)) => Ok(None),
                Err(error) if error.code == 403 => {
                    skipped.push("its ServiceAccount (Coffer may not get it)");
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        }
    }
}

/// A pod as its controller would create it.
fn pod(controller: &Controller, workload: &Object) -> Json {
    let (template, name) = (workload.template(), &controller.object.name);
    let mut spec = template["spec"].clone();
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

/// What the failure of a dry run means.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// It may only lack the quota that the old pods hold.
    Full,
    Refused,
    /// Coffer may not ask, or a webhook takes no dry runs.
    NotAsked,
    Unknown,
}

/// Only the message tells these apart.
fn answer(error: &ApiError) -> Answer {
    let says = |text| error.message.contains(text);
    match error.code {
        403 if says("cannot create resource \"pods\"") => Answer::NotAsked,
        400 if says("does not support dry run") => Answer::NotAsked,
        403 if says("exceeded quota: ") => Answer::Full,
        400 | 403 | 422 => Answer::Refused,
        _ => Answer::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_refusal_that_outlasts_the_old_pods_counts() {
        for (code, message, expected) in [
            (403, "pods \"a\" is forbidden: exceeded quota: q, requested: pods=1".to_owned(), Answer::Full),
            (403, "failed quota: q: must specify requests.cpu for: c".to_owned(), Answer::Refused),
            (400, "admission webhook \"w\" does not support dry run".to_owned(), Answer::NotAsked),
            (500, "failed calling webhook \"w\"".to_owned(), Answer::Unknown),
        ] {
            let error = ApiError { code, reason: String::new(), message };
            assert_eq!(answer(&error), expected, "{error}");
        }
    }
}
