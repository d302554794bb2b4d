//! An ExternalSecret whose spec is checked once, when it is read from the API.

mod parse;
pub(crate) mod plain;
mod random;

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
use coffer_providers::contract::{Find, Read, RemoteRef};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::events::Reference;
use coffer_template::Engine;
use coffer_types::time::Timestamp;
use serde::Deserialize;
use serde_json::Value as Json;

pub use self::random::calls_random_function;
use crate::{Error, ErrorKind, bookkeeping};

/// The shortest interval. A status records whole seconds, and a shorter interval would let one object keep a
/// store and the API server busy.
pub const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// One ExternalSecret.
#[derive(Debug, Clone)]
pub struct ExternalSecret {
    /// Its namespace and name.
    pub key: ObjectKey,
    /// The object's UID, which distinguishes it from earlier objects of the same name.
    pub uid: String,
    /// The object's `resourceVersion`, which changes with every write.
    pub resource_version: String,
    /// The time of its creation.
    pub created: Option<Timestamp>,
    /// The object's `generation`, which changes with the spec.
    pub generation: i64,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// The object's annotations, without the one that is kept in `source_versions`.
    pub annotations: BTreeMap<String, String>,
    /// The operator's own annotation with the remote versions at the last sync.
    pub source_versions: Option<String>,
    /// Its finalizers.
    pub finalizers: Vec<String>,
    /// Whether it has a deletion timestamp.
    pub deleting: bool,
    pub(crate) is_applied_by_argo_cd: bool,
    /// The spec, or why it is invalid.
    pub spec: Result<Arc<Spec>, Error>,
    /// What is known of the target if the spec is invalid.
    intended: Option<Box<Intended>>,
    /// The result of the last sync.
    pub status: Status,
}

/// What an invalid spec still says about its target. A typo elsewhere must not let a Secret be deleted.
#[derive(Debug, Clone)]
struct Intended {
    name: String,
    creation: Option<CreationPolicy>,
    is_generic: bool,
}

impl Intended {
    fn of(target: &Json) -> Self {
        Self {
            name: target["name"].as_str().unwrap_or_default().to_owned(),
            creation: target["creationPolicy"].as_str().and_then(CreationPolicy::parse),
            is_generic: target["manifest"].is_object(),
        }
    }
}

/// A valid spec, with its defaults applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Spec {
    /// The store of the entries that name none.
    pub store: Option<StoreRef>,
    /// When the values are read again.
    pub refresh: RefreshPolicy,
    /// The time between periodic refreshes. Zero means never.
    pub interval: Duration,
    /// The object that receives the values.
    pub target: Target,
    /// The entries that each provide one key.
    pub data: Box<[DataEntry]>,
    /// The entries that each provide several keys.
    pub data_from: Box<[FromEntry]>,
    /// The times at which a periodic refresh may run.
    pub windows: Option<Box<SyncWindows>>,
    /// A hash of the spec without the target's name, by which an edit is detected. It is set only if the spec has
    /// generators or renders random values.
    pub digest: Option<Box<str>>,
    /// A hash of the parts of the spec that affect generated values, so that other edits need not replace them. It is
    /// `digest` without the policies, the schedule, and labels and annotations without template actions.
    pub values_digest: Option<Box<str>>,
    /// Whether the template calls a random function and has no periodic refresh, so that its result exists only in the
    /// target.
    pub renders_random: bool,
    /// The `digest` and `values_digest` to use if a template in a ConfigMap or Secret turns out to render random
    /// values.
    digests_if_random: Option<Box<(Box<str>, Box<str>)>>,
    /// The hash of the `rewrite` of each entry of `data_from`, if the spec has generators.
    pub rewrite_digests: Box<[String]>,
}

impl Spec {
    /// The generators that `dataFrom` names, with the index of their entry.
    pub fn generators(&self) -> impl Iterator<Item = (usize, &GeneratorRef)> {
        self.data_from.iter().enumerate().filter_map(|(index, entry)| match &entry.source {
            Source::Generator(reference) => Some((index, reference)),
            _ => None,
        })
    }

    /// Whether `dataFrom` names a generator.
    pub fn has_generators(&self) -> bool {
        self.generators().next().is_some()
    }

    /// Whether any entry reads a store.
    pub fn reads_stores(&self) -> bool {
        !self.data.is_empty() || self.data_from.iter().any(FromEntry::reads_store)
    }

