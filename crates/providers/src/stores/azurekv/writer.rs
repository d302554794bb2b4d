//! Sets secrets and imports certificates and keys.

use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::codec::times;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::client::{Client, Kind, Object, bundle, failure};
use super::jwk;
use crate::client::{Method, Request};
use crate::contract::{
    Address, Destination, Found, Leftover, Push, PushRef, Result, SecretWriter, config, reject_property,
};
use crate::credentials::azure::certificates;
use crate::stores::cloud::{self, Tags};
use crate::stores::location::backend;

const NOT_MANAGED: &str = "not managed by external-secrets";
/// How often a write is retried while Key Vault recovers a deleted object of the same name. That takes some seconds,
/// during which writes conflict.
const RECOVERY_POLL: Duration = Duration::from_secs(2);
const RECOVERY_POLLS: usize = 15;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    expiration_date: String,
    content_type: String,
    tags: Tags,
}

#[async_trait]
impl SecretWriter for Client {
    fn recognizes_values(&self) -> bool {
        true
    }

    /// Whether the stored value can be compared with the one that `push` writes. It cannot for a symmetric key, of
    /// which Key Vault returns nothing.
    fn recognizes(&self, push: &Push<'_>) -> bool {
        let is_key = Object::parse(&push.remote.key).is_ok_and(|object| matches!(object.kind, Kind::Key));
        !(is_key && push.bytes().is_ok_and(|value| jwk::is_symmetric(value.expose())))
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let object = Object::parse(&push.remote.key)?;
        let value = if matches!(object.kind, Kind::Secret) { push.text()? } else { push.bytes()? };
        let metadata = push.metadata_spec::<Metadata>()?;
        let declared_tags = cloud::managed_tags(&metadata.tags)?;

        let current = self.get(object, "").await?;
        if !current.as_ref().is_none_or(is_managed) {
            let message = format!("cannot get {} {}: {NOT_MANAGED}", object.names().noun, object.name);
            return Err(cloud::not_managed(&message, &push.remote.key));
        }

        let current = current.unwrap_or_default();
        let path = object.path()?;
        let (call, method, path, change) = match object.kind {
            Kind::Secret => (
                "SetSecret",
                Method::PUT,
                path,
                secret_change(&current, &value, &metadata, self.context.clock().now())?,
            ),
            Kind::Key => ("ImportKey", Method::PUT, path, key_change(&current, &value)?),
            Kind::Certificate => {
                ("ImportCertificate", Method::POST, path + "/import", certificate_change(&current, &value)?)
            }
        };

        let Some(mut body) = change else { return Ok(()) };
        // A new version starts without tags, so those that others added are copied.
        let mut tags = cloud::tags_of(&current["tags"]);
        tags.extend(declared_tags);
        body["tags"] = json!(tags);
        self.write(object, call, self.request(method, &path).json(&body)).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        if self.delete_at(&remote.destination()).await?.is_none() || self.spec.use_azure_sdk {
            return Ok(());
        }
        let object = Object::parse(&remote.key)?;
        Err(config(format!("error getting {} {}: {NOT_MANAGED}", object.names().noun, object.name)))
    }

    async fn delete_at(&self, Destination { remote, .. }: &Destination) -> Result<Option<Leftover>> {
        let object = Object::parse(&remote.key)?;
        let Some(current) = self.get(object, "").await? else { return Ok(None) };
        if !is_managed(&current) {
            return Ok(Some(Leftover::Unmarked));
        }
        self.call(object.names().delete, self.request(Method::DELETE, &object.path()?)).await.map(|_| None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.get(Object::parse(&remote.key)?, "").await?.is_some())
    }

