//! The service behind the core of 1Password's SDKs. Its protocol is not documented: this is what the core accepts.

mod keys;
mod srp;

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use serde_json::{Value, json};

use self::keys::{Key, encode, rsa_jwks, rsa_seal};
use self::srp::{Exchange, User};
use super::{Mock, Request, Response, stable_id};

const USER: User<'static> =
    User { key_id: "AAAAAA", email: "test@example.com", salt: &[1; 16], secret: &[2; 32] };
const USER_ID: &str = "UUUUUUUUUUUUUUUUUUUUUUUUUA";
const VAULT: &str = "vvvvvvvvvvvvvvvvvvvvvvvvva";
/// Each key encrypts the next, the last through the keyset's RSA key.
const UNLOCK_KEY: Key<'static> = Key { id: "mp", bytes: &[3; 32] };
const KEYSET_KEY: Key<'static> = Key { id: "kkkkkkkkkkkkkkkkkkkkkkkkka", bytes: &[4; 32] };
const VAULT_KEY: Key<'static> = Key { id: "wwwwwwwwwwwwwwwwwwwwwwwwwa", bytes: &[5; 32] };
/// The protocol's constant for deriving the key that signs requests.
const MAC_LABEL: &[u8] = b"He never wears a Mac, in the pouring rain. Very strange.";
const DATE: &str = "2026-01-01T00:00:00Z";
const SERVER_TEMPLATE: &str = "110";

/// One service account with the vault `shop`.
#[derive(Default)]
pub struct Account {
    /// The number of logins that were started.
    pub logins: usize,
    sessions: BTreeMap<String, Session>,
    items: BTreeMap<String, Item>,
    writes: u64,
}

#[derive(Default)]
struct Session {
    exchange: Option<Exchange>,
    confirmed: bool,
    last_request: u64,
}

struct Item {
    overview: Value,
    details: Value,
    version: u64,
}

impl Account {
    /// The service account's token, with `host` as its sign-in address.
    pub fn token(host: &str) -> String {
        Self::token_with_secret(host, USER.secret)
    }

    /// The same token with another SRP secret of 32 bytes.
    pub fn token_with_secret(host: &str, secret: &[u8]) -> String {
        let content = json!({
            "signInAddress": host, "email": USER.email, "srpX": hex(secret), "deviceUuid": "a".repeat(26),
            "muk": UNLOCK_KEY.jwk(), "secretKey": "A3-AAAAAA-AAAAAA-AAAAA-AAAAA-AAAAA-AAAAA",
            "userAuth": user_auth(), "throttleSecret": {"seed": "22".repeat(32), "uuid": "A".repeat(26)},
        });
        format!("ops_{}", encode(content.to_string().as_bytes()))
    }

    /// Creates or replaces an item with one concealed field.
    pub fn set(&mut self, title: &str, label: &str, value: &str) {
        let field = json!({"k": "concealed", "n": label, "t": label, "v": value});
        let details = json!({"sections": [{"name": "", "title": "", "fields": [field]}]});
        self.items.insert(uuid(title), Item { overview: json!({"title": title}), details, version: 1 });
        self.writes += 1;
    }

    /// The value of an item's first field.
    pub fn value(&self, title: &str) -> Option<&str> {
        let item = self.items.values().find(|item| item.overview["title"] == title)?;
        item.details["sections"][0]["fields"][0]["v"].as_str()
    }

    /// Ends all sessions.
    pub fn expire_sessions(&mut self) {
        self.sessions.clear();
    }

    fn start(&mut self, body: &Value) -> Option<Value> {
        (body["email"] == USER.email && body["skid"] == USER.key_id).then_some(())?;
        self.logins += 1;
        let id = uuid(&self.logins.to_string()).to_uppercase();
        self.sessions.insert(id.clone(), Session::default());
        Some(json!({
            "status": "ok", "sessionID": id, "accountKeyFormat": "A3", "accountKeyUuid": USER.key_id,
            "userAuth": user_auth(),
        }))
    }

    fn exchange(&mut self, id: &str, body: &Value) -> Option<Value> {
        let session = self.sessions.get_mut(id)?;
        let exchange = session.exchange.insert(Exchange::new(&USER, body["userA"].as_str()?, id)?);
        Some(json!({"userB": hex(&exchange.public)}))
    }

    fn confirm(&mut self, id: &str, body: &Value) -> Option<Value> {
        let session = self.sessions.get_mut(id)?;
        let exchange = session.exchange.as_ref()?;
        session.confirmed = body["clientVerifyHash"] == encode(&exchange.client_proof);
        session.confirmed.then(|| json!({"serverVerifyHash": encode(&exchange.server_proof)}))
    }

    /// The session key, if the request is signed with it and has a new number.
    fn authenticate(&mut self, id: &str, request: &Request) -> Option<Vec<u8>> {
        let session = self.sessions.get_mut(id).filter(|session| session.confirmed)?;
        let key = &session.exchange.as_ref()?.key;
        let (number, signature) = request.header("x-agilebits-mac").strip_prefix("v1|")?.split_once('|')?;
        let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
        let Request { method, host, path, query, .. } = request;
        let signed = format!("{id}|{method}|{host}{path}?{query}|v1|{number}");
        let expected = encode(&sign(sign(key, MAC_LABEL).as_ref(), signed.as_bytes()).as_ref()[..12]);
        session.last_request =
            number.parse().ok().filter(|number| signature == expected && *number > session.last_request)?;
        Some(key.clone())
    }

