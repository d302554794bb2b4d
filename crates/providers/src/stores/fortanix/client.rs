//! Reading security objects.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use crate::client::{HttpClient, Request};
use crate::contract::{
    Document, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation, absent_if, config,
};
use crate::stores::cloud::{binary, string};

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) base: String,
    pub(super) api_key: SecretBytes,
}

impl Client {
    async fn call(&self, call: &'static str, path: &str, body: Json) -> Result<Json> {
        let request = Request::post(format!("{}/crypto/v1/keys/{path}", self.base))
            .secret_header("authorization", [b"Basic ", self.api_key.expose()].concat());
        let response = self.http.send(call, request.json(&body).idempotent(true)).await?;
        let is_missing =
            response.status == 404 && response.body.expose().starts_with(b"sobject does not exist");
        response.success().map_err(|error| absent_if(is_missing, error))?.json()
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let mut object = self.call("GetSobject", "info", json!({"name": remote.key})).await?;
        if string(&object, "obj_type")? == "SECRET" {
            object = self.call("ExportSobject", "export", json!({"kid": string(&object, "kid")?})).await?;
        } else if object["value"].is_null() {
            return Err(config(format!("security object {:?} has no readable value", remote.key)));
        }
        binary(&object, "value").map(Document::new)
    }

    fn value(&self, document: &Document, RemoteRef { property, .. }: &RemoteRef) -> Result<SecretBytes> {
        if property.is_empty() {
            return Ok(SecretBytes::clone(&document.content));
        }
        let value = strings(&document.content)?.remove(property);
        value.ok_or_else(|| config(format!("unable to get value for key {property}")).absent())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        strings(&self.value(document, remote)?)
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

fn strings(value: &SecretBytes) -> Result<SecretMap> {
    let members: BTreeMap<String, Option<String>> = serde_json::from_slice(value.expose())
        .map_err(|_| config("unable to unmarshal secret: it is not a JSON object of strings"))?;
    Ok(members.into_iter().map(|(name, value)| (name, value.unwrap_or_default().into())).collect())
}
