//! The kubeconfig of `authRef`.
//!
//! Its author is a tenant, so unlike the operator's own kubeconfig it may not run programs or read files.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::Tls;
use coffer_template::yaml;
use serde_json::Value as Json;

use super::api::{Bearer, Endpoint};
use crate::contract::{Result, config};

/// Fields that are rejected, because ignoring them would change the identity or the route.
const UNSUPPORTED: [&str; 11] = [
    "exec",
    "auth-provider",
    "tokenFile",
    "client-certificate",
    "client-key",
    "username",
    "as",
    "as-groups",
    "certificate-authority",
    "insecure-skip-tls-verify",
    "proxy-url",
];

/// The endpoint of the current context.
pub(super) fn parse(bytes: &[u8]) -> Result<Endpoint> {
    let file = serde_json::from_slice(bytes)
        .or_else(|_| yaml::to_json(bytes))
        .map_err(|error| config(error.to_string()))?;
    let context = entry(&file, "context", &file["current-context"])?;
    let cluster = entry(&file, "cluster", &context["cluster"])?;
    let user = entry(&file, "user", &context["user"])?;
    let is_set = |value: &Json| !(value.is_null() || value == "" || value == false);
    if let Some(field) = UNSUPPORTED.iter().find(|field| is_set(&cluster[field]) || is_set(&user[field])) {
        return Err(config(format!(
            "{field} is not supported; embed the CA and a token or client certificate"
        )));
    }
    let identity = match (embedded(user, "client-certificate-data")?, embedded(user, "client-key-data")?) {
        (Some(certificate), Some(key)) => Some((certificate, key.into())),
        (None, None) => None,
        _ => return Err(config("client-certificate-data and client-key-data must both be set")),
    };
    Ok(Endpoint {
        url: text(cluster, "server").ok_or_else(|| config("the cluster has no server"))?.to_owned(),
        tls: Tls { authority: embedded(cluster, "certificate-authority-data")?, identity },
        server_name: text(cluster, "tls-server-name").map(str::to_owned),
        bearer: text(user, "token").map(|token| Bearer::Static(token.to_owned().into())),
    })
}

fn entry<'a>(file: &'a Json, kind: &str, name: &Json) -> Result<&'a Json> {
    let found =
        file[format!("{kind}s")].as_array().into_iter().flatten().find(|entry| entry["name"] == *name);
    found.map(|entry| &entry[kind]).ok_or_else(|| config(format!("the current {kind} is not defined")))
}

fn text<'a>(section: &'a Json, field: &str) -> Option<&'a str> {
    section[field].as_str().map(str::trim).filter(|text| !text.is_empty())
}

fn embedded(section: &Json, field: &str) -> Result<Option<Vec<u8>>> {
    let decoded = text(section, field).map(|text| BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")));
    decoded.transpose().map_err(|_| config(format!("{field} is not valid base64")))
}
