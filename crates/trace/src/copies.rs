//! Other locations of a Secret's values: Secrets with the same remote key, kubectl's annotation, Helm's releases.

use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_lang::regex::Pattern;
use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::codec::{json, yaml};
use kube::Client;
use serde::Deserialize;
use serde_json::Value as Json;

use crate::cluster::object::{filled, items, members, string};
use crate::cluster::{Inventory, list};
use crate::secret::Secret;
use crate::{Entry, Options, Search, ValueCopy, Verdict, text};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The largest decompressed Helm release. A stored one has at most 1 MiB.
const MAX_RELEASE: u64 = 64 << 20;

/// Another location of the value, or of an earlier value.
pub(crate) struct OtherCopy {
    pub(crate) kind: CopyKind,
    /// The Secret that contains it.
    pub(crate) location: ObjectKey,
    /// The keys that differ.
    pub(crate) keys: Vec<String>,
    pub(crate) verdict: Verdict,
    pub(crate) message: String,
    /// The command that removes or examines it.
    pub(crate) fix: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyKind {
    SameRemoteKey,
    LastApplied,
    HelmRelease,
}

impl OtherCopy {
    /// A copy with an unknown verdict.
    pub(crate) fn new(kind: CopyKind, location: ObjectKey) -> Self {
        Self {
            kind,
            location,
            keys: Vec::new(),
            verdict: Verdict::Unknown,
            message: String::new(),
            fix: None,
        }
    }

