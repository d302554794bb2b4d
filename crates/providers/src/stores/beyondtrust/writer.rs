//! Creating Secrets Safe secrets.

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::api::{Api, listed, titled};
use crate::client::Method;
use crate::contract::{
    Address, Destination, Found, Push, PushRef, Result, SecretWriter, config, parse, reject_property,
};
use crate::credentials::identifiers::is_uuid;
use crate::https::segment;
use crate::stores::cloud::{or, string, utf8};
use crate::stores::location::backend;
use crate::stores::multipart::Form;

const NIL_UUID: &str = "00000000-0000-0000-0000-000000000000";

/// The metadata of a push. Unlike that of other providers, it has no PushSecretMetadata envelope.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Metadata {
    secret_type: String,
    title: String,
    folder_name: String,
    username: String,
    file_name: String,
    description: String,
    notes: String,
    owner_id: u64,
    owner_type: String,
    group_id: u64,
    owners: Vec<Json>,
    urls: Vec<Json>,
}

impl Metadata {
    fn of(metadata: Option<&Json>) -> Result<Self> {
        parse(metadata.ok_or_else(|| config("a push requires metadata"))?, "invalid metadata")
    }
}

#[async_trait]
impl SecretWriter for Api {
    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let metadata = Metadata::of(push.metadata)?;
        let value = push.bytes()?;
        let (kind, fields) = match or(&metadata.secret_type, "CREDENTIAL").to_uppercase().as_str() {
            "CREDENTIAL" => ("", json!({"Username": metadata.username, "Password": utf8(&push.text()?)?})),
            "TEXT" => ("/text", json!({"Text": utf8(&push.text()?)?, "FolderId": NIL_UUID})),
            "FILE" => ("/file", file_fields(&metadata.file_name, value.expose())),
            _ => return Err(config("secret_type must be CREDENTIAL, TEXT or FILE")),
        };
        if metadata.title.is_empty() || compact(fields.clone()) != fields {
            return Err(config(
                "a push requires a value, a title, and the username or file_name of its type",
            ));
        }

        self.ensure_session().await?;
        let body = self.details(&metadata, fields)?;
        let folder = self.folder(metadata.folder_name.trim()).await?;
        let request = self.versioned(Method::POST, &format!("secrets-safe/folders/{folder}/secrets{kind}"));
        let request = match kind {
            "/file" => {
                let details = body.to_string();
                Form::new(
                    &self.context,
                    &[("secretmetadata", &details)],
                    &metadata.file_name,
                    value.expose(),
                )?
                .attach(request)
            }
            _ => request.json(&body),
        };

        string(&self.send("CreateSecret", request).await?.json()?, "Id").map(drop)
    }

    async fn delete(&self, _: &PushRef) -> Result<()> {
        Err(config("deleting secrets is not supported by BeyondTrust Password Safe"))
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        self.has_title(&remote.key).await
    }

    /// Resolves the address from the metadata alone, which decides where a push goes.
    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        let Metadata { title, folder_name, .. } = Metadata::of(destination.metadata.as_ref())?;
        let backend = backend("beyondtrust", &self.server.api_url, &[("folder", folder_name.trim())]);
        Ok(Address::new(backend, title.trim().to_lowercase(), ""))
    }

    /// Reports whether a secret with the push's title exists. Any counts as somebody else's, because the search covers
    /// all folders and returns no values.
    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let title = Metadata::of(push.metadata)?.title;
        Ok(if self.has_title(&title).await? { Found::Foreign } else { Found::Absent })
    }
}

impl Api {
    async fn has_title(&self, title: &str) -> Result<bool> {
        let request = self.request(Method::GET, "secrets-safe/secrets");
        let request = request.query("title", title).query("decrypt", "false");
        Ok(titled(&self.send("SearchSecrets", request).await?, title)?.is_some())
    }

    /// Adds what all types of secret have in common. The signed-in user is the first owner.
    fn details(&self, metadata: &Metadata, mut body: Json) -> Result<Json> {
        let user = self.user.lock().clone();
        let own = json!({
            "owner_id": user["UserId"], "owner": user["UserName"], "email": user["EmailAddress"],
            "group_id": metadata.group_id, "user_id": user["UserId"], "name": user["Name"],
        });

        let describe: fn(&Json) -> Json = match self.server.api_version.as_str() {
            "3.0" => {
                body["OwnerId"] = metadata.owner_id.into();
                body["OwnerType"] = metadata.owner_type.as_str().into();
                |owner| json!({"OwnerId": owner["owner_id"], "Owner": owner["owner"], "Email": owner["email"]})
            }
            "3.1" | "3.2" => |owner| {
                let (group, user) = (&owner["group_id"], &owner["user_id"]);
                json!({"GroupId": group, "UserId": user, "Name": owner["name"], "Email": owner["email"]})
            },
            other => {
                return Err(config(format!(
                    "unsupported API version {other:?}: a push requires server.apiVersion 3.0, 3.1 or 3.2"
                )));
            }
        };
        let link = |url: &Json| {
            let id = |field: &str| url[field].as_str().filter(|id| is_uuid(id)).unwrap_or(NIL_UUID);
            json!({"Id": id("id"), "CredentialId": id("credential_id"), "Url": url["url"]})
        };

        body["Owners"] = [&own].into_iter().chain(&metadata.owners).map(describe).map(compact).collect();
        body["Urls"] = metadata.urls.iter().map(link).collect();
        body["Title"] = metadata.title.as_str().into();
        body["Description"] = metadata.description.as_str().into();
        body["Notes"] = metadata.notes.as_str().into();
        Ok(compact(body))
    }

    /// The escaped ID of the one folder with this name.
    async fn folder(&self, name: &str) -> Result<String> {
        let folders =
            listed(&self.send("ListFolders", self.versioned(Method::GET, "secrets-safe/folders/")).await?)?;
        match Vec::from_iter(folders.iter().filter(|folder| folder["Name"] == name))[..] {
            [folder] => segment(string(folder, "Id")?),
            [] => Err(config(format!("folder {name:?} was not found"))),
            _ => Err(config(format!(
                "several folders are named {name:?}; give the wanted one a name of its own"
            ))),
        }
    }
}

/// Returns the JSON fields of a file secret. The form's file part has the exact bytes. The SDK repeats them here,
/// which JSON allows only for UTF-8.
fn file_fields(name: &str, content: &[u8]) -> Json {
    match std::str::from_utf8(content) {
        Ok(content) => json!({"FileName": name, "FileContent": content}),
        Err(_) => json!({"FileName": name}),
    }
}

/// Drops the empty members of an object.
fn compact(mut object: Json) -> Json {
    if let Some(members) = object.as_object_mut() {
        members.retain(|_, value| ![json!(null), json!(""), json!(0), json!([])].contains(value));
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_binary_file_gets_no_altered_copy() {
        assert_eq!(file_fields("f", b"text"), json!({"FileName": "f", "FileContent": "text"}));
        assert_eq!(file_fields("f", b"\xfe\xed"), json!({"FileName": "f"}));
    }
}
