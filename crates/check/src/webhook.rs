//! Whether the validating webhook works. The test is the dry run of an ExternalSecret that only the webhook rejects.

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource};
use k8s_openapi::api::admissionregistration::v1::{ValidatingWebhookConfiguration, WebhookClientConfig};
use kube::Client;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::report::{Commands, Finding, Part, Severity};

const CONFIGURATIONS: Resource = Resource::cluster(
    "admissionregistration.k8s.io",
    "v1",
    "validatingwebhookconfigurations",
    "ValidatingWebhookConfiguration",
);
/// The name of the ValidatingWebhookConfiguration, which is the same in ESO's chart and in Coffer's.
const CONFIGURATION: &str = "externalsecret-validate";
const WEBHOOK: &str = "validate.externalsecret.external-secrets.io";

/// The result of testing the validating webhook for ExternalSecrets. The same process validates stores.
pub(super) struct Webhook {
    /// How the API server calls the webhook, or `None` if the webhook is not registered.
    pub(super) client: Result<Option<WebhookClientConfig>, ApiError>,
    /// The API server's response to the dry run.
    pub(super) dry_run: Result<(), ApiError>,
}

pub(super) async fn observe(client: &Client) -> Webhook {
    let api = Api::new(client.clone());
    let configuration = api.get(&CONFIGURATIONS, &ObjectKey::new("", CONFIGURATION)).await;
    let client = configuration.map(|found: Option<ValidatingWebhookConfiguration>| {
        Some(found?.webhooks?.into_iter().find(|webhook| webhook.name == WEBHOOK)?.client_config)
    });

    let dry_run = match client {
        Ok(None) => Ok(()),
        _ => dry_run(&api, api.client().default_namespace()).await,
    };
    Webhook { client, dry_run }
}

/// Requests a dry run of creating an ExternalSecret that matches its schema, but has neither `data` nor `dataFrom`.
async fn dry_run(api: &Api, namespace: &str) -> Result<(), ApiError> {
    let object = json!({
        "apiVersion": EXTERNAL_SECRETS.api_version(),
        "kind": EXTERNAL_SECRETS.kind,
        "metadata": {"generateName": "coffer-check-"},
        "spec": {"secretStoreRef": {"name": "coffer-check"}},
    });
    let request = http::Request::post(EXTERNAL_SECRETS.path(namespace, "", "") + "?dryRun=All")
        .header(http::header::CONTENT_TYPE, "application/json")
        .body(object.to_string().into_bytes())
        .map_err(|error| ApiError::unreachable(error.to_string()))?;
    api.request::<IgnoredAny>(request).await.map(drop)
}

impl Webhook {
    pub(super) fn finding(&self, commands: &Commands) -> Finding {
        let finding = |severity, message: &str| Finding::new(Part::Webhook, severity, message);
        // The API server names the webhook only in its message.
        let says = |error: &ApiError, text: &str| error.message.contains(&format!("{text} {WEBHOOK:?}"));

        match (&self.client, &self.dry_run) {
            (Ok(None), _) => {
                finding(Severity::Ok, "not installed, so only the operator reports invalid manifests")
            }
            (_, Err(error)) if says(error, "admission webhook") => {
                finding(Severity::Ok, "it rejects an invalid ExternalSecret")
            }
            (_, Err(error)) if says(error, "failed calling webhook") => {
                finding(Severity::Error, &format!("no ExternalSecret can be applied: {error}"))
                    .remedy(self.remedy(commands))
            }
            (_, Err(error)) => finding(Severity::Unknown, &format!("the dry run did not reach it: {error}"))
                .remedy("use -n to select a namespace in which you may create ExternalSecrets"),
            (Ok(Some(_)), Ok(())) => {
                finding(Severity::Warning, "it is registered, but an invalid ExternalSecret was accepted")
                    .remedy(self.remedy(commands))
            }
            (Err(error), Ok(())) => Finding::unreadable(Part::Webhook, "its configuration", error),
        }
    }

    fn remedy(&self, commands: &Commands) -> String {
        let client = self.client.as_ref().ok().and_then(Option::as_ref);
        if client.is_some_and(|client| client.ca_bundle.as_ref().is_none_or(|bundle| bundle.0.is_empty())) {
            return format!(
                "{CONFIGURATION} has no caBundle; check that the certcontroller runs, or that cert-manager has issued the certificate"
            );
        }

        let check = "check that its pod is ready, and that the API server can reach it";
        match client.and_then(|client| client.service.as_ref()) {
            Some(service) => {
                let object = format!("service/{}", service.name);
                format!("{check}: {}", commands.line("kubectl describe", &service.namespace, &object))
            }
            None => check.to_owned(),
        }
    }
}
