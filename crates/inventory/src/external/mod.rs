//! The ExternalSecrets that write a Secret, and their stores.

mod source;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use coffer_model::annotations::optional::OPTIONAL;
use coffer_model::annotations::{SOURCE_VERSIONS, rotation};
use coffer_model::eso::external_secret::{Find, RemoteRef, SourceRef, Spec};
use coffer_model::eso::{self, Condition, DecodeError, store};
use coffer_model::json::{filled, members, string};
use coffer_model::{ObjectRef, tree};
use coffer_providers::registry;
use coffer_resolver::fetch::EntryPath;
use coffer_resolver::spec::{self, CreationPolicy, ExternalSecret, RefreshPolicy};
use coffer_resolver::{CLUSTER_SECRET_STORES, SECRET_STORES, compare};
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Timestamp;
use serde_json::Value as Json;

pub use self::source::{Entry, STORE_NOT_FOUND, Source};
use crate::kinds;
use crate::object::Object;
use crate::secret::Outline;

/// An ExternalSecret that writes a Secret, reduced to what reports and comparisons with its store need.
#[derive(Clone)]
pub struct External {
    pub object: ObjectRef,
    /// The store that its `secretStoreRef` names.
    pub store: Option<ObjectRef>,
    /// Its entry in a report, before any comparison with the store has filled in the verdict.
    pub source: Source,
    /// Whether others may write keys of the same Secret.
    merges: bool,
    /// Whether it declares that every program reads its mounted files again.
    pub rereads_files: bool,
    /// The resolver's validated form of the object, for comparisons. Of the labels and annotations, it keeps only
    /// the list of optional entries.
    pub checked: ExternalSecret,
    /// The validated ExternalSecret with its version pins removed, so that it reads the newest version of every entry.
    /// It is `None` unless an entry pins a version.
    pub unpinned: Option<Box<ExternalSecret>>,
}

/// A SecretStore or ClusterSecretStore.
pub struct Store {
    /// The provider and its address.
    pub description: String,
    /// A hash that is equal for stores which differ only in their credentials. It never leaves the process.
    pub backend: u64,
    /// The namespace whose Secrets it reads and writes, if it has the `kubernetes` provider.
    pub secrets_of: Option<String>,
    /// The provider's name and settings.
    provider: (String, Json),
}

impl Store {
    pub fn new(object: &Object) -> Self {
        let spec: store::Spec = eso::decode_partly(&object.spec);
        let first = spec.provider.iter().next();
        let (provider, settings) =
            first.map_or(("no provider", &Json::Null), |(name, it)| (name.as_str(), it));
        let address = registry::address(provider, settings).unwrap_or_default();

        let is_access = |name: &str| {
            name.starts_with("auth") || matches!(name, "caBundle" | "caProvider" | "serviceAccountRef")
        };
        let location: Vec<_> = members(settings).filter(|(name, _)| !is_access(name)).collect();
        // Without any address, the credential selects the backend.
        let own = location.is_empty().then_some(&object.metadata.uid);

        Self {
            description: format!("{provider} {address}").trim_end().to_owned(),
            backend: BuildHasherDefault::<DefaultHasher>::default().hash_one((provider, location, own)),
            secrets_of: (provider == "kubernetes")
                .then(|| filled(&settings["remoteNamespace"]).unwrap_or("default").to_owned()),
            provider: (provider.to_owned(), settings.clone()),
        }
    }

    /// Where the remote `key` is in this store, as [`registry::locate`] derives it from the provider's settings.
    pub fn locate(&self, key: &str) -> Option<String> {
        registry::locate(&self.provider.0, &self.provider.1, key)
    }

    /// The paths by which another client of the store can name the remote `key`. For Vault, they start at the
    /// namespace or at the mount, with and without the `/data/` of KV version 2.
    pub fn paths(&self, key: &str) -> Vec<String> {
        let Some(location) = self.locate(key) else { return vec![key.to_owned()] };
        let setting = |name: &str| filled(&self.provider.1[name]).unwrap_or_default().trim_matches('/');
        let server = coffer_http::redact_url(setting("server"));
        let full = location.strip_prefix(server.trim_end_matches('/')).unwrap_or(key).trim_start_matches('/');
        let local = full.strip_prefix(&format!("{}/", setting("namespace"))).unwrap_or(full);
        [full, local].into_iter().flat_map(|it| [it.to_owned(), it.replacen("/data/", "/", 1)]).collect()
    }
}

