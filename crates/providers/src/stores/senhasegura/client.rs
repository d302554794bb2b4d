//! Reading the secrets of one application.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::spec::Auth;
use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, ProviderContext, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, grant};
use crate::json;
use crate::stores::cloud::{list, malformed, string, utf8};
use crate::stores::support::send_with_token;

/// The `data` of one secret.
type Data = Option<Vec<BTreeMap<String, Option<String>>>>;

pub(super) struct Client {
    http: HttpClient,
    origin: String,
    id: String,
    secret: SecretBytes,
    token: TokenCache,
}

impl Client {
    pub(super) async fn new(
        origin: String,
        auth: Auth,
        certificate_advice: Option<String>,
        context: &ProviderContext,
    ) -> Result<Self> {
        let client = Self {
            http: context
                .http("Senhasegura", Options::default())?
                .with_certificate_advice(certificate_advice),
            origin,
            secret: context.secret(&auth.client_secret_secret_ref).await?,
            id: auth.client_id,
            token: TokenCache::new(context.clock().clone()),
        };
        client.token.get(client.login()).await?;
        Ok(client)
    }

    async fn login(&self) -> Result<Grant> {
        let request = Request::post(format!("{}/iso/oauth2/token", self.origin)).form(&[
            ("client_id", &self.id),
            ("client_secret", utf8(&self.secret)?),
            ("grant_type", "client_credentials"),
        ]);
        grant(&self.http, "Login", request).await
    }

    async fn secrets(&self) -> Result<Vec<Json>> {
        let request = Request::get(format!("{}/iso/dapp/application", self.origin));
        let send = |token: &SecretBytes| self.http.send("GetApplication", request.clone().bearer(token));
        let (response, _) = send_with_token(&self.token, || self.login(), send).await?;
        let body: Json = response.success()?.json()?;
        if !matches!(body["response"]["error"], Json::Null | Json::Bool(false)) {
            return Err(ProviderError::retryable("received application error from senhasegura"));
        }
        list(&body["application"], "secrets").map(<[Json]>::to_vec)
    }
}

#[async_trait]
impl SecretsClient for Client {
    /// Reads a document that lists the `data` of every secret with the identity `remote.key`.
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let mut matches = Vec::new();
        for secret in self.secrets().await? {
            if string(&secret, "identity")? == remote.key {
                matches.push(secret.get("data").ok_or_else(|| malformed("data"))?.clone());
            }
        }
        Ok(Document::new(Json::Array(matches).to_string().into()))
    }

    fn value(&self, document: &Document, RemoteRef { property, .. }: &RemoteRef) -> Result<SecretBytes> {
        let mut matches = parse(document)?.into_iter();
        if property.is_empty() {
            let data = json!(matches.next().ok_or_else(ProviderError::not_found)?).to_string();
            return json::canonical(&data, true).map(Into::into).ok_or_else(|| malformed("data"));
        }
        let value = matches.flatten().flatten().find_map(|mut values| values.remove(property));
        Ok(value.ok_or_else(ProviderError::not_found)?.unwrap_or_default().into())
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        let matches = parse(document)?;
        if matches.is_empty() {
            return Err(ProviderError::not_found());
        }
        let values = matches.into_iter().flatten().flatten().flatten();
        Ok(values.map(|(name, value)| (name, value.unwrap_or_default().into())).collect())
    }

    async fn validate(&self) -> Result<Validation> {
        self.secrets().await.map(|_| Validation::Ready)
    }
}

fn parse(document: &Document) -> Result<Vec<Data>> {
    serde_json::from_slice(document.content.expose()).map_err(|_| malformed("data"))
}
