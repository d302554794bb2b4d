//! Which etcd holds which resource: `--etcd-servers` and `--etcd-servers-overrides`.

use std::str::FromStr;
use std::sync::Arc;

use crate::key::{Origin, clean_prefix};
use crate::kv::Kv;
use crate::stored_resource::{StoredResource, stored_resource};

/// The stores of one server. Each has revisions, leases and a compaction of its own.
#[derive(Clone)]
pub struct Clusters {
    /// The first one holds what no override names.
    all: Vec<Arc<dyn Kv>>,
    /// With their places in `all`.
    overrides: Vec<(Override, usize)>,
}

/// One element of `--etcd-servers-overrides`: `group/resource#url;url`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Override {
    group: String,
    /// `*` is every resource of the group.
    resource: String,
    /// Sorted: the same servers in another order are the same cluster.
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
    /// One store for everything.
    pub fn one(kv: Arc<dyn Kv>) -> Self {
        Self { all: vec![kv], overrides: Vec::new() }
    }

    /// Sends a resource elsewhere; `connect` is called for servers that no earlier override has named.
    ///
    /// # Errors
    /// That of `connect`.
    pub async fn add<E>(
        &mut self,
        wanted: Override,
        connect: impl AsyncFnOnce(&[String]) -> Result<Arc<dyn Kv>, E>,
    ) -> Result<(), E> {
        let place = match self.overrides.iter().find(|(known, _)| known.servers == wanted.servers) {
            Some((_, place)) => *place,
            None => {
                self.all.push(connect(&wanted.servers).await?);
                self.all.len() - 1
            }
        };
        self.overrides.push((wanted, place));
        Ok(())
    }

    /// That of `--etcd-servers`, then those of the overrides in their order.
    pub fn all(&self) -> &[Arc<dyn Kv>] {
        &self.all
    }

    /// The one that holds a built-in resource.
    pub fn of(&self, resource: StoredResource<'_>) -> &Arc<dyn Kv> {
        &self.all[self.place(resource, Origin::BuiltIn)]
    }

    /// The one that holds a key; `prefix` is `--etcd-prefix`.
    pub fn of_key(&self, prefix: &str, key: &str) -> &Arc<dyn Kv> {
        let root = clean_prefix(prefix).unwrap_or_default();
        match stored_resource(&root, key) {
            // The path of an extension begins with its group.
            Some((resource, _)) if !key.starts_with(&format!("{root}{}/", resource.group)) => {
                self.of(resource)
            }
            _ => &self.all[0],
        }
    }

    /// A resource's place among [`Clusters::all`]. As upstream: only built-in ones move, their own name counts
    /// before their group's `*`, and of two overrides the later one.
    pub(crate) fn place(&self, resource: StoredResource<'_>, origin: Origin) -> usize {
        let named = |name: &str| {
            self.overrides.iter().rfind(|(known, _)| known.group == resource.group && known.resource == name)
        };
        match origin {
            Origin::BuiltIn => named(resource.resource).or_else(|| named("*")).map_or(0, |(_, place)| *place),
            Origin::Extension => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // TestParseEtcdServersOverrides, TestEtcdOptionsValidate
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
        for (group, resource, origin, place) in [
            ("apps", "deployments", Origin::BuiltIn, 1),
            ("apps", "replicasets", Origin::BuiltIn, 2),
            ("", "events", Origin::BuiltIn, 4),
            ("events.k8s.io", "events", Origin::BuiltIn, 4),
            ("", "secrets", Origin::BuiltIn, 0),
            ("example.com", "widgets", Origin::Extension, 0),
        ] {
            assert_eq!(clusters.place(StoredResource::of(group, resource), origin), place, "{resource}");
        }
    }
}
