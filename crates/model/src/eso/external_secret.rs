//! The spec and status of an ExternalSecret, which writes values from stores and generators to a Secret.

use std::time::Duration;

use coffer_types::time::Timestamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use super::SpecError;
use super::common::{self, Condition, Name, RegexpRewrite, StoreKind, TransformRewrite};
use super::generator::GeneratorRef;
use super::store::StoreKey;
use super::template::Template;
use super::windows::SyncWindows;
use crate::Labels;
use crate::duration;

/// The interval of a spec without `refreshInterval`.
pub const DEFAULT_INTERVAL: Duration = Duration::from_secs(3600);
/// ESO's message for a `dataFrom` entry with more than one of [`DataFrom::sources`].
pub const SEVERAL_SOURCES: &str = "extract, find, or generatorRef cannot be set at the same time";
/// The start of the Ready condition's message when the sync succeeded, but the target is immutable and still has other
/// values.
pub const IMMUTABLE_KEPT: &str =
    "the immutable secret keeps other values and must be deleted to get the new ones";

/// The values to read and the Secret to write.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Spec {
    /// The store for entries that have no sourceRef.
    pub secret_store_ref: Option<StoreRef>,
    #[schemars(extend("default" = {"creationPolicy": "Owner", "deletionPolicy": "Retain"}))]
    pub target: Target,
    /// When values are read again: never, at refreshInterval (the default), or when this object changes.
    #[schemars(extend("enum" = ["CreatedOnce", "Periodic", "OnChange"]))]
    pub refresh_policy: String,
    /// Time between refreshes, such as `15m`. `0s` syncs once.
    #[schemars(extend("default" = "1h0m0s"))]
    pub refresh_interval: Option<String>,
    pub sync_windows: Option<Box<SyncWindows>>,
    /// Entries that each provide one key. They take precedence over dataFrom.
    pub data: Vec<Data>,
    /// Entries that each provide several keys. Later entries take precedence.
    pub data_from: Vec<DataFrom>,
}

/// A store to read from.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StoreRef {
    #[schemars(with = "Name")]
    pub name: String,
    /// Defaults to SecretStore.
    #[schemars(with = "StoreKind")]
    pub kind: String,
}

/// The object that receives the values.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Target {
    /// Defaults to the name of the ExternalSecret.
    #[schemars(with = "Name")]
    pub name: String,
    /// Owner creates the Secret with an owner reference, Orphan without one. Merge adds keys to an existing
    /// Secret, and CreateOrMerge also creates it. None writes nothing.
    #[schemars(extend("default" = "Owner", "enum" = ["Owner", "Orphan", "Merge", "None", "CreateOrMerge"]))]
    pub creation_policy: String,
    /// Applies when the remote values are gone. Delete removes the Secret, Merge removes the synced keys, and
    /// Retain keeps them and reports an error.
    #[schemars(extend("default" = "Retain", "enum" = ["Delete", "Merge", "Retain"]))]
    pub deletion_policy: String,
    /// Marks the Secret as immutable.
    pub immutable: bool,
    pub manifest: Option<Box<Manifest>>,
    pub template: Option<Box<Template>>,
}

/// Writes another kind instead of a Secret. Requires --unsafe-allow-generic-targets.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["apiVersion", "kind"]))]
pub struct Manifest {
    /// Group and version of the target.
    #[schemars(length(min = 1))]
    pub api_version: String,
    /// Kind of the target.
    #[schemars(length(min = 1))]
    pub kind: String,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["secretKey", "remoteRef"]))]
pub struct Data {
    /// The key that receives the value.
    #[schemars(schema_with = "common::key")]
    pub secret_key: String,
    /// The value to read.
    pub remote_ref: RemoteRef,
    pub source_ref: Option<SourceRef>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["key"]))]
pub struct RemoteRef {
    /// Name or path of the remote secret.
    pub key: String,
    /// Selects a part of a structured value.
    pub property: String,
    /// Defaults to the current version.
    pub version: String,
    /// Fetch reads the remote secret's tags or labels instead of its value.
    #[schemars(extend("enum" = ["None", "Fetch"]))]
    pub metadata_policy: String,
    #[schemars(schema_with = "conversion")]
    pub conversion_strategy: String,
    #[schemars(schema_with = "common::decoding")]
    pub decoding_strategy: String,
    #[schemars(schema_with = "null_bytes")]
    pub null_byte_policy: String,
}

/// Overrides secretStoreRef for this entry. Generators work only in dataFrom.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub struct SourceRef {
    pub store_ref: Option<StoreRef>,
    pub generator_ref: Option<GeneratorRef>,
}

#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct DataFrom {
    /// Reads one structured value and makes a key of each member.
    pub extract: Option<RemoteRef>,
    pub find: Option<Find>,
    /// Operations on the keys, applied in order.
    pub rewrite: Vec<Rewrite>,
    pub source_ref: Option<SourceRef>,
}

