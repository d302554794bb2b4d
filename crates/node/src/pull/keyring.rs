//! Docker configurations, and the order in which their credentials are tried.
//!
//! Messages name Secrets and rules, never content: even a registry key may be a misplaced password.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use coffer_types::codec::text;
use serde_json::{Value as Json, json};

use super::plugins::PluginError;
use super::records::Grant;
use super::reference::{self, LEGACY_REGISTRY, Mismatch};
use crate::data_object::DataObject;
use crate::digest::sha256;

/// A registry login for the image repositories that match `key`, which is a registry's name or a pattern.
#[derive(Clone, Default)]
pub(super) struct Credential {
    key: String,
    pub(super) username: String,
    pub(super) password: String,
    email: String,
    /// The Secret, file or plugin that it comes from, as messages name it. It is empty for an anonymous pull.
    pub(super) label: String,
    /// The pods that may use an image after this credential has pulled it.
    pub(super) grant: Grant,
}

/// Why a Secret, file or plugin provides no credentials. Each message continues a sentence that names the origin.
#[derive(Debug, thiserror::Error)]
pub(super) enum OriginError {
    #[error("does not exist")]
    NotFound,
    #[error("cannot be read: {0}")]
    Unreadable(String),
    #[error("has type {0}, not kubernetes.io/dockerconfigjson")]
    WrongType(String),
    #[error("has no key {0}")]
    MissingKey(&'static str),
    #[error("is not valid JSON")]
    InvalidJson,
    #[error(transparent)]
    InvalidAuth(#[from] InvalidAuth),
    #[error("failed: {0}")]
    Plugin(PluginError),
}

/// An entry of a Docker configuration has an `auth` field that cannot be decoded.
#[derive(Debug, thiserror::Error)]
#[error("has an auth field that is not base64(username:password)")]
pub(super) struct InvalidAuth;

/// The two layouts of a Docker configuration.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    /// `config.json` has its registries below `auths`.
    ConfigJson,
    /// The older `.dockercfg` has them at the top level.
    Dockercfg,
}

impl Credential {
    /// Whether this is the empty credential with which an image is pulled when no other matches.
    pub(super) fn is_anonymous(&self) -> bool {
        self.label.is_empty()
    }

    /// The kubelet's `credentialHash`: the SHA-256 of the non-empty fields, as Go encodes them in JSON.
    fn hash(&self) -> String {
        let fields = [("username", &self.username), ("password", &self.password), ("email", &self.email)];
        let members: Vec<String> = fields
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name:?}:{}", json!(value)))
            .collect();

        let mut encoded = Vec::new();
        text::compact(&mut encoded, format!("{{{}}}", members.join(",")).as_bytes());
        sha256(&encoded)
    }

    /// Removes the password from a message that may quote a registry's response.
    pub(super) fn redact(&self, message: String) -> String {
        if self.password.is_empty() {
            return message;
        }

        let basic = STANDARD.encode(format!("{}:{}", self.username, self.password));
        let url_encoded = form_urlencoded::byte_serialize(self.password.as_bytes()).collect();
        let encodings = [basic, json!(self.password).to_string(), url_encoded, self.password.clone()];
        encodings.iter().fold(message, |message, encoded| message.replace(encoded, "[redacted]"))
    }
}

/// Reads the credentials in a pull Secret.
pub(super) fn of_secret(secret: &DataObject, secret_type: &str) -> Result<Vec<Credential>, OriginError> {
    let (key, layout) = match secret_type {
        "kubernetes.io/dockerconfigjson" => (".dockerconfigjson", Layout::ConfigJson),
        "kubernetes.io/dockercfg" => (".dockercfg", Layout::Dockercfg),
        other => return Err(OriginError::WrongType(other.to_owned())),
    };
    let content = secret.data.get(key).ok_or(OriginError::MissingKey(key))?;

    let mut credentials = of_file(content.expose(), layout)?;
    for credential in &mut credentials {
        credential.grant = Grant::secret(secret, credential.hash());
    }
    Ok(credentials)
}

/// Reads the credentials in a Docker configuration.
pub(super) fn of_file(content: &[u8], layout: Layout) -> Result<Vec<Credential>, OriginError> {
    let document: Json = serde_json::from_slice(content).map_err(|_| OriginError::InvalidJson)?;
    let entries = match layout {
        Layout::ConfigJson => field(&document, "auths"),
        Layout::Dockercfg => &document,
    };
    Ok(of_entries(entries)?)
}

/// Reads a map from registries to logins.
pub(super) fn of_entries(entries: &Json) -> Result<Vec<Credential>, InvalidAuth> {
    entries.as_object().into_iter().flatten().map(|(key, entry)| of_entry(key, entry)).collect()
}

/// Reads the login for one registry. Its `auth` field takes precedence over `username` and `password`.
fn of_entry(key: &str, entry: &Json) -> Result<Credential, InvalidAuth> {
    let string = |name| field(entry, name).as_str().unwrap_or_default().to_owned();
    let auth = string("auth");
    let (username, password) =
        if auth.is_empty() { (string("username"), string("password")) } else { decode_auth(&auth)? };

    Ok(Credential {
        key: reference::normalize(key),
        username,
        password,
        email: string("email"),
        ..Credential::default()
    })
}

