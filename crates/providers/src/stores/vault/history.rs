//! The proof that destroying the versions of a KV v2 secret loses no key of another writer.
//!
//! Vault does not record who wrote a version, so the proof compares the keys of each version with those of the
//! newest. Where a PushSecret itself is about to break that comparison, it checks the history first and records
//! a checkpoint, at which later checks stop. Other pushes leave the custom metadata as ESO writes it. A lost or
//! outdated checkpoint can only keep a history, never destroy one.

use serde_json::json;

use super::push::{Current, Fields, METADATA, parse_fields};
use super::{Client, kv};
use crate::contract::{ProviderError, Result, config};
use crate::stores::location::fingerprint;

/// The key in a Vault secret's custom metadata which records that its versions so far hold only pushed keys. A later
/// deletion checks only the newer versions before it destroys them all.
pub(super) const CHECKPOINT: &str = "coffer.dev/checked-history";
/// The key in the custom metadata of the last version that a PushSecret soft-deleted.
pub(super) const DELETED: &str = "coffer.dev/deleted-version";
/// The most versions of a Vault secret that are read to check that destroying them loses no other writer's key. Vault
/// keeps 10 by default.
const MAX_VERSIONS: usize = 100;

/// Whether a Vault secret is pushed whole or by property. It decides which differences between its versions show
/// another writer, whose keys a deletion must not destroy.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pushed {
    /// The Secret is pushed whole, so a version with other keys is another writer's, unless a push has recorded the
    /// change.
    Whole,
    /// Keys are pushed one by one, so a key that has vanished is another writer's, unless a push has recorded its
    /// deletion.
    Properties,
}

impl Pushed {
    /// Builds the note for a Vault secret's metadata which says that its versions up to `checked` hold only pushed
    /// keys, and that the next gets the keys of `next`. It is written before that version, so that a crash cannot lose
    /// it.
    pub(super) fn checkpoint(self, checked: u64, next: &Fields) -> String {
        let keys = json!(Vec::from_iter(next.keys())).to_string();
        format!("{}{}", self.prefix(checked), fingerprint(keys.as_bytes()))
    }

    fn prefix(self, checked: u64) -> String {
        match self {
            Self::Whole => format!("whole {checked} "),
            Self::Properties => format!("properties {checked} "),
        }
    }

    fn explains(self, older: &Fields, newest: &Fields) -> bool {
        match self {
            Self::Whole => older.keys().eq(newest.keys()),
            Self::Properties => older.keys().all(|key| newest.contains_key(key)),
        }
    }
}

impl Client {
    /// Whether every version of a KV v2 secret that can still be read or restored holds only keys that pushes wrote.
    /// Only then may a deletion destroy all versions.
    pub(super) async fn owns_history(&self, key: &str, current: &Current, pushed: Pushed) -> Result<bool> {
        if current.metadata["current_version"] != current.version {
            return Err(ProviderError::retryable(format!("secret {key} was written while it was read")));
        }
        let checkpoint = current.metadata[METADATA][CHECKPOINT].as_str().unwrap_or_default();
        if current.version == 0 || checkpoint.starts_with(&pushed.prefix(current.version)) {
            return Ok(true);
        }
        let versions = undestroyed_versions(current)?;
        let Some(newest) = &current.fields else { return Ok(versions.is_empty()) };

        for &version in versions.iter().rev().take(MAX_VERSIONS) {
            let fields = if version == current.version {
                Some(newest.clone())
            } else {
                self.fields_at(key, version).await?
            };
            // A deleted version cannot be read, but its author can restore it.
            let Some(fields) = fields.filter(|fields| pushed.explains(fields, newest)) else {
                return Ok(false);
            };
            if checkpoint == pushed.checkpoint(version.saturating_sub(1), &fields) {
                return Ok(true);
            }
        }
        Ok(versions.len() <= MAX_VERSIONS)
    }

    /// Checks a push of `properties` to a KV v2 secret whose newest version somebody else has deleted. It fails if the
    /// new version would lack other keys of the last one that can be read.
    pub(super) async fn check_restart(
        &self,
        key: &str,
        current: &Current,
        properties: &[&str],
    ) -> Result<()> {
        let is_deleted = current.fields.is_none() && current.version > 0;
        let deleted_by_push =
            current.metadata[METADATA][DELETED].as_str().and_then(|text| text.parse::<u64>().ok());
        if !is_deleted || deleted_by_push == Some(current.version) {
            return Ok(());
        }
        for version in undestroyed_versions(current)?.into_iter().rev().take(MAX_VERSIONS) {
            let Some(fields) = self.fields_at(key, version).await? else { continue };
            if fields.keys().all(|name| properties.contains(&name.as_str())) {
                return Ok(());
            }
            return Err(config(format!(
                "the newest version of {key:?} is deleted, and pushing one property would drop the other keys \
                 of version {version}; restore them with `vault kv rollback -version={version}` or \
                 `vault kv undelete`, or start without them by writing a new version with `vault kv put`"
            )));
        }
        Ok(())
    }

    async fn fields_at(&self, key: &str, version: u64) -> Result<Option<Fields>> {
        let Some(body) = self.read(&self.mount.data(key)?, &version.to_string()).await? else {
            return Ok(None);
        };
        let object = kv::entry(&body, true)?.object;
        object.map(|object| parse_fields(object.expose()).ok_or_else(kv::unreadable)).transpose()
    }
}

/// The versions that can be read or restored, oldest first.
fn undestroyed_versions(current: &Current) -> Result<Vec<u64>> {
    let mut versions = Vec::new();
    for (version, state) in current.metadata["versions"].as_object().ok_or_else(kv::unreadable)? {
        if state["destroyed"] != true {
            versions.push(version.parse::<u64>().map_err(|_| kv::unreadable())?);
        }
    }
    versions.sort_unstable();
    Ok(versions)
}
