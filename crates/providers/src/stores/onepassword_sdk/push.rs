//! Writing fields of items.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::client::{Client, Freshness, ambiguous, is_id};
use super::item::{Field, Item};
use crate::contract::{
    Address, Destination, Found, Leftover, Push, PushRef, Receipt, Result, SecretMap, SecretWriter, config,
};
use crate::stores::cloud::{or, utf8};
use crate::stores::location::{backend, retract_if_present};

const DEFAULT_LABEL: &str = "password";

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    tags: Option<Vec<String>>,
    field_type: String,
}

impl Client {
    async fn target(&self, remote: &PushRef, operation: &str) -> Result<Option<Item>> {
        if self.environment.is_some() {
            return Err(config(format!("1Password Environment is read-only: {operation} is not supported")));
        }
        self.find_item(&remote.key, Freshness::Current).await
    }

    async fn write(&self, method: &str, parameters: Json) -> Result<()> {
        let result = self.session.invoke(method, &parameters).await;
        self.cache.clear();
        result.map(drop).map_err(|error| error.context("failed to write item"))
    }

    /// Removes one field or all, and the item if nothing else is in it.
    async fn remove(&self, remote: &PushRef, label: Option<&str>) -> Result<()> {
        let Some(mut item) = self.target(remote, "DeleteSecret").await? else { return Ok(()) };
        match label {
            Some(label) => {
                let Some(index) = position(&item, label)? else { return Ok(()) };
                item.fields.remove(index);
            }
            None if item.fields.is_empty() => return Ok(()),
            None => item.fields.clear(),
        }
        if matches!(&item.sections[..], [section] if section["id"] == "" && section["title"] == "") {
            item.sections.clear();
        }
        if item.is_empty() {
            self.write("ItemsDelete", json!({"vault_id": self.vault_id, "item_id": item.id})).await
        } else {
            self.write("ItemsPut", json!({"item": item})).await
        }
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let Metadata { tags, field_type } = push.metadata_spec()?;
        let field = |label: &str, value: &SecretBytes| {
            utf8(value).map(|text| Field::new(label, text, sdk_field_type(&field_type)))
        };
        let fields: Vec<_> = match label(push.secret_key, push.remote) {
            None => push.text_data()?.iter().map(|(key, value)| field(key, value)).collect::<Result<_>>()?,
            Some(label) => vec![field(label, &push.text()?)?],
        };

        let Some(before) = self.target(push.remote, "PushSecret").await? else {
            let item = json!({
                "category": "Server", "vaultId": self.vault_id, "title": push.remote.key,
                "fields": fields, "tags": tags.unwrap_or_default(),
            });
            return self.write("ItemsCreate", json!({"params": item})).await;
        };

        let mut item = before.clone();
        item.tags = tags.unwrap_or(item.tags);
        if push.secret_key.is_empty() {
            item.fields.retain(|field| push.secret.data.contains_key(&field.title));
        }
        for field in fields {
            match position(&item, &field.title)? {
                Some(index) => {
                    item.fields[index].value = field.value;
                    item.fields[index].field_type = field.field_type;
                }
                None => item.fields.push(field),
            }
        }
        if item == before { Ok(()) } else { self.write("ItemsPut", json!({"item": item})).await }
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.remove(remote, Some(or(&remote.property, DEFAULT_LABEL))).await
    }

    async fn delete_at(
        &self,
        Destination { remote, secret_key, .. }: &Destination,
    ) -> Result<Option<Leftover>> {
        self.remove(remote, label(secret_key, remote)).await.map(|()| None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let Some(item) = self.target(remote, "SecretExists").await? else { return Ok(false) };
        Ok(remote.property.is_empty() || item.fields.iter().any(|field| field.title == remote.property))
    }

    /// Resolves where a push goes. Vault IDs are unique, so the address equals the one through an `onepassword` store.
    async fn address_of(&self, Destination { remote, secret_key, .. }: &Destination) -> Result<Address> {
        let item = if is_id(&remote.key) { self.target(remote, "PushSecret").await? } else { None };
        let title = item.as_ref().map_or(&remote.key, |item| &item.title);
        let backend = backend("1password", "", &[("vault", &self.vault_id)]);
        Ok(Address::new(backend, title, label(secret_key, remote).unwrap_or_default()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(item) = self.target(push.remote, "SecretExists").await? else { return Ok(Found::Absent) };
        let Some(label) = label(push.secret_key, push.remote) else {
            let fields = item.fields.iter().map(|field| (field.title.clone(), field.value.clone().into()));
            let equal = item.fields.len() == push.secret.data.len()
                && push.secret.data == fields.collect::<SecretMap>();
            return Ok(if item.fields.is_empty() { Found::Absent } else { Found::present(push, equal) });
        };
        let value = position(&item, label)?.map(|index| item.fields[index].value.as_bytes());
        // Built-in fields exist without a value.
        Ok(Found::by_value(push, value.filter(|value| !value.is_empty())))
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        retract_if_present(self, receipt, |address| address.backend == receipt.address.backend).await
    }
}

/// The field that an entry writes, or `None` if a whole Secret replaces all fields.
fn label<'a>(secret_key: &str, remote: &'a PushRef) -> Option<&'a str> {
    (!secret_key.is_empty()).then(|| or(&remote.property, DEFAULT_LABEL))
}

/// The index of the only field with this label.
fn position(item: &Item, label: &str) -> Result<Option<usize>> {
    let mut matches = (0..item.fields.len()).filter(|index| item.fields[*index].title == label);
    let first = matches.next();
    if matches.next().is_some() { Err(ambiguous(label)) } else { Ok(first) }
}

fn sdk_field_type(name: &str) -> &'static str {
    match name.to_lowercase().as_str() {
        "text" | "string" => "Text",
        "email" => "Email",
        "url" => "Url",
        "phone" => "Phone",
        "date" => "Date",
        "monthyear" => "MonthYear",
        _ => "Concealed",
    }
}
