//! Tokens of a Grafana service account.

use async_trait::async_trait;
use coffer_http::Options;
use coffer_types::time::SignedDuration;
use coffer_types::{SecretBytes, random};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::client::{HttpClient, Method, PAGE_LIMIT, Request, Response};
use crate::contract::{
    FailureKind, Generated, Generator, GeneratorCapabilities, GeneratorKind, OpenSessions, ProviderContext,
    ProviderError, Result, Revoke, SecretMap, Tested, Witness, config, parse,
};
use crate::references::{KEY_PATTERN, NAME_PATTERN, SecretKeySelector};
use crate::stores::support::basic_auth;

pub(super) fn kind() -> GeneratorKind {
    let details =
        "a mock, with ESO 0.16.2 as a second client (except for `secondsToLive`, paging and deletion).";
    GeneratorKind::of::<Spec>("Grafana", Tested { witness: Witness::Mock, details })
}

/// Creates a Grafana token and deletes it after use.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// Grafana's URL.
    url: String,
    /// Credentials that can manage service accounts.
    auth: Auth,
    /// The token's account; created if missing.
    service_account: AccountSpec,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct AccountSpec {
    /// Name of the service account.
    name: String,
    /// Role of a new account, such as `Viewer`.
    role: String,
    /// The token's lifetime. Defaults to unlimited.
    #[schemars(range(min = 1))]
    seconds_to_live: Option<i64>,
}

#[derive(Clone, Deserialize, JsonSchema)]
struct Auth {
    /// A service account token. Overrides `basic`.
    token: Option<LocalSecret>,
    /// A user name and password.
    basic: Option<Basic>,
}

#[derive(Clone, Deserialize, JsonSchema)]
struct Basic {
    /// The user name.
    username: String,
    /// The password.
    password: LocalSecret,
}

#[derive(Clone, Deserialize, JsonSchema, Default)]
#[serde(default)]
struct LocalSecret {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), pattern(NAME_PATTERN))]
    name: String,
    /// The key in the Secret.
    #[schemars(length(min = 1, max = 253), pattern(KEY_PATTERN))]
    key: String,
}

impl From<LocalSecret> for SecretKeySelector {
    fn from(LocalSecret { name, key }: LocalSecret) -> Self {
        Self { name, key, namespace: None }
    }
}

/// The record of a token, in upstream's format so that either operator can delete the other's tokens.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct State {
    service_account: AccountToken,
}

#[derive(Deserialize, Serialize)]
struct AccountToken {
    id: u64,
    login: String,
    #[serde(rename = "tokenID")]
    token: u64,
}

#[derive(Deserialize)]
struct Account {
    id: u64,
    name: String,
    login: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    service_accounts: Vec<Account>,
    total_count: usize,
}

#[derive(Deserialize)]
struct Token {
    id: u64,
    key: String,
}

#[derive(Deserialize)]
struct Listed {
    id: u64,
    name: String,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let lifetime = self.service_account.seconds_to_live.filter(|seconds| 0 < *seconds);
        let end =
            lifetime.and_then(|it| context.clock().now().checked_add(SignedDuration::from_secs(it)).ok());
        let api = Api::new(&self.url, self.auth.clone(), context).await?;
        let AccountSpec { name, role, seconds_to_live } = self.service_account.clone();
        let Account { id, login, .. } = match api.find(&name).await? {
            Some(account) => account,
            None => {
                let request = Request::post(&api.accounts).json(&json!({"name": name, "role": role}));
                success(api.send("CreateServiceAccount", request).await?)?.json()?
            }
        };

        let name = random::uuid(context.random().as_ref());
        let name = name.map_err(|error| ProviderError::retryable(error.to_string()))?;
        let Token { id: token, key } = match api.create_token(id, &name, seconds_to_live).await {
            // The token may exist although its response was lost, and no state would record it.
            Err(error @ ProviderError { kind: FailureKind::Retryable, .. })
                if api.delete_named(id, &name).await.is_err() =>
            {
                return Err(error.context(&format!("the token {name} may remain in Grafana")));
            }
            created => created?,
        };

        let data =
            SecretMap::from([("login".to_owned(), login.clone().into()), ("token".to_owned(), key.into())]);
        Ok(Generated::with_state(data, json!(State { service_account: AccountToken { id, login, token } }))
            .until(end))
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities { revoke: Some(self), ..GeneratorCapabilities::default() }
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, state: &Json, _sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        let state: Option<State> = parse(state, "error parsing generator state")?;
        let Some(State { service_account: AccountToken { id, token, .. } }) = state else { return Ok(()) };
        Api::new(&self.url, self.auth.clone(), context).await?.delete_token(id, token).await
    }
}

