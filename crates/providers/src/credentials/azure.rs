//! Access tokens from Microsoft Entra ID and from managed identity endpoints.

use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use coffer_http::Options;
use coffer_types::SecretBytes;
use coffer_types::random::uuid;
use p12_keystore::{Certificate, Pkcs12Archive};
use serde_json::json;

use super::jwt::RsaKey;
use super::oauth::{self, Grant, SUBJECT_TOKEN_SECONDS, metadata_client, text};
use crate::client::Request;
use crate::contract::{Cause, ProviderContext, ProviderError, Result, config};
use crate::https::segment;
use crate::references::ServiceAccountSelector;

/// The `provider` label under which Azure's calls are counted.
pub(crate) const LABEL: &str = "Azure/KeyVault";
pub(crate) const CLIENT_ANNOTATION: &str = "azure.workload.identity/client-id";
pub(crate) const TENANT_ANNOTATION: &str = "azure.workload.identity/tenant-id";
const ASSERTION_TYPE: (&str, &str) =
    ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer");
const ASSERTION_SECONDS: i64 = 600;

/// An application and the proof of its identity.
pub(crate) struct Application {
    pub tenant: String,
    pub client_id: String,
    pub proof: Proof,
}

pub(crate) enum Proof {
    Secret(SecretBytes),
    /// A certificate with its key.
    Certificate(SecretBytes),
    /// A ServiceAccount token that the application trusts.
    Federated(SecretBytes),
}

impl Proof {
    /// A new token of a ServiceAccount.
    pub(crate) async fn of_account(
        context: &ProviderContext,
        account: &ServiceAccountSelector,
    ) -> Result<Self> {
        let audiences = [&["api://AzureADTokenExchange".to_owned()], &account.audiences[..]].concat();
        context.service_account_token(account, &audiences, SUBJECT_TOKEN_SECONDS).await.map(Self::Federated)
    }
}

impl Application {
    /// The workload identity of the operator's pod.
    pub(crate) async fn of_operator(context: &ProviderContext) -> Result<Self> {
        context.require_identity()?;
        let names = ["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"];
        let [Some(client_id), Some(tenant), Some(path)] = names.map(|name| context.variable(name)) else {
            let error = config(
                "missing environment variables. AZURE_CLIENT_ID, AZURE_TENANT_ID and AZURE_FEDERATED_TOKEN_FILE must be set",
            );
            return Err(error.caused_by(Cause::NoIdentity));
        };
        let proof = Proof::Federated(context.read_file(path).await?);
        Ok(Self { tenant: tenant.to_owned(), client_id: client_id.to_owned(), proof })
    }

    /// Requests a token for `resource` from the login endpoint `authority`.
    pub(crate) async fn token(
        &self,
        context: &ProviderContext,
        authority: &str,
        resource: &str,
    ) -> Result<Grant> {
        // AD FS, which Azure Stack may use, has no versioned endpoint.
        let version = if self.tenant == "adfs" { "" } else { "v2.0/" };
        let url =
            format!("{}/{}/oauth2/{version}token", authority.trim_end_matches('/'), segment(&self.tenant)?);

        let assertion;
        let scope = format!("{resource}/.default");
        let mut form =
            vec![("grant_type", "client_credentials"), ("client_id", &self.client_id), ("scope", &scope)];

        match &self.proof {
            Proof::Secret(secret) => form.push(("client_secret", text(secret)?)),
            Proof::Federated(token) => form.extend([ASSERTION_TYPE, ("client_assertion", text(token)?)]),
            Proof::Certificate(bundle) => {
                assertion = self
                    .assertion(context, bundle, &url)
                    .map_err(|error| error.context("invalid clientCertificate"))?;
                form.extend([ASSERTION_TYPE, ("client_assertion", text(&assertion)?)]);
            }
        }
        oauth::grant(&context.http(LABEL, Options::default())?, "GetToken", Request::post(url).form(&form))
            .await
    }

    /// Signs the JWT with which the application proves that it has the certificate in `bundle`.
    fn assertion(&self, context: &ProviderContext, bundle: &SecretBytes, url: &str) -> Result<SecretBytes> {
        let key = match Pkcs12Archive::from_pkcs12(bundle.expose(), "")
            .ok()
            .and_then(|mut archive| archive.keys.pop())
        {
            Some(bag) => RsaKey::from_der(bag.key.as_der())?,
            None => RsaKey::from_pem(bundle.expose())?,
        };

        let certificate = certificates(bundle).into_iter().find(|certificate| key.is_in(certificate));
        let certificate = certificate.ok_or_else(|| config("no certificate matches the private key"))?;
        let thumbprint = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &certificate);
        let header =
            json!({"x5t": URL_SAFE_NO_PAD.encode(thumbprint), "x5c": [STANDARD.encode(certificate)]});

        let id = uuid(&**context.random()).map_err(|error| ProviderError::retryable(error.to_string()))?;
        let client = &self.client_id;
        let now = context.clock().now().as_second();
        let claims = json!({"aud": url, "iss": client, "sub": client, "jti": id, "nbf": now, "exp": now + ASSERTION_SECONDS});
        key.sign_with_header(header, &claims)
    }
}

/// A token of the host's managed identity. A client ID or resource ID selects a user-assigned one.
pub(crate) async fn managed_identity_token(
    context: &ProviderContext,
    identity: &str,
    resource: &str,
) -> Result<Grant> {
    let pair = |url, secret| context.variable(url).zip(context.variable(secret));
    let selector = |by_resource| if identity.contains('/') { by_resource } else { "client_id" };
    let (request, version, id_parameter) = if let Some((url, secret)) =
        pair("IDENTITY_ENDPOINT", "IDENTITY_HEADER")
    {
        (Request::get(url).secret_header("x-identity-header", secret), "2019-08-01", selector("mi_res_id"))
    } else if let Some((url, secret)) = pair("MSI_ENDPOINT", "MSI_SECRET") {
        (Request::get(url).secret_header("secret", secret), "2017-09-01", "clientid")
    } else {
        let host = context.variable("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or("http://169.254.169.254");
        let url = format!("{}/metadata/identity/oauth2/token", host.trim_end_matches('/'));
        (Request::get(url).header("metadata", "true"), "2018-02-01", selector("msi_res_id"))
    };

    let mut request = request.query("api-version", version).query("resource", resource);
    if !identity.is_empty() {
        request = request.query(id_parameter, identity);
    }
    oauth::grant(&metadata_client(context, LABEL)?, "GetToken", request).await
}

/// The certificates, as DER, in PKCS#12 without a password, in DER or in PEM.
pub(crate) fn certificates(bundle: &SecretBytes) -> Vec<Vec<u8>> {
    if let Ok(archive) = Pkcs12Archive::from_pkcs12(bundle.expose(), "") {
        return archive.certs.iter().map(|bag| bag.cert.as_der().to_vec()).collect();
    }
    let blocks = pem::parse_many(bundle).unwrap_or_default();
    let candidates = blocks.iter().map(pem::Pem::contents).chain([bundle.expose()]);
    candidates.filter(|der| Certificate::from_der(der).is_ok()).map(<[u8]>::to_vec).collect()
}
