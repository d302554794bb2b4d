//! Whether a quota has room for all new pods once the old ones are gone. Pure.

use std::collections::BTreeMap;

use coffer_inventory::object::Object;
use coffer_inventory::workload::replicas::Replicas;
use coffer_model::json::{items, members, string};
use coffer_types::codec::quantity::Fixed as Quantity;
use serde_json::{Value as Json, json};

const CONTAINERS: [&str; 2] = ["initContainers", "containers"];
const BOUNDS: [&str; 3] = ["min", "max", "maxLimitRequestRatio"];

/// Whether `wanted` new pods fit into a quota once the pods with the specs `old` are gone.
///
/// The amounts are parsed from the `message` with which the quota has rejected one pod. Returns `None` if they
/// cannot be.
pub(crate) fn has_room(message: &str, old: &[Json], wanted: usize) -> Option<bool> {
    let (requested, rest) = message.split_once(", requested: ")?.1.split_once(", used: ")?;
    let (used, limited) = rest.split_once(", limited: ")?;
    let used = amounts(used)?;
    let limited = amounts(limited)?;
    amounts(requested)?.into_iter().try_fold(true, |all, (name, requested)| {
        Some(all && fits(name, [requested, *used.get(name)?, *limited.get(name)?], old, wanted))
    })
}

/// The resource of which `quota` has too little to replace the pods with the specs `old` by as many with the spec
/// `new`.
///
/// A dry run cannot show this, because it tests only one pod, and its error names only one quota. A quota with
/// scopes is ignored, because it may not count these pods.
pub(crate) fn shortage<'q>(
    quota: &'q Object,
    new: &Json,
    old: &[Json],
    adds_replica_set: bool,
) -> Option<&'q str> {
    // Without the changes of admission, `new` can lack amounts.
    let requested = |name: &str| {
        let mut all = [new].into_iter().chain(old.first()).map(|spec| usage(spec, name));
        all.find(|it| Quantity::of(0) < *it).unwrap_or(Quantity::of(0))
    };
    limits(quota).find_map(|(name, limited)| {
        let limited = amount(limited)?;
        let used = amount(&quota.status["used"][name])?;
        let is_short = match (name.as_str(), requested(name)) {
            ("count/replicasets.apps", _) => adds_replica_set && limited <= used,
            (_, requested) => {
                Quantity::of(0) < requested && !fits(name, [requested, used, limited], old, old.len())
            }
        };
        is_short.then_some(name.as_str())
    })
}

/// The name of the quota for which `replica_set` is waiting, according to the error in its status. It counts only
/// if the pods with the specs `old` hold the resources that the missing pod needs.
pub(crate) fn awaited<'q>(replica_set: &Object, quotas: &'q [Object], old: &[Json]) -> Option<&'q str> {
    let message = string(&replica_set.condition("ReplicaFailure")["message"]);
    let (name, rest) = message.split_once("exceeded quota: ")?.1.split_once(", requested: ")?;
    let requested = amounts(rest.split_once(", used: ")?.0)?;
    let is_freed = requested.keys().all(|it| old.iter().any(|spec| Quantity::of(0) < usage(spec, it)));
    let is_short = replica_set.status["replicas"].as_u64() < replica_set.spec["replicas"].as_u64();
    let unscoped = quotas.iter().filter(|it| limits(it).next().is_some());
    unscoped.map(|it| it.metadata.name.as_str()).find(|it| is_short && is_freed && *it == name)
}

/// The name of the quota that keeps a StatefulSet or DaemonSet from creating its next pod, whose spec is `new`. It
/// counts only if the pods with the specs `old` hold what is missing. These kinds show no error in their status, so it
/// is computed.
pub(crate) fn needed<'q>(
    kind: &str,
    workload: &Object,
    new: &Json,
    quotas: &'q [Object],
    old: &[Json],
) -> Option<&'q str> {
    let Replicas { wanted, present, .. } = Replicas::of(kind, workload);
    let is_ordered = workload.spec["podManagementPolicy"] == "OrderedReady";
    let is_held = is_ordered && workload.status["readyReplicas"].as_u64().unwrap_or(0) < present as u64;
    if wanted <= present || is_held {
        return None;
    }

    let is_awaited = |quota: &&Object| {
        let is_exceeded = |(name, limited): &(&String, &Json)| {
            let requested = usage(new, name);
            let amounts = amount(limited).zip(amount(&quota.status["used"][*name]));
            Quantity::of(0) < requested
                && amounts.is_some_and(|(limited, used)| limited < used.plus(requested))
        };
        let mut short = limits(quota).filter(is_exceeded).peekable();
        short.peek().is_some()
            && short.all(|(name, _)| old.iter().any(|spec| Quantity::of(0) < usage(spec, name)))
    };
    quotas.iter().find(is_awaited).map(|it| it.metadata.name.as_str())
}

