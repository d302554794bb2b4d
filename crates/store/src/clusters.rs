//! Assigns each resource to an etcd cluster, according to `--etcd-servers` and `--etcd-servers-overrides`.

use std::str::FromStr;
use std::sync::Arc;

use crate::key::{Origin, clean_prefix};
use crate::kv::Kv;
use crate::stored_resource::{StoredResource, stored_resource};

/// The etcd clusters of one API server. Each has its own revisions, leases and compaction.
#[derive(Clone)]
pub struct Clusters {
    /// The first cluster holds every resource that no override names.
    all: Vec<Arc<dyn Kv>>,
    /// The entries of `--etcd-servers-overrides`, each with the index of its cluster in `all`.
    overrides: Vec<(Override, usize)>,
}

/// One element of `--etcd-servers-overrides`: `group/resource#url;url`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Override {
    group: String,
    /// The resource's plural name, or `*` for every resource of the group.
    resource: String,
    /// The URLs, sorted so that the same servers in another order count as the same cluster.
    servers: Vec<String>,
}

impl FromStr for Override {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const INVALID: &str = "--etcd-servers-overrides invalid, must be of format: group/resource#servers, \
                               where servers are URLs, semicolon separated";
        let (name, servers) = text.split_once('#').ok_or(INVALID)?;
        let (group, resource) = name.split_once('/').ok_or(INVALID)?;
        if resource.contains('/') || servers.contains('#') || servers.split(';').any(str::is_empty) {
            return Err(INVALID);
        }

        let mut servers: Vec<String> = servers.split(';').map(str::to_owned).collect();
        servers.sort_unstable();
        Ok(Self { group: group.to_owned(), resource: resource.to_owned(), servers })
    }
}

impl Clusters {
    /// Stores every resource in `kv`, until overrides are added.
    pub fn one(kv: Arc<dyn Kv>) -> Self {
        Self { all: vec![kv], overrides: Vec::new() }
    }

    /// Assigns a resource to other etcd servers, as one entry of `--etcd-servers-overrides` specifies. `connect` is
    /// called only if no earlier override has the same servers.
    ///
    /// # Errors
    /// The error of `connect`.
    pub async fn add<E>(
        &mut self,
        wanted: Override,
        connect: impl AsyncFnOnce(&[String]) -> Result<Arc<dyn Kv>, E>,
    ) -> Result<(), E> {
        let index = match self.overrides.iter().find(|(known, _)| known.servers == wanted.servers) {
            Some((_, index)) => *index,
            None => {
                self.all.push(connect(&wanted.servers).await?);
                self.all.len() - 1
            }
        };
        self.overrides.push((wanted, index));
        Ok(())
    }

    /// Returns the cluster of `--etcd-servers`, and then those of the overrides in their order.
    pub fn all(&self) -> &[Arc<dyn Kv>] {
        &self.all
    }

    /// Returns the cluster that holds a built-in resource.
    pub fn of(&self, resource: StoredResource<'_>) -> &Arc<dyn Kv> {
        &self.all[self.index_of(resource, Origin::BuiltIn)]
    }

    /// Returns the cluster that holds `key`. `prefix` is the value of `--etcd-prefix`.
    pub fn of_key(&self, prefix: &str, key: &str) -> &Arc<dyn Kv> {
        let root = clean_prefix(prefix).unwrap_or_default();
        match stored_resource(&root, key) {
            // The key of a custom resource begins with its group, and overrides do not apply to it.
            Some((resource, _)) if !key.starts_with(&format!("{root}{}/", resource.group)) => {
                self.of(resource)
            }
            _ => &self.all[0],
        }
    }

    /// Returns the index in [`Clusters::all`] of a resource's cluster. As upstream, overrides apply only to
    /// built-in resources, an exact name takes precedence over `*`, and the later of two equal overrides
    /// wins.
    pub(crate) fn index_of(&self, resource: StoredResource<'_>, origin: Origin) -> usize {
        let named = |name: &str| {
            self.overrides.iter().rfind(|(known, _)| known.group == resource.group && known.resource == name)
        };
        match origin {
            Origin::BuiltIn => named(resource.resource).or_else(|| named("*")).map_or(0, |(_, index)| *index),
            Origin::Extension => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // The cases of upstream's TestParseEtcdServersOverrides and TestEtcdOptionsValidate.
    #[test]
    fn overrides_have_one_form() {
        assert_eq!("/events#b;a".parse(), Ok::<Override, _>("/events#a;b".parse().expect("well formed")));
        for text in ["", "/events", "events#a", "a/b/c#a", "/events#", "/events#a;", "/events#a#b"] {
            assert!(text.parse::<Override>().is_err(), "{text}");
        }
    }

    #[test]
    fn the_closest_and_latest_override_counts() {
        let overrides = ["apps/deployments#a", "apps/*#b", "/events#c", "/events#d", "example.com/widgets#e"];
        let overrides = overrides.iter().map(|text| text.parse().expect("well formed")).zip(1..).collect();
        let clusters = Clusters { all: Vec::new(), overrides };
        for (group, resource, origin, index) in [
            ("apps", "deployments", Origin::BuiltIn, 1),
            ("apps", "replicasets", Origin::BuiltIn, 2),
            ("", "events", Origin::BuiltIn, 4),
            ("events.k8s.io", "events", Origin::BuiltIn, 4),
            ("", "secrets", Origin::BuiltIn, 0),
            ("example.com", "widgets", Origin::Extension, 0),
        ] {
            assert_eq!(clusters.index_of(StoredResource::of(group, resource), origin), index, "{resource}");
        }
    }
}
