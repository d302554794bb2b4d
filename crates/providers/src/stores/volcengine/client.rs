//! Reading secrets, with a stored key or the operator's OIDC role.

use std::time::Duration;

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::SecretBytes;
use jiff::Timestamp;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::key::AccessKey;
use super::spec::Spec;
use crate::client::{HttpClient, Request, Response};
use crate::contract::{
    Document, PropertyRoot, ProviderContext, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{is_host_label, lifetime_until, text};
use crate::json;
use crate::stores::cloud::{string, utf8};

/// The regions that the shared endpoint does not serve.
const REGIONAL: [&str; 5] = [
    "ap-southeast-2",
    "ap-southeast-3",
    "cn-beijing-autodriving",
    "cn-beijing-selfdrive",
    "cn-shanghai-autodriving",
];

pub(super) struct Client {
    spec: Spec,
    host: String,
    context: ProviderContext,
    http: HttpClient,
    key: TokenCache<AccessKey>,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let client = Self {
            host: host(&spec.region, context).await?,
            spec,
            context: context.clone(),
            http: context.http("Volcengine", Options::default())?,
            key: TokenCache::new(context.clock().clone()),
        };
        client.key.get(client.login()).await?;
        Ok(client)
    }

    async fn login(&self) -> Result<(AccessKey, Option<Duration>)> {
        let Some(stored) = self.spec.auth.as_ref().and_then(|auth| auth.secret_ref.as_ref()) else {
            return self.assume_role().await;
        };
        let id = self.context.secret_text(&stored.access_key_id).await?;
        let secret = self.context.secret_text(&stored.secret_access_key).await?;
        let token = match &stored.token {
            Some(selector) => Some(self.context.secret_text(selector).await?),
            None => None,
        };
        Ok((AccessKey { id, secret, token }, None))
    }

    async fn assume_role(&self) -> Result<(AccessKey, Option<Duration>)> {
        self.context.require_identity()?;
        let variable = |name| self.context.variable(&format!("VOLCENGINE_OIDC_{name}"));
        let (path, role) = variable("TOKEN_FILE").zip(variable("ROLE_TRN")).ok_or_else(|| {
            config("without auth, VOLCENGINE_OIDC_TOKEN_FILE and VOLCENGINE_OIDC_ROLE_TRN must be set")
        })?;
        let token = self.context.read_file(path).await?;
        let mut form = vec![
            ("RoleTrn", role),
            ("OIDCToken", text(&token)?),
            ("RoleSessionName", variable("ROLE_SESSION_NAME").unwrap_or("volcengine-go-sdk-oidc-session")),
            ("DurationSeconds", "3600"),
        ];
        form.extend(variable("ROLE_POLICY").map(|policy| ("Policy", policy)));
        let host = variable("STS_ENDPOINT").unwrap_or("sts.volcengineapi.com");
        let request = Request::post(format!("https://{host}/?Action=AssumeRoleWithOIDC&Version=2018-01-01"));
        let response = self.http.send("AssumeRoleWithOIDC", request.form(&form).idempotent(true)).await?;
        let granted = &result(&response, None)?["Credentials"];
        let field = |name| string(granted, name).map(|value| SecretBytes::from(value.to_owned()));
        let key = AccessKey {
            id: field("AccessKeyId")?,
            secret: field("SecretAccessKey")?,
            token: Some(field("SessionToken")?),
        };
        let expiry: Timestamp = string(granted, "Expiration")?.parse().map_err(|_| response.malformed())?;
        Ok((key, lifetime_until(&self.context, Some(expiry.as_second()))))
    }

    async fn get_value(&self, key: &AccessKey, body: &Json) -> Result<Response> {
        const ACTION: &str = "GetSecretValue";
        let request =
            key.request(&self.host, &self.spec.region, ACTION, body.to_string(), self.context.clock().now())?;
        self.http.send(ACTION, request.idempotent(true)).await
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let mut body = json!({"SecretName": remote.key});
        if !remote.version.is_empty() {
            body["VersionID"] = json!(remote.version);
        }
        let mut key = self.key.get(self.login()).await?;
        let mut response = self.get_value(&key, &body).await?;
        if response.status == 401 && self.spec.auth.is_none() {
            self.key.invalidate(&key).await;
            key = self.key.get(self.login()).await?;
            response = self.get_value(&key, &body).await?;
        }
        let secret = result(&response, Some(text(&key.id)?))?;
        let value = string(&secret, "SecretValue")?.to_owned();
        Ok(Document::new(value.into()).with_version(secret["VersionID"].as_str().unwrap_or_default()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let name = &remote.property;
        if name.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let found = json::member(&members(&document.content)?, name).map(json::raw_bytes);
        found.ok_or_else(|| config(format!("property {name:?} not found in secret")).absent())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let object = self.value(document, remote)?;
        Ok(members(&object)?.into_iter().map(|(name, value)| (name, json::raw_bytes(value))).collect())
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

async fn host(region: &str, context: &ProviderContext) -> Result<String> {
    let listed = match context.variable("VOLC_BOOTSTRAP_REGION_LIST_CONF") {
        Some(path) => {
            text(&context.read_settings_file(path).await?)?.lines().any(|line| line.trim() == region)
        }
        None => false,
    };
    if !(is_host_label(region) && (listed || REGIONAL.contains(&region))) {
        return Ok("open.volcengineapi.com".to_owned());
    }
    let dual_stack = context.variable("VOLC_ENABLE_DUALSTACK") == Some("true");
    Ok(format!("kms.{region}.{}", if dual_stack { "volcengine-api.com" } else { "volcengineapi.com" }))
}

/// The `Result` of a response. An error can come with any status, and can quote the key's ID.
fn result(response: &Response, key_id: Option<&str>) -> Result<Json> {
    let mut body: Json = response.json().unwrap_or_default();
    let error = &body["ResponseMetadata"]["Error"];
    if !response.is_success() || !error.is_null() {
        let parts = [&error["Code"], &error["Message"]].into_iter().filter_map(Json::as_str);
        let parts: Vec<_> = parts.filter(|part| key_id.is_none_or(|id| !part.contains(id))).collect();
        return Err(response.error(&parts.join(": ")));
    }
    body.get_mut("Result").map(Json::take).ok_or_else(|| response.malformed())
}

fn members(object: &SecretBytes) -> Result<Vec<(String, &RawValue)>> {
    json::members(utf8(object)?).ok_or_else(|| config("failed to unmarshal secret: invalid JSON format"))
}
