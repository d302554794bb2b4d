//! The common form of the statuses of both kinds.

use coffer_model::eso::cluster::{ClusterExternalSecretStatus, ClusterPushSecretStatus, Namespaces};
use coffer_model::eso::{self, Condition};
use serde_json::{Value as Json, json};

/// The status of a ClusterExternalSecret or a ClusterPushSecret, without its conditions.
pub(super) struct Status {
    pub(super) child_name: String,
    pub(super) namespaces: Namespaces,
}

impl Status {
    pub(super) fn of_external_secrets(status: &Json) -> Self {
        let status: ClusterExternalSecretStatus = eso::decode_partly(status);
        Self { child_name: status.external_secret_name, namespaces: status.namespaces }
    }

    pub(super) fn of_push_secrets(status: &Json) -> Self {
        let status: ClusterPushSecretStatus = eso::decode_partly(status);
        Self { child_name: status.push_secret_name, namespaces: status.namespaces }
    }

    pub(super) fn for_external_secrets(self, ready: Condition) -> Json {
        let status = ClusterExternalSecretStatus {
            external_secret_name: self.child_name,
            namespaces: self.namespaces,
            conditions: vec![ready],
        };
        json!(status)
    }

    pub(super) fn for_push_secrets(self, ready: Condition) -> Json {
        let status = ClusterPushSecretStatus {
            push_secret_name: self.child_name,
            namespaces: self.namespaces,
            conditions: vec![ready],
        };
        json!(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{CLUSTER_EXTERNAL_SECRET, CLUSTER_PUSH_SECRET};

    /// Any difference would be written again at each reconcile.
    #[test]
    fn a_status_is_encoded_as_it_was_stored() {
        for kind in [CLUSTER_EXTERNAL_SECRET, CLUSTER_PUSH_SECRET] {
            let conditions = json!([{"type": "Ready", "status": "True"}]);
            let full = json!({
                kind.name_field: "db", "conditions": conditions,
                "provisionedNamespaces": ["a"], "failedNamespaces": [{"namespace": "b", "reason": "r"}],
            });
            for stored in [full, json!({"conditions": conditions})] {
                let ready = Condition::new("Ready", (true, "", ""), String::new());
                assert_eq!((kind.encode_status)((kind.decode_status)(&stored), ready), stored);
            }
        }
    }
}
