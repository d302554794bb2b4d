//! What a generator may be able to do besides issuing values.

use async_trait::async_trait;
use serde_json::Value as Json;

use crate::contract::{
    Claim, Generated, Lifetime, OpenSessions, Prepared, ProviderContext, Result, SecretMap, Survey,
};
use crate::login::{Outcome, SessionWatch, Sessions};

/// The capabilities of one generator. A password has none, and a database login nearly all.
#[derive(Clone, Copy, Default)]
pub struct GeneratorCapabilities<'a> {
    /// It issues in two steps.
    pub prepare: Option<&'a dyn Prepare>,
    /// It can try its values on their server.
    pub check_login: Option<&'a dyn CheckLogin>,
    /// It can extend a credential's lifetime.
    pub renew: Option<&'a dyn Renew>,
    /// It can end a credential.
    pub revoke: Option<&'a dyn Revoke>,
    /// Its server has sessions.
    pub list_sessions: Option<&'a dyn ListSessions>,
    /// It can ask its server about credentials and rights.
    pub inspect: Option<&'a dyn Inspect>,
    /// It can recognize a credential that a person has made.
    pub find_original: Option<&'a dyn FindOriginal>,
    /// It can end a password that a person has set.
    pub end_hand_made: Option<&'a dyn EndHandMade>,
}

/// Issues a credential in two steps, so that it is recorded before it is valid and a crash cannot lose it.
#[async_trait]
pub trait Prepare: Send + Sync {
    /// Chooses the next values and their state, and changes nothing on the server.
    async fn prepare(&self, claim: &Claim, context: &ProviderContext) -> Result<Prepared>;

    /// Makes a prepared credential valid, after the caller has recorded it. It may be called more than once.
    async fn activate(&self, prepared: &Generated, context: &ProviderContext) -> Result<()>;
}

/// Tries issued values on their server.
#[async_trait]
pub trait CheckLogin: Send + Sync {
    /// Tests whether `values`, before any rewrite or template, work.
    async fn check_login(&self, values: &SecretMap, context: &ProviderContext) -> Result<Outcome>;
}

/// Extends the lifetime of a credential.
#[async_trait]
pub trait Renew: Send + Sync {
    /// Renews the `lease` of an issued credential whose lifetime was last `known`, and returns the new lifetime. `None`
    /// if the service no longer has it.
    async fn renew(
        &self,
        lease: &Json,
        known: Lifetime,
        context: &ProviderContext,
    ) -> Result<Option<Lifetime>>;
}

/// Ends a credential.
#[async_trait]
pub trait Revoke: Send + Sync {
    /// Revokes the credential that `state` describes, which is its [`Generated::state`] or [`Generated::lease`]. It may
    /// be called more than once.
    async fn revoke(&self, state: &Json, sessions: OpenSessions, context: &ProviderContext) -> Result<()>;

    /// The server that the spec names, if renewing or revoking `state` may send it the identity of this process, such
    /// as the pod's token. A vendor's fixed endpoint does not count.
    fn identity_recipient(&self, _state: &Json) -> Option<String> {
        None
    }
}

/// Shows by its sessions that a credential is still in use.
#[async_trait]
pub trait ListSessions: Send + Sync {
    /// Counts the open sessions of the credential that `state` describes. `None` if they do not show its use.
    async fn sessions(&self, state: &Json, context: &ProviderContext) -> Result<Option<Sessions>>;

    /// Watches the sessions of the credential that `state` describes, or without one, of the hand-made login that the
    /// generator replaces. `successors` are the states of later credentials. `None` if sessions do not show its use.
    ///
    /// It may wait for a connection without a time limit, and takes none that another method needs.
    async fn watch_sessions(
        &self,
        state: Option<&Json>,
        successors: &[Json],
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>>;
}

/// Asks the server about its credentials, and about the administrator's rights.
#[async_trait]
pub trait Inspect: Send + Sync {
    /// Confirms to the server that the credential of `state` is still kept, and returns the other valid credentials of
    /// its namespace, so that leftovers can be found. With `checks_issue`, the same login may also check the next
    /// issue. `None` if the server cannot list them.
    async fn survey(
        &self,
        state: &Json,
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>>;

    /// Fails if the server shows that the next credential could not be issued, as when the administrator lacks a
    /// right. Having too many credentials does not count. It changes nothing.
    ///
    /// For an account with one password, it also waits until an interrupted [`Prepare::activate`] has ended on the
    /// server.
    async fn check_issue(&self, context: &ProviderContext) -> Result<()>;
}

/// Recognizes the credential that a target has had before its first rotation.
#[async_trait]
pub trait FindOriginal: Send + Sync {
    /// Finds a valid credential that Coffer has not issued and may retire, if the data of `target` contains it. The
    /// returned values occur literally in `target`.
    async fn original(&self, target: &SecretMap, context: &ProviderContext) -> Result<Option<Generated>>;
}

/// Ends a password that Coffer has not issued. Each `login` has the keys of issued values.
#[async_trait]
pub trait EndHandMade: Send + Sync {
    /// Whether [`Self::end_hand_made`] may end `login`.
    async fn may_end_hand_made(&self, login: &SecretMap, context: &ProviderContext) -> Result<bool>;

    /// Ends the password in `login` and its sessions, provided that this very password logs in.
    async fn end_hand_made(&self, login: &SecretMap, context: &ProviderContext) -> Result<()>;
}