    /// Whether it refreshes at an interval.
    pub fn is_periodic(&self) -> bool {
        self.refresh == RefreshPolicy::Periodic && !self.interval.is_zero()
    }

    /// Returns the template if its ConfigMaps and Secrets still have to be searched for random functions, because
    /// `renders_random` covers only the inline text.
    pub fn unsearched_template(&self) -> Option<&Template> {
        self.target.template.as_deref().filter(|_| self.digests_if_random.is_some())
    }

    /// The template, if it reads ConfigMaps or Secrets whose edit should cause an early refresh. That is never so if it
    /// would regenerate a password, or override a refresh policy or sync window.
    pub fn followed_template(&self) -> Option<&Template> {
        let follows = self.is_periodic() && self.windows.is_none() && !self.has_generators();
        self.target.template.as_deref().filter(|template| follows && template.sources().next().is_some())
    }
}

/// When the values are read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshPolicy {
    /// At the interval, and after an edit.
    Periodic,
    /// Never, once the target has been written.
    CreatedOnce,
    /// After an edit of the ExternalSecret.
    OnChange,
}

/// Whether the target is created, and who owns it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CreationPolicy {
    /// The target is created with an owner reference.
    Owner,
    /// The target is created without an owner reference.
    Orphan,
    /// Keys are added to a target that exists.
    Merge,
    /// Keys are added to the target, which is created if it is missing.
    CreateOrMerge,
    /// Nothing is written.
    None,
}

impl CreationPolicy {
    /// Parses the value of `creationPolicy`. An empty string means `Owner`.
    pub fn parse(name: &str) -> Option<Self> {
        let all = [Self::Owner, Self::Orphan, Self::Merge, Self::CreateOrMerge, Self::None];
        all.into_iter().find(|policy| name.is_empty() || policy.as_str() == name)
    }

    /// Returns the policy as a manifest spells it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "Owner",
            Self::Orphan => "Orphan",
            Self::Merge => "Merge",
            Self::CreateOrMerge => "CreateOrMerge",
            Self::None => "None",
        }
    }

    /// Whether a target that was edited or deleted is restored before the next refresh.
    pub fn repairs_drift(self) -> bool {
        !matches!(self, Self::Orphan | Self::None)
    }

    /// Whether a sync keeps the keys that others have written to the target.
    pub fn keeps_foreign_keys(self) -> bool {
        matches!(self, Self::Merge | Self::CreateOrMerge)
    }
}

/// What happens when the store no longer has the values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// The target stays, and the sync fails.
    Retain,
    /// The target is deleted.
    Delete,
    /// The synced keys are removed from the target.
    Merge,
}

/// The object that receives the values.
#[derive(Debug, Clone, PartialEq)]
pub struct Target {
    /// The target's name, or "" if it has the ExternalSecret's name.
    pub(crate) name: String,
    /// Whether it is created, and who owns it.
    pub creation: CreationPolicy,
    /// What happens when the values are gone.
    pub deletion: DeletionPolicy,
    /// Whether it is marked as immutable.
    pub immutable: bool,
    /// How its content is rendered.
    pub template: Option<Box<Template>>,
    /// The target's kind, if `target.manifest` names one instead of the default Secret.
    pub manifest: Option<Box<Manifest>>,
}

/// An entry of `data`.
#[derive(Debug, Clone, PartialEq)]
pub struct DataEntry {
    /// The key that gets the value.
    pub secret_key: Box<str>,
    /// The value to read.
    pub remote: RemoteRef,
    /// The decoding strategy, or "" for the strategy `None`.
    pub(crate) decoding: Box<str>,
    pub(crate) refuse_null_bytes: bool,
    /// Overrides the spec's store.
    pub store: Option<Box<StoreRef>>,
}

/// An entry of `dataFrom`.
#[derive(Debug, Clone, PartialEq)]
pub struct FromEntry {
    /// Where its values come from.
    pub source: Source,
    pub(crate) conversion: String,
    pub(crate) decoding: String,
    pub(crate) refuse_null_bytes: bool,
    /// The operations on its keys.
    pub rewrites: Vec<Rewrite>,
    /// Overrides the spec's store.
    pub store: Option<StoreRef>,
}

impl FromEntry {
    pub(crate) fn reads_store(&self) -> bool {
        matches!(self.source, Source::Extract(_) | Source::Find(_))
    }
}

