//! Whether each kind is safe to copy while the Standby's controllers run.
//!
//! `docs/reference/sync.md` has the same table with the reasons, and a test compares the two.

/// Whether the objects of a kind are replicated to the Standby, unless a rule says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    /// The kind is replicated.
    Copied,
    /// The kind describes a site's own machines and control plane, and is not replicated.
    Site,
    /// The kind is not replicated, although Coffer's first release copied it.
    Withdrawn,
    /// The kind is not replicated, because the Standby's controllers could delete the data that it refers to.
    Storage,
    /// The kind starts work that must not run twice, so it is copied only if an admission policy blocks that on the
    /// Standby.
    Fenced,
}

/// A row of [`KINDS`]: the keys below one prefix, and how they are treated.
#[derive(Debug)]
pub(super) struct Kind {
    /// The prefix of the kind's etcd keys, without the API servers' prefix, such as `secrets/`.
    pub(super) path: &'static str,
    pub(super) treatment: Treatment,
    /// Whether field 3 of the kind's protobuf message is its status.
    pub(super) has_status: bool,
}

impl Kind {
    /// Looks up how an etcd key is replicated by default, in [`KINDS`]. `path` is the key without the API servers'
    /// prefix.
    pub(super) fn of(path: &[u8]) -> Option<&'static Self> {
        KINDS.iter().find(|kind| path.starts_with(kind.path.as_bytes()))
    }

    /// Whether the sync prefix `path` selects this kind in particular, and not as part of a wider prefix.
    pub(super) fn is_named_by(&self, path: &str) -> bool {
        path.starts_with(self.path) || self.path.strip_suffix('/') == Some(path)
    }
}

const fn row(path: &'static str, treatment: Treatment) -> Kind {
    Kind { path, treatment, has_status: false }
}

const fn with_status(path: &'static str, treatment: Treatment) -> Kind {
    Kind { path, treatment, has_status: true }
}

use Treatment::{Copied, Fenced, Site, Storage, Withdrawn};

