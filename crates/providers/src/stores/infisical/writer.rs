//! Pushing and deleting secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::{Api, is_absent, success};
use crate::client::Method;
use crate::contract::{ProviderError, Push, PushRef, Result, SecretWriter, config};
use crate::https::segment;
use crate::stores::cloud::{utf8, with_property};
use crate::{go_json, json, property};

#[async_trait]
impl SecretWriter for Api {
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let value = if push.secret_key.is_empty() {
            push.secret.data.values().try_for_each(|value| utf8(value).map(drop))?;
            go_json::object(&push.secret.data, true)
        } else {
            push.value()?
        };
        let current = self.current(push.remote).await?;
        let value = with_property(current.as_ref(), &push.remote.property, value)?;
        match current {
            Some(current) if current == value => Ok(()),
            Some(_) => self.write(Method::PATCH, &push.remote.key, Some(utf8(&value)?)).await,
            None => self.write(Method::POST, &push.remote.key, Some(utf8(&value)?)).await,
        }
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let Some(current) = self.current(remote).await? else { return Ok(()) };
        if !remote.property.is_empty() {
            if !has_property(&current, remote)? {
                return Ok(());
            }
            let rest = without(utf8(&current)?, &remote.property).ok_or_else(|| {
                config(format!("cannot delete property {:?}: it is not a plain path", remote.property))
            })?;
            if rest != "{}" {
                return self.write(Method::PATCH, &remote.key, Some(&rest)).await;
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
        let ((folder, path), project) = (self.locate(key)?, self.project_id().await?);
        let environment = &self.spec.secrets_scope.environment_slug;
        let mut body = json!({"workspaceId": project, "environment": environment, "secretPath": folder});
        if let Some(value) = value {
            (body["secretValue"], body["skipMultilineEncoding"]) = (value.into(), true.into());
        }
        let response = self.send(call, self.request(method, &path).json(&body)).await?;
        if value.is_none() && is_absent(&response) {
            return Ok(());
        }
        let response =
            success(response).map_err(|error| error.context(&format!("failed to {verb} secret {key:?}")))?;
        match response.json::<Json>()? {
            body if body["secret"].is_object() => Ok(()),
            body if body["approval"].is_object() => Err(ProviderError::Retryable(format!(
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
        response.json::<Json>()?["id"].as_str().map(str::to_owned).ok_or_else(|| response.malformed())
    }
}

fn has_property(value: &SecretBytes, remote: &PushRef) -> Result<bool> {
    if json::members(utf8(value)?).is_none() {
        return Err(config(format!("secret {:?} value is not a JSON object", remote.key)));
    }
    Ok(property::get(utf8(value)?, &remote.property)?.is_some())
}

/// `document` without the member or item at the dotted `path`. The remaining values keep their text.
fn without(document: &str, path: &str) -> Option<String> {
    const MAX_DEPTH: usize = 128;
    let (mut steps, mut characters) = (vec![String::new()], path.chars());
    while let Some(character) = characters.next() {
        match character {
            '.' => steps.push(String::new()),
            '\\' => steps.last_mut()?.extend(characters.next()),
            _ => steps.last_mut()?.push(character),
        }
    }
    remove(document, Some(&steps).filter(|steps| steps.len() <= MAX_DEPTH)?)
}

fn remove(document: &str, steps: &[String]) -> Option<String> {
    let (step, rest) = steps.split_first()?;
    // Each entry is its `"name":` prefix, which is empty in an array, and its value.
    let (mut entries, index, [open, close]): (Vec<(String, String)>, usize, _) = match json::members(document)
    {
        Some(members) => {
            let entries =
                members.iter().map(|(name, value)| (format!("{}:", json!(name)), value.to_string()));
            (entries.collect(), members.iter().position(|(name, _)| name == step)?, ['{', '}'])
        }
        None => {
            let entries = json::items(document)?.into_iter().map(|item| (String::new(), item.to_string()));
            (entries.collect(), step.parse().ok()?, ['[', ']'])
        }
    };
    let (_, value) = entries.get_mut(index)?;
    if rest.is_empty() {
        entries.remove(index);
    } else {
        *value = remove(value, rest)?;
    }
    let entries: Vec<String> = entries.into_iter().map(|(prefix, value)| prefix + &value).collect();
    Some(format!("{open}{}{close}", entries.join(",")))
}
