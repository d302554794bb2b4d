//! One refresh: what is there, what is wanted, and the writes between.

use std::time::Duration;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::rotation::Undone;
use coffer_model::eso::external_secret::{DEFAULT_INTERVAL, Status};
use coffer_model::secret::Secret;
use coffer_model::{annotations, hash};
use coffer_providers::budget::Budget;
use coffer_providers::contract::SecretMap;
use coffer_resolver::fetch::{self, EntryPath, FetchError, ReadStores, Unmatched};
use coffer_resolver::render::{TemplateSources, source_resource};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, Spec};
use coffer_resolver::stores::{Freshness, WINDOW};
use coffer_resolver::{Error, ErrorKind};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;
use coffer_types::time::Timestamp;
use futures::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::controller::Controller;
use super::generic::build::Inputs;
use super::machine::{self, Conclusion, Ending, Next, Snapshot, Why};
use super::provenance::Refresh;
use super::resume::Cleared;
use super::standing::Standing;
use super::write::Fetched;
use super::{early, generic, placeholder, status, takeover, target};
use crate::generator::{self, Delivery, Issuer, Reserved, Run};
use crate::generator_state::Holder;
use crate::stamp::Stamp;

/// How one refresh ended, and what of it is told.
pub(crate) struct End {
    ending: Ending,
    /// For the event and the log; upstream's text.
    detail: String,
    /// Added to the condition's message.
    message: String,
    /// Name of the Secret that was written.
    binding: Option<String>,
    /// Whether the target has the generated values.
    delivery: Delivery,
    /// The time that the next refresh counts from, if it is not the start of this one.
    since: Option<Timestamp>,
}

impl End {
    /// The Secret `name` holds what was read.
    pub(super) fn written(name: &str) -> Self {
        Self { binding: Some(name.to_owned()), ..Ending::Synced.into() }
    }

    /// The immutable Secret `name` keeps other values than those that were read.
    pub(super) fn kept(name: &str) -> Self {
        Self { ending: Ending::ImmutableKept, ..Self::written(name) }
    }

    /// The Secret `name` keeps a token that may have been revoked.
    pub(super) fn unverified(name: &str) -> Self {
        Self { ending: Ending::TokenUnverified, ..Self::written(name) }
    }

    /// Adds `message` to the condition's message.
    pub(super) fn saying(self, message: impl Into<String>) -> Self {
        Self { message: message.into(), ..self }
    }

    pub(super) fn with(self, delivery: Delivery) -> Self {
        Self { delivery, ..self }
    }
}

impl From<Ending> for End {
    fn from(ending: Ending) -> Self {
        // Only a write can say more.
        let retried = machine::conclude(ending).next == Next::BackOff;
        let delivery = if retried { Delivery::Rejected } else { Delivery::NotWanted };
        Self { ending, detail: String::new(), message: String::new(), binding: None, delivery, since: None }
    }
}

pub(super) fn failed(ending: Ending, detail: impl Into<String>) -> End {
    End { detail: detail.into(), ..End::from(ending) }
}

enum Decision {
    Refresh(Why),
    /// For this long, or until something changes.
    Wait(Option<Duration>),
}

