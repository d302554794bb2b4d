//! Declares variables in a policy, and sets their values. The remote key names that policy.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use serde_json::{Value as Json, json};

use super::api::{Api, expect};
use super::client::{Resource, value_of};
use crate::client::{Request, Response};
use crate::contract::{Address, Destination, Found, Push, PushRef, Result, SecretWriter, config};
use crate::https::segment;
use crate::stores::cloud::{MANAGED_BY, MANAGER, or};
use crate::stores::location::backend;

/// The group that may read the variables of a policy.
const CONSUMERS: &str = "delegation/consumers";

enum Variable {
    Undeclared,
    Unmarked,
    Marked(Option<SecretBytes>),
}

#[async_trait]
impl SecretWriter for Api {
    fn recognizes_values(&self) -> bool {
        true
    }

    /// Writes the pushed values as variables of the policy that the remote key names. All are checked before the first
    /// write, and unchanged ones are skipped.
    async fn push(&self, push: &Push<'_>) -> Result<()> {
        let key = &push.remote.key;
        let (parent, policy) = key.rsplit_once('/').ok_or_else(|| {
            config(format!("the remote key {key:?} must have the form PARENT/POLICY, such as data/shop"))
        })?;

        // Each pushed value is a Conjur variable, which a policy has to declare before it can be set. An existing
        // variable is changed only if its annotation marks it as pushed.
        let mut undeclared = Vec::new();
        let mut changes = Vec::new();
        for (name, value) in variables(push) {
            let path = path(key, name)?;
            let value = value?;
            if value.is_empty() {
                return Err(config(format!("Conjur cannot store the empty value of {name:?}")));
            }
            match self.look_up(&path).await? {
                Variable::Undeclared => undeclared.push(name),
                Variable::Unmarked => {
                    return Err(config(format!(
                        "the variable {key}/{name} is not managed by external-secrets; to hand it over, \
                         annotate it with {MANAGED_BY}={MANAGER}"
                    )));
                }
                Variable::Marked(Some(current)) if current == value => continue,
                Variable::Marked(_) => {}
            }
            changes.push((path, value));
        }

        if !undeclared.is_empty() {
            // A POST only adds to the parent policy.
            let request = Request::post(self.url("policies", &format!("/policy/{}", segment(parent)?))?);
            let request =
                request.header("content-type", "application/x-yaml").body(declaration(policy, &undeclared));
            let _loading = self.loading.lock().await;
            expect(self.send("LoadPolicy", request).await?, 201)?;
        }

        for (path, value) in changes {
            let request =
                Request::post(self.url("secrets", &path)?).header("content-type", "application/octet-stream");
            expect(self.send("AddSecret", request.body(value)).await?, 201)?;
        }
        Ok(())
    }

    async fn delete(&self, _: &PushRef) -> Result<()> {
        Err(config("deleting secrets is not implemented for the Conjur provider; set deletionPolicy to None"))
    }

    async fn exists(&self, PushRef { key, property }: &PushRef) -> Result<bool> {
        Ok(matches!(
            self.look_up(&path(key, property)?).await?,
            Variable::Unmarked | Variable::Marked(Some(_))
        ))
    }

    async fn address_of(&self, Destination { remote, secret_key, .. }: &Destination) -> Result<Address> {
        let backend = backend("conjur", &self.spec.api_url(), &[("account", self.account()?)]);
        Ok(Address::new(backend, &remote.key, or(&remote.property, secret_key)))
    }

    async fn inspect(&self, push: &Push<'_>) -> Result<Found> {
        let variables = variables(push);
        if variables.is_empty() {
            return Ok(Found::Unknown);
        }
        let mut exists = false;
        let mut equal = true;
        for (name, value) in variables {
            match self.look_up(&path(&push.remote.key, name)?).await? {
                Variable::Unmarked => return Ok(Found::Foreign),
                Variable::Marked(Some(current)) => {
                    exists = true;
                    equal = equal && value == Ok(current);
                }
                Variable::Undeclared | Variable::Marked(None) => equal = false,
            }
        }
        Ok(if exists { Found::Marked { equal } } else { Found::Absent })
    }
}

impl Api {
    async fn look_up(&self, path: &str) -> Result<Variable> {
        let Some(resource) = self.get_if_present("ShowResource", "resources", path).await? else {
            return Ok(Variable::Undeclared);
        };
        if !resource.json::<Resource>()?.has(MANAGED_BY, MANAGER) {
            return Ok(Variable::Unmarked);
        }
        self.get_if_present("RetrieveSecret", "secrets", path)
            .await?
            .map(value_of)
            .transpose()
            .map(Variable::Marked)
    }

    /// Reads a resource, or returns `None` if it is absent. A variable on which the login has no privilege looks
    /// absent too, but a write to it fails.
    async fn get_if_present(
        &self,
        call: &'static str,
        collection: &str,
        path: &str,
    ) -> Result<Option<Response>> {
        let response = self.send(call, Request::get(self.url(collection, path)?)).await?;
        if response.status == 404
            && response.json().is_ok_and(|body: Json| body["error"]["code"] == "not_found")
        {
            return Ok(None);
        }
        expect(response, 200).map(Some)
    }
}

/// The name and value of each variable that `push` writes.
fn variables<'a>(push: &Push<'a>) -> Vec<(&'a str, Result<SecretBytes>)> {
    match or(&push.remote.property, push.secret_key) {
        "" => push.secret.data.iter().map(|(name, value)| (name.as_str(), Ok(value.clone()))).collect(),
        name => vec![(name, push.bytes())],
    }
}

/// Returns the API path of a variable. A policy resolves IDs like file names, so an ID that would declare another
/// variable than the one that is written is rejected.
fn path(key: &str, name: &str) -> Result<String> {
    let id = format!("{key}/{name}");
    if id.split('/').any(|part| matches!(part, "" | "." | "..")) {
        return Err(config(format!("invalid variable {id:?}: no part may be empty, . or ..")));
    }
    Ok(format!("/variable/{}", segment(&id)?))
}

/// The policy in YAML. Names are JSON strings, which YAML reads as quoted scalars.
fn declaration(policy: &str, variables: &[&str]) -> String {
    let marker = format!("{MANAGED_BY}: {MANAGER}");
    let mut statements =
        vec![format!(r#"!group {{id: {CONSUMERS}, annotations: {{{marker}, editable: "true"}}}}"#)];
    for name in variables.iter().map(|name| json!(name)) {
        statements.push(format!("!variable {{id: {name}, annotations: {{{marker}}}}}"));
        statements.push(format!(
            "!permit {{role: !group {CONSUMERS}, privileges: [read, execute], resource: !variable {name}}}"
        ));
    }
    format!("- !policy\n  id: {}\n  body:\n  - {}\n", json!(policy), statements.join("\n  - "))
}
