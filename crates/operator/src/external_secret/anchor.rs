//! A second owner for a Secret that cannot be written again.
//!
//! The garbage collector does not wait for the finalizer in a foreground deletion, but it spares an object that has
//! another owner. That leaves the decision to [`super::release`].

use coffer_model::Object;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ApiError, NAMESPACES, ObjectKey, SECRETS, SERVICE_ACCOUNTS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use serde::de::IgnoredAny;

use super::controller::Controller;
use super::{origin, takeover, target};
use crate::caches::{SecretMeta, is_anchor};
use crate::shared::FIELD_MANAGER;

impl Controller {
    /// Gives the Secret of `object` an anchor if it needs one, and removes one that it no longer needs.
    pub(super) async fn anchor(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let key = object.target();
        if !self.shared.caches.secrets.get(&key).is_some_and(|meta| may_be_wrong(object, &key, &meta)) {
            return Ok(());
        }
        let Some(mut secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? else { return Ok(()) };
        // After the start of a deletion, an anchor without a controller is what `release` needs to see.
        let is_controlled = target::is_controlled_by(&secret, object);
        if !is_controlled && !self.is_alive_now(object).await? {
            return Ok(());
        }
        let Some(object) = self.alive(object) else { return Ok(()) };
        let is_needed = is_controlled
            && (takeover::has_generated_values(&object, Some(&secret))
                || origin::must_stay(&object, &secret));
        if remove(&mut secret.metadata) == is_needed {
            return Ok(());
        }
        if is_needed {
            let Some(anchor) = self.find_anchor(&key.namespace).await? else { return Ok(()) };
            secret.metadata.owner_references.get_or_insert_default().push(anchor);
        }
        // Under the manager of the values, the time of this write would look like that of a rotation.
        self.shared.api.update::<IgnoredAny>(&SECRETS, &key, &secret, FIELD_MANAGER).await.map(drop)
    }

    /// Asks the API server, because the watch of Secrets can be ahead of that of ExternalSecrets.
    async fn is_alive_now(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let found = self.shared.look_up(&EXTERNAL_SECRETS, &object.key).await?.map(|it| it.metadata);
        Ok(found.is_some_and(|it| it.uid.as_ref() == Some(&object.uid) && it.deletion_timestamp.is_none()))
    }

    /// The namespace or, for a role that is limited to it, its default ServiceAccount.
    async fn find_anchor(&self, namespace: &str) -> Result<Option<OwnerReference>, ApiError> {
        let (kind, found) = match self.shared.look_up(&NAMESPACES, &ObjectKey::new("", namespace)).await {
            Err(error) if error.code == 403 => {
                let key = ObjectKey::new(namespace, "default");
                (SERVICE_ACCOUNTS.kind, self.shared.api.get::<Object>(&SERVICE_ACCOUNTS, &key).await)
            }
            found => (NAMESPACES.kind, found),
        };
        let found = match found {
            Err(error) if error.code == 403 => None,
            found => found?,
        };
        if found.is_none() {
            tracing::warn!(namespace, "found no second owner that protects Secrets in a foreground deletion");
        }
        Ok(found.map(|Object { metadata, .. }| OwnerReference {
            api_version: "v1".to_owned(),
            kind: kind.to_owned(),
            name: metadata.name.unwrap_or_default(),
            uid: metadata.uid.unwrap_or_default(),
            controller: Some(false),
            block_owner_deletion: Some(false),
        }))
    }
}

/// Whether the Secret `key` may lack an anchor that `owner` needs, or have one that it does not.
pub(super) fn may_be_wrong(owner: &ExternalSecret, key: &ObjectKey, meta: &SecretMeta) -> bool {
    if owner.spec.is_err() || !owner.targets_secret(key) {
        return false;
    }
    let is_owner = owner.spec.as_deref().is_ok_and(|spec| spec.target.creation == CreationPolicy::Owner);
    if meta.controller != owner.uid || !is_owner {
        let label = || hash::owner_label(&owner.key.namespace, &owner.key.name);
        return meta.anchored && meta.controller.is_empty() && meta.created_by == label();
    }
    meta.anchored
        != (takeover::has_generated_values(owner, None) || meta.taken_over && !takeover::is_adopted(owner))
}

/// Returns whether there was an anchor.
pub(super) fn remove(metadata: &mut ObjectMeta) -> bool {
    let references = metadata.owner_references.as_mut();
    references.is_some_and(|references| 0 < references.extract_if(.., |it| is_anchor(it)).count())
}
