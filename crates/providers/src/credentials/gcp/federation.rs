//! Workload Identity Federation.
//!
//! reqsign is not used here: it expands `${VARIABLE}` in a configuration that a tenant may write,
//! and it encodes AWS subject tokens differently from Google's libraries.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Login;
use super::login::{DEFAULT_UNIVERSE, JWT, credential_file, exchange_fields};
use super::spec::{AwsKey, ConfigMapKey, Federation};
use crate::client::Request;
use crate::contract::{Result, config, parse};
use crate::credentials::aws::{AccessKey, google_subject_token};
use crate::credentials::oauth::{self, Grant, SUBJECT_TOKEN_SECONDS, is_host_label, text};

const AWS_REQUEST: &str = "urn:ietf:params:aws:token-type:aws4_request";
const INVALID_SPEC: &str = "invalid workloadIdentityFederation config";
const INVALID_ACCOUNT: &str = "invalid external_account config";

/// A credential configuration of type `external_account`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ExternalAccount {
    r#type: String,
    audience: String,
    subject_token_type: Option<String>,
    token_url: Option<String>,
    universe_domain: Option<String>,
    service_account_impersonation_url: String,
    service_account_impersonation: Impersonation,
    workforce_pool_user_project: String,
    client_id: String,
    client_secret: String,
    credential_source: Source,
}

#[derive(Default, Deserialize)]
struct Impersonation {
    token_lifetime_seconds: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Source {
    file: String,
    url: String,
    headers: BTreeMap<String, String>,
    format: Json,
    environment_id: String,
    executable: Json,
}

impl Login {
    pub(super) async fn with_federation(&self, spec: &Federation) -> Result<Grant> {
        let mut account =
            ExternalAccount { universe_domain: Some(self.universe.clone()), ..ExternalAccount::default() };
        account.apply(spec, self);

        let subject = match (&spec.cred_config, &spec.service_account_ref, &spec.aws_security_credentials) {
            (Some(source), None, None) => return self.with_config_map(source, spec).await,
            (None, Some(_), None) | (None, None, Some(_)) if spec.audience.is_empty() => {
                let cause =
                    "audience must be provided, when serviceAccountRef or awsSecurityCredentials is provided";
                return Err(config(cause).context(INVALID_SPEC));
            }
            (None, Some(selector), None) => {
                if spec.gcp_service_account_email.is_empty()
                    && let Some(email) = self.linked_account(selector).await?
                {
                    account.impersonate(&email, self);
                }
                self.context
                    .service_account_token(selector, &selector.audiences, SUBJECT_TOKEN_SECONDS)
                    .await?
            }
            (None, None, Some(source)) => {
                account.subject_token_type = Some(AWS_REQUEST.to_owned());
                let key = (self.aws_key(source).await?, source.region.clone());
                google_subject_token(&self.context, Some(key), &spec.audience).await?
            }
            _ => {
                let cause =
                    "exactly one of credConfig, awsSecurityCredentials or serviceAccountRef must be provided";
                return Err(config(cause).context(INVALID_SPEC));
            }
        };
        self.exchange(&account, &subject).await
    }

    /// Obtains a token with a credential configuration, which must be the operator's own or have been checked.
    pub(super) async fn with_external_account(&self, account: &ExternalAccount) -> Result<Grant> {
        self.check_universe(account.universe_domain.as_deref())?;
        self.exchange(account, &self.subject_token(account).await?).await
    }

    async fn with_config_map(&self, source: &ConfigMapKey, spec: &Federation) -> Result<Grant> {
        let ConfigMapKey { object, key } = source;
        let content = self.context.config_map_key(object.namespace.as_deref(), &object.name, key).await?;
        let mut account: ExternalAccount = parse(&credential_file(content.as_bytes())?, INVALID_ACCOUNT)?;
        account.apply(spec, self);
        match account.problem(&spec.external_token_endpoint, &self.universe) {
            Some(cause) => Err(config(cause).context(INVALID_ACCOUNT)),
            None => self.with_external_account(&account).await,
        }
    }

    async fn aws_key(&self, source: &AwsKey) -> Result<AccessKey> {
        let secret = &source.aws_credentials_secret_ref;
        let data = self.context.secret_data(secret.namespace.as_deref(), &secret.name).await?;
        let value = |key: &str| data.get(key).filter(|value| !value.is_empty()).cloned();
        let (id, secret) = value("aws_access_key_id").zip(value("aws_secret_access_key")).ok_or_else(|| {
            config("aws_access_key_id and aws_secret_access_key keys must be present in AwsSecurityCredentials secret")
        })?;
        Ok(AccessKey { id, secret, session_token: value("aws_session_token"), expiry: None })
    }

