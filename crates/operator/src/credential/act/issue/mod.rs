//! Runs the generators of one refresh. A credential is issued, recorded and delivered, and only then are older ones
//! retired.
//!
//! | delivery | the new credential | older ones |
//! |---|---|---|
//! | complete | confirmed | retired, except the last confirmed one, any after it, those replaced within an interval, and those that a process, a PushSecret or another ExternalSecret holds |
//! | rejected or uncertain | kept for the next attempt | stay |
//! | not wanted | revoked, unless an earlier attempt may have delivered it | stay |
//!
//! A generator's warnings become the event `GeneratorWarning`. On PostgreSQL, they name a setting that could not be
//! copied, a future `VALID UNTIL`, a login that lacks its role's `REPLICATION`, and a server from before November 2024,
//! where `DISCARD ALL` makes a login stop acting as its role.

mod capacity;
mod earlier;
mod error;
mod issuer;
mod original;
mod prepared;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::credentials::{Credential, Term};
use coffer_model::{Labels, Object};
use coffer_providers::contract::{self, Cause, ProviderError, SecretMap};
use coffer_resolver::stores::Recording;
use coffer_runtime::api::{ApiError, ObjectKey};
use coffer_runtime::events::Reference;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use self::error::Error;
pub(crate) use self::issuer::Issuer;
use crate::context::schedule;
use crate::context::shared::Shared;
use crate::credential::ledger::record::{self, Destination, Note, Reach, Record};
use crate::credential::ledger::saved::Saved;
use crate::credential::ledger::{self, Edit, Ledger, Records};
use crate::credential::observe::readers::Place;
use crate::credential::plan::expiry::{self, Share};
use crate::credential::plan::previous::Reserved;
use crate::credential::plan::{self, Action, Hold, Observed, Occasion, Presence, Seen};
use crate::generator::Resolved;

/// What became of the values of a [`Run`] when the caller tried to write them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// Every destination has the values.
    Complete,
    /// Some destination has the values, or may have.
    Uncertain,
    /// No destination took the values, and the attempt will be repeated.
    Rejected,
    /// No destination took the values, and none will.
    NotWanted,
}

/// Generated values that wait for their delivery. A retry uses them instead of issuing more.
#[derive(Default)]
pub(crate) struct Undelivered {
    /// The UID and version of the owner that the values were generated for.
    version: String,
    /// The values, by the key of their generator entry.
    issued: BTreeMap<String, Issued>,
    /// A generator that has created a valid credential and lost it, with the error. That generator does not run again
    /// until the owner or the generator is edited, or a refresh is requested.
    faulty: Option<(Json, ProviderError)>,
    /// The GeneratorStates of the credentials whose issue has been logged. Each retry of a delivery enables them on
    /// their server again, but only the first attempt logs that.
    activated: BTreeSet<String>,
}

impl Undelivered {
    /// The names of the GeneratorStates of the waiting credentials.
    pub(crate) fn states(&self) -> Vec<String> {
        self.issued.values().map(|issued| issued.credential.state.clone()).collect()
    }

    /// The names of the GeneratorStates whose waiting credential no destination can have had.
    pub(crate) fn withheld(&self) -> Vec<String> {
        self.issued.values().filter(|it| !it.exposed).map(|it| it.credential.state.clone()).collect()
    }
}

/// The output of one generator entry, from its issue until its delivery.
struct Issued {
    resolved: Resolved,
    data: SecretMap,
    /// When the values were issued.
    at: Timestamp,
    /// What the destination's annotation records about the credential.
    credential: Credential,
    /// The manifest of the GeneratorState, if the credential has to be revoked.
    state: Option<Json>,
    /// Whether that GeneratorState has been created.
    recorded: bool,
    /// Whether a destination may have the values.
    exposed: bool,
    /// Whether the credential's revocation was requested. A request that failed may still have taken effect.
    maybe_revoked: bool,
}

