//! The ExternalSecrets that write a Secret, and the comparison with their stores.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use coffer_http::redact_url;
use coffer_model::ObjectRef;
use coffer_operator::OperatorConfig;
use coffer_operator::compare::{self, Comparison};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::random::SystemRandom;
use coffer_types::time::Timestamp;
use kube::Client;
use serde_json::{Value as Json, json};

use crate::cluster::object::{Object, filled, items, members, string};
use crate::cluster::{Inventory, kinds};
use crate::gather::Subject;
use crate::recent::Outcome;
use crate::secret::Secret;
use crate::{Entry, Options, Search, Source, Verdict, text};

/// The annotation in which Coffer's operator records the version of each remote key at the last sync.
const SOURCE_VERSIONS: &str = "coffer.dev/source-versions";

/// An ExternalSecret.
pub(crate) struct External {
    pub(crate) object: ObjectRef,
    /// Its `secretStoreRef`.
    store: Option<ObjectRef>,
    /// The report before any comparison.
    pub(crate) source: Source,
    /// Whether others may write keys of the same Secret.
    merges: bool,
    /// Changes with its spec, and when it is re-created.
    revision: String,
    /// Its name and spec as JSON, which is much smaller than the parsed form.
    manifest: String,
}

/// A SecretStore or ClusterSecretStore.
pub(crate) struct Store {
    /// The provider and its address.
    description: String,
    /// Equal for stores that differ only in their credentials. It never leaves the process.
    pub(crate) backend: u64,
}

impl Store {
    pub(crate) fn new(object: &Object) -> Self {
        let first = members(&object.spec["provider"]).next();
        let (provider, settings) =
            first.map_or(("no provider", &Json::Null), |(name, it)| (name.as_str(), it));
        let address = filled(&settings["server"]).or(filled(&settings["server"]["url"])).unwrap_or_default();
        let is_access = |name: &str| {
            name.starts_with("auth") || matches!(name, "caBundle" | "caProvider" | "serviceAccountRef")
        };
        let location: Vec<_> = members(settings).filter(|(name, _)| !is_access(name)).collect();
        // Without any address, the credential selects the backend.
        let own = location.is_empty().then_some(&object.metadata.uid);
        Self {
            description: format!("{provider} {}", redact_url(address)).trim_end().to_owned(),
            backend: BuildHasherDefault::<DefaultHasher>::default().hash_one((provider, location, own)),
        }
    }
}

pub(crate) fn target_name(external: &Object) -> &str {
    filled(&external.spec["target"]["name"]).unwrap_or(&external.metadata.name)
}

impl External {
    /// The ExternalSecret and its target. `None` if it writes no Secret.
    pub(crate) fn new(object: &Object, now: Timestamp) -> Option<(ObjectKey, Self)> {
        let Object { metadata, spec, status, .. } = object;
        let policy = string(&spec["target"]["creationPolicy"]);
        if policy == "None" || !matches!(string(&spec["target"]["manifest"]["kind"]), "" | "Secret") {
            return None;
        }
        let manifest = json!({"metadata": {"name": metadata.name, "namespace": metadata.namespace}, "spec": spec,
            "status": {"refreshTime": status["refreshTime"]}});
        let versions =
            serde_json::from_str(string(&metadata.annotations[SOURCE_VERSIONS])).unwrap_or_default();
        let (ready, store) =
            (object.condition("Ready"), store_ref(&metadata.namespace, &spec["secretStoreRef"]));
        // It has the form GENERATION-HASH.
        let synced = filled(&status["syncedResourceVersion"]).and_then(|text| text.split('-').next());
        let object_ref = object.reference(kinds::EXTERNAL_SECRETS.kind);
        let source = Source {
            external_secret: object_ref.to_string(),
            entries: entries(&metadata.namespace, spec, &versions, store.as_ref()),
            store: store.as_ref().map(ToString::to_string).unwrap_or_default(),
            ready: ready["status"] == "True",
            reason: filled(&ready["reason"]).unwrap_or("never synced").to_owned(),
            message: string(&ready["message"]).to_owned(),
            last_sync: string(&status["refreshTime"]).to_owned(),
            outdated: synced.is_some_and(|generation| generation.parse() != Ok(metadata.generation)),
            refresh_interval: string(&spec["refreshInterval"]).to_owned(),
            overdue: compare::is_overdue(&manifest, now),
            ..Source::default()
        };
        let revision = format!("{}/{}", metadata.uid, metadata.generation);
        let external = Self {
            object: object_ref,
            store,
            source,
            revision,
            merges: policy.ends_with("Merge"),
            manifest: manifest.to_string(),
        };
        Some((ObjectKey::new(&metadata.namespace, target_name(object)), external))
    }

    pub(crate) fn was_edited(&self, secret: Option<&Secret>) -> bool {
        !self.merges && secret.and_then(Secret::is_edited) == Some(true)
    }
}