    async fn subject_token(&self, account: &ExternalAccount) -> Result<SecretBytes> {
        let source = &account.credential_source;
        let invalid = |cause: &str| config(cause).context(INVALID_ACCOUNT);
        if !source.executable.is_null() {
            return Err(invalid("credential_source.executable.command is not allowed"));
        }

        let content = match source.environment_id.as_str() {
            "aws1" => return google_subject_token(&self.context, None, &account.audience).await,
            "" if !source.file.is_empty() => self.context.read_file(&source.file).await?,
            "" if !source.url.is_empty() => {
                let request =
                    source.headers.iter().fold(Request::get(&source.url), |request, (name, value)| {
                        request.secret_header(name, value)
                    });
                self.http.send("GetSubjectToken", request).await?.success()?.body
            }
            _ => return Err(invalid("credential_source needs a file, a url or the environment_id aws1")),
        };

        if source.format["type"] != "json" {
            return Ok(content);
        }
        let document: Json = serde_json::from_slice(content.expose()).unwrap_or_default();
        let token =
            source.format["subject_token_field_name"].as_str().and_then(|name| document[name].as_str());
        Ok(token
            .ok_or_else(|| invalid("subject_token_field_name not found in the credentials"))?
            .to_owned()
            .into())
    }

    async fn exchange(&self, account: &ExternalAccount, subject: &SecretBytes) -> Result<Grant> {
        let kind = account.subject_token_type.as_deref().unwrap_or(JWT);
        let project = &account.workforce_pool_user_project;
        if !project.is_empty() && !account.audience.contains("/workforcePools/") {
            let cause = "workforce_pool_user_project needs the audience of a workforce pool";
            return Err(config(cause).context(INVALID_ACCOUNT));
        }

        let options = json!({"userProject": project}).to_string();
        let mut fields = exchange_fields(&account.audience, kind, text(subject)?).to_vec();
        // A client ID already determines the project.
        if !project.is_empty() && account.client_id.is_empty() {
            fields.push(("options", &options));
        }
        let mut request = Request::post(account.token_url()).form(&fields);
        if !account.client_id.is_empty() && !account.client_secret.is_empty() {
            let pair = STANDARD.encode(format!("{}:{}", account.client_id, account.client_secret));
            request = request.secret_header("authorization", format!("Basic {pair}"));
        }

        let grant = oauth::grant(&self.http, "ExchangeToken", request).await?;
        match account.service_account_impersonation_url.as_str() {
            "" => Ok(grant),
            url => {
                self.impersonate(&grant.0, url, account.service_account_impersonation.token_lifetime_seconds)
                    .await
            }
        }
    }
}

impl ExternalAccount {
    fn apply(&mut self, spec: &Federation, login: &Login) {
        if !spec.audience.is_empty() {
            self.audience.clone_from(&spec.audience);
        }
        if !spec.gcp_service_account_email.is_empty() {
            self.impersonate(&spec.gcp_service_account_email, login);
        }
    }

    fn impersonate(&mut self, email: &str, login: &Login) {
        self.service_account_impersonation_url = login.account_url(email, "generateAccessToken");
    }

    fn token_url(&self) -> String {
        let domain = self.universe_domain.as_deref().unwrap_or(DEFAULT_UNIVERSE);
        self.token_url.clone().unwrap_or_else(|| format!("https://sts.{domain}/v1/token"))
    }

    /// Returns why a store may not use this Google `external_account` configuration, if anything forbids it. The
    /// operator's files and instance identity must reach nobody but Google.
    fn problem(&self, allowed_url: &str, universe: &str) -> Option<&'static str> {
        let source = &self.credential_source;
        let impersonation = &self.service_account_impersonation_url;
        let impersonates = google_path(impersonation, "iamcredentials", universe)
            .is_some_and(|path| path.starts_with("v1/projects/") && path.ends_with(":generateAccessToken"));
        let rules = [
            (self.r#type == "external_account", "'type' must be \"external_account\""),
            (!self.audience.is_empty(), "audience is empty"),
            (
                google_path(&self.token_url(), "sts", universe) == Some("v1/token"),
                "token_url must be Google's token service",
            ),
            (
                impersonation.is_empty() || impersonates,
                "service_account_impersonation_url must be Google's IAM Credentials API",
            ),
            (
                !source.environment_id.is_empty() || source.url == allowed_url,
                "credential_source.url does not match externalTokenEndpoint",
            ),
            (
                source.file.is_empty() || is_allowed_file(&source.file),
                "credential_source.file must be a clean absolute path and not the operator's own token",
            ),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map(|(_, message)| message)
    }
}

/// The path of `url` if it addresses the global or a regional endpoint of a Google API.
fn google_path<'a>(url: &'a str, api: &str, universe: &str) -> Option<&'a str> {
    let (host, path) = url.strip_prefix("https://")?.split_once('/')?;
    let labels: Vec<_> = host.strip_suffix(universe)?.strip_suffix('.')?.split('.').collect();
    // Other names in this domain, such as those of storage buckets, belong to customers.
    let known = matches!(labels[1..], [] | ["mtls"] | [_, "rep"]);
    (labels[0] == api && known && labels.iter().all(|label| is_host_label(label))).then_some(path)
}

fn is_allowed_file(path: &str) -> bool {
    let clean = path
        .strip_prefix('/')
        .is_some_and(|rest| rest.split('/').all(|part| !matches!(part, "" | "." | "..")));
    clean
        && !path.contains("/kubernetes.io/serviceaccount/")
        && !path.starts_with("/proc/")
        && !path.starts_with("/dev/")
}