/// A resource that `quota` requires of each container, and that `new` does not state. A webhook may add it, unless the
/// `old` pods lack it too.
pub(crate) fn unstated<'q>(quota: &'q Object, new: &Json, old: &[Json]) -> Option<&'q str> {
    let lacks = |spec: &Json, name: &str| {
        let (field, resource) = name.split_once('.').unwrap_or(("requests", name));
        let is_absent = |it: &Json| it["resources"][field][resource].is_null();
        matches!((field, resource), ("requests" | "limits", "cpu" | "memory"))
            && !spec["resources"].is_object()
            && CONTAINERS.iter().flat_map(|list| items(&spec[*list])).any(is_absent)
    };
    limits(quota)
        .map(|it| it.0.as_str())
        .find(|name| lacks(new, name) && old.iter().all(|it| lacks(it, name)))
}

/// `spec` with the requests and limits that its containers get from their own limits and from LimitRanges.
pub(crate) fn with_defaults(spec: &Json, ranges: &[Object]) -> Json {
    let mut spec = spec.clone();
    let rules = ranges.iter().flat_map(|it| items(&it.spec["limits"])).filter(|it| it["type"] == "Container");
    for list in CONTAINERS {
        for container in spec.get_mut(list).and_then(Json::as_array_mut).into_iter().flatten() {
            let own = container["resources"]["limits"].clone();
            let defaults = rules
                .clone()
                .flat_map(|it| [("limits", &it["default"]), ("requests", &it["defaultRequest"])]);
            for (field, amounts) in [("requests", &own)].into_iter().chain(defaults) {
                let mut all = amounts.as_object().cloned().unwrap_or_default();
                all.extend(container["resources"][field].as_object().cloned().unwrap_or_default());
                let mut resources = container["resources"].as_object().cloned().unwrap_or_default();
                resources.insert(field.to_owned(), all.into());
                container.as_object_mut().and_then(|it| it.insert("resources".to_owned(), resources.into()));
            }
        }
    }
    spec
}

/// A resource whose amounts in the pod `spec`, after the defaults, a LimitRange or the API server would reject.
pub(crate) fn out_of_range(spec: &Json, ranges: &[Object]) -> Option<String> {
    const FIELDS: [&str; 2] = ["requests", "limits"];
    let mut spec = with_defaults(spec, ranges);
    // Only a quota counts a pod's overhead.
    spec.as_object_mut().and_then(|it| it.remove("overhead"));
    let containers = || CONTAINERS.iter().flat_map(|list| items(&spec[*list]));
    // `amounts_of` returns a container's request and limit of one resource, and `pod_total` those of the whole pod.
    let amounts_of =
        |container: &Json, name: &str| FIELDS.map(|it| amount(&container["resources"][it][name]));
    let pod_total = |name: &str| {
        FIELDS.map(|it| Some(usage(&spec, &format!("{it}.{name}"))).filter(|it| Quantity::of(0) < *it))
    };

    // A container's request must not exceed its limit.
    let above_limit = containers().flat_map(|container| {
        members(&container["resources"]["requests"]).map(|it| it.0).filter(
            move |name| matches!(amounts_of(container, name), [Some(request), Some(limit)] if limit < request),
        )
    });

    // The containers have to fit into the amounts of the whole pod.
    let parts = json!({"initContainers": spec["initContainers"], "containers": spec["containers"]});
    let names = FIELDS.iter().flat_map(|it| members(&spec["resources"][*it])).map(|it| it.0);
    let above_pod_amounts = names.filter(|name| {
        let [request, limit] = amounts_of(&spec, name);
        let sum = usage(&parts, &format!("requests.{name}"));
        request.or(limit).is_some_and(|it| it < sum)
            || limit.is_some_and(|limit| containers().any(|it| Some(limit) < amounts_of(it, name)[1]))
    });

    // Each container, or the pod's total, has to keep the bounds of the LimitRanges.
    let out_of_bounds = ranges.iter().flat_map(|it| items(&it.spec["limits"])).flat_map(|rule| {
        let names = BOUNDS.iter().flat_map(|it| members(&rule[*it])).map(|it| it.0);
        names.filter(|name| match string(&rule["type"]) {
            "Container" => containers().any(|it| breaks(rule, name, amounts_of(it, name))),
            "Pod" => breaks(rule, name, pod_total(name)),
            _ => false,
        })
    });

    above_limit.chain(above_pod_amounts).chain(out_of_bounds).next().cloned()
}

