//! Finds the features that a stored cluster uses and this server cannot serve. It only reads, and never delays the
//! start.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use coffer_auth::ports::{GroupResource, Objects};
use coffer_store::Storage;
use coffer_store::clusters::Clusters;
use coffer_store::key::clean_prefix;
use coffer_store::kv::{Kv, RangeRequest, prefix_end};
use coffer_store::stored_resource::stored_resource;
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::status::qualified;

/// The limit on object names in one warning about an unsupported feature. The rest are only counted.
const MAX_NAMES: usize = 10;
/// The limit on requests when a store is searched for the resources that it holds. Each request skips a whole resource,
/// so only another program's keys can exhaust it.
const MAX_REQUESTS: usize = 5000;

/// A rule that recognizes stored objects which have no effect on this server, with the consequence to report.
struct Unsupported {
    group: &'static str,
    resource: &'static str,
    matches: fn(&Value) -> bool,
    consequence: &'static str,
}

const UNSUPPORTED: [Unsupported; 6] = [
    Unsupported {
        group: "apiregistration.k8s.io",
        resource: "apiservices",
        matches: |service| !service.str_at(&["spec", "service", "name"]).is_empty(),
        consequence: "these aggregated APIs are not served",
    },
    Unsupported {
        group: "flowcontrol.apiserver.k8s.io",
        resource: "flowschemas",
        matches: |schema| schema.annotation("apf.kubernetes.io/autoupdate-spec") != Some("true"),
        consequence: "these FlowSchemas are not enforced",
    },
    Unsupported {
        group: "networking.k8s.io",
        resource: "servicecidrs",
        matches: |range| range.name() != "kubernetes",
        consequence: "no Service gets an address from these ServiceCIDRs",
    },
    Unsupported {
        group: "",
        resource: "services",
        matches: |service| {
            service.items_at(&["spec", "ipFamilies"]).iter().any(|it| it.as_str() == Some("IPv6"))
        },
        consequence: "IPv6 addresses are not allocated, but these Services use them",
    },
    Unsupported {
        group: "networking.k8s.io",
        resource: "ingressclasses",
        matches: |class| class.annotation("ingressclass.kubernetes.io/is-default-class") == Some("true"),
        consequence: "new Ingresses do not get the default IngressClass",
    },
    Unsupported {
        group: "storage.k8s.io",
        resource: "storageclasses",
        matches: |class| class.annotation("storageclass.kubernetes.io/is-default-class") == Some("true"),
        consequence: "new claims do not get the default StorageClass at their creation",
    },
];

/// Inspects a running server's stored cluster for features that the server does not support.
pub(crate) struct Survey {
    pub(crate) objects: Arc<dyn Objects>,
    pub(crate) storage: Arc<Storage>,
    pub(crate) clusters: Clusters,
    pub(crate) prefix: String,
    /// Whether any of kube-controller-manager's loops runs in this server.
    pub(crate) runs_controllers: bool,
}

impl Survey {
    /// Returns one warning for each feature that the stored cluster uses and this server does not support, and for each
    /// check that could not be completed.
    pub(crate) async fn findings(&self) -> Vec<String> {
        let mut findings = Vec::new();
        for rule in &UNSUPPORTED {
            findings.extend(finding(rule.resource, rule.consequence, self.matching(rule).await));
        }
        findings.extend(finding(
            "the stored keys",
            "these stored resources are not served",
            self.unserved().await,
        ));

        let unreadable =
            self.storage.unreadable().into_iter().map(|(resource, count)| format!("{count} {resource}"));
        findings.extend(finding(
            "the stored objects",
            "these stored objects cannot be read",
            Ok(unreadable.collect()),
        ));

        if self.runs_controllers {
            findings.extend(self.controller_manager().await);
        }
        findings
    }

