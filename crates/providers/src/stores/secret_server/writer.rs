//! Creating, updating and deleting secrets.

use std::convert::identity;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use super::api::Api;
use super::reader::folder_prefix;
use super::secret::{content, encode, is_named, member, normalize, text};
use crate::client::{Method, Request, Response};
use crate::contract::{
    Address, Destination, Found, Leftover, Push, PushRef, Receipt, Result, SecretWriter, config,
};
use crate::https::segment;
use crate::stores::cloud::{list, or, utf8};
use crate::stores::location::{backend, retract_if_present};
use crate::stores::multipart::Form;

#[derive(Deserialize, Default)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Metadata {
    folder_id: u64,
    secret_template_id: u64,
    site_id: u64,
}

/// The secret to which a PushSecret's entry leads, or where it would be created.
struct Target<'a> {
    /// The secret, if it exists.
    secret: Option<Json>,
    /// The folder and the name of a new secret.
    folder: u64,
    name: &'a str,
    metadata: Metadata,
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let PushRef { key, property } = push.remote;
        let value = push.text()?;
        let destination = push.destination();
        let value = utf8(&value)?;
        let Target { secret, folder, name, metadata } = self.target(&destination).await?;
        if let Some(secret) = secret {
            return self.update(secret, property, value).await;
        }

        let template = metadata.secret_template_id;
        let site = if metadata.site_id == 0 { self.site } else { metadata.site_id };
        if folder == 0 || template == 0 {
            return Err(config(
                "folderId and secretTemplateId must be provided in metadata to create a new secret",
            ));
        }
        if name.is_empty() || name.contains('/') {
            return Err(config(format!("invalid secret name {key:?}")));
        }
        // Otherwise every refresh would create another secret that the path does not find.
        if key.starts_with('/') && !self.search(name, Some(folder)).await?.is_empty() {
            return Err(config(format!(
                "folder {folder} has a secret named {name:?}, but {key:?} is not its path; correct the key or folderId"
            )));
        }

        self.create(
            json!({"Name": name, "FolderID": folder, "SecretTemplateID": template, "SiteID": site}),
            property,
            value,
        )
        .await
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        let Some(secret) = self.target(destination).await?.secret else { return Ok(None) };
        let property = &destination.remote.property;
        let items = list(&secret, "Items")?;
        let Some(index) = position(items, property) else { return Ok(None) };
        if items.iter().enumerate().any(|(other, item)| other != index && has_value(item)) {
            return self.update(secret, property, "").await.map(|()| None);
        }
        confirm(
            self.send("DeleteSecret", Method::DELETE, &format!("secrets/{}", secret["ID"]), identity).await?,
        )
        .map(|()| None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.target(&remote.destination()).await?.secret.is_some())
    }

    /// Resolves the address. IDs, paths and names all resolve to the folder and the name, and properties to the
    /// field's slug.
    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        let Target { secret, folder, name, metadata } = self.target(destination).await?;
        let property = destination.remote.property.as_str();
        let (object, slug) = match (&secret, metadata.secret_template_id) {
            (Some(secret), _) => {
                let items = list(secret, "Items")?;
                let slug = position(items, property).map_or(property, |index| text(&items[index], "Slug"));
                (format!("{}/{}", secret["FolderID"], text(secret, "Name")), slug.to_owned())
            }
            (None, 0) => (format!("{folder}/{name}"), property.to_owned()),
            (None, template) => {
                let field = self.template_field(&template.into(), property).await?;
                (format!("{folder}/{name}"), text(&field, "FieldSlugName").to_owned())
            }
        };
        Ok(Address::new(backend("secretserver", &self.url, &[]), object.to_lowercase(), slug))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let Some(secret) = self.target(&push.destination()).await?.secret else { return Ok(Found::Absent) };
        let items = list(&secret, "Items")?;
        let item = position(items, &push.remote.property).map(|index| items[index].clone());
        let Some(mut item) = item.filter(has_value) else { return Ok(Found::Absent) };
        self.download(&secret["ID"], &mut item).await?;
        Ok(Found::by_value(push, Some(content(&item).expose())))
    }

    async fn retract(&self, receipt: &Receipt) -> Result<Option<Leftover>> {
        retract_if_present(self, receipt, |address| address.backend == receipt.address.backend).await
    }
}

impl Api {
    async fn target<'a>(&self, destination: &'a Destination) -> Result<Target<'a>> {
        let key = destination.remote.key.as_str();
        let metadata = destination.metadata_spec::<Metadata>()?;
        let (folder, name) = folder_prefix(key).unwrap_or((metadata.folder_id, key));
        let secret = self.locate(key, (folder > 0).then_some(folder)).await?;
        // Only a path finds the secret again after its folders are dropped from the name.
        let name = if key.starts_with('/') { name.rsplit('/').next().unwrap_or_default() } else { name };
        Ok(Target { secret, folder, name, metadata })
    }

    async fn template_field(&self, id: &Json, property: &str) -> Result<Json> {
        let path = format!("secret-templates/{id}");
        let template: Json =
            self.send("GetTemplate", Method::GET, &path, identity).await?.success()?.json()?;
        let fields = list(&template, "fields")?;
        let by = |name| fields.iter().find(|field| property.is_empty() || text(field, name) == property);
        let field = by("FieldSlugName").or_else(|| by("Name"));
        field.cloned().ok_or_else(|| config(format!("field {property} not found in secret template")))
    }

    async fn create(&self, mut secret: Json, property: &str, value: &str) -> Result<()> {
        let field = &self.template_field(&secret["SecretTemplateID"], property).await?;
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
        let id = secret["ID"].clone();
        let mut items = list(&secret, "Items")?.to_vec();
        let item = position(&items, property).map(|index| &mut items[index]);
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

/// The index of the field that `property` names, or of the first for "".
fn position(items: &[Json], property: &str) -> Option<usize> {
    items.iter().position(|item| property.is_empty() || is_named(item, property))
}

fn has_value(item: &Json) -> bool {
    if item["IsFile"] == true { item["FileAttachmentID"] != 0 } else { item["ItemValue"] != "" }
}

/// Accepts a successful response whose body is empty or a JSON object.
fn confirm(response: Response) -> Result<()> {
    let response = response.success()?;
    if response.body.is_empty() { Ok(()) } else { response.json::<Map<String, Json>>().map(drop) }
}
