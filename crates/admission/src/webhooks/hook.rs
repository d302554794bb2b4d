//! The parsed form of one webhook in a configuration, which is shared by all requests.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::Value;
use coffer_types::meta::Meta as _;

use crate::expressions::conditions::Conditions;
use crate::matching::Constraints;
use crate::webhook::{ReviewVersion, WebhookClient};

/// Upstream's default for `timeoutSeconds`.
const DEFAULT_TIMEOUT_SECONDS: i64 = 10;

/// The client of a webhook, or the reason why its `clientConfig` is unusable, which each call then reports.
pub(super) type SharedClient = Arc<Result<WebhookClient, String>>;

/// A webhook's `sideEffects`, which decide whether it may be called for a dry run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SideEffects {
    /// `sideEffects` is not set.
    Unspecified,
    /// `sideEffects` is `None` or `NoneOnDryRun`, so a dry run is safe.
    NoneOnDryRun,
    /// `sideEffects` has a value that does not allow a dry run, such as `Some` or `Unknown`.
    Possible,
}

/// One entry in the `webhooks` of a MutatingWebhookConfiguration or a ValidatingWebhookConfiguration.
pub(super) struct Hook {
    /// A unique key of the form `CONFIGURATION/NAME/N`, where `N` counts the earlier webhooks of the same name.
    pub(super) uid: String,
    pub(super) name: String,
    pub(super) constraints: Constraints,
    /// The `matchConditions`, which are evaluated only for requests that the constraints match.
    pub(super) conditions: Option<Conditions>,
    /// Whether a failed call admits the request, as `failurePolicy: Ignore` specifies.
    pub(super) fails_open: bool,
    pub(super) timeout: Duration,
    pub(super) side_effects: SideEffects,
    /// The version of the AdmissionReview to send, or `None` if the server supports none of the webhook's
    /// `admissionReviewVersions`.
    pub(super) review_version: Option<ReviewVersion>,
    /// Whether the webhook is called again after a later mutation has changed the object.
    pub(super) reinvoke_if_needed: bool,
    /// The `clientConfig` as it is stored. Webhooks with an equal one can share a client.
    pub(super) client_config: Value,
    pub(super) client: SharedClient,
}

impl Hook {
    /// Returns the name of the configuration that defines this webhook.
    pub(super) fn configuration(&self) -> &str {
        self.uid.split('/').next().unwrap_or_default()
    }

    /// Parses the webhooks of a configuration. `client_for` provides the client for a `clientConfig`.
    pub(super) fn all_of(
        configuration: &Value,
        client_for: &dyn Fn(&Value) -> SharedClient,
    ) -> Vec<Arc<Self>> {
        let mut hooks: Vec<Arc<Self>> = Vec::new();
        for hook in configuration.items_at(&["webhooks"]) {
            let name = hook.str_at(&["name"]);
            let duplicates = hooks.iter().filter(|earlier| earlier.name == name).count();
            let uid = format!("{}/{name}/{duplicates}", configuration.name());
            hooks.push(Arc::new(Self::of(hook, uid, client_for)));
        }
        hooks
    }

    fn of(hook: &Value, uid: String, client_for: &dyn Fn(&Value) -> SharedClient) -> Self {
        let seconds = hook.get("timeoutSeconds").and_then(Value::as_i64).unwrap_or(DEFAULT_TIMEOUT_SECONDS);
        let versions = hook.items_at(&["admissionReviewVersions"]).iter().filter_map(Value::as_str);
        let client_config = hook.get("clientConfig").cloned().unwrap_or_else(Value::object);
        let side_effects = match hook.str_at(&["sideEffects"]) {
            "" => SideEffects::Unspecified,
            "None" | "NoneOnDryRun" => SideEffects::NoneOnDryRun,
            _ => SideEffects::Possible,
        };

        Self {
            uid,
            name: hook.str_at(&["name"]).to_owned(),
            constraints: Constraints::of_webhook(hook),
            conditions: Conditions::of(hook),
            fails_open: hook.str_at(&["failurePolicy"]) == "Ignore",
            timeout: Duration::from_secs(u64::try_from(seconds).unwrap_or_default()),
            side_effects,
            review_version: ReviewVersion::choose(versions),
            reinvoke_if_needed: hook.str_at(&["reinvocationPolicy"]) == "IfNeeded",
            client: client_for(&client_config),
            client_config,
        }
    }
}
