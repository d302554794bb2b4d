//! One set of generated values, as a record stores it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coffer_model::annotations::credentials::Credential;
use coffer_model::eso::generator::GeneratorRef;
use coffer_model::hash;
use coffer_model::secret::SecretMap;
use coffer_template::Draws;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

/// Whether a generated value is a password, which must not be lost, or a token, which can be issued again.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Class {
    /// The value cannot be replaced before it is due. Keys, UUIDs and the values of unknown kinds count as passwords.
    #[default]
    Password,
    /// The value can be issued again by its service whenever its validity is in doubt.
    Token,
}

impl Class {
    /// The class of the values of a generator `kind`. A value that `ends`, by expiry or revocation, is always a token.
    pub(crate) fn of(kind: &str, ends: bool) -> Self {
        let is_token =
            ["Token", "DynamicSecret", "Grafana", "MFA", "AccessKey", "DatabaseLogin", "HttpCredential"]
                .iter()
                .any(|end| kind.ends_with(end));
        if ends || is_token { Self::Token } else { Self::Password }
    }

    /// Whether an issued value is a password or a token. A dynamic secret that neither `ends` nor is replaced
    /// periodically counts as a password, because it may be one, or a data key.
    pub(crate) fn of_value(kind: &str, ends: bool, is_periodic: bool) -> Self {
        if kind.ends_with("DynamicSecret") && !ends && !is_periodic {
            Self::Password
        } else {
            Self::of(kind, ends)
        }
    }
}

/// A generator entry of a spec.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Source {
    /// The entry's position in `dataFrom`.
    pub(crate) index: usize,
    /// The generator, as `KIND/NAME`.
    pub(crate) generator: String,
    /// A digest of the entry's `rewrite`, or "". It distinguishes entries that use the same generator.
    pub(crate) rewrite: String,
}

impl Source {
    pub(crate) fn new(index: usize, reference: &GeneratorRef) -> Self {
        Self { index, generator: format!("{}/{}", reference.kind, reference.name), rewrite: String::new() }
    }
}

/// What one generator entry has issued.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Entry {
    pub(crate) source: Source,
    pub(crate) class: Class,
    /// The generator's output, before any rewrite.
    #[serde(with = "encoded")]
    pub(crate) values: SecretMap,
    /// Whether the generator's output is unknown, because it was erased or could not be imported.
    pub(crate) opaque: bool,
    /// The keys of the target that hold the output.
    pub(crate) keys: BTreeSet<String>,
    /// The credential's expiry and the name of its GeneratorState.
    pub(crate) credential: Option<Credential>,
    /// Whether the output is a credential that gets revoked.
    pub(crate) revocable: bool,
    /// Whether the output is a token that may no longer be valid.
    pub(crate) doubted: bool,
    /// For a generator that calls a service, a digest of its spec at the issue. An imported value gets the digest of
    /// the present spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) issuer: Option<String>,
}

/// Keys that were taken from the target as they are, because the generated values in them may be unknown.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Imported {
    #[serde(with = "encoded")]
    pub(crate) values: SecretMap,
    /// For each key that a template has rendered, a digest of that part of the spec.
    pub(crate) recipes: BTreeMap<String, String>,
}

/// The generated values of one writer, which is an ExternalSecret or a PushSecret.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Generation {
    pub(crate) writer_uid: String,
    pub(crate) target_uid: String,
    /// For a PushSecret, the number by which its receipts refer to these values.
    pub(crate) id: i64,
    /// For a PushSecret, whether these values may replace those that a store already has.
    pub(crate) replaces: bool,
    /// The digests of the requests for new values that this generation has served.
    pub(crate) requests: BTreeSet<String>,
    /// The start of the interval: the time of the issue, or of the last edit of that interval.
    #[serde(with = "time")]
    pub(crate) since: Timestamp,
    /// The time after which the values are replaced. `None` if they never become due.
    pub(crate) interval: Option<Duration>,
    pub(crate) entries: Vec<Entry>,
    /// The results of the template's random calls.
    #[serde(with = "encoded")]
    pub(crate) draws: SecretMap,
    /// The keys of the target that hold a credential from a random call.
    pub(crate) drawn_keys: BTreeSet<String>,
    pub(crate) imported: Imported,
    /// A hash of each rendered key that is not empty, by which a later edit of the target is noticed.
    pub(crate) hashes: BTreeMap<String, String>,
}