/// The name of the target of an ExternalSecret.
pub(crate) fn target_name(external: &Object) -> String {
    let spec = eso::decode(&external.spec).unwrap_or_else(|_| salvaged(external));
    target_of(external, &spec).to_owned()
}

/// The ConfigMap that an ExternalSecret writes through `target.manifest`.
pub(crate) fn config_map_target(external: &Object) -> Option<ObjectKey> {
    let target = &external.spec["target"];
    let writes = target["manifest"]["kind"] == "ConfigMap" && target["creationPolicy"] != "None";
    writes.then(|| ObjectKey::new(&external.metadata.namespace, target_name(external)))
}

/// Decodes what it can of an invalid spec, so that the ExternalSecret is still reported.
///
/// Rewrites are removed first. Reports do not show them, and one that only another release accepts must not hide
/// its entry.
fn salvaged(external: &Object) -> Spec {
    let mut spec = external.spec.clone();
    let entries = spec.get_mut("dataFrom").and_then(Json::as_array_mut).into_iter().flatten();
    entries.filter_map(Json::as_object_mut).for_each(|entry| drop(entry.remove("rewrite")));
    eso::decode_partly(&spec)
}

fn target_of<'a>(external: &'a Object, spec: &'a Spec) -> &'a str {
    if spec.target.name.is_empty() { &external.metadata.name } else { &spec.target.name }
}

impl External {
    /// Extracts what a trace needs from the ExternalSecret `object`, and returns it with the namespace and name of its
    /// target. Returns `None` if it writes no Secret.
    pub fn new(object: &Object, now: Timestamp) -> Option<(ObjectKey, Self)> {
        let metadata = &object.metadata;
        // Decode the spec, or as much as possible of an invalid one.
        let decoded = eso::decode::<Spec>(&object.spec);
        let spec = match &decoded {
            Ok(spec) => spec,
            Err(_) => &salvaged(object),
        };
        let policy = CreationPolicy::parse(&spec.target.creation_policy);
        // `target.manifest` can make the target another kind than Secret.
        let is_generic = spec.target.manifest.as_ref().is_some_and(|it| !matches!(&*it.kind, "" | "Secret"));
        if policy == Some(CreationPolicy::None) || is_generic {
            return None;
        }

        // Describe where each entry's value comes from. An annotation has the remote versions at the last sync.
        let versions =
            serde_json::from_str(string(&metadata.annotations[SOURCE_VERSIONS])).unwrap_or_default();
        let store =
            spec.secret_store_ref.as_ref().and_then(|it| origin(&metadata.namespace, &it.kind, &it.name));
        let entries = entries(&metadata.namespace, spec, &versions, store.as_ref());
        let refresh_interval = spec.refresh_interval.clone().unwrap_or_default();
        let target = ObjectKey::new(&metadata.namespace, target_of(object, spec));

        // `checked` is the ExternalSecret in the form that is compared with its stores. If an entry pins a remote
        // version, `unpinned` is the same without such pins.
        let unpinned = entries.iter().any(|it| it.pinned).then(|| checked(object, Ok(without_pins(spec))));
        let unpinned = unpinned.flatten().map(Box::new);
        let checked = checked(object, decoded)?;

        // The report's entry starts with what the ExternalSecret's own status says.
        let status = &checked.status;
        let ready = Condition::ready(&status.conditions).cloned().unwrap_or_default();
        let reference = object.reference(kinds::EXTERNAL_SECRETS.kind);
        let annotations = members(&metadata.annotations);
        let annotations =
            annotations.map(|(name, value)| (name.to_string(), string(value).to_owned())).collect();
        let source = Source {
            paused: rotation::is_paused(&annotations),
            external_secret: reference.to_string(),
            entries,
            store: store.as_ref().map(ToString::to_string).unwrap_or_default(),
            ready: ready.holds(),
            reason: if ready.reason.is_empty() { "never synced".to_owned() } else { ready.reason },
            message: ready.message,
            last_sync: status.refresh_time.map(|time| time.to_string()).unwrap_or_default(),
            outdated: !status.synced.is_empty() && status.synced_generation() != Some(metadata.generation),
            refresh_interval,
            overdue: compare::is_overdue(&checked, now),
            ..Source::default()
        };
        let merges = policy.is_some_and(CreationPolicy::keeps_foreign_keys);
        let rereads_files = rotation::rereads_files(&annotations);
        Some((target, Self { object: reference, store, source, merges, rereads_files, checked, unpinned }))
    }

