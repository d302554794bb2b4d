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

/// The interface that a kind of generator implements, with a typed spec. Every backend is also a [`Generator`], which
/// the operator calls with JSON.
#[async_trait]
pub trait GeneratorBackend: Send + Sync + 'static {
    /// The kind of its custom resource.
    const KIND: &'static str;

    /// How many credentials one owner, such as an ExternalSecret, keeps valid at a time, if that is limited.
    const CAPACITY: Option<usize> = None;

    /// Whether a revocation can succeed without effect, so that only a failed login with the old credential confirms
    /// it.
    const NEEDS_CONFIRMATION: bool = false;

    /// The resource's `spec`. Its schema and doc comments become the CRD and the reference page.
    type Spec: DeserializeOwned + JsonSchema + Send + Sync;

    /// Creates new values, and states how long they are valid if they expire.
    async fn create(spec: Self::Spec, context: &ProviderContext) -> Result<Generated>;

    /// Renews the `lease` of an issued credential whose lifetime was last `known`, and returns the new lifetime. `None`
    /// if the service no longer has it. The default extends nothing.
    async fn extend(
        _spec: Self::Spec,
        _lease: &Json,
        known: Lifetime,
        _context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        Ok(Some(Lifetime::until(known.expires)))
    }

    /// Revokes the credential that `state` describes, which is its [`Generated::state`] or [`Generated::lease`]. It may be
    /// called more than once.
    async fn release(
        _spec: Self::Spec,
        _state: &Json,
        _sessions: OpenSessions,
        _context: &ProviderContext,
    ) -> Result<()> {
        Ok(())
    }

    /// Returns the name of the existing user whose two passwords or keys the generator replaces in turn, if it works
    /// that way.
    fn account_of(_spec: &Self::Spec) -> Option<String> {
        None
    }

    /// Whether making a new password valid ends the present one, because the account has only one. The values then have
    /// the keys `username` and `password`.
    fn has_one_slot(_spec: &Self::Spec) -> bool {
        false
    }

    /// The Secret in the caller's namespace from which the generator takes its own login.
    fn administrator_secret_of(_spec: &Self::Spec) -> Option<AdministratorSecret> {
        None
    }

    /// Whether a credential is issued in two steps, [`Self::choose`] and [`Self::enable`], so that it is recorded
    /// before it is valid. A backend with a [`Self::CAPACITY`] always does that.
    fn chooses_values(_spec: &Self::Spec) -> bool {
        false
    }

    /// Returns how long a new credential waits after its login check, before it is written to the Secret.
    fn delay(_spec: &Self::Spec) -> Duration {
        Duration::ZERO
    }

    /// Chooses the values of the next credential, and changes nothing on the server. The caller records them and then
    /// calls [`Self::enable`], so that a crash cannot lose a valid credential.
    async fn choose(_spec: Self::Spec, _claim: &Claim, _context: &ProviderContext) -> Result<Prepared> {
        Err(config("this generator prepares no values"))
    }

    /// Makes a credential valid on its server, after [`Self::choose`] has chosen it and the caller has recorded it. It
    /// may be called more than once.
    async fn enable(_spec: Self::Spec, _prepared: &Generated, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// Tests whether the issued `values`, before any rewrite or template, work on their server. `None` if the generator
    /// has no login check.
    async fn try_login(
        _spec: Self::Spec,
        _values: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Outcome>> {
        Ok(None)
    }

    /// Counts the open sessions of the credential that `state` describes, which show that it is still in use. `None` if
    /// the service has no sessions.
    async fn count_sessions(
        _spec: Self::Spec,
        _state: &Json,
        _context: &ProviderContext,
    ) -> Result<Option<Sessions>> {
        Ok(None)
    }

    /// Starts to watch the sessions of the credential that `state` describes, or without one, of the hand-made login
    /// that the generator replaces. `successors` are the states of later credentials. `None` if sessions do not show
    /// its use.
    async fn open_session_watch(
        _spec: Self::Spec,
        _state: Option<&Json>,
        _successors: &[Json],
        _context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        Ok(None)
    }

    /// Compares the spec that has `issued` a credential with the `present` one, to decide whether the present one can
    /// be used to revoke it.
    fn compare_specs(_issued: &Json, _present: &Json) -> Relation {
        Relation::Unrelated
    }

    /// Confirms to the server that the credential of `state` is still kept, and returns the other valid credentials of
    /// its namespace, so that leftovers can be found. With `checks_issue`, the same login may also check the next
    /// issue. `None` if the service cannot list them.
    async fn survey_server(
        _spec: Self::Spec,
        _state: &Json,
        _checks_issue: bool,
        _context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        Ok(None)
    }

    /// Fails if the server shows that `spec` could not issue the next credential, as when the administrator lacks a
    /// right. It changes nothing.
    async fn check_server(_spec: Self::Spec, _context: &ProviderContext) -> Result<()> {
        Ok(())
    }

    /// Finds a valid credential in `target`, a Secret's data, that Coffer has not issued but may retire after the first
    /// rotation.
    async fn find_original(
        _spec: Self::Spec,
        _target: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        Ok(None)
    }

    /// Whether [`Self::remove_hand_made`] may end `login`, which has the keys of issued values and a hand-made password.
    async fn may_remove_hand_made(
        _spec: Self::Spec,
        _login: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<bool> {
        Ok(false)
    }

    /// Ends the hand-made password in `login` and its sessions, provided that this very password logs in.
    async fn remove_hand_made(
        _spec: Self::Spec,
        _login: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<()> {
        Err(config("this generator ends no hand-made password"))
    }

    /// Whether `spec`, in a ClusterGenerator, logs in with an administrator's Secret that the namespaces which use it
    /// need not be able to read.
    fn has_shared_administrator(_spec: &Self::Spec) -> bool {
        false
    }

    /// Returns the server that `spec` names, if renewing or revoking `state` may send it the identity of this process,
    /// such as the pod's token.
    fn sends_identity_to(_spec: &Self::Spec, _state: &Json) -> Option<String> {
        None
    }

    /// Whether `spec` requests a rotation when the server rejects the current credential.
    fn wants_replacement(_spec: &Self::Spec) -> bool {
        false
    }
}

/// The Secret with a generator's own login.
pub struct AdministratorSecret {
    /// The Secret's name.
    pub name: String,
    /// The key with the password.
    pub password_key: String,
}

/// Whether a generator's present spec can be used to revoke a credential that was issued before the spec was edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The present spec names the same server, so it can replace the earlier spec.
    SameServer,
    /// The present spec names another server, which may be a copy that has the credential too. Revoking it there harms
    /// no other credential.
    Moved,
    /// The present spec must not be used, because the identifier could be that of another credential on its server.
    Unrelated,
}

/// A credential that is valid on a generator's server, as listed in the search for leftovers. It contains no secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValidCredential {
    /// The credential's name on the server.
    pub name: String,
    /// `KIND/NAME` of the object that it was issued for, in any cluster, or "" if that is unknown.
    pub owner: String,
    /// Whether the operator that issued it has missed its regular confirmation, on the server, that the credential is
    /// still kept.
    pub is_overdue: bool,
    /// Whether it has open sessions, or `None` if the server could not report that.
    pub has_sessions: Option<bool>,
    /// The date of its last use, if the server records that.
    pub last_use: Option<String>,
    /// Whether this credential and the one for which the list was made use up the server's limit, so that no new one
    /// can be issued.
    pub takes_last_slot: bool,
    /// What is needed to revoke it, in the form of a [`Generated::state`].
    pub state: Json,
}

/// What one login to a generator's server has shown.
#[derive(Debug)]
pub struct Survey {
    /// The namespace's other credentials that are valid on the server.
    pub others: Vec<ValidCredential>,
    /// Whether the spec could issue the next credential. `None` if this login has not checked that.
    pub check: Option<Result<()>>,
}

/// What a revocation does with the open sessions of its credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenSessions {
    /// They continue.
    Keep,
    /// They end, as is needed after a leak.
    End,
}