/// Runs generators for one refresh of an ExternalSecret or PushSecret. End it with [`Run::finish`].
///
/// A `key` in its methods identifies a generator entry. For an ExternalSecret, that is the index in `dataFrom`.
pub(crate) struct Run {
    shared: Arc<Shared>,
    owner: Reference,
    destination: Destination,
    undelivered: Undelivered,
    /// Values that the destination already has, with the time of their issue.
    kept: BTreeMap<String, (Timestamp, SecretMap)>,
    /// What the destination's annotation records about the `kept` values.
    kept_credentials: BTreeMap<String, Credential>,
    /// How far the holders of the new credentials will be searched for.
    pub(crate) reach: Reach,
    /// The earlier credentials that this run must not retire, because a rotation retires them.
    pub(crate) reserved: Reserved,
    /// The labels of the internal Secrets that this run writes.
    pub(crate) labels: Labels,
    /// Whether a generator has failed only because its server allows no further credential until an earlier rotation
    /// has revoked one.
    pub(crate) awaits_rotation: bool,
    /// The generator entries whose values are credentials that get revoked.
    revocable: BTreeSet<String>,
    /// The generator entries whose older credentials a complete delivery retires.
    superseded: Vec<String>,
    /// Whether a delivery replaces all values of the destination, including the credentials of deleted owners.
    replaces_all: bool,
    /// How long a credential stays valid after the issue of its successor.
    spared: Duration,
    /// Where a PushSecret had delivered before this run. After an edit of its destinations, only these lead to the
    /// ExternalSecrets that have read its earlier credentials.
    pub(crate) former_places: Vec<Place>,
    /// Locked from the request for a credential until it is recorded.
    issuing: Arc<tokio::sync::Mutex<()>>,
}

impl Run {
    pub(crate) fn new(shared: &Arc<Shared>, owner: Reference, destination: Destination) -> Self {
        Self {
            shared: shared.clone(),
            owner,
            destination,
            undelivered: Undelivered::default(),
            kept: BTreeMap::new(),
            kept_credentials: BTreeMap::new(),
            reach: Reach::Pods,
            reserved: Reserved::default(),
            labels: Labels::new(),

            awaits_rotation: false,
            former_places: Vec::new(),
            revocable: BTreeSet::new(),
            superseded: Vec::new(),
            replaces_all: false,
            spared: Duration::ZERO,
            issuing: Arc::default(),
        }
    }

    /// Continues with the values of a failed attempt. They are discarded if the owner has another `version` now, or if
    /// they are already due to be replaced.
    pub(crate) async fn resume(&mut self, earlier: Undelivered, version: &str, interval: Option<Duration>) {
        let now = self.shared.clock.now();
        let owner = ObjectKey::new(&self.owner.namespace, &self.owner.name);
        // The owner's own schedule decides. Otherwise a value could be delivered and then replaced at once.
        let is_due = |issued: &Issued| {
            let period = interval.map(|interval| schedule::period(&owner, interval, issued.at));
            let scheduled = period.and_then(|period| issued.at.checked_add(period).ok());
            scheduled.into_iter().chain(issued.due()).any(|due| due <= now)
        };

        let version = format!("{} {version}", self.owner.uid);
        self.undelivered = earlier;
        if self.undelivered.version != version || self.undelivered.issued.values().any(is_due) {
            self.discard_all().await;
        }
        if self.undelivered.version != version {
            self.undelivered.faulty = None;
        }
        self.undelivered.version = version;
    }

    /// Makes [`Run::generate`] return `data` for `key` instead of calling the generator. The destination has had these
    /// values since `issued`.
    pub(crate) fn keep(&mut self, key: String, issued: Timestamp, data: SecretMap, revocable: bool) {
        if revocable {
            self.revocable.insert(key.clone());
        }
        self.kept.insert(key, (issued, data));
    }