impl Generation {
    /// Sets the interval. It starts again `now` if it has changed, or if its start lies in the future.
    pub(crate) fn set_interval(&mut self, interval: Option<Duration>, now: Timestamp) {
        if interval.is_some() && (self.interval != interval || now < self.since) {
            self.since = now;
        }
        self.interval = interval;
    }

    /// The rendered keys that hold a generated value.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &String> {
        self.entries.iter().flat_map(|entry| &entry.keys).chain(&self.drawn_keys)
    }

    /// The rendered keys that hold a password.
    pub(crate) fn password_keys(&self) -> impl Iterator<Item = &String> {
        self.password_entries().flat_map(|entry| &entry.keys).chain(&self.drawn_keys)
    }

    /// The passwords that `next` no longer has, by their names in the generator's output.
    pub(crate) fn discarded(&self, next: Option<&Self>) -> SecretMap {
        let mut discarded = SecretMap::new();
        for (position, (name, value)) in self.passwords().enumerate() {
            if !next.is_some_and(|next| next.passwords().any(|(_, kept)| kept == value)) {
                let name =
                    if discarded.contains_key(name) { format!("{name}.{position}") } else { name.clone() };
                discarded.insert(name, value.clone());
            }
        }
        discarded
    }

    /// Erases the values of the tokens, so that they are issued again.
    pub(super) fn erase_tokens(&mut self) {
        let passwords = BTreeSet::from_iter(self.password_keys().cloned());
        for entry in self.entries.iter_mut().filter(|entry| entry.class == Class::Token) {
            self.imported.values.retain(|key, _| passwords.contains(key) || !entry.keys.contains(key));
            entry.values.clear();
            entry.credential = None;
            entry.doubted = true;
        }
    }

    fn password_entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.class == Class::Password)
    }

    /// All passwords with their names: those from generators, from random calls, and from imported keys.
    fn passwords(&self) -> impl Iterator<Item = (&String, &SecretBytes)> {
        let drawn = self.draws.iter().filter(|(call, _)| Draws::is_credential(call));
        let imported =
            self.imported.values.iter().filter(|(key, _)| self.password_keys().any(|it| it == *key));
        self.password_entries().flat_map(|entry| &entry.values).chain(drawn).chain(imported)
    }
}

/// A hash of each value that is not empty.
pub(crate) fn digests(data: &SecretMap) -> BTreeMap<String, String> {
    let filled = data.iter().filter(|(_, value)| !value.expose().is_empty());
    filled
        .map(|(key, value)| (key.clone(), hash::data_hash(&[(key.clone(), value.clone())].into())))
        .collect()
}

/// Serializes a map of secret values with base64.
pub(crate) mod encoded {
    use std::collections::BTreeMap;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;
    use coffer_model::secret::SecretMap;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(data: &SecretMap, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(data.iter().map(|(key, value)| (key, STANDARD.encode(value.expose()))))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SecretMap, D::Error> {
        let texts = BTreeMap::<String, String>::deserialize(deserializer)?.into_iter();
        let data: Option<SecretMap> =
            texts.map(|(key, text)| Some((key, STANDARD.decode(text).ok()?.into()))).collect();
        data.ok_or_else(|| D::Error::custom("a value is not base64"))
    }
}

/// Serializes a timestamp as a string.
mod time {
    use coffer_types::time::Timestamp;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(time)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
