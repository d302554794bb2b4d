//! An ExternalSecret as it is read from the API: parsed once, valid after.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::SOURCE_VERSIONS;
use coffer_model::eso::external_secret::{Manifest, Rewrite, Status, StoreRef};
use coffer_model::eso::generator::GeneratorRef;
use coffer_model::eso::store::StoreKey;
use coffer_model::eso::template::Template;
use coffer_model::eso::{self, API_VERSION, SyncWindows};
use coffer_model::{Object, hash};
use coffer_providers::contract::{Find, RemoteRef};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::Reference;
use coffer_runtime::informer::{Informer, Kept};
use coffer_template::Engine;
use serde::Deserialize;
use serde_json::Value as Json;

use super::parse;

/// One ExternalSecret.
#[derive(Debug, Clone)]
pub(crate) struct ExternalSecret {
    pub(crate) key: ObjectKey,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    pub(crate) generation: i64,
    pub(crate) labels: BTreeMap<String, String>,
    /// Without the operator's own.
    pub(crate) annotations: BTreeMap<String, String>,
    /// The operator's own annotation: the versions at the last sync.
    pub(crate) source_versions: Option<String>,
    pub(crate) finalizers: Vec<String>,
    pub(crate) deleting: bool,
    /// The specification, or why it cannot be followed.
    pub(crate) spec: Result<Arc<Spec>, String>,
    pub(crate) status: Status,
}

/// What is wanted.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Spec {
    pub(crate) store: Option<StoreRef>,
    pub(crate) refresh: RefreshPolicy,
    /// Zero for never.
    pub(crate) interval: Duration,
    pub(crate) target: Target,
    pub(crate) data: Box<[DataEntry]>,
    pub(crate) data_from: Box<[FromEntry]>,
    pub(crate) windows: Option<Box<SyncWindows>>,
    /// A hash of the whole spec, if it has generators or renders random values.
    pub(crate) digest: Option<Box<str>>,
    /// Like `digest`, without the creation and deletion policies, which affect no value.
    pub(crate) values_digest: Option<Box<str>>,
    /// Whether it is rendered once, with random values that no record can locate.
    pub(crate) renders_random: bool,
    /// The hash of the `rewrite` of each entry of `data_from`, if the spec has generators.
    pub(crate) rewrite_digests: Box<[String]>,
}

impl Spec {
    /// The generators that `dataFrom` names, with the index of their entry.
    pub(crate) fn generators(&self) -> impl Iterator<Item = (usize, &GeneratorRef)> {
        self.data_from.iter().enumerate().filter_map(|(index, entry)| match &entry.source {
            Source::Generator(reference) => Some((index, reference)),
            _ => None,
        })
    }

    pub(crate) fn has_generators(&self) -> bool {
        self.generators().next().is_some()
    }

    /// Whether it refreshes at an interval.
    pub(crate) fn is_periodic(&self) -> bool {
        self.refresh == RefreshPolicy::Periodic && !self.interval.is_zero()
    }