    /// Whether a Secret has `writers`, and each declares that programs read its mounted files again.
    pub fn all_reread_files(writers: &[Self]) -> bool {
        !writers.is_empty() && writers.iter().all(|it| it.rereads_files)
    }

    pub fn is_overdue(&self, now: Timestamp) -> bool {
        compare::is_overdue(&self.checked, now)
    }

    /// The time of its last sync, in Unix seconds.
    pub fn refreshed(&self) -> Option<i64> {
        self.checked.status.refresh_time.map(Timestamp::as_second)
    }

    /// The time of its next periodic refresh, in Unix seconds.
    pub fn next_refresh(&self) -> Option<i64> {
        let spec = self.checked.spec.as_deref().ok().filter(|it| it.is_periodic() && !it.target.immutable)?;
        Some(self.refreshed()?.saturating_add_unsigned(spec.interval.as_secs()))
    }

    /// Whether a new value in its store reaches the Secret without a person.
    pub fn follows_store(&self) -> bool {
        self.checked.spec.as_deref().is_ok_and(|it| it.is_periodic() && !it.target.immutable)
    }

    /// Whether it can write keys that no entry of `spec.data` names.
    pub fn may_write_unnamed_keys(&self) -> bool {
        !self.checked.spec.as_deref().is_ok_and(|it| it.data_from.is_empty() && it.target.template.is_none())
    }

    /// Whether it lacks a Ready condition.
    pub fn has_no_status(&self) -> bool {
        Condition::ready(&self.checked.status.conditions).is_none()
    }

    /// The Unix time of the last transition of its `Ready` condition. If it is not ready, it has been failing since
    /// then.
    pub fn failing_since(&self) -> Option<i64> {
        let ready = Condition::ready(&self.checked.status.conditions)?;
        ready.last_transition_time.parse().ok().map(Timestamp::as_second)
    }

    /// See [`compare::is_frozen`].
    pub fn is_frozen(&self) -> bool {
        compare::is_frozen(&self.checked)
    }

    /// Whether somebody has changed what this ExternalSecret wrote to `secret`. If others may write keys of the
    /// same Secret, only the removal of one of its own keys can be detected.
    pub fn was_edited(&self, secret: Option<&Outline>) -> bool {
        let Some(secret) = secret else { return false };
        match self.merges {
            true => self.source.ready && self.misses_key(secret),
            false => secret.edited == Some(true),
        }
    }

    /// Whether `secret` lacks a key that this ExternalSecret names. That includes a target which appeared after the
    /// last sync, and so has neither the operator's hash nor the keys.
    fn misses_key(&self, secret: &Outline) -> bool {
        let keys = secret.timeline.keys.iter().map(|key| (key.clone(), Vec::new().into()));
        secret.edited != Some(false)
            && !secret.timeline.metadata_only
            && compare::lacks_named_key(&self.checked, &keys.collect())
    }

    /// Whether an edit of its values could go unnoticed, because it would look like a write of another owner's
    /// keys.
    pub fn may_hide_edit(&self, secret: Option<&Outline>) -> bool {
        self.merges && secret.is_some_and(|secret| secret.edited != Some(false))
    }

    /// The phrase that introduces the command for a forced refresh. It warns of other values that a refresh
    /// replaces.
    pub fn refresh_action(&self) -> &'static str {
        match self.checked.spec.as_deref() {
            Ok(spec) if spec.has_generators() => "to refresh now, which also replaces its generated values",
            Ok(spec) if spec.target.template.is_some() => {
                "to refresh now, which also replaces any random value of its template"
            }
            _ => "to refresh now",
        }
    }

    /// Whether changing an annotation of the ExternalSecret makes the operator write the store's values to the
    /// Secret.
    pub fn can_be_forced(&self) -> bool {
        self.checked.spec.as_deref().is_ok_and(|spec| !spec.target.immutable && refreshes(spec))
    }
}

