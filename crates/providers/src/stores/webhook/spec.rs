//! `spec.provider.webhook`, most of which the Webhook generator shares.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::Trust;
use crate::references::SecretKeySelector;

/// Reads and writes secrets through templated HTTP requests.
#[derive(Clone, Deserialize, JsonSchema)]
pub struct Spec {
    #[serde(flatten)]
    pub(super) request: RequestSpec,
    /// Selects the value in the response.
    #[serde(default)]
    pub(super) result: Selection,
    /// Secrets that templates can use. Each needs the label `external-secrets.io/type: webhook`.
    #[serde(default)]
    pub(super) secrets: Vec<TemplateSecret<SecretKeySelector>>,
}

#[derive(Clone, Deserialize, JsonSchema)]
pub(crate) struct RequestSpec {
    /// Template of the URL.
    pub(super) url: String,
    /// The HTTP method. Defaults to GET for reads and POST for pushes.
    #[serde(default)]
    pub(super) method: String,
    /// Request headers. Each value is a template.
    #[serde(default)]
    pub(super) headers: BTreeMap<String, String>,
    /// Template of the request body.
    #[serde(default)]
    pub(super) body: String,
    /// Time limit of one request, such as `10s`. Defaults to 30 seconds.
    pub(super) timeout: Option<String>,
    /// An authentication protocol that a header cannot express.
    pub(super) auth: Option<Auth>,
    #[serde(flatten)]
    pub(super) trust: Trust,
}

impl RequestSpec {
    /// Sets the method unless it has one.
    pub(crate) fn or_method(self, method: &http::Method) -> Self {
        if self.method.is_empty() { Self { method: method.to_string(), ..self } } else { self }
    }

    /// Whether one of its templates contains `text`.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.templates().any(|template| template.contains(text))
    }

    pub(super) fn templates(&self) -> impl Iterator<Item = &String> {
        self.headers.values().chain([&self.url, &self.body])
    }

    pub(super) fn ntlm(&self) -> Option<&NtlmSpec> {
        self.auth.as_ref()?.ntlm.as_ref()
    }
}

#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Selection {
    /// A JSONPath into the response. Without it, the whole body is used.
    #[serde(default)]
    pub(crate) json_path: String,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TemplateSecret<R> {
    /// The Secret's name in templates, as in `{{ .NAME.KEY }}`.
    pub(crate) name: String,
    /// The Secret. All of its keys are available.
    pub(crate) secret_ref: R,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[schemars(extend("minProperties" = 1, "maxProperties" = 1))]
pub(super) struct Auth {
    /// NTLMv2. Both Secrets need the label `external-secrets.io/type: webhook`.
    pub(super) ntlm: Option<NtlmSpec>,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct NtlmSpec {
    /// The user, as `name`, `DOMAIN\name` or `name@domain`.
    pub(super) username_secret: SecretKeySelector,
    /// The password.
    pub(super) password_secret: SecretKeySelector,
}
