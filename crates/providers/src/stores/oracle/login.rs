//! Session tokens for instances and for workloads on OKE. Each token is bound to the session key.

use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::KeyPair as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_http::Tls;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};
use tokio::sync::OnceCell;

use super::LABEL;
use super::region::Region;
use super::signer::Signer;
use crate::client::{HttpClient, Request, Response};
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{Grant, SUBJECT_TOKEN_SECONDS, lifetime_until, metadata_client, text};
use crate::references::ServiceAccountSelector;
use crate::stores::cloud::malformed;

const CLUSTER_CA: &str = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt";
/// The port of OKE's token service on the API server's address.
const WORKLOAD_PORT: u16 = 12250;

pub(super) struct SessionKey {
    pub(super) private: Arc<RsaKey>,
    public_der: Vec<u8>,
}

impl SessionKey {
    /// Returns the key that all stores share: generating it is slow, and it grants nothing without a token.
    pub(super) async fn get() -> Result<&'static Self> {
        static KEY: OnceCell<SessionKey> = OnceCell::const_new();
        let generate = async {
            let key = tokio::task::spawn_blocking(Self::generate).await.ok().flatten();
            key.ok_or_else(|| ProviderError::retryable("cannot generate a session key"))
        };
        KEY.get_or_try_init(|| generate).await
    }

    fn generate() -> Option<Self> {
        let pair = KeyPair::generate(KeySize::Rsa2048).ok()?;
        let private = Arc::new(RsaKey::from_der(pair.as_der().ok()?.as_ref()).ok()?);
        Some(Self { private, public_der: pair.public_key().as_der().ok()?.as_ref().to_vec() })
    }
}

/// Exchanges the certificate of the compute instance for a session token.
pub(super) async fn instance(context: &ProviderContext, http: &HttpClient) -> Result<Grant> {
    let metadata = metadata_client(context, LABEL)?;
    let base = context.variable("OCI_METADATA_BASE_URL").unwrap_or("http://169.254.169.254/opc/v2");
    let get = |path: &str| {
        let request = Request::get(format!("{base}/{path}")).header("authorization", "Bearer Oracle");
        async { Ok::<_, ProviderError>(metadata.send("GetMetadata", request).await?.success()?.body) }
    };

    let region = Region::new(text(&get("instance/region").await?)?, context.variable("OCI_DEFAULT_REALM"))?;
    let leaf = certificate(&get("identity/cert.pem").await?)?;
    let key = RsaKey::from_pem(get("identity/key.pem").await?.expose())?;
    let intermediate = certificate(&get("identity/intermediate.pem").await?)?;

    let body = json!({
        "certificate": BASE64_STANDARD.encode(&leaf),
        "intermediateCertificates": [BASE64_STANDARD.encode(intermediate)],
        "publicKey": BASE64_STANDARD.encode(&SessionKey::get().await?.public_der),
    });
    let url = match context.variable("OCI_SDK_AUTH_CLIENT_REGION_URL") {
        Some(url) if url.contains("://") => url.trim_end_matches('/').to_owned(),
        Some(host) => format!("https://{host}"),
        None => format!("https://auth.{}.{}", region.name, region.domain),
    };
    let key_id = certificate_key_id(&leaf).ok_or_else(|| malformed("opc-tenant"))?;
    let request = Request::post(format!("{url}/v1/x509")).json(&body).idempotent(true);
    let request =
        Signer { key: &key, key_id: &key_id, covers_host: false }.sign(request, context.clock().now())?;

    let response = http.send("Login", request).await?.success()?;
    grant(context, &response, response.json::<Json>()?["token"].as_str())
}

/// Exchanges a token of `account`, or of the operator's pod, for a session token.
pub(super) async fn workload(
    context: &ProviderContext,
    account: Option<&ServiceAccountSelector>,
) -> Result<Grant> {
    let subject = match account {
        Some(account) => {
            let audiences = [&["api".to_owned()], &account.audiences[..]].concat();
            context.service_account_token(account, &audiences, SUBJECT_TOKEN_SECONDS).await?
        }
        None => context.pod_token().await?,
    };

    let host = context.variable("KUBERNETES_SERVICE_HOST");
    let host = host.ok_or_else(|| config("Workload requires the variable KUBERNETES_SERVICE_HOST"))?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let path = context.variable("OCI_KUBERNETES_SERVICE_ACCOUNT_CERT_PATH").unwrap_or(CLUSTER_CA);
    let tls =
        Tls { authority: Some(context.read_settings_file(path).await?.expose().to_vec()), identity: None };

    let key = pem::Pem::new("PUBLIC KEY", SessionKey::get().await?.public_der.clone());
    let key = pem::encode_config(&key, pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF));
    let request = Request::post(format!("https://{host}:{WORKLOAD_PORT}/resourcePrincipalSessionTokens"))
        .bearer(&subject)
        .json(&json!({"podKey": key}))
        .idempotent(true);
    let response = context.http(LABEL, tls.into())?.send("Login", request).await?;

    if response.status == 403 {
        return Err(response.error("workload identity requires an enhanced cluster"));
    }
    let response = response.success()?;
    // A JSON string that holds base64 of a JSON object.
    let decoded = BASE64_STANDARD.decode(response.json::<String>()?).unwrap_or_default();
    let body: Json = serde_json::from_slice(&decoded).unwrap_or_default();
    let token = body["token"].as_str().or(body["Token"].as_str());
    grant(context, &response, token.and_then(|token| token.strip_prefix("ST$")))
}

/// The key ID for a session token, and its lifetime.
fn grant(context: &ProviderContext, response: &Response, token: Option<&str>) -> Result<Grant> {
    let read = || {
        let payload = BASE64_URL_SAFE_NO_PAD.decode(token?.split('.').nth(1)?.trim_end_matches('=')).ok()?;
        let claims: Json = serde_json::from_slice(&payload).ok()?;
        Some((format!("ST${}", token?).into(), lifetime_until(context, claims["exp"].as_i64())))
    };
    read().ok_or_else(|| response.malformed())
}

fn certificate(content: &SecretBytes) -> Result<Vec<u8>> {
    pem::parse(content).map(pem::Pem::into_contents).map_err(|_| malformed("certificate"))
}

fn certificate_key_id(der: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let mut names = certificate.subject().iter_attributes();
    let tenancy = names.find_map(|name| name.as_str().ok()?.strip_prefix("opc-tenant:"))?;
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, der);
    let fingerprint: Vec<_> = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{tenancy}/fed-x509/{}", fingerprint.join(":")))
}
