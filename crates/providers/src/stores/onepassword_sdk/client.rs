//! Reading a vault or an Environment.

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use super::cache::Cache;
use super::item::{Item, Overview};
use super::session::{Session, decode};
use crate::budget;
use crate::contract::{
    Document, Find, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, config,
};
use crate::pattern::NamePattern;

pub(super) struct Client {
    pub(super) session: Session,
    pub(super) cache: Cache,
    /// The vault as the spec names it.
    vault: String,
    pub(super) vault_id: String,
    pub(super) environment: Option<String>,
}

/// Whether a read may be served from the cache.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Freshness {
    Cached,
    Current,
}

#[derive(Deserialize)]
struct Environment {
    variables: Vec<Variable>,
}

#[derive(Deserialize)]
struct Variable {
    name: String,
    value: String,
}

impl Client {
    pub(super) async fn new(
        session: Session,
        cache: Cache,
        vault: String,
        environment: String,
    ) -> Result<Self> {
        let environment = Some(environment).filter(|id| !id.is_empty());
        let mut vault_id = String::new();
        if environment.is_none() {
            let vaults = session.invoke("VaultsList", &json!({"params": null})).await;
            let vaults: Vec<Overview> =
                decode(&vaults.map_err(|error| error.context("failed to list vaults"))?)?;
            let found = vaults.into_iter().find(|found| found.title == vault || found.id == vault);
            vault_id = found.ok_or_else(|| ProviderError::retryable(format!("vault {vault} not found")))?.id;
        }
        Ok(Self { session, cache, vault, vault_id, environment })
    }

    async fn read<T: DeserializeOwned>(
        &self,
        method: &str,
        parameters: Json,
        freshness: Freshness,
    ) -> Result<T> {
        let request = format!("{method} {parameters}");
        if freshness == Freshness::Cached
            && let Some(response) = self.cache.get(&request)
        {
            return decode(&response);
        }
        let response = self.session.invoke(method, &parameters).await?;
        let result = decode(&response)?;
        self.cache.insert(request, response);
        Ok(result)
    }

    async fn list(&self, freshness: Freshness) -> Result<Vec<Overview>> {
        let items =
            self.read("ItemsList", json!({"vault_id": self.vault_id, "filters": []}), freshness).await;
        items.map_err(|error| error.context("failed to list items"))
    }

    async fn item(&self, id: &str, freshness: Freshness) -> Result<Item> {
        self.read("ItemsGet", json!({"vault_id": self.vault_id, "item_id": id}), freshness).await
    }

    /// The item with this ID or title. Only the vault's list can show that there is none.
    pub(super) async fn find_item(&self, name: &str, freshness: Freshness) -> Result<Option<Item>> {
        if is_id(name) {
            match self.item(name, freshness).await {
                Err(error) if is_missing(&error) => {}
                result => return result.map(Some),
            }
        }
        let mut items = self.list(freshness).await?;
        items.retain(|item| item.title == name || item.id == name);
        match &items[..] {
            [] => Ok(None),
            [item] => self.item(&item.id, freshness).await.map(Some),
            _ => Err(config(format!("found multiple items with name {name}"))),
        }
    }

    async fn variables(&self, id: &str) -> Result<SecretMap> {
        let Environment { variables } =
            self.read("EnvironmentsGetVariables", json!({"environment_id": id}), Freshness::Cached).await?;
        Ok(variables.into_iter().map(|Variable { name, value }| (name, value.into())).collect())
    }