fn refreshes(spec: &spec::Spec) -> bool {
    spec.is_periodic() || spec.refresh == RefreshPolicy::OnChange
}

fn without_pins(spec: &Spec) -> Spec {
    let mut spec = spec.clone();
    let extracted = spec.data_from.iter_mut().filter_map(|it| it.extract.as_mut());
    spec.data.iter_mut().map(|it| &mut it.remote_ref).chain(extracted).for_each(|it| it.version.clear());
    spec
}

/// Builds the resolver's form of `object` from its `decoded` spec, with only the metadata that a comparison needs.
fn checked(object: &Object, decoded: Result<Spec, DecodeError>) -> Option<ExternalSecret> {
    let mut reduced = coffer_model::Object::default();
    reduced.metadata.name = Some(object.metadata.name.clone());
    reduced.metadata.namespace = Some(object.metadata.namespace.clone());
    reduced.metadata.uid = Some(object.metadata.uid.clone());
    reduced.metadata.generation = Some(object.metadata.generation);
    let optional = object.metadata.annotations[OPTIONAL].as_str();
    reduced.metadata.annotations = optional.map(|list| [(OPTIONAL.to_owned(), list.to_owned())].into());
    reduced.status = object.status.clone();
    reduced.problem = tree::measure(&object.spec).err();

    let mut checked = ExternalSecret::new(reduced, None, None)?;
    // `reduced` has no spec, so only its `problem` can be an error so far.
    checked.spec = checked.spec.and_then(|_| spec::Spec::from_decoded(decoded?, &object.spec).map(Arc::new));
    Some(checked)
}

/// The report's entries for `data` and `dataFrom` of `spec`. `versions` has the version of each remote key at the
/// last sync.
fn entries(
    namespace: &str,
    spec: &Spec,
    versions: &BTreeMap<String, String>,
    default_store: Option<&ObjectRef>,
) -> Vec<Entry> {
    // Builds one entry. `key` is the Secret's key, or "" for `dataFrom`. The value comes from the entry's generator,
    // its own store or the default store.
    let entry = |position, key: &str, remote: &RemoteRef, find: Option<&Find>, source: Option<&SourceRef>| {
        let generator = source.and_then(|source| source.generator_ref.as_ref());
        let generator = generator.and_then(|it| origin(namespace, &it.kind, &it.name));
        let store = source.and_then(|source| source.store_ref.as_ref());
        let store = store.and_then(|it| origin(namespace, &it.kind, &it.name));
        let origin = generator.clone().or(store).or_else(|| default_store.cloned());
        let search = find.map(|find| {
            let pattern = find.name.as_ref().map(|name| name.regexp.clone());
            (find.path.clone().unwrap_or_default(), pattern.unwrap_or_default())
        });
        let path = &remote.key;
        let pinned = !remote.version.is_empty();

        Entry {
            find: search.filter(|(path, pattern)| !path.is_empty() || !pattern.is_empty()),
            key: if key.is_empty() { "*" } else { key }.to_owned(),
            remote: match &generator {
                Some(generator) => format!("generated by {generator}"),
                None if find.is_some() => "found by name or tags".to_owned(),
                None if remote.property.is_empty() => path.clone(),
                None => format!("{path}#{}", remote.property),
            },
            version: if pinned {
                remote.version.clone()
            } else {
                versions.get(path).cloned().unwrap_or_default()
            },
            generated: generator.is_some(),
            store: origin.as_ref().map(ToString::to_string).unwrap_or_default(),
            origin,
            path: path.clone(),
            pinned,
            position: Some(position),
            ..Entry::default()
        }
    };

    let data = spec.data.iter().enumerate().map(|(index, item)| {
        entry(EntryPath::Data(index), &item.secret_key, &item.remote_ref, None, item.source_ref.as_ref())
    });
    let nothing = RemoteRef::default();
    let data_from = spec.data_from.iter().enumerate().map(|(index, item)| {
        let remote = item.extract.as_ref().unwrap_or(&nothing);
        entry(EntryPath::DataFrom(index), "", remote, item.find.as_ref(), item.source_ref.as_ref())
    });
    data.chain(data_from).collect()
}