impl Controller {
    /// Refreshes `object` if that is due, and returns whether it tried. `cancelled` ends the wait for a store, but
    /// not the writes.
    pub(super) async fn refresh(
        &self,
        object: &ExternalSecret,
        standing: &Standing,
        cancelled: &CancellationToken,
    ) -> Result<(Outcome, bool), ApiError> {
        let (now, mut waiting) = (self.shared.clock.now(), None);
        let end = match &object.spec {
            Err(why) => End { message: why.to_string(), ..failed(Ending::SpecRefused, why.to_string()) },
            Ok(_) if let Some(why) = &standing.invalid => failed(Ending::SpecRefused, why).saying(why),
            Ok(spec) if spec.target.manifest.is_some() && !self.shared.settings.generic_targets => {
                failed(Ending::GenericDisabled, generic::DISABLED)
            }
            Ok(spec) => {
                // In this order, a wipe that causes a refresh cannot come too late to be put back.
                let mut decision = self.decide(object, spec, standing, now).await?;
                let is_put_back = self.put_back(object, spec).boxed().await?
                    || self.mark_again(object, spec).boxed().await?;
                if is_put_back {
                    decision = self.decide(object, spec, standing, now).await?;
                }
                let why = match decision {
                    Decision::Refresh(why) => why,
                    Decision::Wait(time) => {
                        self.export_conditions(object, &object.status);
                        match standing.expires.is_some_and(|expires| expires <= now) {
                            true => self.report_expiry(object).boxed().await?,
                            // A periodic one would report the failure of an earlier attempt until its next refresh.
                            false if is_put_back && machine::says(&object.status, Ending::WriteFailed) => {
                                let synced = self.status_after(object, &Ending::Synced.into());
                                self.write_status(object, &synced).boxed().await?;
                            }
                            false => self.correct_condition(object, spec).boxed().await?,
                        }
                        return Ok((time.map_or(Outcome::Done, Outcome::After), false));
                    }
                };
                let hold = standing
                    .hold
                    .as_ref()
                    .filter(|_| why != Why::Drifted && standing.expiring(now).is_empty());
                let resolver = &self.shared.resolver;
                let evidence = self.evidence(object, spec, why).boxed().await?;
                let is_inherited = evidence.has_inherited_token(object);
                let end = match (evidence.completed, evidence.check(object, spec)) {
                    (_, Err(end)) => Some(*end),
                    (since @ Some(_), Ok(cleared)) => {
                        Some(End { since, ..self.complete(object, spec, cleared).boxed().await })
                    }
                    (None, Ok(_)) if let Some(why) = hold => {
                        Some(failed(Ending::Held, why).saying(format!(": {why}")))
                    }
                    (None, Ok(_))
                        if why == Why::Expiring
                            && !standing.expiring(now).is_empty()
                            && let Some(end) =
                                early::blocked_by_random(resolver, object, spec).boxed().await =>
                    {
                        Some(end)
                    }
                    (None, Ok(cleared)) if matches!(why, Why::Changed | Why::Drifted) => {
                        let sync = self.sync(object, spec, (why, standing), cleared, cancelled).boxed();
                        let end;
                        (end, waiting) = self.pending(object, sync).boxed().await;
                        end
                    }
                    (None, Ok(cleared)) => {
                        self.sync(object, spec, (why, standing), cleared, cancelled).boxed().await
                    }
                };
                let Some(end) = end else { return Ok((Outcome::Done, false)) };
                let may_keep_token = match end.ending {
                    Ending::Synced => is_inherited && end.delivery != Delivery::Complete,
                    ending => ending == Ending::ImmutableKept,
                };
                match may_keep_token {
                    true => match self.unverified_token(object, spec).boxed().await? {
                        Some(unverified) => End { since: end.since, ..unverified },
                        None => end,
                    },
                    false => end,
                }
            }
        };
        let has_expired = standing.expires.is_some_and(|expires| expires <= self.shared.clock.now());
        Ok((self.end(waiting.as_deref().unwrap_or(object), end, now, has_expired).await?, true))
    }

    /// An earlier failure may say more, so it stays.
    async fn report_expiry(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        if object.status.ready() == "False" {
            return Ok(());
        }
        self.write_status(object, &self.status_after(object, &Ending::Expired.into())).await
    }

