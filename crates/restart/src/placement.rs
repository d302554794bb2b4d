//! Whether a node would take the successors of a workload's pods. A running pod outlasts a new taint or label.

use coffer_inventory::kinds::{DAEMON_SETS, NODES};
use coffer_inventory::list;
use coffer_inventory::object::Object;
use coffer_model::json::{filled, items, members, string};
use coffer_runtime::api::{Api, ApiError};
use coffer_types::terminal::count;
use serde_json::{Value as Json, json};

use crate::claims;
use crate::member::Member;

/// The prefix of the taints that follow a node's conditions, and end with them. They are ignored, and a cordon is
/// read from the node's spec instead.
const CONDITION: &str = "node.kubernetes.io/";

/// Describes a DaemonSet that has pods on nodes which would not take a new one. Its rolling update would delete
/// those pods too, and then count as complete.
pub(crate) fn misscheduled(workload: &Object) -> Option<String> {
    let pods = workload.status["numberMisscheduled"].as_u64().and_then(|it| it.try_into().ok());
    let pods = count(pods.filter(|it| 0 < *it)?, "pod");
    Some(format!("it has {pods} on nodes that would not take a new one, as after a new taint"))
}

/// The name of a pod that would not go away, because it is already past its grace period or is on a lost node.
pub(crate) async fn stuck<'a>(api: &Api, member: &Member<'a>) -> Result<Option<&'a str>, ApiError> {
    let pods = || member.pods.iter().filter(|pod| !pod.finished);
    if let Some(pod) = pods().find(|pod| pod.silence.is_some() || pod.lingers(member.now)) {
        return Ok(Some(&pod.name));
    }

    // The status of a pod that was not ready before shows no loss.
    for pod in pods().filter(|pod| !pod.node.is_empty() && (pod.terminating || pod.health.is_down())) {
        let path = format!("{}?fieldSelector=metadata.name%3D{}", NODES.path("", "", ""), pod.node);
        let mut is_lost = false;
        let mut visit = |node: Object| is_lost |= node.condition("Ready")["status"] == "Unknown";
        list::each(api.client(), &path, &mut visit).await?;
        if is_lost {
            return Ok(Some(&pod.name));
        }
    }
    Ok(None)
}

/// Why the node of one of its pods would not take a pod with this `spec`, if no other node would either.
pub(crate) async fn refusal(api: &Api, member: &Member<'_>, spec: &Json) -> Result<Option<String>, ApiError> {
    let is_placed = member.controller.resource == DAEMON_SETS || filled(&spec["nodeName"]).is_some();
    let Some(own) = member.live().map(|pod| &pod.node).find(|it| !it.is_empty() && !is_placed) else {
        return Ok(None);
    };

    let nodes = NODES.path("", "", "");
    let mut found = None;
    let path = format!("{nodes}?fieldSelector=metadata.name%3D{own}");
    list::each(api.client(), &path, &mut |node: Object| found = Some(node)).await?;
    let Some(node) = found.filter(|it| obstacle(it, spec, &[]).is_some()) else { return Ok(None) };

    // Admission adds tolerations, as for a RuntimeClass, so those of a live pod count too.
    let pods = claims::live_pods(api, member).await?;
    let added = pods.first().map(|it| items(&it.spec["tolerations"])).unwrap_or_default();
    let mut why = obstacle(&node, spec, added);
    if why.is_some() {
        list::each(api.client(), &format!("{nodes}?{}", list::PAGED), &mut |other: Object| {
            why.take_if(|_| obstacle(&other, spec, added).is_none());
        })
        .await?;
    }
    Ok(why.map(|why| format!("its node {own} {why}, and no other node can take its pod")))
}

