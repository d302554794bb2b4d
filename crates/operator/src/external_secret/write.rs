//! Reads and writes of the target Secret.

use coffer_model::annotations::credentials::{self, Credentials};
use coffer_model::annotations::{self, HASH_ANNOTATION, key_changes};
use coffer_model::secret::Secret;
use coffer_model::{Object, hash};
use coffer_providers::contract::SecretMap;
use coffer_resolver::fetch::{EntryPath, ReadStores, Unmatched};
use coffer_resolver::render::Rendered;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_resolver::{Error, managed};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use coffer_types::time::Timestamp;

use super::controller::Controller;
use super::machine::{self, Ending, Step};
use super::own_source::OwnSource;
use super::provenance::{self, Provenance, Refresh};
use super::refresh::{End, failed};
use super::takeover::{self, Blocked, NothingOmitted, Replaceable};
use super::target::{self, Refusal, Wanted};
use super::{delete, origin};
use crate::generator::Delivery;

/// What a refresh has for the Secret.
pub(super) struct Fetched<'a> {
    /// A template error counts only if the content is needed.
    pub(super) content: Result<Rendered, Error>,
    /// The fetched values that no generator made; see [`takeover::stored_values`].
    pub(super) stored: SecretMap,
    /// See [`takeover::merges_random`].
    pub(super) merges_random: bool,
    pub(super) is_empty: bool,
    /// The entries that the store lacks.
    pub(super) absent: &'a [EntryPath],
    pub(super) unmatched: Unmatched,
    pub(super) stores: &'a ReadStores,
    /// The digest of the template texts, if their edits are followed.
    pub(super) templates: Option<String>,
    pub(super) refresh: Refresh<'a>,
}

impl Controller {
    /// Whether the Secret still is what was written. Reads it unless the watch shows the version that was last
    /// seen: a lagging watch must not cause a refresh, which would generate new passwords.
    pub(super) async fn is_secret_intact(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
    ) -> Result<bool, ApiError> {
        let key = object.target();
        if let Some((version, _)) = self.shared.caches.secrets.get_versioned(&key)
            && let Some(seen) = self.remember(object, |memory| memory.seen(&key, &version))
        {
            return Ok(seen.intact);
        }
        let Some(secret) = self.shared.api.get::<Secret>(&SECRETS, &key).await? else { return Ok(false) };
        Ok(self.examine(object, spec, &secret))
    }

    /// Whether `secret` is intact. The result is remembered for this version of it.
    pub(super) fn examine(&self, object: &ExternalSecret, spec: &Spec, secret: &Secret) -> bool {
        let (key, own) = (object.target(), self.remember(object, |memory| memory.own.clone()));
        // Two that want one key would repair it in turn forever, so that waits until the other is gone.
        let is_overwritten = spec.target.creation.keeps_foreign_keys()
            && !(spec.has_generators() || spec.renders_random)
            && own.as_ref().is_some_and(|own| !own.has_values_in(secret))
            && self.remember(object, |memory| memory.has_lost_neighbour);
        let intact = !is_overwritten && target::is_intact(object, spec, secret, own.as_ref());
        let found = (intact
            && own.is_none()
            && (provenance::is_needed(spec) || spec.target.creation == CreationPolicy::Owner))
            .then(|| target::Own::found(object, secret));
        let living = &self.shared.caches.external_secrets;
        let is_unaccepted = Provenance::unaccepted(object, spec, living, secret).is_some();
        self.remember(object, |memory| {
            memory.saw(&key, secret.resource_version(), intact, None);
            memory.awaits_acceptance |= is_unaccepted;
            memory.has_lost_neighbour = is_overwritten;
            memory.saw_provenance(object, secret);
            if let Some(found) = found {
                memory.own = found;
            }
        });
        intact
    }

