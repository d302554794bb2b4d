//! Pushes to Parameter Store.

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{ParameterStore, resource};
use crate::contract::{
    Address, Destination, FailureKind, Found, Leftover, ProviderError, Push, PushRef, Receipt, Result,
    SecretWriter, reject_property,
};
use crate::go_json;
use crate::stores::aws::{DEFAULT_DESCRIPTION, NOT_MANAGED, listed, names, tags};
use crate::stores::cloud::{self, Tags};

const TAG_ACTIONS: tags::Actions =
    tags::Actions { add: "AddTagsToResource", remove: "RemoveTagsFromResource", removes_pairs: false };

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    secret_type: String,
    #[serde(alias = "kmsKeyID")]
    kms_key_id: String,
    tier: Tier,
    encode_as_decoded: bool,
    tags: Tags,
    description: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Tier {
    r#type: String,
    policies: Json,
}

#[async_trait]
impl SecretWriter for ParameterStore {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("")
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let mut metadata: Metadata = push.metadata_spec()?;
        let wanted_tags = cloud::managed_tags(&metadata.tags)?;
        let value = value(push, &metadata)?;
        let name = self.names.of(&push.remote.key);
        let current = self.get_parameter(&name, true).await?;
        if current.is_none() && metadata.secret_type.is_empty() {
            // Upstream's default would store it unencrypted.
            "SecureString".clone_into(&mut metadata.secret_type);
        }
        let mut input = put_input(&name, cloud::utf8(&value)?, &metadata);

        let Some(current) = current else {
            input["Tags"] = tags::encode(&wanted_tags);
            self.api.call("PutParameter", &input).await?;
            return Ok(());
        };

        let current_tags = self.tags(&name).await?;
        if !cloud::is_managed(&current_tags) {
            return Err(cloud::not_managed(NOT_MANAGED, &name));
        }
        let has_type = metadata.secret_type.is_empty() || current["Type"] == metadata.secret_type;
        if cloud::string(&current, "Value")?.as_bytes() != value.expose() || !has_type {
            input["Overwrite"] = json!(true);
            if metadata.secret_type.is_empty() && current["Type"] == "SecureString" {
                // Upstream's default would store it unencrypted from now on.
                input["Type"] = json!("SecureString");
                input["KeyId"] = json!(self.key_of(&name, &current["Version"], &metadata).await?);
            }
            self.api.call("PutParameter", &input).await?;
        }

        if !metadata.tags.is_empty() {
            tags::add(&self.api, &TAG_ACTIONS, resource(&name), &current_tags, &wanted_tags).await?;
        }
        Ok(())
    }

    async fn withdraw_settings(&self, earlier: &Destination, now: &Destination) -> Result<()> {
        // Invalid metadata has set nothing.
        let old = earlier.metadata_spec::<Metadata>().unwrap_or_default();
        let new = now.metadata_spec::<Metadata>()?;
        let name = self.names.of(&now.remote.key);
        let withdrawn = tags::withdrawn(old.tags, &new.tags);
        if withdrawn.is_empty() || self.get_parameter(&name, false).await?.is_none() {
            return Ok(());
        }
        tags::remove(&self.api, &TAG_ACTIONS, resource(&name), &self.tags(&name).await?, &withdrawn).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete_value(&destination.remote, false).await
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        receipt.confirm(&self.address_of(&receipt.destination).await?)?;
        self.delete_value(&receipt.destination.remote, receipt.moved).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.read(self.names.of(&remote.key), false).await?.is_some())
    }

    /// Resolves the address without a leading slash, because a parameter's ARN is the same with and without one.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let id = self.names.of(&remote.key);
        let of_arn = id.strip_prefix("arn:").and_then(|arn| arn.split_once(":parameter/"));
        let name = of_arn.map_or(id.as_str(), |(_, name)| name);
        let mut address = self.names.address(name.trim_start_matches('/'), String::new());
        if let Some(account) = names::account(&id) {
            account.clone_into(&mut address.account);
        }
        Ok(address)
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        // The ARN has the account, but only the date of the first version distinguishes a parameter from its
        // predecessor.
        let name = self.names.of(&remote.key);
        let first = json!({"Name": format!("{name}:1"), "WithDecryption": false});
        Ok(match self.api.look_up("GetParameter", &first).await {
            // A parameter keeps only its last 100 versions.
            Err(failure) if failure.code == "ParameterVersionNotFound" => {
                self.get_parameter(&name, false).await?.map(|parameter| names::identity(&[&parameter["ARN"]]))
            }
            output => output?
                .map(|it| names::identity(&[&it["Parameter"]["ARN"], &it["Parameter"]["LastModifiedDate"]])),
        })
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let name = self.names.of(&push.remote.key);
        let Some(current) = self.read(name.clone(), true).await? else { return Ok(Found::Absent) };
        let found =
            Found::by_encoding(push, Some(current.content.expose()), value(push, &push.metadata_spec()?));
        Ok(found.with_marker(cloud::is_managed(&self.tags(&name).await?)))
    }
}

