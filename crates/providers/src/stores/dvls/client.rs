//! Reading credential entries, and setting and clearing their passwords.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::{Api, Location, uuid};
use crate::client::Method;
use crate::contract::{
    Address, Destination, Document, FailureKind, Found, Leftover, ProviderError, Push, PushRef, Receipt,
    RemoteKey, RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config,
    reject_property,
};
use crate::https::segment;
use crate::stores::cloud::{malformed, or, string, utf8};
use crate::stores::location::{backend, retract_if_present};

/// The properties of a credential entry, each with its member of `data`.
fn properties(entry: &Json) -> Option<&'static [(&'static str, &'static str)]> {
    Some(match entry["subType"].as_str().filter(|_| entry["type"] == "Credential")? {
        "Default" => &[("username", "username"), ("password", "password"), ("domain", "domain")],
        "AccessCode" => &[("password", "password")],
        "ApiKey" => &[("api-id", "apiId"), ("api-key", "apiKey"), ("tenant-id", "tenantId")],
        "AzureServicePrincipal" => {
            &[("client-id", "clientId"), ("client-secret", "clientSecret"), ("tenant-id", "tenantId")]
        }
        "ConnectionString" => &[("connection-string", "connectionString")],
        "PrivateKey" => &[
            ("username", "privateKeyOverrideUsername"),
            ("password", "privateKeyOverridePassword"),
            ("private-key", "privateKeyData"),
            ("public-key", "publicKeyData"),
            ("passphrase", "privateKeyPassPhrase"),
        ],
        _ => return None,
    })
}

