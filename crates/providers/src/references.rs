//! References from a store to Secrets, ConfigMaps and service accounts, and who may follow them.

use coffer_types::SecretBytes;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::contract::{Access, ProviderError, Scope};

const CROSS_NAMESPACE: &str =
    "namespace should either be empty or match the namespace of the SecretStore for a namespaced SecretStore";

/// The schema pattern of an object's name.
pub(crate) const NAME_PATTERN: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";
/// The schema pattern of a namespace.
pub(crate) const NAMESPACE_PATTERN: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
/// The schema pattern of a key in a Secret or ConfigMap.
pub(crate) const KEY_PATTERN: &str = "^[-._a-zA-Z0-9]+$";

/// A key of a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema, Default)]
#[serde(default)]
pub struct SecretKeySelector {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    pub name: String,
    /// Its namespace, in a ClusterSecretStore.
    #[schemars(length(min = 1, max = 63), pattern(NAMESPACE_PATTERN))]
    pub namespace: Option<String>,
    /// The key in the Secret.
    #[schemars(length(min = 1, max = 253), pattern(KEY_PATTERN))]
    pub key: String,
}

/// A service account.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema, Default)]
#[serde(default)]
#[schemars(extend("required" = ["name"]))]
pub struct ServiceAccountSelector {
    /// Name of the ServiceAccount.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    pub name: String,
    /// Its namespace, in a ClusterSecretStore.
    #[schemars(length(min = 1, max = 63), pattern(NAMESPACE_PATTERN))]
    pub namespace: Option<String>,
    /// Audiences of its token.
    pub audiences: Vec<String>,
}

impl Scope {
    /// The namespace that a reference leads to. A namespaced store never leaves its own.
    pub fn resolve<'a>(&'a self, namespace: Option<&'a str>) -> &'a str {
        match namespace {
            Some(other) if self.cluster && !other.is_empty() => other,
            _ => &self.namespace,
        }
    }

    /// Rejects a reference of a namespaced store into another namespace.
    pub fn check_namespace(&self, namespace: Option<&str>) -> Result<(), ProviderError> {
        match namespace {
            Some(other) if !self.cluster && other != self.namespace => {
                Err(ProviderError::config(CROSS_NAMESPACE.to_owned()))
            }
            _ => Ok(()),
        }
    }

    /// Whether a reference belongs to a ClusterSecretStore and names no namespace. It then resolves in the namespace
    /// that uses the store.
    pub fn is_referent(&self, namespace: Option<&str>) -> bool {
        self.cluster && namespace.is_none_or(str::is_empty)
    }
}

impl SecretKeySelector {
    /// Reads the referenced value, at `default_key` if the selector names no key.
    pub async fn read(
        &self,
        scope: &Scope,
        access: &dyn Access,
        default_key: &str,
    ) -> Result<SecretBytes, ProviderError> {
        let namespace = scope.resolve(self.namespace.as_deref());
        let data = access.secret(namespace, &self.name).await.map_err(|why| {
            let name = &self.name;
            ProviderError::auth(format!(
                "cannot get Kubernetes secret {name:?} from namespace {namespace:?}: {why}"
            ))
        })?;
        let key = if self.key.is_empty() { default_key } else { &self.key };
        data.get(key)
            .cloned()
            .ok_or_else(|| ProviderError::auth(format!("cannot find secret data for key: {key:?}")))
    }

    /// The value as text without surrounding white space, as most stores want it.
    pub async fn read_text(
        &self,
        scope: &Scope,
        access: &dyn Access,
        default_key: &str,
    ) -> Result<SecretBytes, ProviderError> {
        let value = self.read(scope, access, default_key).await?;
        match std::str::from_utf8(value.expose()) {
            Ok(text) => Ok(SecretBytes::from(text.trim().to_owned())),
            Err(_) => Err(ProviderError::auth(format!("the secret {:?} is not valid UTF-8", self.name))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scope(cluster: bool) -> Scope {
        Scope { cluster, store: "s".to_owned(), namespace: "own".to_owned() }
    }

    #[test]
    fn a_namespaced_store_never_leaves_its_namespace() {
        let cases = [
            (false, None, "own", true),
            (false, Some("own"), "own", true),
            (false, Some("other"), "own", false),
            (true, None, "own", true),
            (true, Some("other"), "other", true),
        ];
        for (cluster, namespace, resolved, allowed) in cases {
            assert_eq!(scope(cluster).resolve(namespace), resolved, "{cluster} {namespace:?}");
            assert_eq!(scope(cluster).check_namespace(namespace).is_ok(), allowed, "{cluster} {namespace:?}");
        }
    }
}
