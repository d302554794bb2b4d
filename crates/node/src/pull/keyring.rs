//! Docker configurations, and the order in which their credentials are tried.
//!
//! Messages name Secrets and rules, never content: even a registry key may be a misplaced password.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use coffer_types::codec::text;
use serde_json::{Value as Json, json};

use super::records::Grant;
use super::reference::{self, LEGACY_REGISTRY};
use crate::data_object::DataObject;
use crate::digest::sha256;

/// A login for the repositories that match `key`.
#[derive(Clone, Default)]
pub(super) struct Credential {
    key: String,
    pub(super) username: String,
    pub(super) password: String,
    email: String,
    /// Its origin, for messages.
    pub(super) label: String,
    /// Who may use an image that it pulled.
    pub(super) grant: Grant,
}

impl Credential {
    /// The kubelet's `credentialHash`.
    fn hash(&self) -> String {
        let fields = [("username", &self.username), ("password", &self.password), ("email", &self.email)];
        let set = fields
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name:?}:{}", json!(value)));
        let mut encoded = Vec::new();
        text::compact(&mut encoded, format!("{{{}}}", set.collect::<Vec<_>>().join(",")).as_bytes());
        sha256(&encoded)
    }

    /// Removes the password from a message that may quote a registry's response.
    pub(super) fn redact(&self, message: String) -> String {
        if self.password.is_empty() {
            return message;
        }
        let basic = STANDARD.encode(format!("{}:{}", self.username, self.password));
        let form = form_urlencoded::byte_serialize(self.password.as_bytes()).collect();
        let forms = [basic, json!(self.password).to_string(), form, self.password.clone()];
        forms.iter().fold(message, |message, form| message.replace(form, "[redacted]"))
    }
}

/// The credentials in a pull Secret of type `kind`.
pub(super) fn of_secret(secret: &DataObject, kind: &str) -> Result<Vec<Credential>, String> {
    let key = match kind {
        "kubernetes.io/dockerconfigjson" => ".dockerconfigjson",
        "kubernetes.io/dockercfg" => ".dockercfg",
        other => return Err(format!("has type {other}, not kubernetes.io/dockerconfigjson")),
    };
    let mut all = of_file(
        secret.data.get(key).ok_or_else(|| format!("has no key {key}"))?.expose(),
        key == ".dockercfg",
    )?;
    for credential in &mut all {
        credential.grant = Grant::secret(secret, credential.hash());
    }
    Ok(all)
}

/// Reads `config.json`, or the `legacy` format that lacks the `auths` level.
pub(super) fn of_file(content: &[u8], legacy: bool) -> Result<Vec<Credential>, String> {
    let document: Json = serde_json::from_slice(content).map_err(|_| "is not valid JSON")?;
    of_entries(if legacy { &document } else { field(&document, "auths") })
}

/// Reads a map from registries to logins.
pub(super) fn of_entries(entries: &Json) -> Result<Vec<Credential>, String> {
    let one = |(key, entry): (&String, &Json)| {
        let [mut username, mut password, email, auth] = ["username", "password", "email", "auth"]
            .map(|name| field(entry, name).as_str().unwrap_or_default().to_owned());
        if !auth.is_empty() {
            // `base64` wraps long lines, and Go's decoder skips the breaks.
            let decoded = STANDARD_NO_PAD
                .decode(auth.replace(['\r', '\n'], "").trim_end_matches('='))
                .unwrap_or_default();
            let decoded = String::from_utf8_lossy(&decoded);
            let login =
                decoded.split_once(':').ok_or("has an auth field that is not base64(username:password)")?;
            (username, password) = (login.0.to_owned(), login.1.to_owned());
        }
        Ok(Credential { key: reference::normalize(key), username, password, email, ..Credential::default() })
    };
    entries.as_object().into_iter().flatten().map(one).collect()
}

/// Go matches field names in any case.
fn field<'a>(object: &'a Json, name: &str) -> &'a Json {
    let mut fields = object.as_object().into_iter().flatten();
    fields.find(|(key, _)| key.eq_ignore_ascii_case(name)).map_or(&Json::Null, |(_, value)| value)
}

/// A label, and the credentials that it provides or why it provides none.
pub(super) type Origin = (String, Result<Vec<Credential>, String>);

/// The matching credentials, most specific key first. `unused` gets a message for each origin without any.
pub(super) fn lookup(origins: Vec<Origin>, repository: &str, unused: &mut Vec<String>) -> Vec<Credential> {
    let check = |one: &Credential| reference::matches(&one.key, repository);
    let matched = origins.iter().flat_map(|(_, all)| all).flatten().any(|one| check(one).is_ok());
    let fall_back = !matched && reference::is_on_default_registry(repository);
    let mut found = Vec::new();
    for (label, all) in origins {
        let matching = all
            .iter()
            .flatten()
            .filter(|one| check(one).is_ok() || (fall_back && one.key == LEGACY_REGISTRY));
        let before = found.len();
        found.extend(matching.map(|one| Credential { label: label.clone(), ..one.clone() }));
        match all {
            _ if before < found.len() => {}
            Err(error) => unused.push(format!("{label} {error}")),
            Ok(all) if all.is_empty() => unused.push(format!("{label} lists no registry")),
            Ok(all) => {
                let parts: BTreeSet<&str> = all.iter().filter_map(|one| check(one).err()).collect();
                unused.push(format!("{label} is for another {}", Vec::from_iter(parts).join(" or ")));
            }
        }
    }
    found.sort_by(|one, other| other.key.cmp(&one.key));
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
            let origins = keys.map(|(label, key)| (label.to_owned(), of_entries(&json!({key: {}}))));
            let mut unused = Vec::new();
            let labels: Vec<String> =
                lookup(origins.into(), repository, &mut unused).into_iter().map(|one| one.label).collect();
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
            let one = of_entries(&json!({"r": {"Username": "other", "Auth": auth}})).unwrap().remove(0);
            assert_eq!((one.username.as_str(), one.password.as_str()), ("u", "p:q"));
            assert_eq!(one.redact("dTpwOnE= p:q p%3Aq".into()), "[redacted] [redacted] [redacted]");
        }
        assert!(of_entries(&json!({"r": {"auth": "dQ=="}})).is_err());
    }

    #[test]
    fn the_credential_hash_is_the_kubelets() {
        let all =
            of_entries(&json!({"r": {"username": "ada", "password": "smash", "email": "ada@example.com"}}))
                .unwrap();
        assert_eq!(all[0].hash(), "353258b53f5e9a57b059eab3f05312fc35bbeb874f08ce101e7bf0bf46977423");
        // Go's encoder escapes HTML characters.
        let all = of_entries(&json!({"r": {"password": "a&b"}})).unwrap();
        assert_eq!(all[0].hash(), sha256(br#"{"password":"a\u0026b"}"#));
    }
}
