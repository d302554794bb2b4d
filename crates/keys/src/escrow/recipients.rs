//! The public keys to which a node encrypts its escrow.
//!
//! Only the node names the recipients. No permission in the cluster can add one, and no restore brings one back.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;

use super::collection::{Collection, write_atomically};
use super::encryption::Protection;
use super::files::{read, utf8};
use crate::error::Error;
use crate::key_file::KeyFile;
use crate::key_file::disk::sibling;
use crate::key_file::layout::KeyId;

/// A post-quantum recipient adds 4 KiB to each node's report.
const MOST_RECIPIENTS: usize = 8;
/// The value that a user gives in place of the recipients to end escrow.
const NONE: &str = "none";

/// The recipients of a node's escrow. By default there are none, and no escrow.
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

    /// Stores these recipients next to a node's configuration. If the setting is unset, returns the stored ones.
    pub fn persist(self, config: &Path) -> Result<Self, Error> {
        let path = sibling(&config.canonicalize().unwrap_or_else(|_| config.to_owned()), "recipients.txt");
        let failed = |cause: &dyn std::fmt::Display| Error::Rejected(format!("{}: {cause}", path.display()));

        if !self.0.is_empty() {
            let content = SecretBytes::from(self.0.join("\n") + "\n");
            write_atomically(&path, &content, |file| file.persist(&path)).map_err(|error| failed(&error))?;
        } else if path.try_exists().unwrap_or(true) {
            let content = utf8(read(&path)?);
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

    /// Whether the setting is `none`, which ends escrow.
    pub fn ends_escrow(&self) -> bool {
        self.0 == [NONE]
    }

    pub(crate) fn names(&self) -> &[String] {
        if self.ends_escrow() { &[] } else { &self.0 }
    }

    /// Returns the escrow of `keys` and of the file's whole configuration: an encrypted export, in base64.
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
