//! Keeper Secrets Manager, with test keys in place of Keeper's own.

use std::collections::BTreeMap;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::agreement::{self, ECDH_P256, PrivateKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, UnparsedPublicKey,
};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};

use super::{Mock, Request, Response};

const SERVER_KEY: [u8; 32] = [1; 32];
const CLIENT_KEY: [u8; 32] = [2; 32];
const OWNER_KEY: [u8; 32] = [3; 32];
const APP_KEY: [u8; 32] = [4; 32];
const FOLDER_KEY: [u8; 32] = [5; 32];
const FILE_KEY: [u8; 32] = [6; 32];
const CLIENT_ID: &str = "a2VlcGVyLWNsaWVudC1pZA==";
/// The configuration names another ID, so every client has to switch.
const SERVER_KEY_ID: u8 = 11;

/// The vault of one application, with one shared folder.
#[derive(Default)]
pub struct Keeper {
    /// The records by UID.
    pub records: BTreeMap<String, Record>,
    /// Rejects updates and deletions.
    pub read_only: bool,
}

/// A record.
pub struct Record {
    /// Its title, type and fields.
    pub data: Value,
    /// Its attachments by title.
    pub files: BTreeMap<String, Vec<u8>>,
    /// Whether it is shared directly instead of through the folder.
    pub direct: bool,
    /// Increases with each update.
    pub revision: i64,
    key: Vec<u8>,
    /// Wraps `key` instead of the key of the record's parent.
    wrapping_key: Option<[u8; 32]>,
}

impl Keeper {
    /// The UID of the shared folder.
    pub const FOLDER: &str = "c2hhcmVkLWZvbGRlci0wMQ";

    /// A device configuration for this mock at `hostname`.
    ///
    /// # Panics
    /// If the fixed keys are invalid.
    pub fn configuration(hostname: &str) -> Value {
        let pair = EcdsaKeyPair::from_private_key_and_public_key(
            &ECDSA_P256_SHA256_ASN1_SIGNING,
            &CLIENT_KEY,
            &public_key(&CLIENT_KEY),
        );
        json!({
            "hostname": hostname,
            "clientId": CLIENT_ID,
            "privateKey": BASE64_STANDARD.encode(pair.expect("a key").to_pkcs8v1().expect("PKCS#8")),
            "appKey": BASE64_STANDARD.encode(APP_KEY),
            "appOwnerPublicKey": BASE64_STANDARD.encode(public_key(&OWNER_KEY)),
            "serverPublicKeyId": "10",
            "serverPublicKey": BASE64_URL_SAFE_NO_PAD.encode(public_key(&SERVER_KEY)),
        })
    }

    /// The UID that [`Keeper::insert`] gives the record `name`.
    pub fn uid(name: &str) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(&hash(name.as_bytes())[..16])
    }

    /// Creates or replaces a record in the folder.
    pub fn insert(&mut self, name: &str, data: Value) -> &mut Record {
        let record = Record::new(data, hash(format!("key of {name}").as_bytes()));
        self.records.entry(Self::uid(name)).insert_entry(record).into_mut()
    }

    fn list(&self, payload: &Value, origin: &str) -> Value {
        let requested = payload["requestedRecords"].as_array().filter(|uids| !uids.is_empty());
        let records = |direct, parent_key: &[u8]| -> Vec<Value> {
            let selected = self.records.iter().filter(|(uid, record)| {
                record.direct == direct && requested.is_none_or(|uids| uids.contains(&json!(uid)))
            });
            let sealed = |(uid, record): (&String, &Record)| {
                record.sealed(uid, record.wrapping_key.as_ref().map_or(parent_key, |key| &key[..]), origin)
            };
            selected.map(sealed).collect()
        };
        let folder = json!({"folderUid": Self::FOLDER, "folderKey": seal_text(&APP_KEY, &FOLDER_KEY), "records": records(false, &FOLDER_KEY)});
        json!({"encryptedAppKey": null, "records": records(true, &APP_KEY), "folders": [folder], "warnings": null})
    }

    fn create(&mut self, payload: &Value) -> Option<()> {
        let key = open(&FOLDER_KEY, &bytes(&payload["folderKey"])?)?;
        let valid = payload["folderUid"] == Self::FOLDER
            && bytes(&payload["recordUid"])?.len() == 16
            && open_with_private_key(&OWNER_KEY, &bytes(&payload["recordKey"])?)? == key;
        let data = open_json(&key, &bytes(&payload["data"])?).filter(|_| valid)?;
        self.records.insert(payload["recordUid"].as_str()?.to_owned(), Record::new(data, key));
        Some(())
    }

    fn update(&mut self, payload: &Value) -> Option<()> {
        let record = self.records.get_mut(payload["recordUid"].as_str()?)?;
        let allowed = !self.read_only && payload["revision"] == record.revision;
        record.data = open_json(&record.key, &bytes(&payload["data"])?).filter(|_| allowed)?;
        record.revision += 1;
        Some(())
    }

    fn delete(&mut self, payload: &Value) -> Option<Value> {
        let mut results = Vec::new();
        for uid in payload["recordUids"].as_array()? {
            let deleted = !self.read_only && self.records.remove(uid.as_str()?).is_some();
            results.push(
                json!({"recordUid": uid, "responseCode": if deleted { "ok" } else { "access_denied" }}),
            );
        }
        Some(json!({"records": results}))
    }
}

