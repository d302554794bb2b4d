//! Reads and writes of the target Secret.

use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, SECRETS};
use coffer_runtime::events::Severity;

use super::controller::Controller;
use super::machine::{self, Ending, Step};
use super::refresh::{End, failed};
use super::spec::{ExternalSecret, Spec};
use super::target::{self, Refusal, Wanted};
use super::template::Rendered;
use super::triggers::Link;
use crate::secret::Secret;
use crate::{hash, key_changes, wire};

impl Controller {
    /// Whether the Secret still is what was written. Reads it unless the watch shows the version that was last
    /// seen: a lagging watch must not cause a refresh, which would generate new passwords.
    pub(super) async fn is_secret_intact(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let key = object.target();
        if let Some((version, _)) = self.shared.caches.secrets.get_versioned(&key)
            && let Some(seen) = self.remember(object, |memory| memory.seen(&key, &version))
        {
            return Ok(seen.intact);
        }
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? else { return Ok(false) };
        let own = self.remember(object, |memory| memory.own.clone());
        let intact = target::is_intact(&secret, own.as_ref());
        self.remember(object, |memory| memory.saw(&key, secret.resource_version(), intact, None));
        Ok(intact)
    }

    /// Applies the creation and deletion policies. A template error counts only if `content` is needed.
    pub(super) async fn sync_secret(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        is_empty: bool,
        content: Result<Rendered, String>,
    ) -> End {
        let key = object.target();
        let version = self.shared.caches.secrets.get_versioned(&key).map(|(version, _)| version);
        match machine::fetched(is_empty, spec.target.deletion, spec.target.creation, version.is_some()) {
            Step::Leave(Ending::DeletionRefused) => {
                let (name, policy) = (&key.name, spec.target.creation.as_str());
                failed(
                    Ending::DeletionRefused,
                    format!("unable to delete secret {name}: creationPolicy={policy} is not Owner"),
                )
            }
            Step::Leave(ending) => ending.into(),
            Step::Delete => self.delete_target(object, &key).await,
            Step::Write { create, sweep } => {
                if let Err(end) = self.write(object, spec, content, version, create).await {
                    return end;
                }
                // The Secret under the old name goes only once the new one exists.
                if sweep && let Err(error) = self.sweep(object, &key).await {
                    return failed(Ending::SweepFailed, error.message);
                }
                End::written(&key.name)
            }
        }
    }

    async fn delete_target(&self, object: &ExternalSecret, key: &ObjectKey) -> End {
        match self.shared.api.delete(&SECRETS, key, Preconditions::default()).await {
            Ok(deleted) => {
                if deleted {
                    let text = "secret deleted due to DeletionPolicy=Delete";
                    self.event(object, Severity::Normal, "Deleted", text);
                }
                Ending::Deleted.into()
            }
            Err(error) => failed(Ending::DeleteFailed, error.to_string()),
        }
    }

    async fn write(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        content: Result<Rendered, String>,
        version: Option<String>,
        create: bool,
    ) -> Result<(), End> {
        let key = object.target();
        let fingerprint = content.as_ref().ok().map(|content| {
            hash::fingerprint(
                &(&object.uid, object.generation, &content.labels, &content.annotations),
                &content.data,
            )
        });
        let mut current: Option<Secret> = None;
        if let Some(version) = version {
            let seen = self.remember(object, |memory| memory.seen(&key, &version));
            if fingerprint.is_some() && seen.is_some_and(|seen| seen.content == fingerprint) {
                return Ok(());
            }
            current = self
                .shared
                .api
                .get(&SECRETS, &key)
                .await
                .map_err(|error| failed(Ending::WriteFailed, error.message))?;
        }
        if current.is_none() && !create {
            return Err(Ending::MergeTargetMissing.into());
        }
        let mut wanted = self.build(object, spec, content, current.as_ref())?;
        let recorded = current.as_ref().filter(|_| self.shared.options.record_key_changes);
        if let Some(current) = recorded {
            key_changes::keep(current, &mut wanted.secret);
        }
        let own = self.remember(object, |memory| memory.own.clone());
        if let Some(current) = &current
            && target::differs_for_others_only(current, &wanted, spec.target.creation, own.as_ref())
        {
            self.remember(object, |memory| memory.saw(&key, current.resource_version(), true, fingerprint));
            return Ok(());
        }
        if let Some(current) = recorded.filter(|current| !target::same(current, &wanted.secret)) {
            key_changes::record(current, &mut wanted.secret, self.shared.clock.now());
        }
        // The watch often tells of a write before it is answered.
        let mut writing = self.writing(object);
        let version = self.put(object, &key, current.as_ref(), &wanted.secret).await?;
        self.remember(object, |memory| {
            memory.saw(&key, &version, true, fingerprint);
            memory.own = Some(wanted.own);
        });
        writing.written = Some(version);
        Ok(())
    }

