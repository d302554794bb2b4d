//! Reading Previder secrets.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use crate::client::{HttpClient, Request};
use crate::contract::{Document, RemoteKey, RemoteRef, Result, SecretMap, SecretsClient, Validation};
use crate::https::segment;
use crate::stores::cloud::string;

pub(super) struct Client {
    pub(super) http: HttpClient,
    pub(super) base: String,
    pub(super) token: SecretBytes,
}

impl Client {
    async fn get(&self, call: &'static str, path: &str) -> Result<Json> {
        let request = Request::get(format!("{}/{path}", self.base))
            .header("accept", "application/json; charset=utf-8")
            .secret_header("x-api-key", self.token.expose());
        self.http.send(call, request).await?.success()?.json()
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let body = self.get("DecryptSecret", &format!("secret/{}/decrypt", segment(&remote.key)?)).await?;
        Ok(Document::new(string(&body, "secret")?.to_owned().into()))
    }

    fn value(&self, document: &Document, _: &RemoteRef) -> Result<SecretBytes> {
        Ok(SecretBytes::clone(&document.content))
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        Ok(SecretMap::from([(remote.remote.key.clone(), self.value(document, remote)?)]))
    }

    async fn validate(&self) -> Result<Validation> {
        let token = self.get("GetTokenInfo", "token/info").await?;
        string(&token, "id").or(string(&token, "tokenType")).map(|_| Validation::Ready)
    }
}