    /// The template, if an edit of its sources brings the next refresh forward. Such an edit never regenerates
    /// a password or overrides a refresh policy or sync window.
    pub(crate) fn followed_template(&self) -> Option<&Template> {
        let follows = self.is_periodic() && self.windows.is_none() && !self.has_generators();
        self.target.template.as_deref().filter(|template| follows && template.sources().next().is_some())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefreshPolicy {
    Periodic,
    CreatedOnce,
    OnChange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CreationPolicy {
    Owner,
    Orphan,
    Merge,
    CreateOrMerge,
    None,
}

impl CreationPolicy {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "Owner",
            Self::Orphan => "Orphan",
            Self::Merge => "Merge",
            Self::CreateOrMerge => "CreateOrMerge",
            Self::None => "None",
        }
    }

    /// Whether a target that was edited or deleted is restored before the next refresh.
    pub(crate) fn repairs_drift(self) -> bool {
        !matches!(self, Self::Orphan | Self::None)
    }

    /// Whether keys of others stay.
    pub(crate) fn keeps_foreign_keys(self) -> bool {
        matches!(self, Self::Merge | Self::CreateOrMerge)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeletionPolicy {
    Retain,
    Delete,
    Merge,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Target {
    /// "" for the ExternalSecret's own name.
    pub(crate) name: String,
    pub(crate) creation: CreationPolicy,
    pub(crate) deletion: DeletionPolicy,
    pub(crate) immutable: bool,
    pub(crate) template: Option<Box<Template>>,
    pub(crate) manifest: Option<Box<Manifest>>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct DataEntry {
    pub(crate) secret_key: String,
    pub(crate) remote: RemoteRef,
    pub(crate) decoding: String,
    pub(crate) refuse_null_bytes: bool,
    pub(crate) store: Option<StoreRef>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct FromEntry {
    pub(crate) source: Source,
    pub(crate) conversion: String,
    pub(crate) decoding: String,
    pub(crate) refuse_null_bytes: bool,
    pub(crate) rewrites: Vec<Rewrite>,
    pub(crate) store: Option<StoreRef>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Source {
    Find(Find),
    Extract(RemoteRef),
    Generator(GeneratorRef),
    /// A store and nothing to read from it: upstream takes it and it gives nothing.
    Nothing,
}

impl ExternalSecret {
    /// From the API's JSON; `None` when it has no name.
    pub(crate) fn parse(object: &Json) -> Option<Self> {
        Self::from_wire(Object::deserialize(object).ok()?, None, None)
    }

    /// Shares the parsed spec with the copy in `cache` if the generation is the same.
    pub(crate) fn from_wire(
        object: Object,
        cache: Option<&Informer<Self>>,
        engine: Option<&Engine>,
    ) -> Option<Self> {
        let metadata = object.metadata;
        let name = metadata.name.filter(|name| !name.is_empty())?;
        let key = ObjectKey::new(metadata.namespace.unwrap_or_default(), name);
        let (uid, generation) = (metadata.uid.unwrap_or_default(), metadata.generation.unwrap_or_default());
        let spec = match cache.and_then(|cache| cache.get(&key)) {
            Some(cached) if cached.uid == uid && cached.generation == generation => cached.spec.clone(),
            _ if let Some(problem) = object.problem => Err(problem.to_string()),
            _ => parse::parse_spec(&object.spec, engine).map(Arc::new),
        };
        let mut annotations = metadata.annotations.unwrap_or_default();
        let source_versions = annotations.remove(SOURCE_VERSIONS);
        let mut status: Status = eso::decode_partly(&object.status);
        status.conditions.shrink_to_fit();
        Some(Self {
            key,
            uid,
            resource_version: metadata.resource_version.unwrap_or_default(),
            generation,
            labels: metadata.labels.unwrap_or_default(),
            // An emptied map keeps its allocation.
            annotations: if annotations.is_empty() { BTreeMap::new() } else { annotations },
            source_versions,
            finalizers: metadata.finalizers.unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            spec,
            status,
        })
    }

    pub(crate) fn into_kept(self) -> Kept<Self> {
        Kept { key: self.key.clone(), resource_version: self.resource_version.clone(), object: self }
    }

    pub(crate) fn reference(&self) -> Reference {
        Reference {
            api_version: API_VERSION.to_owned(),
            kind: "ExternalSecret".to_owned(),
            namespace: self.key.namespace.clone(),
            name: self.key.name.clone(),
            uid: self.uid.clone(),
            resource_version: self.resource_version.clone(),
        }
    }

    /// The annotations that a target without a template receives.
    pub(crate) fn inherited_annotations(&self) -> BTreeMap<String, String> {
        let mut annotations = self.annotations.clone();
        annotations.remove(coffer_model::annotations::NOTIFIED);
        annotations
    }

    /// Name of the Secret.
    pub(crate) fn target(&self) -> ObjectKey {
        let name = self.spec.as_ref().map_or("", |spec| spec.target.name.as_str());
        let name = if name.is_empty() { &self.key.name } else { name };
        ObjectKey::new(self.key.namespace.clone(), name)
    }

    /// Whether its target is the Secret `key`, and not a generic target of that name.
    pub(crate) fn targets_secret(&self, key: &ObjectKey) -> bool {
        self.target() == *key && !self.spec.as_ref().is_ok_and(|spec| spec.target.manifest.is_some())
    }

    /// Whether the status names the target as the Secret that was last written.
    pub(crate) fn is_bound(&self) -> bool {
        self.status.binding == self.target().name
    }

    /// The Secret that was last written, if the target has another name now.
    pub(crate) fn previous_target(&self) -> Option<ObjectKey> {
        let name = &self.status.binding;
        (!name.is_empty() && *name != self.target().name).then(|| ObjectKey::new(&self.key.namespace, name))
    }

    /// What `status.syncedResourceVersion` must be for this state to count as synced. Earlier releases left the
    /// source versions out of the hash; that form still counts.
    pub(crate) fn current(&self) -> String {
        let without = self.synced_version(None);
        match self.source_versions.as_deref() {
            Some(versions) if without != self.status.synced => self.synced_version(Some(versions)),
            _ => without,
        }
    }

    /// The `syncedResourceVersion` that ESO computes once the object has these source versions. ESO hashes every
    /// annotation, and would refresh after a hand-back if one were left out.
    pub(crate) fn synced_version(&self, source_versions: Option<&str>) -> String {
        let Some(versions) = source_versions else {
            return hash::synced_version(self.generation, &self.labels, &self.annotations);
        };
        let mut annotations = self.annotations.clone();
        annotations.insert(SOURCE_VERSIONS.to_owned(), versions.to_owned());
        hash::synced_version(self.generation, &self.labels, &annotations)
    }

    /// The queue lane. ExternalSecrets share one if they depend on the same stores and kinds of generator, so
    /// an unresponsive store delays only those that use it.
    pub(crate) fn lane(&self) -> u64 {
        let generators = self.spec.iter().flat_map(|spec| spec.generators());
        let generators: Vec<_> =
            generators.map(|(_, generator)| (&self.key.namespace, &generator.kind)).collect();
        hash::digest(&(self.stores(), generators))
    }

    /// Every store that is named.
    pub(crate) fn stores(&self) -> Vec<StoreKey> {
        let Ok(spec) = &self.spec else { return Vec::new() };
        let top = spec.store.iter().filter(|store| !store.name.is_empty());
        let entries = spec.data_from.iter().filter_map(|entry| entry.store.as_ref());
        let entries = entries.chain(spec.data.iter().filter_map(|entry| entry.store.as_ref()));
        let mut keys: Vec<StoreKey> =
            top.chain(entries).map(|store| store.key(&self.key.namespace)).collect();
        keys.sort();
        keys.dedup();
        keys
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn spec(spec: Json) -> Result<Arc<Spec>, String> {
        ExternalSecret::parse(&json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": spec}))
            .unwrap()
            .spec
    }

    #[test]
    fn defaults_are_upstreams() {
        let spec = spec(json!({})).unwrap();
        assert_eq!(spec.interval, Duration::from_secs(3600));
        assert_eq!(spec.refresh, RefreshPolicy::Periodic);
        assert_eq!(
            (spec.target.creation, spec.target.deletion),
            (CreationPolicy::Owner, DeletionPolicy::Retain)
        );
    }

    #[test]
    fn what_cannot_be_followed_is_refused_and_not_ignored() {
        let cases = [
            (json!({"refreshInterval": "soon"}), "invalid refreshInterval: time: invalid duration \"soon\""),
            (json!({"refreshPolicy": "Sometimes"}), "unknown refreshPolicy \"Sometimes\""),
            (json!({"target": {"creationPolicy": "Rent"}}), "unknown creationPolicy \"Rent\""),
            (json!({"target": {"deletionPolicy": "Burn"}}), "unknown deletionPolicy \"Burn\""),
            (
                json!({"syncWindows": {"kind": "allow", "windows": [{"duration": "long"}]}}),
                "invalid syncWindows duration: time: invalid duration \"long\"",
            ),
            (
                json!({"target": {"manifest": {"kind": "ConfigMap"}}}),
                "target.manifest.apiVersion is required",
            ),
            (
                json!({"dataFrom": [{"find": {}, "extract": {"key": "k"}}]}),
                "extract, find, or generatorRef cannot be set at the same time",
            ),
            (json!({"data": "hunter2"}), "spec.data does not match the schema"),
        ];
        for (object, expected) in cases {
            let refused = spec(object.clone()).unwrap_err();
            assert_eq!(refused, expected, "{object}");
        }
    }

    /// It is no change of the object: it causes no refresh and is not copied into the Secret.
    #[test]
    fn o5_the_own_annotation_is_none_of_the_users() {
        let object = |annotations: Json| {
            let metadata = json!({"name": "a", "namespace": "ns", "annotations": annotations});
            ExternalSecret::parse(&json!({ "metadata": metadata })).unwrap()
        };
        let versions = r#"{"db":"2"}"#;
        let cases = [
            (json!({"note": "x"}), None),
            (json!({"note": "x", "coffer.dev/source-versions": versions}), Some(versions)),
        ];
        let plain = object(json!({"note": "x"}));
        for (annotations, expected) in cases {
            let mut found = object(annotations);
            found.status.synced = plain.current();
            assert_eq!(found.source_versions.as_deref(), expected);
            assert_eq!((&found.annotations, found.current()), (&plain.annotations, plain.current()));
        }
    }

    #[test]
    fn stores_and_lanes() {
        let object = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {
            "data": [{"sourceRef": {"storeRef": {"name": "two", "kind": "ClusterSecretStore"}}}],
            "dataFrom": [{"extract": {"key": "k"}, "sourceRef": {"storeRef": {"name": "one"}}}],
        }});
        let secret = ExternalSecret::parse(&object).unwrap();
        let mut one_store = object.clone();
        one_store["spec"]["data"] = json!([]);
        assert_ne!(secret.lane(), ExternalSecret::parse(&one_store).unwrap().lane());
        let stores: Vec<String> = secret.stores().iter().map(ToString::to_string).collect();
        assert_eq!(stores, ["SecretStore/ns/one", "ClusterSecretStore/two"]);
    }
}