/// Reports on each ExternalSecret that writes the Secret, its owner first.
pub(crate) async fn check<'a>(
    client: &Client,
    options: &Options,
    inventory: &'a Inventory,
    subject: &Subject,
) -> Vec<(&'a External, Source)> {
    let (key, secret) = (&subject.key, subject.secret.as_ref());
    let hides_stores = |search: &Search| search.resource.ends_with("secretstores") && search.is_incomplete();
    let mut sources = Vec::new();
    for external in inventory.writers(key) {
        let mut source = Source { edited: external.was_edited(secret), ..external.source.clone() };
        source.provider = match external.store.as_ref().and_then(|store| inventory.stores.get(store)) {
            Some(store) => store.description.clone(),
            None if external.store.is_none() => String::new(),
            None if inventory.searched.iter().any(hides_stores) => "not visible".to_owned(),
            None => "not found".to_owned(),
        };
        let outcome = match subject.unreadable {
            true => Arc::new((options.clock.now(), Err("the Secret is unreadable".to_owned()))),
            false => recent(client, options, external, secret.unwrap_or(&Secret::default())).await,
        };
        match &*outcome {
            (time, Ok(comparison)) => {
                source.compared = text::time(time.as_second());
                apply(&mut source, comparison);
            }
            (_, Err(why)) => {
                source.not_asked = why.split_whitespace().collect::<Vec<_>>().join(" ");
                source.evidence = format!("the store was not read: {}", source.not_asked);
            }
        }
        sources.push((external, source));
    }
    let owner = secret.and_then(Secret::owner).map(|owner| owner.object);
    sources.sort_by_key(|(external, _)| Some(&external.object) != owner.as_ref());
    sources
}

async fn recent(client: &Client, options: &Options, external: &External, secret: &Secret) -> Outcome {
    let read = async { Arc::new((options.clock.now(), query(client, options, external, secret).await)) };
    let Some(recent) = &options.recent_reads else { return read.await };
    let version = secret.metadata.resource_version.as_deref().unwrap_or_default();
    recent.get(&*options.clock, format!("{}/{version}", external.revision), read).await
}

async fn query(
    client: &Client,
    options: &Options,
    external: &External,
    secret: &Secret,
) -> Result<Comparison, String> {
    let ambient = options.source.clone().ok_or("not requested")?;
    let manifest: Json = serde_json::from_str(&external.manifest).unwrap_or_default();
    let config = OperatorConfig::new(client.clone(), options.clock.clone(), Arc::new(SystemRandom::new()));
    compare::run(config, ambient, &manifest, (&secret.metadata, &secret.data)).await
}

fn apply(source: &mut Source, comparison: &Comparison) {
    for entry in &mut source.entries {
        entry.gone = comparison.absent.iter().any(|field| field.starts_with(&entry.field));
        entry.current =
            comparison.versions.get(&entry.path).filter(|_| !entry.pinned).cloned().unwrap_or_default();
    }
    source.differing_keys = comparison.differing.iter().cloned().collect();
    let incomparable = Vec::from_iter(comparison.incomparable.iter().cloned());
    (source.verdict, source.evidence) = if comparison.blocked {
        let gone: Vec<&str> =
            source.entries.iter().filter(|it| it.gone).map(|it| it.remote.as_str()).collect();
        (Verdict::Stale, format!("the store does not have {}", gone.join(", ")))
    } else if !source.differing_keys.is_empty() {
        (
            Verdict::Stale,
            format!("the Secret differs from the store in {}", text::keys(&source.differing_keys)),
        )
    } else if 0 < comparison.added {
        (Verdict::Stale, format!("the Secret lacks {} of the store", text::count(comparison.added, "key")))
    } else if !incomparable.is_empty() {
        (
            Verdict::Unknown,
            format!("the template of {} gives another result each time", text::keys(&incomparable)),
        )
    } else if !source.entries.is_empty() && source.entries.iter().all(|entry| entry.generated) {
        (Verdict::Current, "all values are generated, so no store has a newer one".to_owned())
    } else {
        (Verdict::Current, "the Secret has the store's values".to_owned())
    };
}

fn entries(namespace: &str, spec: &Json, versions: &Json, default_store: Option<&ObjectRef>) -> Vec<Entry> {
    let entry = |field: String, item: &Json, remote: &Json| {
        let (path, pinned) = (string(&remote["key"]), filled(&remote["version"]));
        let generator = store_ref(namespace, &item["sourceRef"]["generatorRef"]);
        let store = store_ref(namespace, &item["sourceRef"]["storeRef"]);
        let origin = generator.clone().or(store).or_else(|| default_store.cloned());
        let find = (string(&item["find"]["path"]), string(&item["find"]["name"]["regexp"]));
        Entry {
            find: (find != ("", "")).then(|| (find.0.to_owned(), find.1.to_owned())),
            key: filled(&item["secretKey"]).unwrap_or("*").to_owned(),
            remote: match (&generator, filled(&remote["property"])) {
                (Some(generator), _) => format!("generated by {generator}"),
                _ if item["find"].is_object() => "found by name or tags".to_owned(),
                (_, Some(property)) => format!("{path}#{property}"),
                _ => path.to_owned(),
            },
            version: pinned.unwrap_or(string(&versions[path])).to_owned(),
            generated: generator.is_some(),
            store: origin.as_ref().map(ToString::to_string).unwrap_or_default(),
            origin,
            path: path.to_owned(),
            pinned: pinned.is_some(),
            field,
            ..Entry::default()
        }
    };
    let mut entries = Vec::new();
    for (list, remote) in [("data", "remoteRef"), ("dataFrom", "extract")] {
        let listed = items(&spec[list]).iter().enumerate();
        entries
            .extend(listed.map(|(index, item)| entry(format!("spec.{list}[{index}]"), item, &item[remote])));
    }
    entries
}

/// The store or generator that a reference in `namespace` names.
fn store_ref(namespace: &str, reference: &Json) -> Option<ObjectRef> {
    let kind = filled(&reference["kind"]).unwrap_or("SecretStore");
    let namespace = if kind == "ClusterSecretStore" { "" } else { namespace };
    Some(ObjectRef::new(kind, namespace, filled(&reference["name"])?))
}

#[cfg(test)]
mod tests {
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
        let found =
            entries("ns", &spec, &json!({"db": "7"}), Some(&ObjectRef::new("SecretStore", "ns", "s")));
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
        assert_eq!(entries("ns", &json!({"data": "no list"}), &Json::Null, None), []);
    }
}
