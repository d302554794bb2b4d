//! Pushing fields. Items are edited as JSON, so that members unknown to Coffer survive.

use std::time::Duration;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::api::{Connect, is_id};
use super::item::{Item, Vault, label};
use crate::client::{Method, Response};
use crate::contract::{
    Address, Destination, Found, Leftover, ProviderError, Push, PushRef, Receipt, Result, SecretWriter,
    config,
};
use crate::stores::cloud::utf8;
use crate::stores::location::{backend, retract_if_present};

/// How often a write is polled, because Connect applies it asynchronously. The wait is at most five seconds.
const POLLS: u32 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Metadata {
    tags: Option<Vec<String>>,
    vault: String,
}

#[async_trait]
impl SecretWriter for Connect {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        if push.secret_key.is_empty() {
            return Err(config("the 1Password provider cannot push a whole Secret: set secretKey"));
        }
        let value = push.text()?;
        let metadata = push.metadata_spec::<Metadata>()?;
        let label = label(&push.remote.property);
        let field = json!({"id": "", "type": "CONCEALED", "label": label, "value": utf8(&value)?});

        let _writing = self.writing.lock().await;
        let Some(response) = self.find_item(&push.remote.key).await? else {
            let created = self.create(&push.remote.key, field, metadata).await;
            created.map_err(|error| error.context("error creating 1Password Item"))?;
            return self.wait_for(push.remote, Some(&value)).await;
        };

        let mut draft = Draft::new(&response)?;
        let tags = metadata.tags.filter(|tags| tags != draft.item.tags.as_deref().unwrap_or_default());
        match draft.item.position(label)? {
            Some(_) if tags.is_none() && draft.item.field(label)? == value => return Ok(()),
            Some(index) => draft.fields[index]["value"] = utf8(&value)?.into(),
            None => draft.fields.push(field),
        }
        draft.rest.extend(tags.map(|tags| ("tags".to_owned(), tags.into())));
        self.update(draft).await?;
        self.wait_for(push.remote, Some(&value)).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let _writing = self.writing.lock().await;
        let Some(response) = self.find_item(&remote.key).await? else { return Ok(()) };
        let mut draft = Draft::new(&response)?;
        let Some(index) = draft.item.position(label(&remote.property))? else { return Ok(()) };
        draft.fields.remove(index);
        if draft.is_empty() {
            let deleted = self.send("DeleteItem", self.request(Method::DELETE, &draft.item.path()?)).await;
            deleted.map_err(|error| error.context("error deleting 1Password Item"))?;
        } else {
            self.update(draft).await?;
        }
        self.wait_for(remote, None).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let Some(response) = self.find_item(&remote.key).await? else { return Ok(false) };
        let item: Item = response.json()?;
        Ok(remote.property.is_empty() || item.position(&remote.property) != Ok(None))
    }

    /// Resolves the address. Vault IDs are unique, so it names no server and equals that of an `onepasswordSDK`
    /// store.
    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        let PushRef { key, property } = &destination.remote;
        let address = |vault: &str, title: &str| Address::new(vault_backend(vault), title, label(property));
        if let [name] = &self.vaults[..]
            && !is_id(key)
        {
            return Ok(address(&self.only_vault.get(async { Ok(self.vault(name).await?.id) }).await?, key));
        }
        let Some(response) = self.find_item(key).await? else {
            return Ok(address(&self.home(&destination.metadata_spec::<Metadata>()?.vault).await?.id, key));
        };
        let item: Item = response.json()?;
        Ok(address(&item.vault.id, if item.id == *key { &item.title } else { key }))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(response) = self.find_item(&push.remote.key).await? else { return Ok(Found::Absent) };
        let label = label(&push.remote.property);
        // Built-in fields exist without a value.
        let value = response.json::<Item>()?.fields(label)?.remove(label).filter(|value| !value.is_empty());
        Ok(Found::by_value(push, value.as_ref().map(SecretBytes::expose)))
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        let mut is_searched = false;
        for name in &self.vaults {
            is_searched |= vault_backend(&self.vault(name).await?.id) == receipt.address.backend;
        }
        retract_if_present(self, receipt, |_| is_searched).await
    }
}

impl Connect {
    /// The vault of a new item: the one that the metadata names, or the first.
    async fn home(&self, wanted: &str) -> Result<Vault> {
        let name = self.vaults.iter().find(|name| wanted.is_empty() || *name == wanted);
        self.vault(name.ok_or_else(|| config(format!("metadata vault '{wanted}' not in provider vaults")))?)
            .await
    }

    async fn create(&self, title: &str, field: Json, Metadata { tags, vault }: Metadata) -> Result<()> {
        let vault = self.home(&vault).await?;
        let mut item =
            json!({"title": title, "category": "SERVER", "vault": {"id": vault.id}, "fields": [field]});
        if let Some(tags) = tags {
            item["tags"] = tags.into();
        }
        self.send("CreateItem", self.request(Method::POST, &vault.items_path()?).json(&item)).await.map(drop)
    }

    async fn update(&self, Draft { item, fields, mut rest }: Draft) -> Result<()> {
        rest.insert("fields".to_owned(), fields.into());
        let request = self.request(Method::PUT, &item.path()?).json(&rest.into());
        self.send("UpdateItem", request)
            .await
            .map(drop)
            .map_err(|error| error.context("error updating 1Password Item"))
    }

    /// Waits until reads show a write. Otherwise the next write would undo it or create a second item.
    async fn wait_for(&self, remote: &PushRef, expected: Option<&SecretBytes>) -> Result<()> {
        for _ in 0..POLLS {
            let item: Option<Item> =
                self.find_item(&remote.key).await?.map(|response| response.json()).transpose()?;
            let value = item.and_then(|item| item.field(&remote.property).ok());
            // A built-in field can remain, empty, after its removal.
            if value.as_ref() == expected
                || (expected.is_none() && value.is_some_and(|value| value.is_empty()))
            {
                return Ok(());
            }
            self.clock.sleep(POLL_INTERVAL).await;
        }
        Err(ProviderError::retryable(format!(
            "timed out waiting for the change to the 1Password item {:?}",
            remote.key
        )))
    }
}

fn vault_backend(id: &str) -> String {
    backend("1password", "", &[("vault", id)])
}

/// An item that is being edited.
struct Draft {
    item: Item,
    /// JSON objects, in the order of the item's fields.
    fields: Vec<Json>,
    rest: Map<String, Json>,
}

impl Draft {
    fn new(response: &Response) -> Result<Self> {
        let mut rest: Map<String, Json> = response.json()?;
        let fields = match rest.remove("fields").unwrap_or_default() {
            Json::Null => Vec::new(),
            Json::Array(fields) if fields.iter().all(Json::is_object) => fields,
            _ => return Err(response.malformed()),
        };
        Ok(Self { item: response.json()?, fields, rest })
    }

    /// Whether the item has no content. The unnamed section that Connect adds by itself does not count.
    fn is_empty(&self) -> bool {
        let unnamed = |section: &Json| {
            ["id", "label"].iter().all(|name| section[name].as_str().is_none_or(str::is_empty))
        };
        let mut sections = self.rest.get("sections").and_then(Json::as_array).into_iter().flatten();
        let urls = self.rest.get("urls").and_then(Json::as_array);
        self.fields.is_empty()
            && urls.is_none_or(Vec::is_empty)
            && self.item.files("").is_empty()
            && sections.all(unnamed)
    }
}
