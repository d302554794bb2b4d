//! One refresh: observe, produce, decide, act.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::login::Checked;
use coffer_model::hash;
use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::budget::Budget;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::fetch::Fetched;
use coffer_resolver::spec::{CreationPolicy, DeletionPolicy, ExternalSecret, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::controller::Controller;
use super::decide::{Action, Decision, decide};
use super::due::Due;
use super::end::{End, absent_optional_entries, failed, fetch_failed, refused};
use super::indexes::Link;
use super::machine::{self, Ending, Step, Why};
use super::observe::{self, Observed, Target};
use super::produce::{self, Product};
use super::refusal::{Hold, named};
use super::standing::CredentialStatus;
use super::{act, generic, restored, target};
use crate::api::conditions::LACKS_ENTRIES;
use crate::api::denial::is_denial;
use crate::credential::act::in_place::PasswordChange;
use crate::credential::act::issue::{Delivery, Issuer, Run};
use crate::credential::act::undo::keep_original;
use crate::credential::ledger::companion;
use crate::credential::ledger::owner::has_moved;
use crate::credential::ledger::record::Destination;
use crate::credential::observe::login::Change;
use crate::credential::plan::previous::Reserved;
use crate::generated::{self, Class, Entry, NextGeneration, Stored, Trigger, writer};
use crate::generator::{self, Resolved};
use crate::internal;
use crate::internal::retention::{Note, Origin};

/// A refresh that is due.
#[derive(Clone, Copy)]
struct Refresh<'a> {
    controller: &'a Controller,
    object: &'a ExternalSecret,
    spec: &'a Spec,
    why: Why,
    credential_status: &'a CredentialStatus,
    cancelled: &'a CancellationToken,
}

impl Controller {
    /// Refreshes `object` if that is due, and writes the result into its status. Returns when to reconcile again, and
    /// whether it tried. `cancelled` ends the wait for a store, but not the writes.
    pub(super) async fn refresh(
        &self,
        object: &ExternalSecret,
        credential_status: &CredentialStatus,
        cancelled: &CancellationToken,
    ) -> Result<(Outcome, bool), ApiError> {
        let now = self.shared.clock.now();
        // This is the object with its new status, if a slow refresh has set Ready to Unknown.
        let mut with_unknown_ready = None;
        let end = match &object.spec {
            Err(why) => failed(Ending::SpecRefused, why.to_string()).with_message(why.to_string()),
            Ok(_) if let Some(why) = &credential_status.invalid => {
                failed(Ending::SpecRefused, why).with_message(why)
            }
            Ok(spec) if spec.target.manifest.is_some() && !self.shared.settings.generic_targets => {
                failed(Ending::GenericDisabled, generic::DISABLED)
            }
            // Read the generated values, and refresh if that is due. Otherwise only the status and the metadata are
            // corrected.
            Ok(spec) => match self.import(object, spec).boxed().await {
                Err(error) => End::from(error),
                Ok(mut stored) => {
                    let why = match self.due(object, spec, (credential_status, &stored), now).await? {
                        Due::Now(why) => why,
                        Due::Later(time) => {
                            self.export_conditions(object, &object.status);
                            if credential_status.expires.is_some_and(|expires| expires <= now) {
                                self.report_expiry(object).boxed().await?;
                            } else {
                                self.correct_condition(object, spec, &stored).boxed().await?;
                            }
                            self.tidy(object, spec, &stored).boxed().await?;
                            return Ok((time.map_or(Outcome::Done, Outcome::After), false));
                        }
                    };
                    // After a failed or delayed login check, the refresh waits for a while.
                    if let Some(wait) = self.paused(object).boxed().await {
                        return Ok((Outcome::After(wait), false));
                    }

                    // Run the refresh. `pending` sets Ready to Unknown meanwhile if an edit is slow to sync.
                    let refresh =
                        Refresh { controller: self, object, spec, why, credential_status, cancelled };
                    let end;
                    (end, with_unknown_ready) =
                        self.pending(object, refresh.run(&mut stored).boxed()).boxed().await;
                    let Some(end) = end? else { return Ok((Outcome::Done, false)) };
                    self.with_credential_checks(object, spec, &stored, end).await?
                }
            },
        };

        // Write the status.
        let has_expired = credential_status.expires.is_some_and(|expires| expires <= self.shared.clock.now());
        let values_wait = matches!(
            end.ending,
            Ending::LoginFailed
                | Ending::Delayed { .. }
                | Ending::AwaitsRotation
                | Ending::AwaitsHolders { .. }
        ) || end.ending == Ending::Held && credential_status.hold.is_some();
        let outcome =
            self.end(with_unknown_ready.as_deref().unwrap_or(object), end, now, has_expired).await?;

        // While new values wait, edits of labels and annotations still reach the target.
        if let Some(spec) = object.spec.as_deref().ok().filter(|_| values_wait) {
            match self.apply_metadata(object, spec).boxed().await {
                // A back-off for a write that is denied would delay the values too.
                Err(error) if is_denial(&error) => self.failed(object, &error.message),
                result => result?,
            }
        }
        Ok((outcome, true))
    }

