//! Warnings about settings in a pod's spec that probably do not do what its author expects. Each becomes an event.

use k8s_openapi::api::core::v1::{Container, Pod, Volume, VolumeMount};

use crate::references::containers;
use crate::volume::source::{Source, unsupported};
use crate::volume::sub_path;

/// A warning about a pod's spec, which the node emits as an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodWarning {
    /// The event's reason, such as `SubPathNeverUpdates`.
    pub reason: &'static str,
    /// The event's message.
    pub message: String,
}

/// File modes that are common in octal, so that the same digits in decimal are almost certainly a mistake.
const DECIMAL_MISTAKES: [i32; 7] = [400, 440, 444, 600, 640, 644, 755];

/// Returns the warnings about a pod's volume types, file modes and mounts, in that order.
pub fn pod_warnings(pod: &Pod) -> Vec<PodWarning> {
    let volumes: &[Volume] = pod.spec.as_ref().and_then(|spec| spec.volumes.as_deref()).unwrap_or_default();
    let sources: Vec<Source> = volumes.iter().filter_map(Source::of).collect();

    let mut warnings = Vec::new();
    for message in unsupported(pod) {
        warnings.push(PodWarning { reason: "UnsupportedVolume", message });
    }
    for volume in &sources {
        warnings.extend(mode_warnings(volume));
    }
    for container in containers(pod) {
        for mount in container.volume_mounts.iter().flatten() {
            if let Some(volume) = sources.iter().find(|volume| volume.name == mount.name) {
                warnings.extend(mount_warnings(&container, mount, volume));
            }
        }
    }
    warnings
}

/// Warns about each mode of a volume or its keys that was probably meant to be octal.
fn mode_warnings(volume: &Source) -> Vec<PodWarning> {
    let items = volume.projections().iter().flat_map(|projection| {
        let of_secret = projection.secret.iter().flat_map(|secret| secret.items.iter().flatten());
        of_secret.chain(projection.config_map.iter().flat_map(|map| map.items.iter().flatten()))
    });
    let modes = volume.projected.default_mode.into_iter().chain(items.filter_map(|item| item.mode));

    let warning = |mode: i32| {
        let intended = i32::from_str_radix(&mode.to_string(), 8).unwrap_or(mode);
        PodWarning {
            reason: "SuspiciousFileMode",
            message: format!(
                "volume {:?}: mode {mode} is decimal and means octal {mode:o}; write 0{mode} in YAML or {intended} in JSON if octal {mode} is meant",
                volume.name,
            ),
        }
    };
    modes.filter(|mode| DECIMAL_MISTAKES.contains(mode)).map(warning).collect()
}

/// Warns about a mount that never receives updates, or that requests write access to a read-only volume.
fn mount_warnings(container: &Container, mount: &VolumeMount, volume: &Source) -> Vec<PodWarning> {
    let (kind, origin) = match volume.plugin {
        "kubernetes.io~secret" => ("Secret", "Secret"),
        "kubernetes.io~configmap" => ("ConfigMap", "ConfigMap"),
        "kubernetes.io~downward-api" => ("downwardAPI", "pod"),
        _ => ("projected", "volume's sources"),
    };

    let mut warnings = Vec::new();
    if let Some(sub_path) = sub_path::of(mount) {
        warnings.push(PodWarning {
            reason: "SubPathNeverUpdates",
            message: format!(
                "container {:?} mounts {sub_path:?} of volume {:?} by subPath: that file will not follow changes of the {origin}",
                container.name, mount.name
            ),
        });
    }
    if mount.read_only == Some(false) {
        warnings.push(PodWarning {
            reason: "SecretVolumeIsReadOnly",
            message: format!(
                "container {:?} requests a writable volume {:?}: {kind} volumes are read-only",
                container.name, mount.name
            ),
        });
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn check(volume: serde_json::Value, mount: serde_json::Value, reasons: &[&str]) {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"name": "p"},
            "spec": {"volumes": [volume], "containers": [{"name": "c", "volumeMounts": [mount]}]},
        }))
        .expect("a pod");
        let found: Vec<_> = pod_warnings(&pod).into_iter().map(|warning| warning.reason).collect();
        assert_eq!(found, reasons);
    }

    #[test]
    fn decimal_modes_sub_paths_and_writable_mounts_cause_warnings() {
        let plain = json!({"name": "v", "mountPath": "/v"});
        check(json!({"name": "v", "secret": {"secretName": "s", "defaultMode": 420}}), plain.clone(), &[]);
        check(
            json!({"name": "v", "secret": {"secretName": "s", "defaultMode": 600}}),
            plain.clone(),
            &["SuspiciousFileMode"],
        );
        check(
            json!({"name": "v", "secret": {"secretName": "s", "items": [{"key": "k", "path": "p", "mode": 644}]}}),
            plain,
            &["SuspiciousFileMode"],
        );

        check(
            json!({"name": "v", "secret": {"secretName": "s"}}),
            json!({"name": "v", "mountPath": "/v", "subPath": "k"}),
            &["SubPathNeverUpdates"],
        );
        check(
            json!({"name": "v", "secret": {"secretName": "s"}}),
            json!({"name": "v", "mountPath": "/v", "readOnly": false}),
            &["SecretVolumeIsReadOnly"],
        );

        let map = json!({"name": "m", "items": [{"key": "k", "path": "k", "mode": 400}]});
        for volume in [
            json!({"name": "v", "configMap": map}),
            json!({"name": "v", "projected": {"sources": [{"configMap": map}]}}),
        ] {
            check(
                volume,
                json!({"name": "v", "mountPath": "/v", "readOnly": false, "subPath": "k"}),
                &["SuspiciousFileMode", "SubPathNeverUpdates", "SecretVolumeIsReadOnly"],
            );
        }

        check(
            json!({"name": "v", "emptyDir": {}}),
            json!({"name": "v", "mountPath": "/v", "readOnly": false, "subPath": "k"}),
            &[],
        );
    }
}
