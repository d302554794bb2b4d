//! Reading and pushing Keeper records.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use prost::Message as _;
use serde_json::{Value as Json, json};

use super::Spec;
use super::api::Api;
use super::content::{Content, Values};
use super::vault::{Record, is_uid};
use crate::budget;
use crate::contract::{
    Address, Destination, Document, Find, Found, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result,
    SecretMap, SecretWriter, SecretsClient, Validation, config, reject_property,
};
use crate::pattern::NamePattern;
use crate::stores::cloud::{malformed, utf8};
use crate::stores::location::{backend, fingerprint};

/// Pushes create records of this type, and change no others.
const PUSHED_TYPE: &str = "externalSecrets";

pub(super) struct Client {
    pub(super) api: Api,
    pub(super) spec: Spec,
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, RemoteKey { key, .. }: &RemoteKey) -> Result<Document> {
        let mut found = None;
        let mut failure = None;
        if is_uid(key) {
            let vault = self.api.list(&[key]).await?;
            found = vault.records.into_iter().find(|record| record.uid == *key);
            failure = vault.failure;
        }
        if found.is_none() && self.spec.get_by_title_fallback {
            let vault = self.api.list(&[]).await?;
            found = unique(vault.records, key)?;
            failure = vault.failure;
        }

        let missing = format!("no record {key:?} found");
        let record = found.ok_or_else(|| match failure {
            Some(error) => error.context(&format!("{missing} among those that can be read")),
            None if is_uid(key) || self.spec.get_by_title_fallback => ProviderError::not_found(),
            // Nothing was looked up, so a record with that title may exist.
            None => config(format!("{key:?} is no record UID; set getByTitleFallback to read by title")),
        })?;
        let content = self.api.content(&record).await?;
        Ok(Document::new(content.encode_to_vec().into()).with_version(record.revision.to_string()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        match remote.property.as_str() {
            "" => values(document)?.to_json(),
            name => values(document)?.property(name),
        }
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        match remote.property.as_str() {
            "" => values(document)?.all(),
            name => Ok([(name.to_owned(), self.value(document, remote)?)].into()),
        }
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        if find.name.is_none() {
            return Err(config("find in Keeper requires 'name'"));
        }
        let pattern = NamePattern::of(find).await?;
        let mut found = budget::Found::default();
        let vault = self.api.list(&[]).await?;
        if let Some(error) = vault.failure {
            return Err(error.context("a record that cannot be read may match"));
        }
        for record in vault.records {
            if pattern.matches(record.title()).await? {
                let value = Values::new(self.api.content(&record).await?)?.to_json()?;
                found.insert_unique(record.title().to_owned(), value, "give the records different titles")?;
            }
        }
        Ok(found.into_map())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        if push.secret_key.is_empty() {
            return Err(config("pushing a whole Secret is not supported by Keeper"));
        }
        let target = Target::parse(push.remote)?;
        let value = push.text()?;
        let mut vault = self.api.list(&[]).await?;
        if let Some(mut record) = target.record(std::mem::take(&mut vault.records))? {
            let before = record.data.clone();
            target.set(&mut record.data, utf8(&value)?)?;
            return if record.data == before { Ok(()) } else { self.api.update(&record).await };
        }
        if self.spec.folder_id.is_empty() {
            return Err(config(
                "folderID must be set on the SecretStore to create a new Keeper Security record",
            ));
        }
        let mut data = json!({"type": PUSHED_TYPE, "title": target.title, "fields": []});
        target.set(&mut data, utf8(&value)?)?;
        self.api.create(&vault, &self.spec.folder_id, &data).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let target = Target::parse(remote)?;
        let vault = self.api.list(&[]).await?;
        let Some(mut record) = target.record(vault.records)? else {
            // The title of a record that cannot be read is unknown.
            return vault.failure.map_or(Ok(()), |error| Err(error.context("the record may still exist")));
        };
        let Some(position) = target.position(&record.data) else { return Ok(()) };
        let fields = list_mut(&mut record.data[target.section()])?;
        // A push writes only the first value of a field.
        let values = list_mut(&mut fields[position]["value"])?;
        match &mut values[..] {
            [first, _, ..] => *first = "".into(),
            _ => drop(fields.remove(position)),
        }
        if is_empty(&record) { self.api.delete(&record).await } else { self.api.update(&record).await }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let target = Target::parse(remote)?;
        let record = target.record(self.api.list(&[]).await?.records)?;
        Ok(record.is_some_and(|record| target.position(&record.data).is_some()))
    }

    /// Resolves where a push goes. A title is searched in all that the Keeper application can see, so `folderID` is no
    /// part of the address. A digest of the application's key, which is the same for all its devices, is.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let target = Target::parse(remote)?;
        let backend = backend("keeper", &format!("https://{}", self.api.host), &[]);
        let address = Address::new(backend, target.title, target.standard.unwrap_or(target.label));
        Ok(Address { fingerprint: fingerprint(self.api.app_key.expose()), ..address })
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let target = Target::parse(push.remote)?;
        let records = self.api.list(&[]).await?.records;
        let is_taken = records.iter().any(|record| record.title() == target.title);
        let Some(record) = target.record(records)? else {
            // A second record with the title would make the first unreadable by title.
            return Ok(if is_taken { Found::Foreign } else { Found::Absent });
        };
        let Some(position) = target.position(&record.data) else { return Ok(Found::Absent) };
        let stored = record.data[target.section()][position]["value"][0].as_str().unwrap_or_default();
        Ok(Found::by_value(push, Some(stored.as_bytes())).with_marker(true))
    }
}