    /// Returns the names of the cached objects that `rule` matches, as `[NAMESPACE/]NAME`.
    async fn matching(&self, rule: &Unsupported) -> Result<Vec<String>, String> {
        let all = self.objects.cached(&GroupResource::new(rule.group, rule.resource), "").await;
        let all = all.map_err(|status| status.message)?;
        let names =
            all.iter().filter(|object| (rule.matches)(object)).map(|object| match object.namespace() {
                "" => object.name().to_owned(),
                namespace => format!("{namespace}/{}", object.name()),
            });
        Ok(names.collect())
    }

    /// Returns the resources that have stored objects but no API on this server.
    async fn unserved(&self) -> Result<Vec<String>, String> {
        let root = clean_prefix(&self.prefix).map_err(|error| error.to_string())?;
        let mut stored = BTreeSet::new();
        for kv in self.clusters.all() {
            stored.extend(stored_resources(&**kv, &root).await?);
        }
        for served in self.objects.versions().iter() {
            stored.remove(&qualified(&served.name.group, &served.name.resource));
        }
        Ok(Vec::from_iter(stored))
    }

    /// Returns a warning if kube-controller-manager has a Lease in this cluster, since its work would be done twice.
    async fn controller_manager(&self) -> Option<String> {
        let leases = GroupResource::new("coordination.k8s.io", "leases");
        match self.objects.get(&leases, "kube-system", "kube-controller-manager", false).await {
            Ok(None) => None,
            Ok(Some(_)) => Some(
                "kube-controller-manager has a Lease here, and this server repeats some of its work; set --controllers=none".to_owned(),
            ),
            Err(status) => Some(format!("cannot check for kube-controller-manager: {status}")),
        }
    }
}

/// Formats a warning from the `names` of the objects that use an unsupported feature, or returns `None` if there are
/// none. `subject` is used only if the check failed.
fn finding(subject: &str, consequence: &str, names: Result<Vec<String>, String>) -> Option<String> {
    let names = match names {
        Ok(names) if names.is_empty() => return None,
        Ok(names) => names,
        Err(error) => return Some(format!("cannot check {subject} for what this server lacks: {error}")),
    };
    let (shown, rest) = names.split_at(names.len().min(MAX_NAMES));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
    Some(format!("{consequence}: {}{more}", shown.join(", ").escape_debug()))
}

/// Returns the resources that have an object below `root`. It reads one key of each resource, and no value.
async fn stored_resources(kv: &dyn Kv, root: &str) -> Result<BTreeSet<String>, String> {
    let mut resources = BTreeSet::new();
    let mut start = Bytes::from(root.to_owned());
    for _ in 0..MAX_REQUESTS {
        let end = prefix_end(root.as_bytes());
        let request = RangeRequest { start, end, limit: 1, keys_only: true, ..RangeRequest::default() };
        let response = kv.range(request).await.map_err(|error| error.to_string())?;
        let Some(first) = response.items.first() else { return Ok(resources) };

        // Continue after all keys of this resource, or directly after a key that belongs to none.
        let key = &first.key[..];
        start = match str::from_utf8(key).ok().and_then(|key| stored_resource(root, key)) {
            Some((resource, name)) => {
                if resource.has_api() {
                    resources.insert(resource.to_string());
                }
                prefix_end(&key[..key.len() - name.len()])
            }
            None => [key, b"\0"].concat().into(),
        };
    }
    Err(format!("there are more than {MAX_REQUESTS} kinds of key"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_one_short_line_and_a_failed_check_is_one_too() {
        let of = |count| finding("x", "lost", Ok(vec!["a\n".to_owned(); count]));
        let full = format!("lost: {}", ["a\\n"; MAX_NAMES].join(", "));
        assert_eq!(of(0), None);
        assert_eq!(of(MAX_NAMES + 1), Some(format!("{full} and 1 more")));
        assert_eq!(of(MAX_NAMES), Some(full));
        let failed = finding("x", "lost", Err("timeout".to_owned()));
        assert_eq!(failed.as_deref(), Some("cannot check x for what this server lacks: timeout"));
    }
}
