//! Sites whose keys Coffer does not manage, because they share a KMS.

use coffer_store::kv::KeyValue;

use super::site::Site;
use super::{Stopped, pause};
use crate::pages::Pages;
use crate::sync::{Error, KeyProof, Link, Side, printable};

/// Whether a KMS plugin encrypts the Active's Secrets, and is meant to stay. Returns `None` if there is no Secret.
///
/// Fails if one does and the user has not asserted that the sites share it.
pub(super) async fn is_in_use(link: &Link, active: &Site) -> Result<Option<bool>, Stopped> {
    let Some(secret) = newest_secret(link).await? else { return Ok(None) };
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

async fn newest_secret(link: &Link) -> Result<Option<KeyValue>, Error> {
    let mut pages = Pages::new(&format!("{}secrets/", link.root), true);
    let mut newest = None::<KeyValue>;
    while let Some((page, _)) = pages.next(&*link.source).await.map_err(Error::Source)? {
        newest = page.into_iter().chain(newest).max_by_key(|item| item.mod_revision);
    }
    let Some(newest) = newest else { return Ok(None) };
    link.get(Side::Source, newest.key).await
}
