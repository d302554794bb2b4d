//! Oracle Cloud Infrastructure Vault, with the instance metadata and both token services.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo};

use super::{Mock, Request, Response, SigningKey, stable_id};

const PAGE: usize = 2;
const SECRET_PREFIX: &str = "ocid1.vaultsecret.oc1..";

static INSTANCE_CERTIFICATE: LazyLock<rcgen::Certificate> = LazyLock::new(|| {
    let key = rcgen::KeyPair::from_pem(&SigningKey::shared().private_pem).expect("a valid key");
    let mut parameters = rcgen::CertificateParams::default();
    let unit = format!("opc-tenant:{}", Oracle::TENANCY);
    parameters.distinguished_name.push(rcgen::DnType::OrganizationalUnitName, unit);
    parameters.self_signed(&key).expect("a certificate")
});

/// A secret.
#[derive(Default)]
pub struct Secret {
    /// Its values, oldest first.
    pub versions: Vec<Vec<u8>>,
    /// Its free-form tags.
    pub tags: BTreeMap<String, String>,
    /// Whether its deletion is scheduled.
    pub deleted: bool,
}

/// One vault in `eu-frankfurt-1`. The user and the instance have the key [`SigningKey::shared`].
#[derive(Default)]
pub struct Oracle {
    /// The secrets by name.
    pub secrets: BTreeMap<String, Secret>,
    /// Increase it to revoke all session tokens.
    pub epoch: u32,
}

impl Oracle {
    /// The hosts of the secret bundles, the secrets, the vault, instance logins and the instance metadata.
    pub const HOSTS: [&'static str; 5] = [
        "secrets.vaults.eu-frankfurt-1.oci.oraclecloud.com",
        "vaults.eu-frankfurt-1.oci.oraclecloud.com",
        "kms.eu-frankfurt-1.oraclecloud.com",
        "auth.eu-frankfurt-1.oraclecloud.com",
        "oci-metadata.test",
    ];
    /// The value for `OCI_METADATA_BASE_URL`.
    pub const METADATA_URL: &'static str = "http://oci-metadata.test/opc/v2";
    /// The tenancy, which is also the compartment.
    pub const TENANCY: &'static str = "ocid1.tenancy.oc1..shop";
    /// The user.
    pub const USER: &'static str = "ocid1.user.oc1..ada";
    /// The fingerprint of the user's key.
    pub const FINGERPRINT: &'static str = "20:3b:97:13:55:1c:5b:0d:d3:37:d8:50:4e:c5:3a:34";
    /// The vault.
    pub const VAULT: &'static str = "ocid1.vault.oc1..main";
    /// The encryption key.
    pub const KEY: &'static str = "ocid1.key.oc1..main";
    /// The ServiceAccount token that workload logins accept.
    pub const ACCOUNT_TOKEN: &'static str = "oke-account-token";

    /// Adds a version.
    pub fn put(&mut self, name: &str, value: &[u8]) -> &mut Secret {
        let secret = self.secrets.entry(name.to_owned()).or_default();
        secret.versions.push(value.to_vec());
        secret
    }

