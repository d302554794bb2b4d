//! The content of an export: one JSON document, whose keys are entries as in a history file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_crypto::check_value::root_check_value;
use coffer_crypto::derive::SECRET_LEN;
use coffer_types::SecretBytes;
use coffer_types::time::{Timestamp, rfc3339};
use serde::Deserialize as _;
use serde_json::{Value as Json, json};

use super::collection::Collection;
use crate::key_file::layout::Rule;

const FORMAT: &str = "coffer-keys-export";
const VERSION: u64 = 1;

impl Collection {
    pub(super) fn encode(&self, now: Timestamp) -> SecretBytes {
        let keys = self.keys.keys().filter(|key| !key.check_value.is_empty());
        let keys: Vec<Json> = keys.filter_map(|key| self.keys.entry(key)).collect();
        let roots = self.roots.iter().map(|root| {
            json!({"checkValue": root_check_value(root.expose(), FORMAT), "secretBase64": STANDARD.encode(root.expose())})
        });
        let mut document = json!({
            "format": FORMAT, "version": VERSION, "createdAt": rfc3339(now), "keys": keys,
            "roots": roots.collect::<Vec<_>>(), "configurations": self.keys.layouts().collect::<Vec<_>>(),
        });

        let plugins: Vec<Json> = self.keys.keys().filter_map(|key| self.keys.plugin_entry(key)).collect();
        if !plugins.is_empty() {
            document["plugins"] = plugins.into();
        }
        format!("{document:#}\n").into()
    }

    /// Parses the JSON that `coffer keys export` writes, and adds its keys, root secrets, KMS plugins and rules. Fails
    /// at the first damaged one. No error quotes the content.
    pub(super) fn decode(&mut self, text: &[u8]) -> Result<(), String> {
        let document: Json = serde_json::from_slice(text).map_err(|error| {
            format!("it is not a complete export of keys: invalid JSON in line {}", error.line())
        })?;
        if document["format"] != FORMAT {
            return Err(format!("it is not an export of keys: \"format\" is not {FORMAT:?}"));
        }
        match document["version"].as_u64() {
            Some(VERSION) => {}
            Some(other) => return Err(format!("it has version {other}; read it with a newer coffer")),
            None => return Err("\"version\" is not an integer".to_owned()),
        }

        let list = |name: &str| document[name].as_array().ok_or_else(|| format!("{name:?} is not a list"));
        let damaged = |name: &str, index| {
            format!(
                "{name}[{index}] is damaged: a field is invalid, or the secret does not match its check value"
            )
        };

        for (index, entry) in list("keys")?.iter().enumerate() {
            // The check value is a digest of the key, which reveals damage, so an export must have it.
            let has_check_value = entry["checkValue"].is_string();
            self.keys.add_entry(entry).filter(|_| has_check_value).ok_or_else(|| damaged("keys", index))?;
        }

        // A root is a secret from which keys are derived.
        for (index, entry) in list("roots")?.iter().enumerate() {
            self.add_root(decode_root(entry).ok_or_else(|| damaged("roots", index))?);
        }

        // The first exports had no `plugins`, so this list is optional.
        for (index, entry) in document["plugins"].as_array().into_iter().flatten().enumerate() {
            self.keys.add_plugin(entry).ok_or_else(|| format!("plugins[{index}] is not a KMS provider"))?;
        }

        // Each configuration is the list of rules of one EncryptionConfiguration, also called a layout.
        for (index, rules) in list("configurations")?.iter().enumerate() {
            let rules = Vec::<Rule>::deserialize(rules);
            self.keys
                .add_layout(rules.map_err(|_| format!("configurations[{index}] is not a list of rules"))?);
        }
        Ok(())
    }
}

/// Decodes one exported root secret. Returns `None` unless it matches the digest that is stored with it.
fn decode_root(entry: &Json) -> Option<SecretBytes> {
    let root = SecretBytes::from(STANDARD.decode(entry["secretBase64"].as_str()?).ok()?);
    let is_intact =
        root.len() == SECRET_LEN && entry["checkValue"] == root_check_value(root.expose(), FORMAT)?;
    is_intact.then_some(root)
}
