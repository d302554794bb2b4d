//! The schemas of ClusterGenerator and GeneratorState.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::Value as Json;

use super::common::{Condition, Time};

/// Every generator of the External Secrets Operator, with its field in a ClusterGenerator.
const UPSTREAM: [(&str, &str); 17] = [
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

pub(super) fn kinds() -> impl Iterator<Item = &'static str> {
    UPSTREAM.into_iter().map(|(kind, _)| kind)
}

/// The generator to run.
#[derive(JsonSchema)]
pub(super) struct ClusterSpec {
    /// Kind of the generator.
    #[schemars(extend("enum" = kinds().collect::<Vec<_>>()))]
    kind: String,
    /// Settings of the generator, in the field that belongs to its kind.
    #[schemars(schema_with = "generators")]
    generator: (),
}

fn generators(_: &mut SchemaGenerator) -> Schema {
    let schemas = super::generator_schemas();
    let members: serde_json::Map<_, _> =
        UPSTREAM.into_iter().map(|(kind, field)| (field.to_owned(), schemas[kind].clone())).collect();
    json_schema!({"type": "object", "minProperties": 1, "maxProperties": 1, "properties": members})
}

/// The input for cleaning up after one run of a generator.
#[derive(JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct StateSpec {
    /// Time at which the operator cleans up and deletes this object.
    garbage_collection_deadline: Option<Time>,
    /// The generator's manifest when it ran.
    resource: Json,
    /// Generator-specific data that identifies the generated credential.
    state: Json,
}

/// Progress of the cleanup.
#[derive(JsonSchema)]
pub(super) struct StateStatus {
    /// Ready reports whether the last reconcile succeeded.
    conditions: Option<Vec<Condition>>,
}

#[test]
fn the_catalog_lists_the_same_kinds() {
    assert!(coffer_providers::catalog::generators().iter().map(|entry| entry.name).eq(kinds()));
}
