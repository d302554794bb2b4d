//! Tests whether an API server encrypts new Secrets, before it is given the root.
//!
//! kube-apiserver does not show its configuration, and its agent may not run yet. But both servers count their
//! encryptions in their metrics. So an empty Secret is written and deleted, and the counts around it are compared.

use coffer_runtime::api::{Api, ApiError, ObjectKey, Preconditions, SECRETS};
use serde_json::{Value as Json, json};

use super::Error;
use super::agent::SecretWrites;
use crate::objects::{ENCRYPTION_PROBE, FIELD_MANAGER, NAMESPACE, get_request, text};

/// The proof that an API server has just encrypted a Secret.
pub(super) struct Encrypts(());

impl Encrypts {
    /// Writes a Secret without data, and fails unless the server's metrics show that it has encrypted that.
    pub(super) async fn prove(api: &Api) -> Result<Self, Error> {
        let before = writes(api).await?;
        let body = json!({
            "apiVersion": "v1", "kind": "Secret", "type": "probe", "metadata": {"generateName": ENCRYPTION_PROBE},
        });
        let probe: Json =
            api.create(&SECRETS, &ObjectKey::new(NAMESPACE, ""), "", &body, FIELD_MANAGER).await?;
        let after = writes(api).await;
        let key = ObjectKey::new(NAMESPACE, text(&probe, "/metadata/name"));
        api.delete(&SECRETS, &key, Preconditions::default()).await?;

        let after = after?;
        if before.encrypted < after.encrypted && before.plaintext == after.plaintext {
            return Ok(Self(()));
        }
        Err(Error::Unencrypted)
    }
}

async fn writes(api: &Api) -> Result<SecretWrites, Error> {
    let metrics = api.client().request_text(get_request("/metrics")?).await.map_err(|error| {
        let error = ApiError::from(error);
        let message = format!("cannot read /metrics, which shows whether Secrets are encrypted: {error}");
        ApiError { message, ..error }
    })?;
    Ok(SecretWrites::parse(&metrics))
}
