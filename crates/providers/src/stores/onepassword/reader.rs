//! Reading fields and files.

use async_trait::async_trait;
use coffer_types::SecretBytes;

use super::api::Connect;
use super::item::{Item, Part};
use crate::budget;
use crate::contract::{
    Document, Find, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation,
    absent_if, config,
};
use crate::pattern::NamePattern;

#[async_trait]
impl SecretsClient for Connect {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let response = self.find_item(&remote.key).await?.ok_or_else(|| {
            let message = format!("key not found in 1Password Vaults: {} in: {:?}", remote.key, self.vaults);
            // The 404 for an ID may be that of a proxy.
            absent_if(!super::api::is_id(&remote.key), ProviderError::retryable(message))
        })?;
        let version = response.json::<Item>()?.version.map(|version| version.to_string());
        Ok(Document::new(response.body).with_version(version.unwrap_or_default()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let item = parse(document)?;
        item.field(field_label(&item, remote)?)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let item = parse(document)?;
        item.fields(field_label(&item, remote)?)
    }

    /// Returns false, so that each property is read separately, because it decides which files are downloaded.
    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        let item = parse(&self.fetch(&remote.remote).await?)?;
        match item.part(&remote.property) {
            Part::Field(label) => item.field(label),
            Part::File(name) => match item.files(name).first() {
                Some(file) => self.download(file).await,
                None => {
                    Err(config(format!("error finding 1Password Document: '{}', '{name}'", item.title))
                        .absent())
                }
            },
        }
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        let item = parse(&self.fetch(&remote.remote).await?)?;
        match item.part(&remote.property) {
            Part::Field(label) => item.fields(label),
            Part::File(name) => {
                let mut files = SecretMap::new();
                for file in item.files(name) {
                    files.insert(file.name.clone(), self.download(file).await?);
                }
                Ok(files)
            }
        }
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;

        let mut found = budget::Found::default();
        for name in &self.vaults {
            let mut items: Vec<Item> =
                self.get("ListItems", &self.vault(name).await?.items_path()?).await?.json()?;
            items.retain(|item| selects(find, item));
            let mut in_vault = budget::Found::default();
            for summary in &items {
                self.collect(summary, &pattern, &found, &mut in_vault).await?;
            }
            for (label, value) in in_vault.into_map() {
                found.insert(label, value)?;
            }
        }
        Ok(found.into_map())
    }

    async fn validate(&self) -> Result<Validation> {
        for name in &self.vaults {
            self.vault(name).await?;
        }
        Ok(Validation::Ready)
    }
}

impl Connect {
    /// Adds the matching files and fields of an item to `found`, except the names that an `earlier` vault has.
    async fn collect(
        &self,
        summary: &Item,
        pattern: &NamePattern,
        earlier: &budget::Found,
        found: &mut budget::Found,
    ) -> Result<()> {
        const REMEDY: &str = "name one item in find.path, or narrow find.name";
        for file in summary.files("") {
            if pattern.matches(&file.name).await? && !earlier.contains_key(&file.name) {
                found.insert_unique(file.name.clone(), self.download(file).await?, REMEDY)?;
            }
        }
        let item: Item = self.get("GetItem", &summary.path()?).await?.json()?;
        for (label, value) in pattern.select_values(item.fields("")?).await? {
            if !earlier.contains_key(&label) {
                found.insert_unique(label, value, REMEDY)?;
            }
        }
        Ok(())
    }
}

fn selects(find: &Find, item: &Item) -> bool {
    find.path.as_ref().is_none_or(|title| *title == item.title)
        && find.tags.keys().all(|tag| item.tags.iter().flatten().any(|own| own == tag))
}

fn parse(document: &Document) -> Result<Item> {
    serde_json::from_slice(document.content.expose())
        .map_err(|_| config("the document is not a 1Password item"))
}

fn field_label<'a>(item: &Item, remote: &'a RemoteRef) -> Result<&'a str> {
    match item.part(&remote.property) {
        Part::Field(label) => Ok(label),
        Part::File(_) => Err(config("a fetched 1Password item does not include its files")),
    }
}
