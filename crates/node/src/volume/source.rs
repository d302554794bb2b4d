//! The volume types of a pod. Every type whose files the node writes is treated as a projected volume.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    ConfigMapProjection, DownwardAPIProjection, Pod, ProjectedVolumeSource, SecretProjection, Volume,
    VolumeProjection,
};

use crate::manager::table::Kind;
use crate::references::containers;

/// A volume whose files the node writes.
pub(crate) struct Source {
    pub(crate) name: String,
    /// The name of the kubelet's directory for volumes of this type, such as `kubernetes.io~secret`.
    pub(crate) plugin: &'static str,
    pub(crate) projected: ProjectedVolumeSource,
}

impl Source {
    /// Converts a Secret, ConfigMap, downward API or projected volume. Other types give `None`.
    pub(crate) fn of(volume: &Volume) -> Option<Self> {
        let name = volume.name.clone();
        let mut projection = VolumeProjection::default();
        let (plugin, default_mode, default_user) = if let Some(source) = volume.secret.clone() {
            let name = source.secret_name.unwrap_or_default();
            projection.secret =
                Some(SecretProjection { name, items: source.items, optional: source.optional });
            ("kubernetes.io~secret", source.default_mode, source.default_user)
        } else if let Some(source) = volume.config_map.clone() {
            projection.config_map = Some(ConfigMapProjection {
                name: source.name,
                items: source.items,
                optional: source.optional,
            });
            ("kubernetes.io~configmap", source.default_mode, source.default_user)
        } else if let Some(source) = volume.downward_api.clone() {
            projection.downward_api = Some(DownwardAPIProjection { items: source.items });
            ("kubernetes.io~downward-api", source.default_mode, source.default_user)
        } else {
            return Some(Self {
                name,
                plugin: "kubernetes.io~projected",
                projected: volume.projected.clone()?,
            });
        };

        Some(Self {
            name,
            plugin,
            projected: ProjectedVolumeSource { default_mode, default_user, sources: Some(vec![projection]) },
        })
    }

    pub(crate) fn projections(&self) -> &[VolumeProjection] {
        self.projected.sources.as_deref().unwrap_or_default()
    }

    /// The names of the volume's Secrets or of its ConfigMaps.
    pub(crate) fn names(&self, kind: Kind) -> BTreeSet<String> {
        let names = self.projections().iter().filter_map(|projection| match kind {
            Kind::Secret => Some(&projection.secret.as_ref()?.name),
            Kind::ConfigMap => Some(&projection.config_map.as_ref()?.name),
        });
        names.filter(|name| !name.is_empty()).cloned().collect()
    }
}

/// The volumes that some container mounts. As in the kubelet, the others are not set up.
pub(crate) fn mounted(pod: &Pod) -> Vec<&Volume> {
    let mounts =
        containers(pod).into_iter().flat_map(|container| container.volume_mounts.unwrap_or_default());
    let names: BTreeSet<String> = mounts.map(|mount| mount.name).collect();
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter(|volume| names.contains(&volume.name)).collect()
}

/// Returns the mounted volumes whose files the node writes: Secret, ConfigMap, downward API and projected volumes.
pub(crate) fn written(pod: &Pod) -> Vec<Source> {
    mounted(pod).into_iter().filter_map(Source::of).collect()
}

/// Returns a message for each mounted volume whose type the node does not support.
pub(crate) fn unsupported(pod: &Pod) -> Vec<String> {
    let message = |volume: &Volume| {
        let kind = unsupported_type(volume)?;
        Some(format!(
            "volume {:?} has type {kind}; this node supports secret, configMap, projected, downwardAPI and emptyDir",
            volume.name
        ))
    };
    mounted(pod).into_iter().filter_map(message).collect()
}

/// Names a volume's type, or the medium of an emptyDir, if the node does not support it.
fn unsupported_type(volume: &Volume) -> Option<String> {
    if Source::of(volume).is_some() {
        return None;
    }
    if let Some(empty_dir) = &volume.empty_dir {
        return match empty_dir.medium.as_deref().unwrap_or_default() {
            "" | "Memory" => None,
            medium => Some(medium.to_owned()),
        };
    }

    // The type is the volume's only field besides its name.
    let fields = serde_json::to_value(volume).ok()?;
    let kind = fields.as_object()?.keys().find(|field| *field != "name");
    Some(kind.map_or("unknown", String::as_str).to_owned())
}

/// The pod's `fsGroup`, which is the group that owns its volumes.
pub(crate) fn fs_group(pod: &Pod) -> Option<u32> {
    pod.spec.as_ref()?.security_context.as_ref()?.fs_group?.try_into().ok()
}