    /// The content of the response, or the status of a failure.
    fn serve(&mut self, request: &Request, key: Key<'_>) -> Option<Result<Value, u16>> {
        let (segments, version) = (request.segments(), self.content_version());
        let segments: Vec<_> = segments.iter().map(String::as_str).collect();
        Some(Ok(match (request.method.as_str(), segments.strip_prefix(&["api"])?) {
            ("POST", ["v2", "auth", "complete"]) => {
                key.open(&request.json())?;
                json!({"userUuid": USER_ID})
            }
            ("GET", ["v2", "account", "keysets"]) => json!({"version": 1, "keysets": [keyset()]}),
            ("GET", ["v1", "vaults"]) => json!([self.vault()]),
            ("GET", ["v3", "vault", VAULT]) => self.vault(),
            ("GET", ["v1", "vault", VAULT, "items", "overviews"]) => {
                let items = Value::from_iter(self.items.iter().map(|(id, item)| item.sealed_overview(id)));
                json!({"contentVersion": version, "items": items, "batchComplete": true, "deletedItemUuids": []})
            }
            ("GET", ["v1", "vault", VAULT, "item", id]) => {
                let Some(item) = self.items.get(*id) else { return Some(Err(404)) };
                let mut sealed = item.sealed_overview(id);
                sealed["encDetails"] = VAULT_KEY.seal(&item.details);
                json!({"contentVersion": version, "item": sealed})
            }
            ("PATCH", ["v3", "vault", VAULT, base, "items"]) if *base == version.to_string() => {
                let body = key.open(&request.json())?;
                let [item] = &body.as_array()?[..] else { return None };
                return self.write(item);
            }
            _ => return None,
        }))
    }

    fn write(&mut self, sealed: &Value) -> Option<Result<Value, u16>> {
        let (id, base) = (sealed["uuid"].as_str()?, sealed["itemVersion"].as_u64()?);
        if base != self.items.get(id).map_or(0, |item| item.version) {
            return Some(Err(409));
        }
        let (overview, details) =
            (VAULT_KEY.open(&sealed["encOverview"])?, VAULT_KEY.open(&sealed["encDetails"])?);
        if sealed["trashed"] == "N" {
            self.items.insert(id.to_owned(), Item { overview, details, version: base + 1 });
        } else {
            self.items.remove(id);
        }
        self.writes += 1;
        Some(Ok(
            json!({"contentVersion": self.content_version(), "updatedItems": {id: base + 1}, "failedItems": {}}),
        ))
    }

    fn vault(&self) -> Value {
        let attributes = json!({"uuid": VAULT, "name": "shop", "type": "U", "desc": "", "avatar": ""});
        json!({
            "uuid": VAULT, "type": "U", "createdAt": DATE, "updatedAt": DATE, "attrVersion": 1,
            "contentVersion": self.content_version(), "activeItemCount": self.items.len(), "accessorsVersion": 1,
            "clientAccess": u32::MAX, "encAttrs": VAULT_KEY.seal(&attributes),
            "combinedAccess": {
                "vaultUuid": VAULT, "accessorType": "user", "accessorUuid": USER_ID, "accessVersion": 1,
                "acl": 15_730_674, "leaseTimeout": 0, "vaultKeySN": 1, "encryptedBy": KEYSET_KEY.id,
                "encVaultKey": rsa_seal(KEYSET_KEY.id, &VAULT_KEY.jwk()),
            },
        })
    }

    fn content_version(&self) -> u64 {
        self.writes + 1
    }
}

impl Mock for Account {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let id = request.header("x-agilebits-session-id");
        let result = match (request.method.as_str(), request.path.as_str()) {
            ("POST", "/api/v3/auth/start") => self.start(&request.json()).ok_or(401),
            ("POST", "/api/v2/auth") => self.exchange(id, &request.json()).ok_or(401),
            ("POST", "/api/v2/auth/confirm-key") => self.confirm(id, &request.json()).ok_or(401),
            _ => match self.authenticate(id, request) {
                Some(bytes) => {
                    let key = Key { id, bytes: &bytes };
                    self.serve(request, key)?.map(|content| key.seal(&content))
                }
                None => Err(401),
            },
        };
        Some(result.map_or_else(|status| Response::new(status, "{}"), |body| Response::json(200, &body)))
    }
}

impl Item {
    fn sealed_overview(&self, id: &str) -> Value {
        json!({
            "uuid": id, "templateUuid": SERVER_TEMPLATE, "trashed": "N", "createdAt": DATE, "updatedAt": DATE,
            "changerUuid": USER_ID, "itemVersion": self.version, "encryptedBy": VAULT_KEY.id,
            "encOverview": VAULT_KEY.seal(&self.overview),
        })
    }
}

fn user_auth() -> Value {
    json!({"method": "SRPg-4096", "alg": "PBES2g-HS256", "iterations": 650_000, "salt": encode(USER.salt)})
}

fn keyset() -> Value {
    let (private, public) = rsa_jwks(KEYSET_KEY.id);
    let (mut sealed, derivation) = (UNLOCK_KEY.seal(&KEYSET_KEY.jwk()), user_auth());
    for (name, source) in [("alg", "alg"), ("p2c", "iterations"), ("p2s", "salt")] {
        sealed[name] = derivation[source].clone();
    }
    json!({
        "uuid": KEYSET_KEY.id, "encryptedBy": UNLOCK_KEY.id, "sn": 1, "encSymKey": sealed,
        "encPriKey": KEYSET_KEY.seal(&private), "pubKey": public,
    })
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// 16 bytes in base 32, so the last digit has unused bits, which the core requires to be zero.
fn uuid(seed: &str) -> String {
    stable_id(seed).bytes().take(25).map(|digit| char::from(b'a' + digit % 26)).chain(['a']).collect()
}
