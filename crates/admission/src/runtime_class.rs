//! RuntimeClass: gives a new pod the overhead, node selector and tolerations of the RuntimeClass that it names.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects};
use coffer_types::go::quote::go_quote;
use coffer_types::{Status, Value};

use super::{forbid, is_new_pod};
use crate::quota::amounts::amounts;

const OVERHEAD_MISMATCH: &str = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";

/// Applies RuntimeClasses to new pods, and rejects a pod whose class is missing or conflicts with its spec.
pub struct RuntimeClasses {
    objects: Arc<dyn Objects>,
}

impl RuntimeClasses {
    /// Creates the plugin, which reads RuntimeClasses from `objects`.
    pub fn new(objects: Arc<dyn Objects>) -> Self {
        Self { objects }
    }

    /// Returns the RuntimeClass that a pod names, if it names one. Storage is read if the cache lacks the class.
    async fn class(&self, request: &Admission<'_>, pod: &Value) -> Result<Option<Value>, Status> {
        let Some(name) = pod.at(&["spec", "runtimeClassName"]).and_then(Value::as_str) else {
            return Ok(None);
        };

        let resource = GroupResource::new("node.k8s.io", "runtimeclasses");
        for live in [false, true] {
            if let Some(class) = self.objects.get(&resource, "", name, live).await? {
                return Ok(Some(class));
            }
        }
        Err(forbid(request, Some(pod), format!("pod rejected: RuntimeClass {} not found", go_quote(name))))
    }
}

#[async_trait]
impl Admit for RuntimeClasses {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|_| is_new_pod(request)) else { return Ok(()) };
        let Some(class) = self.class(request, pod).await? else { return Ok(()) };

        set_overhead(pod, &class).map_err(|message| forbid(request, Some(pod), message))?;
        merge_node_selector(pod, &class).map_err(|message| forbid(request, Some(pod), message))?;
        merge_tolerations(pod, &class);
        Ok(())
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|_| is_new_pod(request)) else { return Ok(()) };
        let class = self.class(request, pod).await?;

        match class.as_ref().and_then(|class| class.present("overhead")) {
            Some(overhead) if overhead_matches(pod, overhead) => Ok(()),
            Some(_) => Err(forbid(request, object, OVERHEAD_MISMATCH)),
            None if pod.at(&["spec", "overhead"]).is_none_or(Value::is_null) => Ok(()),
            None => {
                let message =
                    "pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead";
                Err(forbid(request, object, message))
            }
        }
    }
}

fn set_overhead(pod: &mut Value, class: &Value) -> Result<(), &'static str> {
    let Some(overhead) = class.present("overhead") else { return Ok(()) };
    if !amounts(pod, &["spec", "overhead"]).is_empty() && !overhead_matches(pod, overhead) {
        return Err(OVERHEAD_MISMATCH);
    }

    match overhead.get("podFixed") {
        Some(fixed) => pod.set(&["spec", "overhead"], fixed.clone()),
        None => drop(pod.remove(&["spec", "overhead"])),
    }
    Ok(())
}

fn overhead_matches(pod: &Value, overhead: &Value) -> bool {
    amounts(pod, &["spec", "overhead"]) == amounts(overhead, &["podFixed"])
}

fn merge_node_selector(pod: &mut Value, class: &Value) -> Result<(), String> {
    let selector = class.at(&["scheduling", "nodeSelector"]).and_then(Value::as_object);
    for (key, required) in selector.into_iter().flatten() {
        let required = required.as_str().unwrap_or_default();
        if let Some(given) = pod.at(&["spec", "nodeSelector", key]).and_then(Value::as_str)
            && given != required
        {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {required}; pod.spec.nodeSelector[{key}] = {given}"
            ));
        }
        pod.set(&["spec", "nodeSelector", key], required);
    }
    Ok(())
}

fn merge_tolerations(pod: &mut Value, class: &Value) {
    let added = class.items_at(&["scheduling", "tolerations"]);
    if !added.is_empty() {
        let merged = without_redundant(pod.items_at(&["spec", "tolerations"]).iter().chain(added));
        pod.set(&["spec", "tolerations"], merged);
    }
}

/// Drops each toleration that another one covers. Of two equal tolerations, the first is kept.
fn without_redundant<'a>(tolerations: impl Iterator<Item = &'a Value>) -> Vec<Value> {
    let tolerations: Vec<&Value> = tolerations.collect();
    let mut kept: Vec<&Value> = Vec::new();
    for (index, toleration) in tolerations.iter().enumerate() {
        let later = &tolerations[index + 1..];
        let is_covered_by_later = later.iter().any(|other| toleration != other && covers(other, toleration));
        let is_covered_by_kept = kept.iter().any(|other| covers(other, toleration));
        if !is_covered_by_later && !is_covered_by_kept {
            kept.push(toleration);
        }
    }
    kept.into_iter().cloned().collect()
}

/// Whether the toleration `wide` tolerates every taint that `narrow` tolerates, for at least as long.
fn covers(wide: &Value, narrow: &Value) -> bool {
    if wide == narrow {
        return true;
    }

    let same = |field: &str| wide.str_at(&[field]) == narrow.str_at(&[field]);
    let seconds = |toleration: &Value| toleration.get("tolerationSeconds").and_then(Value::as_i64);
    let operator = wide.str_at(&["operator"]);
    let effect = wide.str_at(&["effect"]);

    let covers_key = same("key") || (wide.str_at(&["key"]).is_empty() && operator == "Exists");
    let covers_effect = same("effect") || effect.is_empty();
    let expires_sooner = effect == "NoExecute"
        && seconds(wide).is_some_and(|limit| seconds(narrow).is_none_or(|needed| limit < needed));
    let covers_value = match operator {
        "Equal" | "" => narrow.str_at(&["operator"]) == "Equal" && same("value"),
        "Exists" => true,
        _ => false,
    };
    covers_key && covers_effect && covers_value && !expires_sooner
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_types::codec::json;

    /// Cases of TestMergeTolerations and TestIsSuperset of k8s.io/kubernetes v1.37.2.
    #[test]
    fn a_toleration_that_another_covers_goes() {
        let of = |text: &str| json::decode_untyped(text.as_bytes()).expect("JSON").object;
        let all = r#"{"operator":"Exists"}"#;
        let every_key = r#"{"operator":"Exists","effect":"NoExecute"}"#;
        let foo = r#"{"key":"foo","operator":"Exists","effect":"NoExecute"}"#;
        let foo_value = r#"{"key":"foo","operator":"Equal","value":"v","effect":"NoExecute"}"#;
        let foo_60 = r#"{"key":"foo","operator":"Exists","effect":"NoExecute","tolerationSeconds":60}"#;
        let foo_5 = r#"{"key":"foo","operator":"Exists","effect":"NoExecute","tolerationSeconds":5}"#;
        let bar = r#"{"key":"bar","operator":"Exists","effect":"NoSchedule"}"#;
        for (given, expected) in [
            (vec![foo, bar], vec![foo, bar]),
            (vec![foo, foo], vec![foo]),
            (vec![foo, all], vec![all]),
            (vec![all, bar, foo_5], vec![all]),
            (vec![foo_value, every_key, bar], vec![every_key, bar]),
            (vec![foo_5, foo_60], vec![foo_60]),
            (vec![foo_60, foo, foo_value], vec![foo]),
        ] {
            let given: Vec<Value> = given.into_iter().map(of).collect();
            let expected: Vec<Value> = expected.into_iter().map(of).collect();
            assert_eq!(without_redundant(given.iter()), expected);
        }
    }
}
