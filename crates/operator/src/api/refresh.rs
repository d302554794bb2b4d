//! Brings the next refresh of an ExternalSecret forward.

use coffer_model::annotations::NOTIFIED;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::ApiError;
use coffer_types::time::Timestamp;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::context::shared::{FIELD_MANAGER, Shared};

/// Whether a notification may bring the next refresh forward. It never overrides a refresh policy or a sync
/// window, and never regenerates a password.
pub(crate) fn may_refresh(spec: &Spec, now: Timestamp) -> bool {
    spec.is_periodic()
        && !spec.has_generators()
        && spec.windows.as_ref().is_none_or(|windows| windows.blocked_for(now).is_none())
}

/// Makes `object` refresh with a fresh read, by annotating it. The caller checks with [`may_refresh`] that its spec
/// allows that.
pub(crate) async fn request_refresh(shared: &Shared, object: &ExternalSecret) -> Result<(), ApiError> {
    let now = shared.clock.now().to_string();
    let patch = json!({"metadata": {"uid": object.uid, "annotations": {NOTIFIED: now}}});
    let api = &shared.api;
    api.merge_patch::<IgnoredAny>(&EXTERNAL_SECRETS, &object.key, "", &patch, FIELD_MANAGER).await.map(drop)
}
