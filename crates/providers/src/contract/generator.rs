//! Generators create values instead of reading them.

use std::time::Duration;

use async_trait::async_trait;
use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{ProviderContext, Result, SecretMap, config, parse};
use crate::login::{Outcome, SessionWatch, Sessions};

/// A kind of generator. Every backend is also a [`Generator`].
#[async_trait]
pub trait GeneratorBackend: Send + Sync + 'static {
    /// The kind of its custom resource.
    const KIND: &'static str;

    /// See [`Generator::capacity`].
    const CAPACITY: Option<usize> = None;

    /// See [`Generator::needs_confirmation`].
    const NEEDS_CONFIRMATION: bool = false;

    /// The resource's `spec`. Its schema and doc comments become the CRD and the reference page.
    type Spec: DeserializeOwned + JsonSchema + Send + Sync;

    /// Creates new values.
    async fn create(spec: Self::Spec, context: &ProviderContext) -> Result<Generated>;

    /// Creates new values, and states how long they are valid. A backend whose credentials expire overrides this.
    async fn grant(spec: Self::Spec, context: &ProviderContext) -> Result<Issued> {
        Self::create(spec, context).await.map(Issued::from)
    }

    /// See [`Generator::renew`].
    async fn extend(
        _spec: Self::Spec,
        _lease: &Json,
        known: Lifetime,
        _context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        Ok(Some(Lifetime::until(known.expires)))
    }

    /// Releases what [`Generated::state`] or [`Issued::lease`] describes. It may be called more than once.
    async fn release(_spec: Self::Spec, _state: &Json, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// Returns the name of the existing user whose two credential slots the generator uses, if there is one.
    fn account_of(_spec: &Self::Spec) -> Option<String> {
        None
    }

    /// See [`Generator::prepares`]. A backend with a capacity always does.
    fn chooses_values(_spec: &Self::Spec) -> bool {
        false
    }

    /// See [`Generator::delivery_delay`].
    fn delay(_spec: &Self::Spec) -> Duration {
        Duration::ZERO
    }

    /// See [`Generator::prepare`].
    async fn choose(_spec: Self::Spec, _claim: &Claim, _context: &ProviderContext) -> Result<Prepared> {
        Err(config("this generator prepares no values"))
    }

    /// See [`Generator::activate`].
    async fn enable(_spec: Self::Spec, _prepared: &Generated, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// See [`Generator::check`].
    async fn try_login(
        _spec: Self::Spec,
        _values: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Outcome>> {
        Ok(None)
    }

    /// See [`Generator::sessions`].
    async fn count_sessions(
        _spec: Self::Spec,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<Sessions>> {
        Ok(None)
    }

    /// See [`Generator::watch_sessions`].
    async fn open_session_watch(
        _spec: Self::Spec,
        _state: Option<&Json>,
        _successors: &[Json],
        _context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        Ok(None)
    }

    /// See [`Generator::cleanup_urgently`].
    async fn release_urgently(spec: Self::Spec, state: &Json, context: &ProviderContext) -> Result<()> {
        Self::release(spec, state, context).await
    }

    /// See [`Generator::relation`].
    fn compare_specs(_issued: &Json, _present: &Json) -> Relation {
        Relation::Unrelated
    }

    /// See [`Generator::survey`].
    async fn survey_server(
        _spec: Self::Spec,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<Vec<ValidCredential>>> {
        Ok(None)
    }

    /// See [`Generator::check_issue`].
    async fn check_server(_spec: Self::Spec, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// See [`Generator::survey_and_check`]. With `None`, [`Self::survey_server`] and [`Self::check_server`] are
    /// called separately.
    async fn survey_and_check_server(
        _spec: Self::Spec,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<CheckedSurvey>> {
        Ok(None)
    }

    /// See [`Generator::original`].
    async fn find_original(
        _spec: Self::Spec,
        _target: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        Ok(None)
    }

    /// See [`Generator::shares_administrator`].
    fn has_shared_administrator(_spec: &Self::Spec) -> bool {
        false
    }

    /// See [`Generator::identity_recipient`].
    fn sends_identity_to(_spec: &Self::Spec, _state: &Json) -> Option<String> {
        None
    }

    /// See [`Generator::replaces_rejected`].
    fn wants_replacement(_spec: &Self::Spec) -> bool {
        false
    }
}

/// What a generator's present spec can do for a credential that an earlier spec has issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Relation {
    /// The present spec names the same server, so it can replace the earlier spec.
    SameServer,
    /// The present spec names another server, which may be a copy that has the credential too. A cleanup there
    /// harms no other credential.
    Moved,
    /// The present spec must not be used, because the identifier could be that of another credential on its server.
    Unrelated,
}

/// A credential that a server has enabled. It contains no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ValidCredential {
    /// The credential's name on the server.
    pub name: String,
    /// `KIND/NAME` of the object that it was issued for, in any cluster, or "" if that is unknown.
    pub owner: String,
    /// Whether its operator has stopped confirming to the server that the credential is still kept.
    pub is_overdue: bool,
    /// Whether it has open sessions, or `None` if the server could not report that.
    pub has_sessions: Option<bool>,
    /// The date of its last use, if the server records that.
    pub last_use: Option<String>,
    /// Whether this credential and the surveying one together leave the server no slot for a new one.
    pub takes_last_slot: bool,
    /// Its [`Generated::state`].
    pub state: Json,
}

/// The result of [`Generator::survey_and_check`].
#[derive(Debug)]
#[non_exhaustive]
pub struct CheckedSurvey {
    /// What [`Generator::survey`] would return.
    pub others: Vec<ValidCredential>,
    /// What [`Generator::check_issue`] would return.
    pub check: Result<()>,
}

impl CheckedSurvey {
    /// Combines the result of a survey with that of a check.
    pub fn new(others: Vec<ValidCredential>, check: Result<()>) -> Self {
        Self { others, check }
    }
}

/// The result of [`Generator::prepare`].
#[non_exhaustive]
pub enum Prepared {
    /// Values that are not valid yet.
    Ready(Generated),
    /// The states of the valid credentials, of which one has to be released first.
    Full(Vec<Json>),
}

/// The objects for which a credential is requested, within one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Claim {
    /// `KIND/NAME` of the object that names the generator.
    pub owner: String,
    /// `KIND/NAME` of the object that gets the values.
    pub target: String,
    /// Whether the credential replaces a leaked one.
    #[serde(default, rename = "emergency", skip_serializing_if = "std::ops::Not::not")]
    pub is_emergency: bool,
}

impl Claim {
    /// Creates a claim that is no emergency.
    pub fn new(owner: String, target: String) -> Self {
        Self { owner, target, is_emergency: false }
    }
}

/// The result of running a generator.
#[derive(Clone, Default)]
pub struct Generated {
    /// The generated values, by key.
    pub data: SecretMap,
    /// What cleanup needs. It is stored in a GeneratorState, so it must not contain secrets.
    pub state: Option<Json>,
}

impl From<SecretMap> for Generated {
    fn from(data: SecretMap) -> Self {
        Self { data, state: None }
    }
}

/// New values with their lifetime.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct Issued {
    /// The values, and the state that their cleanup needs.
    pub generated: Generated,
    /// How long the values are valid. `None` if they do not expire, or the service does not report when.
    pub lifetime: Option<Lifetime>,
    /// Whether the spec sets the expiry, so that a successor would have the same.
    pub has_fixed_expiry: bool,
    /// What a renewal or a cleanup needs. Unlike a state, it is used only on request. It must not contain secrets.
    pub lease: Option<Json>,
}

impl From<Generated> for Issued {
    fn from(generated: Generated) -> Self {
        Self { generated, ..Self::default() }
    }
}

impl Issued {
    /// Values that expire at `end`.
    pub(crate) fn until(generated: Generated, end: Option<Timestamp>) -> Self {
        Self { generated, lifetime: end.map(Lifetime::until), ..Self::default() }
    }

    /// Values whose `key` has their expiry, in Unix time or RFC 3339.
    pub(crate) fn dated_by(generated: Generated, key: &str) -> Self {
        let text = generated.data.get(key).and_then(|value| str::from_utf8(value.expose()).ok());
        let end = text.and_then(|text| {
            let seconds = text.split('.').next()?.parse().ok();
            seconds.map_or_else(|| text.parse().ok(), |seconds| Timestamp::from_second(seconds).ok())
        });
        Self::until(generated, end)
    }
}

/// How long a credential is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lifetime {
    /// When the credential expires unless it is renewed.
    pub expires: Timestamp,
    /// The latest end that renewals can reach, if that is known.
    pub limit: Option<Timestamp>,
}

impl Lifetime {
    /// Creates a lifetime. A `limit` before `expires` is raised to it.
    pub fn new(expires: Timestamp, limit: Option<Timestamp>) -> Self {
        Self { expires, limit: limit.map(|limit| limit.max(expires)) }
    }

    /// Creates a lifetime that ends at `end` and that no renewal extends.
    pub fn until(end: Timestamp) -> Self {
        Self::new(end, Some(end))
    }
}

/// A kind of generator, as the operator sees it.
#[async_trait]
pub trait Generator: Send + Sync {
    /// The kind of its custom resource.
    fn kind(&self) -> &'static str;

    /// Creates new values from the resource's `spec`, which may be null.
    async fn generate(&self, spec: &Json, context: &ProviderContext) -> Result<Generated>;

    /// Like [`Self::generate`], with the lifetime of the values.
    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Issued> {
        self.generate(spec, context).await.map(Issued::from)
    }

    /// Extends an [`Issued::lease`] whose lifetime was last `known`. `None` if the service no longer has it.
    async fn renew(
        &self,
        _spec: &Json,
        _lease: &Json,
        known: Lifetime,
        _context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        Ok(Some(Lifetime::until(known.expires)))
    }

    /// Releases what an earlier run left behind.
    async fn cleanup(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()>;

    /// How many credentials one owner keeps valid at a time, if that is limited.
    fn capacity(&self) -> Option<usize> {
        None
    }

    /// See [`GeneratorBackend::account_of`].
    fn account(&self, _spec: &Json) -> Option<String> {
        None
    }

    /// Whether its credentials are issued through [`Self::prepare`].
    fn prepares(&self, _spec: &Json) -> bool {
        self.capacity().is_some()
    }

    /// How long a credential waits for its delivery after it has passed its check.
    fn delivery_delay(&self, _spec: &Json) -> Duration {
        Duration::ZERO
    }

    /// Chooses the next values and their state, and changes nothing.
    ///
    /// A generator with a [`Self::capacity`] cannot afford to lose a credential. Instead of [`Self::issue`], its caller
    /// uses this, records the result, and then calls [`Self::activate`].
    async fn prepare(&self, _spec: &Json, _claim: &Claim, _context: &ProviderContext) -> Result<Prepared> {
        Err(config("this generator prepares no values"))
    }

    /// Makes the result of [`Self::prepare`] valid. It may be called more than once.
    async fn activate(&self, _spec: &Json, _prepared: &Generated, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// Tests whether the issued `values`, before any rewrite or template, work on their server. `None` if the
    /// generator has no check.
    async fn check(
        &self,
        _spec: &Json,
        _values: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Outcome>> {
        Ok(None)
    }

    /// The sessions of the credential that `state` describes. `None` if the service has no sessions.
    async fn sessions(
        &self,
        _spec: &Json,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<Sessions>> {
        Ok(None)
    }

    /// Watches the sessions of the credential that `state` describes, or without one, of the hand-made login that the
    /// generator replaces. `successors` are the states of later credentials. `None` if sessions do not show its
    /// use.
    ///
    /// It may wait for a connection without a time limit, and takes none that another method needs.
    async fn watch_sessions(
        &self,
        _spec: &Json,
        _state: Option<&Json>,
        _successors: &[Json],
        _context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        Ok(None)
    }

    /// Like [`Self::cleanup`], and also ends the sessions of the credential.
    async fn cleanup_urgently(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()> {
        self.cleanup(spec, state, context).await
    }

    /// Whether [`Self::cleanup`] can succeed without effect, so that only [`Self::check`] shows a revocation.
    fn needs_confirmation(&self) -> bool {
        false
    }

    /// The server that `spec` names, if renewing or revoking `state` may send it the identity of this process, such as
    /// the pod's token. A vendor's fixed endpoint does not count.
    fn identity_recipient(&self, _spec: &Json, _state: &Json) -> Option<String> {
        None
    }

    /// Compares the spec that has `issued` a credential with the `present` one.
    fn relation(&self, _issued: &Json, _present: &Json) -> Relation {
        Relation::Unrelated
    }

    /// Confirms to the server that the credential of `state` is still kept, and returns the other valid credentials
    /// of its namespace. `None` if the service cannot list them.
    async fn survey(
        &self,
        _spec: &Json,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<Vec<ValidCredential>>> {
        Ok(None)
    }

    /// Fails if the server shows that `spec` could not issue a credential even with a free slot. It changes nothing.
    async fn check_issue(&self, _spec: &Json, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// [`Self::survey`] and then [`Self::check_issue`] with one login. `None` if they have to be called separately.
    async fn survey_and_check(
        &self,
        _spec: &Json,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<CheckedSurvey>> {
        Ok(None)
    }

    /// Finds a valid credential that Coffer has not issued and may retire, if the data of `target` contains it. The
    /// returned values occur literally in `target`.
    async fn original(
        &self,
        _spec: &Json,
        _target: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        Ok(None)
    }

    /// Whether `spec`, in a ClusterGenerator, logs in with a Secret that its users need not be able to read.
    /// Such a generator never trusts a state, and changes only what its server has marked for the caller's namespace.
    fn shares_administrator(&self, _spec: &Json) -> bool {
        false
    }

    /// Whether `spec` asks for a rotation when the server rejects the current credential.
    fn replaces_rejected(&self, _spec: &Json) -> bool {
        false
    }
}

#[async_trait]
impl<B: GeneratorBackend> Generator for B {
    fn kind(&self) -> &'static str {
        B::KIND
    }

    async fn generate(&self, spec: &Json, context: &ProviderContext) -> Result<Generated> {
        B::create(parse_spec(spec)?, context).await
    }

    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Issued> {
        B::grant(parse_spec(spec)?, context).await
    }

    async fn renew(
        &self,
        spec: &Json,
        lease: &Json,
        known: Lifetime,
        context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        B::extend(parse_spec(spec)?, lease, known, context).await
    }

    async fn cleanup(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()> {
        B::release(parse_spec(spec)?, state, context).await
    }

    fn capacity(&self) -> Option<usize> {
        B::CAPACITY
    }

    fn account(&self, spec: &Json) -> Option<String> {
        B::account_of(&parse_spec(spec).ok()?)
    }

    fn prepares(&self, spec: &Json) -> bool {
        B::CAPACITY.is_some() || parse_spec(spec).is_ok_and(|spec| B::chooses_values(&spec))
    }

    fn delivery_delay(&self, spec: &Json) -> Duration {
        parse_spec(spec).map(|spec| B::delay(&spec)).unwrap_or_default()
    }

    async fn prepare(&self, spec: &Json, claim: &Claim, context: &ProviderContext) -> Result<Prepared> {
        B::choose(parse_spec(spec)?, claim, context).await
    }

    async fn activate(&self, spec: &Json, prepared: &Generated, context: &ProviderContext) -> Result<()> {
        B::enable(parse_spec(spec)?, prepared, context).await
    }

    async fn check(
        &self,
        spec: &Json,
        values: &SecretMap,
        context: &ProviderContext,
    ) -> Result<Option<Outcome>> {
        B::try_login(parse_spec(spec)?, values, context).await
    }

    async fn sessions(
        &self,
        spec: &Json,
        state: &Json,
        context: &ProviderContext,
    ) -> Result<Option<Sessions>> {
        B::count_sessions(parse_spec(spec)?, state, context).await
    }

    async fn watch_sessions(
        &self,
        spec: &Json,
        state: Option<&Json>,
        successors: &[Json],
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        B::open_session_watch(parse_spec(spec)?, state, successors, context).await
    }

    async fn cleanup_urgently(&self, spec: &Json, state: &Json, context: &ProviderContext) -> Result<()> {
        B::release_urgently(parse_spec(spec)?, state, context).await
    }

    fn needs_confirmation(&self) -> bool {
        B::NEEDS_CONFIRMATION
    }

    fn identity_recipient(&self, spec: &Json, state: &Json) -> Option<String> {
        B::sends_identity_to(&parse_spec(spec).ok()?, state)
    }

    fn relation(&self, issued: &Json, present: &Json) -> Relation {
        B::compare_specs(issued, present)
    }

    async fn survey(
        &self,
        spec: &Json,
        state: &Json,
        context: &ProviderContext,
    ) -> Result<Option<Vec<ValidCredential>>> {
        B::survey_server(parse_spec(spec)?, state, context).await
    }

    async fn check_issue(&self, spec: &Json, context: &ProviderContext) -> Result<()> {
        B::check_server(parse_spec(spec)?, context).await
    }

    async fn survey_and_check(
        &self,
        spec: &Json,
        state: &Json,
        context: &ProviderContext,
    ) -> Result<Option<CheckedSurvey>> {
        B::survey_and_check_server(parse_spec(spec)?, state, context).await
    }

    async fn original(
        &self,
        spec: &Json,
        target: &SecretMap,
        context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        B::find_original(parse_spec(spec)?, target, context).await
    }

    fn shares_administrator(&self, spec: &Json) -> bool {
        parse_spec(spec).is_ok_and(|spec| B::has_shared_administrator(&spec))
    }

    fn replaces_rejected(&self, spec: &Json) -> bool {
        parse_spec(spec).is_ok_and(|spec| B::wants_replacement(&spec))
    }
}

fn parse_spec<T: DeserializeOwned>(spec: &Json) -> Result<T> {
    let empty = json!({});
    parse(if spec.is_null() { &empty } else { spec }, "unable to parse spec")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_read_in_each_form_that_a_service_returns() {
        let cases = [
            ("1700000000", Some(1_700_000_000)),
            ("1700000000.5", Some(1_700_000_000)),
            ("2023-11-14T22:13:20Z", Some(1_700_000_000)),
            ("2023-11-14T23:13:20.123+01:00", Some(1_700_000_000)),
            ("", None),
            ("soon", None),
            ("1700000000000000000", None),
        ];
        for (text, expected) in cases {
            let generated = SecretMap::from([("end".to_owned(), text.to_owned().into())]).into();
            let found = Issued::dated_by(generated, "end").lifetime.map(|it| it.expires.as_second());
            assert_eq!(found, expected, "{text}");
        }
    }
}
