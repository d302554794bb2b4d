//! The escrow: an encrypted export of one node's keys, in base64, which etcd's backups carry.
//!
//! It is a part of the agent's report, so it is stored in the same write as the proof that a key is loaded.
//! Only the node names the recipients. No permission in the cluster can add one, and no restore brings one back.

use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_config::encryption::{self, Reload, Transformers};
use coffer_store::key::clean_prefix;
use coffer_types::SecretBytes;
use coffer_types::codec::stored::decode_untyped;
use coffer_types::random::Random;
use coffer_types::time::Timestamp;

use super::files::{read, utf8};
use super::{Collection, Identities, Protection, staged};
use crate::backup::Backup;
use crate::rotation::Error;
use crate::rotation::agent::sibling;
use crate::rotation::file::KeyFile;
use crate::rotation::kinds::{config_key, escrow_key, to_json};
use crate::rotation::layout::{KeyId, Rule};

/// A post-quantum recipient adds 4 KiB to each node's report.
const MOST_RECIPIENTS: usize = 8;
/// In place of the recipients, this ends escrow.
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

    /// Stores these recipients next to a node's configuration. If there are none, returns the stored ones.
    pub fn persist(self, config: &Path) -> Result<Self, Error> {
        let path = sibling(&config.canonicalize().unwrap_or_else(|_| config.to_owned()), "recipients.txt");
        let failed = |cause: &dyn std::fmt::Display| Error::Rejected(format!("{}: {cause}", path.display()));
        if !self.0.is_empty() {
            let content = SecretBytes::from(self.0.join("\n") + "\n");
            staged(&path, &content, |file| file.persist(&path)).map_err(|error| failed(&error))?;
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

    pub(in crate::rotation) fn names(&self) -> &[String] {
        if self.0 == [NONE] { &[] } else { &self.0 }
    }

    /// Returns the escrow of `keys` and of the file's rules.
    pub(in crate::rotation) fn encrypt(
        &self,
        file: &KeyFile,
        keys: &[KeyId],
        now: Timestamp,
    ) -> Result<String, Error> {
        let mut collection = Collection::default();
        collection.keys.rules.clone_from(&file.rules);
        for entry in keys.iter().filter_map(|key| file.entry(key)) {
            collection.keys.add_entry(&entry);
        }
        Ok(STANDARD.encode(collection.content(&self.protection()?, now)?.expose()))
    }

    fn protection(&self) -> Result<Protection, Error> {
        self.0.iter().map(|key| key.parse()).collect::<Result<_, _>>().map(Protection::Age)
    }
}

impl Collection {
    /// Adds each escrow of a backup that the identities decrypt. Returns `false` if the backup has no escrow.
    pub fn add_escrows(
        &mut self,
        backup: &Backup,
        prefix: &str,
        identities: &Identities,
    ) -> Result<bool, Error> {
        let (mut found, mut failure) = (false, None);
        for escrow in stored(backup, prefix)? {
            match self.add_escrow(&escrow, identities) {
                Ok(()) => found = true,
                Err(cause) => failure = Some(cause),
            }
        }
        match failure.filter(|_| !found) {
            Some(cause) => Err(Error::Rejected(format!("cannot read the backup's escrow: {cause}"))),
            None => Ok(found),
        }
    }

    fn add_escrow(&mut self, escrow: &str, identities: &Identities) -> Result<(), String> {
        let content = STANDARD.decode(escrow).map_err(|_| "it is not base64")?;
        self.decode(identities.decrypt(content.into())?.expose())
    }

    /// The configuration with the newest keys, without its KMS plugins.
    pub fn transformers(&self, random: Arc<dyn Random>) -> Result<Transformers, Error> {
        const NAME: &str = "the escrowed configuration";
        let newest = |rules: &&[Rule]| rules.iter().flat_map(|rule| &rule.keys).map(KeyId::revision).max();
        let mut rules = self.keys.layouts().max_by_key(newest).unwrap_or_default().to_vec();
        for rule in &mut rules {
            rule.keys.retain(|key| !key.is_kms());
            if rule.keys.is_empty() {
                rule.keys.push(KeyId::default());
            }
        }
        let content = self.keys.render(NAME, &rules, "")?;
        let parsed = encryption::parse(NAME, content.expose(), Reload::Never).map_err(Error::rejected)?;
        Transformers::build(NAME, &parsed, random).map_err(Error::rejected)
    }
}

/// The escrows in the agents' reports or, if those are encrypted, in the manager's copy.
fn stored(backup: &Backup, prefix: &str) -> Result<Vec<String>, Error> {
    let root = clean_prefix(prefix).map_err(Error::rejected)?;
    let value = |key: String| {
        let found = backup.value(key.as_bytes()).map_err(Error::rejected)?;
        Ok::<_, Error>(found.map(|(_, value)| value).unwrap_or_default())
    };
    let Ok(config) = decode_untyped(value(config_key(&root))?.expose()).map(|config| to_json(&config)) else {
        return Ok(String::from_utf8_lossy(value(escrow_key(&root))?.expose())
            .lines()
            .map(str::to_owned)
            .collect());
    };
    let reports = config["status"]["deployStatus"].as_object().into_iter().flatten();
    Ok(reports.filter_map(|(_, report)| report["escrow"]["data"].as_str().map(str::to_owned)).collect())
}
