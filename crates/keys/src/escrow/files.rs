//! Reads keys from configurations, histories, backup directories and exports.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use coffer_types::SecretBytes;
use coffer_types::encoding::{to_utf8, to_utf8_lossy};
use serde_json::Value as Json;

use super::collection::Collection;
use super::encryption::Identities;
use crate::error::Error;
use crate::key_file::KeyFile;
use crate::key_file::disk::{read_bounded, sibling};

/// The size limit of a file with keys. A larger export is not written, because it could not be read again.
pub(super) const LARGEST_FILE: usize = 16 << 20;

impl Collection {
    /// Adds the keys and rules of an EncryptionConfiguration file.
    pub fn add_config(&mut self, path: &Path) -> Result<(), Error> {
        self.keys.merge(parse(path)?);
        Ok(())
    }

    /// Adds the keys of a node's EncryptionConfiguration, and of the key history and earlier versions that its agent
    /// keeps next to it.
    pub fn add_node(&mut self, path: &Path) -> Result<(), Error> {
        self.add_config(path)?;
        let path = path.canonicalize().map_err(|error| unreadable(path, &error))?;

        let history = sibling(&path, "history.bak");
        if history.try_exists().unwrap_or(true)
            && let Err(error) = self.add_entries(&history)
        {
            self.damage.push(error.to_string());
        }

        let directory = sibling(&path, "bak");
        let backups =
            directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        match backups {
            Ok::<Vec<PathBuf>, _>(backups) => backups.iter().for_each(|backup| self.add_backup(backup)),
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => self.damage.push(unreadable(&directory, &error).to_string()),
        }
        Ok(())
    }

    /// Adds the keys of a history file, in which an agent records every key that its node has had. Fails if there is
    /// none.
    pub fn add_history(&mut self, path: &Path) -> Result<(), Error> {
        match self.add_entries(path)? {
            0 => Err(Error::Rejected(format!(
                "{} is not a history of keys; specify the file named *-history.bak from a node's \
                 configuration directory",
                path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Adds the keys of a file that `coffer keys export` has written, encrypted or plain.
    pub fn add_export(&mut self, path: &Path, identities: &Identities) -> Result<(), Error> {
        let plain = identities.decrypt(read(path)?).map_err(str::to_owned);
        plain
            .and_then(|plain| {
                self.decode(to_utf8(plain.expose()).map_err(|error| error.to_string())?.expose())
            })
            .map_err(|cause| unreadable(path, &cause))
    }

    fn add_backup(&mut self, path: &Path) {
        match parse(path) {
            Ok(mut file) => {
                // A backup's rules say nothing about today's write key.
                file.rules.clear();
                self.keys.merge(file);
            }
            // An agent is still writing this temporary backup, or was killed while it wrote it.
            Err(_) if path.extension().is_some_and(|extension| extension == "tmp") => {}
            Err(error) => self.damage.push(error.to_string()),
        }
    }

    /// Adds the keys of a history file, and returns their number. Damaged entries are recorded in `damage`.
    fn add_entries(&mut self, path: &Path) -> Result<usize, Error> {
        let text = read_text(path)?;
        let mut found = 0;
        for (index, entry) in entries(text.expose()).into_iter().enumerate() {
            let mut entry = entry.unwrap_or_default();
            if self.keys.add_entry(&entry).is_some() {
                found += 1;
                continue;
            }

            self.damage.push(format!("entry {} of {} is damaged", index + 1, path.display()));
            // If only the check value is damaged, the key can still decrypt a backup.
            let had_check_value =
                entry.as_object_mut().and_then(|fields| fields.remove("checkValue")).is_some();
            if had_check_value && self.unverified.add_entry(&entry).is_some() {
                found += 1;
            }
        }
        Ok(found)
    }
}

/// Splits a node's key history file into its entries, even if a tool has indented them or put them in an array. An
/// entry that is not valid JSON becomes `None`.
fn entries(text: &[u8]) -> Vec<Option<Json>> {
    if let Ok(all) = serde_json::Deserializer::from_slice(text).into_iter().collect::<Result<Vec<Json>, _>>()
    {
        let flattened = all.into_iter().flat_map(|value| match value {
            Json::Array(entries) => entries,
            entry => vec![entry],
        });
        return flattened.map(Some).collect();
    }

    let lines = text.split(|byte| b"\r\n".contains(byte)).filter(|line| !line.trim_ascii().is_empty());
    let parsed: Vec<_> = lines.map(serde_json::from_slice::<Json>).collect();

    // A crash can cut a line short. The agent then records the key again before it uses it.
    let is_torn = |index: usize| {
        parsed[index].as_ref().is_err_and(serde_json::Error::is_eof)
            && parsed[index..].iter().any(Result::is_ok)
    };
    (0..parsed.len())
        .filter(|index| !is_torn(*index))
        .map(|index| parsed[index].as_ref().ok().cloned())
        .collect()
}

fn parse(path: &Path) -> Result<KeyFile, Error> {
    KeyFile::parse(&path.display().to_string(), read_text(path)?.expose())
}

pub(super) fn read(path: &Path) -> Result<SecretBytes, Error> {
    read_bounded(path).map_err(|error| unreadable(path, &error))
}

/// Reads a file with keys or recipients as text. Damage in one place leaves the other entries readable.
pub(super) fn read_text(path: &Path) -> Result<SecretBytes, Error> {
    Ok(to_utf8_lossy(read(path)?.expose()))
}

/// Builds the error for an unreadable file. A private key that was given as the path is not quoted.
fn unreadable(path: &Path, cause: &dyn std::fmt::Display) -> Error {
    let name = path.display().to_string();
    if name.contains("AGE-SECRET-KEY-") {
        return Error::rejected(
            "an age private key was given in place of a file; specify the file that contains it",
        );
    }
    Error::Rejected(format!("cannot read {name}: {cause}"))
}