    async fn add_files(&self, item: &Item, wanted: impl Fn(&str) -> bool, map: &mut SecretMap) -> Result<()> {
        for attributes in item.files.iter().map(|file| &file["attributes"]) {
            let Some(name) = attributes["name"].as_str().filter(|name| wanted(name)) else { continue };
            let parameters = json!({"vault_id": self.vault_id, "item_id": item.id, "attr": attributes});
            let content: Vec<u8> = self.read("ItemsFilesRead", parameters, Freshness::Cached).await?;
            add(map, name, content.into())?;
        }
        Ok(())
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        if let Some(id) = &self.environment {
            return self
                .variables(id)
                .await?
                .remove(&remote.key)
                .map(Document::new)
                .ok_or_else(key_not_found);
        }
        let reference =
            format!("op://{}/{}", self.vault, remote.key.strip_prefix('/').unwrap_or(&remote.key));
        let value: String =
            self.read("SecretsResolve", json!({"secret_reference": reference}), Freshness::Cached).await?;
        Ok(Document::new(value.into()))
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config("a secret reference has only one value"))
    }

    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        let property = remote.property.as_str();
        if let Some(id) = &self.environment {
            let mut variables = self.variables(id).await?;
            variables.retain(|name, _| property.is_empty() || name == property);
            return if variables.is_empty() && !property.is_empty() {
                Err(key_not_found())
            } else {
                Ok(variables)
            };
        }

        let item = self.find_item(&remote.remote.key, Freshness::Cached).await?.ok_or_else(key_not_found)?;
        let (is_file, label) = match property.split_once('/') {
            Some(("field", label)) => (false, label),
            Some(("file", label)) => (true, label),
            _ => (item.category == "Document", property),
        };
        let wanted = |name: &str| label.is_empty() || name == label;
        let mut map = SecretMap::new();
        if is_file {
            self.add_files(&item, wanted, &mut map).await?;
        } else {
            add_fields(&item, wanted, &mut map)?;
        }
        Ok(map)
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        if let Some(id) = &self.environment {
            let mut variables = self.variables(id).await?;
            variables.retain(|name, _| find.is_in_path(name));
            return pattern.select_values(variables).await;
        }
        let mut found = budget::Found::default();
        for Overview { id, title, tags } in self.list(Freshness::Cached).await? {
            if find.path.as_ref().is_none_or(|path| *path == title)
                && find.tags.keys().all(|tag| tags.contains(tag))
            {
                let item = self.item(&id, Freshness::Cached).await?;
                let files = item.files.iter().filter_map(|file| file["attributes"]["name"].as_str());
                let labels = Vec::from_iter(
                    item.fields.iter().map(|it| it.title.as_str()).chain(files).map(str::to_owned),
                );
                let labels = BTreeSet::from_iter(pattern.select(labels).await?);

                let wanted = |name: &str| labels.contains(name);
                let mut values = SecretMap::new();
                add_fields(&item, wanted, &mut values)?;
                self.add_files(&item, wanted, &mut values).await?;
                for (label, value) in values {
                    if found.contains_key(&label) {
                        return Err(ambiguous(&label));
                    }
                    found.insert(label, value)?;
                }
            }
        }
        Ok(found.into_map())
    }

    /// Makes no request, because the login has succeeded and service accounts have low rate limits.
    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }

    async fn current_version(&self, _: &str) -> Result<Option<String>> {
        Ok(None)
    }
}

fn add_fields(item: &Item, wanted: impl Fn(&str) -> bool, map: &mut SecretMap) -> Result<()> {
    let mut fields = item.fields.iter().filter(|field| wanted(&field.title));
    fields.try_for_each(|field| add(map, &field.title, field.value.clone().into()))
}

fn add(map: &mut SecretMap, label: &str, value: SecretBytes) -> Result<()> {
    map.insert(label.to_owned(), value).map_or(Ok(()), |_| Err(ambiguous(label)))
}

pub(super) fn ambiguous(label: &str) -> ProviderError {
    config(format!("found multiple labels with the same key '{label}'"))
}

/// The error for a missing item. It is not [`FailureKind::NotFound`](crate::contract::FailureKind::NotFound), because upstream applies no deletion policy
/// for this store.
fn key_not_found() -> ProviderError {
    ProviderError::retryable("key not found")
}

fn is_missing(error: &ProviderError) -> bool {
    let message = error.to_string().to_lowercase();
    message.contains("couldn't be found") || message.contains("resource not found")
}

pub(super) fn is_id(name: &str) -> bool {
    name.len() == 26 && name.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_lowercase())
}
