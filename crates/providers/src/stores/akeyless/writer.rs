//! Pushing to static secrets, each of which holds a JSON object.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::json;

use super::api::{Api, Item, origin};
use super::reader::STATIC_SECRET;
use crate::contract::{Address, Destination, Found, Leftover, Push, PushRef, Result, SecretWriter, config};
use crate::stores::cloud::{or, utf8};
use crate::stores::location::{backend, fingerprint};
use crate::{go_json, json};

/// Marks the items that a push created. Only those are deleted.
const MANAGED_TAG: &str = "k8s-external-secrets";

/// The members of an object, with each value as JSON.
type Members = BTreeMap<String, String>;

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let key = &push.remote.key;
        let pushed = pushed_members(push)?;
        let _writing = self.writing.lock().await;
        let current = match self.describe(key).await? {
            Some(item) => Some(self.members(key, &item).await?),
            None => None,
        };
        let mut members = current.clone().unwrap_or_default();
        members.extend(pushed);
        match current {
            Some(current) if current == members => Ok(()),
            Some(_) => self.update(key, &members).await,
            None => {
                let body = json!({"name": key, "value": encode(&members), "tags": [MANAGED_TAG]});
                self.call("create-secret", body).await.map(drop)
            }
        }
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        let PushRef { key, property } = &destination.remote;
        let _writing = self.writing.lock().await;
        let Some(item) = self.describe(key).await? else { return Ok(None) };
        if !is_managed(&item) {
            return Ok(Some(Leftover::Untagged));
        }
        if !property.is_empty() {
            let mut members = self.members(key, &item).await?;
            let removed = members.remove(property).is_some();
            if !members.is_empty() {
                return if removed { self.update(key, &members).await.map(|()| None) } else { Ok(None) };
            }
        }
        self.call("delete-item", json!({"name": key})).await.map(|_| None)
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        match self.describe(key).await? {
            Some(item) if !property.is_empty() => Ok(self.members(key, &item).await?.contains_key(property)),
            item => Ok(item.is_some()),
        }
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let backend = backend("akeyless", &origin(&self.url)?, &[]);
        let address =
            Address::new(backend, format!("/{}", remote.key.trim_start_matches('/')), &remote.property);
        // All accounts share the public API. One account has many access IDs, so an ID does not name it.
        Ok(Address { fingerprint: fingerprint(self.access_id.expose()), ..address })
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let PushRef { key, property } = push.remote;
        let Some(item) = self.describe(key).await? else { return Ok(Found::Absent) };
        if item.item_type != STATIC_SECRET {
            return Ok(Found::Foreign);
        }
        let found = match parse(&self.content(key, STATIC_SECRET, 0).await?) {
            None => Found::Foreign,
            Some(members) if !property.is_empty() && !members.contains_key(property) => Found::Absent,
            Some(members) => {
                let is_stored =
                    |pushed: Members| pushed.iter().all(|(name, value)| members.get(name) == Some(value));
                Found::present(push, pushed_members(push).is_ok_and(is_stored))
            }
        };
        // A push may change an untagged item, where only the value is evidence.
        Ok(if is_managed(&item) { found.with_marker(true) } else { found })
    }
}

impl Api {
    async fn members(&self, key: &str, item: &Item) -> Result<Members> {
        if item.item_type != STATIC_SECRET {
            return Err(config(format!("cannot push to {key}: it is not a static secret")));
        }
        parse(&self.content(key, STATIC_SECRET, 0).await?)
            .ok_or_else(|| config("failed to unmarshal remote secret: invalid JSON format"))
    }

    async fn update(&self, key: &str, members: &Members) -> Result<()> {
        self.call("update-secret-val", json!({"name": key, "value": encode(members)})).await.map(drop)
    }
}

fn is_managed(item: &Item) -> bool {
    item.item_tags.iter().flatten().any(|tag| tag == MANAGED_TAG)
}

/// The members that a push merges into its item.
fn pushed_members(push: &Push<'_>) -> Result<Members> {
    let values = match or(&push.remote.property, push.secret_key) {
        "" => push.text_data()?.clone(),
        name => [(name.to_owned(), push.text()?)].into(),
    };
    values
        .into_iter()
        .map(|(name, value)| Ok((name, go_json::string(utf8(&value)?.as_bytes(), true))))
        .collect()
}

fn parse(content: &SecretBytes) -> Option<Members> {
    let canonical = json::canonical(utf8(content).ok()?, true)?;
    Some(json::members(&canonical)?.into_iter().map(|(name, value)| (name, value.to_string())).collect())
}

fn encode(members: &Members) -> String {
    let members =
        members.iter().map(|(name, value)| format!("{}:{value}", go_json::string(name.as_bytes(), true)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}
