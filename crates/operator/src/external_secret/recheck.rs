//! Tries the current credentials periodically, because a server can lose or revoke one at any time.

use std::time::Duration;

use coffer_model::annotations::login::{CHECK, Checked, REJECTED};
use coffer_model::hash;
use coffer_model::secret::Secret;
use coffer_providers::contract::Relation;
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_resolver::spec::{ExternalSecret, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Urgency;
use coffer_types::time::rfc3339;
use serde_json::json;

use super::check::MAX_PAUSE;
use super::controller::Controller;
use super::end::{End, failed};
use super::machine::{self, Ending};
use crate::context::schedule;
use crate::credential::ledger;
use crate::credential::ledger::owner::{check_interval, is_annotated};
use crate::credential::observe::login::{Checks, Probe, Setting};
use crate::generated::{Entry, Stored};
use crate::generator::{self, Resolved};

/// The rejections after which a credential is reported as rejected. A single one can come from a replica that lags.
const REJECTIONS: u32 = 2;
/// The pause after the server first rejects a target's current credential in a periodic login. It triples with each
/// further rejection.
const FIRST_PAUSE: Duration = Duration::from_secs(30);
/// The annotation with the time at which a rejection last started a rotation. Setting it is what requests the
/// rotation, because any changed annotation of an ExternalSecret causes a refresh.
const REPLACED_AT: &str = "coffer.dev/rejected-at";
/// The least time between two replacements of a rejected credential.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(3600);

/// The result of one periodic login with the credentials in a target.
struct CheckResult {
    outcome: Outcome,
    /// Whether the credential was rejected, and its generator is set to replace rejected credentials.
    is_replaceable: bool,
    /// How long no further login may be tried with this account after a rejection.
    rest: Option<Duration>,
}

impl Controller {
    /// Logs in with the credentials in the target if their periodic check is due. Returns the failure to report while
    /// the server rejects them, or `coffer.dev/check-login` finds no login among them.
    pub(super) async fn rejected_login(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        stored: &Stored,
    ) -> Result<Option<End>, ApiError> {
        // Find what to try: the revocable generated credentials whose values are known, and the login that
        // `coffer.dev/check-login` describes. With neither, or with checks turned off, forget the earlier ones.
        let interval = check_interval(&self.shared, Some(object));
        let entries = stored.current().into_iter().flat_map(|it| &it.entries);
        let entries = Vec::from_iter(entries.filter(|it| it.revocable && !it.opaque));
        let annotated = match self.annotated_login(object, spec).await?.transpose() {
            Ok(annotated) => annotated,
            Err(why) => {
                let why = format!("the annotation {CHECK} does not fit the values of the target: {why}");
                return Ok(Some(failed(Ending::SpecRefused, &why).with_message(why)));
            }
        };
        if interval.is_zero() || (entries.is_empty() && annotated.is_none()) {
            if self.with_memory(object, |memory| memory.checks.take()).is_some() {
                self.shared.metrics.rotations.set_last_check(&object.key, None);
            }
            return Ok(None);
        }

        // Load the time of the next check and the count of rejections. Both start again whenever the credentials
        // change.
        let generated = Vec::from_iter(entries.iter().map(|it| hash::data_hash(&it.values)));
        let credentials_digest = hash::digest(&(generated, annotated.as_ref().map(|(_, digest)| digest)));
        let now = self.shared.clock.monotonic();
        let until_check = schedule::until_phase(&object.key, interval, self.shared.clock.now());
        let mut checks = match self.with_memory(object, |memory| memory.checks.clone()) {
            Some(checks) if checks.subject == credentials_digest => *checks,
            // After a start, the condition stays until the server has accepted a login.
            None if machine::has_reason(&object.status, REJECTED) => Checks {
                subject: credentials_digest,
                next: Some(now),
                rejections: REJECTIONS,
                cause: String::new(),
            },
            _ => Checks {
                subject: credentials_digest,
                next: Some(now + until_check),
                rejections: 0,
                cause: String::new(),
            },
        };

        // Log in if that is due.
        let mut is_replaceable = false;
        if checks.next.is_some_and(|next| next <= now) {
            let result = self.try_current(object, spec, &entries, annotated.map(|(probe, _)| probe)).await?;
            is_replaceable = result.as_ref().is_some_and(|it| it.is_replaceable);
            // The store may have rotated the credential. The pauses between the checks are the back-off of these reads.
            if spec.reads_stores()
                && result.as_ref().is_some_and(|it| matches!(it.outcome, Outcome::Rejected(_)))
            {
                self.with_memory(object, |memory| memory.is_rejected = true);
                self.queue.add(object.key.clone(), object.lane(), Urgency::Fresh);
            }
            if result.as_ref().is_some_and(|it| it.outcome == Outcome::Accepted) {
                // The alert on this metric expects the operator's own interval.
                let has_default_interval = interval == self.shared.settings.login_check_interval;
                let time = has_default_interval.then(|| self.shared.clock.now());
                self.shared.metrics.rotations.set_last_check(&object.key, time);
            }
            // Count the outcome, and schedule the next check. After a rejection, it follows the `rest` that keeps the
            // account from being locked, or else a growing pause.
            checks.next = result.map(|CheckResult { outcome, rest, .. }| {
                let scheduled = schedule::until_phase(&object.key, interval, self.shared.clock.now());
                self.shared.clock.monotonic() + rest.or(checks.count(outcome, interval)).unwrap_or(scheduled)
            });
        }
        self.with_memory(object, |memory| memory.checks = Some(Box::new(checks.clone())));

        // Report only repeated rejections, because one can come from a replica that lags. The generator may be set to
        // replace such a credential.
        if checks.rejections < REJECTIONS {
            return Ok(None);
        }
        if is_replaceable {
            self.request_replacement(object).await?;
        }
        Ok(Some(
            End::from(Ending::LoginRejected)
                .with_message(format!("{}. Replace it with coffer rotate", checks.cause)),
        ))
    }

    /// The time until the next periodic login check of `object`, if one is scheduled.
    pub(super) fn next_check(&self, object: &ExternalSecret) -> Option<Duration> {
        let next = self.with_memory(object, |memory| memory.checks.as_ref()?.next)?;
        // A check is late only while a refresh fails, and so has its own retries.
        Some(next.checked_sub(self.shared.clock.monotonic()).filter(|it| !it.is_zero()).unwrap_or(MAX_PAUSE))
    }

    /// The login that `coffer.dev/check-login` describes, and a digest of its user name and password. Only the keys
    /// that `object` has written to the target are used. The inner error says why they amount to no login.
    async fn annotated_login(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
    ) -> Result<Option<Result<(Probe, u64), String>>, ApiError> {
        let Ok(Some(setting)) = Setting::of(object) else { return Ok(None) };
        let Some(mut target) = self.shared.api.get::<Secret>(&SECRETS, &object.target()).await? else {
            return Ok(None);
        };
        let has_login = setting.login(&target.data).is_ok();
        let own = managed::own_keys(object, spec, &target);
        // A write takes no ownership of a key that has its value already, as a constant user name does.
        let template = spec.target.template.as_deref();
        target
            .data
            .retain(|key, _| own.contains(key) || template.is_some_and(|it| it.data.contains_key(key)));
        // The rotation itself tries the values that their server has yet to accept.
        let is_pending = is_annotated(object) && Checked::of(&target.metadata) == Some(Checked::Pending);
        if is_pending || target.data.is_empty() || !object.is_bound() {
            return Ok(None);
        }
        let login = match setting.login(&target.data) {
            Ok(login) => login,
            // Another writer's keys are no mistake, and are not sent anywhere.
            Err(_) if has_login => return Ok(None),
            Err(why) => return Ok(Some(Err(why))),
        };
        let digest = hash::digest(&(&login.credential.username, login.credential.password.expose()));
        Ok(Some(Ok((Probe::Annotated(Box::new((setting, login))), digest))))
    }

    /// Logs in with the credential of each of `entries`, and with the `annotated` login. Returns the worst outcome,
    /// or `None` if none of them has a check.
    async fn try_current(
        &self,
        object: &ExternalSecret,
        spec: &Spec,
        entries: &[&Entry],
        annotated: Option<Probe>,
    ) -> Result<Option<CheckResult>, ApiError> {
        // Prepare a login for each entry. `issuer` is its generator as it was at the issue, and `present` as it is now.
        let generators = generator::resolve_all(&self.shared, object, spec).await.unwrap_or_default();
        let mut probes = Vec::new();
        for entry in entries {
            let present = generators.get(&entry.source.index).and_then(|it| it.as_ref().ok());
            let Some(issuer) = self.issuer(object, entry).await?.or_else(|| present.cloned()) else {
                continue;
            };
            // Prefer the present generator, unless an edit would send the credential to another server or database.
            let login_generator = present
                .filter(|it| issuer.relation(it) == Relation::SameServer)
                .filter(|it| it.spec()["database"] == issuer.spec()["database"])
                .unwrap_or(&issuer);
            let replaces_rejected = present.is_some_and(|it| it.properties().replaces_rejected);
            probes.push((Probe::Generated(login_generator.clone(), entry.values.clone()), replaces_rejected));
        }
        probes.extend(annotated.map(|probe| (probe, false)));

        // Run the logins. The first rejection decides. Otherwise any failure outweighs a success.
        let context = self.login_context(object);
        let mut worst = None;
        for (probe, replaces_rejected) in probes {
            match probe.run(&context).await {
                Some(rejected @ Outcome::Rejected(_)) => {
                    return Ok(Some(CheckResult {
                        outcome: rejected,
                        is_replaceable: replaces_rejected,
                        rest: probe.rest(&context),
                    }));
                }
                Some(Outcome::Accepted) => worst = worst.or(Some(Outcome::Accepted)),
                other => worst = other.or(worst),
            }
        }
        Ok(worst.map(|outcome| CheckResult { outcome, is_replaceable: false, rest: None }))
    }

    /// The generator of `entry`, as its GeneratorState has recorded it.
    async fn issuer(&self, object: &ExternalSecret, entry: &Entry) -> Result<Option<Resolved>, ApiError> {
        let Some(credential) = entry.credential.as_ref().filter(|it| !it.state.is_empty()) else {
            return Ok(None);
        };
        let key = ObjectKey::new(&object.key.namespace, &credential.state);
        let state = ledger::get(&self.shared, &key).await?;
        match state {
            Some(state) => {
                Box::pin(crate::credential::observe::identity::generator_of(&self.shared, &key, &state)).await
            }
            None => Ok(None),
        }
    }

    /// Requests a new credential in place of a rejected one, unless that was done within [`REPLACEMENT_INTERVAL`].
    async fn request_replacement(&self, object: &ExternalSecret) -> Result<(), ApiError> {
        let now = self.shared.clock.now();
        let last = object.annotations.get(REPLACED_AT).and_then(|time| time.parse().ok());
        if last.is_some_and(|last| schedule::span(last, now) < REPLACEMENT_INTERVAL) {
            return Ok(());
        }
        let patch = json!({"metadata": {"uid": object.uid, "annotations": {REPLACED_AT: rfc3339(now)}}});
        self.patch(&object.key, "", &patch).await?;
        let text = "the server rejects the credential, so a new one was requested";
        self.event(object, Severity::Warning, "ReplacingRejected", text);
        Ok(())
    }
}

impl Checks {
    /// Counts `outcome`, and returns the pause after a rejection. An outage says nothing about the credential.
    fn count(&mut self, outcome: Outcome, period: Duration) -> Option<Duration> {
        match outcome {
            Outcome::Accepted => self.rejections = 0,
            Outcome::Rejected(why) => {
                let pause = FIRST_PAUSE.min(period).saturating_mul(3_u32.saturating_pow(self.rejections));
                self.rejections = self.rejections.saturating_add(1);
                self.cause = format!(": {why}");
                return Some(pause.min(MAX_PAUSE));
            }
            _ => {}
        }
        None
    }
}
