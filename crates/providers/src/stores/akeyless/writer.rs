//! Pushing to static secrets, each of which holds a JSON object.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::json;

use super::api::{Api, Item};
use super::reader::STATIC_SECRET;
use crate::contract::{Push, PushRef, Result, SecretWriter, config};
use crate::stores::cloud::utf8;
use crate::{go_json, json};

/// Marks the items that a push created. Only those are deleted.
const MANAGED_TAG: &str = "k8s-external-secrets";

/// The members of an object, with each value as JSON.
type Members = BTreeMap<String, String>;

#[async_trait]
impl SecretWriter for Api {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let PushRef { key, property } = push.remote;
        let values = match property.as_str() {
            "" => push.secret.data.clone(),
            _ => [(property.clone(), push.value()?)].into(),
        };
        let current = match self.describe(key).await? {
            Some(item) => Some(self.members(key, &item).await?),
            None => None,
        };
        let mut members = current.clone().unwrap_or_default();
        for (name, value) in values {
            members.insert(name, go_json::string(utf8(&value)?.as_bytes(), true));
        }
        match current {
            Some(current) if current == members => Ok(()),
            Some(_) => self.update(key, &members).await,
            None => {
                let body = json!({"name": key, "value": encode(&members), "tags": [MANAGED_TAG]});
                self.call("create-secret", body).await.map(drop)
            }
        }
    }

    async fn delete(&self, PushRef { key, property }: &PushRef) -> Result<()> {
        let is_managed = |item: &Item| item.item_tags.iter().flatten().any(|tag| tag == MANAGED_TAG);
        let Some(item) = self.describe(key).await?.filter(is_managed) else { return Ok(()) };
        if !property.is_empty() {
            let mut members = self.members(key, &item).await?;
            let removed = members.remove(property).is_some();
            if !members.is_empty() {
                return if removed { self.update(key, &members).await } else { Ok(()) };
            }
        }
        self.call("delete-item", json!({"name": key})).await.map(drop)
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        match self.describe(key).await? {
            Some(item) if !property.is_empty() => Ok(self.members(key, &item).await?.contains_key(property)),
            item => Ok(item.is_some()),
        }
    }
}

impl Api {
    async fn members(&self, key: &str, item: &Item) -> Result<Members> {
        if item.item_type != STATIC_SECRET {
            return Err(config(format!("cannot push to {key}: it is not a static secret")));
        }
        let content = self.content(key, STATIC_SECRET, 0).await?;
        let canonical = json::canonical(utf8(&content)?, json::Numbers::Raw, true).unwrap_or_default();
        let members = json::members(&canonical);
        let members =
            members.ok_or_else(|| config("failed to unmarshal remote secret: invalid JSON format"))?;
        Ok(members.into_iter().map(|(name, value)| (name, value.to_string())).collect())
    }

    async fn update(&self, key: &str, members: &Members) -> Result<()> {
        self.call("update-secret-val", json!({"name": key, "value": encode(members)})).await.map(drop)
    }
}

fn encode(members: &Members) -> String {
    let members =
        members.iter().map(|(name, value)| format!("{}:{value}", go_json::string(name.as_bytes(), true)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}
