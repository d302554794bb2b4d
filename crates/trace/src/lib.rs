//! Traces one Secret from its external source to its consumers.
//!
//! [`gather`] reads the Kubernetes API, `source` queries the external store, and `judge` is the pure
//! evaluation. This crate prints nothing.

pub mod gather;
mod judge;
mod source;

use serde::Serialize;

/// Everything that is known of one Secret. No value, and no digest of one.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Life {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// `None` when it does not exist.
    pub secret: Option<SecretFacts>,
    /// `None` when nothing outside owns the value.
    pub source: Option<Source>,
    /// Encryption of the stored copy.
    pub at_rest: AtRest,
    /// Each use by a pod.
    pub consumers: Vec<Consumer>,
    /// What is broken, first link first.
    pub broken: Vec<String>,
}

/// The Secret's metadata.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SecretFacts {
    /// Its `type`.
    pub secret_type: String,
    /// Its current resource version.
    pub resource_version: String,
    /// The names of its data keys.
    pub keys: Vec<String>,
    /// Whether it is immutable.
    pub immutable: bool,
    /// Whether it has a deletion timestamp.
    pub deleting: bool,
}

/// Where the value comes from.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Source {
    /// The ExternalSecret's name.
    pub external_secret: String,
    /// `SecretStore/NAME` or `ClusterSecretStore/NAME`.
    pub store: String,
    /// Provider and address.
    pub provider: String,
    /// The remote values that it reads.
    pub entries: Vec<Entry>,
    /// Whether its Ready condition is true.
    pub ready: bool,
    /// The reason of that condition.
    pub reason: String,
    /// The message of that condition.
    pub message: String,
    /// RFC 3339, or "" when never.
    pub last_sync: String,
    /// Whether the ExternalSecret was changed after its last sync.
    pub outdated: bool,
    /// How often it is refreshed, as the ExternalSecret says it.
    pub refresh_interval: String,
    /// Why the external store was not asked which versions it holds now, or "" when it was.
    pub not_asked: String,
}

/// One remote value.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// Key of the Secret, or "*" when the remote side decides.
    pub key: String,
    /// `path` or `path#property`.
    pub remote: String,
    /// Version at the last sync, or "".
    pub version: String,
    /// Version that the store holds now, or "" when it was not asked or tells none.
    pub current: String,
    /// Whether the store holds nothing there any more.
    pub gone: bool,
    /// `KIND/NAME` of the store that it comes from.
    pub store: String,
    /// What the store is asked for, or "" when the version is pinned or found.
    #[serde(skip)]
    pub asked_for: String,
}

/// How the stored copy is encrypted.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", tag = "state")]
pub enum AtRest {
    /// By a provider with a key.
    Encrypted {
        /// The encryption provider.
        provider: String,
        /// The key's name.
        key: String,
        /// Whether a write would use another one now.
        stale: bool,
        /// Whether the server holds a key that opens it.
        readable: bool,
    },
    /// Not at all.
    Plaintext,
    /// The server does not say; why.
    Unknown {
        /// The reason.
        why: String,
    },
}

/// Who uses it.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Consumer {
    /// The pod's name.
    pub pod: String,
    /// The pod's node.
    pub node: String,
    /// `file`, `subPath`, `environment`, `pull credential`, or `pod` when its node does not report.
    pub kind: String,
    /// The volume or variable.
    pub place: String,
    /// Where the files are.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The resource version that it holds.
    pub resource_version: String,
    /// Whether that version is current.
    pub state: State,
    /// Details of the state.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// What a consumer holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum State {
    /// The current value.
    Current,
    /// An older value.
    Stale,
    /// No value.
    Missing,
    /// The pod's node reports no more: the message says why.
    Silent,
    /// The pod's node does not report.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(value: &serde_json::Value, into: &mut std::collections::BTreeSet<String>) {
        match value {
            serde_json::Value::Object(object) => {
                for (key, below) in object {
                    into.insert(key.clone());
                    keys(below, into);
                }
            }
            serde_json::Value::Array(items) => items.iter().for_each(|item| keys(item, into)),
            _ => {}
        }
    }

    /// What programs read is an interface: each field is documented, and nothing is documented that is not there.
    #[test]
    fn every_field_of_the_json_output_is_documented() {
        let text = || "text".to_owned();
        let life = |at_rest| Life {
            namespace: text(),
            name: text(),
            secret: Some(SecretFacts {
                secret_type: text(),
                resource_version: text(),
                keys: vec![text()],
                immutable: false,
                deleting: false,
            }),
            source: Some(Source {
                external_secret: text(),
                store: text(),
                provider: text(),
                entries: vec![Entry {
                    key: text(),
                    remote: text(),
                    version: text(),
                    current: text(),
                    gone: false,
                    store: text(),
                    asked_for: text(),
                }],
                ready: true,
                reason: text(),
                message: text(),
                last_sync: text(),
                outdated: false,
                refresh_interval: text(),
                not_asked: text(),
            }),
            at_rest,
            consumers: vec![Consumer {
                pod: text(),
                node: text(),
                kind: text(),
                place: text(),
                path: text(),
                resource_version: text(),
                state: State::Current,
                message: text(),
            }],
            broken: vec![text()],
        };
        let mut found = std::collections::BTreeSet::new();
        for at_rest in [
            AtRest::Encrypted { provider: text(), key: text(), stale: false, readable: true },
            AtRest::Unknown { why: text() },
        ] {
            keys(&serde_json::to_value(life(at_rest)).expect("JSON"), &mut found);
        }
        let document = include_str!("../../../docs/reference/trace.md");
        let documented = document
            .lines()
            .filter_map(|line| line.strip_prefix("| `"))
            .filter_map(|line| line.split('`').next())
            .map(|path| path.rsplit(['.', ']']).next().unwrap_or_default().to_owned())
            .collect();
        assert_eq!(found, documented);
    }
}
