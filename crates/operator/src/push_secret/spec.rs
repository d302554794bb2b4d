//! The spec of PushSecret. Doc comments on fields become CRD descriptions.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::crd::types::{Name, RegexpRewrite, StoreKind, TransformRewrite};
use crate::external_secret::template::Template;
use crate::generator::GeneratorRef;
use crate::object::Selector;
use crate::store::StoreKey;
use crate::store::spec::Store;

/// The values to push and their destinations.
#[derive(Deserialize)]
#[cfg_attr(test, derive(JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// Time between pushes, such as `15m`. With `0s`, only a change of this object pushes again.
    #[serde(default = "one_hour")]
    pub(super) refresh_interval: String,
    /// The stores to write to.
    pub(super) secret_store_refs: Vec<StoreRef>,
    #[serde(default)]
    pub(super) update_policy: UpdatePolicy,
    #[serde(default)]
    pub(super) deletion_policy: DeletionPolicy,
    pub(super) selector: Source,
    /// Single entries, written to every store. They take precedence over dataTo for the same source key.
    #[serde(default)]
    pub(super) data: Vec<Entry>,
    /// Rules that each push several keys.
    #[serde(default)]
    pub(super) data_to: Vec<DataTo>,
    /// Adds or replaces keys before the push. The source Secret is not modified.
    pub(super) template: Option<Template>,
}

fn one_hour() -> String {
    "1h0m0s".to_owned()
}

/// IfNotExists leaves existing remote values unchanged.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) enum UpdatePolicy {
    #[default]
    Replace,
    IfNotExists,
}

/// Delete removes a remote value when its entry, the source Secret or this object is removed.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) enum DeletionPolicy {
    Delete,
    #[default]
    None,
}

/// One store by name, or several by label.
#[derive(Deserialize)]
#[cfg_attr(test, derive(JsonSchema))]
#[serde(rename_all = "camelCase")]
pub(super) struct StoreRef {
    pub(super) name: Option<Name>,
    pub(super) label_selector: Option<Selector>,
    #[serde(default)]
    pub(super) kind: StoreKind,
}

/// The source of the values.
#[derive(Deserialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(extend("minProperties" = 1, "maxProperties" = 1)))]
#[serde(rename_all = "camelCase")]
pub(super) struct Source {
    pub(super) secret: Option<SecretSource>,
    pub(super) generator_ref: Option<GeneratorRef>,
}

/// One Secret by name, or several by label, in this namespace.
#[derive(PartialEq, Deserialize)]
#[cfg_attr(test, derive(JsonSchema))]
pub(super) struct SecretSource {
    pub(super) name: Option<Name>,
    pub(super) selector: Option<Selector>,
}

/// One write to a store.
#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Entry {
    #[serde(rename = "match")]
    pub(super) route: Route,
    /// Provider-specific options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) metadata: Option<Json>,
    #[serde(default)]
    pub(super) conversion_strategy: Conversion,
}

/// A source key and its destination.
#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Route {
    /// The key to push. Without it, the whole Secret is pushed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) secret_key: String,
    pub(super) remote_ref: Destination,
}

/// A location in the store.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Destination {
    /// Name or path of the remote secret.
    pub(super) remote_key: String,
    /// Writes one member of a structured value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) property: String,
}

/// ReverseUnicode turns `_Uxxxx_` in source keys back into the character.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(super) enum Conversion {
    #[default]
    None,
    ReverseUnicode,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(JsonSchema), schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.storeRef) && (has(self.storeRef.name) || has(self.storeRef.labelSelector))",
        "message": "storeRef must specify either name or labelSelector",
    },
    {"rule": "!(has(self.remoteKey) && has(self.rewrite) && size(self.rewrite) > 0)", "message": BUNDLE_REWRITE},
])))]
#[serde(rename_all = "camelCase")]
pub(super) struct DataTo {
    /// The members of secretStoreRefs that this rule writes to.
    pub(super) store_ref: Option<StoreRef>,
    /// Pushes all matching keys as one remote secret. Without it, each key becomes a remote secret.
    #[serde(default)]
    pub(super) remote_key: String,
    #[serde(default, rename = "match")]
    pub(super) filter: Filter,
    /// Operations that turn a source key into a remote key, applied in order.
    #[serde(default)]
    pub(super) rewrite: Vec<Rewrite>,
    /// Provider-specific options.
    pub(super) metadata: Option<Json>,
    #[serde(default)]
    pub(super) conversion_strategy: Conversion,
}

