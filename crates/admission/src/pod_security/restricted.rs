//! The checks that the restricted Pod Security Standard adds to the baseline. Each returns `None` if the pod passes it.

use std::collections::BTreeSet;

use super::baseline;
use super::standards::{Pod, Violation, joined, listed, users, violation};

/// The volume types that the restricted level allows.
const VOLUME_TYPES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

pub(super) fn privilege_escalation(pod: &Pod<'_>) -> Option<Violation> {
    let containers =
        pod.containers_with("allowPrivilegeEscalation", |value| value.as_bool() != Some(false))?;
    let detail = format!("{containers} must set securityContext.allowPrivilegeEscalation=false");
    violation("allowPrivilegeEscalation != false", detail)
}

pub(super) fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    let not_dropped = pod
        .containers_with("capabilities", |value| !value.items_at(&["drop"]).contains(&"ALL".into()))
        .map(|containers| format!(r#"{containers} must set securityContext.capabilities.drop=["ALL"]"#));
    let added = baseline::added_capabilities(pod, &["NET_BIND_SERVICE"]);
    violation("unrestricted capabilities", joined([not_dropped, added], "; ")?)
}

pub(super) fn volumes(pod: &Pod<'_>) -> Option<Violation> {
    let mut names = Vec::new();
    let mut types = BTreeSet::new();
    for volume in pod.object.items_at(&["spec", "volumes"]) {
        // A volume's type is the name of the field that holds its source.
        let sources =
            volume.as_object().into_iter().flatten().filter(|(_, value)| value.as_object().is_some());
        let forbidden = sources.map(|(field, _)| field.as_str()).find(|field| !VOLUME_TYPES.contains(field));
        if let Some(volume_type) = forbidden {
            names.push(volume.str_at(&["name"]));
            types.insert(volume_type);
        }
    }

    let types = listed("restricted volume type", &Vec::from_iter(types))?;
    violation("restricted volume types", format!("{} {types}", users("volume", &names)?))
}

pub(super) fn non_root(pod: &Pod<'_>) -> Option<Violation> {
    let detail = match pod.setters("runAsNonRoot", |value| value.as_bool() != Some(true)) {
        Some(setters) => format!("{setters} must not set securityContext.runAsNonRoot=false"),
        None => format!(
            "pod or {} must set securityContext.runAsNonRoot=true",
            pod.containers_without("runAsNonRoot")?
        ),
    };
    violation("runAsNonRoot != true", detail)
}

pub(super) fn root_user(pod: &Pod<'_>) -> Option<Violation> {
    let setters = pod.setters("runAsUser", |value| value.as_i64() == Some(0))?;
    violation("runAsUser=0", format!("{setters} must not set runAsUser=0"))
}

pub(super) fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    const RULE: &str = r#"must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost""#;
    baseline::seccomp(pod).or_else(|| {
        violation("seccompProfile", format!("pod or {} {RULE}", pod.containers_without("seccompProfile")?))
    })
}
