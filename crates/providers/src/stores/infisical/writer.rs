//! Pushing and deleting secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::{Api, is_absent, success};
use crate::client::Method;
use crate::contract::{
    Address, Destination, Found, ProviderError, Push, PushRef, Result, SecretWriter, config,
};
use crate::https::segment;
use crate::sjson::Rest;
use crate::stores::cloud::{
    inspect_property, lacks_properties, property_part, text_value, utf8, with_property, without_property,
};
use crate::stores::location::backend;
use crate::{json, property};

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let value = push.text().and_then(|_| text_value(push))?;
        let _writing = self.writing.lock().await;
        let current = self.current(push.remote).await?;
        let value = with_property(current.as_ref(), &push.remote.property, value)?;
        match current {
            Some(current) if current == value => Ok(()),
            Some(_) => self.write(Method::PATCH, &push.remote.key, Some(utf8(&value)?)).await,
            None => self.write(Method::POST, &push.remote.key, Some(utf8(&value)?)).await,
        }
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let _writing = self.writing.lock().await;
        let Some(current) = self.current(remote).await? else { return Ok(()) };
        if !remote.property.is_empty() {
            match without_property(Some(&current), &remote.property)? {
                Rest::Unchanged => return Ok(()),
                Rest::Document(rest) => return self.write(Method::PATCH, &remote.key, Some(&rest)).await,
                Rest::Nothing => {}
            }
        }
        self.write(Method::DELETE, &remote.key, None).await
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        match self.current(remote).await? {
            Some(current) if !remote.property.is_empty() => has_property(&current, remote),
            current => Ok(current.is_some()),
        }
    }

    /// Resolves the address with the project's ID, because slugs repeat across organizations.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let (folder, _) = self.locate(&remote.key)?;
        let project = self.project.get(self.project_id()).await?;
        let scope =
            [("project", project.as_str()), ("environment", &self.spec.secrets_scope.environment_slug)];
        let name = remote.key.rsplit('/').next().unwrap_or_default();
        let path = format!("{}/{name}", folder.trim_end_matches('/'));
        Ok(Address::new(
            backend("infisical", &self.spec.api_url(), &scope),
            path,
            property_part(&remote.property)?,
        ))
    }

    async fn lacks_value(&self, Destination { remote, .. }: &Destination) -> Result<bool> {
        Ok(lacks_properties(remote, self.current(remote).await?.as_ref()))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        inspect_property(push, self.current(push.remote).await?.as_ref(), text_value(push))
    }
}

impl Api {
    async fn current(&self, remote: &PushRef) -> Result<Option<SecretBytes>> {
        if remote.key.is_empty() {
            return Err(config("remoteKey is required to push a secret to Infisical"));
        }
        self.read(&remote.key, false).await
    }

    async fn write(&self, method: Method, key: &str, value: Option<&str>) -> Result<()> {
        let (call, verb) = match method {
            Method::POST => ("CreateSecretV3", "create"),
            Method::PATCH => ("UpdateSecretV3", "update"),
            _ => ("DeleteSecretV3", "delete"),
        };
        let (folder, path) = self.locate(key)?;
        let project = self.project_id().await?;
        let environment = &self.spec.secrets_scope.environment_slug;
        let mut body = json!({"workspaceId": project, "environment": environment, "secretPath": folder});
        if let Some(value) = value {
            body["secretValue"] = value.into();
            body["skipMultilineEncoding"] = true.into();
        }

        let response = self.send(call, self.request(method, &path).json(&body)).await?;
        if value.is_none() && is_absent(&response) {
            return Ok(());
        }
        let response =
            success(response).map_err(|error| error.context(&format!("failed to {verb} secret {key:?}")))?;
        match response.json::<Json>()? {
            body if body["secret"].is_object() => Ok(()),
            body if body["approval"].is_object() => Err(ProviderError::retryable(format!(
                "the change of secret {key:?} awaits approval in Infisical"
            ))),
            _ => Err(response.malformed()),
        }
    }

    async fn project_id(&self) -> Result<String> {
        let slug = &self.spec.secrets_scope.project_slug;
        let escaped = segment(slug)?;
        let look_up = |route| {
            self.send("GetWorkspaceBySlug", self.request(Method::GET, &format!("v1/{route}/slug/{escaped}")))
        };
        let mut response = look_up("projects").await?;
        if response.status == 404 {
            // Older servers call projects workspaces.
            response = look_up("workspace").await?;
        }
        let response = success(response)
            .map_err(|error| error.context(&format!("no Infisical project found for slug {slug:?}")))?;
        let id =
            response.json::<Json>()?["id"].as_str().map(str::to_owned).ok_or_else(|| response.malformed())?;
        self.project.confirm("project", &id).map(|()| id)
    }
}

fn has_property(value: &SecretBytes, remote: &PushRef) -> Result<bool> {
    if json::members(utf8(value)?).is_none() {
        return Err(config(format!("secret {:?} value is not a JSON object", remote.key)));
    }
    Ok(property::get(utf8(value)?, &remote.property)?.is_some())
}
