//! Which evictions a PodDisruptionBudget allows. The messages are kube-apiserver's, because clients show and match them.

use coffer_lang::label_selector::LabelSelector;
use coffer_types::meta::Meta as _;
use coffer_types::{Status, Value};

/// The limit on the evictions that a PodDisruptionBudget lists before its controller has confirmed them. It bounds the
/// object's size.
const MAX_UNCONFIRMED: usize = 2000;
/// After how many seconds a client should retry an eviction while the PodDisruptionBudget's controller is behind.
const RETRY_SECONDS: i32 = 10;
const CAUSE: &str = "DisruptionBudget";
const ALLOWED: &str = "DisruptionAllowed";

/// Whether the pod has ended or is terminating, so that evicting it disrupts nothing.
pub(super) fn is_finished(pod: &Value) -> bool {
    matches!(pod.str_at(&["status", "phase"]), "Succeeded" | "Failed") || pod.deletion_timestamp().is_some()
}

/// Returns the PodDisruptionBudget that selects the pod. Two are an error, because they cannot be updated atomically.
pub(super) fn budget_of<'a>(pod: &Value, budgets: &'a [Value]) -> Result<Option<&'a Value>, Status> {
    let mut selecting = budgets.iter().filter(|budget| {
        LabelSelector::from_object(budget.at(&["spec", "selector"]))
            .is_ok_and(|selector| selector.matches(pod.labels()))
    });
    let first = selecting.next();
    match selecting.next() {
        None => Ok(first),
        Some(_) => Err(Status::plain(
            "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
        )),
    }
}

/// Whether the pod is not ready, and the PodDisruptionBudget lets such a pod be evicted without using up a disruption.
pub(super) fn is_exempt(pod: &Value, budget: &Value) -> bool {
    let is_ready = condition(pod, "Ready", "True").is_some();
    let always = budget.str_at(&["spec", "unhealthyPodEvictionPolicy"]) == "AlwaysAllow";
    let is_met = (1..=count(budget, "currentHealthy")).contains(&count(budget, "desiredHealthy"));
    !is_ready && (always || is_met)
}

/// Fails unless the budget allows another disruption.
pub(super) fn check(budget: &Value) -> Result<(), Status> {
    let generation = budget.at(&["metadata", "generation"]).and_then(Value::as_i64).unwrap_or_default();
    if count(budget, "observedGeneration") < generation {
        return Err(still_processing(budget));
    }

    let forbidden = |why: &str, cause: &str| {
        let cause = format!("{}: {cause}", allows_nothing(budget));
        Status::forbidden("policy", "poddisruptionbudget", budget.name(), why).with_cause(CAUSE, cause, "")
    };
    let unconfirmed = budget.at(&["status", "disruptedPods"]).and_then(Value::as_object);
    match count(budget, "disruptionsAllowed") {
        ..0 => Err(forbidden("pdb disruptions allowed is negative", "pdb disruptions allowed is negative")),
        _ if unconfirmed.is_some_and(|pods| MAX_UNCONFIRMED < pods.len()) => Err(forbidden(
            "DisruptedPods map too big - too many evictions not confirmed by PDB controller",
            "too many pending evictions not confirmed by PDB controller",
        )),
        0 => Err(violation(why_exhausted(budget))),
        _ => Ok(()),
    }
}

/// Returns the PodDisruptionBudget with one disruption used up for `pod`, or fails if it allows none. Its controller
/// does not count a pod in `disruptedPods` as healthy.
pub(super) fn charge(budget: &Value, pod: &str, now: &str) -> Result<Value, Status> {
    check(budget)?;
    let left = count(budget, "disruptionsAllowed") - 1;
    let mut charged = budget.clone();
    charged.set(&["status", "disruptionsAllowed"], left);
    charged.set(&["status", "disruptedPods", pod], now);

    if left == 0 {
        let mut exhausted = Value::from([
            ("type", ALLOWED),
            ("status", "False"),
            ("reason", "InsufficientPods"),
            ("message", ""),
        ]);
        exhausted.set(&["observedGeneration"], count(budget, "observedGeneration"));
        set_condition(&mut charged, exhausted, now);
    }
    Ok(charged)
}

pub(super) fn mark_disrupted(pod: &mut Value, now: &str) {
    let disrupted = Value::from([
        ("type", "DisruptionTarget"),
        ("status", "True"),
        ("reason", "EvictionByEvictionAPI"),
        ("message", "Eviction API: evicting"),
    ]);
    set_condition(pod, disrupted, now);
}

/// Returns the 429 that makes a client retry an eviction later, when the PodDisruptionBudget is up to date.
pub(super) fn still_processing(budget: &Value) -> Status {
    violation(format!("The disruption budget {} is still being processed by the server.", budget.name()))
        .retry_after(RETRY_SECONDS)
}

fn violation(cause: String) -> Status {
    Status::new(429, "TooManyRequests", "Cannot evict pod as it would violate the pod's disruption budget.")
        .with_cause(CAUSE, cause, "")
}

/// Explains why a budget allows no disruption, for the cause of the 429.
fn why_exhausted(budget: &Value) -> String {
    let reported = condition(budget, ALLOWED, "False")
        .map(|condition| (condition.str_at(&["reason"]), condition.str_at(&["message"])))
        .filter(|(_, message)| !message.is_empty());
    let healthy = count(budget, "currentHealthy");
    let desired = count(budget, "desiredHealthy");
    let summary = allows_nothing(budget);
    match reported {
        Some(("SyncFailed", message)) => format!("{summary} because it failed sync: {message}"),
        _ if healthy <= desired => {
            format!(
                "The disruption budget {} needs {desired} healthy pods and has {healthy} currently",
                budget.name()
            )
        }
        Some((reason, message)) => format!("{summary} ({reason}): {message}"),
        None => summary,
    }
}

fn allows_nothing(budget: &Value) -> String {
    format!("The disruption budget {} does not allow evicting pods currently", budget.name())
}

fn count(budget: &Value, field: &str) -> i64 {
    budget.at(&["status", field]).and_then(Value::as_i64).unwrap_or_default()
}

fn condition<'a>(object: &'a Value, kind: &str, status: &str) -> Option<&'a Value> {
    let found = object.items_at(&["status", "conditions"]).iter().find(|it| it.str_at(&["type"]) == kind);
    found.filter(|it| it.str_at(&["status"]) == status)
}

/// Replaces the condition of the same type. Its time changes only with its status.
fn set_condition(object: &mut Value, mut new: Value, now: &str) {
    let unchanged = condition(object, new.str_at(&["type"]), new.str_at(&["status"]));
    new.set_str(&["lastTransitionTime"], unchanged.map_or(now, |old| old.str_at(&["lastTransitionTime"])));

    let mut conditions = object.items_at(&["status", "conditions"]).to_vec();
    match conditions.iter_mut().find(|old| old.get("type") == new.get("type")) {
        Some(old) => *old = new,
        None => conditions.push(new),
    }
    object.set(&["status", "conditions"], conditions);
}