/// Reads every remote secret that matches.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Find {
    /// Limits the search to this prefix.
    pub path: Option<String>,
    pub name: Option<FindName>,
    /// Tags that a secret must have.
    pub tags: Labels,
    #[schemars(schema_with = "conversion")]
    pub conversion_strategy: String,
    #[schemars(schema_with = "common::decoding")]
    pub decoding_strategy: String,
    #[schemars(schema_with = "null_bytes")]
    pub null_byte_policy: String,
}

/// Matches by name.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FindName {
    /// An unanchored regular expression in Go's syntax.
    pub regexp: String,
}

#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Rewrite {
    Merge(Merge),
    Regexp(RegexpRewrite),
    Transform(TransformRewrite),
}

/// Combines values that are JSON objects.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Merge {
    /// The key that receives the result of the JSON strategy.
    #[schemars(extend("default" = "", "x-keep-default" = true))]
    pub into: String,
    /// Keys whose members win a conflict.
    pub priority: Vec<String>,
    /// Strict fails when a key listed in priority is absent.
    #[schemars(extend("default" = "Strict", "enum" = ["IgnoreNotFound", "Strict"]))]
    pub priority_policy: String,
    /// Error fails when two objects have the same member.
    #[schemars(extend("default" = "Error", "enum" = ["Ignore", "Error"]))]
    pub conflict_policy: String,
    /// Extract makes a key of each member. JSON stores one object.
    #[schemars(extend("default" = "Extract", "enum" = ["Extract", "JSON"]))]
    pub strategy: String,
}

/// The result of the last sync.
#[derive(Debug, Clone, PartialEq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    /// Start of the last successful sync.
    #[serde(deserialize_with = "timestamp")]
    #[schemars(schema_with = "common::time", extend("nullable" = true))]
    pub refresh_time: Option<Timestamp>,
    /// Generation and metadata hash at the last successful sync.
    #[serde(rename = "syncedResourceVersion")]
    pub synced: String,
    #[serde(deserialize_with = "bound_name")]
    #[schemars(with = "Binding")]
    pub binding: String,
    /// Ready reports whether the last sync succeeded.
    #[schemars(schema_with = "common::ready_or_deleted")]
    pub conditions: Vec<Condition>,
}

/// The target Secret, for servicebinding.io.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
struct Binding {
    /// Name of the Secret.
    #[schemars(extend("x-keep-default" = true))]
    name: String,
}

impl Spec {
    /// Parses `refreshInterval`. Zero means that the values are never refreshed periodically.
    ///
    /// # Errors
    /// If it is not a duration.
    pub fn interval(&self) -> Result<Duration, SpecError> {
        let interval =
            self.refresh_interval.as_deref().map_or(Ok(DEFAULT_INTERVAL), duration::parse_upstream);
        interval.map_err(SpecError::RefreshInterval)
    }
}

impl StoreRef {
    /// Identifies the store that this reference means in an ExternalSecret of `namespace`.
    pub fn key(&self, namespace: &str) -> StoreKey {
        StoreKey::new(self.kind == "ClusterSecretStore", namespace, &self.name)
    }
}

impl Manifest {
    pub fn new(api_version: &str, kind: &str) -> Self {
        Self { api_version: api_version.to_owned(), kind: kind.to_owned() }
    }

    /// Returns why this kind may not be a target. Its writer would skip the checks that protect a Secret.
    pub fn violation(&self) -> Option<&'static str> {
        (matches!(self.api_version.as_str(), "v1" | "/v1") && self.kind == "Secret").then_some(
            "spec.target.manifest must not target the core v1 Secret kind: remove spec.target.manifest to sync into a Secret",
        )
    }
}

impl DataFrom {
    /// How many of `extract`, `find` and `generatorRef` are set.
    pub fn sources(&self) -> usize {
        let generator = self.source_ref.as_ref().is_some_and(|source| source.generator_ref.is_some());
        usize::from(self.extract.is_some()) + usize::from(self.find.is_some()) + usize::from(generator)
    }
}

impl Status {
    /// The generation at the last successful sync. `synced` has the form `GENERATION-HASH`.
    pub fn synced_generation(&self) -> Option<i64> {
        self.synced.split('-').next()?.parse().ok()
    }

    /// Returns the status of the Ready condition, such as "True", or "" if there is no such condition.
    pub fn ready(&self) -> &str {
        Condition::ready(&self.conditions).map_or("", |ready| &ready.status)
    }
}

/// Deserializes `status.binding` as the name of the Secret.
fn bound_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Binding::deserialize(deserializer).map(|binding| binding.name)
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    Option::<String>::deserialize(deserializer)?
        .map(|text| text.parse().map_err(D::Error::custom))
        .transpose()
}

fn conversion(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "Replaces characters that are invalid in a key with `_` (Default) or `_Uxxxx_` (Unicode).",
        "type": "string", "enum": ["Default", "Unicode"],
    })
}

fn null_bytes(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "Fail rejects values that contain a NUL byte.",
        "type": "string", "enum": ["Ignore", "Fail"],
    })
}
