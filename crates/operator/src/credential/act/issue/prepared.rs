//! Issues the credentials of a generator that chooses its values before it calls its service, so that none is lost.
//!
//! The values go into the Secret `OWNER.prepared-HASH`, then the GeneratorState is created, and only then does the
//! service change. Until the destination has that credential, every attempt continues with it, also after a kill.

use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::annotations::rotation;
use coffer_model::secret::Secret;
use coffer_providers::contract::{Cause, Claim, Generated, Prepared, ProviderContext, SecretMap};
use coffer_providers::login::Outcome;
use coffer_resolver::spec::{CreationPolicy, DeletionPolicy, Spec};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::events::Severity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::json;

use super::error::Error;
use super::{Issued, Run};
use crate::credential::ledger;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::record::{self, Destination, Record};
use crate::credential::ledger::saved::Saved;
use crate::generator::Resolved;
use crate::internal::{self, STATE};

/// The value of the label `coffer.dev/internal` on the Secret with the prepared values.
const PREPARED: &str = "prepared";

impl Run {
    /// Issues a credential of a generator that chooses its values before it calls its service. The values are stored in
    /// a Secret before they are activated on the service, so an interrupted attempt continues with the same ones.
    /// `resolved` is the generator, and `key` identifies its entry in the owner's spec.
    pub(super) async fn generate_prepared(
        &mut self,
        resolved: &Resolved,
        key: &str,
    ) -> Result<SecretMap, Error> {
        if !self.shared.settings.generator_state {
            return Err(Error::Unrecordable);
        }

        if resolved.changes_in_place() && (self.reach.is_pods() || self.destination.secret().is_none()) {
            return Err(Error::InPlaceWithoutRotation);
        }
        self.require_lasting_target(resolved)?;

        // Read the Secret in which an earlier attempt may have stored its values.
        let suffix = format!("{PREPARED}-{:.8}", record::owner_key(&self.owner, key));
        let secret_key = internal::key(&ObjectKey::new(&self.owner.namespace, &self.owner.name), &suffix);
        let secret = internal::read(&self.shared.api, &secret_key, PREPARED).await?;
        let secret = secret.unwrap_or_else(|| internal::new(&secret_key, PREPARED));

        let (recording, context) = self.shared.resolver.connections.generator_context(&self.owner.namespace);
        resolved.remember(&self.shared);
        let context = resolved.context(&context).with_warning_observer(self.warning_observer());

        // Continue with the undelivered credential in that Secret, or else prepare, store and record a new one. Only
        // the copy in this process's memory knows whether a destination may have had the values (`exposed`).
        let unfinished = self.unfinished(resolved, &secret).await?;
        let is_repeated = unfinished.is_some();
        let mut issued = match (unfinished, self.undelivered.issued.remove(key)) {
            (Some(stored), Some(in_memory)) if stored.credential.state == in_memory.credential.state => {
                Issued { exposed: in_memory.exposed, ..stored }
            }
            (Some(stored), _) => stored,
            (None, in_memory) => {
                if let Some(in_memory) = in_memory {
                    self.discard(&in_memory).await;
                }
                let prepared = self.prepare(resolved, key, &context).await?;
                let mut issued =
                    self.describe(resolved, key, (prepared, self.shared.clock.now()), &recording);
                self.store_prepared(&secret_key, secret, &issued).await?;
                self.record(&mut issued).await?;
                issued
            }
        };

        // Nothing may order the end of a password that can become the account's only one.
        issued.exposed |= resolved.changes_in_place();

        // Note that the credential waits for its delivery, and that it replaces the older ones of this entry.
        let state = issued.state.as_ref().map(|it| it["spec"]["state"].clone());
        let prepared = Generated { state, ..issued.data.clone().into() };
        let state_name = issued.credential.state.clone();
        self.undelivered.issued.insert(key.to_owned(), issued);
        self.revocable.insert(key.to_owned());
        self.supersede(key);

        // Such a password is made valid at the last moment, just before the target is written.
        if resolved.changes_in_place() {
            return Ok(prepared.data);
        }

        // After a leak, skip the activation if an earlier attempt's values already log in. Repeating it would drop the
        // settings taken over from the leaked login, which only a failed check justifies.
        if is_repeated
            && self.replaces_leaked_credential(resolved)
            && resolved.check(&prepared.data, &context).await == Some(Outcome::Accepted)
        {
            return Ok(prepared.data);
        }

        // Make the values valid on the service.
        let activated = resolved.activate(&prepared, &context).await;
        // If the name is taken, these values do not work. Nobody can need them, and the next attempt prepares others.
        if activated.as_ref().is_err_and(|error| error.is(Cause::NameTaken))
            && let Some(useless) = self.undelivered.issued.remove(key)
        {
            self.discard(&Issued { exposed: false, ..useless }).await;
        }
        activated?;
        if self.undelivered.activated.insert(state_name.clone()) {
            self.log_issue(resolved, &state_name);
        }

        // For a PushSecret, check that the values log in. The controller of an ExternalSecret runs its own check.
        if self.destination == Destination::Stores
            && let Some(Outcome::Rejected(why) | Outcome::Unreachable(why)) =
                resolved.check(&prepared.data, &context).await
        {
            return Err(Error::Untried(why));
        }
        Ok(prepared.data)
    }