/// Whether a request and a limit break the `rule` of a LimitRange. Each bound needs the amount that it is about.
fn breaks(rule: &Json, name: &str, [request, limit]: [Option<Quantity>; 2]) -> bool {
    let [min, max, ratio] = BOUNDS.map(|it| amount(&rule[it][name]));
    let is_uneven = |ratio: Quantity| {
        request.zip(limit).is_none_or(|(request, limit)| {
            ratio.thousandths().saturating_mul(request.thousandths())
                < limit.thousandths().saturating_mul(1000)
        })
    };
    min.is_some_and(|min| request.is_none_or(|it| it < min))
        || max.is_some_and(|max| limit.is_none_or(|it| max < it) || Some(max) < request)
        || ratio.is_some_and(is_uneven)
}

fn amount(json: &Json) -> Option<Quantity> {
    Quantity::parse(string(json)).ok()
}

/// The hard limits of `quota`, by resource. A quota with scopes has none here, because it may not count these pods.
fn limits(quota: &Object) -> impl Iterator<Item = (&String, &Json)> {
    let is_scoped = !items(&quota.spec["scopes"]).is_empty() || quota.spec["scopeSelector"].is_object();
    members(&quota.status["hard"]).filter(move |_| !is_scoped)
}

/// Whether `wanted` pods that each request `requested` of the resource `name` fit once the `old` pods are gone.
fn fits(name: &str, [requested, used, limited]: [Quantity; 3], old: &[Json], wanted: usize) -> bool {
    let kept = old.iter().map(|spec| usage(spec, name)).fold(used, Quantity::minus);
    let room = limited.minus(kept.max(Quantity::of(0)));
    requested.thousandths().saturating_mul(wanted.try_into().unwrap_or(i128::MAX)) <= room.thousandths()
}

/// Reads `NAME=AMOUNT,...`, which has at least one entry.
fn amounts(list: &str) -> Option<BTreeMap<&str, Quantity>> {
    let entries = list.split(',').map(|entry| {
        let (name, amount) = entry.split_once('=')?;
        Some((name, Quantity::parse(amount).ok()?))
    });
    entries.collect()
}

