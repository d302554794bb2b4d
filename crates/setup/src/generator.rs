//! The generator that a proposal has, and the login check of a server that reads the Secret. Pure.

use coffer_model::eso::generator::OWN_GROUP;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value as Json, json};

use crate::access_key::AccessKey;
use crate::application::Application;
use crate::choices::TlsMode;
use crate::engine::Engine;
use crate::login::Login;
use crate::method::Method;
use crate::names::{ACCESS_KEY, DATABASE_LOGIN};

/// A generator's manifest without its metadata.
pub(super) fn manifest(group: &str, kind: &str, spec: &Json) -> Json {
    json!({"apiVersion": format!("{group}/v1alpha1"), "kind": kind, "spec": spec})
}

/// A password that needs no escaping in any connection string, configuration file or command line.
pub(super) fn password() -> Json {
    manifest(
        "generators.external-secrets.io",
        "Password",
        &json!({"length": 32, "symbols": 0, "allowRepeat": true}),
    )
}

pub(super) fn access_key(key: &AccessKey, admin_secret: &str) -> Json {
    let selector = |key| json!({"name": admin_secret, "key": key});
    let login =
        json!({"accessKeyIDSecretRef": selector("id"), "secretAccessKeySecretRef": selector("secret")});
    let mut spec = json!({"user": key.user, "retireOriginal": true, "auth": {"secretRef": login}});
    for (field, value) in [("region", &key.region), ("endpoint", &key.endpoint)] {
        if let Some(value) = value {
            spec[field] = value.as_str().into();
        }
    }
    manifest(OWN_GROUP, ACCESS_KEY, &spec)
}

/// A DatabaseLogin with this `adminSecretRef`.
pub(super) fn database_login(
    application: &Application,
    login: &Login,
    method: Method,
    administrator: &Json,
) -> Json {
    let is_redis = login.engine == Engine::Redis;
    let mode = login.tls.unwrap_or(if is_redis { TlsMode::Disable } else { TlsMode::VerifyFull });
    let mut spec = json!({
        "engine": login.engine,
        "host": login.host,
        "port": login.port,
        "adminSecretRef": administrator,
        "tls": {"mode": mode},
    });
    if !is_redis {
        spec["database"] = login.database.as_str().into();
    }
    spec[if method == Method::Role { "role" } else { "user" }] = account_name(login).into();
    if let Some((kind, name)) = authority(application, mode) {
        spec["tls"]["caProvider"] = json!({"type": kind, "name": name, "key": "ca.crt"});
    }
    manifest(OWN_GROUP, DATABASE_LOGIN, &spec)
}

/// The user of `login` as its server knows it.
pub(super) fn account_name(login: &Login) -> &str {
    if login.user.is_empty() { "default" } else { &login.user }
}

/// The URL of the database of `login` at `host`, without the login itself.
pub(super) fn login_url(login: &Login, host: &str, mode: TlsMode) -> String {
    let word = |value: Json| value.as_str().unwrap_or_default().to_owned();
    let host = host.trim_matches(['[', ']']);
    let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
    let database = utf8_percent_encode(&login.database, NON_ALPHANUMERIC);
    format!(
        "{}://{open}{host}{close}:{}/{database}?sslmode={}",
        word(json!(login.engine)),
        login.port,
        word(json!(mode))
    )
}

/// The kind and the name of the object with the server's CA, if `mode` needs another one than the public roots.
pub(super) fn authority(application: &Application, mode: TlsMode) -> Option<(&'static str, String)> {
    match (mode, application.owner.cluster()) {
        (TlsMode::VerifyFull | TlsMode::VerifyCa, Some(cluster)) => {
            Some(("Secret", cluster.authority.clone()))
        }
        (TlsMode::VerifyCa, None) => Some(("ConfigMap", format!("{}-ca", application.name()))),
        _ => None,
    }
}

/// The value of `coffer.dev/check-login` for a server that takes its password from `password_key`.
pub(super) fn check_after_delivery(
    application: &Application,
    login: &Login,
    password_key: &str,
    user_key: Option<&str>,
) -> String {
    let mode = login.tls.unwrap_or(TlsMode::VerifyFull);
    let url = login_url(login, &login.host, mode);
    let mut words = vec![url, "after-delivery".to_owned(), format!("password-key={password_key}")];
    words.extend(user_key.map(|key| format!("username-key={key}")));
    words.extend(
        authority(application, mode).map(|(kind, name)| format!("ca-{}={name}", kind.to_lowercase())),
    );
    words.join(" ")
}
