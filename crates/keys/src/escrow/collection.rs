//! Keys from any number of sources, and the export that stores them.

use std::io;
use std::path::Path;

use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde::Serialize;

use super::encryption::Protection;
use super::files;
use crate::error::Error;
use crate::key_file::KeyFile;

/// The encryption keys, and the root secrets from which keys are derived, that were gathered for an export or a
/// recovery.
#[derive(Debug, Default)]
pub struct Collection {
    pub(crate) keys: KeyFile,
    /// Keys that contradict the digests stored with them. Only decrypting a backup shows whether such a key is intact.
    pub(crate) unverified: KeyFile,
    pub(crate) roots: Vec<SecretBytes>,
    pub(super) damage: Vec<String>,
}

/// One key of a [`Collection`], without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listed {
    /// `key_3` or `aescbc/key1`.
    pub name: String,
    /// A digest that identifies the key without revealing it, as `status.keyring` also shows it.
    pub check_value: String,
}

/// Proof that a file of exported keys was written. It has their digests, so that the cluster can record which keys are
/// saved.
#[derive(Debug)]
pub struct Written {
    pub(crate) check_values: Vec<String>,
}

impl Collection {
    /// Adds a root secret from which keys are derived, unless the collection already has it.
    pub fn add_root(&mut self, root: SecretBytes) {
        if !self.roots.contains(&root) {
            self.roots.push(root);
        }
    }

    /// Lists the keys: those from before rotation was set up first, then by number. KMS plugins are omitted, as they
    /// reveal no key.
    pub fn keys(&self) -> Vec<Listed> {
        let mut keys: Vec<_> = self.keys.keys().filter(|key| !key.check_value.is_empty()).collect();
        keys.sort_by_key(|key| key.revision());
        keys.iter()
            .map(|key| Listed { name: key.to_string(), check_value: key.check_value.clone() })
            .collect()
    }

    /// Returns how many root secrets for key derivation the collection has.
    pub fn root_count(&self) -> usize {
        self.roots.len()
    }

    /// The KMS plugins that the files name.
    pub fn plugins(&self) -> Vec<String> {
        self.keys.keys().filter(|key| key.is_kms()).map(ToString::to_string).collect()
    }

    /// Describes each unreadable part of the sources, such as a damaged line of a node's key history, that may have
    /// held a key.
    pub fn damage(&self) -> &[String] {
        &self.damage
    }

    /// Writes the collected keys to a new file of mode 0600. It appears complete or not at all, and replaces no file.
    pub fn write(&self, path: &Path, protection: &Protection, now: Timestamp) -> Result<Written, Error> {
        self.deliver(protection, now, |content| {
            coffer_runtime::files::create(path, content.expose())
                .map_err(|error| format!("cannot create {}: {error}", path.display()))
        })
    }

    /// Writes the collected keys to a stream, encrypted as `protection` says.
    pub fn write_to(
        &self,
        out: &mut dyn io::Write,
        protection: &Protection,
        now: Timestamp,
    ) -> Result<Written, Error> {
        self.deliver(protection, now, |content| {
            let result = out.write_all(content.expose()).and_then(|()| out.flush());
            result.map_err(|error| format!("cannot write the export: {error}"))
        })
    }

    /// Encodes and encrypts the collected keys, and passes the result to `write`. Fails without calling it if there is
    /// neither a key nor a root secret.
    fn deliver(
        &self,
        protection: &Protection,
        now: Timestamp,
        write: impl FnOnce(&SecretBytes) -> Result<(), String>,
    ) -> Result<Written, Error> {
        let check_values: Vec<String> = self.keys().into_iter().map(|key| key.check_value).collect();
        if check_values.is_empty() && self.roots.is_empty() {
            return Err(Error::rejected("found no key to export"));
        }

        write(&self.content(protection, now)?).map_err(Error::Rejected)?;
        Ok(Written { check_values })
    }

    /// Encodes and encrypts the export, and verifies that it could be imported again.
    pub(super) fn content(&self, protection: &Protection, now: Timestamp) -> Result<SecretBytes, Error> {
        let plain = self.encode(now);
        Self::default()
            .decode(plain.expose())
            .map_err(|cause| Error::Rejected(format!("the export would be unreadable: {cause}")))?;

        let content = protection.apply(plain)?;
        if files::LARGEST_FILE < content.len() {
            return Err(Error::rejected("the export would be larger than 16 MiB"));
        }
        Ok(content)
    }
}
