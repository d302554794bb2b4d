//! The parts of a spec that work only if its author is trusted.
//!
//! This module enforces nothing: [`ProviderContext`] withholds the identity whatever a spec says. It names the
//! field for errors, warnings and plans without logging in. A test compares it with what each login does.

use std::fmt;

use serde_json::Value as Json;

use crate::contract::{Condition, OwnIdentity, ProviderContext, parse};
use crate::registry;

/// The endings, in lower case, by which a spec's fields that hold a server's address are recognized.
const ADDRESS_ENDINGS: [&str; 6] = ["url", "uri", "server", "host", "hostapi", "endpoint"];

/// What the spec of a store or generator uses of the operator itself: its identity or a local address. An isolated
/// namespace gets neither, so the spec would fail there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reliance {
    /// The named part of the spec logs in with the operator's own token, variables, files or metadata service.
    Identity(&'static str),
    /// The named field has an address that is local to the operator, such as `localhost`.
    LocalAddress(String),
}

impl Reliance {
    /// Finds whether `spec` needs the operator's own identity or a local address, which an isolated namespace does not
    /// get. `kind` is the key of a store's provider, or the kind of a generator. It contacts no store and resolves no
    /// name.
    pub async fn of(kind: &str, spec: &Json, context: &ProviderContext) -> Option<Self> {
        match registry::own_identity(kind, spec) {
            Some(identity) if is_selected(&identity, context).await != Some(false) => {
                Some(Self::Identity(identity.field))
            }
            _ => local_field(spec).map(Self::LocalAddress),
        }
    }

    /// Whether a store sends a proof of the operator's own identity to an address that the store's author has chosen,
    /// and not only to a cloud vendor.
    pub fn exposes_identity(&self, kind: &str, spec: &Json) -> bool {
        matches!(self, Self::Identity(_))
            && registry::own_identity(kind, spec).is_some_and(|it| !it.is_for_vendor)
    }
}

impl fmt::Display for Reliance {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Identity(field) => write!(formatter, "{field} uses the operator's identity"),
            Self::LocalAddress(field) => write!(formatter, "{field} is a local address of the operator"),
        }
    }
}

/// Whether the login really uses the operator's identity. `None` if that depends on an object that cannot be read.
async fn is_selected(identity: &OwnIdentity, context: &ProviderContext) -> Option<bool> {
    Some(match &identity.condition {
        None => true,
        Some(Condition::Secret(reference, selects)) => {
            selects(context.secret_text(&parse(reference, identity.field).ok()?).await.ok()?.expose())
        }
        Some(Condition::ConfigMap(reference, selects)) => {
            let name = reference["name"].as_str()?;
            let key = reference["key"].as_str()?;
            selects(&context.config_map_key(None, name, key).await.ok()?)
        }
    })
}

fn local_field(object: &Json) -> Option<String> {
    object.as_object()?.iter().find_map(|(name, value)| match value.as_str() {
        Some(text) => {
            let is_address = ADDRESS_ENDINGS.iter().any(|ending| name.to_lowercase().ends_with(ending));
            (is_address && is_local(text)).then(|| name.clone())
        }
        // The values of these fields are payload, and no address that is connected to.
        None if matches!(name.as_str(), "data" | "headers" | "parameters") => None,
        None => local_field(value).map(|inner| format!("{name}.{inner}")),
    })
}

/// Whether a URL or a host is written as a local address.
pub fn is_local(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let url = coffer_http::request_url(&format!("http://{authority}")).ok();
    let host = url.as_ref().and_then(|it| it.host_str()).unwrap_or(authority);
    host == "localhost" || host.trim_matches(['[', ']']).parse().is_ok_and(coffer_http::is_local)
}
