//! Passbolt.
//!
//! GnuPG 2.2 made the files in `passbolt/`: a Curve25519 user key, an RSA metadata key, signed messages, and an
//! encrypted session key for each key. Values are encrypted here with those session keys, without an OpenPGP library.

use std::collections::BTreeMap;

use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

const FINGERPRINT: &str = "FC63E98154A2A72CC0491BBCE4E2FB8BAC6E0583";
/// The content of `challenge.asc`.
const TOKEN: &str = "gpgauthv1.3.0|36|10e2074b-f610-42be-8525-100d4e68c481|gpgauthv1.3.0";
const CSRF_TOKEN: &str = "passbolt-csrf-token";
/// Session key packets and the AES keys in them, in base64.
const USER_SESSION: [&str; 2] =
    [include_str!("passbolt/user-session.b64"), "iz9eL0x0RmqUWe+AepSAXbgJ+CUQBzQ5mowzO4kr/8M="];
const METADATA_SESSION: [&str; 2] =
    [include_str!("passbolt/metadata-session.b64"), "LvS3g9DSpW1z5DzbriXGCETO57ADj36AFxyD3mj5SG4="];

/// The resources of one user.
#[derive(Default)]
pub struct Passbolt {
    /// The resources by ID.
    pub resources: BTreeMap<String, Resource>,
    /// The valid session cookies.
    pub sessions: Vec<String>,
    /// Replaces the armored login challenge.
    pub challenge: Option<String>,
    logins: u32,
}

/// A resource.
pub struct Resource {
    /// The slug of its type. The metadata is encrypted if it starts with `v5`.
    pub kind: &'static str,
    /// The name, user name and so on.
    pub metadata: Value,
    /// Whether the shared key encrypts the metadata instead of the user's.
    pub shared: bool,
    /// The secret, before encryption.
    pub secret: String,
}

impl Passbolt {
    /// The user's armored private key.
    pub const PRIVATE_KEY: &str = include_str!("passbolt/user-key.asc");
    /// Its passphrase.
    pub const PASSPHRASE: &str = "passbolt-passphrase";

    /// The ID of the object called `name`.
    pub fn id(name: &str) -> String {
        format!("00000000-0000-4000-8000-{}", &stable_id(name)[..12])
    }

    /// Creates or replaces a resource.
    pub fn insert(&mut self, name: &str, kind: &'static str, secret: &str) -> &mut Resource {
        let resource =
            Resource { kind, metadata: json!({"name": name}), shared: false, secret: secret.to_owned() };
        self.resources.entry(Self::id(name)).insert_entry(resource).into_mut()
    }

    /// An armored message for the user.
    pub fn encrypt(plain: &str) -> String {
        encrypt(USER_SESSION, plain)
    }

    fn login(&mut self, credentials: &Value) -> Option<Response> {
        if !credentials["keyid"].as_str()?.eq_ignore_ascii_case(FINGERPRINT) {
            return Some(error(400, "There is no user associated with this key."));
        }
        let Some(token) = credentials["user_token_result"].as_str() else {
            let challenge = self.challenge.as_deref().unwrap_or(include_str!("passbolt/challenge.asc"));
            // PHP's `urlencode`, then `quotemeta`.
            let header =
                form_urlencoded::byte_serialize(challenge.as_bytes()).collect::<String>().replace('+', "\\+");
            return Some(
                error(200, "The authentication failed.").header("x-gpgauth-user-auth-token", &header),
            );
        };
        if token != TOKEN {
            return Some(error(400, "The user token result could not be verified."));
        }
        self.logins += 1;
        let cookie = format!("passbolt_session=passbolt-session-{}", self.logins);
        let response = success(&Value::Null).header("set-cookie", &format!("{cookie}; path=/; HttpOnly"));
        self.sessions.push(cookie);
        Some(response)
    }

