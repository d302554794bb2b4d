//! `BeyondtrustWorkloadCredentialsDynamicSecret`: temporary credentials from BeyondTrust Workload Credentials.

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::client::Method;
use crate::contract::{
    Generated, Generator, GeneratorKind, ProviderContext, Result, SecretMap, Tested, Witness, config,
};
use crate::https::segment;
use crate::stores::beyondtrust_workload::{self, Client};
use crate::stores::cloud::malformed;

pub(super) fn kind() -> GeneratorKind {
    let details = "only a mock written from the source of ESO 3.0; no other client has used it.";
    GeneratorKind::of::<Spec>(
        "BeyondtrustWorkloadCredentialsDynamicSecret",
        Tested { witness: Witness::Mock, details },
    )
}

/// Generates temporary AWS credentials.
#[derive(Deserialize, JsonSchema)]
pub(super) struct Spec {
    /// The operator's controller class.
    #[serde(default, rename = "controller")]
    _controller: String,
    /// The site, API key and dynamic secret.
    provider: beyondtrust_workload::Spec,
    /// Ignored: each attempt may create a lease.
    #[serde(rename = "retrySettings")]
    _retry_settings: Option<Retry>,
}

#[derive(Deserialize, JsonSchema)]
struct Retry {
    /// The number of retries.
    #[serde(rename = "maxRetries")]
    _max_retries: Option<i32>,
    /// The delay between attempts.
    #[serde(rename = "retryInterval")]
    _retry_interval: Option<String>,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let path = self.provider.folder_path.as_str();
        let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
        let name =
            segment(name).map_err(|_| config(format!("invalid path: missing secret name in {path:?}")))?;
        let client = Client::new(&self.provider, context).await?;
        let endpoint = format!("dynamic/{name}/generate");
        let body = client.send("Generate", Method::POST, &endpoint, &[("folder", folder)]).await;
        let body: Json = body.map_err(|error| error.context("unable to generate dynamic secret"))?.json()?;
        let mut data = SecretMap::new();
        for field in ["accessKeyId", "secretAccessKey", "leaseId", "expiration", "sessionToken"] {
            match (field, body["secret"][field].as_str().unwrap_or_default()) {
                ("accessKeyId" | "secretAccessKey", "") => return Err(malformed(field)),
                ("sessionToken", "") => {}
                (_, value) => drop(data.insert(field.to_owned(), value.to_owned().into())),
            }
        }
        Ok(Generated::with_state(data, json!({"path": path})).dated_by("expiration"))
    }
}