/// The field that a push writes.
struct Target<'a> {
    title: &'a str,
    label: &'a str,
    /// The type of a standard field; `None` for a custom field.
    standard: Option<&'static str>,
}

impl<'a> Target<'a> {
    fn parse(PushRef { key, .. }: &'a PushRef) -> Result<Self> {
        let parts = key.split_once('/').filter(|(_, label)| !label.contains('/'));
        let (title, label) =
            parts.ok_or_else(|| config(format!("remoteKey {key:?} must have the form TITLE/FIELD")))?;
        let lower = label.to_lowercase();
        let types = [("login", "login"), ("username", "login"), ("password", "password"), ("url", "url")];
        let standard = types.into_iter().find(|(word, _)| lower.contains(word)).map(|(_, kind)| kind);
        Ok(Self { title, label, standard })
    }

    fn record(&self, mut records: Vec<Record>) -> Result<Option<Record>> {
        records.retain(|record| record.data["type"] == PUSHED_TYPE);
        unique(records, self.title)
    }

    fn section(&self) -> &'static str {
        if self.standard.is_some() { "fields" } else { "custom" }
    }

    fn position(&self, data: &Json) -> Option<usize> {
        data[self.section()].as_array()?.iter().position(|field| match self.standard {
            Some(kind) => field["type"] == kind,
            None => field["label"] == self.label,
        })
    }

    /// Replaces the field's first value, or adds the field.
    fn set(&self, data: &mut Json, value: &str) -> Result<()> {
        let position = self.position(data);
        let fields = list_mut(&mut data[self.section()])?;
        let Some(position) = position else {
            fields.push(match self.standard {
                Some(kind) => json!({"type": kind, "value": [value]}),
                None => json!({"type": "secret", "label": self.label, "value": [value]}),
            });
            return Ok(());
        };
        let values = list_mut(&mut fields[position]["value"])?;
        match values.first_mut() {
            None => values.push(value.into()),
            Some(Json::String(first)) => value.clone_into(first),
            Some(_) => return Err(config(format!("the field {:?} does not hold text", self.label))),
        }
        Ok(())
    }
}

/// Whether deleting the record would lose nothing.
fn is_empty(record: &Record) -> bool {
    let has_items = |list: &Json| list.as_array().is_some_and(|items| !items.is_empty());
    let mut fields =
        ["fields", "custom"].into_iter().filter_map(|section| record.data[section].as_array()).flatten();
    !fields.any(|field| has_items(&field["value"]))
        && record.data["notes"].as_str().is_none_or(str::is_empty)
        && !record.has_files()
}

fn list_mut(list: &mut Json) -> Result<&mut Vec<Json>> {
    if list.is_null() {
        *list = json!([]);
    }
    list.as_array_mut().ok_or_else(|| malformed("data"))
}

fn unique(mut records: Vec<Record>, title: &str) -> Result<Option<Record>> {
    records.retain(|record| record.title() == title);
    if records.len() > 1 {
        Err(config(format!("more than one record has the title {title:?}")))
    } else {
        Ok(records.pop())
    }
}

fn values(document: &Document) -> Result<Values> {
    Values::new(Content::decode(document.content.expose()).map_err(|_| malformed("data"))?)
}