    fn read(&self, request: &Request) -> Option<Response> {
        let parts: Vec<&str> = request.path.strip_suffix(".json")?.split('/').skip(1).collect();
        let found = match parts[..] {
            ["auth", "is-authenticated"] => Some(Value::Null),
            ["users", "me"] => {
                let user = json!({"id": Self::id("user"), "gpgkey": {"armored_key": include_str!("passbolt/user-public.asc")}});
                return Some(success(&user).header("set-cookie", &format!("csrfToken={CSRF_TOKEN}; path=/")));
            }
            ["resources"] => Some(self.resources.iter().map(|(id, resource)| resource.view(id)).collect()),
            ["resources", id] => self.resources.get(id).map(|resource| resource.view(id)),
            ["secrets", "resource", id] => {
                self.resources.get(id).map(|resource| json!({"data": Self::encrypt(&resource.secret)}))
            }
            ["resource-types", id] => {
                let kind = self
                    .resources
                    .values()
                    .map(|resource| resource.kind)
                    .find(|kind| Self::id(kind) == id)?;
                let secret = if kind.ends_with("-string") { "string" } else { "object" };
                Some(json!({"id": id, "slug": kind, "definition": {"secret": {"type": secret}}}))
            }
            ["metadata", "keys"] if request.parameter("contain[metadata_private_keys]").is_some() => {
                let copy =
                    json!({"user_id": Self::id("user"), "data": include_str!("passbolt/metadata-key.asc")});
                Some(json!([{"id": Self::id("shared_key"), "metadata_private_keys": [copy]}]))
            }
            _ => return None,
        };
        Some(found.map_or_else(|| error(404, "The resource does not exist."), |body| success(&body)))
    }
}

impl Resource {
    fn view(&self, id: &str) -> Value {
        let (key, session) =
            if self.shared { ("shared_key", METADATA_SESSION) } else { ("user_key", USER_SESSION) };
        let mut view = self.metadata.clone();
        if self.kind.starts_with("v5") {
            let metadata = encrypt(session, &view.to_string());
            view =
                json!({"metadata": metadata, "metadata_key_type": key, "metadata_key_id": Passbolt::id(key)});
        }
        view["id"] = id.into();
        view["resource_type_id"] = Passbolt::id(self.kind).into();
        view
    }
}

impl Mock for Passbolt {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let has_cookie =
            |expected: &str| request.header("cookie").split("; ").any(|cookie| cookie == expected);
        let session = self.sessions.iter().position(|cookie| has_cookie(cookie));
        let has_csrf_token =
            request.header("x-csrf-token") == CSRF_TOKEN && has_cookie(&format!("csrfToken={CSRF_TOKEN}"));
        match (request.method.as_str(), request.path.as_str(), session) {
            ("POST", "/auth/login.json", _) => self.login(&request.json()["gpg_auth"]),
            (_, _, None) => Some(error(401, "Authentication is required to continue")),
            ("POST", _, _) if !has_csrf_token => Some(error(403, "Missing or incorrect CSRF cookie type.")),
            ("GET" | "POST", "/auth/logout.json", Some(index)) => {
                self.sessions.remove(index);
                Some(success(&Value::Null))
            }
            ("GET", _, _) => self.read(request),
            _ => None,
        }
    }

    /// Only older clients send `api-version`, which has no effect.
    fn describe(&self, request: &Request) -> String {
        request.summary().replace("?api-version=v2", "")
    }
}

fn success(body: &Value) -> Response {
    Response::json(200, &json!({"header": {"status": "success", "code": 200}, "body": body}))
}

fn error(status: u16, message: &str) -> Response {
    Response::json(
        status,
        &json!({"header": {"status": "error", "code": status, "message": message}, "body": ""}),
    )
}

/// The session key packet, and a literal packet within a version 1 SEIPD packet (RFC 9580, section 5.13.1).
fn encrypt(session: [&str; 2], plain: &str) -> String {
    let [key_packet, key] = session.map(|text| BASE64_STANDARD.decode(text.trim()).expect("base64"));
    let literal = packet(11, &[b"b\0\0\0\0\0", plain.as_bytes()].concat());
    let mut data = [&[0; 18], &literal[..], &[0xd3, 0x14]].concat();
    data.extend(digest(&SHA1_FOR_LEGACY_USE_ONLY, &data).as_ref());
    let cipher = UnboundCipherKey::new(&AES_256, &key).and_then(EncryptingKey::cfb128).expect("a key");
    cipher.less_safe_encrypt(&mut data, EncryptionContext::Iv128([0; 16].into())).expect("encryption");
    let message = [key_packet, packet(18, &[&[1], &data[..]].concat())].concat();
    let lines: Vec<String> = message.chunks(48).map(|chunk| BASE64_STANDARD.encode(chunk)).collect();
    let checksum = BASE64_STANDARD.encode(&crc24(&message).to_be_bytes()[1..]);
    format!("-----BEGIN PGP MESSAGE-----\n\n{}\n={checksum}\n-----END PGP MESSAGE-----\n", lines.join("\n"))
}

fn packet(tag: u8, body: &[u8]) -> Vec<u8> {
    [&[0xc0 | tag, 0xff], &(body.len() as u32).to_be_bytes()[..], body].concat()
}

fn crc24(data: &[u8]) -> u32 {
    let shift = |crc: u32, _| if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4cfb };
    data.iter().fold(0xb7_04ce, |crc, byte| (0..8).fold(crc ^ (u32::from(*byte) << 16), shift))
}
