//! Service account keys, Workload Identity on GKE and Application Default Credentials.

use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;
use jiff::Timestamp;
use reqsign_core::ProvideCredential;
use reqsign_google::{Credential, ServiceAccountTokenCredentialProvider, StaticCredentialProvider};
use serde_json::{Value as Json, json};

use super::{Auth, SecretRef, WorkloadIdentity};
use crate::client::{HttpClient, Request};
use crate::contract::{Cause, ProviderContext, ProviderError, Result, config, parse};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{
    self, Grant, SUBJECT_TOKEN_SECONDS, is_host_label, lifetime_until, metadata_client, text,
};
use crate::credentials::reqsign;
use crate::https::escape;
use crate::references::ServiceAccountSelector;

/// The `provider` label under which the calls of Google Cloud logins are counted.
const LABEL: &str = "GCP/SecretManager";
pub(super) const JWT: &str = "urn:ietf:params:oauth:token-type:jwt";
const SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
const INVALID_FILE: &str = "failed to process the provided JSON credentials";
/// The domain of the public cloud. Sovereign clouds have others.
pub(super) const DEFAULT_UNIVERSE: &str = "googleapis.com";
const UNIVERSE_VARIABLE: &str = "GOOGLE_CLOUD_UNIVERSE_DOMAIN";
/// The lifetime of a self-signed token, which is the longest that Google accepts.
const SELF_SIGNED_SECONDS: i64 = 3600;

/// Obtains Google Cloud access tokens, from a key, a workload identity or the operator's default credentials.
pub(crate) struct Login {
    pub(super) context: ProviderContext,
    pub http: HttpClient,
    /// The domain of all Google APIs, which Google calls the universe domain. It is `googleapis.com` except in
    /// sovereign clouds.
    pub(super) universe: String,
}

impl Login {
    pub(crate) fn new(context: &ProviderContext) -> Result<Self> {
        let universe = context.variable(UNIVERSE_VARIABLE).unwrap_or(DEFAULT_UNIVERSE).to_owned();
        if !universe.split('.').all(is_host_label) {
            return Err(config(format!("the operator's {UNIVERSE_VARIABLE} must be a domain name")));
        }
        Ok(Self { context: context.clone(), http: context.http(LABEL, Options::default())?, universe })
    }

    /// Replaces `googleapis.com` at the end of `origin` with the configured domain, which differs in a sovereign cloud.
    pub(crate) fn in_universe(&self, origin: &str) -> String {
        origin
            .strip_suffix(DEFAULT_UNIVERSE)
            .map_or(origin.to_owned(), |api| format!("{api}{}", self.universe))
    }

    /// Rejects credentials whose `universe_domain` is that of another Google cloud than the operator's, because their
    /// tokens must not reach this one.
    pub(super) fn check_universe(&self, of_credentials: Option<&str>) -> Result<()> {
        let own = &self.universe;
        let theirs = of_credentials.filter(|domain| !domain.is_empty());
        if own == theirs.unwrap_or(DEFAULT_UNIVERSE) {
            return Ok(());
        }
        Err(config(format!(
            "the credentials do not belong to the universe domain {own}; \
             their universe_domain must equal the operator's {UNIVERSE_VARIABLE}"
        )))
    }

    /// The URL of a service account's `method` in the IAM Credentials API.
    pub(super) fn account_url(&self, email: &str, method: &str) -> String {
        let email = escape(email).replace("%40", "@");
        format!("https://iamcredentials.{}/v1/projects/-/serviceAccounts/{email}:{method}", self.universe)
    }

    /// A new token from the first method that `auth` sets.
    pub(crate) async fn token(&self, auth: &Auth) -> Result<Grant> {
        if let Some(source) = &auth.secret_ref {
            self.with_key(&self.key_file(source).await?).await
        } else if let Some(identity) = &auth.workload_identity {
            self.with_workload_identity(identity).await
        } else if let Some(federation) = &auth.workload_identity_federation {
            self.with_federation(federation).await
        } else {
            self.with_default_credentials().await
        }
    }

    /// `configured`, or the metadata server's value at `path` if that is empty.
    pub(crate) async fn or_metadata(&self, configured: &str, path: &str) -> Result<String> {
        if !configured.is_empty() {
            return Ok(configured.to_owned());
        }
        Ok(text(&self.metadata(self.metadata_request(path)).await?)?.to_owned())
    }

