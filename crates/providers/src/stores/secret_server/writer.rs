//! Creating, updating and deleting secrets.

use std::convert::identity;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::api::Api;
use super::reader::{Duplicates, folder_prefix};
use super::secret::{content, encode, is_named, member, normalize, text};
use crate::client::{Method, Request, Response};
use crate::contract::{Push, PushRef, Result, SecretWriter, config};
use crate::https::segment;
use crate::stores::cloud::{list, or, utf8};
use crate::stores::multipart::Form;

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    folder_id: u64,
    secret_template_id: u64,
}

#[async_trait]
impl SecretWriter for Api {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let (PushRef { key, property }, value) = (push.remote, push.value()?);
        let Metadata { folder_id, secret_template_id: template } = push.metadata_spec()?;
        let value = utf8(&value)?;
        let (folder, name) = folder_prefix(key).unwrap_or((folder_id, key));
        if let Some(secret) = self.locate(key, (folder > 0).then_some(folder), Duplicates::Reject).await? {
            return self.update(secret, property, value).await;
        }
        if folder == 0 || template == 0 {
            return Err(config(
                "folderId and secretTemplateId must be provided in metadata to create a new secret",
            ));
        }
        // Only a path finds the secret again after its folders are dropped from the name.
        let name = if key.starts_with('/') { name.rsplit('/').next().unwrap_or_default() } else { name };
        if name.is_empty() || name.contains('/') {
            return Err(config(format!("invalid secret name {key:?}")));
        }
        // Otherwise every refresh would create another secret that the path does not find.
        if key.starts_with('/') && !self.search(name, Some(folder)).await?.is_empty() {
            return Err(config(format!(
                "folder {folder} has a secret named {name:?}, but {key:?} is not its path; correct the key or folderId"
            )));
        }
        self.create(json!({"Name": name, "FolderID": folder, "SecretTemplateID": template}), property, value)
            .await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let Some(secret) = self.locate(&remote.key, None, Duplicates::Reject).await? else { return Ok(()) };
        confirm(
            self.send("DeleteSecret", Method::DELETE, &format!("secrets/{}", secret["ID"]), identity).await?,
        )
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.locate(&remote.key, None, Duplicates::Reject).await?.is_some())
    }
}

impl Api {
    async fn create(&self, mut secret: Json, property: &str, value: &str) -> Result<()> {
        let path = format!("secret-templates/{}", secret["SecretTemplateID"]);
        let template: Json =
            self.send("GetTemplate", Method::GET, &path, identity).await?.success()?.json()?;
        let fields = list(&template, "fields")?;
        let by = |name| fields.iter().find(|field| property.is_empty() || text(field, name) == property);
        let field = by("FieldSlugName").or_else(|| by("Name"));
        let field = field.ok_or_else(|| config(format!("field {property} not found in secret template")))?;
        let is_file = *member(field, "IsFile") == true;
        if !is_file {
            secret["Items"] =
                json!([{"FieldID": member(field, "SecretTemplateFieldID"), "ItemValue": value}]);
        }
        let created = self.write("CreateSecret", Method::POST, "secrets/", &secret).await?;
        if is_file {
            self.upload(&created["ID"], text(field, "FieldSlugName"), "", value).await
        } else {
            Ok(())
        }
    }

    async fn update(&self, mut secret: Json, property: &str, value: &str) -> Result<()> {
        let (id, mut items) = (secret["ID"].clone(), list(&secret, "Items")?.to_vec());
        let item = items.iter_mut().find(|item| property.is_empty() || is_named(item, property));
        let item = item.ok_or_else(|| config(format!("field {property} not found in secret")))?;
        self.download(&id, item).await?;
        if content(item).expose() == value.as_bytes() {
            return Ok(());
        }
        if item["IsFile"] == true {
            return self.upload(&id, text(item, "Slug"), text(item, "Filename"), value).await;
        }
        item["ItemValue"] = value.into();
        secret["Items"] = items.into_iter().filter(|item| item["IsFile"] != true).collect();
        self.write("UpdateSecret", Method::PUT, &format!("secrets/{id}"), &secret).await.map(drop)
    }

    async fn write(&self, call: &'static str, method: Method, path: &str, secret: &Json) -> Result<Json> {
        let body = |request: Request| request.header("content-type", "application/json").body(encode(secret));
        normalize(&self.send(call, method, path, body).await?.success()?.json()?)
    }

    /// Replaces the file of a field. An empty value removes it.
    async fn upload(&self, id: &Json, slug: &str, filename: &str, value: &str) -> Result<()> {
        if value.is_empty() {
            let patch = json!({"Data": {"SecretFields": [{"Slug": slug, "Dirty": true, "Value": null}]}});
            let path = format!("secrets/{id}/general");
            return confirm(
                self.send("DeleteFile", Method::PATCH, &path, |request| request.json(&patch)).await?,
            );
        }
        let filename = or(filename, "File");
        let extension = if filename.contains('.') { "" } else { ".txt" };
        let form = Form::new(&self.context, &[], &format!("{filename}{extension}"), value.as_bytes())?;
        let path = format!("secrets/{id}/fields/{}", segment(slug)?);
        self.send("UploadFile", Method::PUT, &path, |request| form.attach(request)).await?.success()?;
        // The response to an upload has no known form, so only the stored file confirms it.
        let stored = self.send("GetFile", Method::GET, &path, identity).await?.success()?;
        if stored.body.expose() == value.as_bytes() { Ok(()) } else { Err(stored.malformed()) }
    }
}

/// Accepts a successful response whose body is empty or a JSON object.
fn confirm(response: Response) -> Result<()> {
    let response = response.success()?;
    if response.body.is_empty() { Ok(()) } else { response.json::<Map<String, Json>>().map(drop) }
}
