//! Azure Key Vault, with the login and managed identity endpoints.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::{Mock, Request, Response, SigningKey, verify_rs256};

const RESOURCE: &str = "https://vault.azure.net";
const PAGE: usize = 2;
const CREATED: i64 = 1_700_000_000;

static CERTIFICATE: LazyLock<rcgen::Certificate> = LazyLock::new(|| {
    let key = rcgen::KeyPair::from_pem(&SigningKey::shared().private_pem).expect("a valid key");
    rcgen::CertificateParams::default().self_signed(&key).expect("a certificate")
});

/// The application's certificate, in PEM. Its key is [`SigningKey::shared`].
pub fn client_certificate() -> String {
    CERTIFICATE.pem()
}

/// One vault and one application that may use it.
#[derive(Default)]
pub struct Azure {
    /// The ServiceAccount token that the application trusts. `None` trusts any JWT of another issuer.
    pub federated_token: Option<String>,
    /// Increase it to revoke all access tokens.
    pub epoch: u32,
    /// The audiences for which it issues tokens. `None` stands for Key Vault.
    audiences: Option<&'static [&'static str]>,
    /// Versions by path, such as `secrets/name`.
    objects: BTreeMap<String, Vec<Value>>,
}

impl Azure {
    /// The vault's host.
    pub const VAULT: &'static str = "example.vault.azure.net";
    /// The login host.
    pub const LOGIN: &'static str = "login.microsoftonline.com";
    /// The tenant's ID.
    pub const TENANT: &'static str = "tenant-1";
    /// The application's ID.
    pub const CLIENT_ID: &'static str = "client-1";
    /// The application's secret, which is also the secret of the identity endpoint `/msi`.
    pub const CLIENT_SECRET: &'static str = "azure+client&secret~";
    /// The resource ID of the application as a managed identity.
    pub const RESOURCE_ID: &'static str = "/subscriptions/1/resourceGroups/shop/identities/puller";