pub(super) const BUNDLE_REWRITE: &str = "remoteKey and rewrite are mutually exclusive: rewrite is only supported in per-key mode (without remoteKey)";

/// Selects source keys. Defaults to all keys.
#[derive(Default, Deserialize, JsonSchema)]
pub(super) struct Filter {
    /// An unanchored regular expression in Go's syntax.
    #[serde(default)]
    pub(super) regexp: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.regexp) != has(self.transform)", "message": "exactly one of regexp or transform must be set"},
]))]
pub(super) struct Rewrite {
    pub(super) regexp: Option<RegexpRewrite>,
    pub(super) transform: Option<TransformRewrite>,
}

/// `status.syncedPushSecrets`: entries by [`store_id`] and [`Entry::id`].
pub(crate) type Pushed = BTreeMap<String, BTreeMap<String, Entry>>;

pub(super) fn store_id(store: &StoreKey) -> String {
    format!("{}/{}", store.kind(), store.name)
}

/// The store that `name` refers to from `namespace`.
pub(super) fn store_key(cluster: bool, namespace: &str, name: &str) -> StoreKey {
    StoreKey { cluster, namespace: if cluster { "" } else { namespace }.into(), name: name.into() }
}

impl Entry {
    pub(super) fn id(&self) -> String {
        let Destination { remote_key, property } = &self.route.remote_ref;
        if property.is_empty() { remote_key.clone() } else { format!("{remote_key}/{property}") }
    }
}

impl DataTo {
    /// The entry that pushes `secret_key` to `remote_key`.
    pub(super) fn entry(&self, secret_key: &str, remote_key: String) -> Entry {
        Entry {
            route: Route {
                secret_key: secret_key.to_owned(),
                remote_ref: Destination { remote_key, property: String::new() },
            },
            metadata: self.metadata.clone(),
            conversion_strategy: Conversion::None,
        }
    }

    /// Its one entry, if it pushes all keys together.
    pub(super) fn bundle(&self) -> Option<Entry> {
        (!self.remote_key.is_empty()).then(|| self.entry("", self.remote_key.clone()))
    }
}

impl StoreRef {
    pub(super) fn is_cluster(&self) -> bool {
        self.kind == StoreKind::ClusterSecretStore
    }

    /// Whether a dataTo rule with this reference writes to `store`.
    pub(super) fn means(&self, store: &Store) -> bool {
        if self.name.is_some() { self.matches_name(store) } else { self.matches_labels(store) }
    }

    pub(super) fn matches_name(&self, store: &Store) -> bool {
        self.is_cluster() == store.key.cluster
            && self.name.as_ref().is_some_and(|name| name.0 == store.key.name)
    }

    pub(super) fn matches_labels(&self, store: &Store) -> bool {
        self.is_cluster() == store.key.cluster
            && self.label_selector.as_ref().is_some_and(|selector| selector.matches(&store.labels))
    }
}

impl Spec {
    /// Checks the store references of dataTo.
    pub(super) fn validate(&self) -> Result<(), String> {
        for (index, rule) in self.data_to.iter().enumerate() {
            self.validate_rule(rule).map_err(|error| format!("dataTo[{index}]: {error}"))?;
        }
        Ok(())
    }

    fn validate_rule(&self, rule: &DataTo) -> Result<(), String> {
        let target = rule.store_ref.as_ref().ok_or("storeRef is required")?;
        let listed =
            self.secret_store_refs.iter().any(|store| store.kind == target.kind && store.name == target.name);
        match (&target.name, &target.label_selector) {
            (Some(_), _) if listed => Ok(()),
            (Some(name), _) => Err(format!("storeRef {:?} not found in secretStoreRefs", name.0)),
            (None, Some(selector)) => {
                selector.valid().map(drop).map_err(|error| format!("invalid labelSelector: {error}"))
            }
            (None, None) => Err("storeRef must have name or labelSelector".to_owned()),
        }
    }
}
