//! Arithmetic on resource quantities, including the total requests and limits of a pod.

use std::collections::BTreeMap;

use coffer_types::Value;
use coffer_types::codec::quantity::Fixed as Quantity;

/// Quantities by resource name, like Kubernetes' `ResourceList`.
pub type Amounts = BTreeMap<String, Quantity>;

/// Parses the map of quantities at `path`. Entries that are not valid quantities are skipped.
pub fn amounts(object: &Value, path: &[&str]) -> Amounts {
    let members = object.at(path).and_then(Value::as_object).into_iter().flatten();
    let parsed = members.filter_map(|(name, value)| {
        let quantity = Quantity::parse(value.as_str()?).ok()?;
        Some((name.clone(), quantity))
    });
    parsed.collect()
}

/// Adds each quantity of `more` to the quantity of the same resource in `to`.
pub fn add(to: &mut Amounts, more: &Amounts) {
    for (name, quantity) in more {
        to.entry(name.clone()).and_modify(|sum| *sum = sum.plus(*quantity)).or_insert(*quantity);
    }
}

/// Raises each quantity in `amounts` to at least the quantity of the same resource in `minimums`.
fn raise_to(amounts: &mut Amounts, minimums: &Amounts) {
    for (name, minimum) in minimums {
        let amount = amounts.entry(name.clone()).or_insert(*minimum);
        *amount = (*amount).max(*minimum);
    }
}

/// Returns one list of a pod's containers, such as `containers` or `initContainers`.
pub fn containers<'a>(pod: &'a Value, field: &str) -> &'a [Value] {
    pod.items_at(&["spec", field])
}

/// Returns a pod's effective `requests` or `limits`: the most that its containers need at any one time.
///
/// Init containers run one after another before the regular containers start. A sidecar, which is an init container
/// with `restartPolicy: Always`, keeps running alongside all later containers. Pod-level resources override the sum.
pub fn of_pod(pod: &Value, field: &str) -> Amounts {
    let mut total = Amounts::new();
    for container in containers(pod, "containers") {
        add(&mut total, &amounts(container, &["resources", field]));
    }

    let mut sidecars = Amounts::new();
    let mut startup_peak = Amounts::new();
    for container in containers(pod, "initContainers") {
        let mut needed = amounts(container, &["resources", field]);
        if container.str_at(&["restartPolicy"]) == "Always" {
            add(&mut total, &needed);
            add(&mut sidecars, &needed);
            raise_to(&mut startup_peak, &sidecars);
        } else {
            add(&mut needed, &sidecars);
            raise_to(&mut startup_peak, &needed);
        }
    }
    raise_to(&mut total, &startup_peak);

    let pod_level = amounts(pod, &["spec", "resources", field]);
    total.extend(pod_level.into_iter().filter(|(name, _)| is_pod_level_resource(name)));
    total
}

/// Whether a resource can be set for the whole pod, in `spec.resources`.
pub(super) fn is_pod_level_resource(name: &str) -> bool {
    matches!(name, "cpu" | "memory") || name.starts_with("hugepages-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_types::codec::json;

    /// The expected totals follow the helpers of k8s.io/component-helpers v0.37.2.
    #[test]
    fn init_containers_run_before_and_sidecars_beside() {
        let pod = |text: &str| json::decode_untyped(text.as_bytes()).expect("JSON").object;
        for (text, expected) in [
            (
                r#"{"spec":{"containers":[{"resources":{"requests":{"cpu":"1"}}},{"resources":{"requests":{"cpu":"500m","memory":"1Gi"}}}]}}"#,
                "cpu=1500m,memory=1Gi",
            ),
            (
                r#"{"spec":{"containers":[{"resources":{"requests":{"cpu":"1"}}}],"initContainers":[{"resources":{"requests":{"cpu":"3"}}},{"resources":{"requests":{"cpu":"2"}}}]}}"#,
                "cpu=3",
            ),
            (
                r#"{"spec":{"containers":[{"resources":{"requests":{"cpu":"1"}}}],"initContainers":[{"restartPolicy":"Always","resources":{"requests":{"cpu":"2"}}},{"resources":{"requests":{"cpu":"2"}}}]}}"#,
                "cpu=4",
            ),
            (
                r#"{"spec":{"resources":{"requests":{"cpu":"7"}},"containers":[{"resources":{"requests":{"cpu":"1","x.io/y":"1"}}}]}}"#,
                "cpu=7,x.io/y=1",
            ),
        ] {
            let found = of_pod(&pod(text), "requests");
            let found: Vec<String> =
                found.iter().map(|(name, quantity)| format!("{name}={quantity}")).collect();
            assert_eq!(found.join(","), expected, "{text}");
        }
    }
}