    async fn decide(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        standing: &Standing,
        now: Timestamp,
    ) -> Result<Decision, ApiError> {
        let current = object.current();
        let mut snapshot = Snapshot::new(spec, &object.status, &current, now).spread(&object.key);
        let exact = self.remember(object, |memory| memory.refreshed);
        if exact.map(Timestamp::as_second) == snapshot.refresh_time.map(Timestamp::as_second) {
            snapshot.refresh_time = exact;
        }
        // An early refresh that has failed is repeated, even if a renewal has made it less urgent since.
        let has_recovered = spec.is_periodic()
            && standing.expires.is_some_and(|expires| now < expires)
            && [Ending::FetchFailed, Ending::Expired, Ending::Held]
                .into_iter()
                .any(|it| machine::says(&object.status, it));
        let expiring = (has_recovered || !standing.expiring(now).is_empty()).then_some(Why::Expiring);
        let wait = match machine::observe(&snapshot).or(expiring) {
            None => machine::next_look(&snapshot),
            Some(why @ (Why::Due | Why::Expiring)) => {
                match spec.windows.as_ref().and_then(|windows| windows.blocked_for(now)) {
                    None => return Ok(Decision::Refresh(why)),
                    blocked => blocked,
                }
            }
            Some(why) => return Ok(Decision::Refresh(why)),
        };
        let intact = match &spec.target.manifest {
            None if spec.target.creation != CreationPolicy::None && object.previous_target().is_some() => {
                false
            }
            // The hash of a target that another ExternalSecret has created since would show no drift.
            None if machine::says_missing(&object.status)
                && spec.target.creation == CreationPolicy::Merge
                && !(object.is_bound() && spec.has_generators()) =>
            {
                false
            }
            _ if !spec.target.creation.repairs_drift() => {
                let edited = self.edited_orphan(object, spec).boxed().await?;
                !edited.is_some_and(|secret| target::has_revoked_values(object, spec, &secret))
            }
            Some(kind) => self.is_generic_intact(object, spec, kind).await?,
            None => self.is_secret_intact(object, spec).await?,
        };
        let current = intact && !self.sources_changed(object, spec).await?;
        Ok(if current { Decision::Wait(wait) } else { Decision::Refresh(Why::Drifted) })
    }

    /// Whether the target has to be rendered again because of an edit to a `templateFrom` source.
    async fn sources_changed(&self, object: &ExternalSecret, spec: &Spec) -> Result<bool, ApiError> {
        let Some(template) = spec.followed_template() else { return Ok(false) };
        let sources = match self.load_sources(object, spec).await {
            Ok(sources) => sources,
            Err(error) if error.kind() == ErrorKind::Api => {
                return Err(ApiError::unreachable(error.to_string()));
            }
            // The refresh reports it.
            Err(_) => return Ok(true),
        };
        let now = hash::digest(&sources.digest(template));
        if self.remember(object, |memory| memory.sources.is_none()) {
            // After a start, only the status and the Secret tell of an edit that no operator rendered.
            let has_failed = object.status.ready() == "False" && !machine::says_missing(&object.status);
            if has_failed || self.rendered_sources(object, spec).await?.is_some_and(|last| last != now) {
                return Ok(true);
            }
        }
        Ok(self.remember(object, |memory| memory.failed || *memory.sources.get_or_insert(now) != now))
    }

    /// The digest of the template texts that the Secret records, in the form that is remembered.
    async fn rendered_sources(&self, object: &ExternalSecret, spec: &Spec) -> Result<Option<u64>, ApiError> {
        if spec.target.manifest.is_some() {
            return Ok(None);
        }
        let secret = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await?;
        Ok(secret.and_then(|it| {
            it.annotation(&annotations::templates(&object.key.name)).map(|it| hash::digest(&it))
        }))
    }

    async fn load_sources(&self, object: &ExternalSecret, spec: &Spec) -> Result<TemplateSources, Error> {
        let Some(template) = &spec.target.template else { return Ok(TemplateSources::default()) };
        template.sources().for_each(|(kind, _)| self.watch(source_resource(kind)));
        self.shared.resolver.template_sources(&object.key.namespace, Some(template)).await
    }