    /// Fails if the destination is the generator's own login, and a deletion of its ExternalSecret would take it along.
    fn require_lasting_target(&self, resolved: &Resolved) -> Result<(), Error> {
        let administrator = resolved.properties().administrator_secret;
        if administrator.is_none_or(|it| self.destination.secret() != Some(&it.name)) {
            return Ok(());
        }
        let owner =
            self.shared.caches.external_secrets.get(&ObjectKey::new(&self.owner.namespace, &self.owner.name));
        let lasts = |spec: &Spec| {
            spec.target.creation != CreationPolicy::Owner && spec.target.deletion == DeletionPolicy::Retain
        };
        owner.is_some_and(|it| it.spec.as_deref().is_ok_and(lasts)).then_some(()).ok_or(Error::OnlyCopy)
    }

    /// Writes the values of `issued` and the name of its GeneratorState into `secret`, which goes with the owner.
    async fn store_prepared(
        &self,
        key: &ObjectKey,
        mut secret: Secret,
        issued: &Issued,
    ) -> Result<(), Error> {
        secret.data = issued.data.clone();
        secret.metadata.annotations = Some([(STATE.to_owned(), issued.credential.state.clone())].into());
        secret.metadata.owner_references = Some(vec![OwnerReference {
            api_version: self.owner.api_version.clone(),
            kind: self.owner.kind.clone(),
            name: self.owner.name.clone(),
            uid: self.owner.uid.clone(),
            ..OwnerReference::default()
        }]);
        internal::label(&mut secret, &self.labels);
        internal::write(&self.shared.api, key, &secret).await?;
        Ok(())
    }

    /// Whether an emergency rotation names one of the owner's credentials as leaked. It is always false for an account
    /// with two passwords, whose generator ignores emergencies.
    fn replaces_leaked_credential(&self, resolved: &Resolved) -> bool {
        let own = self.shared.caches.generator_states.select(&self.owner.namespace, |key, it| {
            (it.owner_uid() == self.owner.uid).then(|| (key.clone(), it.clone()))
        });
        let properties = resolved.properties();
        let has_logins = properties.capacity.is_some() && properties.account.is_none();
        (has_logins || properties.changes_in_place)
            && own.iter().any(|(key, record)| ledger::is_leaked(&self.shared, key, record))
    }

    /// Reports a generator's warning as an event of the owner, and in the log, which outlasts the event.
    fn warning_observer(&self) -> impl Fn(&str) + Send + Sync + use<> {
        let recorder = self.shared.recorder.clone();
        let owner = self.owner.clone();
        move |warning| {
            tracing::warn!(kind = owner.kind, namespace = owner.namespace, name = owner.name, "{warning}");
            recorder.record(&owner, Severity::Warning, "GeneratorWarning", warning);
        }
    }