    /// A token that carries the session's public key, which is given as base64 of DER.
    fn session_token(&self, public_key: &str) -> String {
        let claims = json!({"iat": 1_700_000_000, "exp": 4_102_444_800_u64, "key": public_key});
        let [header, claims] =
            [json!({"alg": "RS256"}), claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
        format!("{header}.{claims}.{}", stable_id(&format!("{claims}{}", self.epoch)))
    }

    fn public_key(&self, key_id: &str) -> Option<Vec<u8>> {
        let Some(token) = key_id.strip_prefix("ST$") else {
            let user = [Self::TENANCY, Self::USER, Self::FINGERPRINT].join("/");
            return (key_id == user).then(|| SigningKey::shared().public_der.clone());
        };
        let claims: Value =
            serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
        let der = BASE64_STANDARD
            .decode(claims["key"].as_str().filter(|key| self.session_token(key) == token)?)
            .ok()?;
        Some(SubjectPublicKeyInfo::from_der(&der).ok()?.1.subject_public_key.data.to_vec())
    }

    fn instance_login(&self, request: &Request) -> Option<Response> {
        let (body, certificate) = (request.json(), INSTANCE_CERTIFICATE.der());
        let (algorithm, kind) = match body["fingerprintAlgorithm"].as_str() {
            Some("SHA256") => (&SHA256, "fed-x509-sha256"),
            _ => (&SHA1_FOR_LEGACY_USE_ONLY, "fed-x509"),
        };
        let hash = digest(algorithm, certificate);
        let fingerprint: Vec<_> = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = format!("{}/{kind}/{}", Self::TENANCY, fingerprint.join(":"));
        let key = |id: &str| (id == expected).then(|| SigningKey::shared().public_der.clone());
        let encoded = BASE64_STANDARD.encode(certificate);
        if verify(request, false, key).is_none()
            || body["certificate"] != encoded
            || body["intermediateCertificates"] != json!([encoded])
        {
            return Some(error(401, "NotAuthenticated"));
        }
        Some(Response::json(200, &json!({"token": self.session_token(body["publicKey"].as_str()?)})))
    }

    fn workload_login(&self, request: &Request) -> Option<Response> {
        if request.bearer() != Self::ACCOUNT_TOKEN {
            return Some(error(401, "NotAuthenticated"));
        }
        let key =
            pem::parse(request.json()["podKey"].as_str()?).ok().filter(|key| key.tag() == "PUBLIC KEY")?;
        let body =
            json!({"token": format!("ST${}", self.session_token(&BASE64_STANDARD.encode(key.contents())))});
        Some(Response::json(200, &json!(BASE64_STANDARD.encode(body.to_string()))))
    }

    fn bundle(&self, request: &Request) -> Option<Response> {
        let age = match request.parameter("stage").as_deref() {
            None | Some("CURRENT" | "LATEST") => 0,
            Some("PREVIOUS") => 1,
            Some(_) => return None,
        };
        let name = request.parameter("secretName")?;
        let secret = self.secrets.get(&name).filter(|secret| secret.versions.len() > age);
        let Some(secret) = secret.filter(|_| request.parameter("vaultId").as_deref() == Some(Self::VAULT))
        else {
            return Some(error(404, "NotAuthorizedOrNotFound"));
        };
        let number = secret.versions.len() - age;
        let content =
            json!({"contentType": "BASE64", "content": BASE64_STANDARD.encode(&secret.versions[number - 1])});
        let summary = summary(&name, secret);
        let body = json!({
            "secretId": summary["id"], "versionNumber": number, "secretBundleContent": content,
            "timeOfDeletion": summary["timeOfDeletion"],
        });
        Some(Response::json(200, &body))
    }

    fn list(&self, request: &Request) -> Option<Response> {
        if request.parameter("compartmentId")? != Self::TENANCY
            || request.parameter("vaultId")? != Self::VAULT
        {
            return Some(error(404, "NotAuthorizedOrNotFound"));
        }
        let start = request.parameter("page").map_or(Some(0), |page| page.parse().ok())?;
        let page = self.secrets.iter().skip(start).take(PAGE).map(|(name, secret)| summary(name, secret));
        let response = Response::json(200, &page.collect());
        let next = start + PAGE;
        Some(if next < self.secrets.len() {
            response.header("opc-next-page", &next.to_string())
        } else {
            response
        })
    }

    fn write(&mut self, name: &str, body: &Value) -> Option<Response> {
        let content = &body["secretContent"];
        let value = content["content"].as_str().filter(|_| content["contentType"] == "BASE64")?;
        Some(Response::json(200, &summary(name, self.put(name, &BASE64_STANDARD.decode(value).ok()?))))
    }

    fn manage(&mut self, request: &Request, path: &[&str]) -> Option<Response> {
        let body = request.json();
        let named = |id: &str| {
            id.strip_prefix(SECRET_PREFIX).filter(|name| self.secrets.contains_key(*name)).map(str::to_owned)
        };
        match (request.method.as_str(), path) {
            ("GET", []) => self.list(request),
            ("POST", []) => {
                let name = body["secretName"].as_str()?;
                if body["compartmentId"] != Self::TENANCY
                    || body["vaultId"] != Self::VAULT
                    || body["keyId"] != Self::KEY
                {
                    return Some(error(400, "InvalidParameter"));
                }
                if self.secrets.contains_key(name) {
                    Some(error(409, "Conflict"))
                } else {
                    self.write(name, &body)
                }
            }
            ("PUT", [id]) => {
                let name = named(id)?;
                self.write(&name, &body)
            }
            ("POST", [id, "actions", "scheduleDeletion"]) if body.is_object() => {
                let name = named(id)?;
                self.secrets.get_mut(&name)?.deleted = true;
                Some(Response::new(200, ""))
            }
            _ => None,
        }
    }
}

impl Mock for Oracle {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let segments = request.segments();
        let path: Vec<_> = segments.iter().map(String::as_str).collect();
        let host = Self::HOSTS.iter().position(|host| *host == request.host);
        match (request.method.as_str(), host, &path[..]) {
            ("GET", Some(4), ["opc", "v2", path @ ..]) if request.bearer() == "Oracle" => metadata(path),
            ("POST", Some(3), ["v1", "x509"]) => self.instance_login(request),
            ("POST", None, ["resourcePrincipalSessionTokens"]) => self.workload_login(request),
            _ if verify(request, true, |id| self.public_key(id)).is_none() => {
                Some(error(401, "NotAuthenticated"))
            }
            ("POST", Some(0), ["20190301", "secretbundles", "actions", "getByName"]) => self.bundle(request),
            (_, Some(1), ["20180608", "secrets", path @ ..]) => self.manage(request, path),
            ("GET", Some(2), ["20180608", "vaults", Self::VAULT]) => {
                Some(Response::json(200, &json!({"id": Self::VAULT})))
            }
            ("GET", Some(2), ["20180608", "vaults", _]) => Some(error(404, "NotAuthorizedOrNotFound")),
            _ => None,
        }
    }

