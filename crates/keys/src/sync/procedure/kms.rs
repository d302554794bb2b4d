//! Sites whose keys Coffer does not manage, because they share a KMS.

use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_store::kv::KeyValue;
use serde::de::IgnoredAny;

use super::site::Site;
use super::{Stopped, pause};
use crate::pages::Pages;
use crate::sync::{Error, KeyProof, Link, Rules, Side, printable};

/// Whether a KMS plugin encrypts the Active's Secrets, and is meant to stay. `None` if there is no Secret.
pub(super) async fn is_in_use(link: &Link, active: &Site) -> Result<Option<bool>, Stopped> {
    let Some(secret) = newest_secret(link, |_| true).await? else { return Ok(None) };
    let in_use = secret.value.starts_with(b"k8s:enc:kms:")
        && pause::config(&active.api).await?["spec"]["replaceKMS"] != true;
    if in_use && !matches!(link.proof, KeyProof::Assumed) {
        return Err(Stopped::refused(
            format!("a KMS plugin encrypts {} on the Active", printable(&secret.key)),
            "if the sites share the KMS, add --assume-same-keys; to use derived keys instead, set \
             spec.replaceKMS in the EtcdEncryptionConfig",
        ));
    }
    Ok(Some(in_use))
}

/// Tests the assumption of equal keys: the Standby's API server must read the newest replicated Secret.
pub(super) async fn unreadable(
    link: &Link,
    rules: &Rules,
    standby: &Site,
) -> Result<Option<String>, Stopped> {
    let Some(secret) = newest_secret(link, |key| rules.copies(key)).await? else { return Ok(None) };
    let path = printable(&secret.key[link.key("secrets/").len()..]);
    let (namespace, name) = path.split_once('/').unwrap_or_default();
    let read = standby.api.get::<IgnoredAny>(&SECRETS, &ObjectKey::new(namespace, name)).await;
    if matches!(read, Ok(None)) {
        return Ok(Some(format!("The Standby does not have the Secret {path} yet.")));
    }
    Ok(read.err().map(|error| {
        format!("The Standby cannot read the Secret {path}: {error}\nBoth sites need the same provider name and key.")
    }))
}

async fn newest_secret(link: &Link, wanted: impl Fn(&[u8]) -> bool) -> Result<Option<KeyValue>, Error> {
    let (mut pages, mut newest) = (Pages::new(&format!("{}secrets/", link.root), true), None::<KeyValue>);
    while let Some((page, _)) = pages.next(&*link.source).await.map_err(Error::Source)? {
        newest = page.into_iter().filter(|it| wanted(&it.key)).chain(newest).max_by_key(|it| it.mod_revision);
    }
    let Some(newest) = newest else { return Ok(None) };
    link.get(Side::Source, newest.key).await
}