    /// Amends the `end` of a refresh with the state of the credentials that the target has afterwards. Also turns a
    /// conflict with a deleted predecessor into a plain retry.
    async fn with_credential_checks(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
        end: End,
    ) -> Result<End, ApiError> {
        Ok(match end.ending {
            Ending::Synced | Ending::ImmutableKept => {
                let unverified = self.unverified_token(object, stored).boxed().await?;
                match self.rejected_login(object, spec, stored).boxed().await? {
                    Some(End { ending, message, .. }) => End { ending, message, ..end },
                    None => unverified.unwrap_or(end),
                }
            }
            Ending::FetchFailed
            | Ending::Held
            | Ending::ConsumerWouldFail
            | Ending::AwaitsRotation
            | Ending::AwaitsHolders { .. }
            | Ending::TemplateFailed => {
                let rejection = self.rejected_login(object, spec, stored).boxed().await;
                End {
                    is_rejected: matches!(rejection, Ok(Some(End { ending: Ending::LoginRejected, .. }))),
                    ..end
                }
            }
            // Like a concurrent write, this is tried again and changes no status.
            Ending::OwnedByExternalSecret if self.awaits_hand_over(object) => Ending::Conflict.into(),
            _ => end,
        })
    }

    /// Reads the generated values, and records those that only the target has. Values that were edited by hand, or
    /// that a deleted ExternalSecret has left behind, are backed up first.
    async fn import(&self, object: &ExternalSecret, spec: &Spec) -> Result<Box<Stored>, internal::Error> {
        let mut stored = observe::stored(&self.shared, object, spec).await?;
        if !stored.overwritten.is_empty() {
            let names = named(&Vec::from_iter(stored.overwritten.keys().cloned()));
            let what = format!("the generated {names} was edited by hand, and stays so until it is due");
            let event = (Severity::Warning, "GeneratedValueEdited", what.as_str());
            let note = act::note(object, Origin::GENERATED);
            self.keep_copy(object, (&writer::subject(object), &stored.overwritten, note), event).await?;
        }
        if !stored.left_behind.is_empty() {
            let names = named(&Vec::from_iter(stored.left_behind.keys().cloned()));
            let what = format!("the generated {names} of a deleted ExternalSecret is not used again");
            let event = (Severity::Warning, "Regenerated", what.as_str());
            let note = Note { writer_uid: String::new(), ..act::note(object, Origin::GENERATED) };
            self.keep_copy(object, (&writer::subject(object), &stored.left_behind, note), event).await?;
        }

        if stored.delivered().is_some() || !stored.left_behind.is_empty() {
            stored.save(&self.shared, object).await?;
        }
        Ok(Box::new(stored))
    }