struct Api {
    http: HttpClient,
    /// The URL of all service accounts.
    accounts: String,
    /// The user name for Basic authentication, or `None` if the credential is a bearer token.
    user: Option<String>,
    credential: SecretBytes,
}

impl Api {
    async fn new(url: &str, auth: Auth, context: &ProviderContext) -> Result<Self> {
        let (user, credential) = match (auth.token, auth.basic) {
            (Some(token), _) => (None, context.secret_text(&token.into()).await?),
            (None, Some(basic)) => (Some(basic.username), context.secret(&basic.password.into()).await?),
            (None, None) => return Err(config("no auth configuration found")),
        };
        // A URL copied from the browser has a query, which upstream ignores.
        let url = url.split(['?', '#']).next().unwrap_or_default();
        let accounts = format!("{}/api/serviceaccounts", url.trim_end_matches('/'));
        Ok(Self { http: context.http("Grafana", Options::default())?, accounts, user, credential })
    }

    async fn send(&self, call: &'static str, request: Request) -> Result<Response> {
        let request = match &self.user {
            Some(user) => basic_auth(request, user.as_bytes(), self.credential.expose()),
            None => request.bearer(&self.credential),
        };
        self.http.send(call, request.header("accept", "application/json")).await
    }

    async fn create_token(&self, account: u64, name: &str, seconds_to_live: Option<i64>) -> Result<Token> {
        let mut body = json!({"name": name});
        if let Some(seconds) = seconds_to_live {
            body["secondsToLive"] = seconds.into();
        }
        let request = Request::post(format!("{}/{account}/tokens", self.accounts)).json(&body);
        let response = success(self.send("CreateToken", request).await?)?;
        response.json().ok().filter(|token: &Token| !token.key.is_empty()).ok_or_else(|| response.malformed())
    }

    /// Deletes a token of a Grafana service account. Succeeds if the token or its account is already absent.
    async fn delete_token(&self, account: u64, token: u64) -> Result<()> {
        let request = Request::new(Method::DELETE, format!("{}/{account}/tokens/{token}", self.accounts));
        let response = self.send("DeleteToken", request.idempotent(true)).await?;
        match (response.status, message(&response).as_deref()) {
            (200, Some(message)) if message.contains("deleted") => Ok(()),
            (404, Some("service account token not found" | "service account not found")) => Ok(()),
            (_, message) => Err(response.error(message.unwrap_or_default()).context(
                "error deleting token; expected a message that it was deleted, or that it or its account was not found",
            )),
        }
    }

    /// Deletes the token called `name`, if there is one.
    async fn delete_named(&self, account: u64, name: &str) -> Result<()> {
        let request = Request::get(format!("{}/{account}/tokens", self.accounts));
        let tokens: Vec<Listed> = success(self.send("ListTokens", request).await?)?.json()?;
        match tokens.iter().find(|token| token.name == name) {
            Some(token) => self.delete_token(account, token.id).await,
            None => Ok(()),
        }
    }

    /// The account with exactly this name. Grafana's search also matches parts of names.
    async fn find(&self, name: &str) -> Result<Option<Account>> {
        let mut seen = 0;
        for number in 1..=PAGE_LIMIT {
            let mut request = Request::get(format!("{}/search", self.accounts)).query("query", name);
            if number > 1 {
                request = request.query("page", &number.to_string());
            }
            let page: Page = success(self.send("SearchServiceAccounts", request).await?)?.json()?;
            seen += page.service_accounts.len();
            let is_last = page.service_accounts.is_empty() || seen >= page.total_count;
            let found = page.service_accounts.into_iter().find(|account| account.name == name);
            if found.is_some() || is_last {
                return Ok(found);
            }
        }
        Err(ProviderError::retryable("the search for the service account has too many pages"))
    }
}

fn message(response: &Response) -> Option<String> {
    response.json::<Json>().ok()?["message"].as_str().map(str::to_owned)
}

fn success(response: Response) -> Result<Response> {
    if response.is_success() {
        Ok(response)
    } else {
        Err(response.error(&message(&response).unwrap_or_default()))
    }
}