    /// Makes [`Run::credentials`] return `credential` for a value that is kept.
    pub(crate) fn keep_credential(&mut self, key: String, credential: Credential) {
        self.kept_credentials.insert(key, credential);
    }

    /// Discards what a failed attempt has issued for the entries that now keep their values.
    pub(crate) async fn discard_kept(&mut self) {
        for key in Vec::from_iter(self.kept.keys().cloned()) {
            if let Some(unused) = self.undelivered.issued.remove(&key) {
                self.discard(&unused).await;
            }
        }
    }

    /// Keeps a replaced credential valid for the `interval` of a periodic owner, so that no edit or repair brings its
    /// revocation forward. For a scheduled refresh (`is_due`), the shortest period of that schedule is enough.
    pub(crate) fn spare(&mut self, interval: Duration, is_due: bool) {
        self.spared = if is_due { schedule::shortest_period(interval) } else { interval };
    }

    /// The records of the values that expire or get revoked, by generator entry. Returns `None` if the GeneratorState
    /// of a kept credential is not known.
    pub(crate) fn credentials(&self) -> Option<BTreeMap<String, Credential>> {
        let is_named =
            |key: &String| !self.revocable.contains(key) || self.kept_credentials.contains_key(key);
        let mut all = self.kept_credentials.clone();
        all.extend(
            self.undelivered.issued.iter().map(|(key, issued)| (key.clone(), issued.credential.clone())),
        );
        all.retain(|_, credential| {
            credential.term.is_some() || credential.changes.is_some() || !credential.state.is_empty()
        });
        self.kept.keys().all(is_named).then_some(all)
    }

    /// Makes a delivery also retire the credentials that deleted owners have left in the destination.
    pub(crate) fn replace_all(&mut self) {
        self.replaces_all = true;
    }

    /// A future that completes once `cancelled` has fired, but never between the request for a credential and the
    /// creation of its record.
    pub(crate) fn interruption(&self, cancelled: &CancellationToken) -> impl Future<Output = ()> + use<> {
        let cancelled = cancelled.clone();
        let issuing = self.issuing.clone();
        async move {
            cancelled.cancelled().await;
            drop(issuing.lock().await);
        }
    }

    /// Returns the values of the generator entry `key`: the kept ones, those of a failed attempt, or new ones. A
    /// credential is recorded before it is returned.
    pub(crate) async fn generate(&mut self, resolved: &Resolved, key: &str) -> Result<SecretMap, String> {
        if let Some((_, data)) = self.kept.get(key) {
            if let Some(unused) = self.undelivered.issued.remove(key) {
                self.discard(&unused).await;
            }
            return Ok(data.clone());
        }

        Box::pin(self.require_own_account(resolved)).await.map_err(|error| error.to_string())?;
        let _issuing = self.issuing.clone().lock_owned().await;
        let generated = if resolved.prepares() {
            Box::pin(self.generate_prepared(resolved, key)).await
        } else {
            self.generate_directly(resolved, key).await
        };

        let result = match generated {
            Ok(values) => Box::pin(self.record_original(resolved, key)).await.map(|()| values),
            Err(full @ (Error::Held(_) | Error::Foreign)) => {
                Box::pin(self.inherit(resolved, key)).await.and_then(|it| it.ok_or(full))
            }
            Err(error) => Err(error),
        };

        self.awaits_rotation =
            self.reach.is_cluster() && matches!(result, Err(Error::Held(_) | Error::Revoking(_)));
        result.map_err(|error| error.to_string())
    }

