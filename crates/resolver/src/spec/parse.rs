//! Decoding of an ExternalSecret's `spec`. Pure.

use std::time::Duration;

use coffer_model::eso::external_secret::{self as declared, SEVERAL_SOURCES};
use coffer_model::eso::{self, SyncWindows};
use coffer_model::hash::json_hash;
use coffer_providers::contract::{Find, RemoteKey, RemoteRef};
use coffer_template::Engine;
use serde_json::Value as Json;

use super::random::calls_random_function;
use super::{
    CreationPolicy, DataEntry, DeletionPolicy, FromEntry, MIN_INTERVAL, RefreshPolicy, Source, Spec, Target,
    plain,
};
use crate::{Error, ErrorKind};

pub(super) fn parse_spec(spec: &Json, engine: Option<&Engine>) -> Result<Spec, Error> {
    checked(eso::decode(spec)?, spec, engine)
}

impl Spec {
    /// Checks a spec that the caller has decoded from `json`. Any mention of a random function counts as a call.
    ///
    /// # Errors
    /// If the spec is invalid.
    pub fn from_decoded(decoded: declared::Spec, json: &Json) -> Result<Self, Error> {
        checked(decoded, json, None)
    }
}

/// Validates `raw`, the spec of an ExternalSecret, and applies its defaults. `spec` is the JSON that it was decoded
/// from.
///
/// A spec that generates values, by generators or by a template's random functions, also gets digests of that JSON. The
/// operator compares them to recognize the edits that call for new values.
fn checked(raw: declared::Spec, spec: &Json, engine: Option<&Engine>) -> Result<Spec, Error> {
    // Validate the schedule, and raise a short interval to the minimum.
    let interval = floored(raw.interval()?);
    let refresh = match raw.refresh_policy.as_str() {
        "" | "Periodic" => RefreshPolicy::Periodic,
        "CreatedOnce" => RefreshPolicy::CreatedOnce,
        "OnChange" => RefreshPolicy::OnChange,
        other => return Err(invalid(format!("unknown refreshPolicy {other:?}"))),
    };
    raw.sync_windows.as_deref().map(SyncWindows::check).transpose()?;

    // Find out whether the spec generates values. Random functions count only without periodic refreshes.
    let has_generators =
        raw.data_from.iter().flat_map(|entry| &entry.source_ref).any(|source| source.generator_ref.is_some());
    let is_periodic = refresh == RefreshPolicy::Periodic && !interval.is_zero();
    let renders_random = !is_periodic
        && raw.target.template.as_deref().is_some_and(|template| calls_random_function(template, engine));
    // Templates in ConfigMaps and Secrets may call random functions too, which only shows once they are read.
    let has_sources =
        raw.target.template.as_deref().is_some_and(|template| template.sources().next().is_some());

    // The first digest covers the spec without its defaults. The second covers only what affects the values, so it also
    // omits the policies, the schedule and, where possible, the target's literal labels and annotations.
    let digests = || {
        // The target's name is left out. The digests are stored on the target itself, and a renamed ExternalSecret has
        // to spell out a target name that used to be the default.
        let mut spec = spec.clone();
        spec.get_mut("target").and_then(Json::as_object_mut).and_then(|it| it.remove("name"));
        let spec = without_defaults(&spec);
        let mut values = without_policies(&spec);
        if plain::applies(raw.target.template.as_deref(), raw.target.immutable) {
            plain::strip(&mut values["target"]);
        }
        (json_hash(&spec).into(), json_hash(&values).into())
    };
    let (digest, values_digest) = (has_generators || renders_random).then(digests).unzip();

    Ok(Spec {
        renders_random,
        digests_if_random: (has_sources && !is_periodic && !renders_random).then(|| Box::new(digests())),
        store: raw.secret_store_ref,
        refresh,
        interval,
        target: target(raw.target)?,
        data: raw.data.into_iter().map(data_entry).collect(),
        data_from: raw.data_from.into_iter().map(from_entry).collect::<Result<_, _>>()?,
        windows: raw.sync_windows,
        digest,
        values_digest,
        rewrite_digests: spec["dataFrom"]
            .as_array()
            .filter(|_| has_generators)
            .into_iter()
            .flatten()
            .map(|entry| json_hash(&entry["rewrite"]))
            .collect(),
    })
}

fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::InvalidSpec, message)
}

/// `interval`, raised to the minimum. Zero means never, and stays.
fn floored(interval: Duration) -> Duration {
    if interval.is_zero() { interval } else { interval.max(MIN_INTERVAL) }
}

