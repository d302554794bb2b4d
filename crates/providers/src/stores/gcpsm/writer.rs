//! Creates secrets and adds versions.

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::client::{Base, Client, is_missing, resource, succeeded};
use crate::client::{Method, Request};
use crate::contract::{
    Address, Destination, Found, Leftover, Push, PushRef, Receipt, RemoteRef, Result, SecretWriter, config,
};
use crate::sjson::Rest;
use crate::stores::cloud::{self, MANAGED_BY, MANAGER, Tags, tags_of};
use crate::stores::location::backend;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    annotations: Tags,
    labels: Tags,
    topics: Vec<String>,
    merge_policy: String,
    cmek_key_name: String,
    replication_location: String,
    replication_locations: Vec<String>,
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let PushRef { key, property } = push.remote;
        if !property.is_empty() && push.metadata.is_some_and(|metadata| !metadata.is_null()) {
            return Err(config("cannot specify metadata and property at the same time"));
        }
        let value = cloud::property_value(push)?;
        let mut metadata = push.metadata_spec::<Metadata>()?;
        metadata.labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());

        let _writing = self.writing.lock().await;
        let secret = self.secret(key).await?;
        let marked = secret.as_ref().is_none_or(|secret| cloud::is_managed(&tags_of(&secret["labels"])));
        match secret {
            None => self.create(key, &metadata).await?,
            Some(secret) if property.is_empty() => {
                // An entry without metadata says nothing about labels and annotations.
                if push.metadata.is_none_or(Json::is_null) {
                    metadata.labels.extend(tags_of(&secret["labels"]));
                    metadata.annotations = tags_of(&secret["annotations"]);
                }
                self.update(key, &secret, metadata).await?;
            }
            // As in ESO, a property may be added to any secret, and that does not adopt it.
            Some(_) => {}
        }

        let Base { version: current, is_latest } = self.base(key, marked).await?;
        let target = RemoteRef { property: property.clone(), ..RemoteRef::default() };
        if is_latest
            && current.as_ref().is_some_and(|current| cloud::value(current, &target).as_ref() == Ok(&value))
        {
            return Ok(());
        }
        let data = cloud::with_property(current.as_ref().map(|current| &*current.content), property, value)?;
        self.add_version(key, data).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete_value(&destination.remote, false).await
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool> {
        if !self.secret(key).await?.is_some_and(|secret| cloud::is_managed(&tags_of(&secret["labels"]))) {
            return Ok(false);
        }
        let current = self.access(key, "latest", false).await?.map(|current| current.content);
        cloud::empties_in_steps(current.as_deref(), properties, cloud::without_property)
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        receipt.confirm(&self.address_of(&receipt.destination).await?)?;
        self.delete_value(&receipt.destination.remote, receipt.moved).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.access(&remote.key, "latest", true).await?.is_some())
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(Address::new(
            backend("gcpsm", &self.secrets, &[]),
            &remote.key,
            cloud::property_part(&remote.property)?,
        ))
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        Ok(self
            .secret(&remote.key)
            .await?
            .and_then(|secret| secret["createTime"].as_str().map(str::to_owned)))
    }

    async fn lacks_value(&self, Destination { remote, .. }: &Destination) -> Result<bool> {
        if remote.property.is_empty() {
            return Ok(false);
        }
        let current = self.base(&remote.key, true).await?.version.map(|current| current.content);
        Ok(cloud::lacks_properties(remote, current.as_deref()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let PushRef { key, property } = push.remote;
        let Some(secret) = self.secret(key).await? else { return Ok(Found::Absent) };
        let marked = cloud::is_managed(&tags_of(&secret["labels"]));
        if !marked && property.is_empty() {
            return Ok(Found::Foreign);
        }

        let Base { version, is_latest } = self.base(key, true).await?;
        if marked && !is_latest {
            return Ok(Found::Marked { equal: false });
        }
        if !is_latest && version.is_none() {
            return Ok(Found::Foreign);
        }
        let current = version.map(|current| current.content);
        let found = cloud::inspect_property(push, current.as_deref(), push.bytes())?;
        // A property of an unmarked secret has only its value as evidence.
        Ok(if marked { found.with_marker(true) } else { found })
    }
}

impl Client {
    async fn delete_value(&self, remote: &PushRef, moved: bool) -> Result<Option<Leftover>> {
        let _writing = self.writing.lock().await;
        let Some(secret) = self.secret(&remote.key).await? else { return Ok(None) };
        let marked = cloud::is_managed(&tags_of(&secret["labels"]));

        if !remote.property.is_empty() {
            let current = self.access(&remote.key, "latest", false).await?.map(|current| current.content);
            match cloud::without_property(current.as_deref(), &remote.property)? {
                Rest::Unchanged => return Ok(None),
                Rest::Document(rest) => {
                    return self.add_version(&remote.key, rest.into()).await.map(|()| None);
                }
                // A push may add a property to any secret, which then stays its author's.
                Rest::Nothing if !marked => {
                    return self.add_version(&remote.key, "{}".to_owned().into()).await.map(|()| None);
                }
                Rest::Nothing => {}
            }
        }

        if !marked {
            return Ok(Some(Leftover::Unmarked));
        }
        if moved && self.access(&remote.key, "latest", false).await?.is_some_and(|it| it.version != "1") {
            return Ok(Some(Leftover::Irrecoverable));
        }

        let etag = secret["etag"].as_str().unwrap_or_default();
        let request = Request::new(Method::DELETE, self.url(&remote.key)?).query("etag", etag);
        let response = self.send("DeleteSecret", request).await?;
        if is_missing(&response) { Ok(None) } else { succeeded(&response)?.json::<Json>().map(|_| None) }
    }

    async fn add_version(&self, key: &str, data: SecretBytes) -> Result<()> {
        let request = Request::post(format!("{}:addVersion", self.url(key)?))
            .json(&json!({"payload": {"data": STANDARD.encode(data)}}));
        resource(&self.send("AddSecretVersion", request).await?).map(drop)
    }

    async fn create(&self, key: &str, metadata: &Metadata) -> Result<()> {
        let topics: Json = metadata.topics.iter().map(|name| json!({"name": name})).collect();
        let mut secret =
            json!({"labels": metadata.labels, "annotations": metadata.annotations, "topics": topics});
        if self.spec.location.is_empty() {
            secret["replication"] = metadata.replication();
        } else {
            secret = metadata.encrypted(secret);
        }
        let request = Request::post(&self.secrets).query("secretId", key).json(&secret);
        resource(&self.send("CreateSecret", request).await?).map(drop)
    }

    async fn update(&self, key: &str, secret: &Json, mut metadata: Metadata) -> Result<()> {
        let labels = tags_of(&secret["labels"]);
        if !cloud::is_managed(&labels) {
            return Err(cloud::not_managed(&format!("secret {key} is not managed by external secrets"), key));
        }
        if metadata.merge_policy == "Merge" {
            metadata.labels.extend(labels.clone());
        }
        if metadata.labels == labels && metadata.annotations == tags_of(&secret["annotations"]) {
            return Ok(());
        }
        let body =
            json!({"etag": secret["etag"], "labels": metadata.labels, "annotations": metadata.annotations});
        let request =
            Request::new(Method::PATCH, self.url(key)?).query("updateMask", "labels,annotations").json(&body);
        resource(&self.send("UpdateSecret", request).await?).map(drop)
    }
}

impl Metadata {
    fn replication(&self) -> Json {
        let locations = match (&self.replication_locations[..], &self.replication_location) {
            ([], location) if location.is_empty() => return json!({"automatic": self.encrypted(json!({}))}),
            ([], location) => std::slice::from_ref(location),
            (locations, _) => locations,
        };
        let replicas: Json =
            locations.iter().map(|location| self.encrypted(json!({"location": location}))).collect();
        json!({"userManaged": {"replicas": replicas}})
    }

    /// Adds the customer-managed key, if there is one.
    fn encrypted(&self, mut object: Json) -> Json {
        if !self.cmek_key_name.is_empty() {
            object["customerManagedEncryption"] = json!({"kmsKeyName": self.cmek_key_name});
        }
        object
    }
}