    /// Issues and records a credential of a generator whose values are known only once they are valid. A credential
    /// from a failed attempt is reused if its generator is unchanged.
    async fn generate_directly(&mut self, resolved: &Resolved, key: &str) -> Result<SecretMap, Error> {
        let mut issued = match self.undelivered.issued.remove(key) {
            Some(earlier) if earlier.resolved.resource == resolved.resource => earlier,
            earlier => {
                if let Some(earlier) = earlier {
                    self.discard(&earlier).await;
                }
                self.issue(resolved, key).await?
            }
        };

        let mut recorded = self.record(&mut issued).await;
        // An earlier attempt could not record this credential and tried to revoke it, so it may no longer work.
        if recorded.is_ok() && issued.maybe_revoked {
            self.discard(&issued).await;
            issued = self.issue(resolved, key).await?;
            recorded = self.record(&mut issued).await;
        }
        issued.maybe_revoked = recorded.is_err();
        if issued.state.is_some() {
            self.revocable.insert(key.to_owned());
        }
        let result = recorded.map(|()| issued.data.clone()).map_err(Error::Unrecorded);

        // Without a record, only this process knows of the credential. It is revoked now, or else kept in memory.
        if result.is_ok() || !self.try_discard(&issued).await {
            self.undelivered.issued.insert(key.to_owned(), issued);
        }
        self.supersede(key);
        result
    }

    /// Continues the delivery of a credential that an earlier attempt has issued and stored.
    pub(crate) fn continue_delivery(&mut self, resolved: &Resolved, key: &str, credential: Credential) {
        let is_recorded = !credential.state.is_empty() && credential.lease.is_none();
        let issued = Issued {
            resolved: resolved.clone(),
            data: SecretMap::new(),
            at: credential.since,
            state: is_recorded.then(|| json!({"metadata": {"name": credential.state}})),
            credential,
            recorded: true,
            exposed: true,
            maybe_revoked: false,
        };
        self.undelivered.issued.insert(key.to_owned(), issued);
        self.supersede(key);
    }

    /// Whether the values that this generator issues get a Secret of their own. Those of a PushSecret are in no object
    /// of the namespace, so no search needs them.
    fn saves_values_of(&self, resolved: &Resolved) -> bool {
        self.destination != Destination::Stores || self.reach.saves_login_of(resolved)
    }

    /// Makes a complete delivery retire the older credentials of `key`.
    pub(crate) fn supersede(&mut self, key: &str) {
        if self.reach.is_pods() && !self.shared.caches.generator_states.is_empty() {
            self.superseded.push(key.to_owned());
        }
    }

    /// The generator entries whose values are credentials that get revoked.
    pub(crate) fn revocable(&self) -> &BTreeSet<String> {
        &self.revocable
    }

    /// The prepared passwords that are not valid yet, because each will replace the only one of its account.
    pub(crate) fn inactive_passwords(&self) -> Vec<(&Resolved, &SecretMap)> {
        let issued = self.undelivered.issued.values().filter(|it| it.resolved.changes_in_place());
        issued.map(|it| (&it.resolved, &it.data)).collect()
    }

    /// When the oldest value was issued. The next refresh counts from then, because credentials expire.
    pub(crate) fn oldest(&self) -> Option<Timestamp> {
        let issued = self.undelivered.issued.values().map(|issued| issued.at);
        issued.chain(self.kept.values().map(|(at, _)| *at)).min()
    }

    /// Ends the run. After a complete `delivery`, this retires the replaced credentials. Unwanted values are discarded,
    /// and those of a failed delivery are returned for the next attempt to pass to [`Run::resume`].
    pub(crate) async fn finish(mut self, delivery: Delivery) -> Result<Option<Undelivered>, String> {
        match delivery {
            Delivery::Complete => {
                let retired = self.confirm_and_retire().await;
                let postponed =
                    retired.map_err(|error| format!("error committing generator state: {error}"))?;
                self.retire_later(postponed);
                return Ok(None);
            }
            Delivery::Uncertain => {
                self.undelivered.issued.values_mut().for_each(|issued| issued.exposed = true)
            }
            Delivery::Rejected => {}
            Delivery::NotWanted => self.discard_all().await,
        }

        let is_needed = !self.undelivered.issued.is_empty() || self.undelivered.faulty.is_some();
        Ok(is_needed.then_some(self.undelivered))
    }

