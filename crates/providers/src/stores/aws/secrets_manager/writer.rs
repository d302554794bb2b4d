//! Pushes to Secrets Manager.

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::versions::current_version;
use super::{SecretsManager, payload, secret_name};
use crate::contract::{
    Address, Destination, FailureKind, Found, Leftover, ProviderError, Push, PushRef, Receipt, Result,
    SecretWriter, config,
};
use crate::sjson::Rest;
use crate::stores::aws::{DEFAULT_DESCRIPTION, NOT_MANAGED, check_deletion, names, tags};
use crate::stores::cloud::{self, Tags, list, string};

const FIRST_VERSION: &str = "00000000-0000-0000-0000-000000000001";
/// The tag that shows that a PushSecret, and nobody else, has scheduled a secret's deletion. Its value is the ID of the
/// version that was then current.
const DELETED: &str = "coffer.dev/deleted-version";
const DEFAULT_KEY: &str = "alias/aws/secretsmanager";
const TAG_ACTIONS: tags::Actions =
    tags::Actions { add: "TagResource", remove: "UntagResource", removes_pairs: false };

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    tags: Tags,
    description: String,
    secret_push_format: String,
    // Go ignores case, and both spellings are in use.
    #[serde(alias = "kmsKeyID")]
    kms_key_id: String,
    resource_policy: Option<ResourcePolicy>,
    replication_locations: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct ResourcePolicy {
    block_public_policy: Option<bool>,
    policy_source_ref: PolicySource,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicySource {
    kind: String,
    name: String,
    key: String,
}

/// A push whose inputs have all been resolved, before anything is changed.
struct Desired {
    name: String,
    metadata: Metadata,
    tags: Tags,
    /// The input of `PutResourcePolicy`.
    policy: Option<Json>,
}

#[async_trait]
impl SecretWriter for SecretsManager {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn version_prefix(&self) -> Option<&'static str> {
        Some("uuid/")
    }

    /// Writes the value to Secrets Manager: creates the secret, or updates one whose tags show that it was pushed.
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        // `desired` has the name, tags, policy and other settings that the PushSecret asks for.
        let desired = self.desired(push).await?;
        let value = match desired.metadata.secret_push_format.as_str() {
            "string" => push.text()?,
            _ => cloud::property_value(push)?,
        };

        let _writing = self.writing.lock().await;
        let Some(secret) = self.describe(&desired.name).await? else {
            return self.create(&desired, &cloud::with_property(None, &push.remote.property, value)?).await;
        };
        if !cloud::is_managed(&tags::decode(&secret["Tags"])) {
            return Err(cloud::not_managed(NOT_MANAGED, &desired.name));
        }
        if !secret["DeletedDate"].is_null() {
            // Cancel the scheduled deletion, because the name stays taken until the recovery window is over.
            let restored = self.api.call("RestoreSecret", &json!({"SecretId": desired.name})).await;
            restored.map_err(|failure| {
                ProviderError::from(failure).context("cannot cancel the scheduled deletion of the secret")
            })?;
        }

        let updated = self.update(&desired, &secret, &push.remote.property, value).await;
        // If the push has restored a secret that a PushSecret had deleted, and then wrote nothing, delete it again.
        if updated.is_err()
            && is_retracted(&secret)
            && let Ok(Some(now)) = self.describe(&desired.name).await
            && current_version(&now) == current_version(&secret)
        {
            // Otherwise its old content would count as someone else's.
            let _ = self.api.call("DeleteSecret", &self.scheduled_deletion(&secret)).await;
        }
        updated?;

        // Update the description and the KMS key, if the PushSecret states others than the secret has.
        if let Some(mut input) = changed_details(&desired, &secret) {
            input["ClientRequestToken"] = json!(self.request_token()?);
            match self.api.call("UpdateSecret", &input).await {
                // ESO applies these settings only to a new secret, so its documented policy lacks the permission.
                Err(failure) if failure.code.starts_with("AccessDenied") => tracing::warn!(
                    secret = desired.name,
                    "the value was pushed, but its description and kmsKeyId need secretsmanager:UpdateSecret"
                ),
                result => drop(result?),
            }
        }
        Ok(())
    }

    async fn withdraw_settings(&self, earlier: &Destination, now: &Destination) -> Result<()> {
        // Invalid metadata has set nothing.
        let old = earlier.metadata_spec::<Metadata>().unwrap_or_default();
        let new = now.metadata_spec::<Metadata>()?;
        let withdrawn = tags::withdrawn(old.tags, &new.tags);
        let drops_policy = old.resource_policy.is_some() && new.resource_policy.is_none();
        if withdrawn.is_empty() && !drops_policy {
            return Ok(());
        }
        let name = self.names.of(&now.remote.key);
        let Some(secret) = self.describe(&name).await?.filter(|it| it["DeletedDate"].is_null()) else {
            return Ok(());
        };
        let id = json!({"SecretId": name});
        let current = tags::decode(&secret["Tags"]);
        if drops_policy && cloud::is_managed(&current) {
            self.api.look_up("DeleteResourcePolicy", &id).await?;
        }
        tags::remove(&self.api, &TAG_ACTIONS, id, &current, &withdrawn).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        self.delete_value(&destination.remote, false).await
    }

    async fn keeps_last_of(&self, key: &str, properties: &[&str]) -> Result<bool> {
        if !self.deletion.force_delete_without_recovery {
            return Ok(false);
        }
        let name = self.names.of(key);
        let is_deletable = |it: Json| {
            it["DeletedDate"].is_null()
                && cloud::is_managed(&tags::decode(&it["Tags"]))
                && self.is_deleted_for_good(&it)
        };
        if !self.describe(&name).await?.is_some_and(is_deletable) {
            return Ok(false);
        }
        let input = json!({"SecretId": name, "VersionStage": "AWSCURRENT"});
        let Some(current) = self.api.look_up("GetSecretValue", &input).await? else { return Ok(false) };
        cloud::empties_in_steps(Some(&payload(&current)?), properties, cloud::without_property)
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        receipt.confirm(&self.address_of(&receipt.destination).await?)?;
        self.delete_value(&receipt.destination.remote, receipt.moved).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.read(self.names.of(&remote.key), "").await?.is_some())
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let id = self.names.of(&remote.key);
        let mut address = self.names.address(secret_name(&id), cloud::property_part(&remote.property)?);
        if let Some(account) = names::account(&id) {
            account.clone_into(&mut address.account);
        }
        Ok(address)
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        // AWS gives each secret's ARN a random suffix.
        Ok(self.describe(&self.names.of(&remote.key)).await?.map(|secret| names::identity(&[&secret["ARN"]])))
    }

    async fn lacks_value(&self, Destination { remote, .. }: &Destination) -> Result<bool> {
        let name = self.names.of(&remote.key);
        let Some(secret) = self.describe(&name).await? else { return Ok(false) };
        if !secret["DeletedDate"].is_null() || current_version(&secret).is_empty() {
            return Ok(true);
        }
        // A login may not be allowed to read another's secret.
        if remote.property.is_empty() || !cloud::is_managed(&tags::decode(&secret["Tags"])) {
            return Ok(false);
        }
        let current = self.read(name, "").await?.map(|document| document.content);
        Ok(cloud::lacks_properties(remote, current.as_deref()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let name = self.names.of(&push.remote.key);
        match self.describe(&name).await? {
            Some(secret) if !cloud::is_managed(&tags::decode(&secret["Tags"])) => Ok(Found::Foreign),
            Some(secret) if secret["DeletedDate"].is_null() => {
                let current = self.read(name, "").await?.map(|document| document.content);
                Ok(cloud::inspect_property(push, current.as_deref(), push.bytes())?.with_marker(true))
            }
            // Whoever has deleted it can still restore it.
            Some(secret) if !is_retracted(&secret) => Ok(Found::Marked { equal: false }),
            _ => Ok(Found::Absent),
        }
    }
}

impl SecretsManager {
    /// Writes `value` and the settings to an existing secret. `secret` is its description from before the push
    /// cancelled any scheduled deletion.
    async fn update(
        &self,
        desired: &Desired,
        secret: &Json,
        property: &str,
        value: SecretBytes,
    ) -> Result<()> {
        let stored = self.get_value(desired.name.clone(), "").await?;
        let current = stored.as_ref().map(payload).transpose()?;
        // A property that a PushSecret has deleted must not return alongside the new one.
        let kept = current.as_ref().filter(|_| !is_retracted(secret));
        let value = cloud::with_property(kept, property, value)?;
        let is_string = |json: &Json| json["SecretString"].is_string();

        // The readers of a string would lose it, although this entry has not requested another format.
        let format = match desired.metadata.secret_push_format.as_str() {
            "" if stored.as_ref().is_some_and(is_string) => "string",
            format => format,
        };
        let mut input = value_input(format, &value)?;

        self.update_settings(desired, secret).await?;
        match &stored {
            Some(stored) if kept == Some(&value) && is_string(stored) == is_string(&input) => Ok(()),
            Some(stored) => self.put_after(&desired.name, stored, input).await,
            None => {
                input["SecretId"] = json!(desired.name);
                input["ClientRequestToken"] = json!(FIRST_VERSION);
                self.api.call("PutSecretValue", &input).await?;
                Ok(())
            }
        }
    }

    /// The input of a `DeleteSecret` that can be undone.
    fn scheduled_deletion(&self, secret: &Json) -> Json {
        let mut input = json!({"SecretId": secret["ARN"]});
        if self.deletion.recovery_window_in_days > 0 {
            input["RecoveryWindowInDays"] = json!(self.deletion.recovery_window_in_days);
        }
        input
    }

    /// Whether a deletion skips the recovery window. It never does for a secret that a push has restored, which
    /// holds the versions of its earlier writer.
    fn is_deleted_for_good(&self, secret: &Json) -> bool {
        self.deletion.force_delete_without_recovery && !tags::decode(&secret["Tags"]).contains_key(DELETED)
    }

    async fn delete_value(&self, remote: &PushRef, moved: bool) -> Result<Option<Leftover>> {
        check_deletion(self.deletion)?;
        let _writing = self.writing.lock().await;
        let name = self.names.of(&remote.key);
        let Some(secret) = self.describe(&name).await? else { return Ok(None) };
        if !secret["DeletedDate"].is_null() {
            return Ok(None);
        }
        if !cloud::is_managed(&tags::decode(&secret["Tags"])) {
            return Ok(Some(Leftover::Unmarked));
        }
        if !remote.property.is_empty() && !self.remove_property(&name, &remote.property).await? {
            return Ok(None);
        }

        let is_forced = self.is_deleted_for_good(&secret);
        if moved && is_forced && !has_only_first_version(&secret) {
            return Ok(Some(Leftover::Irrecoverable));
        }

        self.replicate(&name, &secret, &[]).await?;
        let mut input = json!({"SecretId": secret["ARN"]});
        if is_forced {
            input["ForceDeleteWithoutRecovery"] = json!(true);
        } else {
            let tag = Tags::from([(DELETED.to_owned(), current_version(&secret).to_owned())]);
            match tags::add(&self.api, &TAG_ACTIONS, input.clone(), &Tags::new(), &tag).await {
                // Without the tag, a later push takes the deletion for someone else's.
                Err(ProviderError { kind: FailureKind::Auth, .. }) => {}
                tagged => tagged?,
            }
            input = self.scheduled_deletion(&secret);
        }
        self.api.look_up("DeleteSecret", &input).await?;
        Ok(None)
    }

    /// Stores the secret without `property`. Returns true, and stores nothing, if the secret has nothing else.
    async fn remove_property(&self, name: &str, property: &str) -> Result<bool> {
        let input = json!({"SecretId": name, "VersionStage": "AWSCURRENT"});
        let Some(current) = self.api.look_up("GetSecretValue", &input).await? else { return Ok(false) };
        let rest = match cloud::without_property(Some(&payload(&current)?), property)? {
            Rest::Unchanged => return Ok(false),
            Rest::Nothing => return Ok(true),
            Rest::Document(rest) => rest,
        };
        let input = match current["SecretBinary"].is_string() {
            true => json!({"SecretBinary": STANDARD.encode(rest)}),
            false => json!({"SecretString": rest}),
        };
        self.put_after(name, &current, input).await?;
        Ok(false)
    }

    async fn desired(&self, push: &Push<'_>) -> Result<Desired> {
        let metadata: Metadata = push.metadata_spec()?;
        let name = self.names.of(&push.remote.key);
        let mut policy = None;
        if let Some(wanted) = &metadata.resource_policy {
            let document = self.policy_document(&wanted.policy_source_ref, &push.secret.namespace).await;
            let document = document.map_err(|error| error.context("failed to resolve resource policy"))?;
            let mut input = json!({"SecretId": name, "ResourcePolicy": document});
            if let Some(block) = wanted.block_public_policy {
                input["BlockPublicPolicy"] = json!(block);
            }
            policy = (!document.is_empty()).then_some(input);
        }
        Ok(Desired { name, tags: cloud::managed_tags(&metadata.tags)?, metadata, policy })
    }

    /// Reads a resource policy from the PushSecret's own `namespace`, because namespaces may share this client.
    async fn policy_document(&self, source: &PolicySource, namespace: &str) -> Result<String> {
        let PolicySource { kind, name, key } = source;
        match kind.as_str() {
            "ConfigMap" => self.context.config_map_key(Some(namespace), name, key).await,
            "Secret" => match self.context.secret_data(Some(namespace), name).await?.get(key) {
                Some(policy) => Ok(cloud::utf8(policy)?.to_owned()),
                None => Err(config(format!("key {key} not found in Secret {namespace}/{name}"))),
            },
            _ => {
                Err(config(format!("unsupported PolicySourceRef kind: {kind} (must be ConfigMap or Secret)")))
            }
        }
    }

    async fn create(&self, desired: &Desired, value: &SecretBytes) -> Result<()> {
        let metadata = &desired.metadata;
        let kms_key = cloud::or(&metadata.kms_key_id, DEFAULT_KEY);
        let mut input = value_input(&metadata.secret_push_format, value)?;
        input["Name"] = json!(desired.name);
        input["ClientRequestToken"] = json!(FIRST_VERSION);
        input["Description"] = json!(cloud::or(&metadata.description, DEFAULT_DESCRIPTION));
        input["KmsKeyId"] = json!(kms_key);
        input["Tags"] = tags::encode(&desired.tags);
        if let Some(regions @ [_, ..]) = metadata.replication_locations.as_deref() {
            input["AddReplicaRegions"] = replicas(regions, Some(kms_key));
        }
        string(&self.api.call("CreateSecret", &input).await?, "ARN")?;
        if let Some(policy) = &desired.policy {
            self.api.call("PutResourcePolicy", policy).await?;
        }
        Ok(())
    }

    async fn update_settings(&self, desired: &Desired, secret: &Json) -> Result<()> {
        let id = json!({"SecretId": desired.name});
        if !desired.metadata.tags.is_empty() {
            tags::add(&self.api, &TAG_ACTIONS, id.clone(), &tags::decode(&secret["Tags"]), &desired.tags)
                .await?;
        }

        if let Some(policy) = &desired.policy {
            let parsed =
                |holder: &Json| serde_json::from_str::<Json>(holder["ResourcePolicy"].as_str()?).ok();
            let current = self.api.look_up("GetResourcePolicy", &id).await?.as_ref().and_then(parsed);
            if current.is_none() || current != parsed(policy) {
                self.api.call("PutResourcePolicy", policy).await?;
            }
        } else if desired.metadata.resource_policy.is_some() {
            // The metadata names a policy, but its source is empty.
            self.api.look_up("DeleteResourcePolicy", &id).await?;
        }

        match &desired.metadata.replication_locations {
            Some(regions) => {
                let mut secret = secret.clone();
                if !desired.metadata.kms_key_id.is_empty() {
                    secret["KmsKeyId"] = json!(desired.metadata.kms_key_id);
                }
                self.replicate(&desired.name, &secret, regions).await
            }
            None => Ok(()),
        }
    }

    async fn replicate(&self, name: &str, secret: &Json, wanted: &[String]) -> Result<()> {
        let status = list(secret, "ReplicationStatus").unwrap_or_default();
        let current: Vec<String> =
            status.iter().filter_map(|replica| replica["Region"].as_str().map(Into::into)).collect();
        let obsolete: Vec<_> = current.iter().filter(|region| !wanted.contains(region)).collect();
        if !obsolete.is_empty() {
            let input = json!({"SecretId": name, "RemoveReplicaRegions": obsolete});
            self.api.call("RemoveRegionsFromReplication", &input).await?;
        }
        let new: Vec<_> = wanted.iter().filter(|region| !current.contains(region)).cloned().collect();
        if !new.is_empty() {
            let input =
                json!({"SecretId": name, "AddReplicaRegions": replicas(&new, secret["KmsKeyId"].as_str())});
            self.api.call("ReplicateSecretToRegions", &input).await?;
        }
        Ok(())
    }
}

/// The input of `UpdateSecret`, if the metadata states another description or key than `secret` has.
fn changed_details(Desired { name, metadata, .. }: &Desired, secret: &Json) -> Option<Json> {
    let mut input = serde_json::Map::new();
    if !metadata.description.is_empty() && secret["Description"] != metadata.description {
        input.insert("Description".to_owned(), json!(metadata.description));
    }
    // AWS omits its own key, and either side may be an ARN.
    let wanted = &metadata.kms_key_id;
    let key = secret["KmsKeyId"].as_str().unwrap_or(DEFAULT_KEY);
    if !key.ends_with(wanted) && !wanted.ends_with(key) {
        input.insert("KmsKeyId".to_owned(), json!(wanted));
    }
    (!input.is_empty()).then(|| {
        input.insert("SecretId".to_owned(), json!(name));
        input.into()
    })
}

/// Whether it was a PushSecret that scheduled the deletion of `secret`.
fn is_retracted(secret: &Json) -> bool {
    !secret["DeletedDate"].is_null()
        && tags::decode(&secret["Tags"]).get(DELETED).is_some_and(|it| it == current_version(secret))
}

/// Whether `secret` has had no version but a push's first. A description omits the versions without a stage, so
/// only that version's ID shows it.
fn has_only_first_version(secret: &Json) -> bool {
    secret["VersionIdsToStages"].as_object().is_some_and(|versions| versions.keys().eq([FIRST_VERSION]))
}

fn value_input(format: &str, value: &SecretBytes) -> Result<Json> {
    match format {
        "" | "binary" => Ok(json!({"SecretBinary": STANDARD.encode(value)})),
        "string" => Ok(json!({"SecretString": cloud::utf8(value)?})),
        other => Err(config(format!("invalid secret push format: {other}"))),
    }
}

fn replicas(regions: &[String], kms_key: Option<&str>) -> Json {
    let replica = |region| match kms_key {
        Some(key) => json!({"Region": region, "KmsKeyId": key}),
        None => json!({"Region": region}),
    };
    regions.iter().map(replica).collect()
}
