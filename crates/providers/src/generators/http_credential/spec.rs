//! The manifest of an `HttpCredential`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use super::response::{Paths, validate_paths};
use crate::contract::{Result, config};
use crate::generators::issuing::DeliveryDelay;
use crate::generators::webhook::LocalSecret;
use crate::stores::webhook::spec::{RequestSpec, TemplateSecret};

/// The name under which templates have the result of the login.
pub(super) const LOGIN: &str = "login";

/// Issues, checks and revokes a token with one HTTP request each.
#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// A request for the administrator's session. It precedes each request whose templates use `.login.KEY`.
    #[schemars(transform = default_method("POST"))]
    pub(super) login: Option<Login>,
    /// The request that creates a token. With `choose`, its templates have `.credential.username` and
    /// `.credential.password`.
    #[schemars(transform = default_method("POST"))]
    pub(super) issue: RequestSpec,
    /// What to take from its response. Set either this or `choose`.
    pub(super) result: Option<Paths>,
    /// Makes Coffer choose the keys `username` and `password`, and record them before `issue`. The name is the identifier.
    pub(super) choose: Option<Choice>,
    /// A request that succeeds only with a valid token. Its templates have each key as `.credential.KEY`.
    #[schemars(transform = default_method("GET"))]
    pub(super) check: Call,
    /// The request that revokes a token. Its templates have the identifier as `.credential.id`.
    #[schemars(transform = default_method("DELETE"))]
    pub(super) revoke: Revocation,
    /// Secrets that templates can use. Each needs the label `external-secrets.io/type: webhook`.
    #[serde(default)]
    pub(super) secrets: Vec<TemplateSecret<LocalSecret>>,
    /// Starts a rotation, at most once an hour, when the service rejects the current token.
    #[serde(default)]
    pub(super) replace_when_rejected: bool,
    /// The time between a successful check and the delivery, for a service whose replicas lag. At most `15m`.
    pub(super) delivery_delay: Option<DeliveryDelay>,
}

#[derive(Clone, Deserialize, JsonSchema)]
pub(super) struct Login {
    #[serde(flatten)]
    pub(super) request: RequestSpec,
    /// The keys of `.login`, each with the JSONPath of its value in the response.
    #[schemars(extend("minProperties" = 1))]
    pub(super) keys: BTreeMap<String, String>,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Choice {
    /// The start of each name. Twelve random hexadecimal digits follow it.
    #[schemars(length(max = 200))]
    pub(super) username_prefix: String,
}

#[derive(Clone, Deserialize, JsonSchema)]
pub(super) struct Call {
    #[serde(flatten)]
    pub(super) request: RequestSpec,
    /// JSONPaths, each with the text that a successful response has there. Without it, any 2xx is a success.
    #[serde(default)]
    pub(super) expect: BTreeMap<String, String>,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Revocation {
    #[serde(flatten)]
    pub(super) call: Call,
    /// The statuses with which the service says that a token is already gone.
    #[serde(default = "gone_statuses")]
    pub(super) gone_statuses: Vec<i32>,
}

impl Spec {
    /// Finds the mistakes that would otherwise show only after a credential was issued.
    pub(super) fn validate(&self) -> Result<()> {
        match (&self.result, &self.choose) {
            (Some(result), None) => result.validate()?,
            (None, Some(_)) => require_credential("issue", &self.issue)?,
            _ => return Err(config("set either result or choose")),
        }
        for (name, call) in [("check", &self.check), ("revoke", &self.revoke.call)] {
            validate_paths(name, call.expect.keys())?;
            require_credential(name, &call.request)?;
        }
        if self.login.is_some() && self.secrets.iter().any(|it| it.name == LOGIN) {
            return Err(config("an item of secrets has the name login, which the request login needs"));
        }
        validate_paths(LOGIN, self.login.iter().flat_map(|it| it.keys.values()))
    }
}

fn require_credential(name: &str, request: &RequestSpec) -> Result<()> {
    match request.mentions(".credential") {
        true => Ok(()),
        false => Err(config(format!("{name} has to use .credential in its url, headers or body"))),
    }
}

fn gone_statuses() -> Vec<i32> {
    vec![404, 410]
}

fn default_method(method: &'static str) -> impl FnMut(&mut schemars::Schema) {
    move |schema| {
        if let Some(description) = schema.pointer_mut("/properties/method/description") {
            *description = format!("The HTTP method. Defaults to {method}.").into();
        }
    }
}