    /// Discards the values of a failed attempt whose owner is going away.
    pub(crate) async fn give_up(mut self, undelivered: Undelivered) {
        self.undelivered = undelivered;
        self.discard_all().await;
    }

    /// Orders the revocation of the credentials of `key`, which a PushSecret has removed from all its stores. One that
    /// ExternalSecrets may have read from there is kept until they have refreshed. The caller has recorded those
    /// readers.
    pub(crate) async fn release(&self, key: &str) -> Result<(), ApiError> {
        let ledger = Ledger::of(self.pushed_earlier(key).await?);
        let seen = |record: &Record| Seen {
            holder: (!record.readers.is_empty()).then_some(Hold::Readers),
            ..Seen::default()
        };
        let credentials = ledger.records.iter().map(|(name, record)| (name.clone(), seen(record))).collect();
        for (name, action) in self.plan(&ledger, Occasion::Withdrawal, credentials) {
            self.edit(&name, action.edits()).await?;
        }
        Ok(())
    }

    /// Exempts the earlier credentials of `key` from retirement, because a former destination keeps one.
    pub(crate) async fn leave(&self, key: &str) -> Result<(), ApiError> {
        for name in self.pushed_earlier(key).await?.keys() {
            self.edit(name, &[Edit::LeftInStore]).await?;
        }
        Ok(())
    }

    /// The owner's GeneratorStates for `key`. They are read from the API server, because the cache may lack the newest.
    pub(crate) async fn states(&self, key: &str) -> Result<Vec<Object>, ApiError> {
        let mut states = self.list(record::list_path(&self.owner, key)).await?;
        states.retain(|state| {
            state.metadata.owner_references.iter().flatten().any(|owner| owner.uid == self.owner.uid)
        });
        Ok(states)
    }

    /// Lists GeneratorStates from the API server. There are none if they are disabled or their CRD is missing.
    async fn list(&self, path: String) -> Result<Vec<Object>, ApiError> {
        if !self.shared.settings.generator_state {
            return Ok(Vec::new());
        }
        Ok(match self.shared.api.list(&path).await {
            // The CRD is optional.
            Err(error) if error.is_not_found() && self.shared.caches.generator_states.is_empty() => {
                Vec::new()
            }
            result => result?,
        })
    }

    /// The earlier credentials of `key` that a PushSecret may still retire. This excludes this run's, those that stay
    /// in a store which gets no new values, and those whose revocation is ordered.
    async fn pushed_earlier(&self, key: &str) -> Result<Records, ApiError> {
        let mut records = ledger::records(&self.states(key).await?);
        let own =
            self.undelivered.issued.get(key).filter(|issued| !issued.exposed).and_then(Issued::state_name);
        let owner_key = record::owner_key(&self.owner, key);
        records.retain(|name, it| {
            it.owner_key == owner_key && !it.left && it.deadline.is_none() && Some(name.as_str()) != own
        });
        Ok(records)
    }

    /// Has the generator issue a credential. If its server allows no further one, this has an old one revoked and tries
    /// once more.
    async fn issue(&mut self, resolved: &Resolved, key: &str) -> Result<Issued, Error> {
        if let Some((_, why)) = self.undelivered.faulty.as_ref().filter(|(it, _)| *it == resolved.resource) {
            return Err(Error::Lost(why.clone()));
        }

        let at = self.shared.clock.now();
        let (recording, context) = self.shared.resolver.connections.generator_context(&self.owner.namespace);
        let context = resolved.context(&context);
        let mut result = resolved.issue(&context).await;
        if result.as_ref().is_err_and(|error| error.is(Cause::ServerFull)) {
            Box::pin(self.free_slot_on_server(resolved, key, &context)).await?;
            result = resolved.issue(&context).await;
        }

        match result {
            Ok(issued) => {
                let issued = self.describe(resolved, key, (issued, at), &recording);
                if self.reach.is_cluster() || issued.state.is_some() {
                    self.log_issue(resolved, &issued.credential.state);
                }
                Ok(issued)
            }
            Err(error) if error.is(Cause::CredentialLost) => {
                self.undelivered.faulty = Some((resolved.resource.clone(), error.clone()));
                Err(Error::Lost(error))
            }
            Err(error) => Err(error.into()),
        }
    }