    /// Whether `object` still exists and is not being deleted. This queries the API server, because the watch of
    /// Secrets can be ahead of that of ExternalSecrets.
    async fn is_alive_now(&self, object: &ExternalSecret) -> Result<bool, ApiError> {
        let found = self.shared.look_up(&EXTERNAL_SECRETS, &object.key).await?.map(|it| it.metadata);
        Ok(found.is_some_and(|it| it.uid.as_ref() == Some(&object.uid) && it.deletion_timestamp.is_none()))
    }
}

impl Refresh<'_> {
    /// Runs the refresh. Returns `None` if it was cancelled, or if the object is being deleted or has a generator
    /// of another controller class.
    async fn run(self, stored: &mut Stored) -> Result<Option<End>, ApiError> {
        let Self { controller, object, spec, credential_status, .. } = self;
        let now = controller.shared.clock.now();
        let is_open = spec.windows.as_ref().is_none_or(|it| it.blocked_for(now).is_none());
        let mut next =
            NextGeneration::new((object, spec), stored, &credential_status.expiring(now), is_open, now);

        // In a foreground deletion, the target goes first.
        if next.trigger == Some(Trigger::TargetDeleted) && !controller.is_alive_now(object).await? {
            return Ok(None);
        }
        if self.why != Why::Drifted && !next.generation.entries.is_empty() {
            let generators =
                generator::resolve_all(&controller.shared, object, spec).await.unwrap_or_default();
            next.follow_edits(spec, &generators);
        }

        if let Some(end) = self.obstacle(stored, &next).await? {
            return Ok(Some(end));
        }

        let freshness = self.freshness();
        loop {
            match self.attempt(stored, next.clone(), freshness).boxed().await {
                // Opaque values are known only in their rendered form. If they may be given up, the next attempt
                // generates new ones.
                Some(Err(_)) if next.give_up_opaque(writer::is_adopted(object)) => {}
                Some(Err(hold)) => return Ok(Some(refused(&object.target().name, &hold.into()))),
                Some(Ok(end)) => return Ok(Some(end)),
                None => return Ok(None),
            }
        }
    }

    /// Finds a reason to end the refresh before any generator has run: an unfinished rotation, a foreign controller
    /// of the target, a pending restore, or a consumer that would fail.
    async fn obstacle(self, stored: &Stored, next: &NextGeneration) -> Result<Option<End>, ApiError> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let is_urgent =
            why == Why::Drifted || !credential_status.expiring(controller.shared.clock.now()).is_empty();
        let is_affected = || next.issues(spec) || credential_status.is_blocked && spec.reads_stores();
        if let Some(why) = credential_status.hold.as_ref().filter(|_| !is_urgent && is_affected()) {
            let ending = if credential_status.is_blocked { Ending::Held } else { Ending::AwaitsRotation };
            return Ok(Some(failed(ending, why).with_message(format!(": {why}"))));
        }

        let refusal = match &stored.target {
            Some(secret) => target::check_controller(object, spec, secret).err(),
            None => {
                restored::obstacle(&controller.shared, object, spec, stored).boxed().await?.map(Into::into)
            }
        };
        if refusal.is_none()
            && next.issues(spec)
            && credential_status.reach.is_cluster()
            && let Some(hold) = controller.check_consumers(object, spec, stored, next).boxed().await
        {
            return Ok(Some(refused(&object.target().name, &hold.into())));
        }
        Ok(refusal.map(|it| refused(&object.target().name, &it)))
    }

    /// How old a store's response may be for this refresh to reuse it. Also notes the attempt in the memory.
    fn freshness(self) -> Freshness {
        let Self { controller, object, spec, why, .. } = self;
        let attempt = hash::digest(&object.synced_version(None));
        let edited = controller
            .with_memory(object, |memory| memory.attempted.replace(attempt))
            .is_some_and(|last| last != attempt);
        let is_rejected = controller.with_memory(object, |memory| std::mem::take(&mut memory.is_rejected));
        if controller.with_memory(object, |memory| std::mem::take(&mut memory.is_requested)) {
            return Freshness::requested();
        }

        let max_age = match why {
            // Somebody changed it and expects what is there now.
            Why::Changed | Why::Expiring | Why::Rejected => Duration::ZERO,
            _ if is_rejected => Duration::ZERO,
            Why::NeverSynced | Why::Drifted if edited => Duration::ZERO,
            Why::Due => WINDOW.min(spec.interval / 2),
            Why::NeverSynced | Why::Drifted => WINDOW,
        };
        let since = controller.with_memory(object, |memory| match why {
            // A reconcile can find drift before the watch reports it.
            Why::NeverSynced | Why::Drifted => {
                *memory.noticed.get_or_insert(controller.shared.clock.monotonic())
            }
            _ => memory.noticed.unwrap_or_default(),
        });
        Freshness::within(max_age).since(since)
    }

    /// Prepares the generators. The tokens that a failed attempt has issued are used again.
    async fn start(self, next: &NextGeneration) -> Run {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let mut run = Run::new(&controller.shared, object.reference(), Destination::target_of(object));
        run.labels = controller.shared.own_labels_for(object);
        if spec.target.manifest.is_none() && !spec.target.creation.keeps_foreign_keys() {
            run.replace_all();
        }
        if spec.is_periodic() {
            run.spare(spec.interval, why == Why::Due);
        }
        run.reach = credential_status.reach;
        // Nothing replaces the pods of a token that was issued once, so a rename and its undoing must not end it.
        let is_moved =
            !spec.is_periodic() && spec.target.manifest.is_none() && object.previous_target().is_some();
        run.reserved = if is_moved { Reserved::All } else { credential_status.reserved.clone() };

        let earlier = controller.with_memory(object, |memory| memory.undelivered.take());
        run.resume(
            earlier.map(|earlier| *earlier).unwrap_or_default(),
            &object.synced_version(None),
            spec.is_periodic().then_some(spec.interval),
        )
        .await;

        for entry in &next.generation.entries {
            let key = entry.source.index.to_string();
            if let Some(credential) = &entry.credential {
                run.keep_credential(key.clone(), credential.clone());
            }
            run.keep(key, next.generation.since, entry.values.clone(), entry.revocable);
        }
        run.discard_kept().await;
        run
    }

    /// Fetches the values and delivers them, then confirms or revokes the credentials that were issued on the way.
    /// `next` has the generated values that are kept, and `freshness` says how old a store's cached response may be.
    ///
    /// Returns `None` if the refresh was cancelled or is not this operator's. The error says that the template needs a
    /// generated value which is known only in its rendered form.
    async fn attempt(
        self,
        stored: &mut Stored,
        mut next: NextGeneration,
        freshness: Freshness,
    ) -> Option<Result<End, Hold>> {
        let Self { controller, object, spec, credential_status, cancelled, .. } = self;
        let generators = generator::resolve_all(&controller.shared, object, spec).await?;
        let resolved = BTreeMap::from_iter(
            generators.iter().filter_map(|(index, it)| Some((*index, it.as_ref().ok()?.clone()))),
        );

        // Read the stores and run the generators, unless interrupted. `run` tracks the credentials that are issued.
        let mut run = self.start(&next).await;
        let interruption = run.interruption(cancelled);
        let mut issuer = Issuer { generators, run: &mut run };
        let fetched = tokio::select! {
            biased;
            () = interruption => None,
            fetched = produce::fetch(&controller.shared, (object, spec), &next, freshness, &mut issuer) => Some(fetched),
        };

        // Deliver the values, unless the refresh was cancelled or the object deleted meanwhile.
        let end = match fetched.filter(|_| !cancelled.is_cancelled() && controller.alive(object).is_some()) {
            Some(Ok((fetched, mut issued))) => {
                self.describe_issued(&mut issued, &run, &resolved);
                // If no value is kept, the interval starts with the oldest of the issued ones.
                if !next.has_values() {
                    next.generation.since = run.oldest().unwrap_or(controller.shared.clock.now());
                }
                let deliver = self.deliver(stored, next, (fetched, issued), (&run, &resolved)).boxed();
                Budget::current().interruptible(cancelled.cancelled(), deliver).await
            }
            // A generator waits for an unfinished rotation, while the target still has its values.
            Some(Err(error))
                if run.awaits_rotation && stored.delivered().is_some() && self.why != Why::Drifted =>
            {
                Some(Ok(failed(Ending::AwaitsRotation, error.to_string()).with_message(format!(": {error}"))))
            }
            Some(Err(error)) => Some(Ok(fetch_failed(spec, &error).with_expiry(credential_status.expires))),
            None => None,
        };

        // Tell the run whether its credentials have reached the target. Those that it hands back as undelivered are
        // remembered, so that a retry need not issue more.
        let delivery = match &end {
            None => Delivery::NotWanted,
            // Under a rotation, unwanted credentials count as `Rejected`, which keeps them for a retry. Their
            // revocation would wake the rotation, and that would issue the next credential at once.
            Some(Ok(end)) if end.delivery != Delivery::NotWanted || credential_status.reach.is_pods() => {
                end.delivery
            }
            Some(_) => Delivery::Rejected,
        };
        match run.finish(delivery).await {
            Ok(undelivered) => {
                controller.with_memory(object, |memory| memory.undelivered = undelivered.map(Box::new))
            }
            Err(why) => {
                controller.failed(object, &why);
                controller.event(object, Severity::Warning, "UpdateFailed", why);
            }
        }
        end
    }

    /// Completes each newly `issued` entry with its credential from `run`, its generator's digest, and whether it is a
    /// password or a token.
    fn describe_issued(self, issued: &mut [Entry], run: &Run, generators: &BTreeMap<usize, Resolved>) {
        let mut credentials = run.credentials().unwrap_or_default();
        for entry in issued {
            let key = entry.source.index.to_string();
            let generator = generators.get(&entry.source.index);
            let kind = generator.map(Resolved::kind).unwrap_or_default();
            entry.credential = credentials.remove(&key);
            entry.revocable = run.revocable().contains(&key);
            entry.issuer = generator.and_then(Resolved::digest);
            let is_credential = entry.revocable || entry.credential.is_some();
            entry.class = Class::of_value(kind, is_credential, self.spec.is_periodic());
        }
    }

    /// Renders the fetched values, writes the target, and records the events and the source versions. `stored` has the
    /// generated values from before the refresh, `next` those that it keeps, and `values` what it has read and newly
    /// generated. `run` tracks the issued credentials.
    async fn deliver(
        self,
        stored: &mut Stored,
        next: NextGeneration,
        values: (Fetched, Vec<Entry>),
        (run, generators): (&Run, &BTreeMap<usize, Resolved>),
    ) -> Result<End, Hold> {
        let Self { controller, object, spec, credential_status, .. } = self;
        let shared = &controller.shared;
        let (fetched, _) = &values;
        self.report_absent_entries(fetched);

        // Read the template's other inputs.
        let sources = match controller.load_sources(object, spec).await {
            Ok(sources) => sources,
            Err(why) => {
                return Ok(failed(Ending::TemplateFailed, format!("could not apply template: {why}")));
            }
        };
        // A target that is not a Secret is an input of its own template.
        let target = match spec.target.manifest {
            Some(_) => Target::read(shared, object, spec).await,
            None => Ok(Target::default()),
        };
        let target = match target {
            Ok(target) => target,
            Err(error) => {
                return Ok(failed(
                    Ending::TargetUnreadable,
                    format!("failed to get target resource: {error}"),
                ));
            }
        };
        target.generic.iter().for_each(|(resource, _)| controller.watch(resource));

        // Render the content, and add the description of its credentials that the target gets as an annotation.
        let mut product =
            produce::render(shared, (object, spec), next, values, &sources, target.object()).boxed().await?;
        product.credentials = credential_status.credentials(run, &product.fetched, shared.clock.now());
        controller.with_memory(object, |memory| {
            memory.sources = product.templates.as_ref().map(hash::digest);
            memory.has_credentials |= product.credentials.as_ref().is_some_and(Credentials::has_deadline);
        });

        let restores_wiped_values =
            product.trigger.is_none() && stored.delivered().is_some() && stored.is_wiped();

        // Write the target, and remember the cause for the rotation's history. Requests are annotations that ask for
        // new values. Those that were already served are noted first, so that an event can name the new ones.
        let earlier_requests =
            stored.current().map(|generation| generation.requests.clone()).unwrap_or_default();
        let written = self.write(stored, &product, target, (run, generators)).boxed().await;
        let trigger = super::standing::trigger(self.why, product.trigger, has_moved(shared, object, spec));
        controller.with_memory(object, |memory| memory.trigger = trigger);
        let mut end = written.unwrap_or_else(|error| failed(Ending::WriteFailed, error.message));

        // After a delivery of generated values, count the next refresh from their issue. An event explains a delivery
        // that the user may not expect.
        if let Some(generation) = product.generation.as_ref().filter(|_| end.delivery == Delivery::Complete) {
            end.since = (generation.interval.is_some() || !spec.is_periodic()).then_some(generation.since);
            if product.trigger == Some(Trigger::TargetDeleted) && generation.interval.is_none() {
                let text =
                    format!("secret {} was deleted, so new values were generated", object.target().name);
                controller.event(object, Severity::Warning, "Regenerated", text);
            } else if product.trigger == Some(Trigger::Requested)
                && let Some(text) =
                    generated::explain(&object.annotations, &(&generation.requests - &earlier_requests))
            {
                controller.event(object, Severity::Normal, "ValuesRequested", text);
            } else if restores_wiped_values {
                let text = "generated values were emptied or removed, and have been put back. Leave their keys out of other manifests";
                controller.event(object, Severity::Warning, "ValuesPutBack", text);
            }
        }

        if end.ending == Ending::Synced {
            note_incomplete_sync(&mut end.message, spec, &product);
        }

        // This precedes the status, so that whoever sees the sync sees its versions.
        self.record_source_versions(&product, end.ending).await;
        Ok(end)
    }

    /// Records an event for each entry that the store lacks.
    fn report_absent_entries(self, fetched: &Fetched) {
        let Self { controller, object, spec, .. } = self;
        for entry in &fetched.absent {
            controller.event(object, Severity::Normal, "MissingProviderSecret", entry.describe_absence(spec));
        }
    }

    /// Annotates the ExternalSecret with the versions of the remote secrets that its target now has. A failure is only
    /// logged. One with a generator gets none: under ESO, a tool that removed the annotation would cause new passwords.
    async fn record_source_versions(self, product: &Product, ending: Ending) {
        let Self { controller, object, spec, .. } = self;
        let should_record =
            controller.shared.settings.record_source_versions && machine::holds_what_was_read(ending);
        let annotation = product.fetched.versions.annotation().filter(|_| !spec.has_generators());
        if let Err(error) =
            controller.patch_metadata(object, should_record.then_some(annotation.as_deref())).await
        {
            let (name, namespace) = (&object.key.name, &object.key.namespace);
            tracing::warn!(name, namespace, %error, "cannot update the metadata of an ExternalSecret");
        }
    }

    /// Decides what to do with the rendered `product`, checks its logins, and acts on the decision. `stored` has the
    /// generated values. `target` has been read already only if it is generic, that is, not a Secret.
    ///
    /// A Secret is read only now, so that a slow store causes no conflict. It is not read at all if the caches show
    /// that nothing would change.
    async fn write(
        self,
        stored: &mut Stored,
        product: &Product,
        mut target: Target,
        (run, generators): (&Run, &BTreeMap<usize, Resolved>),
    ) -> Result<End, ApiError> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let key = object.target();
        let earlier_targets = self.earlier_targets();
        let fingerprint = product.fingerprint(object);

        // Return early if the policies leave the Secret alone, or if its present version is remembered to have this
        // content. Otherwise read it, if it exists or may have to be deleted.
        if target.generic.is_none() {
            let version = self.target_version(&key).await?;
            let seen = version
                .as_ref()
                .and_then(|it| controller.with_memory(object, |memory| memory.seen(&key, it)));
            let has_same_content = fingerprint.is_some() && seen.is_some_and(|it| it.content == fingerprint);
            let exists = version.is_some() || stored.target.is_some();
            match machine::fetched(product.is_empty, spec.target.deletion, spec.target.creation, exists) {
                Step::Leave(ending) if ending != Ending::DeletionRefused => return Ok(ending.into()),
                Step::Write { .. }
                    if has_same_content && earlier_targets.is_empty() && stored.current().is_none() =>
                {
                    return Ok(End::written(&key.name).with_delivery(Delivery::Complete));
                }
                _ if exists || product.is_empty && spec.target.deletion == DeletionPolicy::Delete => {
                    target = Target::read(&controller.shared, object, spec).await?;
                }
                _ => {}
            }
        }

        // Start again if the target's generated values have changed since the start of the refresh, because the new
        // ones were chosen for the target as it was then.
        if writer::generates(spec)
            && spec.target.creation != CreationPolicy::None
            && !stored.describes(target.secret.as_ref())
        {
            return Ok(Ending::Conflict.into());
        }

        // Decide. `own` is what this process last knew to be its part of the Secret. Values that a user has undone are
        // held back, except in a first sync, or in an unscheduled refresh after an edit has requested them again.
        let mut observed =
            Observed::read(&controller.shared, (object, spec), stored, target, &earlier_targets).await?;
        observed.own = controller.with_memory(object, |memory| memory.own.clone());
        observed.undone = credential_status.undone.as_ref().filter(|undone| {
            matches!(why, Why::Due | Why::Expiring)
                || why != Why::NeverSynced && companion::stays_undone(object, undone)
        });
        let decision = decide(&observed, product);
        let target = observed.target;
        let mut decision = match decision {
            Ok(decision) => decision,
            Err(refusal) => return Ok(refused(&key.name, &refusal)),
        };

        // Log in with the credentials that have changed, and act only if that passes.
        let changed = |entry| Change::generated(entry, stored.current(), product.generation.as_ref());
        let changes = generators.iter().filter_map(changed).collect();
        let in_place = match self.check(&mut decision, &target, changes, run).boxed().await {
            Ok(in_place) => in_place,
            Err(end) => return Ok(end),
        };

        // If a rotation is taking over from hand-made values, they are saved first so that it can be undone.
        if let Some(original) =
            target.secret.as_ref().filter(|_| credential_status.reach.is_cluster() && !object.is_bound())
            && let Some(values) = replaced_values(spec, original, &decision)
        {
            keep_original(&controller.shared, object, values).boxed().await?;
        }
        Ok(controller.act((object, spec), (decision, in_place), &target, stored, fingerprint).await)
    }

    /// The resourceVersion of the target Secret `key`, if that exists. It comes from the cache unless that is stale.
    async fn target_version(self, key: &ObjectKey) -> Result<Option<String>, ApiError> {
        let Self { controller, object, spec, .. } = self;
        let cache = &controller.shared.caches.secrets;
        let version = if cache.is_stale() {
            let secret = Target::read(&controller.shared, object, spec).await?.secret;
            secret.and_then(|secret| secret.metadata.resource_version)
        } else {
            cache.get_versioned(key).map(|(version, _)| version)
        };
        Ok(version)
    }

    /// Tries the credentials that `decision` would deliver, and adds the result to its write. A password that replaces
    /// the only one of its account cannot be tried yet, so this returns its change once that may be made.
    async fn check(
        self,
        decision: &mut Decision,
        target: &Target,
        mut changes: Vec<Change>,
        run: &Run,
    ) -> Result<Option<PasswordChange>, End> {
        let Self { controller, object, spec, why, credential_status, .. } = self;
        let existing = target.secret.as_ref();
        let mut in_place = Vec::from_iter(changes.extract_if(.., |it| it.is_in_place()));
        let inactive = run.inactive_passwords();

        for action in &mut decision.actions {
            let wanted = match action {
                Action::Write(wanted)
                    if !inactive.is_empty() || existing.is_none_or(|it| it.data != wanted.secret.data) =>
                {
                    wanted
                }
                Action::WriteGeneric(_) => {
                    return controller.check_logins((object, spec), changes).await.map(|_| None);
                }
                _ => continue,
            };

            // The annotation's login waits if its server gets the new values only with their delivery.
            let mut is_pending =
                existing.is_some_and(|it| Checked::of(&it.metadata) == Some(Checked::Pending));
            match Change::annotated(object, existing, (&wanted.secret, &wanted.own.keys)) {
                Some(change) if change.is_after_delivery() => {
                    is_pending = existing.is_some() || change.is_repair
                }
                Some(change) if inactive.is_empty() || change.new.is_err() => {
                    is_pending = false;
                    changes.push(change);
                }
                _ => {}
            }

            let checked = match controller.check_logins((object, spec), changes).await? {
                _ if !inactive.is_empty() => Some(Checked::CutOver),
                _ if is_pending && credential_status.reach.is_cluster() => Some(Checked::Pending),
                // A repair replaces an edit by hand, not the value that the pods have.
                Some(_) if why == Why::Drifted => Some(Checked::Accepted),
                checked => checked,
            };
            if let Some(checked) = checked {
                checked.write(&mut wanted.secret.metadata);
            }
            let issued = in_place.pop().and_then(|it| it.present);
            return controller.permit_change(object, (inactive, issued), existing, &wanted.secret).await;
        }
        Ok(None)
    }

    /// The Secrets that the ExternalSecret controls under earlier target names.
    fn earlier_targets(self) -> Vec<ObjectKey> {
        let Self { controller, object, spec, .. } = self;
        let label = hash::owner_label(&object.key.namespace, &object.key.name);
        let mut keys = controller.indexes.lock().get(&object.key.namespace, &Link::OwnerLabel(&label));
        let is_controlled = |key: &ObjectKey| {
            controller.shared.caches.secrets.get(key).is_some_and(|it| it.controller == object.uid)
        };
        keys.retain(|key| spec.target.manifest.is_none() && *key != object.target() && is_controlled(key));
        keys
    }
}

