//! The objects by which a Secret follows the login of another. Pure.
//!
//! The source's ExternalSecret writes the login as JSON into one further key, so one read gets a name and a password
//! that belong together. That key does not exist before the first delivery, so a copy that is applied early changes
//! nothing. A copy reads it through the `kubernetes` provider, with a ServiceAccount that may get only one Secret. For
//! another namespace, that Secret has nothing but the login.

use serde_json::{Value as Json, json};

use crate::names::{ESO_VERSION, bounded};

/// The `refreshInterval` of a copy. A rotation refreshes it at once.
pub(super) const INTERVAL: &str = "1h";
/// The most characters in the name of a new object.
const MAX_NAME: usize = 200;
const RBAC: &str = "rbac.authorization.k8s.io";

/// The key of a Secret that has a login as JSON.
pub(super) struct Source {
    namespace: String,
    secret: String,
    pub(super) key: String,
}

impl Source {
    /// The key that the ExternalSecret `writer` adds to its target `secret`.
    pub(super) fn new(namespace: &str, secret: &str, writer: &str) -> Self {
        let key = bounded(&format!("coffer-login-{}", writer.replace('.', "-")), MAX_NAME);
        Self { namespace: namespace.to_owned(), secret: secret.to_owned(), key }
    }

    /// The manifests of the Secret `name`, which has only the login, and its key.
    pub(super) fn alone(&self, name: &str) -> (Self, Vec<Json>) {
        let (store, mut manifests) = self.store(&self.namespace, name);
        let key = "login".to_owned();
        manifests.push(json!({
            "apiVersion": ESO_VERSION,
            "kind": "ExternalSecret",
            "metadata": {"name": name, "namespace": self.namespace},
            "spec": {
                "refreshInterval": INTERVAL,
                "secretStoreRef": store,
                "data": [{"secretKey": key, "remoteRef": {"key": self.secret, "property": self.key}}],
            },
        }));
        (Self { namespace: self.namespace.clone(), secret: name.to_owned(), key }, manifests)
    }

    /// The entry of `dataFrom` that gives the ExternalSecret `reader` in `namespace` the keys `username` and
    /// `password`, and the manifests that it needs.
    pub(super) fn entry(&self, namespace: &str, reader: &str) -> (Json, Vec<Json>) {
        let (store, manifests) = self.store(namespace, reader);
        (
            json!({"extract": {"key": self.secret, "property": self.key}, "sourceRef": {"storeRef": store}}),
            manifests,
        )
    }

    /// A store in `namespace` that reads only this Secret, as its reference and its manifests.
    fn store(&self, namespace: &str, reader: &str) -> (Json, Vec<Json>) {
        let name = account(reader);
        let own = json!({"name": name, "namespace": namespace});
        let role = bounded(&format!("coffer-copy-{namespace}.{reader}"), MAX_NAME);
        let at_source = json!({"name": role, "namespace": self.namespace});
        let provider = json!({"kubernetes": {
            "remoteNamespace": self.namespace,
            "server": {"caProvider": {"type": "ConfigMap", "name": "kube-root-ca.crt", "key": "ca.crt"}},
            "auth": {"serviceAccount": {"name": name}},
        }});

        let manifests = vec![
            json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": own, "automountServiceAccountToken": false}),
            json!({"apiVersion": format!("{RBAC}/v1"), "kind": "Role", "metadata": at_source, "rules": [
                {"apiGroups": [""], "resources": ["secrets"], "resourceNames": [self.secret], "verbs": ["get"]},
            ]}),
            json!({"apiVersion": format!("{RBAC}/v1"), "kind": "RoleBinding", "metadata": at_source,
                "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": role},
                "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": namespace}]}),
            json!({"apiVersion": ESO_VERSION, "kind": "SecretStore", "metadata": own, "spec": {"provider": provider}}),
        ];
        (json!({"kind": "SecretStore", "name": name}), manifests)
    }
}

/// The name of the ServiceAccount and the store of the ExternalSecret `reader`.
fn account(reader: &str) -> String {
    bounded(&format!("coffer-copy-{reader}"), MAX_NAME)
}

/// That ServiceAccount in `namespace`, as an acknowledgement names it. A rotation would otherwise wait for whoever may
/// read its Secret.
pub(super) fn holder(namespace: &str, reader: &str) -> String {
    format!("{namespace}:ServiceAccount/{}", account(reader))
}
