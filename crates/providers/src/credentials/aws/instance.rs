//! The metadata service of an EC2 instance.

use coffer_types::SecretBytes;
use jiff::Timestamp;
use serde::Deserialize;

use super::{AccessKey, Service};
use crate::client::{HttpClient, Method, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result};
use crate::credentials::oauth::{metadata_client, text};
use crate::https::segment;

/// A session with the metadata service of the EC2 instance.
pub(super) struct Instance {
    http: HttpClient,
    base: String,
    /// The session token, or `None` for IMDSv1.
    token: Option<SecretBytes>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    token: String,
    expiration: String,
}

impl Instance {
    /// Starts an IMDSv2 session or, like the SDK for Go, falls back to IMDSv1.
    pub(super) async fn connect(context: &ProviderContext) -> Result<Self> {
        let is_set_to =
            |name, wanted| context.variable(name).is_some_and(|value| value.eq_ignore_ascii_case(wanted));
        let http = metadata_client(context, Service::STS.label)?;
        if is_set_to("AWS_EC2_METADATA_DISABLED", "true") {
            return Err(ProviderError::auth("instance metadata is disabled"));
        }

        let base = match context.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            Some(base) => base.trim_end_matches('/'),
            None if is_set_to("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6") => "http://[fd00:ec2::254]",
            None => "http://169.254.169.254",
        };

        let request = Request::new(Method::PUT, format!("{base}/latest/api/token"))
            .header("content-length", "0")
            .header("x-aws-ec2-metadata-token-ttl-seconds", "60")
            .idempotent(true);
        let response = http.send("GetMetadata", request).await;

        // With a hop limit of 1, the response to this request never reaches a pod.
        let lacks_sessions = match &response {
            Ok(response) => matches!(response.status, 403..=405),
            Err(_) => true,
        };
        let token = match lacks_sessions && !is_set_to("AWS_EC2_METADATA_V1_DISABLED", "true") {
            true => None,
            false => Some(response?.success()?.body),
        };
        Ok(Self { http, base: base.to_owned(), token })
    }

    pub(super) async fn region(&self) -> Result<String> {
        Ok(text(&self.read("GetMetadata", "placement/region").await?.body)?.to_owned())
    }

    /// The credentials of the instance's role.
    pub(super) async fn key(&self) -> Result<AccessKey> {
        const ROLES: &str = "iam/security-credentials/";
        let roles = self.read("GetCredentials", ROLES).await?.body;
        let role = text(&roles)?.lines().next();
        let role = role.ok_or_else(|| ProviderError::auth("the instance has no role"))?;
        let request = format!("{ROLES}{}", role_segment(role)?);
        let response = self.read("GetCredentials", &request).await?;

        let found: RoleCredentials = response.json()?;
        let expiry: Timestamp = found.expiration.parse().map_err(|_| response.malformed())?;
        Ok(AccessKey {
            id: found.access_key_id.into(),
            secret: found.secret_access_key.into(),
            session_token: Some(found.token.into()),
            expiry: Some(expiry.as_second()),
        })
    }

    async fn read(&self, call: &'static str, path: &str) -> Result<Response> {
        // The label keeps a role's name, which is part of a response, out of errors.
        let mut request = Request::get(format!("{}/latest/meta-data/{path}", self.base))
            .label(format!("{}/latest/meta-data", coffer_http::redact_url(&self.base)));
        if let Some(token) = &self.token {
            request = request.secret_header("x-aws-ec2-metadata-token", token);
        }
        self.http.send(call, request).await?.success()
    }
}

/// A role's name in a path. The SDKs do not escape the punctuation that IAM allows in it.
fn role_segment(role: &str) -> Result<String> {
    let escapes = [("%2B", "+"), ("%3D", "="), ("%2C", ","), ("%40", "@")];
    Ok(escapes.into_iter().fold(segment(role)?, |name, (escaped, plain)| name.replace(escaped, plain)))
}
