//! The schema of ExternalSecret.

use schemars::JsonSchema;

use super::common::{Condition, Key, Strings, Time};
use crate::crd::types::{Name, RegexpRewrite, StoreKind, TransformRewrite};

/// The values to read and the Secret to write.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The store for entries that have no sourceRef.
    secret_store_ref: Option<StoreRef>,
    #[schemars(extend("default" = {"creationPolicy": "Owner", "deletionPolicy": "Retain"}))]
    target: Option<Target>,
    /// When values are read again: never, at refreshInterval (the default), or when this object changes.
    #[schemars(extend("enum" = ["CreatedOnce", "Periodic", "OnChange"]))]
    refresh_policy: Option<String>,
    /// Time between refreshes, such as `15m`. `0s` syncs once.
    #[schemars(extend("default" = "1h0m0s"))]
    refresh_interval: Option<String>,
    sync_windows: Option<SyncWindows>,
    /// Entries that each provide one key. They take precedence over dataFrom.
    data: Option<Vec<Data>>,
    /// Entries that each provide several keys. Later entries take precedence.
    data_from: Option<Vec<DataFrom>>,
}

/// A store to read from.
#[derive(JsonSchema)]
struct StoreRef {
    name: Option<Name>,
    /// Defaults to SecretStore.
    kind: Option<StoreKind>,
}

/// The object that receives the values.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Target {
    /// Defaults to the name of the ExternalSecret.
    name: Option<Name>,
    /// Owner creates the Secret with an owner reference, Orphan without one. Merge adds keys to an existing
    /// Secret, and CreateOrMerge also creates it. None writes nothing.
    #[schemars(extend("default" = "Owner", "enum" = ["Owner", "Orphan", "Merge", "None", "CreateOrMerge"]))]
    creation_policy: Option<String>,
    /// Applies when the remote values are gone. Delete removes the Secret, Merge removes the synced keys, and
    /// Retain keeps them and reports an error.
    #[schemars(extend("default" = "Retain", "enum" = ["Delete", "Merge", "Retain"]))]
    deletion_policy: Option<String>,
    /// Marks the Secret as immutable.
    immutable: Option<bool>,
    manifest: Option<Manifest>,
    template: Option<Template>,
}

/// Writes another kind instead of a Secret. Requires --unsafe-allow-generic-targets.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    /// Group and version of the target.
    #[schemars(length(min = 1))]
    api_version: String,
    /// Kind of the target.
    #[schemars(length(min = 1))]
    kind: String,
}

/// Builds a Secret from the values with Go templates.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Template {
    /// The Secret's type.
    r#type: Option<String>,
    /// Version of the template engine.
    #[schemars(extend("default" = "v2", "enum" = ["v2"]))]
    engine_version: Option<String>,
    /// Replace keeps only the rendered keys. Merge also keeps the input keys.
    #[schemars(extend("default" = "Replace", "enum" = ["Replace", "Merge"]))]
    merge_policy: Option<String>,
    /// One template per key. Takes precedence over templateFrom.
    data: Option<Strings>,
    metadata: Option<TemplateMetadata>,
    /// Further templates, applied in order.
    template_from: Option<Vec<TemplateFrom>>,
}

