//! Reads a namespace's Pod Security labels, and builds the warnings about changing them.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use coffer_config::admission::pod_security::{Level, Policy, Standard, Version};
use coffer_types::Value;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use super::PREFIX;
use super::standards::{evaluate, plural};

/// The maximum number of existing pods that are checked when a namespace gets a new `enforce` level, as upstream.
const MAX_PODS: usize = 3000;

/// Reads the Pod Security levels from a namespace's labels, and also returns the errors in them. An invalid `enforce`
/// label means restricted.
pub(super) fn policy(namespace: &Value, defaults: Policy) -> (Policy, FieldErrors) {
    let mut errors = FieldErrors::new();
    let mut standard = |mode: &str, default: Standard, if_invalid| Standard {
        level: parse(namespace, mode, if_invalid, &mut errors).unwrap_or(default.level),
        version: parse(namespace, &format!("{mode}-version"), Version::Latest, &mut errors)
            .unwrap_or(default.version),
    };
    let enforce = standard("enforce", defaults.enforce, Level::Restricted);
    let audit = standard("audit", defaults.audit, Level::Privileged);

    // Without a label of its own, `warn` follows `enforce`, so that workloads get a warning.
    let warn_follows_enforce = label(namespace, "warn").is_none()
        && label(namespace, "enforce") == Some(enforce.level.as_str())
        && defaults.warn.level < enforce.level;
    let warn =
        standard("warn", if warn_follows_enforce { enforce } else { defaults.warn }, Level::Privileged);

    (Policy { enforce, audit, warn }, errors)
}

fn label<'a>(namespace: &'a Value, name: &str) -> Option<&'a str> {
    namespace.label(&format!("{PREFIX}{name}"))
}

/// Parses one label, if it is set. An invalid value is added to `errors` and replaced with `if_invalid`.
fn parse<T: FromStr<Err = &'static str>>(
    namespace: &Value,
    name: &str,
    if_invalid: T,
    errors: &mut FieldErrors,
) -> Option<T> {
    let value = label(namespace, name)?;
    Some(value.parse().unwrap_or_else(|detail| {
        let path = Path::of(&["metadata", "labels"]).key(&format!("{PREFIX}{name}"));
        errors.push(FieldError::invalid(&path, value, detail));
        if_invalid
    }))
}

/// Returns those of the modes `enforce`, `audit` and `warn` whose level is stricter than `privileged`, each with its
/// level and version.
pub(super) fn restrictions(policy: Policy) -> Vec<(&'static str, Standard)> {
    let modes = [("enforce", policy.enforce), ("audit", policy.audit), ("warn", policy.warn)];
    modes.into_iter().filter(|(_, standard)| standard.level != Level::Privileged).collect()
}

/// Returns the warning that the labels of an exempt namespace have no effect.
pub(super) fn exemption_warning(namespace: &Value, policy: Policy, defaults: Policy) -> Option<String> {
    let mut modes = restrictions(policy);
    if modes.is_empty() || modes == restrictions(defaults) {
        return None;
    }

    modes.retain(|(mode, _)| {
        label(namespace, mode).or(label(namespace, &format!("{mode}-version"))).is_some()
    });
    let modes = Vec::from_iter(modes.iter().map(|(mode, standard)| format!("{mode}={standard}"))).join(", ");
    let name = namespace.name();
    Some(format!(
        "namespace \"{name}\" is exempt from Pod Security, and the policy ({modes}) will be ignored"
    ))
}

/// Returns the warnings about existing pods that violate a new `enforce` standard.
pub(super) fn pod_warnings(namespace: &str, standard: Standard, pods: &[Value]) -> Vec<String> {
    let mut pods_by_reasons = BTreeMap::<String, BTreeSet<&str>>::new();
    for pod in replicas_last(pods).take(MAX_PODS) {
        let reasons = Vec::from_iter(evaluate(standard, pod).into_iter().map(|violation| violation.reason));
        if !reasons.is_empty() {
            pods_by_reasons.entry(reasons.join(", ")).or_default().insert(pod.name());
        }
    }

    let mut warnings = Vec::new();
    let total = pods.len();
    if MAX_PODS < total {
        warnings.push(format!(
            "new PodSecurity enforce level only checked against the first {MAX_PODS} of {total} existing pods"
        ));
    }
    if !pods_by_reasons.is_empty() {
        warnings.push(format!(
            "existing pods in namespace \"{namespace}\" violate the new PodSecurity enforce level \"{standard}\""
        ));
    }

    let summaries: BTreeSet<String> =
        pods_by_reasons.into_iter().map(|(reasons, names)| summarize(names, &reasons)).collect();
    warnings.extend(summaries);
    warnings
}

/// Orders pods so that one pod of each controller comes first, because its replicas would get the same result.
fn replicas_last(pods: &[Value]) -> impl Iterator<Item = &Value> {
    let is_controller = |owner: &&Value| owner.get("controller") == Some(&Value::Bool(true));
    let mut controllers = BTreeSet::new();
    let (distinct, replicas): (Vec<&Value>, Vec<&Value>) = pods.iter().partition(|pod| {
        let controller = pod.owner_references().iter().find(is_controller);
        controller.is_none_or(|owner| controllers.insert(owner.str_at(&["uid"]).to_owned()))
    });
    distinct.into_iter().chain(replicas)
}

/// Formats one warning for pods with the same violations, such as `web (and 2 other pods): hostPort`.
fn summarize(mut names: BTreeSet<&str>, reasons: &str) -> String {
    let first = names.pop_first().unwrap_or_default();
    match names.len() {
        0 => format!("{first}: {reasons}"),
        others => format!("{first} (and {others} other {}): {reasons}", plural("pod", others)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_invalid_label_enforces_the_restricted_level() {
        let mut namespace = Value::object();
        for name in ["enforce", "enforce-version", "audit"] {
            namespace.set(&["metadata", "labels", &format!("{PREFIX}{name}")], "typo");
        }
        let (policy, errors) = policy(&namespace, Policy::default());
        assert_eq!(
            restrictions(policy),
            [("enforce", Standard { level: Level::Restricted, version: Version::Latest })]
        );
        assert_eq!(errors.len(), 3);
    }

    #[test]
    fn replicas_are_checked_last_when_there_are_too_many_pods() {
        let mut replica = Value::object();
        replica.set(&["metadata", "ownerReferences"], vec![Value::from([("controller", true)])]);
        let mut single = Value::object();
        single.set_meta_str("name", "single");
        single.set(&["spec", "hostPID"], true);
        let pods = [vec![replica; MAX_PODS], vec![single]].concat();

        let warnings =
            pod_warnings("team", Standard { level: Level::Baseline, version: Version::Latest }, &pods);
        assert!(warnings[0].ends_with("the first 3000 of 3001 existing pods"), "{warnings:?}");
        assert_eq!(warnings[2..], ["single: host namespaces"]);
    }
}
