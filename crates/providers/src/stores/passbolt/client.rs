//! Reading Passbolt resources.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::Api;
use super::custom_fields;
use super::key::Key;
use crate::budget;
use crate::contract::{
    Document, Find, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, config,
};
use crate::credentials::identifiers::is_uuid;
use crate::go_json;
use crate::pattern::NamePattern;
use crate::stores::cloud::{malformed, or, string, utf8};

/// The members of a resource's JSON, in upstream's order.
const PROPERTIES: [&str; 5] = ["name", "username", "password", "uri", "description"];

/// The shared metadata keys that one read or search has unlocked, by ID.
type SharedKeys = BTreeMap<String, Key>;

#[async_trait]
impl SecretsClient for Api {
    /// Reads a resource. A missing one is an ordinary error: upstream applies no deletion policy to this provider.
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let resource = self.get("GetResource", &format!("resources/{}.json", uuid(&remote.key)?)).await?;
        let metadata = self.metadata(&resource, &mut SharedKeys::new()).await?;
        self.read(&resource, &metadata).await.map(Document::new)
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let name = remote.property.as_str();
        let resource = object(&document.content, "data")?;
        match name.strip_prefix("custom_fields.") {
            Some(field) => match resource["custom_fields"].get(field) {
                Some(value) => Ok(value.as_str().ok_or_else(ambiguous)?.to_owned().into()),
                None => Err(config(format!("custom field not found: {field}")).absent()),
            },
            None if name.is_empty() => whole(SecretBytes::clone(&document.content)),
            None if PROPERTIES.contains(&name) => Ok(string(&resource, name)?.to_owned().into()),
            None => Err(config(
                "property must be one of name, username, uri, password, description, or custom_fields.<name>",
            )),
        }
    }

    fn map(&self, _: &Document, _: &RemoteRef) -> Result<SecretMap> {
        Err(config("extract is not supported by Passbolt"))
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        if find.name.as_deref().is_none_or(str::is_empty) {
            return Err(config("missing: find.name.regexp"));
        }
        let pattern = NamePattern::of(find).await?;
        let mut keys = SharedKeys::new();
        let mut found = budget::Found::default();
        let resources = self.get("ListResources", "resources.json").await?;
        for resource in resources.as_array().ok_or_else(|| malformed("body"))? {
            let metadata = self.metadata(resource, &mut keys).await?;
            let fields = object(&metadata, "metadata")?;
            let name = text(&fields["name"]);
            if find.is_in_path(name) && pattern.matches(name).await? {
                found.insert(
                    string(resource, "id")?.to_owned(),
                    whole(self.read(resource, &metadata).await?)?,
                )?;
            }
        }
        Ok(found.into_map())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }

    async fn close(&self) {
        self.logout().await;
    }
}

impl Api {
    /// The resource's JSON, with its secret.
    async fn read(&self, resource: &Json, metadata: &SecretBytes) -> Result<SecretBytes> {
        let id = uuid(string(resource, "id")?)?;
        let type_id = uuid(string(resource, "resource_type_id")?)?;
        let kind = self.get("GetResourceType", &format!("resource-types/{type_id}.json")).await?;
        let secret = self.get("GetSecret", &format!("secrets/resource/{id}.json")).await?;
        let plain = self.key.decrypt(string(&secret, "data")?).await?;

        let (secret, custom) = if holds_only_a_password(&kind) {
            (Json::from_iter([("password", utf8(&plain)?)]), BTreeMap::new())
        } else {
            (object(&plain, "data")?, custom_fields::merge(utf8(metadata)?, utf8(&plain)?))
        };
        let metadata = object(metadata, "metadata")?;

        let values = [
            text(&metadata["name"]),
            text(&metadata["username"]),
            text(&secret["password"]),
            or(text(&metadata["uri"]), text(&metadata["uris"][0])),
            or(text(&metadata["description"]), text(&secret["description"])),
        ];
        let members = PROPERTIES
            .iter()
            .zip(values)
            .map(|(name, value)| format!("\"{name}\":{}", go_json::string(value.as_bytes(), false)));
        let custom = (!custom.is_empty()).then(|| format!("\"custom_fields\":{}", json!(custom)));
        Ok(format!("{{{}}}", members.chain(custom).collect::<Vec<_>>().join(",")).into())
    }

    /// The JSON with the name, user name, URI and description: encrypted since version 5, and part of the resource before.
    async fn metadata(&self, resource: &Json, keys: &mut SharedKeys) -> Result<SecretBytes> {
        let armored = text(&resource["metadata"]);
        if armored.is_empty() {
            return Ok(resource.to_string().into());
        }
        if resource["metadata_key_type"] == "user_key" {
            return self.key.decrypt(armored).await;
        }
        let id = string(resource, "metadata_key_id")?;
        if !keys.contains_key(id) {
            keys.insert(id.to_owned(), self.shared_key(id).await?);
        }
        keys[id].decrypt(armored).await
    }

    async fn shared_key(&self, id: &str) -> Result<Key> {
        let path = "metadata/keys.json?contain%5Bmetadata_private_keys%5D=true";
        let keys = self.get("ListMetadataKeys", path).await?;
        let user = self.user_id().await?;
        let copy = keys.as_array().and_then(|keys| {
            let key = keys.iter().find(|key| key["id"] == id)?;
            key["metadata_private_keys"].as_array()?.iter().find(|copy| copy["user_id"] == user)
        });
        let copy = copy
            .ok_or_else(|| ProviderError::auth("the resource's metadata key is not shared with the user"))?;
        let data = object(&self.key.decrypt(string(copy, "data")?).await?, "data")?;
        Key::unlock(
            string(&data, "armored_key")?.to_owned().into(),
            text(&data["passphrase"]).to_owned().into(),
        )
        .await
    }
}

/// Returns the JSON of a resource, unless a custom field is null there because its name is ambiguous.
fn whole(resource: SecretBytes) -> Result<SecretBytes> {
    let parsed = object(&resource, "data")?;
    let is_ambiguous = parsed["custom_fields"].as_object().is_some_and(|it| it.values().any(Json::is_null));
    if is_ambiguous { Err(ambiguous()) } else { Ok(resource) }
}

/// It omits the name, which may be encrypted too.
fn ambiguous() -> ProviderError {
    config("two custom fields of the resource have the same name; rename one")
}

/// Whether a resource type's secret is a bare password instead of JSON. Some servers omit or quote the schema.
fn holds_only_a_password(kind: &Json) -> bool {
    let quoted: Option<Json> = serde_json::from_str(text(&kind["definition"])).ok();
    quoted.as_ref().unwrap_or(&kind["definition"])["secret"]["type"] == "string"
        || matches!(text(&kind["slug"]), "password-string" | "v5-password-string")
}

fn uuid(id: &str) -> Result<&str> {
    if is_uuid(id) { Ok(id) } else { Err(config(format!("the ID {id:?} is not a UUID"))) }
}

fn object(plain: &SecretBytes, field: &str) -> Result<Json> {
    serde_json::from_slice(plain.expose()).ok().filter(Json::is_object).ok_or_else(|| malformed(field))
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}
