//! Accepts or rejects the request of `coffer rotate`, which cannot know the operator's namespaces.

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ApiError;
use coffer_runtime::events::Severity;
use serde_json::json;

use super::controller::Controller;
use crate::credential::act::searches::UNCOVERED;
use crate::credential::ledger::owner::Request;

impl Controller {
    /// Accepts or rejects a pending rotation request, and returns whether there was one. A rejection leaves the
    /// object as it was before the request, so it causes no refresh. An emergency revokes in every namespace.
    pub(super) async fn take_request(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let Some(request) = Request::of(object) else { return Ok(false) };
        let is_covered = self.shared.rotations_in(&object.key.namespace).is_some();
        let is_accepted = is_covered || request.is_emergency();
        let annotations = if is_accepted {
            request.accepted(is_covered, self.shared.clock.now())
        } else {
            Request::rejected()
        };
        let patch =
            json!({"metadata": {"resourceVersion": object.resource_version, "annotations": annotations}});
        self.patch(&object.key, "", &patch).await?;
        if !is_accepted {
            self.event(object, Severity::Warning, "RotationRejected", UNCOVERED);
        }
        Ok(true)
    }
}
