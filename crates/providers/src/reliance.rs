//! The parts of a spec that work only if its author is trusted.
//!
//! This module enforces nothing: [`ProviderContext`] withholds the identity whatever a spec says. It names the
//! field for errors, warnings and plans without logging in. A test compares it with what each login does.

use std::fmt;

use serde_json::Value as Json;

use crate::contract::{ProviderContext, parse};

const ACCESS_TYPE: &str = "authSecretRef.secretRef.accessType";
const CREDENTIAL_CONFIG: &str = "auth.workloadIdentityFederation.credConfig";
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
        match identity_field(kind, spec) {
            Some(field) if selects_identity(field, spec, context).await != Some(false) => {
                Some(Self::Identity(field))
            }
            _ => local_field(spec).map(Self::LocalAddress),
        }
    }

    /// Whether a store sends a proof of the operator's own identity to an address that the store's author has chosen,
    /// and not only to a cloud vendor.
    pub fn exposes_identity(&self, kind: &str, spec: &Json) -> bool {
        let reaches_only_vendor = match kind {
            "aws" | "gcpsm" | "ibm" | "oracle" | "volcengine" => true,
            "azurekv" => spec["useAzureSDK"] != true,
            _ => false,
        };
        matches!(self, Self::Identity(_)) && !reaches_only_vendor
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

/// Describes the part of `spec` that may make a store or generator of this `kind` log in with the operator's own
/// identity, such as its pod's token. Errors and warnings quote it.
///
/// `first` returns the first of the given fields that is set, and `lacks` says that none is.
pub(crate) fn identity_field(kind: &str, spec: &Json) -> Option<&'static str> {
    let auth = &spec["auth"];
    // Each arm recognizes the settings with which one provider turns to the operator's credentials or metadata service.
    match kind {
        "aws" | "AccessKey" | "ECRAuthorizationToken" | "STSSessionToken" => {
            lacks(auth, &["jwt", "secretRef"]).then_some("a spec without auth.jwt or auth.secretRef")
        }
        "akeyless" => lacks(&spec["authSecretRef"], &["kubernetesAuth"]).then_some(ACCESS_TYPE),
        "azurekv" => match spec["authType"].as_str()? {
            "ManagedIdentity" => Some("authType: ManagedIdentity"),
            "WorkloadIdentity" if lacks(spec, &["serviceAccountRef"]) => {
                Some("authType: WorkloadIdentity without serviceAccountRef")
            }
            _ => None,
        },
        "ACRAccessToken" => {
            match first(auth, &["servicePrincipal", "managedIdentity", "workloadIdentity"])? {
                "managedIdentity" => Some("auth.managedIdentity"),
                "workloadIdentity" if lacks(&auth["workloadIdentity"], &["serviceAccountRef"]) => {
                    Some("auth.workloadIdentity without serviceAccountRef")
                }
                _ => None,
            }
        }
        "gcpsm" => google(auth).or_else(|| {
            let looks_up_project =
                lacks(spec, &["projectID"]) && lacks(auth, &["secretRef", "workloadIdentity"]);
            looks_up_project.then_some("a spec without projectID")
        }),
        "GCRAccessToken" => google(auth),
        "ibm" => first(auth, &["containerAuth"]).map(|_| "auth.containerAuth"),
        "infisical" => infisical(auth),
        "oracle" => match spec["principalType"].as_str() {
            Some("Workload") => lacks(spec, &["serviceAccountRef"])
                .then_some("principalType: Workload without serviceAccountRef"),
            Some("InstancePrincipal") => Some("principalType: InstancePrincipal"),
            _ => auth.is_null().then_some("a spec without auth"),
        },
        "vault" => vault(auth),
        "VaultDynamicSecret" => vault(&spec["provider"]["auth"]),
        "volcengine" => lacks(auth, &["secretRef"]).then_some("a spec without auth.secretRef"),
        "yandexcertificatemanager" | "yandexlockbox" => lacks(&auth["authorizedKeySecretRef"], &["name"])
            .then_some("a spec without auth.authorizedKeySecretRef"),
        _ => None,
    }
}

fn vault(auth: &Json) -> Option<&'static str> {
    let methods =
        ["tokenSecretRef", "appRole", "kubernetes", "ldap", "userPass", "jwt", "cert", "iam", "gcp"];
    let method = first(auth, &methods)?;
    let login = &auth[method];
    match method {
        _ if !lacks(login, &["secretRef"]) => None,
        "kubernetes" if lacks(login, &["serviceAccountRef"]) => {
            Some("auth.kubernetes without serviceAccountRef")
        }
        "iam" if lacks(login, &["jwt"]) => Some("auth.iam without jwt or secretRef"),
        "gcp" if lacks(login, &["workloadIdentity"]) => {
            Some("auth.gcp without workloadIdentity or secretRef")
        }
        "gcp" => google(login),
        _ => None,
    }
}

fn google(auth: &Json) -> Option<&'static str> {
    match first(auth, &["secretRef", "workloadIdentity", "workloadIdentityFederation"]) {
        None => Some("a spec without auth"),
        Some(method @ "workloadIdentity") => ["clusterProjectID", "clusterLocation", "clusterName"]
            .iter()
            .any(|field| lacks(&auth[method], &[field]))
            .then_some("workloadIdentity without clusterProjectID, clusterLocation and clusterName"),
        Some(method) => first(&auth[method], &["credConfig"]).map(|_| CREDENTIAL_CONFIG),
    }
}

fn infisical(auth: &Json) -> Option<&'static str> {
    let methods = [
        ("universalAuthCredentials", false),
        ("azureAuthCredentials", true),
        ("gcpIdTokenAuthCredentials", true),
        ("gcpIamAuthCredentials", true),
        ("jwtAuthCredentials", false),
        ("ldapAuthCredentials", false),
        ("ociAuthCredentials", false),
        ("kubernetesAuthCredentials", true),
        ("awsAuthCredentials", true),
    ];
    let (method, uses_identity) = methods.into_iter().find(|(method, _)| !auth[method].is_null())?;
    (uses_identity && lacks(&auth[method], &["serviceAccountRef"])).then_some(method)
}

/// Whether the spec's `field` really makes a login use the operator's own identity. For two fields, that depends on a
/// Secret or ConfigMap that they refer to. `None` if that object cannot be read.
async fn selects_identity(field: &str, spec: &Json, context: &ProviderContext) -> Option<bool> {
    let reference = field.split('.').fold(spec, |it, name| &it[name]);
    match field {
        ACCESS_TYPE => Some(match context.secret_text(&parse(reference, field).ok()?).await.ok()?.expose() {
            b"aws_iam" | b"azure_ad" | b"gcp" => lacks(&spec["authSecretRef"], &["serviceAccountRef"]),
            _ => false,
        }),
        CREDENTIAL_CONFIG => {
            let text =
                context.config_map_key(None, reference["name"].as_str()?, reference["key"].as_str()?).await;
            let source = &serde_json::from_str::<Json>(&text.ok()?).ok()?["credential_source"];
            Some(!lacks(source, &["file", "environment_id"]) || lacks(spec, &["projectID"]))
        }
        _ => Some(true),
    }
}

/// The first of `fields` that is set.
fn first<'a>(object: &Json, fields: &[&'a str]) -> Option<&'a str> {
    fields.iter().copied().find(|field| !object[field].is_null() && object[field] != "")
}

fn lacks(object: &Json, fields: &[&str]) -> bool {
    first(object, fields).is_none()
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
