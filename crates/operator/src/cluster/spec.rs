//! The specs of both kinds, and their common form. Doc comments on fields become CRD descriptions.

use serde::Deserialize;
use serde_json::Value as Json;

use crate::crd::types::{Name, NamespaceName};
use crate::object::{Labels, Meta, Selector};

/// The ExternalSecret and the namespaces that receive it.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterExternalSecretSpec {
    #[cfg_attr(test, schemars(with = "crate::crd::generate::external_secret::Spec"))]
    external_secret_spec: Json,
    /// Name of the ExternalSecrets. Defaults to the name of this object.
    external_secret_name: Option<Name>,
    #[serde(default)]
    external_secret_metadata: ChildMetadata,
    /// Deprecated: use namespaceSelectors.
    namespace_selector: Option<Selector>,
    /// Selects the namespaces that match any entry.
    #[serde(default)]
    namespace_selectors: Vec<Selector>,
    /// Further namespaces by name. Deprecated: use namespaceSelectors.
    #[serde(default)]
    namespaces: Vec<NamespaceName>,
    /// Time between checks of all namespaces. Defaults to one hour. Changes apply immediately.
    refresh_time: Option<String>,
}

/// The PushSecret and the namespaces that receive it.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterPushSecretSpec {
    #[cfg_attr(test, schemars(with = "crate::push_secret::spec::Spec"))]
    push_secret_spec: Json,
    /// Name of the PushSecrets. Defaults to the name of this object.
    push_secret_name: Option<Name>,
    #[serde(default)]
    push_secret_metadata: ChildMetadata,
    /// Selects the namespaces that match any entry.
    #[serde(default)]
    namespace_selectors: Vec<Selector>,
    /// Time between checks of all namespaces. Defaults to one hour. Changes apply immediately.
    refresh_time: Option<String>,
}

/// Metadata of the created objects.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(super) struct ChildMetadata {
    /// Replaces all their labels.
    pub(super) labels: Labels,
    /// Replaces all their annotations.
    pub(super) annotations: Labels,
}

/// The spec of either kind.
pub(super) struct Spec {
    pub(super) child: Json,
    pub(super) name: Option<Name>,
    pub(super) metadata: ChildMetadata,
    pub(super) selectors: Vec<Selector>,
    namespaces: Vec<NamespaceName>,
    pub(super) refresh_time: Option<String>,
}

impl ClusterExternalSecretSpec {
    pub(super) fn parse(spec: &Json) -> Result<Spec, serde_json::Error> {
        Self::deserialize(spec).map(|spec| Spec {
            child: spec.external_secret_spec,
            name: spec.external_secret_name,
            metadata: spec.external_secret_metadata,
            selectors: spec.namespace_selector.into_iter().chain(spec.namespace_selectors).collect(),
            namespaces: spec.namespaces,
            refresh_time: spec.refresh_time,
        })
    }
}

impl ClusterPushSecretSpec {
    pub(super) fn parse(spec: &Json) -> Result<Spec, serde_json::Error> {
        Self::deserialize(spec).map(|spec| Spec {
            child: spec.push_secret_spec,
            name: spec.push_secret_name,
            metadata: spec.push_secret_metadata,
            selectors: spec.namespace_selectors,
            namespaces: Vec::new(),
            refresh_time: spec.refresh_time,
        })
    }
}

impl Spec {
    pub(super) fn selects(&self, namespace: &Meta) -> bool {
        self.namespaces.iter().any(|name| name.0 == namespace.name)
            || self.selectors.iter().any(|selector| selector.matches(&namespace.labels))
    }
}
