//! The default rules of a pair, which it keeps for life. A released preset never changes.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::super::checkpoint::{Checkpoint, scope_key};
use super::super::{Error, Link, Side};
use super::{LOCAL_NAMESPACES, Rules, SYSTEM_NAMESPACES};
use crate::pair::MarkerStatus;

/// The namespaces of network and storage plugins, which the standard preset does not replicate.
const PLUGIN_NAMESPACES: &[&str] = &[
    "calico-apiserver",
    "calico-system",
    "kube-flannel",
    "kube-ovn",
    "longhorn-system",
    "metallb-system",
    "nsx-system",
    "rook-ceph",
    "tigera-operator",
];

/// The etcd prefixes of the addresses, nodes and settings of a site's network, which the standard preset does not
/// replicate. Network policies are replicated.
const PLUGIN_STATE: &[&str] = &[
    "cilium.io/ciliumendpoint",
    "cilium.io/ciliumidentities/",
    "cilium.io/ciliumnodes/",
    "crd.projectcalico.org/bgp",
    "crd.projectcalico.org/blockaffinities/",
    "crd.projectcalico.org/caliconodestatuses/",
    "crd.projectcalico.org/clusterinformations/",
    "crd.projectcalico.org/felixconfigurations/",
    "crd.projectcalico.org/hostendpoints/",
    "crd.projectcalico.org/ip",
    "crd.projectcalico.org/kubecontrollersconfigurations/",
    "kubeovn.io/ips/",
    "operator.tigera.io/",
];

/// Istio publishes its site's CA under this name in every namespace.
const MESH_CA: &str = "istio-ca-root-cert";
/// The JSON field that names the [`Preset`], in the Standby's marker ConfigMap and in the rules recorded in its etcd.
const FIELD: &str = "preset";

/// A set of defaults for what is not replicated, besides Kubernetes' own state. A pair of sites keeps its preset for
/// life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Preset {
    /// Leaves out the state of network and storage plugins.
    Standard,
    /// Leaves out [`LOCAL_NAMESPACES`], unless another list is given. It applies to a pair that has recorded no preset.
    Legacy,
}

impl Preset {
    /// Returns the replication defaults that either site recorded last, or the standard ones for a new pair.
    ///
    /// # Errors
    /// A store cannot be read.
    pub async fn of_pair(link: &Link) -> Result<Self, Error> {
        let own = Checkpoint::read_if_intact(link, Side::Target).await?;
        let known = own.and_then(|own| own.record).map_or(0, |record| record.peer_at);
        let peer = link.get(Side::Source, Checkpoint::key(link)).await?;
        let peer_is_newer = peer.is_some_and(|checkpoint| known < checkpoint.mod_revision);
        let side = if peer_is_newer { Side::Source } else { Side::Target };

        if link.get(side, Checkpoint::key(link)).await?.is_none() {
            return Ok(Self::Standard);
        }
        let scope = link.get(side, scope_key(link)).await?;
        Ok(Self::named_in(&scope.map(|item| item.value).unwrap_or_default()))
    }

    pub(super) fn named_in(record: &[u8]) -> Self {
        let record: Json = serde_json::from_slice(record).unwrap_or_default();
        Self::deserialize(&record[FIELD]).unwrap_or(Self::Legacy)
    }

    /// Returns the preset's replication rules for the etcd prefix `root`. `local_namespaces`, if given, is the
    /// comma-separated list of namespaces that are not replicated.
    pub fn rules(self, root: &str, local_namespaces: Option<&str>) -> Rules {
        let default = if self == Self::Legacy { LOCAL_NAMESPACES } else { "" };
        let given =
            local_namespaces.unwrap_or(default).split(',').filter(|name| !self.plugins().contains(name));
        Rules { preset: self, ..Rules::new(root, given.chain(self.plugins().iter().copied())) }
    }

    fn plugins(self) -> &'static [&'static str] {
        if self == Self::Standard { PLUGIN_NAMESPACES } else { &[] }
    }

    /// Whether the namespace is left out of replication whatever `--local-namespaces` says.
    pub(super) fn reserves(self, namespace: &str) -> bool {
        SYSTEM_NAMESPACES.contains(&namespace) || self.plugins().contains(&namespace)
    }

    /// If the preset leaves this etcd key out of replication, returns the prefix or name that matches. `path` is the
    /// key without the API servers' prefix.
    pub(super) fn excludes(self, path: &[u8]) -> Option<&'static str> {
        let name = path.rsplit(|byte| *byte == b'/').next();
        match self {
            Self::Legacy => None,
            Self::Standard if path.starts_with(b"configmaps/") && name == Some(MESH_CA.as_bytes()) => {
                Some(MESH_CA)
            }
            Self::Standard => PLUGIN_STATE.iter().copied().find(|prefix| path.starts_with(prefix.as_bytes())),
        }
    }
}

impl Rules {
    /// Returns the JSON for the Standby's marker ConfigMap: `status`, the preset, and the unreplicated namespaces, in
    /// which the Standby's admission policy allows Jobs.
    pub(in crate::sync) fn published(&self, status: MarkerStatus) -> Json {
        let local_config_maps = Vec::from_iter((self.preset == Preset::Standard).then(|| MESH_CA.to_owned()));
        let local_namespaces = self.local_namespaces.clone();
        let mut status = json!(MarkerStatus { local_namespaces, local_config_maps, ..status });
        status[FIELD] = json!(self.preset);
        status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_names_exactly_the_config_maps_that_are_not_copied() {
        for preset in [Preset::Standard, Preset::Legacy] {
            let rules = preset.rules("/registry/", None);
            let status =
                MarkerStatus::deserialize(rules.published(MarkerStatus::default())).expect("a status");
            let is_copied = rules.copies(format!("/registry/configmaps/shop/{MESH_CA}").as_bytes());
            assert_eq!(status.local_config_maps, Vec::from_iter((!is_copied).then_some(MESH_CA)));
        }
    }

    #[test]
    fn the_reference_lists_all_that_a_preset_leaves_out() {
        let page = include_str!("../../../../../docs/reference/sync.md");
        for name in [PLUGIN_NAMESPACES, PLUGIN_STATE, &[MESH_CA]]
            .concat()
            .into_iter()
            .chain(LOCAL_NAMESPACES.split(','))
        {
            assert!(page.contains(&format!("`{name}`")), "{name}");
        }
    }
}
