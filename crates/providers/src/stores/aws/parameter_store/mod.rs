//! Reads from Systems Manager Parameter Store.

mod writer;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};

use super::names::Names;
use super::{extract, listed, tags};
use crate::budget;
use crate::contract::{
    Document, Find, PropertyRoot, ProviderError, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient,
    Validation, absent_if,
};
use crate::credentials::aws::{Api, Failure};
use crate::pattern::NamePattern;
use crate::stores::cloud::{self, Tags, list, string};

pub(super) struct ParameterStore {
    pub api: Api,
    pub names: Names,
}

impl ParameterStore {
    async fn read(&self, name: String, decrypt: bool) -> Result<Option<Document>> {
        let Some(parameter) = &self.get_parameter(&name, decrypt).await? else { return Ok(None) };
        let version = parameter["Version"].as_u64().map(|number| number.to_string()).unwrap_or_default();
        Ok(Some(Document::new(string(parameter, "Value")?.to_owned().into()).with_version(version)))
    }

    async fn get_parameter(&self, name: &str, decrypt: bool) -> Result<Option<serde_json::Value>> {
        let input = json!({"Name": name, "WithDecryption": decrypt});
        let output =
            self.api.look_up("GetParameter", &input).await.map_err(absent_for("ParameterVersionNotFound"))?;
        Ok(output.map(|mut output| output["Parameter"].take()))
    }

    async fn tags(&self, name: &str) -> Result<Tags> {
        let output = self.api.call("ListTagsForResource", &resource(name)).await;
        let output = output.map_err(absent_for("InvalidResourceId"))?;
        list(&output, "TagList")?;
        Ok(tags::decode(&output["TagList"]))
    }

    async fn read_path(&self, path: &str, pattern: &NamePattern) -> Result<SecretMap, Failure> {
        let mut found = budget::Found::default();
        let input = json!({"Path": path, "Recursive": true, "WithDecryption": true});
        let mut pages = self.api.pages("GetParametersByPath", input, "Parameters");
        while let Some(page) = pages.next().await? {
            for parameter in list(&page, "Parameters")? {
                let (name, value) = (string(parameter, "Name")?, string(parameter, "Value")?);
                if pattern.matches(name).await? {
                    found.insert(name.to_owned(), value.to_owned().into())?;
                }
            }
        }
        Ok(found.into_map())
    }
}

#[async_trait]
impl SecretsClient for ParameterStore {
    async fn validate(&self) -> Result<Validation> {
        self.api.validate().await
    }

    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let name = self.names.of(&remote.key);
        if remote.metadata {
            return Ok(Document::new(cloud::tags_json(self.tags(&name).await?)));
        }
        let name = if remote.version.is_empty() { name } else { format!("{name}:{}", remote.version) };
        self.read(name, true).await?.ok_or_else(ProviderError::not_found)
    }

    async fn version_date(&self, remote: &RemoteKey) -> Result<Option<Timestamp>> {
        let name = self.names.of(&remote.key);
        let name = if remote.version.is_empty() { name } else { format!("{name}:{}", remote.version) };
        Ok(self.get_parameter(&name, false).await?.and_then(|it| cloud::unix_time(&it["LastModifiedDate"])))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        cloud::value(document, remote)
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        extract(document, remote)
    }

    fn property_root(&self) -> PropertyRoot {
        PropertyRoot::Document
    }

    async fn get_all_secrets(&self, find: &Find) -> Result<SecretMap> {
        cloud::require_criteria(find)?;
        let pattern = NamePattern::of(find).await?;
        let filter = |key: &str, option, value| json!({"Key": key, "Option": option, "Values": [value]});
        let mut filters: Vec<_> = find.path.iter().map(|path| filter("Path", "Recursive", path)).collect();
        if !find.tags.is_empty() {
            filters
                .extend(find.tags.iter().map(|(key, value)| filter(&format!("tag:{key}"), "Equals", value)));
        } else {
            let path = find.path.as_deref().unwrap_or("/");
            match self.read_path(path, &pattern).await {
                // A policy may allow listing and single reads, but not reads by path.
                Err(failure) if failure.code.starts_with("AccessDenied") => {}
                Err(failure) => {
                    return Err(failure.error.context(&format!("fetching parameters by path {path}")));
                }
                Ok(found) => return Ok(found),
            }
        }

        let input = json!({"ParameterFilters": filters});
        let names = listed(&self.api, "DescribeParameters", input, "Parameters", "Name").await?;
        cloud::read_all(pattern.select(names).await?, |name| self.read(name, true)).await
    }
}

/// Converts a failure that shows an absence if it has `code`. As in ESO, it does not trigger the deletion policy.
fn absent_for(code: &str) -> impl Fn(Failure) -> ProviderError {
    move |failure| absent_if(failure.code == code, failure.error)
}

fn resource(name: &str) -> Json {
    json!({"ResourceType": "Parameter", "ResourceId": name})
}