    fn build(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        content: Result<Rendered, String>,
        current: Option<&Secret>,
    ) -> Result<Wanted, End> {
        let name = object.target().name;
        let rejected = |ending, why: String| match current {
            Some(_) => failed(ending, format!("unable to mutate secret {name}: {why}")),
            None => failed(ending, why),
        };
        let content = match content {
            Err(_) if spec.target.immutable && current.is_some() => Rendered::default(),
            Err(why) => {
                return Err(rejected(Ending::TemplateFailed, format!("could not apply template: {why}")));
            }
            Ok(content) => content,
        };
        let wanted = target::build(object, spec, content, current).map_err(|refusal| match refusal {
            Refusal::OwnedByForeigner(why) => rejected(Ending::OwnedByForeigner, why),
            Refusal::OwnedByExternalSecret(why) => rejected(Ending::OwnedByExternalSecret, why),
            Refusal::Immutable(why) => failed(Ending::Immutable, why),
        })?;
        if !wanted.dropped.is_empty() {
            let keys = wanted.dropped.join(", ");
            if self.shared.settings.refuse_foreign_keys {
                let text = format!("refused to take over secret {name}: it has keys of others: {keys}");
                return Err(failed(Ending::Guarded, text));
            }
            let text = format!("keys of others were dropped from secret {name}: {keys}");
            self.event(object, Severity::Warning, "ForeignKeysDropped", text);
        }
        Ok(wanted)
    }

    /// Writes, unless nothing would change; the version of the Secret afterwards.
    async fn put(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        current: Option<&Secret>,
        wanted: &Secret,
    ) -> Result<String, End> {
        let (api, manager) = (&self.shared.api, target::field_manager(object, current));
        let (result, reason, text): (Result<wire::Object, _>, _, _) = match current {
            Some(current) if target::same(current, wanted) => {
                return Ok(current.resource_version().to_owned());
            }
            Some(_) => (api.update(&SECRETS, key, wanted, &manager).await, "Updated", "secret updated"),
            None => (api.create(&SECRETS, key, "", wanted, &manager).await, "Created", "secret created"),
        };
        match result {
            Ok(stored) => {
                self.event(object, Severity::Normal, reason, text);
                Ok(stored.metadata.resource_version.unwrap_or_default())
            }
            Err(error) if error.is_conflict() || error.is_already_exists() => Err(Ending::Conflict.into()),
            Err(error) => {
                let immutable = error.code == 422 && error.message.contains("is immutable when");
                let ending = if immutable { Ending::Immutable } else { Ending::WriteFailed };
                let why = without_rendered_text(&error.message);
                Err(match current {
                    Some(_) => failed(ending, format!("unable to update secret {}: {why}", key.name)),
                    None => failed(ending, why),
                })
            }
        }
    }

    /// Deletes Secrets that this ExternalSecret owned under another name.
    async fn sweep(&self, object: &ExternalSecret, target: &ObjectKey) -> Result<(), ApiError> {
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        let labelled = self.indexes.lock().get(&object.key.namespace, &Link::OwnerLabel(&label));
        for key in labelled {
            if key != *target
                && let Some(meta) =
                    self.shared.caches.secrets.get(&key).filter(|meta| meta.created_by == label)
                && self
                    .shared
                    .api
                    .delete(&SECRETS, &key, Preconditions { uid: &meta.uid, resource_version: "" })
                    .await?
            {
                self.event(object, Severity::Normal, "Deleted", "secret deleted because it was orphaned");
            }
        }
        Ok(())
    }
}

/// Cuts a validation message where the API server starts to quote a label, annotation or key, because a template
/// may have rendered it from a secret value.
fn without_rendered_text(message: &str) -> String {
    let labels = ["metadata.labels: Invalid value", "metadata.annotations: Invalid value"];
    let labels = labels.into_iter().filter_map(|text| Some((message.find(text)?, text)));
    let rules = ["a valid config key", "no more than 253", "must not be '.", "must not start with '..'"];
    let key = message.find("data[").filter(|_| rules.iter().any(|rule| message.contains(rule)));
    match labels.chain(key.map(|at| (at, "data: Invalid key"))).min() {
        Some((at, text)) => format!("{}{text}", &message[..at]),
        None => message.to_owned(),
    }
}