/// The result of choosing a generator's next credential, which is recorded before it is made valid.
pub enum Prepared {
    /// The chosen values, which are not valid on the server yet.
    Ready(Generated),
    /// The limit of valid credentials is reached. These are their states, and one has to be revoked first.
    Full(Vec<Json>),
}

/// The objects for which a credential is requested, within one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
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
    /// Creates an ordinary request for a credential, which does not replace a leaked one. Both objects are given as
    /// `KIND/NAME`.
    pub fn new(owner: String, target: String) -> Self {
        Self { owner, target, is_emergency: false }
    }
}

/// The result of running a generator.
#[derive(Clone, Default)]
pub struct Generated {
    /// The generated values, by key.
    pub data: SecretMap,
    /// What is needed to revoke the values later. It is stored in a GeneratorState, so it must not contain secrets.
    pub state: Option<Json>,
    /// How long the values are valid. `None` if they do not expire, or the service does not report when.
    pub lifetime: Option<Lifetime>,
    /// Whether the spec sets a fixed expiry date, so that issuing a new credential would gain no time.
    pub has_fixed_expiry: bool,
    /// When the service will replace the values by itself, as Vault does the password of a static role.
    pub changes: Option<Timestamp>,
    /// What is needed to renew or revoke the values, such as a Vault lease's ID. Unlike `state`, it is
    /// used only if the user opts in. It must not contain secrets.
    pub lease: Option<Json>,
}

