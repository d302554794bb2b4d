//! Listing, decrypting and changing records.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_http::BODY_LIMIT;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::Api;
use super::content::{Attachment, Content};
use super::crypto::{KEY_LENGTH, decode, decrypt, encrypt, encrypt_to, random_bytes};
use crate::client::Request;
use crate::contract::{ProviderError, Result, config};
use crate::stores::cloud::{list, malformed, string};

const UID_LENGTH: usize = 16;

/// The records and shared folders that the application can see.
#[derive(Default)]
pub(super) struct Vault {
    pub(super) records: Vec<Record>,
    /// The UID and the key of each shared folder.
    folders: Vec<(String, SecretBytes)>,
    /// Why the first record or folder that was left out could not be read.
    pub(super) failure: Option<ProviderError>,
}

pub(super) struct Record {
    pub(super) uid: String,
    pub(super) revision: i64,
    /// The decrypted JSON object.
    pub(super) data: Json,
    key: SecretBytes,
    /// The attachments, still encrypted.
    files: Vec<Json>,
}

impl Record {
    pub(super) fn title(&self) -> &str {
        self.data["title"].as_str().unwrap_or_default()
    }

    pub(super) fn has_files(&self) -> bool {
        !self.files.is_empty()
    }

    fn decrypt(record: &Json, parent_key: &SecretBytes) -> Result<Self> {
        let has_key = record["recordKey"].as_str().is_some_and(|key| !key.is_empty());
        let key = if has_key { open(record, "recordKey", parent_key)? } else { parent_key.clone() };
        Ok(Self {
            uid: string(record, "recordUid")?.to_owned(),
            revision: record["revision"].as_i64().unwrap_or_default(),
            data: open_object(record, &key)?,
            key,
            files: optional_list(record, "files")?.to_vec(),
        })
    }
}

impl Vault {
    fn add(&mut self, uid: &Json, record: Result<Record>) {
        match record {
            Ok(record) => self.records.push(record),
            Err(error) => self.skip(uid, error),
        }
    }

    fn skip(&mut self, uid: &Json, error: ProviderError) {
        tracing::warn!(uid = uid.as_str(), %error, "skipping a Keeper record or folder that cannot be read");
        self.failure.get_or_insert(error);
    }
}

impl Api {
    /// The readable records with these UIDs, or all if there are none.
    pub(super) async fn list(&self, uids: &[&str]) -> Result<Vault> {
        let filter = (!uids.is_empty()).then_some(uids);
        let body = self.call("get_secret", json!({"requestedRecords": filter})).await?;
        if !body.is_object() {
            return Err(malformed("records"));
        }

        let mut vault = Vault::default();
        for folder in optional_list(&body, "folders")? {
            match open(folder, "folderKey", &self.app_key) {
                Ok(key) => {
                    for record in optional_list(folder, "records")? {
                        vault.add(&record["recordUid"], Record::decrypt(record, &key));
                    }
                    vault.folders.push((string(folder, "folderUid")?.to_owned(), key));
                }
                Err(error) => vault.skip(&folder["folderUid"], error),
            }
        }

        for record in optional_list(&body, "records")? {
            // Keeper also lists records here whose keys are wrapped with the key of their shared folder.
            let decrypted = Record::decrypt(record, &self.app_key).or_else(|error| {
                vault.folders.iter().find_map(|(_, key)| Record::decrypt(record, key).ok()).ok_or(error)
            });
            vault.add(&record["recordUid"], decrypted);
        }

        // If nothing can be decrypted, the application's key is wrong.
        if let Some(error) = vault.failure.take_if(|_| vault.records.is_empty() && vault.folders.is_empty()) {
            return Err(error);
        }

        // A record can be shared both directly and through folders.
        let mut seen = BTreeSet::new();
        vault.records.retain(|record| seen.insert(record.uid.clone()));
        Ok(vault)
    }

