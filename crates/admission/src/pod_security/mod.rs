//! PodSecurity: enforces the Pod Security Standard that a namespace's labels select.

mod baseline;
mod namespace;
mod record;
mod restricted;
mod standards;

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation, Startup};
use coffer_config::admission::pod_security::{Configuration, Level, Policy, Standard};
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{aggregate, to_status};
use coffer_types::{Status, Value};

use self::record::{Metrics, Recorder};
use self::standards::{evaluate, joined};
use crate::forbid;
use crate::pod_spec::{containers, template_path};

/// The prefix of namespace labels and audit annotations.
const PREFIX: &str = "pod-security.kubernetes.io/";

pub(crate) struct PodSecurity {
    objects: Arc<dyn Objects>,
    config: Configuration,
    metrics: OnceLock<Metrics>,
}

#[async_trait]
impl Admit for PodSecurity {
    fn start(self: Arc<Self>, startup: &Startup) {
        self.metrics.get_or_init(|| Metrics::new(&startup.metrics));
    }

    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let (Operation::Create | Operation::Update, Some(object)) = (request.operation, object) else {
            return Ok(());
        };

        let attributes = request.attributes;
        match (attributes.group.as_str(), attributes.resource.as_str(), attributes.subresource.as_str()) {
            ("", "namespaces", "") => warnings.extend(self.check_namespace(request.old, object).await?),
            ("", "pods", "binding" | "eviction" | "status") => {}
            ("", "pods", _) | (_, _, "") => {
                if let Some(pod) = template_path(attributes).and_then(|path| object.at(path)) {
                    warnings.extend(self.check_pod(request, pod).await?);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl PodSecurity {
    pub(crate) fn new(objects: Arc<dyn Objects>, config: Configuration) -> Self {
        Self { objects, config, metrics: OnceLock::new() }
    }

    /// Validates the labels of a namespace. If `enforce` may have become stricter, it warns about the pods that violate
    /// it, or that the namespace is exempt.
    async fn check_namespace(&self, old: Option<&Value>, new: &Value) -> Result<Vec<String>, Status> {
        let defaults = self.config.defaults;
        let (policy, errors) = namespace::policy(new, defaults);
        let (old_policy, old_errors) = old.map(|old| namespace::policy(old, defaults)).unzip();
        if !errors.is_empty() && old_errors.as_ref() != Some(&errors) {
            return Err(to_status("", "Namespace", new.name(), &errors));
        }

        let Standard { level, version } = policy.enforce;
        let is_no_stricter = |old: Policy| {
            level == Level::Privileged || (version == old.enforce.version && level <= old.enforce.level)
        };
        if old_policy.is_some_and(is_no_stricter) {
            return Ok(Vec::new());
        }
        if self.config.exempt_namespaces.contains(new.name()) {
            return Ok(Vec::from_iter(namespace::exemption_warning(new, policy, defaults)));
        }
        if old.is_none() {
            return Ok(Vec::new());
        }

        let Ok(mut pods) = self.objects.list(&GroupResource::new("", "pods"), new.name()).await else {
            return Ok(vec!["failed to list pods while checking new PodSecurity enforce level".to_owned()]);
        };
        pods.retain(|pod| !self.has_exempt_runtime(pod));
        Ok(namespace::pod_warnings(new.name(), policy.enforce, &pods))
    }

    /// Checks a pod or a workload's pod template against the Pod Security levels of its namespace, and returns the
    /// warning for the client, if any. Only pods are rejected.
    async fn check_pod(&self, request: &Admission<'_>, pod: &Value) -> Result<Option<String>, Status> {
        // `recorder` writes the metrics and the audit annotations of this check.
        let recorder = Recorder { request, metrics: self.metrics.get() };
        let name = &request.attributes.namespace;
        let is_pod = request.attributes.resource == "pods";

        if self.config.exempt_namespaces.contains(name) {
            recorder.exemption("namespace");
            return Ok(None);
        }
        if self.config.exempt_users.contains(&request.attributes.user.name) {
            recorder.exemption("user");
            return Ok(None);
        }

        // The namespace is read from storage, so that a new label applies to the very next request.
        let Ok(Some(namespace)) =
            self.objects.get(&GroupResource::new("", "namespaces"), "", name, true).await
        else {
            let message = format!("failed to lookup namespace \"{name}\"");
            recorder.error(true, message.clone());
            return if is_pod { Err(Status::internal(message)) } else { Ok(None) };
        };
        let (mut policy, errors) = namespace::policy(&namespace, self.config.defaults);
        // A workload is only audited and warned about. Its pods are checked when they are created.
        if !is_pod {
            policy.enforce = Standard::default();
        }

        // `errors` are the mistakes in the namespace's labels. Without any, and with no level that restricts pods, the
        // default policy applies, which allows everything.
        let is_unrestricted = errors.is_empty() && namespace::restrictions(policy).is_empty();
        if is_unrestricted {
            return apply(&recorder, Policy::default(), pod, is_pod);
        }
        // An update that keeps the images and adds no violation passes, so that existing pods stay manageable.
        if is_pod && request.old.is_some_and(|old| is_insignificant(policy.enforce, old, pod)) {
            return Ok(None);
        }
        if self.has_exempt_runtime(pod) {
            recorder.exemption("runtimeClass");
            return Ok(None);
        }

        // A mistake in the labels is recorded, but does not stop the check. `apply` audits, enforces and warns.
        if !errors.is_empty() {
            recorder.error(false, format!("Failed to parse policy: {}", aggregate(&errors)));
        }
        apply(&recorder, policy, pod, is_pod)
    }

    fn has_exempt_runtime(&self, pod: &Value) -> bool {
        self.config.exempt_runtime_classes.contains(pod.str_at(&["spec", "runtimeClassName"]))
    }
}

/// Applies a policy's three modes: `audit` annotates the audit event, `enforce` rejects a pod, and `warn`
/// returns a warning.
fn apply(
    recorder: &Recorder<'_>,
    policy: Policy,
    pod: &Value,
    is_pod: bool,
) -> Result<Option<String>, Status> {
    let check = |mode: &str, verb: &str, standard: Standard| {
        let violations = evaluate(standard, pod).into_iter();
        let details =
            joined(violations.map(|found| Some(format!("{} ({})", found.reason, found.detail))), ", ")?;
        recorder.evaluation(mode, standard, "deny");
        Some(format!("{verb} PodSecurity \"{standard}\": {details}"))
    };

    if let Some(message) = check("audit", "would violate", policy.audit) {
        recorder.annotate("audit-violations", message);
    }

    if is_pod {
        recorder.annotate("enforce-policy", policy.enforce.to_string());
        if let Some(message) = check("enforce", "violates", policy.enforce) {
            return Err(forbid(recorder.request, Some(pod), message));
        }
        recorder.evaluation("enforce", policy.enforce, "allow");
    }

    Ok(check("warn", "would violate", policy.warn))
}

/// Whether a pod's update can skip the Pod Security check, because it keeps the images and adds no violation. Pods that
/// predate their namespace's label thus stay manageable.
///
/// Upstream compares only the images, and relies on validation to reject a changed AppArmor annotation.
fn is_insignificant(standard: Standard, old: &Value, new: &Value) -> bool {
    let old_violations = evaluate(standard, old);
    let [old_images, new_images] =
        [old, new].map(|pod| containers(pod).map(|container| container.get("image")));
    old_images.eq(new_images)
        && evaluate(standard, new).iter().all(|violation| old_violations.contains(violation))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_that_adds_a_violation_is_significant() {
        let baseline = Standard { level: Level::Baseline, ..Standard::default() };
        let old = Value::from([("spec", [("hostPID", true)])]);
        for (annotation, expected) in
            [("note", true), ("container.apparmor.security.beta.kubernetes.io/app", false)]
        {
            let mut new = old.clone();
            new.set(&["metadata", "annotations", annotation], "unconfined");
            assert_eq!(is_insignificant(baseline, &old, &new), expected, "{annotation}");
        }
    }
}