/// Metadata of the Secret.
#[derive(JsonSchema)]
struct TemplateMetadata {
    /// One template per annotation.
    annotations: Option<Strings>,
    /// One template per label.
    labels: Option<Strings>,
    /// Finalizers to add.
    finalizers: Option<Vec<String>>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TemplateFrom {
    /// A ConfigMap in this namespace that holds templates.
    config_map: Option<TemplateSource>,
    /// A Secret in this namespace that holds templates.
    secret: Option<TemplateSource>,
    /// A template whose output is a YAML map of keys and values.
    literal: Option<String>,
    /// Destination of the output: Data, Annotations, Labels, or a field path of a generic target.
    #[schemars(extend("default" = "Data"))]
    target: Option<String>,
    values_decoding_strategy: Option<Decoding>,
}

#[derive(JsonSchema)]
struct TemplateSource {
    name: Name,
    /// The keys that hold templates.
    items: Vec<TemplateItem>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TemplateItem {
    key: Key,
    /// Values stores the output under the same key. KeysAndValues parses the output as a YAML map.
    #[schemars(extend("default" = "Values", "enum" = ["Values", "KeysAndValues"]))]
    template_as: Option<String>,
}

/// Restricts periodic refreshes to certain times.
#[derive(JsonSchema)]
struct SyncWindows {
    /// Whether refreshes run only inside the windows (allow) or only outside them (deny).
    #[schemars(extend("enum" = ["allow", "deny"]))]
    kind: String,
    /// Recurring periods of time.
    #[schemars(length(min = 1))]
    windows: Vec<Window>,
}

#[derive(JsonSchema)]
struct Window {
    /// A cron expression for the start of the window.
    #[schemars(length(min = 1))]
    #[schemars(pattern(
        r"^(@(annually|yearly|monthly|weekly|daily|midnight|hourly)|@every [^\s]+.*|[^\s]+( [^\s]+){4})$"
    ))]
    schedule: String,
    /// Length of the window, such as `2h`.
    duration: String,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Data {
    /// The key that receives the value.
    secret_key: Key,
    /// The value to read.
    remote_ref: RemoteRef,
    source_ref: Option<SourceRef>,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct RemoteRef {
    /// Name or path of the remote secret.
    key: String,
    /// Selects a part of a structured value.
    property: Option<String>,
    /// Defaults to the current version.
    version: Option<String>,
    /// Fetch reads the remote secret's tags or labels instead of its value.
    #[schemars(extend("enum" = ["None", "Fetch"]))]
    metadata_policy: Option<String>,
    #[serde(flatten)]
    strategies: Strategies,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Strategies {
    /// Replaces characters that are invalid in a key with `_` (Default) or `_Uxxxx_` (Unicode).
    #[schemars(extend("enum" = ["Default", "Unicode"]))]
    conversion_strategy: Option<String>,
    decoding_strategy: Option<Decoding>,
    /// Fail rejects values that contain a NUL byte.
    #[schemars(extend("enum" = ["Ignore", "Fail"]))]
    null_byte_policy: Option<String>,
}

/// Decodes each value. Auto tries both base64 alphabets and otherwise keeps the value.
#[derive(JsonSchema)]
enum Decoding {
    Auto,
    Base64,
    Base64URL,
    None,
}

/// Overrides secretStoreRef for this entry. Generators work only in dataFrom.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
struct SourceRef {
    store_ref: Option<StoreRef>,
    generator_ref: Option<GeneratorRef>,
}

/// A generator that produces new values at each refresh.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GeneratorRef {
    /// Group and version of the generator.
    #[schemars(extend("default" = "generators.external-secrets.io/v1alpha1"))]
    api_version: Option<String>,
    /// Kind of the generator.
    #[schemars(extend("enum" = super::generator::kinds().chain(["ClusterGenerator"]).collect::<Vec<_>>()))]
    kind: String,
    name: Name,
}

#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct DataFrom {
    /// Reads one structured value and makes a key of each member.
    extract: Option<RemoteRef>,
    find: Option<Find>,
    /// Operations on the keys, applied in order.
    rewrite: Option<Vec<Rewrite>>,
    source_ref: Option<SourceRef>,
}

/// Reads every remote secret that matches.
#[derive(JsonSchema)]
struct Find {
    /// Limits the search to this prefix.
    path: Option<String>,
    name: Option<FindName>,
    /// Tags that a secret must have.
    tags: Option<Strings>,
    #[serde(flatten)]
    strategies: Strategies,
}

/// Matches by name.
#[derive(JsonSchema)]
struct FindName {
    /// An unanchored regular expression in Go's syntax.
    regexp: Option<String>,
}

#[derive(JsonSchema)]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
struct Rewrite {
    merge: Option<Merge>,
    regexp: Option<RegexpRewrite>,
    transform: Option<TransformRewrite>,
}

/// Combines values that are JSON objects.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Merge {
    /// The key that receives the result of the JSON strategy.
    #[schemars(extend("default" = "", "x-keep-default" = true))]
    into: Option<String>,
    /// Keys whose members win a conflict.
    priority: Option<Vec<String>>,
    /// Strict fails when a key listed in priority is absent.
    #[schemars(extend("default" = "Strict", "enum" = ["IgnoreNotFound", "Strict"]))]
    priority_policy: Option<String>,
    /// Error fails when two objects have the same member.
    #[schemars(extend("default" = "Error", "enum" = ["Ignore", "Error"]))]
    conflict_policy: Option<String>,
    /// Extract makes a key of each member. JSON stores one object.
    #[schemars(extend("default" = "Extract", "enum" = ["Extract", "JSON"]))]
    strategy: Option<String>,
}

/// The result of the last sync.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Status {
    /// Start of the last successful sync.
    #[schemars(extend("nullable" = true))]
    refresh_time: Option<Time>,
    /// Generation and metadata hash at the last successful sync.
    synced_resource_version: Option<String>,
    binding: Option<Binding>,
    /// Ready reports whether the last sync succeeded.
    conditions: Option<Vec<Condition<ConditionType>>>,
}

#[derive(JsonSchema)]
enum ConditionType {
    Ready,
    Deleted,
}

/// The target Secret, for servicebinding.io.
#[derive(JsonSchema)]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
struct Binding {
    /// Name of the Secret.
    #[schemars(extend("default" = "", "x-keep-default" = true))]
    name: Option<String>,
}
