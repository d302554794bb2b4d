//! DefaultTolerationSeconds: lets a pod stay for five minutes on a node that is not ready or unreachable.

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Operation};
use coffer_types::{Status, Value};

const SECONDS: i64 = 300;
const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// Adds tolerations for the `not-ready` and `unreachable` taints to pods that have none for them.
#[derive(Default)]
pub struct PodTolerations;

#[async_trait]
impl Admit for PodTolerations {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let writes_pod = crate::is_core(request, "pods")
            && matches!(request.operation, Operation::Create | Operation::Update);
        if let Some(pod) = object.filter(|_| writes_pod) {
            add_default_tolerations(pod);
        }
        Ok(())
    }
}

fn add_default_tolerations(pod: &mut Value) {
    let existing = pod.items_at(&["spec", "tolerations"]);
    let missing: Vec<Value> = TAINTS
        .into_iter()
        .filter(|taint| !existing.iter().any(|toleration| tolerates(toleration, taint)))
        .map(default_toleration)
        .collect();

    if !missing.is_empty() {
        let tolerations = [existing, &missing].concat();
        pod.set(&["spec", "tolerations"], tolerations);
    }
}

/// Whether a toleration covers the `NoExecute` effect of a taint. An empty key or effect matches any.
fn tolerates(toleration: &Value, taint: &str) -> bool {
    let key = toleration.str_at(&["key"]);
    (key.is_empty() || key == taint) && matches!(toleration.str_at(&["effect"]), "" | "NoExecute")
}

fn default_toleration(taint: &str) -> Value {
    Value::from([
        ("key", Value::from(taint)),
        ("operator", "Exists".into()),
        ("effect", "NoExecute".into()),
        ("tolerationSeconds", SECONDS.into()),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_not_tolerated_is_added() {
        let keys = |given: &[(&str, &str)]| -> Vec<String> {
            let mut pod = Value::object();
            let given = given.iter().map(|(key, effect)| Value::from([("key", *key), ("effect", *effect)]));
            pod.set(&["spec", "tolerations"], given.collect::<Vec<_>>());
            add_default_tolerations(&mut pod);
            pod.items_at(&["spec", "tolerations"]).iter().map(|it| it.str_at(&["key"]).to_owned()).collect()
        };

        assert_eq!(keys(&[]), TAINTS);
        assert_eq!(keys(&[("", "")]), [""]);
        assert_eq!(keys(&[("a", "")]), ["a", TAINTS[0], TAINTS[1]]);
        assert_eq!(keys(&[(TAINTS[0], "NoExecute")]), TAINTS);
        assert_eq!(keys(&[(TAINTS[0], "NoSchedule")]), [TAINTS[0], TAINTS[0], TAINTS[1]]);
    }
}
