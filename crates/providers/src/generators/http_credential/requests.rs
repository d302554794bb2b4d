//! Prepares the requests of a spec, after the administrator's login where they need it.

use std::collections::BTreeMap;

use super::response::{self, check_id, require_success};
use super::spec::{LOGIN, Login, Revocation};
use crate::client::Method;
use crate::contract::{FailureKind, ProviderContext, ProviderError, Result, SecretMap};
use crate::generators::webhook::{LocalSecret, selectors};
use crate::stores::support::is_html;
use crate::stores::webhook::endpoint::{Dialect, Endpoint, Operation};
use crate::stores::webhook::spec::{RequestSpec, TemplateSecret};

/// Prepares the requests of one operation of an HttpCredential, such as a revocation. They share one login of the
/// administrator.
pub(super) struct Session<'a> {
    secrets: Vec<TemplateSecret<LocalSecret>>,
    context: &'a ProviderContext,
    /// The administrator's login request, or `None` if there is none or it was sent.
    login: Option<Login>,
    /// The result of the login, under its name in templates.
    values: BTreeMap<String, SecretMap>,
}

impl<'a> Session<'a> {
    pub(super) fn new(
        login: Option<Login>,
        secrets: Vec<TemplateSecret<LocalSecret>>,
        context: &'a ProviderContext,
    ) -> Self {
        Self { secrets, context, login, values: BTreeMap::new() }
    }

    /// Prepares `request`, whose method defaults to `method`. Logs in first if its templates use the login's
    /// result.
    pub(super) async fn endpoint(&mut self, request: RequestSpec, method: Method) -> Result<Endpoint> {
        if let Some(login) = self.login.take_if(|_| request.mentions(&format!(".{LOGIN}"))) {
            let values = self.log_in(login).await.map_err(|error| failed_step(LOGIN, error))?;
            self.values.insert(LOGIN.to_owned(), values);
        }
        self.open(request.or_method(&method)).await
    }

    pub(super) async fn revoker(&mut self, spec: Revocation) -> Result<Revoker> {
        let endpoint = self.endpoint(spec.call.request, Method::DELETE).await?;
        Ok(Revoker { endpoint, expect: spec.call.expect, gone: spec.gone_statuses })
    }

    async fn log_in(&self, Login { request, keys }: Login) -> Result<SecretMap> {
        let endpoint = self.open(request.or_method(&Method::POST)).await?;
        let rejections = self.context.rejections();
        rejections.admit(endpoint.digest(), self.context.clock().monotonic())?;
        let result = endpoint.call(Operation::Generate, SecretMap::new()).await;
        rejections.record(endpoint.digest(), &result, self.context.clock().monotonic());
        let body = result?;

        let mut values = SecretMap::new();
        for (key, path) in keys {
            let value =
                response::scalar(&body, &path).map_err(|error| error.context(&format!("keys.{key}")))?;
            values.insert(key, value.into());
        }
        Ok(values)
    }

    /// Prepares `request` for sending, without first sending the administrator's login request.
    pub(super) async fn open(&self, request: RequestSpec) -> Result<Endpoint> {
        Endpoint::with_values(
            request,
            selectors(&self.secrets),
            self.values.clone(),
            Dialect::Credential,
            self.context,
        )
        .await
    }
}

/// Prefixes `error` with `step`, the name of the HttpCredential's request that failed, and adds the remedy for a
/// denial.
pub(super) fn failed_step(step: &str, error: ProviderError) -> ProviderError {
    match error.context(step) {
        error @ ProviderError { kind: FailureKind::Auth, .. } => ProviderError {
            message: format!(
                "{error}. Check that the credential in spec.secrets is valid, and may send this request"
            ),
            ..error
        },
        other => other,
    }
}

pub(super) struct Revoker {
    endpoint: Endpoint,
    expect: BTreeMap<String, String>,
    gone: Vec<i32>,
}

impl Revoker {
    /// Builds the revocation's request without sending it, so that a credential that could not be revoked is never
    /// requested.
    pub(super) async fn rehearse(&self) -> Result<()> {
        self.endpoint.rehearse(identified("1")).await.map_err(|error| error.context("revoke"))
    }

    pub(super) async fn revoke(&self, id: &str) -> Result<()> {
        check_id(id)?;
        let response = self.endpoint.respond(Operation::Generate, identified(id)).await?;
        // An HTML page comes from a proxy or a wrong path, not from the API.
        if self.gone.contains(&response.status.into()) && !is_html(&response) {
            return Ok(());
        }
        require_success(response, &self.expect)
    }
}

fn identified(id: &str) -> SecretMap {
    SecretMap::from([("id".to_owned(), id.to_owned().into())])
}
