//! Evaluates a pod against a Pod Security Standard.

use std::collections::BTreeSet;

use coffer_config::admission::pod_security::{Level, Standard, Version};
use coffer_types::Value;

use super::{baseline, restricted};
use crate::pod_spec::containers;

/// A check of the Pod Security Standards that a pod has failed, in upstream's wording.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Violation {
    pub(super) reason: String,
    pub(super) detail: String,
}

type Check = fn(&Pod<'_>) -> Option<Violation>;

/// Returns the violations of a pod or pod template, in upstream's order.
pub(super) fn evaluate(standard: Standard, object: &Value) -> Vec<Violation> {
    if standard.level == Level::Privileged {
        return Vec::new();
    }

    let pod = Pod { object, version: standard.version };
    let restricted_since = |minor| standard.level == Level::Restricted && pod.since(minor);
    let is_windows = pod.since(25) && object.str_at(&["spec", "os", "name"]) == "windows";
    let linux_since = |minor| restricted_since(minor) && !is_windows;
    // From 1.35 on, a pod in its own user namespace is exempt from some checks, because its root is not the host's.
    let host_users = !pod.since(35) || object.at(&["spec", "hostUsers"]) != Some(&Value::Bool(false));

    // Each check is paired with whether it applies. A restricted check replaces the baseline check of the same field.
    let checks: [(bool, Check); 20] = [
        (true, baseline::app_armor),
        (!linux_since(22), baseline::capabilities),
        (true, baseline::host_namespaces),
        (!restricted_since(0), baseline::host_path),
        (true, baseline::host_ports),
        (pod.since(34), baseline::probe_hosts),
        (true, baseline::privileged),
        (host_users && !restricted_since(35), baseline::proc_mount),
        (true, baseline::selinux),
        (!pod.since(19), baseline::seccomp_annotations),
        (pod.since(19) && !linux_since(19), baseline::seccomp),
        (true, baseline::sysctls),
        (true, baseline::host_process),
        (linux_since(8), restricted::privilege_escalation),
        (linux_since(22), restricted::capabilities),
        (restricted_since(35), baseline::proc_mount),
        (restricted_since(0), restricted::volumes),
        (host_users && restricted_since(0), restricted::non_root),
        (host_users && restricted_since(23), restricted::root_user),
        (linux_since(19), restricted::seccomp),
    ];
    checks.into_iter().filter(|(applies, _)| *applies).filter_map(|(_, check)| check(&pod)).collect()
}

/// A pod or pod template, with the version of the standard that it is checked against.
pub(super) struct Pod<'a> {
    pub(super) object: &'a Value,
    version: Version,
}

impl<'a> Pod<'a> {
    /// Whether the pod is checked against version `v1.minor` of the Pod Security Standards, or a later one.
    pub(super) fn since(&self, minor: i64) -> bool {
        Version::Minor(minor) <= self.version
    }

    /// Returns the names of the containers for which `is_bad` is true.
    pub(super) fn container_names(&self, mut is_bad: impl FnMut(&'a Value) -> bool) -> Vec<&'a str> {
        containers(self.object)
            .filter(|container| is_bad(container))
            .map(|container| container.str_at(&["name"]))
            .collect()
    }

    /// Returns the names of the containers in which `forbidden` finds values, and all those values in sorted order.
    pub(super) fn offenders<T: Ord>(
        &self,
        forbidden: impl Fn(&'a Value) -> Vec<T>,
    ) -> (Vec<&'a str>, Vec<T>) {
        let mut values = BTreeSet::new();
        let names = self.container_names(|container| {
            let found = forbidden(container);
            let is_bad = !found.is_empty();
            values.extend(found);
            is_bad
        });
        (names, Vec::from_iter(values))
    }

    /// Names, for a violation's message, the containers whose `securityContext` field `is_bad`. An unset field is
    /// passed as `null`.
    pub(super) fn containers_with(
        &self,
        field: &str,
        mut is_bad: impl FnMut(&'a Value) -> bool,
    ) -> Option<String> {
        let names = self.container_names(|container| {
            is_bad(container.at(&["securityContext", field]).unwrap_or(&Value::Null))
        });
        listed("container", &names)
    }

    /// Names, for a violation's message, the pod and the containers that set a `securityContext` field to a value that
    /// `is_bad`.
    pub(super) fn setters(&self, field: &str, mut is_bad: impl FnMut(&'a Value) -> bool) -> Option<String> {
        let pod = self.pod_setting(field).is_some_and(&mut is_bad).then(|| "pod".to_owned());
        joined([pod, self.containers_with(field, |value| !value.is_null() && is_bad(value))], " and ")
    }

    /// Names, for a violation's message, the containers that neither set a `securityContext` field nor inherit it from
    /// the pod.
    pub(super) fn containers_without(&self, field: &str) -> Option<String> {
        self.containers_with(field, Value::is_null).filter(|_| self.pod_setting(field).is_none())
    }

    fn pod_setting(&self, field: &str) -> Option<&'a Value> {
        self.object.at(&["spec", "securityContext"])?.present(field)
    }
}

pub(super) fn violation(reason: &str, detail: String) -> Option<Violation> {
    Some(Violation { reason: reason.to_owned(), detail })
}

pub(super) fn plural(noun: &str, count: usize) -> String {
    format!("{noun}{}", if count == 1 { "" } else { "s" })
}

pub(super) fn quoted(items: &[&str]) -> String {
    format!("\"{}\"", items.join("\", \""))
}

/// Formats `containers "a", "b"`, unless there are no items.
pub(super) fn listed(noun: &str, items: &[&str]) -> Option<String> {
    (!items.is_empty()).then(|| format!("{} {}", plural(noun, items.len()), quoted(items)))
}

/// Formats `container "a" uses`, unless there are no items.
pub(super) fn users(noun: &str, items: &[&str]) -> Option<String> {
    Some(format!("{} {}", listed(noun, items)?, if items.len() == 1 { "uses" } else { "use" }))
}

/// Joins the parts that are present, unless there are none.
pub(super) fn joined(parts: impl IntoIterator<Item = Option<String>>, separator: &str) -> Option<String> {
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join(separator))
}