    pub(super) async fn metadata(&self, request: Request) -> Result<SecretBytes> {
        Ok(metadata_client(&self.context, LABEL)?.send("GetMetadata", request).await?.success()?.body)
    }

    pub(super) fn metadata_request(&self, path: &str) -> Request {
        let host = self.context.variable("GCE_METADATA_HOST").unwrap_or("169.254.169.254");
        Request::get(format!("http://{host}/computeMetadata/v1/{path}")).header("metadata-flavor", "Google")
    }

    /// Reads a service account key from a Secret. Other credential types are rejected, because they can name the
    /// operator's files.
    pub(super) async fn key_file(&self, source: &SecretRef) -> Result<Json> {
        let file = credential_file(self.context.secret(&source.key).await?.expose())?;
        if file["type"] != "service_account" {
            return Err(config(format!("{INVALID_FILE}: 'type' must be \"service_account\"")));
        }
        Ok(file)
    }

    async fn with_key(&self, file: &Json) -> Result<Grant> {
        self.check_universe(file["universe_domain"].as_str())?;
        if self.universe != DEFAULT_UNIVERSE {
            return self.self_signed(file);
        }
        let mut source =
            ServiceAccountTokenCredentialProvider::new(parse(file, INVALID_FILE)?).with_scope(SCOPE);
        if let Some(url) = file["token_uri"].as_str().filter(|url| !url.is_empty()) {
            source =
                source.with_token_uri(url).map_err(|error| config(format!("{INVALID_FILE}: {error}")))?;
        }
        self.load(source).await
    }

    /// Signs an access token with a service account key. Sovereign clouds have no token endpoint for keys, and their
    /// APIs accept such a JWT.
    fn self_signed(&self, file: &Json) -> Result<Grant> {
        let field =
            |name| file[name].as_str().ok_or_else(|| config(format!("{INVALID_FILE}: {name} is missing")));
        let email = field("client_email")?;
        let now = self.context.clock().now().as_second();
        let expiry = now + SELF_SIGNED_SECONDS;
        let claims = json!({"iss": email, "sub": email, "scope": SCOPE, "iat": now, "exp": expiry});
        let key = RsaKey::from_pem(field("private_key")?.as_bytes())?;
        let token = key.sign_jwt(&[("kid", field("private_key_id")?)], &claims)?;
        Ok((token, lifetime_until(&self.context, Some(expiry))))
    }

    pub(super) async fn with_workload_identity(&self, identity: &WorkloadIdentity) -> Result<Grant> {
        if self.universe != DEFAULT_UNIVERSE {
            return Err(config(format!(
                "workloadIdentity does not work with {UNIVERSE_VARIABLE}; use workloadIdentityFederation"
            )));
        }

        let selector = &identity.service_account_ref;
        let email = self.linked_account(selector).await?;
        let (project, location, name) = futures::try_join!(
            self.or_metadata(&identity.cluster_project_id, "project/project-id"),
            self.or_metadata(&identity.cluster_location, "instance/attributes/cluster-location"),
            self.or_metadata(&identity.cluster_name, "instance/attributes/cluster-name"),
        )
        .map_err(|error| error.context("unable to lookup workload identity"))?;

        let pool = format!("{project}.svc.id.goog");
        let cluster = format!(
            "https://container.googleapis.com/v1/projects/{project}/locations/{location}/clusters/{name}"
        );
        let audience = format!("identitynamespace:{pool}:{cluster}");
        let audiences = [&[pool], &selector.audiences[..]].concat();
        let subject = self.context.service_account_token(selector, &audiences, SUBJECT_TOKEN_SECONDS).await?;

        let body = exchange_fields(&audience, JWT, text(&subject)?).into_iter().collect();
        let request = Request::post("https://securetoken.googleapis.com/v1/identitybindingtoken").json(&body);
        let grant = oauth::grant(&self.http, "GenerateIDBindToken", request).await;
        let grant = grant.map_err(|error| error.context("unable to fetch identitybindingtoken"))?;
        match email {
            Some(email) => {
                self.impersonate(&grant.0, &self.account_url(&email, "generateAccessToken"), None).await
            }
            None => Ok(grant),
        }
    }