    /// Resolves the address in lower case, because Key Vault ignores the case of names.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let path = Object::parse(&remote.key)?.path()?.to_lowercase();
        Ok(Address::new(backend("azurekv", &self.spec.vault_url, &[]), path, ""))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let object = Object::parse(&push.remote.key)?;
        let Some(current) = self.get(object, "").await? else { return Ok(Found::Absent) };
        let equal = push.bytes().is_ok_and(|value| match object.kind {
            Kind::Secret => cloud::utf8(&value).is_ok_and(|value| current["value"] == value),
            Kind::Key => key_change(&current, &value) == Ok(None),
            Kind::Certificate => certificate_change(&current, &value) == Ok(None),
        });
        Ok(Found::present(push, equal).with_marker(is_managed(&current)))
    }
}

impl Client {
    /// Sends a write, after recovering a deleted object of that name. Such an object keeps its name until it is
    /// purged.
    async fn write(&self, object: Object<'_>, call: &'static str, request: Request) -> Result<()> {
        let mut response = self.send(call, request.clone()).await?;
        if response.status == 409
            && failure(&response)["innererror"]["code"] == "ObjectIsDeletedButRecoverable"
        {
            let failed = format!("cannot recover the deleted {} {}", object.names().noun, object.name);
            self.recover(object).await.map_err(|error| error.context(&failed))?;
            for _ in 0..RECOVERY_POLLS {
                self.context.clock().sleep(RECOVERY_POLL).await;
                response = self.send(call, request.clone()).await?;
                if response.status != 409 {
                    break;
                }
            }
        }
        bundle(&response).map(drop)
    }

    async fn recover(&self, object: Object<'_>) -> Result<()> {
        let path = format!("deleted{}", object.path()?);
        if !is_managed(&self.call("GetDeleted", self.request(Method::GET, &path)).await?) {
            return Err(config(format!("{NOT_MANAGED}; purge it, or use another remote key")));
        }
        self.call("RecoverDeleted", self.request(Method::POST, &format!("{path}/recover"))).await.map(drop)
    }
}

fn is_managed(bundle: &Json) -> bool {
    cloud::is_managed(&cloud::tags_of(&bundle["tags"]))
}

/// The request body, or `None` if `current` needs no new version.
fn secret_change(
    current: &Json,
    value: &SecretBytes,
    metadata: &Metadata,
    now: Timestamp,
) -> Result<Option<Json>> {
    let mut body = json!({"value": cloud::utf8(value)?, "attributes": {"enabled": true}});
    if !metadata.expiration_date.is_empty() {
        let expiry = times::parse_seconds(&metadata.expiration_date).map_err(|_| {
            config(
                "error parsing expiration date in metadata. Expected format: YYYY-MM-DDTHH:MM:SSZ (RFC3339)",
            )
        })?;
        body["attributes"]["exp"] = json!(expiry.seconds);
    } else if let Some(expiry) = current["attributes"]["exp"].as_i64()
        // A new value must not start out expired.
        && (now.as_second() < expiry || current["value"] == body["value"])
    {
        body["attributes"]["exp"] = json!(expiry);
    }

    let wanted_type = Some(metadata.content_type.as_str()).filter(|name| !name.is_empty());
    if let Some(content_type) = wanted_type.or(current["contentType"].as_str()) {
        body["contentType"] = json!(content_type);
    }

    let unchanged = current["value"] == body["value"]
        && current["contentType"] == body["contentType"]
        && current["attributes"]["exp"] == body["attributes"]["exp"];
    Ok((!unchanged).then_some(body))
}

fn certificate_change(current: &Json, value: &SecretBytes) -> Result<Option<Json>> {
    let leaf = certificates(value).into_iter().next().ok_or_else(|| {
        config("value from secret is not a valid certificate: could not parse certificate value as PKCS#12, DER or PEM")
    })?;
    Ok((current["cer"] != STANDARD.encode(leaf)).then(|| json!({"value": STANDARD.encode(value)})))
}

fn key_change(current: &Json, value: &SecretBytes) -> Result<Option<Json>> {
    let key =
        jwk::from_private_key(value.expose()).map_err(|error| error.context("could not load private key"))?;
    Ok((!jwk::same_public_key(&key, &current["key"])).then(|| json!({"key": key, "attributes": {}})))
}
