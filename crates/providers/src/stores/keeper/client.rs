//! Reading and pushing Keeper records.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use prost::Message as _;
use serde_json::{Value as Json, json};

use super::Spec;
use super::api::Api;
use super::content::{Content, Values};
use super::vault::{Record, is_uid};
use crate::contract::{
    Document, Find, ProviderError, Push, PushRef, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter,
    SecretsClient, Validation, config,
};
use crate::stores::cloud::{malformed, name_pattern, utf8};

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
        if is_uid(key) {
            found = self.api.list(&[key]).await?.records.into_iter().find(|record| record.uid == *key);
        }
        if found.is_none() && self.spec.get_by_title_fallback {
            found = unique(self.api.list(&[]).await?.records, key)?;
        }
        // Not `NotFound`: upstream applies no deletion policy to this provider.
        let record = found.ok_or_else(|| ProviderError::Retryable(format!("no record {key:?} found")))?;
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
        if find.name.is_none() || find.path.is_some() || !find.tags.is_empty() {
            return Err(config("find in Keeper requires 'name' and supports neither 'path' nor 'tags'"));
        }
        let (pattern, mut found) = (name_pattern(find)?, SecretMap::new());
        for record in self.api.list(&[]).await?.records {
            if pattern.is_match(record.title()) {
                found.insert(
                    record.title().to_owned(),
                    Values::new(self.api.content(&record).await?)?.to_json()?,
                );
            }
        }
        Ok(found)
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

#[async_trait]
impl SecretWriter for Client {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        if push.secret_key.is_empty() {
            return Err(config("pushing a whole Secret is not supported by Keeper"));
        }
        let (target, value) = (Target::parse(push.remote)?, push.value()?);
        let mut vault = self.api.list(&[]).await?;
        if let Some(mut record) = target.record(std::mem::take(&mut vault.records))? {
            let before = record.data.clone();
            target.set(&mut record.data, utf8(&value)?)?;
            return if record.data == before { Ok(()) } else { self.api.update(&record).await };
        }
        let mut data = json!({"type": PUSHED_TYPE, "title": target.title, "fields": []});
        target.set(&mut data, utf8(&value)?)?;
        self.api.create(&vault, &self.spec.folder_id, &data).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        match Target::parse(remote)?.record(self.api.list(&[]).await?.records)? {
            Some(record) => self.api.delete(&record).await,
            None => Ok(()),
        }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let target = Target::parse(remote)?;
        let record = target.record(self.api.list(&[]).await?.records)?;
        Ok(record.is_some_and(|record| target.position(&record.data).is_some()))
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
