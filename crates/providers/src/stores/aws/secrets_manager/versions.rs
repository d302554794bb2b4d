//! Adds a version only if the one that was read is still current.
//!
//! Secrets Manager has no conditional write, but it accepts each version ID only once. The new ID is therefore derived
//! from the one that was read, so that only one of two writers can succeed it.

use aws_lc_rs::digest::{SHA256, digest};
use coffer_types::random::uuid;
use data_encoding::HEXLOWER;
use serde_json::{Value as Json, json};

use super::SecretsManager;
use crate::contract::{ProviderError, Result};

impl SecretsManager {
    /// Makes the value in `input` the secret's current version, unless another writer has changed the secret since
    /// `read`, the response of `GetSecretValue` that it is based on.
    pub(super) async fn put_after(&self, name: &str, read: &Json, mut input: Json) -> Result<()> {
        input["SecretId"] = json!(name);
        let next = successor(read);
        input["ClientRequestToken"] = json!(next);
        match self.api.call("PutSecretValue", &input).await {
            // A request that repeats an earlier version succeeds without making that current.
            Ok(version) if is_current(&version["VersionStages"]) => return Ok(()),
            Err(failure) if failure.code != "ResourceExistsException" => return Err(failure.into()),
            _ => {}
        }

        // Reads can lag, so only a successor that has lost its stage shows that someone has gone back to `read`.
        let taken = self.api.look_up("GetSecretValue", &json!({"SecretId": name, "VersionId": next})).await?;
        let was_rolled_back = taken.is_some_and(|it| !is_current(&it["VersionStages"]))
            && self.describe(name).await?.is_some_and(|now| read["VersionId"] == current_version(&now));
        if !was_rolled_back {
            return Err(ProviderError::retryable("another writer has just changed the secret"));
        }

        input["ClientRequestToken"] = json!(self.request_token()?);
        self.api.call("PutSecretValue", &input).await?;
        Ok(())
    }

    pub(super) fn request_token(&self) -> Result<String> {
        uuid(&**self.context.random()).map_err(|error| ProviderError::retryable(error.to_string()))
    }
}

/// The ID of the version with the stage `AWSCURRENT` in a description, or "".
pub(super) fn current_version(secret: &Json) -> &str {
    let mut versions = secret["VersionIdsToStages"].as_object().into_iter().flatten();
    versions.find(|(_, stages)| is_current(stages)).map_or("", |(id, _)| id)
}

fn is_current(stages: &Json) -> bool {
    stages.as_array().is_some_and(|it| it.contains(&json!("AWSCURRENT")))
}

/// Derives the ID of the version that follows `read`, formatted as a UUID. AWS accepts each ID once, so only one of two
/// concurrent writers succeeds. It includes the ARN, which differs in a secret that is created again.
fn successor(read: &Json) -> String {
    let parent = json!([read["ARN"], read["VersionId"]]).to_string();
    let hex = HEXLOWER.encode(digest(&SHA256, parent.as_bytes()).as_ref());
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..32]].join("-")
}