    fn log_issue(&self, resolved: &Resolved, state: &str) {
        let Reference { namespace, name, .. } = &self.owner;
        tracing::info!(namespace, name, generator = resolved.kind(), state, "credential issued");
    }

    /// Builds the annotation entry and the GeneratorState manifest for a credential that was issued `at` this time.
    /// `recording` has the objects that its generator has read. This writes nothing: `credential` is the entry for the
    /// destination's annotation, and `state` is the manifest, if the credential needs one.
    fn describe(
        &self,
        resolved: &Resolved,
        key: &str,
        (issued, at): (contract::Generated, Timestamp),
        recording: &Recording,
    ) -> Issued {
        let contract::Generated { data, state, lifetime, has_fixed_expiry, changes, lease } = issued;

        // The note is Coffer's annotation on a GeneratorState. `logins` are the Secrets that the generator used.
        let own_secrets = recording.secrets().into_iter().filter(|it| it.namespace == self.owner.namespace);
        let note = Note {
            issued: at.to_string(),
            logins: own_secrets.map(|it| it.name).collect(),
            reach: self.reach,
            follows_edits: true,
            generator: resolved.name.clone(),
            ..Note::new(self.destination.clone())
        };
        let manifest = |state: &Json| record::manifest(&self.owner, key, &note, &resolved.resource, state);

        // Note when the credential expires (its term). An expiry before the issue shows that the service's clock is
        // behind, and says nothing about the lifetime.
        let lifetime = lifetime.filter(|lifetime| at < lifetime.expires);
        let mut credential = Credential::new(at, lifetime.map(|it| Term::until(it.expires)));
        let mut state = state.as_ref().map(manifest);
        let name_of = |state: &Json| state["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let states_are_enabled = self.shared.settings.generator_state;

        // A lease gets a GeneratorState too, through which it is renewed.
        if let Some((lease, lifetime)) = lease.zip(lifetime).filter(|_| state.is_none() && states_are_enabled)
        {
            let term = *credential.term.insert(Term::new(lifetime.expires, lifetime.limit, None));
            state = Some(ledger::edited(manifest(&lease), &[Edit::Term(term)]));
        }
        credential.fixed = has_fixed_expiry;
        credential.changes = changes;
        credential.state = state.as_ref().filter(|_| states_are_enabled).map_or(credential.state, name_of);

        Issued {
            resolved: resolved.clone(),
            data,
            at,
            credential,
            state,
            recorded: false,
            exposed: false,
            maybe_revoked: false,
        }
    }

    /// Creates the GeneratorState of `issued` unless that is done, and saves its values for the search for copies.
    async fn record(&self, issued: &mut Issued) -> Result<(), ApiError> {
        let wanted = self.shared.settings.generator_state && !issued.recorded;
        let Some(state) = issued.state.as_ref().filter(|_| wanted) else { return Ok(()) };

        let api = &self.shared.api;
        let key = ObjectKey::new(&self.owner.namespace, &issued.credential.state);
        let is_saved = self.saves_values_of(&issued.resolved);
        let created = match ledger::create(api, &key, state).await {
            Err(error) if error.is_already_exists() && is_saved => ledger::get(&self.shared, &key).await?,
            Err(error) if error.is_already_exists() => None,
            created => Some(created?),
        };

        if let Some(uid) = created.and_then(|it| it.metadata.uid).filter(|_| is_saved) {
            self.save(&key, &uid, &issued.data).await?;
        }
        issued.recorded = true;
        Ok(())
    }

    /// Saves the `values` of a new credential in a Secret of their own, for the later search for its holders. If that
    /// fails, this notes in its GeneratorState that they are not saved.
    async fn save(&self, state: &ObjectKey, uid: &str, values: &SecretMap) -> Result<(), ApiError> {
        let saved = Saved { values: values.clone(), ..Saved::default() };
        let is_saved = saved.write(&self.shared.api, state, uid, None, &self.labels).await;
        if is_saved { Ok(()) } else { self.edit(&state.name, &[Edit::Unsaved]).await }
    }

    /// Orders the end of a value that will not be delivered, and logs a failure. If a destination may have the value,
    /// its record stays until a successor is delivered.
    async fn discard(&self, issued: &Issued) {
        if !self.try_discard(issued).await {
            let Reference { name, namespace, .. } = &self.owner;
            tracing::warn!(name, namespace, "cannot schedule the cleanup of an unused credential");
        }
    }

    /// Carries out the plan for a value that will not be delivered. Returns false if the credential should end, but
    /// neither the write to its GeneratorState nor the request to its server has succeeded.
    async fn try_discard(&self, issued: &Issued) -> bool {
        let Some(state) = &issued.state else { return true };
        let name = issued.state_name().unwrap_or_default();
        // Its GeneratorState may not have been written, so the record comes from the manifest.
        let manifest: Object = serde_json::from_value(state.clone()).unwrap_or_default();
        let ledger = Ledger::of([(name.to_owned(), Arc::new(Record::of(&manifest)))].into());

        // A twin is a kept credential with the same identifier, which a revocation would end too. For a recorded
        // credential, the GeneratorState controller looks for it.
        let mark = record::mark(&state["spec"]["state"]);
        let mut twins = self.shared.caches.generator_states.select(&self.owner.namespace, |key, it| {
            let is_kept = it.confirmed && it.deadline.is_none() && it.owner_uid() == self.owner.uid;
            (!issued.recorded && is_kept && it.mark == mark).then(|| key.name.clone())
        });
        let seen =
            Seen { presence: Presence::delivered_if(issued.exposed), twin: twins.pop(), ..Seen::default() };

        let occasion = Occasion::Discard { is_recorded: issued.recorded };
        match self.plan(&ledger, occasion, [(name.to_owned(), seen)].into()).remove(name) {
            Some(Action::Revoke(proof)) => {
                let (_, context) = self.shared.resolver.connections.generator_context(&self.owner.namespace);
                super::revoke::request(&issued.resolved, &state["spec"]["state"], false, &context, &proof)
                    .await
                    .is_ok()
            }
            Some(action) => self.edit(name, action.edits()).await.is_ok(),
            None => true,
        }
    }

    fn plan(
        &self,
        ledger: &Ledger,
        occasion: Occasion<'_>,
        credentials: BTreeMap<String, Seen>,
    ) -> BTreeMap<String, Action> {
        plan::plan(ledger, &Observed { occasion, credentials }, self.shared.clock.now()).actions
    }

    async fn edit(&self, name: &str, edits: &[Edit]) -> Result<(), ApiError> {
        ledger::write(&self.shared.api, &ObjectKey::new(&self.owner.namespace, name), edits).await
    }

    async fn discard_all(&mut self) {
        for issued in std::mem::take(&mut self.undelivered.issued).values() {
            self.discard(issued).await;
        }
    }
}

impl Issued {
    /// When the credential has to be replaced, if it expires and is not renewed.
    fn due(&self) -> Option<Timestamp> {
        expiry::replacement(&self.credential, self.credential.term?, Share::default())
    }

    /// The name of the GeneratorState, once that exists.
    fn state_name(&self) -> Option<&str> {
        self.state.as_ref().filter(|_| self.recorded)?["metadata"]["name"].as_str()
    }
}
