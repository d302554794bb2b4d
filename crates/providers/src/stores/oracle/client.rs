//! Reading and pushing the secrets of a vault.

use std::collections::BTreeMap;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::Api;
use crate::budget::Listing;
use crate::client::{Method, PAGE_LIMIT, Request};
use crate::contract::{
    Address, Destination, Document, Find, Found, PropertyRoot, ProviderError, Push, PushRef, RemoteKey,
    RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config, reject_property,
};
use crate::https::segment;
use crate::pattern::NamePattern;
use crate::property;
use crate::stores::cloud::{binary, read_all, string, text_value};
use crate::stores::location::backend;

const GET_BUNDLE: &str = "GetSecretBundleByName";
const STAGES: [&str; 5] = ["CURRENT", "PENDING", "LATEST", "PREVIOUS", "DEPRECATED"];

#[async_trait]
impl SecretsClient for Api {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let mut request = self.bundle_request(&remote.key);
        if !remote.version.is_empty() {
            let stage = STAGES.iter().find(|stage| stage.eq_ignore_ascii_case(&remote.version));
            let stage =
                stage.ok_or_else(|| config(format!("version must be one of {}", STAGES.join(", "))))?;
            request = request.query("stage", stage);
        }
        let bundle: Json = self.call(GET_BUNDLE, request).await?.json()?;
        let version = bundle["versionNumber"].as_u64().map(|number| number.to_string());
        Ok(Document::new(content(&bundle)?).with_version(version.unwrap_or_default()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        if remote.property.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let missing = || config(format!("missing Key in secret: {}", remote.remote.key));
        property::require(document.text()?, &remote.property, missing).map(Into::into)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        let members: BTreeMap<String, Option<String>> =
            serde_json::from_slice(self.value(document, remote)?.expose())
                .map_err(|_| config("unable to unmarshal secret from JSON: expected an object of strings"))?;
        Ok(members.into_iter().map(|(name, value)| (name, value.unwrap_or_default().into())).collect())
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        if find.name.is_none() && find.tags.is_empty() && find.path.is_none() {
            return Err(config("find requires name, tags or path"));
        }
        let pattern = NamePattern::of(find).await?;
        let mut names = Vec::new();
        for summary in self.list().await? {
            let name = string(&summary, "secretName")?;
            let is_tagged = find.tags.iter().all(|(tag, value)| summary["freeformTags"][tag] == *value);
            if is_tagged
                && summary["timeOfDeletion"].is_null()
                && find.is_in_path(name)
                && pattern.matches(name).await?
            {
                names.push(name.to_owned());
            }
        }
        read_all(names, |key| async {
            self.fetch(&RemoteKey { key, ..RemoteKey::default() }).await.map(Some)
        })
        .await
    }

    async fn validate(&self) -> Result<Validation> {
        let region = &self.region;
        let vault = segment(&self.spec.vault)?;
        let url = format!("https://kms.{}.{}/20180608/vaults/{vault}", region.name, region.domain);
        match self.try_call("GetVault", Request::get(url)).await? {
            Ok(response) => string(&response.json()?, "id").map(|_| Validation::Ready),
            // Reading secrets needs no permission on the vault itself.
            Err(error) => Ok(Validation::Undetermined(error.to_string())),
        }
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let spec = &self.spec;
        if spec.encryption_key.is_empty() {
            return Err(config("SecretStore must reference encryption key"));
        }
        let value = text_value(push)?;
        let encoded = json!({"contentType": "BASE64", "content": BASE64_STANDARD.encode(&value)});
        let (call, request) = match self.current(&push.remote.key).await? {
            Some(bundle) if content(&bundle)? == value => return Ok(()),
            Some(bundle) => {
                let request = Request::new(Method::PUT, self.secret_url(&bundle)?);
                ("UpdateSecret", request.json(&json!({"secretContent": encoded})))
            }
            None => {
                let body = json!({
                    "compartmentId": spec.compartment, "vaultId": spec.vault, "keyId": spec.encryption_key,
                    "secretName": push.remote.key, "secretContent": encoded,
                });
                ("CreateSecret", Request::post(self.secrets_url()).json(&body))
            }
        };
        string(&self.call(call, request).await?.json()?, "id").map(drop)
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let current = self.current(&remote.key).await?;
        let Some(bundle) = current.filter(|bundle| bundle["timeOfDeletion"].is_null()) else { return Ok(()) };
        let request = Request::post(format!("{}/actions/scheduleDeletion", self.secret_url(&bundle)?));
        let response = self.call("ScheduleSecretDeletion", request.json(&json!({}))).await?;
        let confirmed = response.body.is_empty() || response.header("opc-request-id").is_some();
        if confirmed { Ok(()) } else { Err(response.malformed()) }
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.current(&remote.key).await?.is_some())
    }

    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        Ok(Address::new(
            backend("oracle", &self.secrets_url(), &[("vault", &self.spec.vault)]),
            &remote.key,
            "",
        ))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(bundle) = self.current(&push.remote.key).await? else { return Ok(Found::Absent) };
        Ok(Found::by_encoding(push, Some(content(&bundle)?.expose()), text_value(push)))
    }
}

impl Api {
    fn bundle_request(&self, name: &str) -> Request {
        let host = format!("secrets.vaults.{}.oci.{}", self.region.name, self.region.domain);
        let request = Request::post(format!("https://{host}/20190301/secretbundles/actions/getByName"));
        request.query("secretName", name).query("vaultId", &self.spec.vault).idempotent(true)
    }

    fn secrets_url(&self) -> String {
        format!("https://vaults.{}.oci.{}/20180608/secrets", self.region.name, self.region.domain)
    }

    fn secret_url(&self, bundle: &Json) -> Result<String> {
        Ok(format!("{}/{}", self.secrets_url(), segment(string(bundle, "secretId")?)?))
    }

    async fn current(&self, name: &str) -> Result<Option<Json>> {
        let Ok(response) = self.try_call(GET_BUNDLE, self.bundle_request(name)).await? else {
            return Ok(None);
        };
        let bundle = response.json()?;
        string(&bundle, "secretId")?;
        Ok(Some(bundle))
    }

    async fn list(&self) -> Result<Vec<Json>> {
        let first = Request::get(self.secrets_url())
            .query("compartmentId", &self.spec.compartment)
            .query("vaultId", &self.spec.vault);

        let mut request = first.clone();
        let mut summaries = Vec::new();
        let mut listing = Listing::default();
        for _ in 0..PAGE_LIMIT {
            let response = self.call("ListSecrets", request).await?;
            listing.count(response.room)?;
            summaries.extend(response.json::<Vec<Json>>()?);
            let Some(page) = response.header("opc-next-page") else { return Ok(summaries) };
            request = first.clone().query("page", page);
        }
        Err(ProviderError::retryable(format!("the list of secrets has more than {PAGE_LIMIT} pages")))
    }
}

fn content(bundle: &Json) -> Result<SecretBytes> {
    let content = &bundle["secretBundleContent"];
    if content["contentType"] != "BASE64" {
        return Err(ProviderError::retryable("unexpected secret bundle content"));
    }
    binary(content, "content")
}
