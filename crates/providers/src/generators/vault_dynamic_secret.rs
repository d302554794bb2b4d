//! `VaultDynamicSecret`: the response of any Vault endpoint, such as database credentials or a certificate.

use std::collections::BTreeMap;

use async_trait::async_trait;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::client::Method;
use crate::contract::{
    Generated, Generator, GeneratorCapabilities, GeneratorKind, Lifetime, OpenSessions, ProviderContext,
    Renew, Result, RetrySettings, Revoke, SecretMap, StoreBackend as _, Tested, Witness, config, parse,
};
use crate::json;
use crate::stores::vault::lease::{self, Lease};
use crate::stores::vault::{self, Api, Leases, kv};

pub(super) fn kind() -> GeneratorKind {
    let details = "the token and KV endpoints of real OpenBao in CI, and of real Vault with `cargo xtask \
                   conformance vault`.";
    GeneratorKind::of::<Spec>("VaultDynamicSecret", Tested { witness: Witness::RealServer, details })
        .with_own_identity(|spec| vault::Vault::own_identity(&spec["provider"]))
}

/// Calls a Vault endpoint and returns the fields of its response.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Spec {
    /// Only the operator with this controller class runs the generator.
    #[serde(default, rename = "controller")]
    _controller: String,
    /// The server and login, as in a `vault` store.
    provider: vault::Spec,
    /// The API path, without `/v1/`.
    path: String,
    /// `GET` (the default), `LIST` or `DELETE`. Any other value writes to the path.
    #[serde(default)]
    method: String,
    /// The JSON body of a write.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-preserve-unknown-fields" = true))]
    parameters: Json,
    /// The query parameters of a `GET`.
    #[serde(default)]
    get_parameters: BTreeMap<String, Vec<String>>,
    /// Which part of the response to return: its `data`, its `auth` or all of it.
    #[serde(default)]
    #[schemars(extend("default" = "Data"))]
    result_type: ResultType,
    /// Returns no values instead of an error when Vault has nothing to return.
    #[serde(default)]
    #[schemars(extend("x-keep-default" = true))]
    allow_empty_response: bool,
    /// Retries of failed reads. Without it there are none, because each attempt may create a credential.
    #[serde(default)]
    retry_settings: Retry,
}

#[derive(Deserialize, JsonSchema, Default, Clone, Copy)]
enum ResultType {
    #[default]
    Data,
    Auth,
    Raw,
}

#[derive(Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
struct Retry {
    /// The number of retries.
    max_retries: Option<i32>,
    /// The delay between attempts, such as `5s`.
    retry_interval: Option<String>,
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let Retry { max_retries, retry_interval } = &self.retry_settings;
        let context = context.with_retry_settings(RetrySettings {
            max_retries: max_retries.map(|count| count.try_into().unwrap_or(0)),
            interval: retry_interval.as_deref().map(crate::duration::parse).transpose().map_err(config)?,
        });

        let api = connect(self, Leases::Possible, &context).await?;
        let start = context.clock().now();
        let result = match call(&api, self).await {
            Ok(Some(body)) if !body.is_empty() => issued(&api, &body, self.result_type, start).await,
            Ok(_) if self.allow_empty_response => Ok(Generated::default()),
            Ok(_) => Err(config("unable to get dynamic secret: empty response from Vault")),
            Err(error) => Err(error),
        };
        // After a success the token lives on, because the credential may depend on it even without a lease.
        if result.is_err() {
            api.close().await;
        }
        result
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities { renew: Some(self), revoke: Some(self), ..GeneratorCapabilities::default() }
    }
}

#[async_trait]
impl Renew for Spec {
    async fn renew(
        &self,
        lease: &Json,
        known: Lifetime,
        context: &ProviderContext,
    ) -> Result<Option<Lifetime>> {
        let lease = recorded(self, lease)?;
        let api = connect(self, Leases::Impossible, context).await?;
        let result = lease.renew(&api, known).await;
        api.close().await;
        result.map_err(|error| error.context("unable to renew the lease"))
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, lease: &Json, _sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        // ESO records a GeneratorState without a lease.
        if lease["leaseId"].is_null() {
            return Ok(());
        }
        let lease = recorded(self, lease)?;
        let api = connect(self, Leases::Impossible, context).await?;
        let result = lease.revoke(&api).await;
        api.close().await;
        result.map_err(|error| error.context("unable to revoke the lease"))
    }

    fn identity_recipient(&self, lease: &Json) -> Option<String> {
        let logs_in = recorded_lease(lease).is_ok();
        (logs_in && self.provider.may_use_process_identity()).then(|| self.provider.server.clone())
    }
}

async fn connect(spec: &Spec, leases: Leases, context: &ProviderContext) -> Result<Api> {
    let api = Api::connect(vault::METRIC_LABEL, spec.provider.clone(), leases, context).await;
    api.map_err(|error| error.context("unable to setup Vault client"))
}

fn recorded_lease(lease: &Json) -> Result<Lease> {
    parse(lease, "unable to parse the lease")
}

fn recorded(spec: &Spec, lease: &Json) -> Result<Lease> {
    let lease = recorded_lease(lease)?;
    match lease.server == spec.provider.server {
        true => Ok(lease),
        false => Err(config("the lease is from another server than the generator's")),
    }
}

