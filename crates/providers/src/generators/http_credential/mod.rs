//! A token that an HTTP API issues, checks and revokes.
//!
//! If the service chooses the values, they are known only from its response. If Coffer does, they are prepared and
//! recorded first, so no failure can lose one.

mod requests;
mod response;
mod spec;

use std::time::Duration;

use async_trait::async_trait;
use serde_json::{Value as Json, json};

use self::requests::{Session, failed_step};
use self::response::{State, check_id, require_success};
use self::spec::{Call, Spec};
use super::issuing;
use crate::client::Method;
use crate::contract::{
    Cause, CheckLogin, Claim, Generated, Generator, GeneratorCapabilities, GeneratorKind, OpenSessions,
    Prepare, Prepared, Properties, ProviderContext, ProviderError, Relation, Result, Revoke, SecretMap,
    Tested, Witness, config, parse,
};
use crate::login::Outcome;
use crate::stores::support::is_html;
use crate::stores::webhook::endpoint::Operation;

pub(super) fn kind() -> GeneratorKind {
    let details = "Gitea, Meilisearch, OpenBao and RabbitMQ.";
    GeneratorKind::of::<Spec>("HttpCredential", Tested { witness: Witness::RealServer, details })
        .with_relation(relation)
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let spec = self.clone();
        spec.validate()?;
        let result =
            spec.result.ok_or_else(|| config("chosen values have to be recorded before their issue"))?;
        let mut session = Session::new(spec.login, spec.secrets, context);
        let issue = session.endpoint(spec.issue, Method::POST).await?;
        let revoker = session.revoker(spec.revoke).await?;
        revoker.rehearse().await?;
        session
            .open(spec.check.request)
            .await?
            .check_syntax()
            .await
            .map_err(|error| error.context("check"))?;

        let now = context.clock().now();
        let body = issue.call(Operation::Generate, SecretMap::new()).await;
        let body = body.map_err(|error| failed_step("issue", error))?;

        let lost = |error: ProviderError| {
            let error = error.context("the new token may be valid, so revoke it at the service");
            error.caused_by(Cause::CredentialLost)
        };
        let id = result.id(&body).map_err(lost)?;
        match result.read(&body, &id, now) {
            Ok(issued) => Ok(issued),
            Err(error) if revoker.revoke(&id).await.is_ok() => Err(error),
            Err(error) => Err(lost(error)),
        }
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            prepare: self.choose.as_ref().map(|_| self as &dyn Prepare),
            check_login: Some(self),
            revoke: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        Properties {
            needs_confirmation: true,
            delivery_delay: self.delivery_delay.map(Duration::from).unwrap_or_default(),
            replaces_rejected: self.replace_when_rejected,
            ..Properties::default()
        }
    }
}

#[async_trait]
impl Prepare for Spec {
    async fn prepare(&self, _: &Claim, context: &ProviderContext) -> Result<Prepared> {
        let spec = self.clone();
        spec.validate()?;
        let choice = spec.choose.ok_or_else(|| config("the service chooses these values"))?;
        let id = format!("{}{:.12}", choice.username_prefix, issuing::random(context)?);
        check_id(&id)?;
        let data = SecretMap::from([
            ("username".to_owned(), id.clone().into()),
            ("password".to_owned(), issuing::password(context)?.into()),
        ]);

        let mut session = Session::new(spec.login, spec.secrets, context);
        session.revoker(spec.revoke).await?.rehearse().await?;
        let rehearsal = session.endpoint(spec.issue, Method::POST).await?.rehearse(data.clone()).await;
        rehearsal.map_err(|error| error.context("issue"))?;

        // A record with a mistyped host could never be revoked.
        match check(&mut session, spec.check, &data).await? {
            Outcome::Rejected(_) => Ok(Prepared::Ready(Generated::with_state(data, json!(State { id })))),
            Outcome::Accepted => Err(config("check accepts a user that does not exist yet")),
            Outcome::Unreachable(why) => Err(ProviderError::retryable(format!("check: {why}"))),
        }
    }

    async fn activate(&self, prepared: &Generated, context: &ProviderContext) -> Result<()> {
        let spec = self.clone();
        let mut session = Session::new(spec.login, spec.secrets, context);
        let issue = session.endpoint(spec.issue, Method::POST).await?;
        let Err(error) = issue.call(Operation::Generate, prepared.data.clone()).await else { return Ok(()) };

        // An earlier attempt may have created it, and a service can reject a name that exists.
        match check(&mut session, spec.check, &prepared.data).await {
            Ok(Outcome::Accepted) => Ok(()),
            _ => Err(failed_step("issue", error)),
        }
    }
}

#[async_trait]
impl CheckLogin for Spec {
    async fn check_login(&self, values: &SecretMap, context: &ProviderContext) -> Result<Outcome> {
        let spec = self.clone();
        check(&mut Session::new(spec.login, spec.secrets, context), spec.check, values).await
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, state: &Json, _sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        let spec = self.clone();
        let State { id } = parse(state, "error parsing generator state")?;
        let revoker = Session::new(spec.login, spec.secrets, context).revoker(spec.revoke).await?;
        revoker.revoke(&id).await.map_err(|error| failed_step("revoke", error))
    }
}

fn relation(issued: &Json, present: &Json) -> Relation {
    // These fields decide what an identifier stands for.
    let is_unchanged = |field| issued.pointer(field) == present.pointer(field);
    match ["/issue/url", "/result/id", "/result/keys", "/secrets"].into_iter().all(is_unchanged) {
        true => Relation::SameServer,
        false => Relation::Unrelated,
    }
}

/// Sends the spec's `check` request with `values`. A failed login of the administrator is an error, and no
/// rejection of `values`.
async fn check(session: &mut Session<'_>, call: Call, values: &SecretMap) -> Result<Outcome> {
    let endpoint = session.endpoint(call.request, Method::GET).await?;
    let response = endpoint.respond(Operation::Generate, values.clone()).await;
    let response = response.map_err(|error| error.context("check"))?;
    // A login endpoint responds to a dead token with 400, and a lookup with 404.
    if matches!(response.status, 400 | 404 | 410 | 422) && !is_html(&response) {
        return Ok(Outcome::Rejected(response.error("").to_string()));
    }
    Ok(Outcome::of(require_success(response, &call.expect)))
}
