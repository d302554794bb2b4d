//! The specs of both kinds, and their common form. Doc comments on fields become CRD descriptions.

use serde::Deserialize;
use serde_json::Value as Json;

use crate::crd::types::{Name, NamespaceName};
use crate::hash::text_hash;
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
    name: Option<Name>,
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
    pub(super) fn child_name<'a>(&'a self, parent: &'a Meta) -> &'a str {
        self.name.as_ref().map_or(&parent.name, |name| &name.0)
    }

    pub(super) fn selects(&self, namespace: &Meta) -> bool {
        self.namespaces.iter().any(|name| name.0 == namespace.name)
            || self.selectors.iter().any(|selector| selector.matches(&namespace.labels))
    }

    pub(super) fn terms(&self) -> Vec<Term<'_>> {
        let names = self.namespaces.iter().map(|name| Term::Name(&name.0));
        let terms: Vec<_> = self.selectors.iter().map(Term::Labels).chain(names).collect();
        if terms.is_empty() { vec![Term::Absent] } else { terms }
    }
}

/// One way in which a spec selects namespaces.
pub(super) enum Term<'a> {
    Labels(&'a Selector),
    Name(&'a str),
    /// The spec has no other term.
    Absent,
}

/// A selector is repeated in the status for each namespace, so a long one is cut.
const MAX_SELECTOR_CHARS: usize = 100;

impl Term<'_> {
    pub(super) fn matches(&self, namespace: &Meta) -> bool {
        match self {
            Self::Labels(selector) => selector.matches(&namespace.labels),
            Self::Name(name) => *name == namespace.name,
            Self::Absent => false,
        }
    }

    /// It is stored on parents, so it must stay the same across releases.
    pub(super) fn digest(&self) -> String {
        let text = match self {
            Self::Labels(selector) => format!("labels:{}", selector_text(selector)),
            Self::Name(name) => format!("name:{name}"),
            Self::Absent => String::new(),
        };
        text_hash(&text)[..12].to_owned()
    }

    /// Says that this term matches no namespace, and what to do.
    pub(super) fn problem(&self) -> String {
        let term = match self {
            Self::Labels(selector) => {
                let text: String = selector_text(selector).chars().take(MAX_SELECTOR_CHARS).collect();
                format!("selector {text:?}")
            }
            Self::Name(name) => format!("name {name:?}"),
            Self::Absent => return "the spec has no selector; add one".to_owned(),
        };
        format!("the new {term} matches no namespace; correct or remove it")
    }
}

fn selector_text(selector: &Selector) -> String {
    selector.valid().map(ToString::to_string).unwrap_or_default()
}