/// Where the values of a `dataFrom` entry come from.
#[derive(Debug, Clone, PartialEq)]
pub enum Source {
    /// Every remote secret that matches.
    Find(Find),
    /// The members of one structured value.
    Extract(RemoteRef),
    /// A generator.
    Generator(GeneratorRef),
    /// Only a store is named. ESO accepts such an entry, and it provides no keys.
    Nothing,
}

impl ExternalSecret {
    /// Parses an object as the API returns it. `None` if it has no name or its metadata is invalid.
    pub fn parse(object: &Json) -> Option<Self> {
        Self::new(Object::deserialize(object).ok()?, None, None)
    }

    /// Builds an ExternalSecret from an API `object`, or returns `None` if that has no name. An invalid spec is kept as
    /// an error. `earlier` is the cached version, whose parsed spec is reused if the generation is the same. Without an
    /// `engine`, any mention of a random function in a template counts as a call.
    pub fn new(object: Object, earlier: Option<&Self>, engine: Option<&Engine>) -> Option<Self> {
        let metadata = object.metadata;
        let name = metadata.name.filter(|name| !name.is_empty())?;
        let key = ObjectKey::new(metadata.namespace.unwrap_or_default(), name);
        let uid = metadata.uid.unwrap_or_default();
        let generation = metadata.generation.unwrap_or_default();

        // Reuse or parse the spec. `object.problem` is an error that was already found while the object was read.
        let spec = match earlier {
            Some(cached) if cached.uid == uid && cached.generation == generation => cached.spec.clone(),
            _ if let Some(problem) = object.problem => {
                Err(Error::caused_by(ErrorKind::InvalidSpec, "", problem))
            }
            _ => parse::parse_spec(&object.spec, engine).map(Arc::new),
        };

        // Split off the annotation with the remote versions, and free spare capacity, because the result is cached.
        let mut annotations = metadata.annotations.unwrap_or_default();
        let source_versions = annotations.remove(SOURCE_VERSIONS);
        let mut status: Status = eso::decode_partly(&object.status);
        status.conditions.shrink_to_fit();
        let mut finalizers = metadata.finalizers.unwrap_or_default();
        finalizers.shrink_to_fit();

        Some(Self {
            key,
            uid,
            resource_version: metadata.resource_version.unwrap_or_default(),
            created: metadata.creation_timestamp.map(|time| time.0),
            generation,
            labels: metadata.labels.unwrap_or_default(),
            // An emptied map keeps its allocation.
            annotations: if annotations.is_empty() { BTreeMap::new() } else { annotations },
            source_versions,
            finalizers,
            deleting: metadata.deletion_timestamp.is_some(),
            is_applied_by_argo_cd: object.managers.iter().any(|it| bookkeeping::argo_cd::is_manager(it)),
            // Keep what an invalid spec still says about its target, so that a typo does not get the Secret deleted.
            intended: spec.is_err().then(|| Box::new(Intended::of(&object.spec["target"]))),
            spec,
            status,
        })
    }

    /// Returns a reference to this object for use as the subject of an event.
    pub fn reference(&self) -> Reference {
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
        annotations.remove(crate::managed::LAST_APPLIED);
        if self.creation() != Some(CreationPolicy::Owner) {
            bookkeeping::remove_claims(&mut annotations);
        }
        annotations
    }

