//! Counts the stored values by the key ID that their KMS envelopes name.

use std::collections::BTreeSet;

use coffer_crypto::kms::key_id_hash;
use coffer_runtime::api::Api;
use coffer_store::key::clean_prefix;
use coffer_store::kv::Kv;
use coffer_store::stored_resource::stored_resource;

use super::audit::{ranges, verify_cluster, verify_empty};
use super::migration::NAMED_FAILURES;
use super::observe::Observed;
use crate::inspect::{envelope, stored_under};
use crate::pages::Pages;
use crate::rotation::Error;
use crate::rotation::kms::{Census, Target};
use crate::rotation::layout::{KeyId, Rule, keys_for, prefix_of};
use crate::rotation::role::Role;

/// Reads the stored values from etcd and counts them by KMS key ID. A value is stale if it should be under the key ID
/// of `target` and is not. Without a `target`, none is.
pub(super) async fn take(
    api: &Api,
    kv: &dyn Kv,
    prefix: &str,
    observed: &Observed,
    target: Option<&Target>,
) -> Result<Census, Error> {
    let root = clean_prefix(prefix).map_err(Error::rejected)?;
    verify_cluster(kv, &root, &observed.config).await?;

    let view = observed.view();
    let rules = view.nodes.first().map_or(&[][..], |node| &node.rules);
    let mut counter = Counter { observed, target, rules, held: view.held(), census: Census::default() };
    let mut seen = BTreeSet::new();
    for range in ranges(&root, &view) {
        let mut pages = Pages::new(&range, false);
        while let Some((items, _)) = pages.next(kv).await.map_err(Error::rejected)? {
            for item in items {
                let key = String::from_utf8_lossy(&item.key);
                if let Some((resource, name)) =
                    stored_resource(&root, &key).filter(|(resource, _)| resource.has_api())
                {
                    let resource = resource.to_string();
                    counter.add(&resource, name, &item.value);
                    seen.insert(resource);
                }
            }
        }
    }

    let mut unseen = target.map(|target| target.resources.clone()).unwrap_or_default();
    unseen.retain(|name| !name.starts_with('*') && !seen.contains(name));
    verify_empty(api, &unseen).await?;
    Ok(counter.census)
}

struct Counter<'a> {
    observed: &'a Observed,
    target: Option<&'a Target>,
    rules: &'a [Rule],
    held: Vec<KeyId>,
    census: Census,
}

impl Counter<'_> {
    /// Counts one stored value. `name` is `NAMESPACE/NAME`, or `NAME` without a namespace.
    fn add(&mut self, resource: &str, name: &str, value: &[u8]) {
        let stored_with = KeyId { prefix: prefix_of(value, &self.held), ..KeyId::default() };
        let key_id = envelope(value, stored_under(value, None).as_ref())
            .map(|envelope| envelope.key_id)
            .filter(|key_id| !key_id.is_empty());
        match &key_id {
            Some(key_id) => *self.census.by_key_id.entry(key_id.clone()).or_default() += 1,
            None => self.census.unattributed += u64::from(stored_with.is_kms()),
        }

        let writer = keys_for(self.rules, resource).first();
        if !writer.is_some_and(KeyId::is_kms) {
            return;
        }
        *self.census.by_prefix.entry(stored_with.prefix.clone()).or_default() += 1;

        let Some(target) = self.target.filter(|target| writer == Some(&target.plugin)) else { return };
        let is_current =
            stored_with == target.plugin && key_id.is_some_and(|id| key_id_hash(&id) == target.key_id_hash);
        if !is_current && self.must_rewrite(resource, name) {
            self.census.stale += 1;
            if self.census.stale_names.len() < NAMED_FAILURES {
                self.census.stale_names.push(format!("{resource}/{}", name.escape_debug()));
            }
        }
    }

    /// Whether this site is the one to rewrite an object. The Active rewrites those that are replicated.
    fn must_rewrite(&self, resource: &str, name: &str) -> bool {
        self.observed.role == Role::Active
            || name
                .split_once('/')
                .is_some_and(|(namespace, name)| self.observed.peer.is_local(resource, namespace, name))
    }
}
