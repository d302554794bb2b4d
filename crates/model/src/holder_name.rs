//! The name under which records and messages have an object that may hold a value.

use std::fmt;

use coffer_types::terminal::printable;
use serde::{Deserialize, Serialize};

use crate::ObjectRef;

/// An object as one namespace sees it. It is stored and displayed as `[NAMESPACE:]KIND/NAME`.
///
/// Any string converts to one, because a tenant can edit a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct HolderName {
    /// The object's namespace, if it has one and that is another.
    pub namespace: Option<String>,
    /// Its kind, such as `Deployment`.
    pub kind: String,
    /// Its name.
    pub name: String,
}

impl HolderName {
    /// The name of `object` for the namespace `home`.
    pub fn new(object: &ObjectRef, home: &str) -> Self {
        let namespace = object.namespace.clone().filter(|it| it != home);
        Self { namespace, kind: object.kind.clone(), name: object.name.clone() }
    }

    /// Whether the holder is a Secret or ConfigMap, which stores a value without using it.
    pub fn is_copy(&self) -> bool {
        matches!(&*self.kind, "Secret" | "ConfigMap")
    }

    /// Whether the holder is a pod, or an object that runs pods.
    pub(crate) fn is_workload(&self) -> bool {
        matches!(
            &*self.kind,
            "Pod" | "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "Job" | "CronJob" | "Rollout"
        )
    }

    /// Joins `names` with commas.
    pub fn list<'a>(names: impl IntoIterator<Item = &'a Self>) -> String {
        Vec::from_iter(names.into_iter().map(Self::to_string)).join(", ")
    }
}

impl From<String> for HolderName {
    fn from(text: String) -> Self {
        let (start, name) = text.split_once('/').unwrap_or((&text, ""));
        let (namespace, kind) = start.split_once(':').map_or((None, start), |(it, kind)| (Some(it), kind));
        Self { namespace: namespace.map(str::to_owned), kind: kind.to_owned(), name: name.to_owned() }
    }
}

impl From<HolderName> for String {
    fn from(name: HolderName) -> Self {
        name.to_string()
    }
}

impl fmt::Display for HolderName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { namespace, kind, name } = self;
        let namespace = namespace.as_ref().map(|it| format!("{it}:")).unwrap_or_default();
        let separator = if name.is_empty() { "" } else { "/" };
        formatter.write_str(&printable(&format!("{namespace}{kind}{separator}{name}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_is_written_back_as_it_was() {
        for (text, namespace, kind) in [
            ("Deployment/web", None, "Deployment"),
            ("reports:Secret/db", Some("reports"), "Secret"),
            ("ClusterRole/system:basic-user", None, "ClusterRole"),
            ("edited", None, "edited"),
        ] {
            let name = HolderName::from(text.to_owned());
            assert_eq!((name.namespace.as_deref(), &*name.kind, &*name.to_string()), (namespace, kind, text));
        }
    }
}
