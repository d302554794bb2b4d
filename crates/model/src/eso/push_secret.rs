//! The spec and status of a PushSecret, which writes values from the cluster to stores.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::SpecError;
use super::common::{self, Condition, Name, RegexpRewrite, StoreKind, TransformRewrite};
use super::generator::GeneratorRef;
use super::store::StoreKey;
use super::template::Template;
use crate::{Labels, Selector};

/// The values to push and their destinations.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// Time between pushes, such as `15m`. With `0s`, only a change of this object pushes again.
    #[serde(default = "one_hour")]
    pub refresh_interval: String,
    /// The stores to write to.
    pub secret_store_refs: Vec<StoreRef>,
    #[serde(default)]
    pub update_policy: UpdatePolicy,
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,
    pub selector: Source,
    /// Single entries, written to every store. They take precedence over dataTo for the same source key.
    #[serde(default)]
    pub data: Vec<Entry>,
    /// Rules that each push several keys.
    #[serde(default)]
    pub data_to: Vec<DataTo>,
    /// Adds or replaces keys before the push. The source Secret is not modified.
    pub template: Option<Template>,
}

fn one_hour() -> String {
    "1h0m0s".to_owned()
}

/// IfNotExists leaves existing remote values unchanged.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum UpdatePolicy {
    #[default]
    Replace,
    IfNotExists,
}

/// Delete removes a remote value when its entry, the source Secret or this object is removed.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum DeletionPolicy {
    Delete,
    #[default]
    None,
}

/// One store by name, or several by label.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreRef {
    pub name: Option<Name>,
    pub label_selector: Option<Selector>,
    #[serde(default)]
    pub kind: StoreKind,
}

/// The source of the values.
#[derive(Deserialize, JsonSchema)]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
#[serde(rename_all = "camelCase")]
pub struct Source {
    pub secret: Option<SecretSource>,
    pub generator_ref: Option<GeneratorRef>,
}

/// One Secret by name, or several by label, in this namespace.
#[derive(PartialEq, Deserialize, JsonSchema)]
pub struct SecretSource {
    pub name: Option<Name>,
    pub selector: Option<Selector>,
}

/// One write to a store.
#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    #[serde(rename = "match")]
    pub route: Route,
    /// Provider-specific options.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Json>,
    #[serde(default)]
    pub conversion_strategy: Conversion,
}

/// A source key and its destination.
#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Route {
    /// The key to push. Without it, the whole Secret is pushed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub secret_key: String,
    pub remote_ref: Destination,
}

/// A location in the store.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Destination {
    /// Name or path of the remote secret.
    pub remote_key: String,
    /// Writes one member of a structured value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub property: String,
}

/// ReverseUnicode turns `_Uxxxx_` in source keys back into the character.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Conversion {
    #[default]
    None,
    ReverseUnicode,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.storeRef) && (has(self.storeRef.name) || has(self.storeRef.labelSelector))",
        "message": "storeRef must specify either name or labelSelector",
    },
    {"rule": "!(has(self.remoteKey) && has(self.rewrite) && size(self.rewrite) > 0)", "message": BUNDLE_REWRITE},
]))]
#[serde(rename_all = "camelCase")]
pub struct DataTo {
    /// The members of secretStoreRefs that this rule writes to.
    pub store_ref: Option<StoreRef>,
    /// Pushes all matching keys as one remote secret. Without it, each key becomes a remote secret.
    #[serde(default)]
    pub remote_key: String,
    #[serde(default, rename = "match")]
    pub filter: Filter,
    /// Operations that turn a source key into a remote key, applied in order.
    #[serde(default)]
    pub rewrite: Vec<Rewrite>,
    /// Provider-specific options.
    pub metadata: Option<Json>,
    #[serde(default)]
    pub conversion_strategy: Conversion,
}

/// The error message for a `dataTo` rule that has both `remoteKey` and `rewrite`.
pub const BUNDLE_REWRITE: &str = "remoteKey and rewrite are mutually exclusive: rewrite is only supported in per-key mode (without remoteKey)";

/// Selects source keys. Defaults to all keys.
#[derive(Default, Deserialize, JsonSchema)]
pub struct Filter {
    /// An unanchored regular expression in Go's syntax.
    #[serde(default)]
    pub regexp: String,
}

#[derive(Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "has(self.regexp) != has(self.transform)", "message": "exactly one of regexp or transform must be set"},
]))]
pub struct Rewrite {
    pub regexp: Option<RegexpRewrite>,
    pub transform: Option<TransformRewrite>,
}

