//! The common form of the specs of both kinds.

use coffer_lang::label_selector::Operator;
use coffer_model::Selector;
use coffer_model::eso::cluster::{ChildMetadata, ClusterExternalSecretSpec, ClusterPushSecretSpec};
use coffer_model::eso::{Name, NamespaceName};
use coffer_model::hash::text_hash;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::api::object::Meta;

/// The spec of a ClusterExternalSecret or a ClusterPushSecret.
pub(super) struct Spec {
    pub(super) child: Json,
    name: Option<Name>,
    pub(super) metadata: ChildMetadata,
    pub(super) selectors: Vec<Selector>,
    namespaces: Vec<NamespaceName>,
    pub(super) refresh_time: Option<String>,
}

impl Spec {
    pub(super) fn of_external_secrets(spec: &Json) -> Result<Self, serde_json::Error> {
        ClusterExternalSecretSpec::deserialize(spec).map(|spec| Self {
            child: spec.external_secret_spec,
            name: spec.external_secret_name,
            metadata: spec.external_secret_metadata,
            selectors: spec.namespace_selector.into_iter().chain(spec.namespace_selectors).collect(),
            namespaces: spec.namespaces,
            refresh_time: spec.refresh_time,
        })
    }

    pub(super) fn of_push_secrets(spec: &Json) -> Result<Self, serde_json::Error> {
        ClusterPushSecretSpec::deserialize(spec).map(|spec| Self {
            child: spec.push_secret_spec,
            name: spec.push_secret_name,
            metadata: spec.push_secret_metadata,
            selectors: spec.namespace_selectors,
            namespaces: Vec::new(),
            refresh_time: spec.refresh_time,
        })
    }

    pub(super) fn child_name<'a>(&'a self, parent: &'a Meta) -> &'a str {
        self.name.as_ref().map_or(&parent.name, |name| &name.0)
    }

    pub(super) fn selects(&self, namespace: &Meta) -> bool {
        self.namespaces.iter().any(|name| name.0 == namespace.name)
            || self.selectors.iter().any(|selector| selector.matches(&namespace.labels))
    }

    /// The cause and the remedy for a spec that selects no namespace.
    pub(super) fn explain_empty_selection(&self) -> &'static str {
        if self.selectors.is_empty() && self.namespaces.is_empty() {
            "the spec has no selector; add namespaceSelectors, in which {} selects every namespace"
        } else {
            "no namespace matches; compare the spec with kubectl get namespaces --show-labels"
        }
    }

    /// Splits the selection of namespaces into the terms that are each checked for a typo.
    pub(super) fn terms(&self) -> Vec<Term<'_>> {
        let names = self.namespaces.iter().map(|name| Term::Name(&name.0));
        let valid = self.selectors.iter().filter_map(|selector| selector.valid().ok());
        let lists =
            valid.flat_map(|selector| selector.requirements()).filter(|it| it.operator == Operator::In);
        let values = lists.flat_map(|list| list.values.iter().map(|value| Term::Value(&list.key, value)));
        let terms: Vec<_> = self.selectors.iter().map(Term::Labels).chain(values).chain(names).collect();
        if terms.is_empty() { vec![Term::Absent] } else { terms }
    }
}

/// One way in which a spec selects namespaces.
pub(super) enum Term<'a> {
    Labels(&'a Selector),
    /// The key and one of the values of an `In` requirement, whose other values would hide a typo.
    Value(&'a str, &'a str),
    Name(&'a str),
    /// The spec has no selector and names no namespace.
    Absent,
}

/// The most characters of a selector in a message. It is repeated in the status for each namespace.
const MAX_SELECTOR_CHARS: usize = 100;

impl Term<'_> {
    pub(super) fn matches(&self, namespace: &Meta) -> bool {
        match self {
            Self::Labels(selector) => selector.matches(&namespace.labels),
            Self::Value(key, value) => namespace.labels.get(*key).is_some_and(|label| label == value),
            Self::Name(name) => *name == namespace.name,
            Self::Absent => false,
        }
    }

    /// A short digest of this term. It is stored on parents, so it must stay the same across releases.
    pub(super) fn digest(&self) -> String {
        let text = match self {
            Self::Labels(selector) => format!("labels:{}", selector_text(selector)),
            Self::Value(key, value) => format!("value:{key}={value}"),
            Self::Name(name) => format!("name:{name}"),
            Self::Absent => String::new(),
        };
        text_hash(&text)[..12].to_owned()
    }

    /// The message that this term matches no namespace, with the remedy.
    pub(super) fn problem(&self) -> String {
        let term = match self {
            Self::Labels(selector) => {
                let text: String = selector_text(selector).chars().take(MAX_SELECTOR_CHARS).collect();
                format!("selector {text:?}")
            }
            Self::Value(key, value) => format!("value {key}={value}"),
            Self::Name(name) => format!("name {name:?}"),
            Self::Absent => return "the spec has no selector; add one".to_owned(),
        };
        format!("the new {term} matches no namespace; correct or remove it")
    }
}

fn selector_text(selector: &Selector) -> String {
    selector.valid().map(ToString::to_string).unwrap_or_default()
}
