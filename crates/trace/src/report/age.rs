//! How old the credential in a Secret is, and how that is known. Pure. Times are Unix seconds.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::secret::Timeline;
use coffer_inventory::secret::lifetimes::Basis;
use coffer_inventory::text;
use coffer_inventory::words::names_credential;
use serde::Serialize;

/// The seconds by which a rotation's record can be later than the write that it describes.
const RECORDING_DELAY: i64 = 5;

/// The age of the oldest credential in a Secret.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Age {
    /// The key that contains the credential.
    pub key: String,
    /// Since when the key has its value, in RFC 3339.
    pub since: String,
    /// Where that time comes from.
    pub basis: Basis,
}

/// When each data key of a Secret got its value, in Unix seconds, and how that is known. Keys without evidence are left
/// out.
pub(crate) struct KeyDates(BTreeMap<String, (i64, Basis)>);

impl KeyDates {
    /// Dates each key by its last write. `rotated` is when a rotation created the current values, which after an undo
    /// precedes their write.
    pub(crate) fn new(timeline: &Timeline, rotated: Option<(i64, Basis)>) -> Self {
        let proven = BTreeSet::from_iter(timeline.proven_changes().map(|(key, _)| key));
        let date = |key: &String, written: i64| match rotated {
            Some((time, basis)) if time <= written + RECORDING_DELAY => (time, basis),
            _ if proven.contains(key) => (written, Basis::Record),
            _ => (written, Basis::AtLeast),
        };
        let present = timeline.changes().filter(|(key, _)| timeline.keys.contains(*key));
        Self(present.map(|(key, written)| (key.clone(), date(key, written))).collect())
    }

    /// Uses the store's creation time of each key's version where that is no later than the key's date. A later
    /// version has either changed another field, or not arrived.
    pub(crate) fn add_versions(&mut self, version_of: impl Fn(&str) -> Option<i64>) {
        for (key, date) in &mut self.0 {
            if let Some(created) = version_of(key).filter(|created| *created <= date.0) {
                *date = (created, Basis::Store);
            }
        }
    }

    pub(crate) fn of(&self, key: &str) -> Option<(i64, Basis)> {
        self.0.get(key).copied()
    }

    /// Returns the age of the oldest key whose name suggests a credential, or else of the newest key. The oldest of
    /// all keys would often be a user name, which never changes.
    pub(crate) fn age(&self) -> Option<Age> {
        let credentials = self.0.iter().filter(|(key, _)| names_credential(key));
        let oldest = credentials.min_by_key(|(_, date)| date.0);
        let (key, &(since, basis)) = oldest.or_else(|| self.0.iter().max_by_key(|(_, date)| date.0))?;
        Some(Age { key: key.clone(), since: text::time(since), basis })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coffer_inventory::secret::lifetimes::rotated;

    #[test]
    fn an_undo_to_the_first_value_does_not_make_it_new() {
        let record = serde_json::json!({
            "generations": [{"number": 3, "restores": 1, "delivered": text::time(90)}],
            "history": [{"generation": 1, "trigger": "First", "delivered": text::time(10), "restarts": 0, "outcome": "Finished"}],
        });
        assert_eq!(rotated(&serde_json::from_value(record).unwrap()), Some((10, Basis::AtLeast)));
    }

    #[test]
    fn the_oldest_credential_counts_and_a_later_version_does_not() {
        let mixed = [("username", 1), ("api-token", 20), ("password", 30)];
        for (written, password_version, (key, since, basis)) in [
            (&mixed[..], None, ("api-token", 20, Basis::AtLeast)),
            (&mixed, Some(10), ("password", 10, Basis::Store)),
            (&[("password", 30)], Some(40), ("password", 30, Basis::AtLeast)),
            (&[("host", 1), ("url", 5)], None, ("url", 5, Basis::AtLeast)),
        ] {
            let mut dates =
                KeyDates(written.iter().map(|it| (it.0.to_owned(), (it.1, Basis::AtLeast))).collect());
            dates.add_versions(|key| password_version.filter(|_| key == "password"));
            assert_eq!(dates.age(), Some(Age { key: key.to_owned(), since: text::time(since), basis }));
        }
    }
}
