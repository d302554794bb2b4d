//! Copies a new pod's deprecated AppArmor annotations to the fields that replaced them.

use coffer_types::Value;
use coffer_types::meta::Meta as _;

const FIELD: &[&str] = &["securityContext", "appArmorProfile"];

pub(super) fn copy_annotations(pod: &mut Value) {
    let profiles = coffer_types::Map::from_iter(pod.annotations().iter().filter_map(|(key, value)| {
        let container = key.strip_prefix("container.apparmor.security.beta.kubernetes.io/")?;
        Some((container.to_owned(), profile(value.as_str()?)?))
    }));
    let Some(spec) = pod.get_mut("spec").filter(|spec| spec.str_at(&["os", "name"]) != "windows") else {
        return;
    };

    let inherited = spec.at(FIELD).cloned();
    for list in ["initContainers", "containers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(profile) = profiles.get(container.str_at(&["name"]))
                && container.at(FIELD).is_none()
                && inherited.as_ref() != Some(profile)
            {
                container.set(FIELD, profile.clone());
            }
        }
    }
}

/// Parses the value of an AppArmor annotation into an `appArmorProfile`, or returns `None` if it is invalid.
fn profile(annotation: &str) -> Option<Value> {
    match annotation {
        "unconfined" => Some([("type", "Unconfined")].into()),
        "runtime/default" => Some([("type", "RuntimeDefault")].into()),
        _ => {
            let name = annotation
                .strip_prefix("localhost/")
                .filter(|name| !name.is_empty() && name.trim() == *name)?;
            Some([("type", "Localhost"), ("localhostProfile", name)].into())
        }
    }
}
