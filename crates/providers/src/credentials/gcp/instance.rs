//! The identity of the Google Cloud instance, for a service that verifies it.

use coffer_types::SecretBytes;

use crate::client::Request;
use crate::contract::{ProviderContext, Result};
use crate::credentials::oauth::metadata_client;

/// An ID token of the instance's service account. `provider` is the label of the call's metric.
pub(crate) async fn instance_id_token(
    context: &ProviderContext,
    provider: &'static str,
    audience: &str,
) -> Result<SecretBytes> {
    let host = context.variable("GCE_METADATA_HOST").unwrap_or("169.254.169.254");
    let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/identity");
    let request = Request::get(url)
        .header("metadata-flavor", "Google")
        .query("audience", audience)
        .query("format", "full");
    Ok(metadata_client(context, provider)?.send("GetMetadata", request).await?.success()?.body)
}
