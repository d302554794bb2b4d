//! The store's operations, each with its own `.remoteRef` in templates.

use async_trait::async_trait;
use coffer_template::Meter;
use coffer_types::SecretBytes;

use super::endpoint::{Endpoint, Operation};
use super::select;
use crate::budget::{self, Budget};
use crate::contract::{
    Address, Destination, Document, FailureKind, Found, Leftover, ProviderContext, ProviderError, Push,
    PushRef, RemoteKey, RemoteRef, Result, SecretMap, SecretWriter, SecretsClient, Validation, config,
    reject_property,
};
use crate::json;
use crate::stores::cloud::utf8;
use crate::stores::location::backend;
use crate::stores::support::is_html;

pub(super) struct Client {
    pub(super) endpoint: Endpoint,
    /// The template of the JSONPath that selects from a response.
    pub(super) json_path: String,
    pub(super) namespace: String,
    pub(super) context: ProviderContext,
}

impl Client {
    fn variables(&self, RemoteRef { remote, property }: &RemoteRef) -> SecretMap {
        strings(&[
            ("key", &remote.key),
            ("version", &remote.version),
            ("property", property),
            ("namespace", &self.namespace),
        ])
    }

    async fn read(&self, remote: &RemoteRef) -> Result<Document> {
        if !self.endpoint.has_safe_method() {
            self.context
                .allow_effect("a request with the store's method can issue or change a credential")?;
        }
        self.endpoint.call(Operation::Read, self.variables(remote)).await.map(Document::new)
    }

    /// Returns a closure that renders the store's `jsonPath` template and applies `select` to the response with it. The
    /// caller runs it within the reconcile's limits on computation.
    fn selection<T>(
        &self,
        document: &Document,
        variables: SecretMap,
        select: fn(&SecretBytes, &str) -> Result<T>,
    ) -> impl Fn(&Meter) -> Result<T> + use<T> {
        let templates = self.endpoint.templates.clone();
        let template = self.json_path.clone();
        let content = document.content.clone();
        move |meter: &Meter| {
            let path = templates.render(meter, "jsonPath", &template, &variables)?;
            meter.spend(content.len() / 16)?;
            select(&content, utf8(&path)?)
        }
    }
}

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        self.read(&RemoteRef { remote: remote.clone(), property: String::new() }).await
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        self.selection(document, self.variables(remote), select::value)(&budget::meter())
    }

    fn map(&self, document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
        self.selection(document, self.variables(remote), select::map)(&budget::meter())
    }

    /// Returns false, so that each property gets its own request, because templates can put the property into it.
    fn shares_reads(&self) -> bool {
        false
    }

    async fn get_secret(&self, remote: &RemoteRef) -> Result<SecretBytes> {
        let document = self.read(remote).await?;
        Budget::current().run(self.selection(&document, self.variables(remote), select::value)).await?
    }

    async fn get_secret_map(&self, remote: &RemoteRef) -> Result<SecretMap> {
        let document = self.read(remote).await?;
        Budget::current().run(self.selection(&document, self.variables(remote), select::map)).await?
    }

    /// Sends nothing, because no request is safe for every endpoint.
    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Unknown)
    }

    async fn current_version(&self, _: &str) -> Result<Option<String>> {
        Ok(None)
    }
}

#[async_trait]
impl SecretWriter for Client {
    fn is_read_back(&self) -> bool {
        let uses = |variable| self.endpoint.is_selected_by(variable);
        self.endpoint.has_safe_method() && (uses("key") || !uses("remoteKey")) && !uses("secretKey")
    }

    fn has_exact_addresses(&self) -> bool {
        !self.endpoint.has_body()
    }