impl ParameterStore {
    /// Returns the KMS key of the metadata, or else the one that encrypts the parameter now. A write without a key
    /// would switch to AWS's own.
    async fn key_of(&self, name: &str, version: &Json, metadata: &Metadata) -> Result<String> {
        if !metadata.kms_key_id.is_empty() {
            return Ok(metadata.kms_key_id.clone());
        }
        // ESO's documented policy allows the history. One that was written for Coffer may allow only the listing.
        let keys = match self.keys_in_history(name, version).await {
            Err(ProviderError { kind: FailureKind::Auth, .. }) => {
                let filter =
                    json!({"ParameterFilters": [{"Key": "Name", "Option": "Equals", "Values": [name]}]});
                listed(&self.api, "DescribeParameters", filter, "Parameters", "KeyId").await
            }
            keys => keys,
        };
        let keys = keys.map_err(|error| {
            error.context("cannot keep the parameter's key; allow ssm:GetParameterHistory, or set kmsKeyID in the metadata")
        })?;
        keys.into_iter()
            .next()
            .ok_or_else(|| ProviderError::retryable("AWS does not list the parameter's key yet"))
    }

    async fn keys_in_history(&self, name: &str, version: &Json) -> Result<Vec<String>> {
        let mut keys = Vec::new();
        let mut pages =
            self.api.pages("GetParameterHistory", json!({"Name": name, "MaxResults": 50}), "Parameters");
        while let Some(page) = pages.next().await? {
            for entry in cloud::list(&page, "Parameters")?.iter().filter(|entry| entry["Version"] == *version)
            {
                keys.push(cloud::string(entry, "KeyId")?.to_owned());
            }
        }
        Ok(keys)
    }

    async fn delete_value(&self, remote: &PushRef, moved: bool) -> Result<Option<Leftover>> {
        let name = self.names.of(&remote.key);
        let Some(current) = self.read(name.clone(), false).await? else { return Ok(None) };
        if !cloud::is_managed(&self.tags(&name).await?) {
            return Ok(Some(Leftover::Unmarked));
        }
        if moved && current.version != "1" {
            return Ok(Some(Leftover::Irrecoverable));
        }
        self.api.look_up("DeleteParameter", &json!({"Name": name})).await?;
        Ok(None)
    }
}

fn value(push: &Push<'_>, metadata: &Metadata) -> Result<SecretBytes> {
    if !push.secret_key.is_empty() || metadata.encode_as_decoded {
        return push.text();
    }
    let encoded = push.secret.data.iter().map(|(key, value)| (key.clone(), STANDARD.encode(value).into()));
    Ok(go_json::object(&encoded.collect(), false))
}

fn put_input(name: &str, value: &str, metadata: &Metadata) -> Json {
    let mut input = json!({
        "Name": name,
        "Value": value,
        "Type": cloud::or(&metadata.secret_type, "String"),
        "Description": cloud::or(&metadata.description, DEFAULT_DESCRIPTION),
        "Overwrite": false,
    });
    if metadata.secret_type == "SecureString" {
        input["KeyId"] = json!(cloud::or(&metadata.kms_key_id, "alias/aws/ssm"));
    }
    if metadata.tier.r#type == "Advanced" {
        input["Tier"] = json!("Advanced");
        if !metadata.tier.policies.is_null() {
            input["Policies"] = json!(metadata.tier.policies.to_string());
        }
    }
    input
}