impl Api {
    /// Splits a remote key into the ID of its vault and the rest. If the store names no vault, the key starts with the
    /// name or the ID of one.
    async fn split<'a>(&self, key: &'a str) -> Result<(String, &'a str)> {
        if let Some(vault) = &self.vault {
            return Ok((vault.clone(), key));
        }
        let separators = ['/', '\\'];
        let is_complete = |_: &(&str, &str)| key.split(separators).all(|part| !part.trim().is_empty());
        let Some((vault, rest)) = key.split_once(separators).filter(is_complete) else {
            return Err(config(format!("invalid key format: expected '<vault>/<entry>', got {key:?}")));
        };
        if rest.split_once(separators).is_some_and(|(first, _)| uuid(first).is_some()) {
            return Err(config(format!(
                "invalid key format: nothing may follow the entry's UUID in {key:?}"
            )));
        }
        Ok((self.vault_id(vault.trim()).await?, rest))
    }

    /// Resolves an entry's ID or its `FOLDER/NAME` in `vault`. `None` if only entries with similar names exist.
    async fn locate(&self, vault: String, key: &str) -> Result<Option<Location>> {
        if let Some(entry) = uuid(key) {
            return Ok(Some(Location { vault, entry }));
        }

        // The key is a folder and a name. The server separates folders with backslashes.
        let key = key.trim().replace('/', "\\");
        let (path, name) = key.rsplit_once('\\').unwrap_or(("", &key));
        if name.is_empty() {
            return Err(config("entry name cannot be empty"));
        }

        // Search for the name, and fail if an entry in the response lacks its type or name.
        let mut entries =
            self.list("ListEntries", &format!("/{vault}/entry"), &[("name", name), ("path", path)]).await?;
        for entry in &entries {
            string(entry, "type").and(string(entry, "name"))?;
        }
        // Keep the credential entries, which alone have properties, in the key's folder or below it.
        entries.retain(|entry| {
            let below = entry["path"].as_str().and_then(|folder| folder.strip_prefix(path));
            let is_inside = below.is_some_and(|rest| rest.is_empty() || rest.starts_with('\\'));
            properties(entry).is_some() && (path.is_empty() || is_inside)
        });
        if entries.is_empty() {
            return Err(ProviderError::not_found());
        }

        // An entry with a similar name must never be overwritten or deleted.
        entries.retain(|entry| entry["name"].as_str().map(str::to_lowercase) == Some(name.to_lowercase()));
        match &entries[..] {
            [] => Ok(None),
            [entry] => Ok(Some(Location { vault, entry: segment(string(entry, "id")?)? })),
            _ => Err(config(format!(
                "found {} credential entries named {name:?}; use the entry UUID to select one",
                entries.len()
            ))),
        }
    }

    /// The entry to change. One with a similar name does not count.
    async fn target(&self, key: &str) -> Result<(Location, Json)> {
        self.read(key, ProviderError::not_found()).await
    }

    async fn read(&self, key: &str, if_similar: ProviderError) -> Result<(Location, Json)> {
        let (vault, entry) = self.split(key).await?;
        let location = self.locate(vault, entry).await?.ok_or(if_similar)?;
        let entry: Json = self.entry("GetEntry", Method::GET, &location, None).await?.json()?;
        if string(&entry, "type").map(|_| properties(&entry))?.is_none() {
            return Err(config(format!("entry {key:?} is not a supported type of credential")));
        }
        if entry["data"].is_object() { Ok((location, entry)) } else { Err(malformed("data")) }
    }
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream may have read the similar entry, and its Secret must not be deleted.
        let similar = config(format!("no entry is named {:?}; use an entry's full name or UUID", remote.key));
        Ok(Document::new(self.read(&remote.key, similar).await?.1.to_string().into()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let property = or(&remote.property, "password");
        let value = self.map(document, remote)?.remove(property);
        value.ok_or_else(|| config(format!("property {property:?} not found in entry")).absent())
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        let entry: Json = serde_json::from_slice(document.content.expose()).map_err(|_| malformed("data"))?;
        let data =
            properties(&entry).into_iter().flatten().map(|(name, member)| (*name, &entry["data"][member]));
        let values = data.chain([("entry-id", &entry["id"]), ("entry-name", &entry["name"])]);
        let values =
            values.filter_map(|(name, value)| Some((name, value.as_str().filter(|text| !text.is_empty())?)));
        Ok(values.map(|(name, value)| (name.to_owned(), value.to_owned().into())).collect())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn check_property(&self, property: &str) -> Result<()> {
        if property == "password" { Ok(()) } else { reject_property(property) }
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let key = &push.remote.key;
        let value = push.text()?;
        if push.secret_key.is_empty() || value.is_empty() {
            return Err(config("a DVLS push requires a secretKey whose value is not empty"));
        }
        match self.set_password(key, utf8(&value)?).await {
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => {
                Err(config(format!("entry {key:?} not found: entry must exist before pushing secrets")))
            }
            result => result,
        }
    }

    /// Removes only the entry's password, because a push never creates an entry.
    async fn delete(&self, remote: &PushRef) -> Result<()> {
        is_present(self.set_password(&remote.key, "").await).map(drop)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        is_present(self.target(&remote.key).await)
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let canonical = |id: &str| id.replace('-', "").to_lowercase();
        let (vault, key) = self.split(&remote.key).await?;
        let entry = match self.locate(vault.clone(), key).await {
            Ok(Some(Location { entry, .. })) => canonical(&entry),
            // A push to a missing entry fails, so no receipt has this address.
            Ok(None) | Err(ProviderError { kind: FailureKind::NotFound, .. }) => key.to_owned(),
            Err(error) => return Err(error),
        };
        Ok(Address::new(backend("dvls", &self.base, &[("vault", &canonical(&vault))]), entry, ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let entry = match self.target(&push.remote.key).await {
            Err(ProviderError { kind: FailureKind::NotFound, .. }) => return Ok(Found::Absent),
            target => target?.1,
        };
        Ok(match entry["data"]["password"].as_str().filter(|_| has_password(&entry)) {
            // The entry may have a password that the login is not allowed to view.
            None => Found::Foreign,
            Some("") => Found::Absent,
            Some(password) => Found::by_value(push, Some(password.as_bytes())),
        })
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        retract_if_present(self, receipt, |address| address.backend == receipt.address.backend).await
    }
}

impl Api {
    async fn set_password(&self, key: &str, password: &str) -> Result<()> {
        let (location, mut entry) = self.target(key).await?;
        if !has_password(&entry) {
            return Err(config(format!("cannot set secret for credential subtype {}", entry["subType"])));
        }
        if entry["data"]["password"] == password {
            return Ok(());
        }
        entry["data"]["password"] = password.into();
        let name = string(&entry, "name")?;
        let [description, path] =
            ["description", "path"].map(|field| entry[field].as_str().unwrap_or_default());
        let body = json!({"name": name, "description": description, "path": path, "tags": entry["tags"], "data": entry["data"]});
        self.entry("UpdateEntry", Method::PUT, &location, Some(&body)).await.map(drop)
    }
}

fn is_present<T>(result: Result<T>) -> Result<bool> {
    match result {
        Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(false),
        result => result.map(|_| true),
    }
}

fn has_password(entry: &Json) -> bool {
    matches!(entry["subType"].as_str(), Some("Default" | "AccessCode"))
}