    /// Fetches and writes. `None` if it was cancelled, is being deleted or belongs to another controller class.
    async fn sync(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        (why, standing): (Why, &Standing),
        cleared: Cleared,
        cancelled: &CancellationToken,
    ) -> Option<End> {
        let version = object.synced_version(None);
        let attempt = hash::digest(&version);
        let edited = self
            .remember(object, |memory| memory.attempted.replace(attempt))
            .is_some_and(|last| last != attempt);
        let max_age = match why {
            // Somebody changed it and expects what is there now.
            Why::Changed | Why::Expiring => Duration::ZERO,
            Why::NeverSynced | Why::Drifted if edited => Duration::ZERO,
            Why::Due => WINDOW.min(spec.interval / 2),
            Why::NeverSynced | Why::Drifted => WINDOW,
        };
        let since = self.remember(object, |memory| match why {
            // A pass can find a drift before the watch tells of it.
            Why::NeverSynced | Why::Drifted => *memory.noticed.get_or_insert(self.shared.clock.monotonic()),
            _ => memory.noticed.unwrap_or_default(),
        });
        let freshness = Freshness::within(max_age).since(since);
        let generators = generator::resolve_all(&self.shared, object, spec).await?;
        let mut run = Run::new(&self.shared, object.reference(), Holder::target_of(object));
        if spec.target.manifest.is_none() && !spec.target.creation.keeps_foreign_keys() {
            run.replace_all();
        }
        if spec.is_periodic() {
            run.spare(spec.interval, why == Why::Due);
        }
        if standing.is_traced {
            run.trace();
        }
        // Nothing replaces the pods of a token that was issued once, so a rename and its undoing must not end it.
        let is_moved =
            !spec.is_periodic() && spec.target.manifest.is_none() && object.previous_target().is_some();
        run.reserved = if is_moved { Reserved::All } else { standing.reserved.clone() };
        let earlier = self.remember(object, |memory| memory.undelivered.take());
        run.resume(
            earlier.map(|earlier| *earlier).unwrap_or_default(),
            &version,
            spec.is_periodic().then_some(spec.interval),
        )
        .await;
        cleared.keep_values(object, spec, &standing.expiring(self.shared.clock.now()), &mut run);
        drop(cleared);
        let interruption = run.interruption(cancelled);
        let mut issuer = Issuer { generators, run: &mut run };
        let fetched = tokio::select! {
            biased;
            () = interruption => None,
            fetched = self.shared.resolver.fetch(object, spec, freshness, Some(&mut issuer)) => Some(fetched),
        };
        let end = match fetched.filter(|_| !cancelled.is_cancelled() && self.alive(object).is_some()) {
            Some(Ok(fetched)) => {
                let credentials = standing.credentials(&run, fetched.expires, self.shared.clock.now());
                let undone = standing.undone.as_ref().filter(|it| {
                    matches!(why, Why::Due | Why::Expiring)
                        || matches!(why, Why::Changed | Why::Drifted)
                            && Stamp(&super::rotation::request_digest(object))
                                .is_covered_by(Stamp(&it.request))
                });
                let deliver = self.deliver(object, spec, fetched, (&run, credentials, undone)).boxed();
                let end = Budget::current().interruptible(cancelled.cancelled(), deliver).await;
                end.map(|end| End { since: run.oldest(), ..end })
            }
            Some(Err(error)) => Some(fetch_failed(spec, &error)),
            None => None,
        };
        let delivery = match end.as_ref().map(|end| end.delivery) {
            // A revocation wakes a rotation, and that would issue the next credential at once.
            Some(Delivery::NotWanted) if standing.is_traced => Delivery::Rejected,
            delivery => delivery.unwrap_or(Delivery::NotWanted),
        };
        match run.finish(delivery).await {
            Ok(undelivered) => self.remember(object, |memory| memory.undelivered = undelivered.map(Box::new)),
            Err(why) => {
                self.failed(object, &why);
                self.event(object, Severity::Warning, "UpdateFailed", why);
            }
        }
        end
    }

