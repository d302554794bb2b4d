//! The secrets of an organization, a repository or an environment.

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use dryoc::classic::crypto_box::crypto_box_seal;
use dryoc::constants::CRYPTO_BOX_SEALBYTES;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::Spec;
use super::app::{App, expect};
use super::spec::SecretType;
use crate::client::{Method, PAGE_LIMIT, Response};
use crate::contract::{
    Address, Destination, Found, ProviderContext, ProviderError, Push, PushRef, Result, SecretWriter,
    Validation, reject_property,
};
use crate::https::segment;
use crate::stores::location::backend;
use crate::stores::write_only::{self, WriteOnly};

pub(super) struct Client {
    app: App,
    spec: Spec,
    /// The API path of the secrets.
    collection: String,
}

#[derive(Deserialize)]
struct Secret {
    name: String,
    visibility: Option<String>,
}

#[derive(Deserialize)]
struct PublicKey {
    /// The key's ID, which is a number on older Enterprise servers.
    key_id: Json,
    key: String,
}

#[derive(Deserialize)]
struct Page {
    total_count: usize,
    #[serde(default)]
    repositories: Vec<Repository>,
}

#[derive(Deserialize)]
struct Repository {
    id: u64,
}

impl Client {
    pub(super) async fn new(spec: Spec, context: &ProviderContext) -> Result<Self> {
        let app = App::new(&spec, context).await?;
        let owner = segment(&spec.organization)?;
        let service = spec.service()?;
        let collection = match (spec.repository.as_str(), spec.environment.as_str()) {
            ("", _) => format!("orgs/{owner}/{service}/secrets"),
            (repository, "") => format!("repos/{owner}/{}/{service}/secrets", segment(repository)?),
            (repository, environment) => {
                let response =
                    app.get("GetRepository", &format!("repos/{owner}/{}", segment(repository)?)).await;
                let Repository { id } =
                    response.map_err(|error| error.context("error fetching repository"))?.json()?;
                format!("repositories/{id}/environments/{}/secrets", segment(environment)?)
            }
        };
        Ok(Self { app, spec, collection })
    }

    fn path(&self, name: &str) -> Result<String> {
        Ok(format!("{}/{}", self.collection, segment(name)?))
    }

    async fn secret(&self, name: &str) -> Result<Option<Secret>> {
        let response = self.app.send("GetSecret", self.app.request(Method::GET, &self.path(name)?)).await?;
        if self.is_absent(&response).await? {
            return Ok(None);
        }
        expect(response, &[200]).map_err(|error| error.context("error fetching secret"))?.json().map(Some)
    }

    /// Whether a response shows that the secret is absent. GitHub also sends 404 for a repository that the app
    /// cannot see, so access is checked too.
    async fn is_absent(&self, response: &Response) -> Result<bool> {
        if response.status != 404 || !response.json().is_ok_and(|body: Json| body["message"] == "Not Found") {
            return Ok(false);
        }
        self.validate().await.map(|_| true)
    }

    /// Encrypts `value` to the collection's public key and returns the request body.
    async fn encrypt(&self, value: &SecretBytes) -> Result<Json> {
        let response = self.app.get("GetPublicKey", &self.path("public-key")?).await?;
        let PublicKey { key_id, key } = response.json()?;
        let key = BASE64_STANDARD.decode(key).ok().and_then(|key| <[u8; 32]>::try_from(key).ok());
        let mut sealed = vec![0; value.len() + CRYPTO_BOX_SEALBYTES];
        key.and_then(|key| crypto_box_seal(&mut sealed, value.expose(), &key).ok())
            .ok_or_else(|| response.malformed())?;
        let key_id = key_id.as_str().map_or_else(|| key_id.to_string(), str::to_owned);
        Ok(json!({"key_id": key_id, "encrypted_value": BASE64_STANDARD.encode(sealed)}))
    }

    /// Lists the IDs of the repositories that may use a secret. An update replaces this list, so an incomplete one
    /// would revoke access.
    async fn selected_repositories(&self, secret_path: &str) -> Result<Vec<u64>> {
        let mut ids = Vec::new();
        for number in 1..=PAGE_LIMIT {
            let path = format!("{secret_path}/repositories?per_page=100&page={number}");
            let page: Page = self.app.get("ListSelectedRepositories", &path).await?.json()?;
            ids.extend(page.repositories.iter().map(|repository| repository.id));
            if ids.len() >= page.total_count {
                return Ok(ids);
            }
            if page.repositories.is_empty() {
                break;
            }
        }
        Err(ProviderError::retryable("the list of selected repositories is incomplete"))
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let value = write_only::value(push)?;
        let existing = self.secret(&push.remote.key).await?;
        let path = self.path(existing.as_ref().map_or(&push.remote.key, |secret| &secret.name))?;
        let mut body =
            self.encrypt(&value).await.map_err(|error| error.context("error fetching public key"))?;

        if self.spec.repository.is_empty() {
            body["visibility"] = match (self.spec.org_secret_visibility.as_str(), existing) {
                ("", Some(secret)) => secret.visibility.into(),
                // Upstream's `all` includes the public repositories.
                ("", None) => "private".into(),
                (configured, _) => configured.into(),
            };
            if body["visibility"] == "selected" {
                let ids = self.selected_repositories(&path).await?;
                body["selected_repository_ids"] = match self.spec.secret_type {
                    SecretType::Actions => ids.into(),
                    // This endpoint takes the IDs as strings.
                    SecretType::Dependabot => ids.iter().map(u64::to_string).collect(),
                };
            }
        }

        let response = self.app.send("PutSecret", self.app.request(Method::PUT, &path).json(&body)).await?;
        expect(response, &[201, 204]).map(drop).map_err(|error| error.context("failed to create secret"))
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        let response =
            self.app.send("DeleteSecret", self.app.request(Method::DELETE, &self.path(&remote.key)?)).await?;
        if self.is_absent(&response).await? {
            return Ok(());
        }
        expect(response, &[204]).map(drop).map_err(|error| error.context("failed to delete secret"))
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        Ok(self.secret(&remote.key).await?.is_some())
    }

    /// Resolves the address in one case, because GitHub ignores the case of all names.
    async fn address_of(&self, Destination { remote, .. }: &Destination) -> Result<Address> {
        let url = format!("{}/{}", self.spec.api_url(), self.collection.to_lowercase());
        Ok(Address::new(backend("github", &url, &[]), remote.key.to_uppercase(), ""))
    }

    /// Reports whether a push would replace a secret. Any existing one counts as somebody else's, because GitHub
    /// neither tags pushed secrets nor returns values.
    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        Ok(if self.exists(push.remote).await? { Found::Foreign } else { Found::Absent })
    }
}

#[async_trait]
impl WriteOnly for Client {
    const READ_ERROR: &'static str = "not implemented - this provider supports write-only operations";

    async fn validate(&self) -> Result<Validation> {
        let response = self.app.get("ListSecrets", &self.collection).await;
        response.map_err(|error| error.context("store is not allowed to list secrets"))?.json::<Page>()?;
        Ok(Validation::Ready)
    }
}
