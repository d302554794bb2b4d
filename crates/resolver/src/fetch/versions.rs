//! The version of each remote value that a refresh used, for an annotation of the ExternalSecret. Pure.
//!
//! ESO does not write this annotation. It causes no refresh, and is not copied into the Secret.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use coffer_providers::contract::RemoteKey;

/// The size limit of the annotation's value. It leaves most of an object's 256 KiB of annotations to others.
const MAX_BYTES: usize = 64 * 1024;

/// The version of each remote key that one refresh has read.
#[derive(Debug, Default)]
pub struct SourceVersions(BTreeMap<String, Seen>);

#[derive(Debug)]
struct Seen {
    /// The number of the connection through which the key was read.
    connection: u64,
    /// Whether the spec names the version.
    pinned: bool,
    /// `None` when two stores have different versions under this key.
    version: Option<String>,
}

impl SourceVersions {
    /// Records one read. An unpinned read takes precedence over a pinned one, whose version the spec already shows.
    /// Otherwise the last read counts, unless two stores disagree.
    pub(crate) fn add(&mut self, connection: u64, remote: &RemoteKey, version: &str) {
        let pinned = !remote.version.is_empty();
        let new = Seen { connection, pinned, version: Some(version.to_owned()) };
        let mut entry = match self.0.entry(remote.key.clone()) {
            Entry::Vacant(entry) => {
                entry.insert(new);
                return;
            }
            Entry::Occupied(entry) => entry,
        };

        let old = entry.get_mut();
        if old.pinned != pinned {
            if old.pinned {
                *old = new;
            }
        } else if old.connection != connection && old.version != new.version {
            old.version = None;
        } else if old.version.is_some() && !version.is_empty() {
            *old = new;
        }
    }

    /// Returns the version of each remote key for which the stores reported one, without disagreeing.
    pub(crate) fn known(&self) -> BTreeMap<&str, &str> {
        self.0
            .iter()
            .filter_map(|(key, seen)| Some((key.as_str(), seen.version.as_deref()?)))
            .filter(|(_, version)| !version.is_empty())
            .collect()
    }

    /// The value for the ExternalSecret's annotation `coffer.dev/source-versions`: a JSON map from remote key to
    /// version. `None` if no store reported a version, or if the versions do not fit.
    pub fn annotation(&self) -> Option<String> {
        let known = self.known();
        if known.is_empty() {
            return None;
        }
        serde_json::to_string(&known).ok().filter(|text| text.len() <= MAX_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_annotation_has_one_version_for_each_key() {
        // Connection, key, pinned version, version that the store reported.
        type Read = (u64, &'static str, &'static str, &'static str);
        let cases: [(&str, &[Read], Option<&str>); 12] = [
            ("nothing", &[], None),
            ("a store without versions", &[(1, "a", "", "")], None),
            ("sorted", &[(1, "b", "", "2"), (1, "a", "", "1")], Some(r#"{"a":"1","b":"2"}"#)),
            ("some without", &[(1, "b", "", ""), (1, "a", "", "1")], Some(r#"{"a":"1"}"#)),
            ("the last one", &[(1, "a", "", "1"), (1, "a", "", "2")], Some(r#"{"a":"2"}"#)),
            ("then without", &[(1, "a", "", "1"), (1, "a", "", "")], Some(r#"{"a":"1"}"#)),
            ("pinned alone", &[(1, "a", "v1", "v1")], Some(r#"{"a":"v1"}"#)),
            ("pinned after", &[(1, "a", "", "2"), (1, "a", "1", "1")], Some(r#"{"a":"2"}"#)),
            ("pinned before", &[(1, "a", "1", "1"), (1, "a", "", "2")], Some(r#"{"a":"2"}"#)),
            ("two stores agree", &[(1, "a", "", "2"), (2, "a", "", "2")], Some(r#"{"a":"2"}"#)),
            ("two stores differ", &[(1, "a", "", "1"), (2, "a", "", "2"), (1, "a", "", "1")], None),
            ("one store has none", &[(1, "a", "", "1"), (2, "a", "", "")], None),
        ];
        for (name, reads, expected) in cases {
            let mut versions = SourceVersions::default();
            for (connection, key, pin, version) in reads {
                let remote =
                    RemoteKey { key: (*key).to_owned(), version: (*pin).to_owned(), metadata: false };
                versions.add(*connection, &remote, version);
            }
            assert_eq!(versions.annotation().as_deref(), expected, "{name}");
        }
    }

    #[test]
    fn more_than_fits_is_left_out() {
        let mut versions = SourceVersions::default();
        let remote = RemoteKey { key: "k".repeat(MAX_BYTES), ..RemoteKey::default() };
        versions.add(1, &remote, "1");
        assert_eq!(versions.annotation(), None);
    }
}