    /// The labels that a target without a template receives.
    pub(crate) fn inherited_labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.labels.clone();
        labels.remove(crate::managed::APPLY_SET);
        if self.creation() != Some(CreationPolicy::Owner) {
            labels.retain(|name, _| !bookkeeping::is_claiming_label(name));
        }
        labels
    }

    /// Returns the namespace and name of the target, even if the spec is invalid.
    pub fn target(&self) -> ObjectKey {
        let valid_name = self.spec.as_ref().ok().map(|spec| &spec.target.name);
        let name = valid_name.or_else(|| self.intended.as_ref().map(|it| &it.name));
        let name = name.filter(|name| !name.is_empty()).unwrap_or(&self.key.name);
        ObjectKey::new(self.key.namespace.clone(), name)
    }

    /// Whether its target is the Secret `key`, and not an object of that name which `target.manifest` describes.
    pub fn targets_secret(&self, key: &ObjectKey) -> bool {
        let is_generic = self.spec.as_ref().is_ok_and(|spec| spec.target.manifest.is_some())
            || self.intended.as_ref().is_some_and(|it| it.is_generic);
        self.target() == *key && !is_generic
    }

    /// Returns the creation policy. For an invalid spec, it is `None` unless that field is still readable.
    pub fn creation(&self) -> Option<CreationPolicy> {
        self.spec.as_ref().map(|spec| spec.target.creation).ok().or_else(|| self.intended.as_ref()?.creation)
    }

    /// Whether the status names the target as the Secret that was last written.
    pub fn is_bound(&self) -> bool {
        self.status.binding == self.target().name
    }

    /// The Secret that was last written, if the target has another name now.
    pub fn previous_target(&self) -> Option<ObjectKey> {
        let name = &self.status.binding;
        (!name.is_empty() && *name != self.target().name).then(|| ObjectKey::new(&self.key.namespace, name))
    }

    /// The value that `status.syncedResourceVersion` has if the present spec and metadata have been synced. Earlier
    /// releases left the annotation with the source versions out of the hash; that form still counts.
    pub fn current(&self) -> String {
        let version = self.synced_version(self.source_versions.as_deref());
        let is_earlier_form =
            version != self.status.synced && self.synced_version(None) == self.status.synced;
        if is_earlier_form { self.status.synced.clone() } else { version }
    }

    /// The `syncedResourceVersion` that ESO computes once the object has these source versions. ESO hashes every
    /// annotation, and would refresh after a hand-back if one were left out.
    pub fn synced_version(&self, source_versions: Option<&str>) -> String {
        let Some(versions) = source_versions else {
            return hash::synced_version(self.generation, &self.labels, &self.annotations);
        };
        let mut annotations = self.annotations.clone();
        annotations.insert(SOURCE_VERSIONS.to_owned(), versions.to_owned());
        hash::synced_version(self.generation, &self.labels, &annotations)
    }

    /// The key of the ExternalSecret's group in the work queue. ExternalSecrets share a group if they depend on the
    /// same stores and kinds of generator, so that an unresponsive store delays only those that use it.
    pub fn lane(&self) -> u64 {
        let generators = self.spec.iter().flat_map(|spec| spec.generators());
        let generators: Vec<_> =
            generators.map(|(_, generator)| (&self.key.namespace, &generator.kind)).collect();
        hash::digest(&(self.stores(), generators))
    }

    /// Returns the keys of all stores that the spec names, sorted and without duplicates.
    pub fn stores(&self) -> Vec<StoreKey> {
        let Ok(spec) = &self.spec else { return Vec::new() };
        let top = spec.store.iter().filter(|store| !store.name.is_empty());
        let entries = spec.data_from.iter().filter_map(|entry| entry.store.as_ref());
        let entries = entries.chain(spec.data.iter().filter_map(|entry| entry.store.as_deref()));
        let mut keys: Vec<StoreKey> =
            top.chain(entries).map(|store| store.key(&self.key.namespace)).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// What each entry reads from which store.
    pub fn reads(&self) -> impl Iterator<Item = (StoreKey, Read<'_>)> {
        self.spec.iter().flat_map(move |spec| {
            let data = spec.data.iter().map(|it| (it.store.as_deref(), Read::Key(&it.remote.remote.key)));
            let data_from = spec.data_from.iter().filter_map(|entry| match &entry.source {
                Source::Extract(remote) => Some((entry.store.as_ref(), Read::Key(&remote.remote.key))),
                Source::Find(find) => Some((entry.store.as_ref(), Read::Find(find))),
                _ => None,
            });
            data.chain(data_from).filter_map(move |(own, read)| {
                Some((own.or(spec.store.as_ref())?.key(&self.key.namespace), read))
            })
        })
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
            .map_err(String::from)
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
    fn an_interval_has_a_floor_unless_it_is_zero() {
        let interval = |text: &str| spec(json!({"refreshInterval": text})).unwrap().interval;
        assert_eq!(
            ["0s", "1ns", "1h"].map(interval),
            [Duration::ZERO, MIN_INTERVAL, Duration::from_secs(3600)]
        );
    }

    #[test]
    fn an_invalid_spec_is_rejected_and_not_ignored() {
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

    /// Writing the annotation causes no refresh, and it is not copied into the Secret.
    #[test]
    fn the_source_versions_are_kept_apart_from_other_annotations() {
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
