//! Counts the stored values of the managed resources by key.

use std::collections::BTreeMap;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_runtime::api::Api;
use coffer_store::key::clean_prefix;
use coffer_store::kv::{Kv, RangeRequest, Revision};
use coffer_store::stored_resource::stored_resource;

use super::decryption::DecryptionCheck;
use super::migration::NAMED_FAILURES;
use crate::migrate::{Client, Objects as _};
use crate::pages::Pages;
use crate::rotation::Error;
use crate::rotation::kinds::{Config, config_key, text};
use crate::rotation::layout::{manages, prefix_of};
use crate::rotation::machine::{Counts, Usage, View};

/// Reads every stored value of the resources whose keys are rotated from etcd, and passes it to `check` for a trial
/// decryption.
///
/// Returns the number of values by key, the keys of each resource, and the etcd keys of the first values that are not
/// under the write key.
///
/// `view` is the key manager's picture of the nodes and the rotation. An encryption key is identified here by the
/// prefix that it gives to stored values, whereas the parameter `prefix` is that of all etcd keys.
pub(super) async fn count(
    api: &Api,
    kv: &dyn Kv,
    prefix: &str,
    config: &Config,
    view: &View<'_>,
    check: &mut DecryptionCheck,
) -> Result<(Counts, Usage, Vec<String>), Error> {
    let root = clean_prefix(prefix).map_err(Error::rejected)?;
    verify_cluster(kv, &root, config).await?;

    // The keys of the nodes' files help to parse key names, which can contain colons.
    let held = view.held();
    let write_key = view.state.plan.write.as_ref();
    let mut counts = Counts::new();
    let mut usage = Usage::new();
    let mut stale = Vec::new();
    // For each resource that has a stored value: whether it is managed, which means that Coffer rotates its keys.
    let mut seen_resources = BTreeMap::new();
    for range in ranges(&root, view) {
        let mut pages = Pages::new(&range, false);
        while let Some((items, _)) = pages.next(kv).await.map_err(Error::rejected)? {
            for item in items {
                let key = String::from_utf8_lossy(&item.key);
                let Some((resource, _)) =
                    stored_resource(&root, &key).filter(|(resource, _)| resource.has_api())
                else {
                    continue;
                };
                let is_managed = *seen_resources.entry(resource.to_string()).or_insert_with_key(|name| {
                    view.nodes.iter().any(|node| manages(&node.rules, view.scope(), name))
                });
                if !is_managed {
                    continue;
                }

                // Count the value under its encryption key, and name it if it is among the first under an old one.
                let prefix = prefix_of(&item.value, &held);
                check.add(&prefix, &item.key, &item.value);
                let is_stale = write_key.is_some_and(|write_key| write_key.prefix != prefix);
                if is_stale && stale.len() < NAMED_FAILURES {
                    stale.push(key.escape_debug().to_string());
                }
                *counts.entry(prefix.clone()).or_default() += 1;
                usage.entry(resource.to_string()).or_default().insert(prefix);
            }
        }
    }

    // A resource without any value may be stored in another etcd, so the API server must confirm that it is empty.
    let mut unseen = view.state.loaded_resources.clone();
    unseen.retain(|name| !name.starts_with('*') && !seen_resources.contains_key(name));
    verify_empty(api, &unseen).await?;
    Ok((counts, usage, stale))
}

/// Fails if the API server has objects of one of these resources, for which the audit found no value.
/// The server may store such a resource in another etcd.
pub(super) async fn verify_empty(api: &Api, names: &[String]) -> Result<(), Error> {
    let (client, _unserved) = Client::new(api.client().clone(), names).await?;
    for name in client.resources().iter().filter(|name| names.contains(name)) {
        if !client.page(name, 1, "").await.map_err(Error::rejected)?.objects.is_empty() {
            return Err(Error::Rejected(format!(
                "the API server has {name} that the etcd of --etcd-servers does not contain"
            )));
        }
    }
    Ok(())
}

/// The prefixes of the etcd keys that an audit reads.
/// Secrets and ConfigMaps have known paths. A rule for any other resource needs a scan of the whole store.
pub(super) fn ranges(root: &str, view: &View<'_>) -> Vec<String> {
    const USUAL: [&str; 2] = ["secrets", "configmaps"];
    let mut names = view.nodes.iter().flat_map(|node| &node.rules).flat_map(|rule| &rule.resources);
    if names.all(|name| USUAL.contains(&name.as_str())) {
        USUAL.map(|name| format!("{root}{name}/")).to_vec()
    } else {
        vec![root.to_owned()]
    }
}

/// Verifies that `kv` is this cluster's etcd by finding `config` in it, and returns the revision of `config`.
/// With a wrong address or prefix, every key would look unused.
pub(super) async fn verify_cluster(kv: &dyn Kv, root: &str, config: &Config) -> Result<Revision, Error> {
    let key = config_key(root);
    let version = text(&config.object, "/metadata/resourceVersion").parse().unwrap_or(0);
    let mut request = RangeRequest { start: key.clone().into(), ..RangeRequest::default() };
    let mut found = kv.range(request.clone()).await.map_err(Error::rejected)?.items.pop();
    // If the object has been updated since it was read, its earlier revision is compared.
    if found.as_ref().is_some_and(|item| version < item.mod_revision) {
        request.revision = version;
        found = kv.range(request).await.map_err(Error::rejected)?.items.pop();
    }

    let is_same_object = found.is_some_and(|item| {
        let has_uid = || String::from_utf8_lossy(&item.value).contains(config.uid());
        item.mod_revision == version && (item.value.starts_with(ENCRYPTED_PREFIX) || has_uid())
    });
    is_same_object.then_some(version).ok_or_else(|| {
        Error::Rejected(format!(
            "etcd does not contain this cluster's {key}; check --etcd-servers and --etcd-prefix"
        ))
    })
}
