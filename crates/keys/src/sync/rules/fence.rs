//! The admission policy that keeps a Standby from running Jobs, and the test that it is in effect.

use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS};
use serde::de::IgnoredAny;
use serde_json::json;

use super::super::pair;
use super::{Defaults, Rules};

const PROBE: &str = "coffer-standby-probe";
const DENIAL: &str = "ValidatingAdmissionPolicy 'coffer-standby'";
/// An API server that has just started denies everything with this message.
const STARTING: &str = "not yet ready to handle request";

impl Rules {
    /// The fence's ValidatingAdmissionPolicy and binding, in YAML.
    pub const FENCE: &str = include_str!("../../../../../deploy/sync/fence.yaml");

    /// Whether the cluster enforces the fence now, as shown by a dry run that the fence denies.
    ///
    /// A stored policy proves nothing: admission can be turned off, and can miss changes of the marker.
    ///
    /// # Errors
    /// The API server gave no verdict.
    pub async fn is_fenced(api: &Api) -> Result<bool, ApiError> {
        let path = CONFIG_MAPS.path(pair::NAMESPACE, "", "") + "?dryRun=All";
        let probe = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": PROBE}});
        let request = http::Request::post(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(probe.to_string().into_bytes())
            .map_err(|error| ApiError::unreachable(error.to_string()))?;
        match api.request::<IgnoredAny>(request).await {
            Ok(_) => Ok(false),
            Err(error) if error.message.contains(DENIAL) => Ok(true),
            Err(error) if error.message.contains(STARTING) => Err(error),
            Err(error) if matches!(error.code, 400 | 403..=405 | 409 | 422) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Copies Jobs and CronJobs if `api` enforces the fence.
    pub(in crate::sync) async fn with_fence_of(self, api: &Api) -> Result<Self, ApiError> {
        let defaults = if Self::is_fenced(api).await? { Defaults::Fenced } else { Defaults::Unfenced };
        Ok(Self { defaults, ..self })
    }

    /// The same rules, but with every kind that is left out only to protect the Active.
    pub(in crate::sync) fn unguarded(&self) -> Self {
        Self { defaults: Defaults::FirstRelease, ..self.clone() }
    }
}
