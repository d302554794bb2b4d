//! Reads values and tags.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::Value as Json;

use super::client::{Client, Kind, Object, id_suffix};
use super::jwk;
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, config,
};
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::{self, Tags};

/// Times that appear among the tags: their fields and their tag names.
const ATTRIBUTES: [(&str, &str); 4] = [
    ("exp", "attribute.expires"),
    ("created", "attribute.created"),
    ("updated", "attribute.updated"),
    ("nbf", "attribute.notBefore"),
];

impl Client {
    async fn read(&self, remote: RemoteKey) -> Result<Option<Document>> {
        let object = Object::parse(&remote.key)?;
        let Some(bundle) = self.get(object, &remote.version).await? else { return Ok(None) };
        let content = match object.kind {
            _ if remote.metadata => cloud::tags_json(self.metadata(&bundle)),
            Kind::Secret => cloud::string(&bundle, "value")?.to_owned().into(),
            Kind::Certificate => cloud::binary(&bundle, "cer")?,
            Kind::Key => jwk::encode(&bundle["key"], self.spec.use_azure_sdk)?.into(),
        };
        Ok(Some(Document::new(content).with_version(id_suffix(&bundle)?)))
    }

    fn metadata(&self, bundle: &Json) -> Tags {
        let mut tags = cloud::tags_of(&bundle["tags"]);
        if !self.spec.use_azure_sdk {
            let time =
                |field| Timestamp::from_second(bundle["attributes"][field].as_i64()?).ok().map(rfc3339);
            tags.extend(
                ATTRIBUTES.into_iter().filter_map(|(field, tag)| Some((tag.to_owned(), time(field)?))),
            );
        }
        tags
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(remote.clone()).await?.ok_or_else(ProviderError::not_found)
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        let bundle = self.get(Object::parse(&remote.key)?, &remote.version).await?;
        Ok(bundle.and_then(|it| cloud::unix_time(&it["attributes"]["created"])))
    }

    fn value(&self, document: &Document, reference: &RemoteRef) -> Result<SecretBytes> {
        let RemoteRef { remote, property } = reference;
        if property.is_empty() {
            Ok(SecretBytes::clone(&document.content))
        } else if remote.metadata {
            tag(&stored_tags(document), property)
        } else if Object::parse(&remote.key)?.kind == Kind::Certificate {
            Err(config("a certificate has no properties; remove property"))
        } else {
            select(document.text()?, property, &remote.key)
        }
    }

    fn map(&self, document: &Document, reference: &RemoteRef) -> Result<SecretMap> {
        let RemoteRef { remote, property } = reference;
        let object = Object::parse(&remote.key)?;
        if object.kind != Kind::Secret {
            return Err(config(format!("cannot get use dataFrom to get {} secret", object.names().noun)));
        }
        let value = self.value(document, reference)?;
        if !remote.metadata {
            return cloud::members(&value, "error unmarshalling json data");
        }
        let tags = flatten(object.name, stored_tags(document));
        if property.is_empty() {
            return Ok(tags.into_iter().map(|(name, value)| (name, value.into())).collect());
        }
        // The tag exists. As in ESO, it is empty here if flattening has renamed it.
        let name = format!("{}_{property}", remote.key);
        let value = tag(&tags, &name).unwrap_or_else(|_| Vec::new().into());
        Ok([(name, value)].into())
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        let pattern = NamePattern::of(find).await?;
        let is_wanted = |item: &serde_json::Value| {
            let is_tagged = find.tags.iter().all(|(name, value)| item["tags"][name] == *value);
            is_tagged && item["attributes"]["enabled"] != false
        };
        let mut names = self.list_secrets(is_wanted).await?;
        names.retain(|name| find.is_in_path(name));
        let names = pattern.select(names).await?;
        cloud::read_all(names, |key| self.read(RemoteKey { key, ..RemoteKey::default() })).await
    }

    async fn validate(&self) -> Result<Validation> {
        self.authenticate().await.map(|()| Validation::Ready)
    }
}

/// Selects a property. Unlike in the other clouds, a path takes precedence over a member whose name has dots.
fn select(text: &str, path: &str, key: &str) -> Result<SecretBytes> {
    let found = property::get(text, path)?.or_else(|| cloud::dotted_member(text, path));
    found.map(Into::into).ok_or_else(|| {
        property::not_in(text, path, config(format!("property {path} does not exist in key {key}")))
    })
}

fn stored_tags(document: &Document) -> Tags {
    serde_json::from_slice(document.content.expose()).unwrap_or_default()
}

/// A tag by name or, for `TAG.PATH`, a property of a tag that holds JSON.
fn tag(tags: &Tags, name: &str) -> Result<SecretBytes> {
    if let Some(value) = tags.get(name) {
        return Ok(value.clone().into());
    }
    let nested = name.split_once('.').and_then(|(tag, path)| Some((tags.get(tag)?, path)));
    let (text, path) = nested.ok_or_else(|| config(format!("tag {name} does not exist")).absent())?;
    select(text, path, name)
}

/// Renames tags to `SECRET_TAG`, and the members of a tag that is an object of strings to `SECRET_TAG_MEMBER`.
fn flatten(secret: &str, tags: Tags) -> Tags {
    let mut flat = Tags::new();
    for (tag, value) in tags {
        match serde_json::from_str::<Option<BTreeMap<String, Option<String>>>>(&value) {
            Ok(members) => flat.extend(
                members
                    .into_iter()
                    .flatten()
                    .map(|(name, value)| (format!("{secret}_{tag}_{name}"), value.unwrap_or_default())),
            ),
            Err(_) => flat.extend([(format!("{secret}_{tag}"), value)]),
        }
    }
    flat
}