impl Record {
    /// Lists the record outside the folder, but still wraps its key with the folder's.
    pub fn flatten(&mut self) {
        (self.direct, self.wrapping_key) = (true, Some(FOLDER_KEY));
    }

    /// Wraps the record's key with one that the application does not have.
    pub fn corrupt(&mut self) {
        self.wrapping_key = Some([0; 32]);
    }

    fn new(data: Value, key: Vec<u8>) -> Self {
        Self { data, files: BTreeMap::new(), direct: false, revision: 1, key, wrapping_key: None }
    }

    fn sealed(&self, uid: &str, parent_key: &[u8], origin: &str) -> Value {
        let files = self.files.keys().map(|title| {
            json!({
                "fileUid": Keeper::uid(title),
                "fileKey": seal_text(&self.key, &FILE_KEY),
                "data": seal_text(&FILE_KEY, json!({"title": title, "name": title}).to_string().as_bytes()),
                "url": format!("{origin}/files/{uid}/{title}"),
            })
        });
        json!({
            "recordUid": uid,
            "recordKey": seal_text(parent_key, &self.key),
            "data": seal_text(&self.key, self.data.to_string().as_bytes()),
            "revision": self.revision,
            "isEditable": true,
            "files": files.collect::<Vec<_>>(),
        })
    }
}

impl Mock for Keeper {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        if let [files, uid, title] = &request.segments()[..]
            && files == "files"
        {
            return Some(Response::new(200, seal(&FILE_KEY, self.records.get(uid)?.files.get(title)?)));
        }
        let operation = request.path.strip_prefix("/api/rest/sm/v1/").filter(|_| request.method == "POST")?;
        if request.header("publickeyid") != SERVER_KEY_ID.to_string() {
            return Some(Response::json(
                401,
                &json!({"error": "key", "message": "invalid key id", "key_id": SERVER_KEY_ID}),
            ));
        }
        let denied = |message| Response::json(403, &json!({"error": "access_denied", "message": message}));
        let Some((key, payload)) = authenticate(request) else { return Some(denied("Signature is invalid")) };
        let sealed = |body: Value| seal(&key, body.to_string().as_bytes());
        let authority =
            request.headers.get("host").map_or(Some(&*request.host), |host| host.to_str().ok())?;
        let body = match operation {
            "get_secret" => Some(sealed(self.list(&payload, &format!("https://{authority}")))),
            "create_secret" => self.create(&payload).map(|()| Vec::new()),
            "update_secret" => self.update(&payload).map(|()| Vec::new()),
            "delete_secret" => self.delete(&payload).map(sealed),
            _ => return None,
        };
        Some(body.map_or_else(|| denied("The change is not allowed"), |body| Response::new(200, body)))
    }

    fn state(&self) -> Value {
        self.records.values().map(|record| record.data.clone()).collect()
    }
}

/// The transmission key and payload of a request that the client has signed.
fn authenticate(request: &Request) -> Option<(Vec<u8>, Value)> {
    let wrapped = BASE64_STANDARD.decode(request.header("transmissionkey")).ok()?;
    let signature =
        BASE64_STANDARD.decode(request.header("authorization").strip_prefix("Signature ")?).ok()?;
    let client = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, public_key(&CLIENT_KEY));
    client.verify(&[&wrapped[..], &request.body].concat(), &signature).ok()?;
    let key = open_with_private_key(&SERVER_KEY, &wrapped)?;
    let payload = open_json(&key, &request.body)?;
    (payload["clientId"] == CLIENT_ID && payload["clientVersion"].is_string()).then_some((key, payload))
}

fn bytes(field: &Value) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD
        .decode(field.as_str()?.replace('+', "-").replace('/', "_").trim_end_matches('='))
        .ok()
}

fn hash(data: &[u8]) -> Vec<u8> {
    digest(&SHA256, data).as_ref().to_vec()
}

fn private_key(scalar: &[u8]) -> PrivateKey {
    PrivateKey::from_private_key(&ECDH_P256, scalar).expect("a scalar")
}

fn public_key(scalar: &[u8]) -> Vec<u8> {
    private_key(scalar).compute_public_key().expect("a point").as_ref().to_vec()
}

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// The nonce is derived from the content, so that responses are deterministic.
fn seal(key: &[u8], plain: &[u8]) -> Vec<u8> {
    let (digest, mut data) = (hash(plain), plain.to_vec());
    let nonce = Nonce::try_assume_unique_for_key(&digest[..12]).expect("a nonce");
    cipher(key).expect("a key").seal_in_place_append_tag(nonce, Aad::empty(), &mut data).expect("encryption");
    [&digest[..12], &data].concat()
}

fn seal_text(key: &[u8], plain: &[u8]) -> String {
    BASE64_STANDARD.encode(seal(key, plain))
}

fn open(key: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, data) = sealed.split_first_chunk::<12>()?;
    Some(
        cipher(key)?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut data.to_vec())
            .ok()?
            .to_vec(),
    )
}

fn open_json(key: &[u8], sealed: &[u8]) -> Option<Value> {
    serde_json::from_slice(&open(key, sealed)?).ok()
}

fn open_with_private_key(scalar: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (point, data) = sealed.split_at_checked(65)?;
    let peer = agreement::UnparsedPublicKey::new(&ECDH_P256, point);
    open(&agreement::agree(&private_key(scalar), peer, (), |shared| Ok(hash(shared))).ok()?, data)
}