    /// Issues tokens for another service.
    pub(super) fn for_audiences(audiences: &'static [&'static str]) -> Self {
        Self { audiences: Some(audiences), ..Self::default() }
    }

    /// Adds a version, named `v1`, `v2` and so on, to `secrets/NAME`, `keys/NAME` or `certificates/NAME`.
    pub fn put(&mut self, path: &str, mut bundle: Value) -> Value {
        let versions = self.objects.entry(path.to_owned()).or_default();
        let id = json!(format!("https://{}/{path}/v{}", Self::VAULT, versions.len() + 1));
        match bundle.get_mut("key") {
            Some(key) => key["kid"] = id,
            None => bundle["id"] = id,
        }
        bundle["attributes"]["enabled"] = json!(bundle["attributes"]["enabled"] != false);
        bundle["attributes"]["created"] = json!(CREATED);
        versions.push(bundle.clone());
        without_private_parts(bundle)
    }

    pub(super) fn token(&self) -> String {
        format!("azure-access-token-{}", self.epoch)
    }

    /// The v1 and managed identity endpoints send numbers as strings.
    fn grant(&self, accepted: bool, expires_in: Value) -> Response {
        if !accepted {
            return Response::json(401, &json!({"error": "invalid_client", "error_codes": [7_000_215]}));
        }
        let mut body =
            json!({"access_token": self.token(), "token_type": "Bearer", "expires_in": expires_in});
        if expires_in.is_string() {
            body["expires_on"] = json!("4102444800");
        }
        Response::json(200, &body)
    }

    fn authenticates(&self, request: &Request) -> bool {
        let field = |name| request.form(name).unwrap_or_default();
        let asserted = field("client_assertion_type")
            == "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
            && self.trusts(&field("client_assertion"), request);
        field("grant_type") == "client_credentials"
            && field("client_id") == Self::CLIENT_ID
            && (field("client_secret") == Self::CLIENT_SECRET || asserted)
    }

    fn trusts(&self, assertion: &str, request: &Request) -> bool {
        let part = |index| -> Option<Value> {
            let bytes = URL_SAFE_NO_PAD.decode(assertion.split('.').nth(index)?);
            serde_json::from_slice(&bytes.ok()?).ok()
        };
        let (header, claims) = (part(0).unwrap_or_default(), part(1).unwrap_or_default());
        if claims["iss"] != Self::CLIENT_ID {
            let for_azure = claims["aud"][0] == "api://AzureADTokenExchange";
            return self.federated_token.as_ref().map_or(for_azure, |token| token == assertion);
        }
        let endpoint = format!("https://{}{}", request.host, request.path);
        let thumbprint = URL_SAFE_NO_PAD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, CERTIFICATE.der()));
        verify_rs256(assertion, &SigningKey::shared().public_der).is_some()
            && header["x5t"].as_str().is_some_and(|sent| sent.trim_end_matches('=') == thumbprint)
            && claims["sub"] == Self::CLIENT_ID
            && claims["aud"].as_str().is_some_and(|audience| audience.starts_with(&endpoint))
    }

    pub(super) fn login(&self, request: &Request, path: &[&str]) -> Option<Response> {
        let serves = |resource: &str| self.audiences.unwrap_or(&[RESOURCE]).contains(&resource);
        let by_resource = if path == ["msi"] { "mi_res_id" } else { "msi_res_id" };
        let managed = request.parameter("resource").is_some_and(|resource| serves(&resource))
            && request.parameter(by_resource).is_none_or(|id| id == Self::RESOURCE_ID)
            && request.parameter("client_id").is_none_or(|id| id == Self::CLIENT_ID);
        let tenant = format!("https://{}/{}", Self::LOGIN, Self::TENANT);
        Some(match (request.method.as_str(), path) {
            ("POST", [Self::TENANT, "oauth2", "token"]) => {
                self.grant(self.authenticates(request) && serves(&request.form("resource")?), json!("3599"))
            }
            ("POST", [Self::TENANT, "oauth2", "v2.0", "token"]) => {
                let scoped = request
                    .form("scope")?
                    .split(' ')
                    .any(|scope| scope.strip_suffix("/.default").is_some_and(serves));
                self.grant(self.authenticates(request) && scoped, json!(3599))
            }
            ("GET", [Self::TENANT, "v2.0", ".well-known", "openid-configuration"]) => Response::json(
                200,
                &json!({
                    "issuer": format!("{tenant}/v2.0"),
                    "authorization_endpoint": format!("{tenant}/oauth2/v2.0/authorize"),
                    "token_endpoint": format!("{tenant}/oauth2/v2.0/token"),
                }),
            ),
            ("GET", ["common", "discovery", "instance"]) => {
                let endpoint = format!("{tenant}/v2.0/.well-known/openid-configuration");
                Response::json(200, &json!({"tenant_discovery_endpoint": endpoint}))
            }
            ("GET", ["metadata", "identity", "oauth2", "token"]) => {
                self.grant(managed && request.header("metadata") == "true", json!("3599"))
            }
            ("GET", ["msi"]) => {
                let header = if request.parameter("api-version")? == "2017-09-01" {
                    "secret"
                } else {
                    "x-identity-header"
                };
                self.grant(managed && request.header(header) == Self::CLIENT_SECRET, json!("3599"))
            }
            _ => return None,
        })
    }

    fn vault(&mut self, request: &Request, path: &[&str]) -> Option<Response> {
        request.parameter("api-version")?;
        if request.bearer() != self.token() {
            let challenge = format!(
                r#"Bearer authorization="https://{}/{}", resource="{RESOURCE}""#,
                Self::LOGIN,
                Self::TENANT
            );
            return Some(error(401, "Unauthorized").header("www-authenticate", &challenge));
        }
        let body = request.json();
        let stored = match (request.method.as_str(), path) {
            ("GET", ["secrets"]) => self.list(request),
            ("GET", [kind, name]) => return self.get(kind, name, None),
            ("GET", [kind, name, version]) => return self.get(kind, name, Some(version)),
            ("DELETE", [kind, name]) => {
                let response = self.get(kind, name, None);
                self.objects.remove(&format!("{kind}/{name}"));
                return response;
            }
            ("PUT", ["secrets", name]) if body["value"].is_string() => {
                self.put(&format!("secrets/{name}"), body)
            }
            ("PUT", ["keys", name]) if body["key"]["kty"].is_string() => {
                self.put(&format!("keys/{name}"), body)
            }
            ("POST", ["certificates", name, "import"]) => {
                let pem = String::from_utf8(STANDARD.decode(body["value"].as_str()?).ok()?).ok()?;
                let leaf =
                    pem.split("-----BEGIN CERTIFICATE-----").nth(1)?.split('-').next()?.replace('\n', "");
                self.put(&format!("certificates/{name}"), json!({"cer": leaf, "tags": body["tags"]}))
            }
            _ => return None,
        };
        Some(Response::json(200, &stored))
    }

    fn get(&self, kind: &str, name: &str, version: Option<&str>) -> Option<Response> {
        let missing = match kind {
            "secrets" => "SecretNotFound",
            "keys" => "KeyNotFound",
            "certificates" => "CertificateNotFound",
            _ => return None,
        };
        let bundle = self.objects.get(&format!("{kind}/{name}")).and_then(|versions| match version {
            None => versions.last(),
            Some(version) => versions.get(version.strip_prefix('v')?.parse::<usize>().ok()?.checked_sub(1)?),
        });
        Some(match bundle {
            None => error(404, missing),
            Some(bundle) if bundle["attributes"]["enabled"] == false => error(403, "Forbidden"),
            Some(bundle) => Response::json(200, &without_private_parts(bundle.clone())),
        })
    }

    fn list(&self, request: &Request) -> Value {
        let start = request.parameter("$skiptoken").and_then(|token| token.parse().ok()).unwrap_or(0);
        let secrets = self.objects.iter().filter(|(path, _)| path.starts_with("secrets/"));
        let mut items = secrets.skip(start).filter_map(|(path, versions)| {
            let (id, latest) = (format!("https://{}/{path}", Self::VAULT), versions.last()?);
            Some(json!({"id": id, "attributes": latest["attributes"], "tags": latest["tags"]}))
        });
        let page: Vec<_> = items.by_ref().take(PAGE).collect();
        // The real service also spells out the port.
        let next = format!("https://{}:443/secrets?api-version=7.0&$skiptoken={}", Self::VAULT, start + PAGE);
        json!({"value": page, "nextLink": items.next().map(|_| next)})
    }
}

impl Mock for Azure {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let segments = request.segments();
        let path: Vec<_> = segments.iter().map(String::as_str).filter(|part| !part.is_empty()).collect();
        self.login(request, &path).or_else(|| self.vault(request, &path))
    }

    fn state(&self) -> Value {
        json!(self.objects)
    }
}

fn without_private_parts(mut bundle: Value) -> Value {
    if let Some(Value::Object(key)) = bundle.get_mut("key") {
        key.retain(|name, _| !["d", "dp", "dq", "qi", "p", "q", "k"].contains(&name.as_str()));
    }
    bundle
}

fn error(status: u16, code: &str) -> Response {
    Response::json(status, &json!({"error": {"code": code, "message": "rejected by the mock"}}))
}