    /// Applies the creation and deletion policies.
    pub(super) async fn sync_secret(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        fetched: Fetched<'_>,
    ) -> End {
        let key = object.target();
        let version = self.shared.caches.secrets.get_versioned(&key).map(|(version, _)| version);
        let has_earlier =
            || object.previous_target().is_some_and(|key| self.shared.caches.secrets.get(&key).is_some());
        match machine::fetched(
            fetched.is_empty,
            spec.target.deletion,
            spec.target.creation,
            version.is_some(),
        ) {
            Step::Leave(Ending::DeletionRefused) => {
                let (name, policy) = (&key.name, spec.target.creation.as_str());
                failed(
                    Ending::DeletionRefused,
                    format!("unable to delete secret {name}: creationPolicy={policy} is not Owner"),
                )
            }
            Step::Leave(ending) => ending.into(),
            Step::Delete if has_earlier() => {
                let why = "the store returned no values for the renamed target, so the earlier secret stays";
                failed(Ending::DeletionRefused, why).saying(format!(": {why}"))
            }
            Step::Delete => self.delete_target(object, &key, fetched.stores).await,
            Step::Write { create, sweep } => {
                if sweep && let Err(end) = self.check_rename(object, spec, &fetched).await {
                    return end;
                }
                let (end, delivery) = match self.write(object, spec, fetched, version, create).await {
                    Ok(written) => written,
                    Err(end) => return end,
                };
                // The Secret under the old name goes only once the new one exists.
                if sweep && let Err(error) = self.sweep(object, &key).await {
                    return failed(Ending::SweepFailed, error.message).with(delivery);
                }
                end.with(delivery)
            }
        }
    }

    /// Fails if the Secret under the earlier name would be deleted with keys of others, with ones that the store
    /// may lack, or with lasting values.
    async fn check_rename(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        fetched: &Fetched<'_>,
    ) -> Result<(), End> {
        let previous = object.previous_target().filter(|_| !takeover::is_adopted(object));
        let (Some(key), Ok(content)) = (previous, &fetched.content) else { return Ok(()) };
        let earlier = self.shared.api.get::<Secret>(&SECRETS, &key).await;
        let earlier = earlier.map_err(|error| failed(Ending::WriteFailed, error.message))?;
        let Some(earlier) = earlier.filter(|it| delete::may_delete(object, it)) else { return Ok(()) };
        let own = managed::Owned::of(object, &earlier).data;
        let differs = |key: &String| earlier.data.get(key) != content.data.get(key);
        let mut lost = earlier.data.keys().filter(|key| !content.data.contains_key(*key)).peekable();
        let (ending, why) = if (fetched.is_empty || !fetched.absent.is_empty()) && lost.peek().is_some() {
            (Ending::FetchFailed, "keys that the store may lack. Check the remote keys")
        } else if lost.any(|key| !own.contains(key)) {
            (Ending::Guarded, "keys of others. Remove those keys")
        } else if !takeover::generates_once(spec) && Provenance::lasting(&earlier, object).iter().any(differs)
            || Provenance::made_once(&earlier, object, spec).iter().any(differs)
        {
            (Ending::Guarded, "values that were generated once. Undo the edit")
        } else {
            return Ok(());
        };
        let why = format!("the rename would delete secret {} with {why}, or restore target.name", key.name);
        Err(failed(ending, &why).saying(format!(": {why}")))
    }

    /// Restores the owner reference and the labels of a Secret whose values are in order. With a `start`, its
    /// interval counts from then. If it `relabels`, the Secret also gets the plain metadata of `spec`.
    pub(super) async fn mark(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        current: &Secret,
        start: Option<Timestamp>,
        relabels: bool,
    ) -> Result<(), End> {
        let mut wanted = current.clone();
        if relabels {
            object.relabel(spec, &mut wanted);
        }
        if let Some(time) = start {
            Provenance::start_interval(object, spec, time, &mut wanted);
        }
        if start.is_some() || spec.refresh == RefreshPolicy::OnChange {
            Provenance::end_once(object, &mut wanted);
        }
        let hash = current.annotation(HASH_ANNOTATION).map(str::to_owned);
        let hash = hash
            .or_else(|| target::written_hash(object, current))
            .unwrap_or_else(|| hash::data_hash(&current.data));
        target::mark(&mut wanted.metadata, object, spec.target.creation, hash)
            .map_err(|refusal| refused(object, refusal))?;
        origin::record(object, spec, current, &mut wanted);
        let living = &self.shared.caches.external_secrets;
        if let Some(record) = Provenance::of_predecessor(current, object, spec, living) {
            self.record_credentials(object, record.credentials(object, current).as_ref(), &mut wanted);
            record.write(object, spec, living, Some(current), &mut wanted);
        }
        let is_unaccepted = Provenance::unaccepted(object, spec, living, &wanted).is_some();
        self.remember(object, |memory| memory.awaits_acceptance |= is_unaccepted);
        self.put(object, &object.target(), Replaceable::with_same_values(current, &wanted), &wanted)
            .await
            .map(drop)
    }

