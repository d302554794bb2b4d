//! The admission policy that keeps a Standby from running Jobs, and the test that it is in effect.
//!
//! The policy reads the marker, which is a ConfigMap. If the policy is deleted, kube-apiserver stops noticing the
//! marker until it restarts, so the policy is only ever updated in place.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS};
use serde::de::IgnoredAny;
use serde_json::json;

use super::{Defaults, Rule, RuleKind, Rules};
use crate::pair;

/// The name of a ConfigMap that the Standby's admission policy against Jobs also denies, so that a dry run can detect
/// the policy.
const PROBE: &str = "coffer-standby-probe";
const DENIAL: &str = "ValidatingAdmissionPolicy 'coffer-standby'";
/// An API server that has just started denies everything with one of these messages, whether or not it is a Standby.
const STARTING: [&str; 2] = ["not yet ready to handle request", "not yet synced to use for admission"];
/// How often something else must deny the dry run before the Standby's admission policy against Jobs counts as absent.
/// A wrong result would change the replication rules, and so start a full copy.
const ATTEMPTS: usize = 3;

impl Rules {
    /// The fence, in YAML: a ValidatingAdmissionPolicy and its binding, which keep a Standby from running Jobs.
    pub const FENCE: &str = include_str!("fence.yaml");

    /// Whether the cluster now enforces the admission policy that keeps a Standby from running Jobs, as shown by a dry
    /// run that the policy denies.
    ///
    /// A stored policy proves nothing: admission can be turned off, and can miss changes of the marker.
    ///
    /// # Errors
    /// The API server gave no verdict.
    pub(crate) async fn is_fenced(api: &Api) -> Result<bool, ApiError> {
        let path = CONFIG_MAPS.path(pair::NAMESPACE, "", "") + "?dryRun=All";
        let probe = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": PROBE}});
        for _ in 0..ATTEMPTS {
            let request = http::Request::post(&path)
                .header(http::header::CONTENT_TYPE, "application/json")
                .body(probe.to_string().into_bytes())
                .map_err(|error| ApiError::unreachable(error.to_string()))?;
            match api.request::<IgnoredAny>(request).await {
                Ok(_) => break,
                Err(error) if STARTING.iter().any(|text| error.message.contains(text)) => return Err(error),
                Err(error) if error.message.contains(DENIAL) => return Ok(true),
                Err(error) if matches!(error.code, 400 | 403..=405 | 409 | 422) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Returns these rules with Jobs and CronJobs included if an admission policy keeps `api`'s cluster from running
    /// them, and left out if not.
    pub(in crate::sync) async fn with_fence_of(self, api: &Api) -> Result<Self, ApiError> {
        let defaults = if Self::is_fenced(api).await? { Defaults::Fenced } else { Defaults::Unfenced };
        Ok(Self { defaults, ..self })
    }

    /// Returns the ignore prefixes for Jobs or CronJobs in replicated namespaces. The Standby's admission policy also
    /// blocks its own Jobs there, which the rule's author may not expect.
    pub(in crate::sync) fn ignored_but_fenced(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter().filter(|rule| {
            let path = &rule.pattern[self.root.len()..];
            self.defaults == Defaults::Fenced
                && rule.kind == RuleKind::IgnorePrefix
                && matches!(path.split('/').next(), Some("jobs" | "cronjobs"))
                && self.local_namespace(rule.pattern.as_bytes()).is_none()
        })
    }

    /// Returns these rules with the kinds included that are left out by default only for safety, such as Jobs and
    /// volumes, so that a check can count them.
    pub(in crate::sync) fn unguarded(&self) -> Self {
        Self { defaults: Defaults::FirstRelease, ..self.clone() }
    }
}
