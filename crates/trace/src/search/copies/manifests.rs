//! The values that tools leave in their records of a Secret's manifest: kubectl's annotation and Helm's releases.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_inventory::list::{self, Search};
use coffer_inventory::secret::Secret;
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_model::json::{filled, items, members, string};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::codec::{json, yaml};
use kube::Client;
use serde::Deserialize;
use serde_json::Value as Json;

use super::views::gunzipped;
use super::{CopyKind, OtherCopy};
use crate::search::options::Options;

pub(crate) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The largest decompressed Helm release. A stored one has at most 1 MiB.
const MAX_RELEASE: u64 = 64 << 20;

/// The values that `kubectl apply` left in the Secret's own annotation.
pub(crate) fn last_applied(secret: &Secret, options: &Options) -> Option<OtherCopy> {
    let manifest: Json = serde_json::from_str(secret.annotation(LAST_APPLIED)?).ok()?;
    let key = secret.key();
    let fix =
        options.command("kubectl annotate secret", &key.namespace, &[&key.name, &format!("{LAST_APPLIED}-")]);
    let copy = OtherCopy { fix: Some(fix), ..OtherCopy::secret(CopyKind::LastApplied, &key) };
    compare(copy, "the last-applied annotation", &manifest, Some(secret))
}

/// Compares the Secret `key` with each revision of a Helm release that has rendered it. Also returns the list
/// request.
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

/// Compares `secret` with its manifest in the Helm revision `stored`. `None` if that revision has no values for it.
fn in_release(
    stored: &Secret,
    options: &Options,
    key: &ObjectKey,
    secret: Option<&Secret>,
) -> Option<OtherCopy> {
    let location = stored.key();
    let mut copy = OtherCopy::secret(CopyKind::HelmRelease, &location);
    let Some(release) = unpack_release(stored.data.get("release")?)
        .and_then(|it| serde_json::from_slice::<Release>(it.expose()).ok())
    else {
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

    let mut copy = compare(copy, "this Helm revision", &manifest, secret)?;
    if copy.verdict == Verdict::Stale && release.info["status"] == "deployed" {
        copy.message += ", which the next upgrade can bring back; change the release's values";
    }
    Some(copy)
}

/// Decodes a Helm revision, which is JSON, normally gzipped, in a second layer of base64.
pub(super) fn unpack_release(stored: &SecretBytes) -> Option<SecretBytes> {
    let bytes = SecretBytes::new(STANDARD.decode(stored).ok()?);
    let plain = gunzipped(bytes.expose(), MAX_RELEASE).unwrap_or(bytes);
    plain.expose().trim_ascii_end().ends_with(b"}").then_some(plain)
}

fn parse_yaml(document: &str) -> Option<Json> {
    let mut encoded = Vec::new();
    json::encode_untyped(&yaml::decode_untyped(document.as_bytes()).ok()?.object, &mut encoded);
    serde_json::from_slice(SecretBytes::new(encoded).expose()).ok()
}

/// The values in the Secret's last-applied annotation.
pub(super) fn applied_values(secret: &Secret) -> SecretMap {
    let manifest = secret.annotation(LAST_APPLIED).and_then(|text| serde_json::from_str(text).ok());
    values(&manifest.unwrap_or_default())
}

/// The values in the manifest of a Secret that are not empty.
fn values(manifest: &Json) -> SecretMap {
    let encoded = members(&manifest["data"]).filter_map(|(key, value)| {
        Some((key, STANDARD.decode(string(value).replace(['\r', '\n'], "")).ok()?))
    });
    let plain = members(&manifest["stringData"]).map(|(key, value)| (key, string(value).as_bytes().to_vec()));
    encoded
        .chain(plain)
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| (key.clone(), value.into()))
        .collect()
}

/// Completes `copy` by comparing the values in `manifest` with `secret`. `subject` names the manifest in the message.
/// `None` if it has no values.
fn compare(copy: OtherCopy, subject: &str, manifest: &Json, secret: Option<&Secret>) -> Option<OtherCopy> {
    let mut values = values(manifest);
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