    pub(crate) fn object(&self) -> ObjectRef {
        ObjectRef::new(SECRETS.kind, &self.location.namespace, &self.location.name)
    }
}

impl From<OtherCopy> for ValueCopy {
    fn from(copy: OtherCopy) -> Self {
        Self {
            object: copy.object().to_string(),
            namespace: copy.location.namespace,
            kind: match copy.kind {
                CopyKind::SameRemoteKey => "sameRemoteKey",
                CopyKind::LastApplied => "lastApplied",
                CopyKind::HelmRelease => "helmRelease",
            },
            keys: copy.keys,
            verdict: copy.verdict,
            message: copy.message,
            fix: copy.fix.unwrap_or_default(),
        }
    }
}

/// The other Secrets that receive one of this Secret's remote values, each with that value's name.
pub(crate) fn siblings(inventory: &Inventory, key: &ObjectKey) -> Vec<(ObjectKey, String)> {
    let entries = |key: &ObjectKey| -> Vec<&Entry> {
        inventory.writers(key).iter().flat_map(|it| &it.source.entries).collect()
    };
    let backend = |store: &ObjectRef| inventory.stores.get(store).map(|store| store.backend);
    let own = entries(key);
    let shared = |other: &ObjectKey| {
        let mut pairs =
            entries(other).into_iter().flat_map(|theirs| own.iter().map(move |ours| (*ours, theirs)));
        let name = pairs.find_map(|(ours, theirs)| {
            let same = match (&ours.origin, &theirs.origin) {
                (Some(one), Some(two)) => {
                    one == two || backend(one).is_some_and(|it| Some(it) == backend(two))
                }
                (one, two) => one == two && key.namespace == other.namespace,
            };
            if same { common_value(ours, theirs) } else { None }
        })?;
        Some((other.clone(), name.to_owned()))
    };
    inventory.externals.keys().filter(|other| *other != key).filter_map(shared).collect()
}

/// The name of a remote value that two entries of one store both read.
fn common_value<'a>(ours: &'a Entry, theirs: &'a Entry) -> Option<&'a str> {
    match (&ours.find, &theirs.find) {
        (Some(one), Some(other)) => (one == other).then_some("the same search"),
        (Some(find), None) => finds(find, &theirs.path).then_some(&*theirs.remote),
        (None, Some(find)) => finds(find, &ours.path).then_some(&*ours.remote),
        (None, None) => {
            let [one, other] = [ours, theirs].map(|it| it.remote.strip_prefix(&it.path).unwrap_or_default());
            let same_key =
                !ours.path.is_empty() && ours.path.trim_matches('/') == theirs.path.trim_matches('/');
            (same_key && (one == other || one.is_empty() || other.is_empty())).then_some(&*theirs.remote)
        }
    }
}

/// Whether a `find` can return `key`. Providers differ in whether the pattern sees the path.
fn finds((path, pattern): &(String, String), key: &str) -> bool {
    let below = key.trim_start_matches('/').strip_prefix(path.trim_matches('/')).filter(|_| !key.is_empty());
    below.is_some_and(|below| {
        Pattern::new(pattern).is_ok_and(|it| it.is_match(key) || it.is_match(below.trim_start_matches('/')))
    })
}

/// The values that `kubectl apply` left in the Secret's own annotation.
pub(crate) fn last_applied(secret: &Secret, options: &Options) -> Option<OtherCopy> {
    let manifest: Json = serde_json::from_str(secret.annotation(LAST_APPLIED)?).ok()?;
    let key = secret.key();
    let fix =
        options.command("kubectl annotate secret", &key.namespace, &[&key.name, &format!("{LAST_APPLIED}-")]);
    let copy = OtherCopy { fix: Some(fix), ..OtherCopy::new(CopyKind::LastApplied, key) };
    compare(copy, "the last-applied annotation", &manifest, Some(secret))
}

/// The revisions of Helm releases in the Secret's namespace that rendered it.
pub(crate) async fn helm(
    client: &Client,
    options: &Options,
    key: &ObjectKey,
    secret: Option<&Secret>,
) -> (Vec<OtherCopy>, Search) {
    let namespace =
        secret.and_then(|it| it.annotation("meta.helm.sh/release-namespace")).unwrap_or(&key.namespace);
    let path = SECRETS.path(namespace, "", "") + "?labelSelector=owner%3Dhelm&limit=20";
    let mut copies = Vec::new();
    let mut visit = |stored: Secret| copies.extend(in_release(&stored, options, key, secret));
    let listed = list::each(client, &path, &mut visit).await;
    (copies, Search::new("Helm releases", namespace, listed))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Release {
    manifest: String,
    hooks: Json,
    info: Json,
}

fn in_release(
    stored: &Secret,
    options: &Options,
    key: &ObjectKey,
    secret: Option<&Secret>,
) -> Option<OtherCopy> {
    let location = stored.key();
    let mut copy = OtherCopy::new(CopyKind::HelmRelease, location.clone());
    let Some(release) = decode_release(stored.data.get("release")?) else {
        return Some(OtherCopy {
            message: "this Helm revision is damaged or too large to search".to_owned(),
            ..copy
        });
    };
    // Helm needs the deployed revision for the next upgrade.
    if release.info["status"] == "superseded" {
        copy.fix = Some(options.command("kubectl delete secret", &location.namespace, &[&location.name]));
    }
    let hooks = items(&release.hooks).iter().map(|hook| string(&hook["manifest"]));
    let documents = release.manifest.split("\n---").chain(hooks);
    let manifest =
        documents.filter(|text| text.contains(&key.name)).filter_map(parse_yaml).find(|manifest| {
            let metadata = &manifest["metadata"];
            manifest["kind"] == "Secret"
                && metadata["name"] == key.name
                && filled(&metadata["namespace"]).unwrap_or(&location.namespace) == key.namespace
        })?;
    compare(copy, "this Helm revision", &manifest, secret)
}

/// Helm stores JSON, normally gzipped, in a second layer of base64.
fn decode_release(stored: &SecretBytes) -> Option<Release> {
    let mut bytes = SecretBytes::new(STANDARD.decode(stored).ok()?);
    if bytes.expose().starts_with(&[0x1f, 0x8b]) {
        let mut plain = Vec::new();
        flate2::read::GzDecoder::new(bytes.expose()).take(MAX_RELEASE).read_to_end(&mut plain).ok()?;
        bytes = plain.into();
    }
    serde_json::from_slice(bytes.expose()).ok()
}

fn parse_yaml(document: &str) -> Option<Json> {
    let mut encoded = Vec::new();
    json::encode_untyped(&yaml::decode_untyped(document.as_bytes()).ok()?.object, &mut encoded);
    serde_json::from_slice(SecretBytes::new(encoded).expose()).ok()
}

/// Completes `copy` from the manifest of a Secret. `None` if that has no values.
fn compare(copy: OtherCopy, subject: &str, manifest: &Json, secret: Option<&Secret>) -> Option<OtherCopy> {
    let encoded = members(&manifest["data"]).filter_map(|(key, value)| {
        Some((key, STANDARD.decode(string(value).replace(['\r', '\n'], "")).ok()?))
    });
    let plain = members(&manifest["stringData"]).map(|(key, value)| (key, string(value).as_bytes().to_vec()));
    let mut values: SecretMap =
        encoded.chain(plain).map(|(key, value)| (key.clone(), value.into())).collect();
    values.retain(|_, value| !value.is_empty());
    if values.is_empty() {
        return None;
    }
    values.retain(|key, value| secret.and_then(|secret| secret.data.get(key)) != Some(value));
    let keys: Vec<String> = values.into_keys().collect();
    Some(if keys.is_empty() {
        let message = format!("{subject} has current values");
        OtherCopy { verdict: Verdict::Current, message, fix: None, ..copy }
    } else {
        let message = format!("{subject} has an old value of {}", text::keys(&keys));
        OtherCopy { verdict: Verdict::Stale, message, keys, ..copy }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cluster::kinds::EXTERNAL_SECRETS;

    #[test]
    fn secrets_that_name_or_find_the_same_remote_value_are_siblings() {
        let extract = |key: &str, property: &str| json!({"extract": {"key": key, "property": property}});
        let mut inventory = Inventory::default();
        for (name, store, entry) in [
            ("db", "s", extract("team/db", "a")),
            ("found-by-name", "s", json!({"find": {"name": {"regexp": "db$"}}})),
            ("found-by-path", "s", json!({"find": {"path": "team/"}})),
            ("other-name", "s", json!({"find": {"path": "team", "name": {"regexp": "^api"}}})),
            ("other-path", "s", json!({"find": {"path": "rivals"}})),
            ("other-property", "s", extract("team/db", "b")),
            ("other-store", "t", extract("team/db", "a")),
            ("whole", "s", extract("/team/db", "")),
        ] {
            let object = json!({"metadata": {"name": name, "namespace": "ns"},
                "spec": {"secretStoreRef": {"name": store}, "dataFrom": [entry]}});
            inventory.add(&EXTERNAL_SECRETS, &serde_json::from_value(object).unwrap());
        }
        let names = |name: &str| {
            Vec::from_iter(siblings(&inventory, &ObjectKey::new("ns", name)).into_iter().map(|it| it.0.name))
        };
        assert_eq!(names("db"), ["found-by-name", "found-by-path", "whole"]);
        assert_eq!(names("found-by-path"), ["db", "other-property", "whole"]);
    }
}