    async fn with_default_credentials(&self) -> Result<Grant> {
        let context = &self.context;
        let content = match (context.variable("GOOGLE_APPLICATION_CREDENTIALS"), context.variable("HOME")) {
            (Some(path), _) => Some(context.read_file(path).await?),
            (None, Some(home)) => context
                .read_file(&format!("{home}/.config/gcloud/application_default_credentials.json"))
                .await
                .ok(),
            (None, None) => None,
        };

        let Some(content) = content else {
            let request =
                self.metadata_request("instance/service-accounts/default/token").query("scopes", SCOPE);
            let grant = oauth::grant(&metadata_client(context, LABEL)?, "GetMetadata", request).await;
            return grant.map_err(|error| {
                error.context("could not find default credentials").caused_by(Cause::NoIdentity)
            });
        };

        let file = credential_file(content.expose())?;
        match file["type"].as_str() {
            Some("service_account") => self.with_key(&file).await,
            Some("external_account") => self.with_external_account(&parse(&file, INVALID_FILE)?).await,
            _ => {
                // The library knows only the public cloud.
                self.check_universe(None)?;
                self.load(StaticCredentialProvider::new(file.to_string()).with_scope(SCOPE)).await
            }
        }
    }

    /// The Google service account that a Kubernetes ServiceAccount is annotated with.
    pub(super) async fn linked_account(&self, selector: &ServiceAccountSelector) -> Result<Option<String>> {
        let mut account = self.context.service_account(selector).await?;
        Ok(account.annotations.remove("iam.gke.io/gcp-service-account").filter(|email| !email.is_empty()))
    }

    pub(super) async fn impersonate(
        &self,
        token: &SecretBytes,
        url: &str,
        seconds: Option<u32>,
    ) -> Result<Grant> {
        let mut body = json!({"scope": [SCOPE]});
        if let Some(seconds) = seconds.filter(|seconds| 0 < *seconds) {
            body["lifetime"] = format!("{seconds}s").into();
        }
        let request = Request::post(url).bearer(token).json(&body);
        let (token, body) = self.iam("GenerateAccessToken", request, "accessToken").await?;
        let expiry = body["expireTime"].as_str().and_then(|time| time.parse().ok()).map(Timestamp::as_second);
        Ok((token, lifetime_until(&self.context, expiry)))
    }

    /// Calls the IAM Credentials API. Returns the credential in `field` and the rest of the response.
    pub(super) async fn iam(
        &self,
        call: &'static str,
        request: Request,
        field: &str,
    ) -> Result<(SecretBytes, Json)> {
        let response = self.http.send(call, request.idempotent(true)).await?;
        if !response.is_success() {
            return Err(oauth::rejection(&response));
        }
        let mut body: Json = response.json()?;
        match body.get_mut(field).map(Json::take) {
            Some(Json::String(credential)) => Ok((credential.into(), body)),
            _ => Err(response.malformed()),
        }
    }

    async fn load(&self, source: impl ProvideCredential<Credential = Credential>) -> Result<Grant> {
        let found = reqsign::load(source, &self.context, &self.http).await?;
        let token = found.as_ref().and_then(Credential::token);
        let token = token.ok_or_else(|| ProviderError::auth("the credentials yield no access token"))?;
        Ok((
            token.access_token().to_owned().into(),
            lifetime_until(&self.context, token.expires_at().map(|time| time.as_second())),
        ))
    }
}

/// The parameters of an RFC 8693 token exchange.
pub(super) fn exchange_fields<'a>(
    audience: &'a str,
    kind: &'a str,
    token: &'a str,
) -> [(&'a str, &'a str); 6] {
    [
        ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
        ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
        ("scope", SCOPE),
        ("audience", audience),
        ("subject_token_type", kind),
        ("subject_token", token),
    ]
}

pub(super) fn credential_file(content: &[u8]) -> Result<Json> {
    let content = to_utf8(content).map_err(|error| config(format!("{INVALID_FILE}: {error}")))?;
    serde_json::from_slice(content.expose()).map_err(|error| {
        config(format!(
            "{INVALID_FILE}: invalid UTF-8 JSON at line {}, column {}",
            error.line(),
            error.column()
        ))
    })
}