impl From<SecretMap> for Generated {
    fn from(data: SecretMap) -> Self {
        Self { data, ..Self::default() }
    }
}

impl Generated {
    /// Creates values whose revocation needs `state`.
    pub fn with_state(data: SecretMap, state: Json) -> Self {
        Self { data, state: Some(state), ..Self::default() }
    }

    /// Returns the same values, which expire at `end`.
    pub(crate) fn until(self, end: Option<Timestamp>) -> Self {
        Self { lifetime: end.map(Lifetime::until), ..self }
    }

    /// Returns the same values, whose `key` has their expiry in Unix time or RFC 3339.
    pub(crate) fn dated_by(self, key: &str) -> Self {
        let text = self.data.get(key).and_then(|value| str::from_utf8(value.expose()).ok());
        let end = text.and_then(|text| {
            let seconds = text.split('.').next()?.parse().ok();
            seconds.map_or_else(|| text.parse().ok(), |seconds| Timestamp::from_second(seconds).ok())
        });
        self.until(end)
    }
}

/// How long a credential is valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Generated>;

    /// Renews the `lease` of an issued credential whose lifetime was last `known`, and returns the new lifetime. `None`
    /// if the service no longer has it.
    async fn renew(
        &self,
        _spec: &Json,
        _lease: &Json,
        known: Lifetime,
        _context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        Ok(Some(Lifetime::until(known.expires)))
    }

    /// Revokes the credential that `state` describes, which an earlier run of the generator has returned.
    async fn cleanup(
        &self,
        spec: &Json,
        state: &Json,
        sessions: OpenSessions,
        context: &ProviderContext,
    ) -> Result<()>;

    /// How many credentials one owner, such as an ExternalSecret, keeps valid at a time, if that is limited.
    fn capacity(&self) -> Option<usize> {
        None
    }

    /// Returns the name of the existing user whose two passwords or keys the generator replaces in turn, if it works
    /// that way.
    fn account(&self, _spec: &Json) -> Option<String> {
        None
    }

    /// Whether making a new password valid ends the present one, because the account has only one. The values then have
    /// the keys `username` and `password`.
    ///
    /// For such a generator, [`Self::check_issue`] also waits until an interrupted [`Self::activate`] has ended on the
    /// server.
    fn changes_in_place(&self, _spec: &Json) -> bool {
        false
    }

    /// The Secret in the caller's namespace from which the generator takes its own login.
    fn administrator_secret(&self, _spec: &Json) -> Option<AdministratorSecret> {
        None
    }

    /// Whether a credential is issued in two steps, [`Self::prepare`] and [`Self::activate`], so that it is recorded
    /// before it is valid.
    fn prepares(&self, _spec: &Json) -> bool {
        self.capacity().is_some()
    }

    /// Returns how long a new credential waits after its login check, before it is written to the Secret.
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

    /// Makes a credential valid on its server, after [`Self::prepare`] has chosen it and the caller has recorded it. It
    /// may be called more than once.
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

    /// Whether a revocation can succeed without effect, so that only a failed login with the old credential confirms
    /// it.
    fn needs_confirmation(&self) -> bool {
        false
    }

    /// The server that `spec` names, if renewing or revoking `state` may send it the identity of this process, such as
    /// the pod's token. A vendor's fixed endpoint does not count.
    fn identity_recipient(&self, _spec: &Json, _state: &Json) -> Option<String> {
        None
    }

    /// Compares the spec that has `issued` a credential with the `present` one, to decide whether the present one can
    /// be used to revoke it.
    fn relation(&self, _issued: &Json, _present: &Json) -> Relation {
        Relation::Unrelated
    }

    /// Confirms to the server that the credential of `state` is still kept, and returns the other valid credentials of
    /// its namespace, so that leftovers can be found. With `checks_issue`, the same login may also check the next
    /// issue. `None` if the service cannot list them.
    async fn survey(
        &self,
        _spec: &Json,
        _state: &Json,
        _checks_issue: bool,
        _context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        Ok(None)
    }

    /// Fails if the server shows that `spec` could not issue the next credential, as when the administrator lacks a
    /// right. Having too many credentials does not count. It changes nothing.
    async fn check_issue(&self, _spec: &Json, _context: &ProviderContext) -> Result<()> {
        Ok(())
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

    /// Whether [`Self::end_hand_made`] may end `login`, which has the keys of issued values and a hand-made password.
    async fn may_end_hand_made(
        &self,
        _spec: &Json,
        _login: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<bool> {
        Ok(false)
    }

    /// Ends the hand-made password in `login` and its sessions, provided that this very password logs in.
    async fn end_hand_made(
        &self,
        _spec: &Json,
        _login: &SecretMap,
        _context: &ProviderContext,
    ) -> Result<()> {
        Err(config("this generator ends no hand-made password"))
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

    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Generated> {
        B::create(parse_spec(spec)?, context).await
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

    async fn cleanup(
        &self,
        spec: &Json,
        state: &Json,
        sessions: OpenSessions,
        context: &ProviderContext,
    ) -> Result<()> {
        B::release(parse_spec(spec)?, state, sessions, context).await
    }

    fn capacity(&self) -> Option<usize> {
        B::CAPACITY
    }

    fn account(&self, spec: &Json) -> Option<String> {
        B::account_of(&parse_spec(spec).ok()?)
    }

    fn changes_in_place(&self, spec: &Json) -> bool {
        parse_spec(spec).is_ok_and(|spec| B::has_one_slot(&spec))
    }

    fn administrator_secret(&self, spec: &Json) -> Option<AdministratorSecret> {
        B::administrator_secret_of(&parse_spec(spec).ok()?)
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
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        B::survey_server(parse_spec(spec)?, state, checks_issue, context).await
    }

    async fn check_issue(&self, spec: &Json, context: &ProviderContext) -> Result<()> {
        B::check_server(parse_spec(spec)?, context).await
    }

    async fn original(
        &self,
        spec: &Json,
        target: &SecretMap,
        context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        B::find_original(parse_spec(spec)?, target, context).await
    }

    async fn may_end_hand_made(
        &self,
        spec: &Json,
        login: &SecretMap,
        context: &ProviderContext,
    ) -> Result<bool> {
        B::may_remove_hand_made(parse_spec(spec)?, login, context).await
    }

    async fn end_hand_made(&self, spec: &Json, login: &SecretMap, context: &ProviderContext) -> Result<()> {
        B::remove_hand_made(parse_spec(spec)?, login, context).await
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
            let generated = Generated::from(SecretMap::from([("end".to_owned(), text.to_owned().into())]));
            let found = generated.dated_by("end").lifetime.map(|it| it.expires.as_second());
            assert_eq!(found, expected, "{text}");
        }
    }
}