    /// The prepared credential in `secret`, if it has a GeneratorState, is still wanted, and has neither reached the
    /// destination nor been undone there.
    async fn unfinished(&self, resolved: &Resolved, secret: &Secret) -> Result<Option<Issued>, ApiError> {
        let Some(name) = secret.annotation(STATE) else { return Ok(None) };
        let key = ObjectKey::new(&self.owner.namespace, name);
        let Some(object) = ledger::get(&self.shared, &key).await? else {
            return Ok(None);
        };

        let state = Record::of(&object);
        let is_same = state.owner_uid() == self.owner.uid
            && state.destination.as_ref() == Some(&self.destination)
            && object.spec["resource"] == resolved.resource;
        let is_ending =
            state.deleting || state.deadline.is_some() || ledger::is_leaked(&self.shared, &key, &state);
        if !is_same
            || is_ending
            || self.is_in_secret(name, &state).await?.unwrap_or(state.confirmed)
            || self.was_undone(name).await?
        {
            return Ok(None);
        }

        // The operator may have been killed between creating the GeneratorState and saving its values.
        let needs_saving = !state.confirmed && self.saves_values_of(resolved);
        if needs_saving && Saved::read(&self.shared.api, &key).await?.is_none() {
            self.save(&key, &state.uid, &secret.data).await?;
        }

        let mut credential = Credential::new(self.shared.clock.now(), None);
        credential.state = name.to_owned();
        Ok(Some(Issued {
            resolved: resolved.clone(),
            data: secret.data.clone(),
            at: credential.since,
            credential,
            state: Some(json!({"metadata": {"name": name}, "spec": object.spec})),
            recorded: true,
            exposed: true,
            maybe_revoked: false,
        }))
    }

    /// Whether an undo has taken the credential of the GeneratorState `name` out of the target. This is false if the
    /// target has lost the restored values, because the server may have no room for a further credential.
    async fn was_undone(&self, name: &str) -> Result<bool, ApiError> {
        let Some(target) = self.destination.secret() else { return Ok(false) };
        let read = async |name: &str| {
            self.shared.api.get::<Secret>(&SECRETS, &ObjectKey::new(&self.owner.namespace, name)).await
        };
        let companion = read(&rotation::companion(&self.owner.name)).await?;
        let companion = companion.and_then(|it| Companion::read(&it).ok());
        Ok(companion.zip(read(target).await?).is_some_and(|(it, target)| it.has_undone(name, &target)))
    }

    /// Whether the target Secret names the GeneratorState `name` now. `None` if the destination is not a Secret.
    pub(super) async fn is_in_secret(&self, name: &str, state: &Record) -> Result<Option<bool>, ApiError> {
        let Some(Destination::Secret(target)) = &state.destination else { return Ok(None) };
        let target =
            self.shared.api.get::<Secret>(&SECRETS, &ObjectKey::new(&self.owner.namespace, target)).await?;
        let writer = state.owner.as_ref().map_or(&self.owner.name, |(name, _)| name);
        let credentials = target.and_then(|it| Credentials::of(&it.metadata, writer));
        Ok(Some(credentials.is_some_and(|it| it.states().any(|it| it == name))))
    }

    /// Has the generator choose the values of a new credential, without activating it. If its server allows no further
    /// credential, this has an old one revoked first.
    async fn prepare(
        &self,
        resolved: &Resolved,
        key: &str,
        context: &ProviderContext,
    ) -> Result<Generated, Error> {
        if self.reach.is_pods() {
            self.keep_to_capacity(resolved, key).await?;
        }

        let owner = format!("{}/{}", self.owner.kind, self.owner.name);
        let target = match &self.destination {
            Destination::Secret(name) => format!("Secret/{name}"),
            Destination::Object { kind, name, .. } => format!("{kind}/{name}"),
            Destination::Stores => owner.clone(),
        };
        let mut claim = Claim::new(owner, target);
        claim.is_emergency = self.replaces_leaked_credential(resolved);

        let released = match resolved.prepare(&claim, context).await? {
            Prepared::Ready(prepared) => return Ok(prepared),
            Prepared::Full(valid) => self.free_slot(key, &valid).await?,
        };
        match resolved.prepare(&claim, context).await? {
            Prepared::Ready(prepared) => Ok(prepared),
            _ => Err(Error::Held(released)),
        }
    }
}