    fn check_property(&self, property: &str) -> Result<()> {
        reject_property(property)
    }

    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let value = push.bytes()?;
        // The value comes first, so that a key named `remoteKey` or `secretKey` cannot put it into the URL.
        let mut variables = SecretMap::from([(push.remote.key.clone(), value.clone())]);
        variables.extend(location(&push.destination())?);
        let pushed = self.endpoint.call(Operation::Push(&value), variables).await;
        pushed.map(drop).map_err(|error| error.context("failed to push webhook data"))
    }

    async fn delete(&self, remote: &PushRef) -> Result<()> {
        self.delete_at(&remote.destination()).await.map(drop)
    }

    async fn delete_at(&self, destination: &Destination) -> Result<Option<Leftover>> {
        found(self.endpoint.call(Operation::Delete, location(destination)?).await).map(|_| None)
    }

    async fn exists(&self, remote: &PushRef) -> Result<bool> {
        let mut variables = self.variables(&RemoteRef::default());
        variables.extend(strings(&[("key", &remote.key)]));
        variables.extend(location(&remote.destination())?);
        found(self.endpoint.call(Operation::Exists, variables).await)
    }

    async fn address_of(&self, destination: &Destination) -> Result<Address> {
        // Entries that differ only in unused variables share one URL, which a deletion removes for all.
        let used = |variable, value| if self.endpoint.is_selected_by(variable) { value } else { "*" };
        let object = match used("secretKey", destination.secret_key.as_str()) {
            "*" | "" => used("remoteKey", &destination.remote.key).to_owned(),
            secret_key => format!("{}/{secret_key}", used("remoteKey", &destination.remote.key)),
        };
        let address = Address::new(backend("webhook", &self.endpoint.origin(), &[]), object, "");
        Ok(Address { fingerprint: self.endpoint.fingerprint(location(destination)?).await?, ..address })
    }

    async fn may_only_write(&self, push: &Push<'_>) -> Result<bool> {
        Ok(self.endpoint.respond(Operation::Exists, self.inspected(push)?).await?.status == 403)
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let variables = self.inspected(push)?;
        let response = match self.endpoint.respond(Operation::Exists, variables.clone()).await {
            // The templates may describe only a write.
            Err(ProviderError { kind: FailureKind::Config, .. }) => return Ok(Found::Unknown),
            response => response?,
        };
        let body = match response.status {
            200..300 => Document::new(response.body),
            404 if !is_html(&response) => return Ok(Found::Absent),
            // The endpoint rejects the read as such, or sends a page that may be a proxy's.
            400 | 404 | 405 | 413 | 414 | 422 | 501 => return Ok(Found::Unknown),
            _ => return Err(response.error("").context("endpoint gave error")),
        };
        let selected = Budget::current().run(self.selection(&body, variables, select::value)).await?;
        let is_returned = |value: SecretBytes| {
            is_same(&value, &body.content) || selected.as_ref().is_ok_and(|it| is_same(&value, it))
        };
        Ok(Found::present(push, push.bytes().is_ok_and(is_returned)))
    }
}

impl Client {
    /// Returns the template variables under `.remoteRef` for the GET that checks what is already at the destination of
    /// `push`.
    fn inspected(&self, push: &Push<'_>) -> Result<SecretMap> {
        let mut variables = location(&push.destination())?;
        // Templates that use `key` describe a read of their own, which needs the members of one.
        if self.endpoint.is_selected_by("key") {
            variables.extend(self.variables(&RemoteRef::default()));
            variables.extend(strings(&[("key", &push.remote.key)]));
        }
        Ok(variables)
    }
}

/// Returns the template variables under `.remoteRef` that say where a pushed value goes: `remoteKey` and `secretKey`.
fn location(Destination { remote, secret_key, .. }: &Destination) -> Result<SecretMap> {
    match (remote.key.as_str(), secret_key.as_str()) {
        ("", _) => Err(config("remote key must be defined")),
        (key, "") => Ok(strings(&[("remoteKey", key)])),
        (key, secret_key) => Ok(strings(&[("remoteKey", key), ("secretKey", secret_key)])),
    }
}

/// Whether the `returned` value is the `pushed` one. An endpoint may print a JSON object in its own format.
fn is_same(pushed: &SecretBytes, returned: &SecretBytes) -> bool {
    let object = |value: &SecretBytes| {
        let text = utf8(value).ok().filter(|it| it.trim_start().starts_with('{'))?;
        json::canonical(text.trim(), false).map(SecretBytes::from)
    };
    pushed == returned || object(pushed).is_some_and(|it| Some(it) == object(returned))
}

fn strings(entries: &[(&str, &str)]) -> SecretMap {
    entries.iter().map(|&(name, value)| (name.to_owned(), value.to_owned().into())).collect()
}

fn found(result: Result<SecretBytes>) -> Result<bool> {
    match result {
        Err(ProviderError { kind: FailureKind::NotFound, .. }) => Ok(false),
        result => result.map(|_| true),
    }
}
