//! References to generators, ClusterGenerator and GeneratorState. The generators' own specs belong to their providers.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::SpecError;
use super::common::{self, Condition, Name};
use super::store::Namespaces;

/// The API group of generators.
pub const GROUP: &str = "generators.external-secrets.io";
/// The API group of the generators that only Coffer has.
pub const OWN_GROUP: &str = "generators.coffer.dev";
/// The only version of both groups.
pub const VERSION: &str = "v1alpha1";

/// Every generator of the External Secrets Operator, with its field in a ClusterGenerator.
pub const KINDS: [(&str, &str); 17] = [
    ("ACRAccessToken", "acrAccessTokenSpec"),
    ("BeyondtrustWorkloadCredentialsDynamicSecret", "beyondtrustWorkloadCredentialsDynamicSecretSpec"),
    ("CloudsmithAccessToken", "cloudsmithAccessTokenSpec"),
    ("ECRAuthorizationToken", "ecrAuthorizationTokenSpec"),
    ("Fake", "fakeSpec"),
    ("GCRAccessToken", "gcrAccessTokenSpec"),
    ("GithubAccessToken", "githubAccessTokenSpec"),
    ("GitlabDeployToken", "gitlabDeployTokenSpec"),
    ("Grafana", "grafanaSpec"),
    ("MFA", "mfaSpec"),
    ("Password", "passwordSpec"),
    ("QuayAccessToken", "quayAccessTokenSpec"),
    ("SSHKey", "sshKeySpec"),
    ("STSSessionToken", "stsSessionTokenSpec"),
    ("UUID", "uuidSpec"),
    ("VaultDynamicSecret", "vaultDynamicSecretSpec"),
    ("Webhook", "webhookSpec"),
];

/// Every generator of [`OWN_GROUP`], with its field in a ClusterGenerator.
pub const OWN_KINDS: &[(&str, &str)] = &[
    ("AccessKey", "accessKeySpec"),
    ("DatabaseLogin", "databaseLoginSpec"),
    ("HttpCredential", "httpCredentialSpec"),
];

/// Returns the API group of the generator kind `kind`: [`OWN_GROUP`] for Coffer's kinds, and otherwise [`GROUP`].
pub fn group_of(kind: &str) -> &'static str {
    if OWN_KINDS.iter().any(|(own, _)| *own == kind) { OWN_GROUP } else { GROUP }
}

/// A generator that produces new values at each refresh.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["kind", "name"]))]
pub struct GeneratorRef {
    /// Group and version of the generator.
    #[schemars(extend("default" = "generators.external-secrets.io/v1alpha1"))]
    pub api_version: String,
    /// Kind of the generator.
    #[schemars(extend("enum" = kinds().chain(["ClusterGenerator"]).collect::<Vec<_>>()))]
    pub kind: String,
    #[schemars(with = "Name")]
    pub name: String,
}

/// The generator to run.
#[derive(Clone, Default, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["kind", "generator"]))]
pub struct ClusterSpec {
    /// Kind of the generator.
    #[schemars(extend("enum" = kinds().collect::<Vec<_>>()))]
    pub kind: String,
    /// Settings of the generator, in the field that belongs to its kind.
    #[schemars(schema_with = "common::one_member")]
    pub generator: Map<String, Json>,
    /// Restricts it to namespaces that match any field of any entry. Only Coffer has this field.
    pub conditions: Vec<Namespaces>,
}

/// The input for cleaning up after one run of a generator.
// Unset fields are left out, because a null in a merge patch would remove them.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("required" = ["resource", "state"]))]
pub struct StateSpec {
    /// Time at which the operator cleans up and deletes this object.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "common::time")]
    pub garbage_collection_deadline: Option<String>,
    /// The generator's manifest when it ran.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub resource: Json,
    /// Generator-specific data that identifies the generated credential.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub state: Json,
}

/// Progress of the cleanup.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StateStatus {
    /// Ready reports whether the last reconcile succeeded.
    pub conditions: Vec<Condition>,
}

impl GeneratorRef {
    /// Rejects a reference to another group or version. [`GROUP`] is valid for every kind, because it is the default.
    pub fn check_version(&self) -> Result<(), SpecError> {
        match self.api_version.split_once('/').unwrap_or(("", &self.api_version)) {
            ("", "") | (GROUP, VERSION) => Ok(()),
            (OWN_GROUP, VERSION) if group_of(&self.kind) == OWN_GROUP => Ok(()),
            (GROUP | OWN_GROUP, _) => Err(SpecError::GeneratorVersion {
                api_version: self.api_version.clone(),
                kind: self.kind.clone(),
            }),
            (group, _) => Err(SpecError::GeneratorGroup(group.to_owned())),
        }
    }
}

impl ClusterSpec {
    /// Extracts the spec of the wrapped generator from the field for its kind, such as `passwordSpec`.
    ///
    /// # Errors
    /// If the field of its kind is not set.
    pub fn into_inner(self) -> Result<Json, SpecError> {
        let field = format!("{}Spec", self.kind);
        let spec = self.generator.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(&field));
        spec.map(|(_, spec)| spec).ok_or(SpecError::MissingGeneratorSpec(self.kind))
    }
}

fn kinds() -> impl Iterator<Item = &'static str> {
    KINDS.iter().chain(OWN_KINDS).map(|(kind, _)| *kind)
}
