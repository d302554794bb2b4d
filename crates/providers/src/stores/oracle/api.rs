//! Signed requests to the three services of a vault.

use std::sync::Arc;

use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::LABEL;
use super::login::{self, SessionKey};
use super::region::Region;
use super::signer::Signer;
use super::spec::{Principal, Spec};
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::TokenCache;
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{Grant, text};
use crate::stores::support::send_with_token;

pub(super) struct Api {
    pub(super) spec: Spec,
    pub(super) region: Region,
    context: ProviderContext,
    http: HttpClient,
    key: Arc<RsaKey>,
    key_id: TokenCache,
}

impl Api {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let key = match spec.principal() {
            Principal::User(user) => {
                Arc::new(RsaKey::from_pem(context.secret(&user.secret_ref.privatekey).await?.expose())?)
            }
            Principal::Instance | Principal::Workload => SessionKey::get().await?.private.clone(),
        };
        let api = Self {
            region: Region::new(&spec.region, context.variable("OCI_DEFAULT_REALM"))?,
            spec,
            context: context.clone(),
            http: context.http(LABEL, Options::default())?,
            key,
            key_id: TokenCache::new(context.clock().clone()),
        };
        api.key_id.get(api.login()).await?;
        Ok(api)
    }

    /// Sends a signed request. The inner result is an error if the service reports that the resource is absent or
    /// forbidden.
    pub(super) async fn try_call(&self, call: &'static str, request: Request) -> Result<Result<Response>> {
        let send = |key_id: &SecretBytes| {
            let signed = self.sign(request.clone(), key_id);
            async move { self.http.send(call, signed?).await }
        };
        let (response, key_id) = send_with_token(&self.key_id, || self.login(), send).await?;
        if response.is_success() {
            return Ok(Ok(response));
        }
        let body: Json = response.json().unwrap_or_default();
        let error = failure(&response, &body, text(&key_id)?);
        let absent = matches!(body["code"].as_str(), Some("NotAuthorizedOrNotFound" | "NotFound"));
        if response.status == 404 && absent { Ok(Err(error)) } else { Err(error) }
    }

    pub(super) async fn call(&self, call: &'static str, request: Request) -> Result<Response> {
        self.try_call(call, request).await?
    }

    fn sign(&self, request: Request, key_id: &SecretBytes) -> Result<Request> {
        let signer = Signer { key: &self.key, key_id: text(key_id)?, covers_host: true };
        signer.sign(request, self.context.clock().now())
    }

    async fn login(&self) -> Result<Grant> {
        match self.spec.principal() {
            Principal::Instance => login::instance(&self.context, &self.http).await,
            Principal::Workload => {
                login::workload(&self.context, self.spec.service_account_ref.as_ref()).await
            }
            Principal::User(user) => {
                let fingerprint = self.context.secret(&user.secret_ref.fingerprint).await?;
                match text(&fingerprint)? {
                    "" => Err(config("missing Fingerprint")),
                    fingerprint => Ok((format!("{}/{}/{fingerprint}", user.tenancy, user.user).into(), None)),
                }
            }
        }
    }
}

fn failure(response: &Response, body: &Json, key_id: &str) -> ProviderError {
    let parts: Vec<_> = [&body["code"], &body["message"]].into_iter().filter_map(Json::as_str).collect();
    response.error(&parts.join(": ").replace(key_id.trim_start_matches("ST$"), "[redacted]"))
}
