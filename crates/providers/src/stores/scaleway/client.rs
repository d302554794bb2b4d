//! Reading and pushing Scaleway secrets.

use std::collections::BTreeMap;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde_json::json;

use super::api::{Api, Secret, revision_of};
use crate::budget;
use crate::client::Method;
use crate::contract::{
    Address, Destination, Document, Find, Found, Leftover, PropertyRoot, ProviderError, Push, PushRef,
    Receipt, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config,
};
use crate::pattern::NamePattern;
use crate::property;
use crate::sjson::Rest;
use crate::stores::cloud::{
    empties_in_steps, inspect_property, lacks_properties, members, or, property_part, property_value,
    with_property, without_property,
};
use crate::stores::location::{backend, is_gone};

const LATEST_ENABLED: &str = "latest_enabled";
const PAGE_SIZE: usize = 50;

/// A key of the form `name:NAME` or `path:/FOLDER/NAME`.
struct Name<'a> {
    folder: Option<&'a str>,
    name: &'a str,
}

impl<'a> Name<'a> {
    fn parse(key: &'a str) -> Result<Self> {
        let (folder, name) = match key.split_once(':') {
            None => return Err(config("invalid secret reference: missing colon ':'")),
            Some(("name", name)) => (None, name),
            Some(("path", path)) => {
                let parts = path.rsplit_once('/').filter(|_| path.starts_with('/'));
                let (folder, name) = parts.ok_or_else(|| config("ref is not a path"))?;
                (Some(or(folder, "/")), name)
            }
            Some(("id", _)) => return Err(config("secrets can only be pushed or deleted by name or path")),
            Some(_) => return Err(config(format!("invalid secret reference: {key:?}"))),
        };
        if name.is_empty() {
            return Err(config("invalid secret reference: the name is empty"));
        }
        Ok(Self { folder, name })
    }
}

