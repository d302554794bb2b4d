//! The `aws` section of a store.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;

use crate::credentials::aws::Auth;

/// AWS Secrets Manager, Parameter Store or Certificate Manager.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spec {
    /// The service that holds the secrets.
    pub(super) service: StoreService,
    /// The region, such as `eu-west-1`.
    pub(super) region: String,
    /// The credentials. Defaults to the operator's own. `jwt` takes precedence over `secretRef`.
    #[serde(default)]
    pub(super) auth: Auth,
    /// The ARN of a role to assume.
    #[serde(default)]
    pub(super) role: String,
    /// Roles to assume, in order, before `role`.
    #[serde(default)]
    pub(super) additional_roles: Vec<String>,
    /// The external ID that the trust policy of `role` requires.
    #[serde(default, rename = "externalID")]
    pub(super) external_id: String,
    /// Session tags for `role`. Used only when `sessionTagsPolicy` is `None`.
    #[serde(default)]
    pub(super) session_tags: Vec<Tag>,
    /// Keys of the session tags that later roles inherit.
    #[serde(default)]
    pub(super) transitive_tag_keys: Vec<String>,
    /// `Simple` tags the session with `esoNamespace`, `esoStoreName` and `esoStoreKind`.
    /// `Custom` also adds `customSessionTags`.
    #[serde(default)]
    #[schemars(extend("default" = "None"))]
    pub(super) session_tags_policy: SessionTagsPolicy,
    /// More session tags for the `Custom` policy.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-validations" = [{
        "message": "customSessionTags cannot contain automatically injected reserved keys: esoNamespace, esoStoreName, esoStoreKind",
        "rule": "!('esoNamespace' in self) && !('esoStoreName' in self) && !('esoStoreKind' in self)",
    }]))]
    pub(super) custom_session_tags: BTreeMap<String, String>,
    /// A string to put before every remote key.
    #[serde(default)]
    pub(super) prefix: String,
    /// Settings for deleting pushed secrets from Secrets Manager.
    #[serde(default)]
    pub(super) secrets_manager: Deletion,
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
pub(super) enum StoreService {
    SecretsManager,
    ParameterStore,
    CertificateManager,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize, JsonSchema)]
pub(super) enum SessionTagsPolicy {
    #[default]
    None,
    Simple,
    Custom,
}

/// A session tag.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Tag {
    /// The tag's name.
    pub(super) key: String,
    /// The tag's value.
    pub(super) value: String,
}

/// Settings for deleting a secret.
#[derive(Clone, Copy, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Deletion {
    /// Deletes at once, with no recovery window.
    pub(super) force_delete_without_recovery: bool,
    /// The days, 7 to 30, in which a deleted secret can be restored. AWS defaults to 30.
    pub(super) recovery_window_in_days: i64,
}