/// Adds to the Ready `message` of a successful sync which entries the store lacks, and which values are still the
/// imported ones.
fn note_incomplete_sync(message: &mut String, spec: &Spec, product: &Product) {
    if !product.fetched.absent.is_empty() {
        *message = format!("; {} {}", product.fetched.absent.len(), LACKS_ENTRIES);
    }
    *message += &absent_optional_entries(spec, &product.fetched);

    let kept = Vec::from_iter(product.generation.iter().flat_map(|it| it.imported.values.keys().cloned()));
    if !kept.is_empty() {
        *message += &format!("; kept as imported until new values are generated: {}", named(&kept));
    }
}

/// The values of `target` that the write of `decision` takes over. `None` if it changes none of them.
fn replaced_values(spec: &Spec, target: &Secret, decision: &Decision) -> Option<SecretMap> {
    let wanted = decision
        .actions
        .iter()
        .find_map(|it| if let Action::Write(wanted) = it { Some(wanted) } else { None })?;
    let mut values = target.data.clone();
    values.retain(|key, _| !spec.target.creation.keeps_foreign_keys() || wanted.own.keys.contains(key));
    values
        .iter()
        .any(|(key, value)| !value.is_empty() && wanted.secret.data.get(key) != Some(value))
        .then_some(values)
}
