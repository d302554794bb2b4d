//! Decoding of an ExternalSecret's `spec`. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_providers::contract::{Find, RemoteKey, RemoteRef};
use coffer_template::Engine;
use coffer_types::go::duration;
use serde::Deserialize;
use serde_json::Value as Json;

use super::spec::{
    CreationPolicy, DEFAULT_INTERVAL, DataEntry, DeletionPolicy, FromEntry, Manifest, RefreshPolicy, Rewrite,
    Source, Spec, StoreRef, Target,
};
use super::template::Template;
use super::windows::SyncWindows;
use crate::generator::GeneratorRef;

pub(super) const SEVERAL_SOURCES: &str = "extract, find, or generatorRef cannot be set at the same time";

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawSpec {
    secret_store_ref: Option<StoreRef>,
    refresh_policy: String,
    refresh_interval: Option<String>,
    pub(super) target: RawTarget,
    pub(super) data: Vec<RawData>,
    pub(super) data_from: Vec<RawFrom>,
    sync_windows: Option<Box<SyncWindows>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawTarget {
    name: String,
    pub(super) creation_policy: String,
    pub(super) deletion_policy: String,
    immutable: bool,
    pub(super) manifest: Option<Box<Manifest>>,
    pub(super) template: Option<Box<Template>>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawData {
    pub(super) secret_key: String,
    remote_ref: RawRemote,
    source_ref: Option<RawSource>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawRemote {
    key: String,
    property: String,
    version: String,
    metadata_policy: String,
    conversion_strategy: String,
    decoding_strategy: String,
    null_byte_policy: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawFrom {
    extract: Option<RawRemote>,
    find: Option<RawFind>,
    rewrite: Vec<Rewrite>,
    pub(super) source_ref: Option<RawSource>,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct RawFind {
    path: Option<String>,
    name: Option<RawFindName>,
    tags: BTreeMap<String, String>,
    conversion_strategy: String,
    decoding_strategy: String,
    null_byte_policy: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct RawFindName {
    regexp: String,
}

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RawSource {
    pub(super) store_ref: Option<StoreRef>,
    pub(super) generator_ref: Option<GeneratorRef>,
}

pub(super) fn parse_spec(spec: &Json, engine: Option<&Engine>) -> Result<Spec, String> {
    let raw = RawSpec::decode(spec)?;
    let interval = crate::schedule::floored(raw.interval()?);
    let refresh = match raw.refresh_policy.as_str() {
        "" | "Periodic" => RefreshPolicy::Periodic,
        "CreatedOnce" => RefreshPolicy::CreatedOnce,
        "OnChange" => RefreshPolicy::OnChange,
        other => return Err(format!("unknown refreshPolicy {other:?}")),
    };
    raw.sync_windows.as_deref().map(SyncWindows::check).transpose()?;
    let generates =
        raw.data_from.iter().flat_map(|entry| &entry.source_ref).any(|source| source.generator_ref.is_some());
    let is_periodic = refresh == RefreshPolicy::Periodic && !interval.is_zero();
    let renders_random =
        !is_periodic && super::template::calls_random_function(&spec["target"]["template"], engine);
    Ok(Spec {
        renders_random,
        store: raw.secret_store_ref,
        refresh,
        interval,
        target: raw.target.parse()?,
        data: raw.data.into_iter().map(RawData::parse).collect(),
        data_from: raw.data_from.into_iter().map(RawFrom::parse).collect::<Result<_, _>>()?,
        windows: raw.sync_windows,
        digest: (generates || renders_random).then(|| crate::hash::json_hash(spec).into()),
        values_digest: (generates || renders_random)
            .then(|| crate::hash::json_hash(&without_policies(spec)).into()),
        rewrite_digests: spec["dataFrom"]
            .as_array()
            .filter(|_| generates)
            .into_iter()
            .flatten()
            .map(|entry| crate::hash::json_hash(&entry["rewrite"]))
            .collect(),
    })
}

fn without_policies(spec: &Json) -> Json {
    let mut fields = spec.as_object().cloned().unwrap_or_default();
    let mut target = spec["target"].as_object().cloned().unwrap_or_default();
    target.retain(|name, _| name != "creationPolicy" && name != "deletionPolicy");
    fields.insert("target".to_owned(), Json::Object(target));
    Json::Object(fields)
}

impl RawSpec {
    pub(super) fn decode(spec: &Json) -> Result<Self, String> {
        if spec.is_null() {
            return Ok(Self::default());
        }
        // The decoder's own message quotes what it found, which may be a password in a template.
        let decode = |spec: &Json| {
            serde_path_to_error::deserialize(spec)
                .map_err(|error| format!("spec.{} does not match the schema", error.path()))
        };
        decode(spec).or_else(|_| decode(&without_nulls(spec)))
    }

    pub(super) fn interval(&self) -> Result<Duration, String> {
        let interval =
            self.refresh_interval.as_deref().map_or(Ok(DEFAULT_INTERVAL), duration::parse_non_negative);
        interval.map_err(|why| format!("invalid refreshInterval: {why}"))
    }
}

/// The API server drops null fields, but a manifest that is read from a file still has them.
fn without_nulls(value: &Json) -> Json {
    match value {
        Json::Object(fields) => {
            let set = fields.iter().filter(|(_, value)| !value.is_null());
            set.map(|(name, value)| (name.clone(), without_nulls(value))).collect()
        }
        Json::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

impl RawTarget {
    fn parse(self) -> Result<Target, String> {
        let creation = match self.creation_policy.as_str() {
            "" | "Owner" => CreationPolicy::Owner,
            "Orphan" => CreationPolicy::Orphan,
            "Merge" => CreationPolicy::Merge,
            "CreateOrMerge" => CreationPolicy::CreateOrMerge,
            "None" => CreationPolicy::None,
            other => return Err(format!("unknown creationPolicy {other:?}")),
        };
        let deletion = match self.deletion_policy.as_str() {
            "" | "Retain" => DeletionPolicy::Retain,
            "Delete" => DeletionPolicy::Delete,
            "Merge" => DeletionPolicy::Merge,
            other => return Err(format!("unknown deletionPolicy {other:?}")),
        };
        let Self { name, immutable, template, manifest, .. } = self;
        match &manifest {
            Some(kind) if kind.api_version.is_empty() => {
                Err("target.manifest.apiVersion is required".to_owned())
            }
            Some(kind) if kind.kind.is_empty() => Err("target.manifest.kind is required".to_owned()),
            _ => Ok(Target { name, creation, deletion, immutable, template, manifest }),
        }
    }
}

impl RawRemote {
    fn reference(&self) -> RemoteRef {
        let metadata = self.metadata_policy == "Fetch";
        let remote = RemoteKey { key: self.key.clone(), version: self.version.clone(), metadata };
        RemoteRef { remote, property: self.property.clone() }
    }
}

impl RawData {
    fn parse(self) -> DataEntry {
        DataEntry {
            secret_key: self.secret_key,
            remote: self.remote_ref.reference(),
            decoding: self.remote_ref.decoding_strategy,
            refuse_null_bytes: self.remote_ref.null_byte_policy == "Fail",
            // ESO runs no generator for `data`: a generatorRef here names the store "", which is never found.
            store: self.source_ref.map(|source| source.store_ref.unwrap_or_default()),
        }
    }
}

impl RawFrom {
    /// How many of `extract`, `find` and `generatorRef` are set.
    pub(super) fn sources(&self) -> usize {
        let generator = self.source_ref.as_ref().is_some_and(|source| source.generator_ref.is_some());
        usize::from(self.extract.is_some()) + usize::from(self.find.is_some()) + usize::from(generator)
    }

    fn parse(self) -> Result<FromEntry, String> {
        if 1 < self.sources() {
            return Err(SEVERAL_SOURCES.to_owned());
        }
        let RawSource { store_ref: store, generator_ref } = self.source_ref.unwrap_or_default();
        let (source, [conversion, decoding, null_bytes]) = if let Some(find) = self.find {
            let (name, conversion) = (find.name.map(|name| name.regexp), find.conversion_strategy.clone());
            let source = Source::Find(Find { path: find.path, name, tags: find.tags, conversion });
            (source, [find.conversion_strategy, find.decoding_strategy, find.null_byte_policy])
        } else if let Some(extract) = self.extract {
            let source = Source::Extract(extract.reference());
            (source, [extract.conversion_strategy, extract.decoding_strategy, extract.null_byte_policy])
        } else {
            (generator_ref.map_or(Source::Nothing, Source::Generator), Default::default())
        };
        let refuse_null_bytes = null_bytes == "Fail";
        Ok(FromEntry { source, conversion, decoding, refuse_null_bytes, rewrites: self.rewrite, store })
    }
}
