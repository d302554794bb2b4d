//! Corrects the marks of deployment tools on a target without an owner. That cannot wait for a refresh, which may fail
//! or never come, while the tool may delete the target at its next sync.

use coffer_model::annotations::MANAGED_LABEL;
use coffer_model::hash;
use coffer_resolver::bookkeeping;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ApiError, SECRETS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde::de::IgnoredAny;
use serde_json::json;

use super::controller::Controller;
use super::observe::Target;
use crate::context::shared::FIELD_MANAGER;

impl Controller {
    /// Corrects the tracking labels and annotations of deployment tools, such as Argo CD, on a target that `object`
    /// does not own, so that no tool prunes it. The target is read only once after a start, after each edit of
    /// `object`, and after the Secret has been recreated.
    pub(super) async fn correct_marks(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let Ok(spec) = &object.spec else { return Ok(()) };
        let is_disabled = spec.target.manifest.is_some() && !self.shared.settings.generic_targets;
        if is_disabled
            || spec.target.creation == CreationPolicy::Owner
            || !bookkeeping::may_need_correction(object)
        {
            return Ok(());
        }

        let key = object.target();
        let target_uid = self.shared.caches.secrets.get(&key).map(|it| it.uid.clone());
        let version = Some(hash::digest(&(&object.uid, object.synced_version(None), target_uid)));
        if self.with_memory(object, |memory| memory.marks_corrected == version) {
            return Ok(());
        }

        let api = &self.shared.api;
        let target = match Target::read(&self.shared, object, spec).await {
            Err(error) if error.is_not_found() => return Ok(()),
            target => target?,
        };
        // Under the manager of the values, the time of this write would look like that of a rotation.
        if let Some((resource, Some(mut generic))) = target.generic {
            let present = ObjectMeta::deserialize(&generic["metadata"]).unwrap_or_default();
            if let Some(metadata) = corrected(object, &present) {
                generic["metadata"] = json!(metadata);
                api.update::<IgnoredAny>(&resource, &key, &generic, FIELD_MANAGER).await?;
            }
        } else if let Some(mut secret) = target.secret
            && let Some(metadata) = corrected(object, &secret.metadata)
        {
            secret.metadata = metadata;
            api.update::<IgnoredAny>(&SECRETS, &key, &secret, FIELD_MANAGER).await?;
        }

        self.with_memory(object, |memory| memory.marks_corrected = version);
        Ok(())
    }
}

/// The target's metadata without the tracking labels and annotations for which a deployment tool would prune it.
/// Returns `None` if nothing changes, or if no operator has written the target.
fn corrected(object: &ExternalSecret, present: &ObjectMeta) -> Option<ObjectMeta> {
    present.labels.as_ref()?.get(MANAGED_LABEL)?;
    let mut wanted = present.clone();
    bookkeeping::correct(object, present, &mut wanted);
    wanted.annotations.take_if(|it| it.is_empty());
    (wanted != *present).then_some(wanted)
}