/// Why the scheduler would not put a pod with this `spec` and the `added` tolerations on `node`: a cordon, a taint or
/// missing labels. A rule that Coffer does not know counts as met.
fn obstacle(node: &Object, spec: &Json, added: &[Json]) -> Option<&'static str> {
    // Evaluate the taints. A toleration without a key or an effect matches any. The taints that follow the node's
    // conditions, which start with `CONDITION`, are ignored because they pass.
    let is_tolerated = |taint: &Json| {
        items(&spec["tolerations"]).iter().chain(added).any(|it| {
            let matches_taint = |field: &str| filled(&it[field]).is_none_or(|text| taint[field] == text);
            let is_equal = matches!(string(&it["operator"]), "" | "Equal");
            matches_taint("key")
                && matches_taint("effect")
                && (!is_equal || string(&it["value"]) == string(&taint["value"]))
        })
    };
    let repels = |taint: &Json| {
        taint["effect"] != "PreferNoSchedule"
            && !string(&taint["key"]).starts_with(CONDITION)
            && !is_tolerated(taint)
    };

    // Evaluate the node selector and the required node affinity.
    let labels = &node.metadata.labels;
    let is_met = |rule: &Json| {
        let value = labels.get(string(&rule["key"]));
        let is_listed = value.is_some_and(|it| items(&rule["values"]).contains(it));
        match string(&rule["operator"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            "DoesNotExist" => value.is_none(),
            _ => true,
        }
    };
    let required = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let terms = items(&required["nodeSelectorTerms"]);
    let has_labels = members(&spec["nodeSelector"]).all(|(key, value)| labels[key] == *value)
        && (terms.is_empty() || terms.iter().any(|it| items(&it["matchExpressions"]).iter().all(is_met)));

    // Return the first obstacle. A cordon acts like a taint that a pod can tolerate.
    let cordon = json!({"key": format!("{CONDITION}unschedulable"), "effect": "NoSchedule"});
    [
        (node.spec["unschedulable"] == true && !is_tolerated(&cordon), "is cordoned"),
        (items(&node.spec["taints"]).iter().any(repels), "has a taint that it does not tolerate"),
        (!has_labels, "lacks the labels that it requires"),
    ]
    .into_iter()
    .find_map(|(applies, why)| applies.then_some(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(json: Json) -> Object {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn a_node_takes_a_pod_that_tolerates_its_taints_and_matches_its_labels() {
        let taint =
            |key: &str, effect: &str| json!({"taints": [{"key": key, "value": "gpu", "effect": effect}]});
        let tolerating = |toleration: Json| json!({"tolerations": [toleration]});
        let requiring = |operator: &str| {
            let terms =
                json!([{"matchExpressions": [{"key": "pool", "operator": operator, "values": ["a"]}]}]);
            json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}})
        };
        let (dedicated, cordoned) = (taint("dedicated", "NoSchedule"), json!({"unschedulable": true}));
        for (node, spec, takes) in [
            (&dedicated, json!({}), false),
            (&dedicated, tolerating(json!({"key": "dedicated", "value": "gpu"})), true),
            (&dedicated, tolerating(json!({"key": "dedicated", "value": "db"})), false),
            (&dedicated, tolerating(json!({"operator": "Exists", "effect": "NoExecute"})), false),
            (&taint("dedicated", "PreferNoSchedule"), json!({}), true),
            (&taint("node.kubernetes.io/not-ready", "NoSchedule"), json!({}), true),
            (&cordoned, json!({}), false),
            (&cordoned, tolerating(json!({"operator": "Exists"})), true),
            (&json!({}), json!({"nodeSelector": {"pool": "a"}}), true),
            (&json!({}), json!({"nodeSelector": {"pool": "b"}}), false),
            (&json!({}), requiring("In"), true),
            (&json!({}), requiring("NotIn"), false),
        ] {
            let found =
                obstacle(&object(json!({"metadata": {"labels": {"pool": "a"}}, "spec": node})), &spec, &[]);
            assert_eq!(found.is_none(), takes, "{node} {spec}");
        }
    }

    #[test]
    fn a_daemon_set_with_a_misscheduled_pod_would_lose_it() {
        let found = [0, 1].map(|pods| misscheduled(&object(json!({"status": {"numberMisscheduled": pods}}))));
        assert_eq!(found.map(|it| it.is_some()), [false, true]);
    }
}