async fn issued(
    api: &Api,
    body: &SecretBytes,
    result_type: ResultType,
    start: Timestamp,
) -> Result<Generated> {
    let data = values(body, result_type)?;
    let (end, lease) = lease::examine(api, body, start).await;
    let limit = end.filter(|_| !lease.as_ref().is_some_and(Lease::is_renewable));
    Ok(Generated {
        data,
        state: None,
        lifetime: end.map(|end| Lifetime::new(end, limit)),
        has_fixed_expiry: false,
        changes: lease::next_rotation(body, start),
        lease: lease.map(|lease| json!(lease)),
    })
}

async fn call(api: &Api, spec: &Spec) -> Result<Option<SecretBytes>> {
    let request = |method| api.request(method, &spec.path);
    match spec.method.as_str() {
        "" | "GET" => {
            // A read can create a credential, so it is repeated only if the spec sets `maxRetries`.
            let mut request = request(Method::GET)?.execute_once(spec.retry_settings.max_retries.is_none());
            for (name, values) in &spec.get_parameters {
                request = values.iter().fold(request, |request, value| request.query(name, value));
            }
            api.read("ReadSecretData", request).await
        }
        "LIST" => api.read("ListSecrets", request(Method::GET)?.query("list", "true")).await,
        "DELETE" => api.write("DeleteSecret", request(Method::DELETE)?).await.map(Some),
        _ => {
            let body = match &spec.parameters {
                Json::Null => &json!({}),
                object @ Json::Object(_) => object,
                _ => return Err(config("parameters must be an object")),
            };
            api.write("WriteSecretData", request(Method::PUT)?.json(body)).await.map(Some)
        }
    }
}

fn values(body: &SecretBytes, result_type: ResultType) -> Result<SecretMap> {
    let response: Json = serde_json::from_slice(body.expose()).map_err(|_| kv::unreadable())?;
    let absent =
        |part| config(format!("unable to get dynamic secret: the response has no {part}; check resultType"));
    let selected = match result_type {
        ResultType::Data if response["data"].is_null() => return Err(absent("data")),
        ResultType::Data => return data(body).ok_or_else(kv::unreadable),
        ResultType::Auth => auth(&response).ok_or_else(|| absent("auth"))?,
        ResultType::Raw => raw(&response),
    };
    kv::map(selected.to_string().into())
}

/// The fields of `data`, with numbers as Vault wrote them.
fn data(body: &SecretBytes) -> Option<SecretMap> {
    let response = json::members(std::str::from_utf8(body.expose()).ok()?)?;
    let fields = json::members(json::member(&response, "data")?.get())?;
    fields.into_iter().map(|(name, value)| Some((name, json::bytes(value.get())?))).collect()
}

fn auth(response: &Json) -> Option<Json> {
    let defaults = json!({
        "client_token": "", "accessor": "", "policies": null, "token_policies": null,
        "identity_policies": null, "metadata": null, "orphan": false, "entity_id": "",
        "lease_duration": 0, "renewable": false, "mfa_requirement": null,
    });
    response["auth"].is_object().then(|| known_fields(&response["auth"], defaults))
}

fn raw(response: &Json) -> Json {
    let defaults = json!({
        "request_id": "", "lease_id": "", "lease_duration": 0, "renewable": false,
        "data": null, "warnings": null,
    });
    let mut raw = known_fields(response, defaults);
    let auth = auth(response).unwrap_or_default();
    for (name, value) in
        [("auth", &auth), ("wrap_info", &response["wrap_info"]), ("mount_type", &response["mount_type"])]
    {
        if !value.is_null() && value != "" {
            raw[name] = value.clone();
        }
    }
    raw
}

/// Keeps exactly the fields that Vault's Go client knows, because they become the keys of a Secret.
fn known_fields(object: &Json, mut defaults: Json) -> Json {
    for (name, value) in defaults.as_object_mut().into_iter().flatten() {
        if !object[name].is_null() {
            *value = object[name].clone();
        }
    }
    defaults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_logins_that_can_use_the_operators_identity_name_their_server() {
        let lease = json!({"server": "https://vault", "leaseId": "db/1", "seconds": 60, "renewable": true});
        let secret = json!({"name": "login", "key": "token"});
        for (auth, state, expected) in [
            (json!({"kubernetes": {"role": "r"}}), &lease, true),
            (json!({"iam": {"vaultRole": "r"}}), &lease, true),
            (json!({"gcp": {"role": "r"}}), &lease, true),
            (json!({"kubernetes": {"role": "r", "serviceAccountRef": {"name": "a"}}}), &lease, false),
            (json!({"kubernetes": {"role": "r", "secretRef": secret}}), &lease, false),
            (json!({"iam": {"vaultRole": "r", "jwt": {"serviceAccountRef": {"name": "a"}}}}), &lease, false),
            (json!({"tokenSecretRef": secret}), &lease, false),
            // ESO's state has no lease, and ends without a login.
            (json!({"kubernetes": {"role": "r"}}), &Json::Null, false),
        ] {
            let spec = json!({"path": "db", "provider": {"server": "https://vault", "auth": auth}});
            let recipient = parse::<Spec>(&spec, "spec").unwrap().identity_recipient(state);
            assert_eq!(recipient.as_deref(), expected.then_some("https://vault"), "{auth}");
        }
    }
}