/// Decodes `base64(username:password)`, with or without padding.
fn decode_auth(auth: &str) -> Result<(String, String), InvalidAuth> {
    // The `base64` command wraps long lines, and Go's decoder skips the breaks.
    let unwrapped = auth.replace(['\r', '\n'], "");
    let decoded = STANDARD_NO_PAD.decode(unwrapped.trim_end_matches('=')).unwrap_or_default();
    let decoded = String::from_utf8_lossy(&decoded);

    let (username, password) = decoded.split_once(':').ok_or(InvalidAuth)?;
    Ok((username.to_owned(), password.to_owned()))
}

/// Looks up a field without regard to case, as Go's JSON decoder does. A missing field is `null`.
fn field<'a>(object: &'a Json, name: &str) -> &'a Json {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Json::Null, |(_, value)| value)
}

/// A Secret, file or plugin that may provide credentials.
pub(super) struct Origin {
    /// How messages name it, such as `Secret "registry"`.
    pub(super) label: String,
    pub(super) credentials: Result<Vec<Credential>, OriginError>,
}

/// Returns the credentials that match a repository, most specific key first. For each Secret, file or plugin without a
/// match, it adds the reason to `unused`.
pub(super) fn lookup(origins: Vec<Origin>, repository: &str, unused: &mut Vec<String>) -> Vec<Credential> {
    let check = |credential: &Credential| reference::matches(&credential.key, repository);
    let any_matches = origins
        .iter()
        .flat_map(|origin| &origin.credentials)
        .flatten()
        .any(|credential| check(credential).is_ok());
    let uses_legacy_key = !any_matches && reference::is_on_default_registry(repository);
    let applies = |credential: &&Credential| {
        check(credential).is_ok() || (uses_legacy_key && credential.key == LEGACY_REGISTRY)
    };

    let mut found = Vec::new();
    for Origin { label, credentials } in origins {
        let before = found.len();
        let matching = credentials.iter().flatten().filter(applies);
        found.extend(matching.map(|credential| Credential { label: label.clone(), ..credential.clone() }));
        if before < found.len() {
            continue;
        }

        unused.push(match credentials {
            Err(error) => format!("{label} {error}"),
            Ok(credentials) if credentials.is_empty() => format!("{label} lists no registry"),
            Ok(credentials) => {
                let mismatches = credentials.iter().filter_map(|credential| check(credential).err());
                let parts: BTreeSet<&str> = mismatches.map(Mismatch::name).collect();
                format!("{label} is for another {}", Vec::from_iter(parts).join(" or "))
            }
        });
    }

    found.sort_by(|first, second| second.key.cmp(&first.key));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn specific_keys_come_first_and_the_rest_is_explained() {
        let keys = [
            ("glob", "*.example"),
            ("host", "r.example"),
            ("path", "r.example/a"),
            ("again", "r.example"),
            ("hub", "https://index.docker.io/v1/"),
            ("port", "r.example:1"),
        ];
        let found = |repository| {
            let origins = keys.map(|(label, key)| Origin {
                label: label.to_owned(),
                credentials: Ok(of_entries(&json!({key: {}})).unwrap()),
            });
            let mut unused = Vec::new();
            let labels: Vec<String> = lookup(origins.into(), repository, &mut unused)
                .into_iter()
                .map(|credential| credential.label)
                .collect();
            (labels.join(" "), unused.join("; "))
        };

        assert_eq!(
            found("r.example/a"),
            ("path host again glob".into(), "hub is for another host; port is for another port".into())
        );
        assert_eq!(found("docker.io/library/a").0, "hub");
    }

    #[test]
    fn auth_overrides_the_other_fields_in_every_encoding() {
        for auth in ["dTpwOnE=", "dTpwOnE", "dTpw\nOnE=\n"] {
            let credential =
                of_entries(&json!({"r": {"Username": "other", "Auth": auth}})).unwrap().remove(0);
            assert_eq!((credential.username.as_str(), credential.password.as_str()), ("u", "p:q"));
            assert_eq!(credential.redact("dTpwOnE= p:q p%3Aq".into()), "[redacted] [redacted] [redacted]");
        }
        assert!(of_entries(&json!({"r": {"auth": "dQ=="}})).is_err());
    }

    #[test]
    fn the_credential_hash_is_the_kubelets() {
        let credentials =
            of_entries(&json!({"r": {"username": "ada", "password": "smash", "email": "ada@example.com"}}))
                .unwrap();
        assert_eq!(credentials[0].hash(), "353258b53f5e9a57b059eab3f05312fc35bbeb874f08ce101e7bf0bf46977423");

        // Go's encoder escapes HTML characters.
        let credentials = of_entries(&json!({"r": {"password": "a&b"}})).unwrap();
        assert_eq!(credentials[0].hash(), sha256(br#"{"password":"a\u0026b"}"#));
    }
}
