//! Reads the responses of a service. No error quotes a value from them. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::client::Response;
use crate::contract::{Generated, ProviderError, Result, SecretMap, config};
use crate::generators::expiry;
use crate::stores::support::is_html;
use crate::stores::webhook::select;

/// The longest identifier of an issued token, in bytes. It has to fit the URL that revokes the token.
const ID_LIMIT: usize = 1024;
/// The length from which a generated value counts as secret, so that the token's identifier must not contain it. A
/// shorter one, such as a user's name, can be a part of the identifier.
const SHORTEST_TOKEN: usize = 16;
/// How many of a response's JSON paths an error suggests when the spec's path selects nothing.
const LISTED_PATHS: usize = 20;
/// The longest JSON path, in bytes, that an error suggests when the spec's path selects nothing.
const LONGEST_PATH: usize = 60;

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(super) struct Paths {
    /// The keys to deliver, each with the JSONPath of its value.
    #[schemars(extend("minProperties" = 1))]
    keys: BTreeMap<String, String>,
    /// JSONPath of the token's identifier, which must not be secret.
    id: String,
    /// JSONPath of the expiry: an RFC 3339 time, a date, or Unix time in seconds or milliseconds.
    expires_at: Option<String>,
    /// JSONPath of the lifetime in seconds, in place of `expiresAt`.
    expires_in: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct State {
    pub(super) id: String,
}

impl Paths {
    pub(super) fn validate(&self) -> Result<()> {
        if self.expires_at.is_some() && self.expires_in.is_some() {
            return Err(config("result has both expiresAt and expiresIn; remove one"));
        }
        validate_paths("result.keys", self.keys.values())?;
        validate_paths("result.id", [&self.id].into_iter())?;
        validate_paths("result.expiresAt", self.expires_at.iter())?;
        validate_paths("result.expiresIn", self.expires_in.iter())
    }

    pub(super) fn id(&self, body: &SecretBytes) -> Result<String> {
        let id = text(body, "id", &self.id)?;
        check_id(&id).map(|()| id)
    }

    pub(super) fn read(&self, body: &SecretBytes, id: &str, now: Timestamp) -> Result<Generated> {
        let mut data = SecretMap::new();
        for (key, path) in &self.keys {
            let value = text(body, &format!("keys.{key}"), path)?;
            if value.is_empty() {
                return Err(config(format!("result.keys.{key} is empty in the response")));
            }
            if key != "id" && (id == value || (SHORTEST_TOKEN <= value.len() && id.contains(&value))) {
                return Err(config(format!(
                    "result.id has the value of result.keys.{key}, and is stored outside a Secret; select another \
                     identifier, or name that key id if it is not secret"
                )));
            }
            data.insert(key.clone(), value.into());
        }
        let state = json!(State { id: id.to_owned() });
        Ok(Generated::with_state(data, state).until(self.expiry(body, now)?))
    }

    /// Reads the credential's expiry from a response. `None` if the spec has no path for it, or the response has
    /// null there.
    fn expiry(&self, body: &SecretBytes, now: Timestamp) -> Result<Option<Timestamp>> {
        let read = |field: &str, path: &str, end: &dyn Fn(&str) -> Option<Timestamp>| {
            let invalid = || config(format!("result.{field} selects no valid time in the response"));
            let text = text(body, field, path)?;
            (!text.is_empty()).then(|| end(&text).ok_or_else(invalid)).transpose()
        };
        let after = |text: &str| now.checked_add(Duration::try_from_secs_f64(text.parse().ok()?).ok()?).ok();
        match (&self.expires_at, &self.expires_in) {
            (Some(path), _) => read("expiresAt", path, &expiry::parse),
            (None, Some(path)) => read("expiresIn", path, &after),
            (None, None) => Ok(None),
        }
    }
}

pub(super) fn validate_paths<'a>(field: &str, mut paths: impl Iterator<Item = &'a String>) -> Result<()> {
    paths.try_for_each(|path| {
        select::validate(path).map_err(|error| error.context(&format!("{field}: {path}")))
    })
}

/// Fails unless the response is a success and has the values in `expect`. A different value is a rejection
/// ([`FailureKind::Auth`](crate::contract::FailureKind::Auth)), but a missing member is not.
pub(super) fn require_success(response: Response, expect: &BTreeMap<String, String>) -> Result<()> {
    let response = response.success()?;
    // A web interface or a sign-in proxy returns its page for any path and token.
    if is_html(&response) && response.body.expose().trim_ascii_start().starts_with(b"<") {
        return Err(response.error("the response is an HTML page; check the URL"));
    }
    for (path, expected) in expect {
        let found = select::value(&response.body, path).map_err(|error| error.context(path))?;
        if found.expose() != expected.as_bytes() {
            return Err(ProviderError::auth(format!("{}: {path} is not {expected:?}", response.describe())));
        }
    }
    Ok(())
}

fn text(body: &SecretBytes, field: &str, path: &str) -> Result<String> {
    scalar(body, path).map_err(|error| error.context(&format!("result.{field}")))
}

/// The string or number at `path`. An error lists the paths that exist.
pub(super) fn scalar(body: &SecretBytes, path: &str) -> Result<String> {
    select::scalar(body, path).map_err(|error| {
        let mut paths = Vec::new();
        list_paths(&serde_json::from_slice(body.expose()).unwrap_or_default(), "$", &mut paths);
        match paths.is_empty() {
            true => error,
            false => ProviderError::retryable(format!("{error}; the response has {}", paths.join(", "))),
        }
    })
}

/// Adds the paths of the strings and numbers in `value`, which is at `path`.
fn list_paths(value: &Json, path: &str, found: &mut Vec<String>) {
    match value {
        _ if LISTED_PATHS <= found.len() || LONGEST_PATH < path.len() => {}
        Json::String(_) | Json::Number(_) => found.push(path.to_owned()),
        Json::Array(_) => list_paths(&value[0], &format!("{path}[0]"), found),
        Json::Object(members) => {
            for (name, member) in members.iter().filter(|(name, _)| is_field_name(name)) {
                list_paths(member, &format!("{path}.{name}"), found);
            }
        }
        Json::Null | Json::Bool(_) => {}
    }
}

/// Whether the name of a member in a JSON response may be shown in an error, since a token can be a name too. It may if
/// it looks like a field's name: a few short words, and at most three final digits.
fn is_field_name(name: &str) -> bool {
    let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
    let words = Vec::from_iter(stem.split(|it: char| it == '_' || it.is_ascii_uppercase()));
    let is_word = |word: &&str| word.len() <= 12 && word.bytes().all(|it| it.is_ascii_lowercase());
    !stem.is_empty() && name.len() <= stem.len() + 3 && words.len() <= 4 && words.iter().all(is_word)
}

/// Rejects an identifier that is too long, or that in a URL's path would name the collection of all tokens or its
/// parent.
pub(super) fn check_id(id: &str) -> Result<()> {
    if matches!(id, "" | "." | "..") || ID_LIMIT < id.len() {
        return Err(config(format!("result.id needs 1 to {ID_LIMIT} bytes, and must not be . or ..")));
    }
    Ok(())
}
