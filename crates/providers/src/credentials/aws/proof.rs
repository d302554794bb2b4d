//! Signed `GetCallerIdentity` requests, which a third party sends to AWS to verify an identity.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::instance::Instance;
use super::service::default_region;
use super::{AccessKey, Identity, SecretRef, Service, Session, check_region, sts};
use crate::client::Request;
use crate::contract::{Cause, ProviderContext, Result};
use crate::https::escape;

const ACTION: (&str, &str) = ("Action", "GetCallerIdentity");
/// The region of the global endpoint, which Vault calls by default.
const GLOBAL_REGION: &str = "us-east-1";

/// The `iam_*` fields of a login with Vault's `aws` method.
pub(crate) async fn vault_login(
    context: &ProviderContext,
    mut identity: Identity,
    server_id: &str,
) -> Result<Json> {
    if identity.region.is_empty() {
        identity.region = GLOBAL_REGION.to_owned();
    }

    let session = Session::open(context, identity).await?;
    let region = session.region();
    let url = if region == GLOBAL_REGION {
        "https://sts.amazonaws.com/".to_owned()
    } else {
        Service::STS.url(region)
    };

    let mut request = Request::post(&url).form(&[ACTION, sts::VERSION]);
    if !server_id.is_empty() {
        request = request.header("x-vault-aws-iam-server-id", server_id);
    }

    let signed = session.key().await?.sign(request, Service::STS, region).await?;
    let headers: Json = headers(&signed).map(|(name, value)| (name, json!([value]))).collect();
    Ok(json!({
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode(url),
        "iam_request_headers": STANDARD.encode(headers.to_string()),
        "iam_request_body": STANDARD.encode(signed.body()),
    }))
}

/// The `iam*` fields of a login to Infisical, which calls the regional endpoint.
pub(crate) async fn infisical_login(context: &ProviderContext) -> Result<Json> {
    let identity = Identity { region: instance_region(context).await?, ..Identity::default() };
    let session = Session::open(context, identity).await?;
    let request = Request::post(Service::STS.url(session.region())).form(&[ACTION, sts::VERSION]);
    let signed = session.key().await?.sign(request, Service::STS, session.region()).await?;
    let mut headers: Json = headers(&signed).collect();
    headers["Content-Length"] = signed.body().len().to_string().into();
    Ok(json!({
        "iamHttpRequestMethod": "POST",
        "iamRequestHeaders": STANDARD.encode(headers.to_string()),
        "iamRequestBody": STANDARD.encode(signed.body()),
    }))
}

/// The signed headers of a login with Conjur's `authn-iam`, which repeats the request at the endpoint in `Host`.
pub(crate) async fn conjur_login(context: &ProviderContext, secret_ref: Option<SecretRef>) -> Result<Json> {
    let region = default_region(context).unwrap_or(GLOBAL_REGION).to_owned();
    let session = Session::open(context, Identity { region, secret_ref, ..Identity::default() }).await?;
    let request = Request::get(query_url(session.region()));
    Ok(headers(&session.key().await?.sign(request, Service::STS, session.region()).await?).collect())
}

/// Returns the signed AWS `GetCallerIdentity` request that Google's Workload Identity Federation accepts as proof of an
/// identity. `source` is a key and its region. Without one, the operator's variables or the instance supply them.
pub(crate) async fn google_subject_token(
    context: &ProviderContext,
    source: Option<(AccessKey, String)>,
    audience: &str,
) -> Result<SecretBytes> {
    let (key, region) = match (source, AccessKey::from_variables(context)) {
        (Some(source), _) => source,
        (None, Some(key)) => (key, instance_region(context).await?),
        (None, None) => (AccessKey::from_instance(context).await?, instance_region(context).await?),
    };
    check_region(&region)?;

    let url = query_url(&region);
    let request = Request::post(&url).header("x-goog-cloud-target-resource", audience);
    let signed = key.sign(request, Service::STS, &region).await?;
    let headers: Json = headers(&signed).map(|(name, value)| json!({"key": name, "value": value})).collect();
    Ok(escape(&json!({"url": url, "method": "POST", "headers": headers}).to_string()).into())
}

/// The URL of a request that has its parameters in the query.
fn query_url(region: &str) -> String {
    let endpoint = Service::STS.url(region);
    format!("{}?Action={}&Version={}", endpoint.trim_end_matches('/'), ACTION.1, sts::VERSION.1)
}

async fn instance_region(context: &ProviderContext) -> Result<String> {
    if let Some(region) = default_region(context) {
        return Ok(region.to_owned());
    }
    let region = async { Instance::connect(context).await?.region().await };
    region.await.map_err(|error| error.context("AWS_REGION is not set").caused_by(Cause::NoIdentity))
}

/// The headers, with names capitalised as Go's clients send them.
fn headers(request: &http::Request<Vec<u8>>) -> impl Iterator<Item = (String, String)> {
    request.headers().iter().map(|(name, value)| {
        let words = name.as_str().split_inclusive('-').map(|word| word[..1].to_uppercase() + &word[1..]);
        (words.collect(), String::from_utf8_lossy(value.as_bytes()).into_owned())
    })
}