    async fn write(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        fetched: Fetched<'_>,
        version: Option<String>,
        create: bool,
    ) -> Result<(End, Delivery), End> {
        let key = object.target();
        let Fetched {
            content,
            stored,
            merges_random,
            is_empty,
            absent,
            unmatched,
            stores,
            templates,
            refresh,
        } = fetched;
        let fingerprint = content.as_ref().ok().map(|content| {
            hash::fingerprint(
                &(
                    &object.uid,
                    object.generation,
                    &content.labels,
                    &content.annotations,
                    &unmatched,
                    stores.record(),
                    &templates,
                    refresh.credentials.as_ref().map(|it| serde_json::to_string(it).ok()),
                ),
                &content.data,
            )
        });
        let mut current: Option<Secret> = None;
        if let Some(version) = version {
            let seen = self.remember(object, |memory| memory.seen(&key, &version));
            if fingerprint.is_some() && seen.is_some_and(|seen| seen.content == fingerprint) {
                return Ok((End::written(&key.name), Delivery::Complete));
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
        let record = content.as_ref().ok().filter(|_| provenance::is_needed(spec));
        let record = record.map(|content| Provenance::new(object, spec, &refresh, (&content.data, &stored)));
        let omits = record.as_ref().is_some_and(|record| !record.carries(&refresh));
        let whole = takeover::check_omission(object, spec, omits)
            .map_err(|text| failed(Ending::SpecRefused, &text).saying(text))?;
        let kept = current.as_ref().filter(|_| spec.target.immutable).and_then(|current| match &content {
            Ok(content) if target::holds(object, spec, current, &content.data) => None,
            Ok(_) => Some(End::kept(&key.name)),
            Err(_) => Some(End::kept(&key.name).saying(". Its template fails, so correct that first")),
        });
        let generates = spec.renders_random || refresh.has_new_values();
        let own_source = Box::pin(OwnSource::find(&self.shared, object, spec, current.as_ref())).await;
        let own_source = own_source.map_err(|why| failed(Ending::FetchFailed, why))?;
        let write = current.as_ref().map(|existing| takeover::Write {
            owner: object,
            spec,
            existing,
            stored: &stored,
            living: &self.shared.caches.external_secrets,
            generates,
            merges_random,
            lacks_entries: is_empty || !absent.is_empty(),
            absent,
            unmatched: &unmatched,
            stores,
            own_source: &own_source,
            templates: templates.as_deref(),
            refuse_foreign_keys: self.shared.settings.refuse_foreign_keys,
        });
        let (mut wanted, replaced) =
            self.build(object, spec, content, whole, write.as_ref(), kept.is_some())?;
        if let Some(current) = &current {
            origin::record(object, spec, current, &mut wanted.secret);
        }
        // An immutable target keeps its values.
        let takes_values = current.is_none() || !spec.target.immutable;
        let delivery = if takes_values { Delivery::Complete } else { Delivery::NotWanted };
        // A remembered fingerprint claims that the Secret holds this content.
        let fingerprint = fingerprint.filter(|_| takes_values || (kept.is_none() && !spec.has_generators()));
        let end = kept.unwrap_or_else(|| End::written(&key.name));
        if let Some(record) = record.filter(|_| takes_values) {
            record.write(
                object,
                spec,
                &self.shared.caches.external_secrets,
                current.as_ref(),
                &mut wanted.secret,
            );
        } else if takes_values {
            Provenance::release_keys(object, &mut wanted.secret);
        }
        if takes_values {
            unmatched.write(object, &mut wanted.secret);
            self.record_credentials(object, refresh.credentials.as_ref(), &mut wanted.secret);
            record_templates(object, templates.clone(), current.as_ref(), &mut wanted.secret);
            if spec.target.creation.keeps_foreign_keys() {
                super::merged::record(object, &wanted.own.keys, current.as_ref(), &mut wanted.secret);
            }
        }
        record_stores(object, stores, &mut wanted.secret);
        let recorded = current.as_ref().filter(|_| self.shared.settings.record_key_changes);
        if let Some(current) = recorded {
            key_changes::keep(current, &mut wanted.secret);
        }
        let own = self.remember(object, |memory| memory.own.clone());
        if let Some(current) = &current
            && target::differs_for_others_only(current, &wanted, spec.target.creation, own.as_ref())
        {
            self.remember(object, |memory| memory.saw(&key, current.resource_version(), true, fingerprint));
            return Ok((end, delivery));
        }
        if let Some(current) = recorded.filter(|current| !target::same(current, &wanted.secret)) {
            key_changes::record(current, &mut wanted.secret, self.shared.clock.now());
        }
        // The watch often tells of a write before it is answered.
        let mut writing = self.writing(object);
        let version = self.put(object, &key, replaced, &wanted.secret).await?;
        self.remember(object, |memory| {
            memory.saw(&key, &version, true, fingerprint);
            memory.saw_provenance(object, &wanted.secret);
            (memory.own, memory.has_lost_neighbour) = (Some(wanted.own), false);
        });
        writing.written = Some(version);
        if let Some(keys) = write.and_then(|write| write.merged_over(&wanted.secret)) {
            let text = format!("values of others were replaced in secret {}: {keys}", key.name);
            self.event(object, Severity::Warning, "ForeignValuesReplaced", text);
        }
        let has_lost = |current: &Secret| {
            let has_all =
                Provenance::of(current, object).is_some_and(|it| it.has_generated_values_in(current));
            !has_all && takeover::is_repair(object, spec)
        };
        let was_lost = || takeover::has_synced(object) && current.as_ref().is_none_or(has_lost);
        if generates && takes_values && takeover::generates_once(spec) && was_lost() {
            let text =
                format!("the generated values of secret {} were lost, so new ones were written", key.name);
            self.event(object, Severity::Warning, "Regenerated", text);
        }
        Ok((end, delivery))
    }

    fn record_credentials(&self, object: &ExternalSecret, record: Option<&Credentials>, wanted: &mut Secret) {
        wanted
            .metadata
            .annotations
            .get_or_insert_default()
            .remove(&credentials::annotation(&object.key.name));
        if let Some(record) = record {
            record.write(&mut wanted.metadata, &object.key.name);
            self.remember(object, |memory| memory.has_credentials |= record.expires().is_some());
        }
    }

    fn build<'a>(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        content: Result<Rendered, Error>,
        _: NothingOmitted,
        write: Option<&takeover::Write<'a>>,
        keeps_values: bool,
    ) -> Result<(Wanted, Option<Replaceable<'a>>), End> {
        let (name, current) = (object.target().name, write.map(|write| write.existing));
        let rejected = |ending, why: String| match current {
            Some(_) => failed(ending, format!("unable to mutate secret {name}: {why}")),
            None => failed(ending, why),
        };
        let mut content = match content {
            Err(_) if spec.target.immutable && current.is_some() => Rendered::default(),
            Err(why) => {
                return Err(rejected(Ending::TemplateFailed, format!("could not apply template: {why}")));
            }
            Ok(content) => content,
        };
        write.inspect(|write| write.keep_merged(&mut content.data));
        let lacking = target::key_required_by_type(spec, &content.data);
        let wanted =
            target::build(object, spec, content, current).map_err(|refusal| match (refusal, lacking) {
                // The owner's deletion would take this one for able to create the Secret.
                (Refusal::OwnedByExternalSecret(_), Some(key)) => {
                    let why = format!("its type needs the key {key}");
                    rejected(Ending::TemplateFailed, why.clone()).saying(format!(": {why}"))
                }
                (refusal, _) => refused(object, refusal),
            })?;
        let Some(write) = write else { return Ok((wanted, None)) };
        let replaced = write.check(&wanted, keeps_values).map_err(|blocked| {
            let (ending, verb) = match blocked {
                Blocked::Unmatched { .. } | Blocked::NeverFound(_) => (Ending::FetchFailed, "update"),
                Blocked::OwnSource(_) => (Ending::Guarded, "update"),
                _ => (Ending::Guarded, "take over"),
            };
            failed(ending, format!("refused to {verb} secret {name}: {blocked}"))
                .saying(format!(": {blocked}"))
        })?;
        let dropped = replaced.dropped();
        if !dropped.is_empty() {
            let text = format!("keys of others were dropped from secret {name}: {}", dropped.join(", "));
            self.event(object, Severity::Warning, "ForeignKeysDropped", text);
        }
        Ok((wanted, Some(replaced)))
    }

    /// Writes, unless nothing would change; the version of the Secret afterwards. Without a proof, it can only create.
    pub(super) async fn put(
        &self,
        object: &ExternalSecret,
        key: &ObjectKey,
        replaced: Option<Replaceable<'_>>,
        wanted: &Secret,
    ) -> Result<String, End> {
        let current = replaced.as_ref().map(Replaceable::secret);
        let (api, manager) = (&self.shared.api, managed::field_manager(object, current));
        let (result, reason, text): (Result<Object, _>, _, _) = match current {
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
                let end = match current {
                    Some(_) => failed(ending, format!("unable to update secret {}: {why}", key.name)),
                    None => failed(ending, why),
                };
                Err(end.with(delivery_after(&error)))
            }
        }
    }
}

