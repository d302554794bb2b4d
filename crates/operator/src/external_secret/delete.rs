//! Deletions of Secrets, each with the proof that its ExternalSecret wrote and controls it.

use coffer_model::annotations::TAKEN_OVER;
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_resolver::fetch::ReadStores;
use coffer_resolver::managed;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, SECRETS};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::machine::Ending;
use super::refresh::{End, failed};
use super::triggers::Link;
use super::{origin, takeover, target};

/// Why a store without values deletes no target after [`takeover::has_untried_edit`].
pub(crate) const UNTRIED: &str =
    "it has not synced since the ExternalSecret or its store was created or edited";

/// One version of a Secret that an ExternalSecret wrote and controls.
struct Controlled {
    uid: String,
    resource_version: String,
}

impl Controlled {
    /// A copy keeps the labels and the owner reference of its original, but not its field manager.
    fn check(owner: &ExternalSecret, secret: &Secret) -> Option<Self> {
        let (metadata, manager) = (&secret.metadata, managed::field_manager(owner, Some(secret)));
        let managers = metadata.managed_fields.as_deref().unwrap_or_default();
        let wrote =
            managers.is_empty() || managers.iter().any(|entry| entry.manager.as_ref() == Some(&manager));
        (wrote && target::is_controlled_by(secret, owner)).then(|| Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            resource_version: secret.resource_version().to_owned(),
        })
    }
}

pub(crate) fn may_delete(owner: &ExternalSecret, secret: &Secret) -> bool {
    Controlled::check(owner, secret).is_some() && !origin::must_stay(owner, secret)
}

#[derive(PartialEq, Eq)]
pub(super) enum Deletion {
    Done,
    Absent,
    NotOurs,
    /// The Secret was taken over, so it stays.
    TakenOver,
}

impl Controller {
    /// Applies `deletionPolicy: Delete` after the store returned no values.
    pub(super) async fn delete_target(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        stores: &ReadStores,
    ) -> End {
        let secret = match self.shared.api.get::<Secret>(&SECRETS, key).await {
            Ok(Some(secret)) => secret,
            Ok(None) => return Ending::Deleted.into(),
            Err(error) => return failed(Ending::DeleteFailed, error.to_string()),
        };
        let recorded = secret.annotation(&ReadStores::annotation(object));
        if takeover::has_untried_edit(object, stores, recorded) && may_delete(object, &secret) {
            return untried("secret", &key.name);
        }
        match self.dispose(object, key, secret).await {
            Ok(Deletion::Done) => {
                self.event(
                    object,
                    Severity::Normal,
                    "Deleted",
                    "secret deleted due to DeletionPolicy=Delete",
                );
                Ending::Deleted.into()
            }
            Ok(Deletion::Absent) => Ending::Deleted.into(),
            Ok(Deletion::NotOurs) => not_ours("secret", &key.name),
            Ok(Deletion::TakenOver) => refused("secret", &key.name, "it existed before it was taken over"),
            Err(error) if error.is_conflict() => Ending::Conflict.into(),
            Err(error) => failed(Ending::DeleteFailed, error.to_string()),
        }
    }

    /// Deletes Secrets that this ExternalSecret wrote under another name, and releases those that it only claimed.
    pub(super) async fn sweep(&self, object: &ExternalSecret, target: &ObjectKey) -> Result<(), ApiError> {
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        let labelled = self.indexes.lock().get(&object.key.namespace, &Link::OwnerLabel(&label));
        for key in labelled {
            if key != *target
                && self.shared.caches.secrets.get(&key).is_some_and(|meta| meta.controller == object.uid)
                && let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await?
                && self.dispose(object, &key, secret).await? == Deletion::Done
            {
                self.event(object, Severity::Normal, "Deleted", "secret deleted because it was orphaned");
            }
        }
        Ok(())
    }

    pub(super) async fn delete_own(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
    ) -> Result<Deletion, ApiError> {
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, key).await? else {
            return Ok(Deletion::Absent);
        };
        self.dispose(object, key, secret).await
    }

    /// Deletes a Secret that `object` controls, or releases it if it was taken over.
    pub(super) async fn dispose(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        secret: Secret,
    ) -> Result<Deletion, ApiError> {
        let Some(proof) = Controlled::check(object, &secret) else {
            // The annotation outlasts the release, so a retry gives the same reason.
            let is_taken_over = secret.annotation(TAKEN_OVER).is_some();
            return Ok(if is_taken_over { Deletion::TakenOver } else { Deletion::NotOurs });
        };
        if origin::must_stay(object, &secret) {
            return self.give_back(object, key, secret).await.map(|()| Deletion::TakenOver);
        }
        let preconditions = Preconditions { uid: &proof.uid, resource_version: &proof.resource_version };
        let deleted = self.shared.api.delete(&SECRETS, key, preconditions).await?;
        Ok(if deleted { Deletion::Done } else { Deletion::Absent })
    }
}

pub(super) fn not_ours(kind: &str, name: &str) -> End {
    refused(kind, name, "this ExternalSecret did not write it")
}

pub(super) fn untried(kind: &str, name: &str) -> End {
    refused(kind, name, UNTRIED)
}

fn refused(kind: &str, name: &str, cause: &str) -> End {
    let why = format!(
        "unable to delete {kind} {name}: {cause}. The store returned no values; \
         check the remote keys, or delete it by hand"
    );
    failed(Ending::DeletionRefused, why).saying(": the store returned no values; check the remote keys")
}
