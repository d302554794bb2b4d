//! The public keys to which a node encrypts its escrow.
//!
//! Only the node names the recipients. No permission in the cluster can add one, and no restore brings one back.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::collection::Collection;
use super::encryption::Protection;
use super::files::read_text;
use crate::error::Error;
use crate::key_file::KeyFile;
use crate::key_file::disk::sibling;
use crate::key_file::layout::KeyId;

/// The most age recipients to which a node encrypts its keys. Each post-quantum one adds 4 KiB to the node's report.
const MOST_RECIPIENTS: usize = 8;
/// The value of `--escrow-recipient` with which a node stops keeping an encrypted copy of its keys in the cluster.
const NONE: &str = "none";

/// The age public keys to which a node encrypts the copy of its keys that backups carry (its escrow). By default there
/// are none, and no copy.
#[derive(Debug, Clone, Default)]
pub struct Recipients(Vec<String>);

impl Recipients {
    /// Checks that one file can be encrypted to all of these age public keys. No error quotes one.
    pub fn parse(keys: &[String]) -> Result<Self, Error> {
        if MOST_RECIPIENTS < keys.len() {
            return Err(Error::Rejected(format!("an escrow can have at most {MOST_RECIPIENTS} recipients")));
        }
        let recipients = Self(keys.iter().map(|key| key.trim().to_owned()).collect());
        if !recipients.names().is_empty() {
            recipients.protection()?.apply(SecretBytes::default())?;
        }
        Ok(recipients)
    }

    /// Stores these age recipients next to a node's encryption file, so that they apply after a restart without the
    /// flag. If the setting is unset, returns the stored ones.
    pub fn persist(self, config: &Path) -> Result<Self, Error> {
        let path = sibling(&config.canonicalize().unwrap_or_else(|_| config.to_owned()), "recipients.txt");
        let failed = |cause: &dyn std::fmt::Display| Error::Rejected(format!("{}: {cause}", path.display()));

        if !self.0.is_empty() {
            let content = SecretBytes::from(self.0.join("\n") + "\n");
            coffer_runtime::files::replace(&path, content.expose()).map_err(|error| failed(&error))?;
        } else if path.try_exists().unwrap_or(true) {
            let content = read_text(&path)?;
            let text = String::from_utf8_lossy(content.expose());
            let lines = text
                .split(['\r', '\n'])
                .map(str::trim)
                .filter(|line| !line.is_empty() && !line.starts_with('#'));
            return Self::parse(&Vec::from_iter(lines.map(str::to_owned))).map_err(|error| failed(&error));
        }
        Ok(self)
    }

    /// Whether the node has no setting, as opposed to recipients or `none`.
    pub fn is_unset(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether the setting is `none`, with which the node removes the encrypted copy of its keys from the cluster.
    pub fn ends_escrow(&self) -> bool {
        self.0 == [NONE]
    }

    pub(crate) fn names(&self) -> &[String] {
        if self.ends_escrow() { &[] } else { &self.0 }
    }

    /// Encrypts `keys` and the file's whole configuration to the recipients, and returns the result in base64.
    pub(crate) fn encrypt(&self, file: &KeyFile, keys: &[KeyId], now: Timestamp) -> Result<String, Error> {
        let mut collection = Collection::default();
        collection.keys.rules.clone_from(&file.rules);
        collection.keys.copy_keys(file, keys.iter().chain(file.rules.iter().flat_map(|rule| &rule.keys)));
        Ok(STANDARD.encode(collection.content(&self.protection()?, now)?.expose()))
    }

    fn protection(&self) -> Result<Protection, Error> {
        self.0.iter().map(|key| key.parse()).collect::<Result<_, _>>().map(Protection::Age)
    }
}
