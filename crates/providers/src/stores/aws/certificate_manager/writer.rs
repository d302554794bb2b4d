//! Imports TLS Secrets into Certificate Manager. A tag holds the remote key.

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use pem::Pem;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::{CertificateManager, UNIX_LINES, cache, resource};
use crate::contract::{
    Address, Destination, Found, Leftover, Push, PushRef, Result, SecretWriter, SourceSecret, config,
    reject_property,
};
use crate::stores::aws::{listed, names, tags};
use crate::stores::cloud::{self, MANAGED_BY, MANAGER, Tags, string};

const NOT_MANAGED: &str = "certificate not managed by external-secrets";
const REMOTE_KEY_TAG: &str = "external-secrets-remote-key";
const TAG_ACTIONS: tags::Actions =
    tags::Actions { add: "AddTagsToCertificate", remove: "RemoveTagsFromCertificate", removes_pairs: true };

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Metadata {
    tags: Tags,
}

#[async_trait]
impl SecretWriter for CertificateManager {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn stores_keys(&self) -> bool {
        false
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (chain, mut input) = import_input(push)?;
        let key = &push.remote.key;
        let mut wanted = push.metadata_spec::<Metadata>()?.tags;
        let declares_tags = !wanted.is_empty();
        wanted.extend(self.identifying_tags(key));
        let mut imported = self.imported.lock().await;
        let Some((arn, current)) = self.locate(key, imported.get(key)).await? else {
            input["Tags"] = tags::encode(&wanted);
            let output = self.api.call("ImportCertificate", &input).await?;
            cache(&mut imported, key, string(&output, "CertificateArn")?.to_owned());
            return Ok(());
        };
        if !cloud::is_managed(&current) {
            return Err(cloud::not_managed(NOT_MANAGED, key));
        }
        if self.chain(&arn).await? != chain {
            input["CertificateArn"] = json!(arn);
            self.api.call("ImportCertificate", &input).await?;
        }
        if declares_tags {
            tags::add(&self.api, &TAG_ACTIONS, resource(&arn), &current, &wanted).await?;
        }
        Ok(())
    }

    async fn withdraw_settings(&self, earlier: &Destination, now: &Destination) -> Result<()> {
        // Invalid metadata has set nothing.
        let old = earlier.metadata_spec::<Metadata>().unwrap_or_default();
        let new = now.metadata_spec::<Metadata>()?;
        let key = &now.remote.key;
        let mut withdrawn = tags::withdrawn(old.tags, &new.tags);
        for (identifying, _) in self.identifying_tags(key) {
            withdrawn.remove(&identifying);
        }
        if withdrawn.is_empty() {
            return Ok(());
        }
        let Some((arn, current)) = self.locate(key, self.imported.lock().await.get(key)).await? else {
            return Ok(());
        };
        tags::remove(&self.api, &TAG_ACTIONS, resource(&arn), &current, &withdrawn).await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await?.map_or(Ok(()), |_| Err(config(NOT_MANAGED)))
    }

    async fn delete_at(&self, Destination { remote, .. }: &Destination) -> Result<Option<Leftover>> {
        let mut imported = self.imported.lock().await;
        if let Some((arn, tags)) = self.locate(&remote.key, imported.get(&remote.key)).await? {
            if !cloud::is_managed(&tags) {
                return Ok(Some(Leftover::Unmarked));
            }
            self.api.look_up("DeleteCertificate", &resource(&arn)).await?;
        }
        imported.remove(&remote.key);
        Ok(None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.locate(&remote.key, self.imported.lock().await.get(&remote.key)).await?.is_some())
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(self.names.address(&self.names.of(&remote.key), String::new()))
    }

    async fn identity(&self, Destination { remote, .. }: &Destination) -> Result<Option<String>> {
        let located = self.locate(&remote.key, self.imported.lock().await.get(&remote.key)).await?;
        Ok(located.map(|(arn, _)| names::identity(&[&arn.into()])))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let key = &push.remote.key;
        let imported = self.imported.lock().await;
        let Some((arn, tags)) = self.locate(key, imported.get(key)).await? else { return Ok(Found::Absent) };
        let stored = self.chain(&arn).await?;
        let equal = import_input(push).is_ok_and(|(chain, _)| chain == stored);
        Ok(Found::present(push, equal).with_marker(cloud::is_managed(&tags)))
    }
}

impl CertificateManager {
    fn identifying_tags(&self, key: &str) -> [(String, String); 2] {
        [(MANAGED_BY.into(), MANAGER.into()), (REMOTE_KEY_TAG.into(), self.names.of(key))]
    }

    async fn chain(&self, arn: &str) -> Result<Vec<Pem>> {
        let stored = self.api.call("GetCertificate", &resource(arn)).await?;
        let stored =
            [string(&stored, "Certificate")?, stored["CertificateChain"].as_str().unwrap_or_default()];
        Ok(certificates(stored.join("\n").as_bytes()))
    }

    /// The ARN and tags of the certificate for `key`: the smallest ARN that still exists.
    async fn locate(&self, key: &str, imported: Option<&String>) -> Result<Option<(String, Tags)>> {
        let filters = self.identifying_tags(key).map(|(name, value)| json!({"Key": name, "Values": [value]}));
        let input = json!({"ResourceTypeFilters": ["acm:certificate"], "TagFilters": filters});
        let mut arns =
            listed(&self.tagging, "GetResources", input, "ResourceTagMappingList", "ResourceARN").await?;
        arns.extend(imported.cloned());
        arns.sort();
        for arn in arns {
            if let Some(output) = self.api.look_up("ListTagsForCertificate", &resource(&arn)).await? {
                return Ok(Some((arn, tags::decode(&output["Tags"]))));
            }
        }
        Ok(None)
    }
}

/// The Secret's certificates and the input of `ImportCertificate`.
fn import_input(push: &Push<'_>) -> Result<(Vec<Pem>, Json)> {
    if !push.secret_key.is_empty() {
        return Err(config(
            "secretKey must be empty for the AWS Certificate Manager provider: \
             the whole kubernetes.io/tls secret is required (tls.crt and tls.key)",
        ));
    }
    let chain = certificates(required(push.secret, "tls.crt")?.expose());
    let (leaf, issuers) = chain
        .split_first()
        .ok_or_else(|| config("failed to parse \"tls.crt\": no CERTIFICATE PEM blocks found"))?;
    let encode = |block| pem::encode_config(block, UNIX_LINES);
    let mut input = json!({
        "Certificate": STANDARD.encode(encode(leaf)),
        "PrivateKey": STANDARD.encode(required(push.secret, "tls.key")?),
    });
    if !issuers.is_empty() {
        input["CertificateChain"] = json!(STANDARD.encode(issuers.iter().map(encode).collect::<String>()));
    }
    Ok((chain, input))
}

fn required<'a>(secret: &'a SourceSecret, key: &str) -> Result<&'a SecretBytes> {
    let value = secret.data.get(key).filter(|value| !value.is_empty());
    value.ok_or_else(|| {
        config(format!("key {key:?} not found or empty in secret {}/{}", secret.namespace, secret.name))
    })
}

fn certificates(text: &[u8]) -> Vec<Pem> {
    let mut blocks = pem::parse_many(text).unwrap_or_default();
    blocks.retain(|block| block.tag() == "CERTIFICATE");
    // AWS returns a certificate that has no chain as its own chain.
    blocks.dedup();
    blocks
}