/// What a pod counts towards the quota's resource `name`. An amount that cannot be read frees nothing.
fn usage(spec: &Json, name: &str) -> Quantity {
    let (field, resource) = match name.split_once('.') {
        _ if matches!(name, "pods" | "count/pods") => return Quantity::of(1),
        Some((field @ ("requests" | "limits"), resource)) => (field, resource),
        _ => ("requests", name),
    };
    let none = Quantity::of(0);
    let of = |it: &Json| amount(&it["resources"][field][resource]);

    // Init containers run one at a time, each alongside the sidecars that have started before it.
    let mut sidecars = none;
    let mut peak = none;
    for container in items(&spec["initContainers"]) {
        let total = sidecars.plus(of(container).unwrap_or(none));
        peak = peak.max(total);
        if container["restartPolicy"] == "Always" {
            sidecars = total;
        }
    }

    let running = items(&spec["containers"]).iter().filter_map(of).fold(sidecars, Quantity::plus);
    of(spec).unwrap_or(peak.max(running)).plus(amount(&spec["overhead"][resource]).unwrap_or(none))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_pods_free_only_what_they_hold() {
        let container =
            |memory: &str| json!({"resources": {"requests": {"cpu": "100m"}, "limits": {"memory": memory}}});
        let plain = json!({"containers": [container("128Mi")]});
        let initialized = json!({"initContainers": [container("256Mi")], "containers": [container("128Mi")]});
        for (name, [requested, used, limited], old, wanted, expected) in [
            ("pods", ["1", "2", "2"], vec![&plain], 1, true),
            ("pods", ["1", "1", "0"], vec![&plain], 1, false),
            ("pods", ["1", "3", "2"], vec![&plain], 1, false),
            ("cpu", ["100m", "300m", "300m"], vec![&plain; 3], 3, true),
            ("requests.cpu", ["200m", "300m", "400m"], vec![&plain; 3], 3, false),
            ("limits.memory", ["128Mi", "928Mi", "1Gi"], vec![&plain], 1, true),
            ("limits.memory", ["256Mi", "928Mi", "1Gi"], vec![&plain], 1, false),
            ("limits.memory", ["256Mi", "1Gi", "1Gi"], vec![&initialized], 1, true),
            ("requests.memory", ["256Mi", "800Mi", "1Gi"], vec![&plain], 1, false),
        ] {
            let message = format!(
                "pods \"a\" is forbidden: exceeded quota: q, requested: {name}={requested}, used: {name}={used}, \
                 limited: {name}={limited}"
            );
            let old = Vec::from_iter(old.into_iter().cloned());
            assert_eq!(has_room(&message, &old, wanted), Some(expected), "{message}");
        }
    }

    #[test]
    fn a_quota_must_have_room_for_every_new_pod_and_the_replica_set() {
        let pod = |cpu: &str| json!({"containers": [{"resources": {"requests": {"cpu": cpu}}}]});
        let scoped = json!({"scopes": ["Terminating"]});
        for (name, [used, hard], spec, [old, new], expected) in [
            ("requests.cpu", ["3", "3"], json!({}), ["1", "1"], false),
            ("requests.cpu", ["0", "1"], json!({}), ["0", "1"], true),
            ("requests.cpu", ["0", "1"], scoped, ["0", "1"], false),
            ("requests.cpu", ["9", "1"], json!({}), ["0", "0"], false),
            ("requests.cpu", ["3", "1"], json!({}), ["1", "0"], true),
            ("secrets", ["9", "1"], json!({}), ["1", "1"], false),
            ("count/replicasets.apps", ["2", "3"], json!({}), ["1", "1"], false),
            ("count/replicasets.apps", ["3", "3"], json!({}), ["1", "1"], true),
        ] {
            let quota = json!({"spec": spec, "status": {"hard": {name: hard}, "used": {name: used}}});
            let quota = serde_json::from_value(quota).unwrap();
            let found = shortage(&quota, &pod(new), &[pod(old), pod(old), pod(old)], true);
            assert_eq!(found, expected.then_some(name), "{name} {used} {hard} {new}");
        }
    }

    #[test]
    fn a_quota_requires_the_amounts_that_no_default_gives() {
        let object = |json: Json| serde_json::from_value::<Object>(json).unwrap();
        let quota = object(json!({"status": {"hard": {"pods": "9", "requests.cpu": "1"}}}));
        let pod = |resources: Json| json!({"containers": [{"resources": resources}]});
        let range =
            || object(json!({"spec": {"limits": [{"type": "Container", "defaultRequest": {"cpu": "1"}}]}}));
        let (bare, cpu) = (pod(json!({})), json!({"cpu": "1"}));
        for (new, ranges, old, expected) in [
            (&bare, vec![], &bare, Some("requests.cpu")),
            (&bare, vec![range()], &bare, None),
            (&pod(json!({"limits": cpu})), vec![], &bare, None),
            (&bare, vec![], &pod(json!({"requests": cpu})), None),
        ] {
            assert_eq!(
                unstated(&quota, &with_defaults(new, &ranges), std::slice::from_ref(old)),
                expected,
                "{new} {old}"
            );
        }
    }

    #[test]
    fn a_limit_range_bounds_the_amounts_and_its_default_can_contradict_a_request() {
        let ratio = json!({"maxLimitRequestRatio": {"cpu": "4"}});
        for (rule, resources, expected) in [
            (json!({"max": {"memory": "2Gi"}}), json!({"limits": {"memory": "4Gi"}}), true),
            (json!({"max": {"memory": "4Gi"}}), json!({"limits": {"memory": "4Gi"}}), false),
            (json!({"min": {"memory": "2Gi"}}), json!({"requests": {"memory": "1Gi"}}), true),
            (json!({"default": {"memory": "2Gi"}}), json!({"requests": {"memory": "4Gi"}}), true),
            (json!({"default": {"memory": "2Gi"}}), json!({"requests": ["odd"]}), false),
            (ratio.clone(), json!({"requests": {"cpu": "100m"}, "limits": {"cpu": "2"}}), true),
            (ratio.clone(), json!({"requests": {"cpu": "1"}}), true),
            (json!({"type": "Pod", "max": {"memory": "2Gi"}}), json!({"limits": {"memory": "2Gi"}}), false),
            (ratio, json!({"requests": {"cpu": "500m"}, "limits": {"cpu": "2"}}), false),
            (json!({"type": "Pod", "max": {"memory": "2Gi"}}), json!({"limits": {"memory": "4Gi"}}), true),
        ] {
            let mut range = json!({"spec": {"limits": [rule]}});
            range["spec"]["limits"][0]["type"] = rule["type"].as_str().unwrap_or("Container").into();
            let spec = json!({"containers": [{"resources": resources}], "overhead": {"memory": "1Gi"}});
            let found = out_of_range(&spec, &[serde_json::from_value(range).unwrap()]);
            assert_eq!(found.is_some(), expected, "{spec}");
        }
    }

    /// The results are those of kube-apiserver 1.37.
    #[test]
    fn the_defaults_of_the_containers_have_to_fit_into_the_pod() {
        let rule =
            json!({"type": "Container", "default": {"memory": "2Gi"}, "defaultRequest": {"memory": "1Gi"}});
        for (resources, containers, expected) in [
            (json!({"limits": {"memory": "1536Mi"}}), 1, true),
            (json!({"limits": {"memory": "2Gi"}}), 2, false),
            (json!({"limits": {"memory": "3Gi"}}), 4, true),
            (json!({"requests": {"memory": "1536Mi"}}), 1, false),
            (json!({"requests": {"memory": "1536Mi"}}), 2, true),
            (json!({"limits": {"cpu": "1"}}), 4, false),
        ] {
            let spec = json!({"resources": resources, "containers": vec![json!({}); containers]});
            let range = serde_json::from_value(json!({"spec": {"limits": [rule]}})).unwrap();
            assert_eq!(out_of_range(&spec, &[range]).is_some(), expected, "{spec}");
        }
    }

    #[test]
    fn a_replica_set_awaits_the_quota_that_has_refused_its_missing_pod() {
        let object = |json: Json| serde_json::from_value::<Object>(json).unwrap();
        let quotas = [object(json!({"metadata": {"name": "q"}, "status": {"hard": {"pods": "2"}}}))];
        for (message, wanted, expected) in [
            ("exceeded quota: q, requested: pods=1, used: pods=2", 2, Some("q")),
            ("exceeded quota: q, requested: pods=1, used: pods=2", 1, None),
            ("exceeded quota: q, requested: requests.example.com/gpu=1, used: ", 2, None),
            ("exceeded quota: gone, requested: pods=1, used: pods=2", 2, None),
            ("serviceaccount \"a\" not found", 2, None),
        ] {
            let status =
                json!({"replicas": 1, "conditions": [{"type": "ReplicaFailure", "message": message}]});
            let set = object(json!({"spec": {"replicas": wanted}, "status": status}));
            assert_eq!(awaited(&set, &quotas, &[json!({})]), expected, "{message} {wanted}");
        }
    }

    #[test]
    fn a_stateful_set_awaits_the_quota_that_its_next_pod_exceeds() {
        let object = |json: Json| serde_json::from_value::<Object>(json).unwrap();
        let pod = |cpu: &str| json!({"containers": [{"resources": {"requests": {"cpu": cpu}}}]});
        let quotas = [object(
            json!({"metadata": {"name": "q"}, "status": {"hard": {"cpu": "4"}, "used": {"cpu": "3"}}}),
        )];
        for (policy, [wanted, ready], [new, old], expected) in [
            ("OrderedReady", [2, 1], ["2", "1"], Some("q")),
            ("OrderedReady", [2, 0], ["2", "1"], None),
            ("Parallel", [2, 0], ["2", "1"], Some("q")),
            ("Parallel", [1, 1], ["2", "1"], None),
            ("Parallel", [2, 1], ["1", "1"], None),
            ("Parallel", [2, 1], ["2", "0"], None),
        ] {
            let set = object(json!({"spec": {"replicas": wanted, "podManagementPolicy": policy},
                "status": {"replicas": 1, "readyReplicas": ready}}));
            let found = needed("StatefulSet", &set, &pod(new), &quotas, &[pod(old)]);
            assert_eq!(found, expected, "{policy} {wanted} {ready} {new} {old}");
        }
    }

    #[test]
    fn only_a_message_that_is_understood_shows_room() {
        for (amounts, expected) in [
            ("requested: cpu=1,pods=1, used: cpu=0,pods=0, limited: cpu=1,pods=1", Some(true)),
            ("requested: cpu=2e3, used: cpu=0, limited: cpu=1k", Some(false)),
            ("requested: cpu=2, used: cpu=500u, limited: cpu=1", Some(false)),
            ("requested: cpu=1,pods=1, used: cpu=0, limited: cpu=1", None),
            ("requested: cpu=1, used: pods=0, limited: pods=1", None),
            ("requested: cpu=some, used: cpu=0, limited: cpu=1", None),
            ("requested: , used: , limited: ", None),
            ("ask your administrator", None),
        ] {
            assert_eq!(has_room(&format!("exceeded quota: q, {amounts}"), &[], 1), expected, "{amounts}");
        }
    }
}