    /// Downloads the record's attachments.
    pub(super) async fn content(&self, record: &Record) -> Result<Content> {
        let mut files = Vec::new();
        let mut size = 0;
        for file in &record.files {
            let key = open(file, "fileKey", &record.key)?;
            let title = open_object(file, &key)?["title"].as_str().unwrap_or_default().to_owned();
            let url = file["url"]
                .as_str()
                .filter(|url| url.starts_with("https://"))
                .ok_or_else(|| malformed("url"))?;
            let response =
                self.http.send("download_file", Request::get(url).label("attachment")).await?.success()?;
            size += response.body.len();
            if size > BODY_LIMIT {
                return Err(config(format!("the record's attachments exceed {BODY_LIMIT} bytes")));
            }
            let bytes = decrypt(&key, response.body.expose()).ok_or_else(|| response.malformed())?;
            files.push(Attachment { title, bytes: bytes.expose().to_vec() });
        }
        Ok(Content { json: record.data.to_string(), files })
    }

    pub(super) async fn create(&self, vault: &Vault, folder: &str, data: &Json) -> Result<()> {
        let owner = self
            .owner_key
            .as_ref()
            .ok_or_else(|| config("the Keeper configuration has no valid appOwnerPublicKey"))?;
        let (_, folder_key) = vault.folders.iter().find(|(uid, _)| uid == folder).ok_or_else(|| {
            config(format!("the folder {folder:?} is not shared with the application, or has no record yet"))
        })?;

        let random = &*self.random;
        let key = random_bytes(random, KEY_LENGTH)?;
        let mut uid = random_bytes(random, UID_LENGTH)?.expose().to_vec();
        // Keeper's tools would take a UID that starts with a hyphen for an option.
        uid[0] &= 0x7f;
        let payload = json!({
            "recordUid": BASE64_URL_SAFE_NO_PAD.encode(uid),
            "recordKey": BASE64_STANDARD.encode(encrypt_to(owner.expose(), key.expose(), random)?),
            "folderUid": folder,
            "folderKey": BASE64_STANDARD.encode(encrypt(folder_key, key.expose(), random)?),
            "data": BASE64_STANDARD.encode(self.seal(&key, data)?),
        });
        self.call("create_secret", payload).await.map(drop)
    }

    /// Stores the record's data, unless its revision is out of date.
    pub(super) async fn update(&self, record: &Record) -> Result<()> {
        let data = BASE64_URL_SAFE_NO_PAD.encode(self.seal(&record.key, &record.data)?);
        let payload = json!({"recordUid": record.uid, "revision": record.revision, "data": data});
        self.call("update_secret", payload).await.map(drop)
    }

    pub(super) async fn delete(&self, record: &Record) -> Result<()> {
        let body = self.call("delete_secret", json!({"recordUids": [record.uid]})).await?;
        let results = optional_list(&body, "records")?;
        if results.iter().any(|result| result["responseCode"] != "ok") {
            return Err(ProviderError::auth(format!("Keeper did not permit deleting {:?}", record.title())));
        }
        Ok(())
    }

    fn seal(&self, key: &SecretBytes, data: &Json) -> Result<Vec<u8>> {
        encrypt(key, SecretBytes::from(data.to_string()).expose(), &*self.random)
    }
}

pub(super) fn is_uid(key: &str) -> bool {
    decode(key).is_some_and(|bytes| bytes.len() == UID_LENGTH)
}

fn optional_list<'a>(object: &'a Json, field: &str) -> Result<&'a [Json]> {
    if object[field].is_null() { Ok(&[]) } else { list(object, field) }
}

fn open(object: &Json, field: &str, key: &SecretBytes) -> Result<SecretBytes> {
    let plain = decode(string(object, field)?).and_then(|sealed| decrypt(key, sealed.expose()));
    plain.ok_or_else(|| ProviderError::auth(format!("cannot decrypt the {field:?} field of the response")))
}

fn open_object(object: &Json, key: &SecretBytes) -> Result<Json> {
    let data = serde_json::from_slice(open(object, "data", key)?.expose()).ok();
    data.filter(Json::is_object).ok_or_else(|| malformed("data"))
}
