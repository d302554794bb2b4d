//! Calls a generator's capabilities, and says what each call means for a generator that lacks one.
//!
//! With an invalid spec every call fails, so that nothing counts as revoked or checked.

use coffer_providers::contract::{
    Claim, Generated, Generator, GeneratorCapabilities, Lifetime, OpenSessions, Prepared, Properties,
    ProviderContext, ProviderError, SecretMap, Survey,
};
use coffer_providers::login::{Outcome, SessionWatch, Sessions};
use serde_json::Value as Json;

use super::Resolved;

type Result<T> = std::result::Result<T, ProviderError>;

impl Resolved {
    fn generator(&self) -> Result<&dyn Generator> {
        self.parsed.generator.as_deref().map_err(Clone::clone)
    }

    fn capabilities(&self) -> Result<GeneratorCapabilities<'_>> {
        Ok(self.generator()?.capabilities())
    }

    /// What follows from the spec. An invalid spec has the defaults.
    pub(crate) fn properties(&self) -> Properties {
        self.generator().map(Generator::properties).unwrap_or_default()
    }

    /// Whether a credential is issued with [`Self::prepare`] and [`Self::activate`], instead of [`Self::issue`].
    pub(crate) fn prepares(&self) -> bool {
        self.capabilities().is_ok_and(|it| it.prepare.is_some())
    }

    /// The server to which renewing or revoking `state` may send the identity of this process.
    pub(crate) fn identity_recipient(&self, state: &Json) -> Option<String> {
        self.capabilities().ok()?.revoke?.identity_recipient(state)
    }

    pub(crate) async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        self.generator()?.issue(context).await
    }

    pub(crate) async fn prepare(&self, claim: &Claim, context: &ProviderContext) -> Result<Prepared> {
        let lacking = || ProviderError::config("this generator prepares no values");
        self.capabilities()?.prepare.ok_or_else(lacking)?.prepare(claim, context).await
    }

    pub(crate) async fn activate(&self, prepared: &Generated, context: &ProviderContext) -> Result<()> {
        let lacking = || ProviderError::config("this generator no longer prepares values");
        self.capabilities()?.prepare.ok_or_else(lacking)?.activate(prepared, context).await
    }

    /// `None` if the generator has no login check.
    pub(crate) async fn check_login(
        &self,
        values: &SecretMap,
        context: &ProviderContext,
    ) -> Result<Option<Outcome>> {
        let Some(it) = self.capabilities()?.check_login else { return Ok(None) };
        it.check_login(values, context).await.map(Some)
    }

    /// A credential that cannot be renewed keeps the expiry that is `known`.
    pub(crate) async fn renew(
        &self,
        lease: &Json,
        known: Lifetime,
        context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        let Some(it) = self.capabilities()?.renew else { return Ok(Some(Lifetime::until(known.expires))) };
        it.renew(lease, known, context).await
    }

    /// A generator that cannot revoke leaves nothing behind that has to be.
    pub(crate) async fn revoke(
        &self,
        state: &Json,
        sessions: OpenSessions,
        context: &ProviderContext,
    ) -> Result<()> {
        let Some(it) = self.capabilities()?.revoke else { return Ok(()) };
        it.revoke(state, sessions, context).await
    }

    pub(crate) async fn sessions(&self, state: &Json, context: &ProviderContext) -> Result<Option<Sessions>> {
        let Some(it) = self.capabilities()?.list_sessions else { return Ok(None) };
        it.sessions(state, context).await
    }

    pub(crate) async fn watch_sessions(
        &self,
        state: Option<&Json>,
        successors: &[Json],
        context: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>> {
        let Some(it) = self.capabilities()?.list_sessions else { return Ok(None) };
        it.watch_sessions(state, successors, context).await
    }

    pub(crate) async fn survey(
        &self,
        state: &Json,
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        let Some(it) = self.capabilities()?.inspect else { return Ok(None) };
        it.survey(state, checks_issue, context).await
    }

    pub(crate) async fn check_issue(&self, context: &ProviderContext) -> Result<()> {
        let Some(it) = self.capabilities()?.inspect else { return Ok(()) };
        it.check_issue(context).await
    }

    pub(crate) async fn original(
        &self,
        target: &SecretMap,
        context: &ProviderContext,
    ) -> Result<Option<Generated>> {
        let Some(it) = self.capabilities()?.find_original else { return Ok(None) };
        it.original(target, context).await
    }

    pub(crate) async fn may_end_hand_made(
        &self,
        login: &SecretMap,
        context: &ProviderContext,
    ) -> Result<bool> {
        let Some(it) = self.capabilities()?.end_hand_made else { return Ok(false) };
        it.may_end_hand_made(login, context).await
    }

    pub(crate) async fn end_hand_made(&self, login: &SecretMap, context: &ProviderContext) -> Result<()> {
        let lacking = || ProviderError::config("this generator ends no hand-made password");
        self.capabilities()?.end_hand_made.ok_or_else(lacking)?.end_hand_made(login, context).await
    }
}