/// Removes the fields that have their default value, so that they do not change a digest. The CRDs of ESO 0.16 and of
/// v1beta1 add some defaults, which disappear when the manifest is applied under other CRDs.
fn without_defaults(json: &Json) -> Json {
    const DEFAULTS: [(&str, &str); 5] = [
        ("conversionStrategy", "Default"),
        ("decodingStrategy", "None"),
        ("metadataPolicy", "None"),
        ("nullBytePolicy", "Ignore"),
        ("kind", "SecretStore"),
    ];
    let is_default = |name: &str, value: &Json| match value {
        Json::Null | Json::Bool(false) => true,
        Json::String(text) => text.is_empty() || DEFAULTS.contains(&(name, text)),
        Json::Array(items) => items.is_empty(),
        Json::Object(fields) => fields.is_empty(),
        _ => false,
    };
    let member = |(name, value): (&String, &Json)| {
        // The user chooses the keys in these two fields, so none of them is a default.
        let has_user_keys = name == "template" || name == "tags";
        (name.clone(), if has_user_keys { value.clone() } else { without_defaults(value) })
    };

    match json {
        Json::Array(items) => items.iter().map(without_defaults).collect(),
        Json::Object(fields) => {
            fields.iter().map(member).filter(|(name, value)| !is_default(name, value)).collect()
        }
        other => other.clone(),
    }
}

fn without_policies(spec: &Json) -> Json {
    let mut fields = spec.as_object().cloned().unwrap_or_default();
    let mut target = spec["target"].as_object().cloned().unwrap_or_default();
    target.retain(|name, _| !["creationPolicy", "deletionPolicy"].contains(&name.as_str()));
    fields.retain(|name, _| !["refreshPolicy", "refreshInterval", "syncWindows"].contains(&name.as_str()));
    fields.insert("target".to_owned(), Json::Object(target));
    Json::Object(fields)
}

fn target(target: declared::Target) -> Result<Target, Error> {
    let creation = CreationPolicy::parse(&target.creation_policy)
        .ok_or_else(|| invalid(format!("unknown creationPolicy {:?}", target.creation_policy)))?;
    let deletion = match target.deletion_policy.as_str() {
        "" | "Retain" => DeletionPolicy::Retain,
        "Delete" => DeletionPolicy::Delete,
        "Merge" => DeletionPolicy::Merge,
        other => return Err(invalid(format!("unknown deletionPolicy {other:?}"))),
    };
    let declared::Target { name, immutable, template, manifest, .. } = target;
    match &manifest {
        Some(kind) if kind.api_version.is_empty() => Err(invalid("target.manifest.apiVersion is required")),
        Some(kind) if kind.kind.is_empty() => Err(invalid("target.manifest.kind is required")),
        Some(kind) if let Some(why) = kind.violation() => Err(invalid(why)),
        _ => Ok(Target { name, creation, deletion, immutable, template, manifest }),
    }
}

fn remote_ref(reference: &declared::RemoteRef) -> RemoteRef {
    let metadata = reference.metadata_policy == "Fetch";
    let remote = RemoteKey { key: reference.key.clone(), version: reference.version.clone(), metadata };
    RemoteRef { remote, property: reference.property.clone() }
}

fn data_entry(entry: declared::Data) -> DataEntry {
    DataEntry {
        secret_key: entry.secret_key.into(),
        remote: remote_ref(&entry.remote_ref),
        decoding: match entry.remote_ref.decoding_strategy.as_str() {
            "None" => Box::default(),
            other => other.into(),
        },
        refuse_null_bytes: entry.remote_ref.null_byte_policy == "Fail",
        // ESO runs no generator for `data`: a generatorRef here names the store "", which is never found.
        store: entry.source_ref.map(|source| source.store_ref.unwrap_or_default().into()),
    }
}

fn from_entry(entry: declared::DataFrom) -> Result<FromEntry, Error> {
    if 1 < entry.sources() {
        return Err(invalid(SEVERAL_SOURCES));
    }
    let declared::SourceRef { store_ref: store, generator_ref, .. } = entry.source_ref.unwrap_or_default();
    let (source, [conversion, decoding, null_bytes]) = if let Some(find) = entry.find {
        let name = find.name.map(|name| name.regexp);
        let conversion = find.conversion_strategy.clone();
        let source = Source::Find(Find { path: find.path, name, tags: find.tags, conversion });
        (source, [find.conversion_strategy, find.decoding_strategy, find.null_byte_policy])
    } else if let Some(extract) = entry.extract {
        let source = Source::Extract(remote_ref(&extract));
        (source, [extract.conversion_strategy, extract.decoding_strategy, extract.null_byte_policy])
    } else {
        (generator_ref.map_or(Source::Nothing, Source::Generator), Default::default())
    };
    let refuse_null_bytes = null_bytes == "Fail";
    Ok(FromEntry { source, conversion, decoding, refuse_null_bytes, rewrites: entry.rewrite, store })
}