    async fn deliver(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        fetched: fetch::Fetched,
        run: (&Run, Option<Credentials>, Option<&Undone>),
    ) -> End {
        let fetch::Fetched { data, absent, unmatched, stores, versions, .. } = fetched;
        for entry in &absent {
            self.event(object, Severity::Normal, "MissingProviderSecret", entry.describe_absence(spec));
        }
        let mut end = self.write_target(object, spec, data, &absent, (unmatched, &stores), run).await;
        if end.ending == Ending::Synced && !absent.is_empty() {
            end.message = format!("; {} {}", absent.len(), machine::LACKS_ENTRIES);
        }
        // This precedes the status, so that whoever sees the sync sees its versions. An ExternalSecret with a
        // generator gets none: a tool that removed the annotation would cause new passwords.
        let record = self.shared.settings.record_source_versions && machine::holds_what_was_read(end.ending);
        let annotation = versions.annotation().filter(|_| !spec.has_generators());
        if let Err(error) = self.patch_metadata(object, record.then_some(annotation.as_deref())).await {
            let (name, namespace) = (&object.key.name, &object.key.namespace);
            tracing::warn!(name, namespace, %error, "cannot update the metadata of an ExternalSecret");
        }
        end
    }

    async fn write_target(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        data: SecretMap,
        absent: &[EntryPath],
        (unmatched, stores): (Unmatched, &ReadStores),
        (run, credentials, undone): (&Run, Option<Credentials>, Option<&Undone>),
    ) -> End {
        let sources = match self.load_sources(object, spec).await {
            Ok(sources) => sources,
            Err(why) => return failed(Ending::TemplateFailed, format!("could not apply template: {why}")),
        };
        if let Some(template) = spec.unsearched_template()
            && self.shared.resolver.has_random_text(template, &sources).boxed().await == Some(true)
        {
            // The text has appeared during this refresh, whose checks did not count it.
            return Ending::Conflict.into();
        }
        let templates = spec.followed_template().map(|template| sources.digest(template));
        self.remember(object, |memory| memory.sources = templates.as_ref().map(hash::digest));
        let engine = &self.shared.resolver.engine;
        if let Some(kind) = &spec.target.manifest {
            let inputs = Inputs { owner: object, spec, kind, data: &data, sources: &sources, engine };
            return self.sync_generic(&inputs, absent, stores).boxed().await;
        }
        let is_empty = data.is_empty();
        let stored = takeover::stored_values(spec, &data, &run.values());
        let merges_random = takeover::merges_random(&self.shared.resolver, spec, &sources).boxed().await;
        let spare = early::may_narrow(spec, run).then(|| data.clone());
        let content = self.shared.resolver.render(object, spec, data, &sources).await;
        let narrowed = match spare.zip(content.as_ref().ok()) {
            Some((data, content)) => {
                early::narrow(&self.shared.resolver, object, spec, run, data, content).boxed().await
            }
            None => Vec::new(),
        };
        if undone.zip(content.as_ref().ok()).is_some_and(|(undone, content)| undone.is_in(&content.data)) {
            let why = "it would bring back the values that were undone. Correct the store, or run coffer refresh to deliver them anyway";
            return failed(Ending::Held, why).saying(format!(": {why}"));
        }
        let refresh = Refresh {
            time: run.oldest().unwrap_or_else(|| self.shared.clock.now()),
            generated: run
                .values()
                .into_iter()
                .chain(narrowed.iter().map(|(key, used)| (*key, used)))
                .collect(),
            kept: run.kept(),
            revocable: run.revocable(),
            credentials,
        };
        self.sync_secret(
            object,
            spec,
            Fetched {
                content,
                stored,
                merges_random,
                is_empty,
                absent,
                unmatched,
                stores,
                templates,
                refresh,
            },
        )
        .await
    }

    /// The status with the Ready condition of `end`. A failure is also logged and recorded as an event.
    pub(super) fn status_after(&self, object: &ExternalSecret, end: &End) -> Status {
        let mut new = object.status.clone();
        if let Some((ready, reason, message)) = conclusion_of(object, end.ending).ready {
            let limit = Budget::current().exceeded().filter(|_| !ready).map(|limit| format!(": {limit}"));
            let message = format!("{message}{}{}", end.message, limit.unwrap_or_default());
            let now = self.shared.clock.now();
            new.conditions = status::set_condition(&new.conditions, "Ready", (ready, reason, &message), now);
            if !ready {
                let text = if end.detail.is_empty() { &message } else { &end.detail };
                self.failed(object, text);
                self.event(object, Severity::Warning, "UpdateFailed", text);
            } else if end.ending == Ending::ImmutableKept && new.conditions != object.status.conditions {
                self.event(object, Severity::Warning, "ImmutableSecretKept", message);
            }
        }
        new
    }