/// Whether each kind is replicated by default. The first match applies, so a row for some objects precedes the row for
/// their kind.
pub(super) const KINDS: &[Kind] = &[
    row("apiextensions.k8s.io/customresourcedefinitions/etcdencryptionconfigs.cluster.alauda.io", Site),
    row("apiextensions.k8s.io/customresourcedefinitions/etcdkeyseedbundles.cluster.alauda.io", Site),
    row("apiextensions.k8s.io/customresourcedefinitions/etcdkeyseedbundlestates.cluster.alauda.io", Site),
    with_status("apiextensions.k8s.io/customresourcedefinitions/", Copied),
    row("apiregistration.k8s.io/", Site),
    row("certificatesigningrequests/", Site),
    row("clusterrolebindings/system:", Site),
    row("clusterrolebindings/", Copied),
    row("clusterroles/system:", Site),
    row("clusterroles/", Copied),
    row("clustertrustbundles/kubernetes.io:", Withdrawn),
    row("clustertrustbundles/", Copied),
    row("compositepodgroups/", Withdrawn),
    row("configmaps/", Copied),
    row("controllerrevisions/", Copied),
    with_status("controllers/", Copied),
    with_status("cronjobs/", Fenced),
    row("csidrivers/", Copied),
    row("csinodes/", Site),
    row("csistoragecapacities/", Site),
    with_status("daemonsets/", Copied),
    with_status("deployments/", Copied),
    row("deviceclasses/", Copied),
    row("devicetaintrules/", Withdrawn),
    row("endpointslices/", Site),
    row("events/", Site),
    row("evictionrequests/", Withdrawn),
    row("evictions/", Withdrawn),
    row("flowschemas/", Site),
    row("groupsnapshot.storage.k8s.io/volumegroupsnapshotcontents/", Storage),
    row("groupsnapshot.storage.k8s.io/volumegroupsnapshots/", Storage),
    with_status("horizontalpodautoscalers/", Copied),
    with_status("ingress/", Copied),
    row("ingressclasses/", Copied),
    row("ipaddresses/", Site),
    with_status("jobs/", Fenced),
    row("leasecandidates/", Withdrawn),
    row("leases/", Site),
    row("limitranges/", Copied),
    row("masterleases/", Site),
    row("minions/", Site),
    row("mutatingadmissionpolicies/", Copied),
    row("mutatingadmissionpolicybindings/", Copied),
    row("mutatingwebhookconfigurations/", Site),
    with_status("namespaces/", Copied),
    row("networkpolicies/", Copied),
    row("peerserverleases/", Site),
    with_status("persistentvolumeclaims/", Storage),
    with_status("persistentvolumes/", Storage),
    row("podcertificaterequests/", Withdrawn),
    with_status("poddisruptionbudgets/", Copied),
    row("podgroups/", Withdrawn),
    row("pods/", Site),
    row("podtemplates/", Copied),
    row("priorityclasses/system-", Site),
    row("priorityclasses/", Copied),
    row("prioritylevelconfigurations/", Site),
    row("ranges/", Site),
    with_status("replicasets/", Copied),
    row("resourceclaims/", Withdrawn),
    row("resourceclaimtemplates/", Copied),
    row("resourcepoolstatusrequests/", Withdrawn),
    with_status("resourcequotas/", Copied),
    row("resourceslices/", Site),
    row("rolebindings/", Copied),
    row("roles/", Copied),
    row("runtimeclasses/", Copied),
    row("secrets/", Copied),
    row("serviceaccounts/", Copied),
    row("servicecidrs/", Site),
    row("services/endpoints/", Site),
    with_status("services/specs/", Copied),
    row("snapshot.storage.k8s.io/volumesnapshotcontents/", Storage),
    row("snapshot.storage.k8s.io/volumesnapshots/", Storage),
    with_status("statefulsets/", Copied),
    row("storageclasses/", Copied),
    row("storageversionmigrations/", Withdrawn),
    row("storageversions/", Site),
    with_status("validatingadmissionpolicies/", Copied),
    row("validatingadmissionpolicybindings/", Copied),
    row("validatingwebhookconfigurations/", Site),
    row("volumeattachments/", Site),
    row("volumeattributesclasses/", Copied),
    row("workloads/", Copied),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use coffer_store::key::{Origin, resource_path};

    use super::*;

    #[test]
    fn the_documented_table_is_the_one_in_use() {
        let page = include_str!("../../../../../docs/reference/sync.md");
        let table = page.split("\n## Kinds\n").nth(1).and_then(|rest| rest.split("\n## ").next()).unwrap();
        let mut documented = BTreeSet::new();
        for row in table.lines().filter(|line| line.starts_with("| `")) {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            documented.extend(cells[1].split(", ").map(|path| (path.trim_matches('`'), cells[2])));
        }
        let word = |kind: &Kind| match kind.treatment {
            Copied => "yes",
            Site | Withdrawn | Storage => "no",
            Fenced => "with the fence",
        };
        assert_eq!(documented, KINDS.iter().map(|kind| (kind.path, word(kind))).collect());
    }

    #[test]
    fn every_resource_of_kube_apiserver_has_a_row() {
        for line in include_str!("resources.txt").lines().filter(|line| !line.starts_with('#')) {
            let (resource, group) = line.split_once('.').unwrap_or((line, ""));
            let is_extension = matches!(group, "apiextensions.k8s.io" | "apiregistration.k8s.io");
            let origin = if is_extension { Origin::Extension } else { Origin::BuiltIn };
            let path = resource_path(group, resource, origin).unwrap();
            assert!(Kind::of(format!("{path}/name").as_bytes()).is_some(), "{line} at {path}");
        }
    }

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for kind in KINDS {
            assert_eq!(Kind::of(kind.path.as_bytes()).map(|found| found.path), Some(kind.path));
        }
    }
}
