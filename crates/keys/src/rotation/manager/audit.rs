//! Counts the stored values of the managed resources by key.

use std::collections::BTreeMap;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_runtime::api::Api;
use coffer_store::key::clean_prefix;
use coffer_store::kv::{Kv, RangeRequest, Revision};
use coffer_store::stored_resource::stored_resource;

use super::migration::NAMED_FAILURES;
use super::trial::Trial;
use crate::migrate::{Client, Objects as _};
use crate::pages::Pages;
use crate::rotation::Error;
use crate::rotation::kinds::{Config, config_key, text};
use crate::rotation::layout::{manages, prefix_of};
use crate::rotation::machine::{Counts, Usage, View};

/// Also returns the etcd keys of the first values that are not under the write key.
pub(super) async fn count(
    api: &Api,
    kv: &dyn Kv,
    prefix: &str,
    config: &Config,
    view: &View<'_>,
    trial: &mut Trial,
) -> Result<(Counts, Usage, Vec<String>), Error> {
    let root = clean_prefix(prefix).map_err(Error::rejected)?;
    verify_cluster(kv, &root, config).await?;
    let (held, mut counts, mut in_scope) = (view.held(), Counts::new(), BTreeMap::new());
    let (mut usage, mut stale) = (Usage::new(), Vec::new());
    for range in ranges(&root, view) {
        let mut pages = Pages::new(&range, false);
        while let Some((items, _)) = pages.next(kv).await.map_err(Error::rejected)? {
            for item in items {
                let key = String::from_utf8_lossy(&item.key);
                let Some((resource, _)) = stored_resource(&root, &key).filter(|(of, _)| of.has_api()) else {
                    continue;
                };
                let managed = in_scope.entry(resource.to_string()).or_insert_with_key(|name| {
                    view.nodes.iter().any(|node| manages(&node.rules, view.scope(), name))
                });
                if *managed {
                    let prefix = prefix_of(&item.value, &held);
                    trial.add(&prefix, &item.key, &item.value);
                    if stale.len() < NAMED_FAILURES
                        && view.state.plan.write.as_ref().is_some_and(|write| write.prefix != prefix)
                    {
                        stale.push(key.escape_debug().to_string());
                    }
                    *counts.entry(prefix.clone()).or_default() += 1;
                    usage.entry(resource.to_string()).or_default().insert(prefix);
                }
            }
        }
    }
    let mut unseen = view.state.loaded_resources.clone();
    unseen.retain(|name| !name.starts_with('*') && !in_scope.contains_key(name));
    verify_empty(api, &unseen).await.map(|()| (counts, usage, stale))
}

/// A resource without stored values may live in another etcd.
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

/// The usual resources have known paths. Any other one needs a scan of the whole store.
pub(super) fn ranges(root: &str, view: &View<'_>) -> Vec<String> {
    const USUAL: [&str; 2] = ["secrets", "configmaps"];
    let mut names = view.nodes.iter().flat_map(|node| &node.rules).flat_map(|rule| &rule.resources);
    match names.all(|name| USUAL.contains(&name.as_str())) {
        true => USUAL.map(|name| format!("{root}{name}/")).to_vec(),
        false => vec![root.to_owned()],
    }
}

/// A wrong address or prefix would make every key look unused. Returns the revision of `config`.
pub(super) async fn verify_cluster(kv: &dyn Kv, root: &str, config: &Config) -> Result<Revision, Error> {
    let key = config_key(root);
    let version = text(&config.object, "/metadata/resourceVersion").parse().unwrap_or(0);
    let mut request = RangeRequest { start: key.clone().into(), ..RangeRequest::default() };
    let mut found = kv.range(request.clone()).await.map_err(Error::rejected)?.items.pop();
    if found.as_ref().is_some_and(|item| version < item.mod_revision) {
        request.revision = version;
        found = kv.range(request).await.map_err(Error::rejected)?.items.pop();
    }
    let same = found.is_some_and(|item| {
        let has_uid = || String::from_utf8_lossy(&item.value).contains(config.uid());
        item.mod_revision == version && (item.value.starts_with(ENCRYPTED_PREFIX) || has_uid())
    });
    same.then_some(version).ok_or_else(|| {
        Error::Rejected(format!(
            "etcd does not contain this cluster's {key}; check --etcd-servers and --etcd-prefix"
        ))
    })
}