    fn state(&self) -> Value {
        let show = |secret: &Secret| {
            let versions: Vec<_> =
                secret.versions.iter().map(|value| value.escape_ascii().to_string()).collect();
            json!({"versions": versions, "deleted": secret.deleted})
        };
        self.secrets.iter().map(|(name, secret)| (name, show(secret))).collect()
    }

    /// Session keys are random.
    fn describe(&self, request: &Request) -> String {
        let described = if request.path == "/v1/x509" { request.line() } else { request.summary() };
        format!("{described} signed={}", parameter(request, "headers").unwrap_or_default())
    }
}

/// A parameter of the signature.
fn parameter<'a>(request: &'a Request, name: &str) -> Option<&'a str> {
    let mut parameters = request.header("authorization").strip_prefix("Signature ")?.split(',');
    parameters.find_map(|pair| pair.strip_prefix(name)?.strip_prefix("=\"")?.strip_suffix('"'))
}

fn verify(request: &Request, needs_host: bool, key: impl Fn(&str) -> Option<Vec<u8>>) -> Option<()> {
    let names: Vec<_> = parameter(request, "headers")?.split(' ').collect();
    let mut required = vec!["date", "(request-target)"];
    required.extend(needs_host.then_some("host"));
    if request.method != "GET" {
        required.extend(["content-length", "content-type", "x-content-sha256"]);
    }
    jiff::fmt::rfc2822::parse(request.header("date")).ok()?;
    let query = if request.query.is_empty() { String::new() } else { format!("?{}", request.query) };
    let value = |name| match name {
        "(request-target)" => format!("{} {}{query}", request.method.to_lowercase(), request.path),
        "host" => request.host.clone(),
        "content-length" => request.body.len().to_string(),
        "x-content-sha256" => BASE64_STANDARD.encode(digest(&SHA256, &request.body)),
        _ => request.header(name).to_owned(),
    };
    let lines: Vec<_> = names.iter().map(|&name| format!("{name}: {}", value(name))).collect();
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key(parameter(request, "keyId")?)?);
    key.verify(lines.join("\n").as_bytes(), &BASE64_STANDARD.decode(parameter(request, "signature")?).ok()?)
        .ok()?;
    (required.iter().all(|name| names.contains(name)) && parameter(request, "algorithm")? == "rsa-sha256")
        .then_some(())
}

fn metadata(path: &[&str]) -> Option<Response> {
    let body = match path {
        ["instance", "region"] => "fra".to_owned(),
        ["identity", "cert.pem" | "intermediate.pem"] => INSTANCE_CERTIFICATE.pem(),
        ["identity", "key.pem"] => SigningKey::shared().private_pem.clone(),
        _ => return None,
    };
    Some(Response::new(200, body))
}

fn summary(name: &str, secret: &Secret) -> Value {
    json!({
        "id": format!("{SECRET_PREFIX}{name}"), "secretName": name, "freeformTags": secret.tags,
        "timeOfDeletion": secret.deleted.then_some("2100-01-01T00:00:00Z"),
    })
}

fn error(status: u16, code: &str) -> Response {
    Response::json(status, &json!({"code": code, "message": "rejected by the mock"}))
}