fn ambiguous(name: &str, remedy: &str) -> ProviderError {
    config(format!("several folders have a secret named {name:?}; {remedy}"))
}

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let id = match remote.key.strip_prefix("id:") {
            Some(id) => id.to_owned(),
            None => self.locate(&Name::parse(&remote.key)?).await?.ok_or_else(ProviderError::not_found)?.id,
        };
        let revision = match remote.version.parse::<u32>() {
            Ok(number) => Some(number.to_string()),
            Err(_) => self.revision(&id, or(&remote.version, LATEST_ENABLED)).await?,
        };
        let revision = revision.ok_or_else(ProviderError::not_found)?;
        let value = self.access(&id, &revision).await?.ok_or_else(ProviderError::not_found)?;
        Ok(Document::new(value).with_version(revision))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let path = &remote.property;
        if path.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        property::require(document.text()?, path, ProviderError::not_found).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        members(&self.value(document, remote)?, "failed to unmarshal secret")
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let mut filters: Vec<_> = find.tags.keys().map(|tag| ("tags", tag.as_str())).collect();
        filters.extend(find.path.as_deref().map(|path| ("path", path)));
        let mut found = budget::Found::default();
        let mut ids = BTreeMap::new();
        for Secret { id, name, .. } in self.list(&filters, PAGE_SIZE, |_| false).await? {
            if pattern.matches(&name).await?
                && let Some(value) = self.access(&id, LATEST_ENABLED).await?
            {
                // A secret that moves between two pages is listed twice.
                if *ids.entry(name.clone()).or_insert_with(|| id.clone()) != id {
                    return Err(ambiguous(&name, "set find.path"));
                }
                found.insert(name, value)?;
            }
        }
        Ok(found.into_map())
    }

    /// Lists one secret. A failure is inconclusive, because a key that cannot list may still read by ID.
    async fn validate(&self) -> Result<Validation> {
        let page = self.page(&[], 1, 1).await;
        Ok(page.map_or_else(|error| Validation::Undetermined(error.to_string()), |_| Validation::Ready))
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        if push.secret_key.is_empty() {
            return Err(config("the scaleway provider cannot push a whole Secret: set secretKey"));
        }
        let name = Name::parse(&push.remote.key)?;
        let value = property_value(push)?;
        let _writing = self.writing.lock().await;
        let Some(Secret { id, .. }) = self.locate(&name).await? else {
            let value = with_property(None, &push.remote.property, value)?;
            return self.add_version(&self.create(&name).await?, &value, None).await;
        };
        let (previous, current) = self.latest(&id).await?;
        let value = with_property(current.as_ref(), &push.remote.property, value)?;
        if current.as_ref() == Some(&value) { Ok(()) } else { self.add_version(&id, &value, previous).await }
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_value(remote, false).await.map(drop)
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let Some(Secret { id, .. }) = self.locate(&Name::parse(&remote.key)?).await? else {
            return Ok(false);
        };
        // An interrupted push leaves a secret without a version.
        Ok(self.revision(&id, "latest").await?.is_some())
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let name = Name::parse(&remote.key)?;
        // A bare name matches in any folder, and a push creates it in the root.
        let folder = match name.folder {
            Some(folder) => folder.to_owned(),
            None => self.locate(&name).await?.map(|secret| secret.path).unwrap_or_default(),
        };
        let backend = backend("scaleway", &self.secrets_url, &[("project", &self.project_id.to_lowercase())]);
        let path = format!("{}/{}", folder.trim_end_matches('/'), name.name);
        Ok(Address::new(backend, path, property_part(&remote.property)?))
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        Ok(self.locate(&Name::parse(&remote.key)?).await?.map(|secret| secret.id))
    }

    async fn lacks_value(&self, Destination { remote, .. }: &Destination) -> Result<bool> {
        let Some(secret) = self.locate(&Name::parse(&remote.key)?).await? else { return Ok(false) };
        Ok(lacks_properties(remote, self.latest(&secret.id).await?.1.as_ref()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(secret) = self.locate(&Name::parse(&push.remote.key)?).await? else {
            return Ok(Found::Absent);
        };
        inspect_property(push, self.latest(&secret.id).await?.1.as_ref(), push.bytes())
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool> {
        let Some(Secret { id, .. }) = self.locate(&Name::parse(key)?).await? else { return Ok(false) };
        empties_in_steps(self.latest(&id).await?.1.as_ref(), properties, without_property)
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        if is_gone(self, receipt, |address| address.backend == receipt.address.backend).await? {
            return Ok(None);
        }
        self.delete_value(&receipt.destination.remote, receipt.moved).await
    }
}

impl Api {
    /// Deletes a secret or one property of it, and returns what it left on purpose. If the value has only `moved` to
    /// another address, the secret's earlier versions are not destroyed.
    async fn delete_value(&self, remote: &PushRef, moved: bool) -> Result<Option<Leftover>> {
        let _writing = self.writing.lock().await;
        let Some(Secret { id, .. }) = self.locate(&Name::parse(&remote.key)?).await? else { return Ok(None) };
        if !remote.property.is_empty() {
            let (previous, current) = self.latest(&id).await?;
            match without_property(current.as_ref(), &remote.property)? {
                Rest::Unchanged => return Ok(None),
                Rest::Document(rest) => {
                    return self.add_version(&id, &rest.into(), previous).await.map(|()| None);
                }
                Rest::Nothing => {}
            }
        }
        if moved && self.revision(&id, "latest").await?.is_some_and(|number| number != "1") {
            return Ok(Some(Leftover::Irrecoverable));
        }
        match self.try_call("DeleteSecret", self.request(Method::DELETE, &[&id])?).await? {
            Some(response) if !matches!(response.body.expose().trim_ascii(), b"" | b"{}") => {
                Err(response.malformed())
            }
            _ => Ok(None),
        }
    }

    /// The first secret with exactly this name.
    async fn locate(&self, &Name { folder, name }: &Name<'_>) -> Result<Option<Secret>> {
        let mut filters = vec![("name", name)];
        filters.extend(folder.map(|folder| ("path", folder)));
        let is_match = |secret: &Secret| secret.name == name;
        // A name is unique only within its folder.
        let listed = self.list(&filters, 1, |secret| folder.is_some() && is_match(secret)).await?;
        let mut matches = listed.into_iter().filter(is_match);
        match (matches.next(), matches.next()) {
            (Some(_), Some(_)) => Err(ambiguous(name, "use path:/FOLDER/NAME")),
            (only, _) => Ok(only),
        }
    }

    async fn create(&self, name: &Name<'_>) -> Result<String> {
        let body =
            json!({"project_id": self.project_id, "name": name.name, "path": name.folder.unwrap_or("/")});
        let request = self.request(Method::POST, &[])?.json(&body);
        Ok(self.call("CreateSecret", request).await?.json::<Secret>()?.id)
    }

    /// The number and the value of the newest version.
    async fn latest(&self, id: &str) -> Result<(Option<String>, Option<SecretBytes>)> {
        let Some(revision) = self.revision(id, "latest").await? else { return Ok((None, None)) };
        let value = self.access(id, &revision).await?;
        Ok((Some(revision), value))
    }

    /// Adds a version and disables the `previous` one.
    async fn add_version(&self, id: &str, value: &SecretBytes, previous: Option<String>) -> Result<()> {
        let request = self.request(Method::POST, &[id, "versions"])?;
        let request = request.json(&json!({"data": BASE64_STANDARD.encode(value)}));
        revision_of(&self.call("CreateSecretVersion", request).await?)?;
        if let Some(previous) = &previous {
            let request =
                self.request(Method::POST, &[id, "versions", previous, "disable"])?.json(&json!({}));
            revision_of(&self.call("DisableSecretVersion", request.idempotent(true)).await?)?;
        }
        Ok(())
    }
}