/// The result of the last push.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Start of the last successful push.
    #[schemars(schema_with = "common::time", extend("nullable" = true))]
    pub refresh_time: Option<String>,
    /// Generation and metadata hash at the last successful push.
    pub synced_resource_version: String,
    /// Pushed entries by store and destination. The Delete policy removes these.
    pub synced_push_secrets: Pushed,
    /// Ready reports whether the last push succeeded.
    pub conditions: Vec<Condition>,
}

/// The member of a pushed entry's `metadata` that holds Coffer's receipts for the values it wrote. `metadata` is the
/// only part of the status in which upstream's CRD keeps unknown fields.
pub const RECORDS: &str = "coffer.dev/receipts";
/// The member of `metadata` that holds the receipts of values that are no longer pushed but were left in their stores.
///
/// It is stored in the first entry that has [`RECORDS`]. If such a value had an entry of its own, upstream's operator
/// would delete the value.
pub const SHELF: &str = "coffer.dev/left";

/// The type of `status.syncedPushSecrets`: the pushed entries by [`store_id`], and then by [`Entry::id`].
pub type Pushed = BTreeMap<String, BTreeMap<String, Entry>>;

/// Returns `KIND/NAME`, the key of a store in [`Pushed`].
pub fn store_id(store: &StoreKey) -> String {
    format!("{}/{}", store.kind(), store.name)
}

impl Entry {
    /// Returns a copy of this entry with other provider-specific options.
    pub fn with_metadata(&self, metadata: Option<Json>) -> Self {
        Self { route: self.route.clone(), metadata, conversion_strategy: self.conversion_strategy }
    }

    /// Returns `REMOTE_KEY` or `REMOTE_KEY/PROPERTY`, the key of this entry in [`Pushed`].
    pub fn id(&self) -> String {
        let Destination { remote_key, property } = &self.route.remote_ref;
        if property.is_empty() { remote_key.clone() } else { format!("{remote_key}/{property}") }
    }
}

impl DataTo {
    /// Builds the entry with which this rule pushes `secret_key` to `remote_key`.
    pub fn entry(&self, secret_key: &str, remote_key: String) -> Entry {
        Entry {
            route: Route {
                secret_key: secret_key.to_owned(),
                remote_ref: Destination { remote_key, property: String::new() },
            },
            metadata: self.metadata.clone(),
            conversion_strategy: Conversion::None,
        }
    }

    /// Returns the rule's only entry if it pushes all keys as one remote secret, and otherwise `None`.
    pub fn bundle(&self) -> Option<Entry> {
        (!self.remote_key.is_empty()).then(|| self.entry("", self.remote_key.clone()))
    }
}

impl StoreRef {
    pub fn is_cluster(&self) -> bool {
        self.kind == StoreKind::ClusterSecretStore
    }

    /// Whether a `dataTo` rule with this reference writes to `store`, which has these `labels`. A name takes precedence
    /// over a selector.
    pub fn means(&self, store: &StoreKey, labels: &Labels) -> bool {
        if self.name.is_some() { self.matches_name(store) } else { self.matches_labels(store, labels) }
    }

    pub fn matches_name(&self, store: &StoreKey) -> bool {
        self.is_cluster() == store.cluster && self.name.as_ref().is_some_and(|name| name.0 == store.name)
    }

    pub fn matches_labels(&self, store: &StoreKey, labels: &Labels) -> bool {
        self.is_cluster() == store.cluster
            && self.label_selector.as_ref().is_some_and(|selector| selector.matches(labels))
    }
}

impl Spec {
    /// Checks that each `dataTo` rule names a store of `secretStoreRefs`, or has a valid label selector.
    pub fn validate(&self) -> Result<(), SpecError> {
        for (index, rule) in self.data_to.iter().enumerate() {
            self.validate_rule(rule).map_err(|reason| SpecError::DataToStore { index, reason })?;
        }
        Ok(())
    }

    fn validate_rule(&self, rule: &DataTo) -> Result<(), String> {
        let target = rule.store_ref.as_ref().ok_or("storeRef is required")?;
        let is_listed =
            self.secret_store_refs.iter().any(|store| store.kind == target.kind && store.name == target.name);
        match (&target.name, &target.label_selector) {
            (Some(_), _) if is_listed => Ok(()),
            (Some(name), _) => Err(format!("storeRef {:?} not found in secretStoreRefs", name.0)),
            (None, Some(selector)) => {
                selector.valid().map(drop).map_err(|error| format!("invalid labelSelector: {error}"))
            }
            (None, None) => Err("storeRef must have name or labelSelector".to_owned()),
        }
    }
}