/// The store or generator that a reference in `namespace` names.
pub fn origin(namespace: &str, kind: &str, name: &str) -> Option<ObjectRef> {
    let kind = if kind.is_empty() { SECRET_STORES.kind } else { kind };
    let namespace = if kind == CLUSTER_SECRET_STORES.kind { "" } else { namespace };
    (!name.is_empty()).then(|| ObjectRef::new(kind, namespace, name))
}

#[cfg(test)]
mod tests {
    use coffer_model::eso::external_secret::IMMUTABLE_KEPT;
    use serde_json::json;

    use super::*;

    #[test]
    fn entries_have_their_store_and_the_version_of_the_last_sync() {
        let spec = json!({
            "data": [
                {"secretKey": "a", "remoteRef": {"key": "db", "property": "p"}},
                {"secretKey": "b", "remoteRef": {"key": "db", "version": "2"}},
                {"secretKey": "c", "remoteRef": {"key": "other"},
                    "sourceRef": {"storeRef": {"name": "c", "kind": "ClusterSecretStore"}}}],
            "dataFrom": [
                {"extract": {"key": "db"}},
                {"find": {"name": {"regexp": "^app"}}},
                {"sourceRef": {"generatorRef": {"kind": "Password", "name": "g"}}}]});
        let spec = eso::decode(&spec).unwrap();
        let versions = [("db".to_owned(), "7".to_owned())].into();
        let found = entries("ns", &spec, &versions, Some(&ObjectRef::new("SecretStore", "ns", "s")));
        let found: Vec<_> =
            found.iter().map(|it| format!("{}={}@{} {}", it.key, it.remote, it.version, it.store)).collect();
        let expected = [
            "a=db#p@7 SecretStore/s",
            "b=db@2 SecretStore/s",
            "c=other@ ClusterSecretStore/c",
            "*=db@7 SecretStore/s",
            "*=found by name or tags@ SecretStore/s",
            "*=generated by Password/g@ Password/g",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn an_invalid_spec_is_still_reported_for_its_target() {
        let target = json!({"name": "db", "creationPolicy": "Merge"});
        let rewritten = json!([{"extract": {"key": "k"}, "rewrite": [{"newer": {}}]}]);
        let deep = (0..101).fold(json!(1), |inner, _| json!([inner]));
        for (field, value, entries) in [
            ("data", json!("no list"), 0),
            ("refreshInterval", json!("soon"), 0),
            ("dataFrom", rewritten, 1),
            ("other", deep, 0),
        ] {
            let object = json!({"metadata": {"name": "a", "namespace": "ns"}, "spec": {"target": target, field: value}});
            let (key, external) =
                External::new(&serde_json::from_value(object).unwrap(), Timestamp::UNIX_EPOCH).unwrap();
            assert_eq!(
                (key, external.merges, external.source.entries.len()),
                (ObjectKey::new("ns", "db"), true, entries)
            );
            assert_eq!(
                external.checked.spec.unwrap_err().kind(),
                coffer_resolver::ErrorKind::InvalidSpec,
                "{field}"
            );
        }
    }

    /// Released operators have stored this message, and nothing else in the status shows that a target is frozen.
    #[test]
    fn the_message_for_a_frozen_target_keeps_its_words() {
        assert_eq!(
            IMMUTABLE_KEPT,
            "the immutable secret keeps other values and must be deleted to get the new ones"
        );
    }

    #[test]
    fn a_store_is_described_by_the_address_that_its_provider_uses() {
        for (provider, expected) in [
            (json!({"vault": {"server": "https://ann:hunter2@vault.test"}}), "vault https://vault.test"),
            (json!({"azurekv": {"vaultUrl": "https://keys.test"}}), "azurekv https://keys.test"),
            (json!({"fake": {"data": []}}), "fake"),
            (json!({}), "no provider"),
        ] {
            let object = serde_json::from_value(json!({"spec": {"provider": provider}})).unwrap();
            assert_eq!(Store::new(&object).description, expected);
        }
    }
}