    pub(super) fn export_conditions(&self, object: &ExternalSecret, status: &Status) {
        for condition in &status.conditions {
            self.shared.metrics.external_secret.condition(&object.key.name, &object.key.namespace, condition);
        }
    }

    /// Writes what differs in `new`, and updates the metrics.
    pub(super) async fn write_status(&self, object: &ExternalSecret, new: &Status) -> Result<(), ApiError> {
        self.export_conditions(object, new);
        match status::patch(&object.uid, &object.status, new) {
            Some(patch) => self.patch(&object.key, "status", &patch).await,
            None => Ok(()),
        }
    }

    /// Writes what happened into the status, and says when to look again. `has_expired` is about the earlier values.
    async fn end(
        &self,
        object: &ExternalSecret,
        end: End,
        started: Timestamp,
        has_expired: bool,
    ) -> Result<Outcome, ApiError> {
        let (spec, started) = (object.spec.as_deref().ok(), end.since.unwrap_or(started));
        let conclusion = conclusion_of(object, end.ending);
        let mut new = match has_expired && matches!(end.ending, Ending::ImmutableKept | Ending::Retained) {
            true => self.status_after(object, &Ending::Expired.into()),
            false => self.status_after(object, &end),
        };
        if let Some(binding) = end.binding {
            new.binding = binding;
        }
        self.remember(object, |memory| memory.failed = !conclusion.refreshed);
        if conclusion.refreshed {
            // Only the time of the last write tells a Secret that is created again from one that was wiped.
            let keeps_time = end.ending == Ending::MergeTargetMissing
                && spec.is_some_and(|spec| {
                    (!spec.is_periodic() || takeover::rarely_generates(spec))
                        && placeholder::has_generated(object, spec)
                });
            // Whole seconds, as the object keeps them.
            let time = Timestamp::from_second(started.as_second()).ok();
            new.refresh_time = new.refresh_time.filter(|_| keeps_time).or(time);
            let newest = self.alive(object);
            new.synced =
                object.synced_version(newest.as_deref().unwrap_or(object).source_versions.as_deref());
            self.remember(object, |memory| memory.refreshed = Some(started));
        }
        self.write_status(object, &new).await?;
        Ok(match (conclusion.next, spec) {
            (Next::BackOff, _) => Outcome::Retry,
            (Next::AtInterval, Some(spec)) => {
                let snapshot = Snapshot::new(spec, &new, &new.synced, self.shared.clock.now());
                let snapshot = Snapshot { refresh_time: Some(started), ..snapshot }.spread(&object.key);
                machine::next_look(&snapshot).map_or(Outcome::Done, Outcome::After)
            }
            (_, Some(spec)) if !spec.interval.is_zero() => {
                // What has failed early may be allowed once the refresh is due.
                let snapshot = Snapshot::new(spec, &new, &new.synced, self.shared.clock.now());
                let due = machine::next_look(&snapshot).filter(|wait| Duration::from_secs(1) < *wait);
                Outcome::After(due.unwrap_or(spec.interval).min(spec.interval))
            }
            _ => Outcome::After(DEFAULT_INTERVAL),
        })
    }
}

fn conclusion_of(object: &ExternalSecret, ending: Ending) -> Conclusion {
    let is_generic = object.spec.as_deref().is_ok_and(|spec| spec.target.manifest.is_some());
    if is_generic { machine::conclude_generic(ending) } else { machine::conclude(ending) }
}

fn fetch_failed(spec: &Spec, error: &FetchError) -> End {
    let absent: Vec<String> = error.absent.iter().map(|entry| entry.describe(spec)).collect();
    let message =
        if 1 < absent.len() { format!(": not found: {}", absent.join(", ")) } else { String::new() };
    End { detail: error.to_string(), message, ..End::from(Ending::FetchFailed) }
}