fn record_stores(owner: &ExternalSecret, stores: &ReadStores, wanted: &mut Secret) {
    let (annotations, name) =
        (wanted.metadata.annotations.get_or_insert_default(), ReadStores::annotation(owner));
    annotations.remove(&name);
    annotations.extend(stores.record().map(|digest| (name, digest)));
}

/// A Secret without the record gets it with its next new value, so that a switch of operators causes no write.
fn record_templates(
    owner: &ExternalSecret,
    digest: Option<String>,
    current: Option<&Secret>,
    wanted: &mut Secret,
) {
    let Some(digest) = digest else { return };
    let name = annotations::templates(&owner.key.name);
    if current.is_none_or(|current| current.data != wanted.data || current.annotation(&name).is_some()) {
        wanted.metadata.annotations.get_or_insert_default().insert(name, digest);
    }
}

pub(super) fn refused(object: &ExternalSecret, refusal: Refusal) -> End {
    let (ending, why) = match refusal {
        Refusal::OwnedByForeigner(why) => (Ending::OwnedByForeigner, why),
        Refusal::OwnedByExternalSecret(why) => (Ending::OwnedByExternalSecret, why),
        Refusal::Immutable(why) => return failed(Ending::Immutable, why),
    };
    failed(ending, format!("unable to mutate secret {}: {why}", object.target().name))
}

/// A write may have been applied unless the API server rejected it.
pub(super) fn delivery_after(error: &ApiError) -> Delivery {
    if (400..500).contains(&error.code) && error.code != 408 {
        Delivery::Rejected
    } else {
        Delivery::Uncertain
    }
}

/// Cuts a validation message where the API server starts to quote a label, annotation or key, because a template
/// may have rendered it from a secret value.
pub(super) fn without_rendered_text(message: &str) -> String {
    let labels = ["metadata.labels: Invalid value", "metadata.annotations: Invalid value"];
    let labels = labels.into_iter().filter_map(|text| Some((message.find(text)?, text)));
    let rules = ["a valid config key", "no more than 253", "must not be '.", "must not start with '..'"];
    let key = message.find("data[").filter(|_| rules.iter().any(|rule| message.contains(rule)));
    match labels.chain(key.map(|at| (at, "data: Invalid key"))).min() {
        Some((at, text)) => format!("{}{text}", &message[..at]),
        None => message.to_owned(),
    }
}
