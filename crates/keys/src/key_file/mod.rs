//! Converts between configuration files and their [`Rule`]s, and reads and writes the history of keys.

pub(crate) mod disk;
pub(crate) mod layout;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_config::encryption::{
    self, EncryptionConfiguration, Key, Keys, Kms, ProviderRule, Reload, ResourceRule, Transformers,
    Unconnected,
};
use coffer_crypto::{Provider, Transformer};
use coffer_types::SecretBytes;
use coffer_types::encoding::to_utf8;
use coffer_types::go::duration;
use coffer_types::random::Random;
use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

use self::layout::{KeyId, Rule};
use crate::error::Error;

/// An EncryptionConfiguration's rules, with all known keys and their secrets, from which other configurations can be
/// written.
#[derive(Debug, Clone, Default)]
pub struct KeyFile {
    /// The rules that were parsed.
    pub rules: Vec<Rule>,
    /// The definition of every known key, as a provider that has only that key.
    providers: BTreeMap<KeyId, ProviderRule>,
    /// The rules of each other configuration whose keys were merged into this one.
    merged: Vec<Vec<Rule>>,
    /// The keys that came from a backup's encrypted copy (an escrow). If no rule lists such a key, it was retired, and
    /// is not a newer write key.
    escrowed: BTreeSet<KeyId>,
}

impl KeyFile {
    /// Parses and validates an EncryptionConfiguration. Error messages refer to the file as `name`.
    pub fn parse(name: &str, content: &[u8]) -> Result<Self, Error> {
        let mut file = Self::default();
        for rule in encryption::parse(name, content, Reload::Never).map_err(Error::rejected)?.resources {
            let single_key_providers =
                rule.providers.iter().flat_map(|provider| match local_keys(provider) {
                    Some((kind, keys)) => {
                        keys.iter().map(|key| single_key_provider(kind, key.clone())).collect()
                    }
                    None => vec![provider.clone()],
                });
            let keys = single_key_providers.map(|provider| file.insert(provider)).collect();
            file.rules.push(Rule { resources: rule.resources, keys });
        }
        Ok(file)
    }

    /// Adds the AES-GCM key `key_<revision>`, as rotation names its keys. `secret` is the key in base64.
    pub fn add_revision(&mut self, revision: u64, secret: &SecretBytes) -> KeyId {
        self.add_aes_gcm(format!("key_{revision}"), secret.clone())
    }

    /// Adds the keys of a node's key history file and returns them. A line that a crash cut short is skipped.
    pub fn add_history(&mut self, content: &[u8]) -> Vec<KeyId> {
        let content = to_utf8(content).unwrap_or_default();
        let lines = content.expose().split(|byte| b"\r\n".contains(byte));
        let entries = lines.filter_map(|line| entry_provider(&serde_json::from_slice(line).ok()?));
        entries.map(|provider| self.insert(provider)).collect()
    }

    /// Adds one key from the JSON of a key history or an export, unless it is malformed or contradicts the digest
    /// stored with it.
    pub(crate) fn add_entry(&mut self, entry: &Json) -> Option<KeyId> {
        let provider = entry_provider(entry)?;
        let actual = identify(&provider).check_value;
        let is_intact = !actual.is_empty()
            && entry["keyName"] != ""
            && entry["checkValue"].as_str().is_none_or(|stated| stated == actual);
        is_intact.then(|| self.insert(provider))
    }

    pub(crate) fn add_aes_gcm(&mut self, name: String, secret: SecretBytes) -> KeyId {
        self.insert(single_key_provider(Provider::AesGcm, Key { name, secret }))
    }

    /// Adds the keys of `other`, and keeps its rules apart from those of this file.
    pub(crate) fn merge(&mut self, other: Self) {
        other.layouts().for_each(|rules| self.add_layout(rules.to_vec()));
        self.providers.extend(other.providers);
        self.escrowed.extend(other.escrowed);
    }

    /// Copies each of `keys` that `other` knows. A KMS plugin that this file already knows keeps its definition.
    pub(crate) fn copy_keys<'a>(&mut self, other: &Self, keys: impl Iterator<Item = &'a KeyId>) {
        for provider in keys.filter_map(|key| other.providers.get(key)) {
            self.insert(provider.clone());
        }
    }

    /// Adds the keys that were decrypted from a backup's escrow, without its rules. Those that no known rule lists
    /// count as retired.
    pub(crate) fn add_escrowed(&mut self, escrow: &Self) {
        self.copy_keys(escrow, escrow.keys());
        self.escrowed.extend(escrow.keys().cloned());
    }

    /// Whether some key is in no known rule and did not come from a backup's escrow. It may be newer than the listed
    /// keys, so a recovery cannot trust their write key.
    pub(crate) fn has_unplaced_key(&self) -> bool {
        let is_listed = |key: &KeyId| self.layouts().flatten().any(|rule| rule.keys.contains(key));
        self.keys().any(|key| !key.is_identity() && !is_listed(key) && !self.escrowed.contains(key))
    }

    /// The definition of a KMS plugin.
    pub(crate) fn plugin(&self, id: &KeyId) -> Option<&Kms> {
        self.providers.get(id)?.kms.as_ref()
    }

    /// The definition of a KMS plugin in the JSON form that configurations and exports use.
    pub(crate) fn plugin_entry(&self, id: &KeyId) -> Option<Json> {
        let kms = self.plugin(id)?;
        let mut fields = json!({
            "apiVersion": kms.api_version, "name": kms.name, "endpoint": kms.endpoint,
            "timeout": duration::format(kms.timeout),
        });
        if let Some(size) = kms.cache_size {
            fields["cachesize"] = size.into();
        }
        Some(fields)
    }

    /// Adds a KMS plugin from the JSON of its provider settings, unless an API server would reject them.
    pub(crate) fn add_plugin(&mut self, entry: &Json) -> Option<()> {
        let document = json!({
            "apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
            "resources": [{"resources": ["secrets"], "providers": [{"kms": entry}]}],
        });
        let file = Self::parse("", document.to_string().as_bytes()).ok()?;
        self.copy_keys(&file, file.keys());
        Some(())
    }

    /// Records the rules of another file, without merging them into this file's rules.
    pub(crate) fn add_layout(&mut self, rules: Vec<Rule>) {
        if !self.merged.contains(&rules) {
            self.merged.push(rules);
        }
    }

    /// The rules of this file and of each merged one.
    pub(crate) fn layouts(&self) -> impl Iterator<Item = &[Rule]> {
        [&self.rules].into_iter().chain(&self.merged).map(Vec::as_slice).filter(|rules| !rules.is_empty())
    }

    /// Builds a transformer that encrypts and decrypts with only the key `id`.
    pub(crate) fn transformer(&self, id: &KeyId, random: Arc<dyn Random>) -> Option<Arc<dyn Transformer>> {
        let providers = vec![self.providers.get(id)?.clone()];
        let resources = vec![ResourceRule { resources: vec!["secrets".to_owned()], providers }];
        let built =
            Transformers::build_unconnected("", &EncryptionConfiguration { resources }, random).ok()?;
        Some(built.transformer_for("", "secrets"))
    }

    /// A local key, including its secret, in the JSON form that history files and exports use.
    pub(crate) fn entry(&self, id: &KeyId) -> Option<Json> {
        let (kind, [key]) = local_keys(self.providers.get(id)?)? else { return None };
        Some(json!({
            "revision": id.revision(), "type": kind.name(), "keyName": key.name, "checkValue": id.check_value,
            "secretBase64": String::from_utf8_lossy(key.secret.expose()),
        }))
    }

    /// Formats a key, including its secret, as a line of the history file in which an agent keeps every key of its
    /// node.
    pub(crate) fn history_line(&self, id: &KeyId, now: Timestamp) -> Option<SecretBytes> {
        let mut entry = self.entry(id)?;
        entry["createdAt"] = rfc3339(now).into();
        Some(format!("{entry}\n").into())
    }

    /// Every known key, whether or not a rule lists it.
    pub fn keys(&self) -> impl Iterator<Item = &KeyId> {
        self.providers.keys()
    }

    /// Whether the key's definition is known, so that a configuration with this key can be rendered.
    pub fn has(&self, key: &KeyId) -> bool {
        key.is_identity() || self.providers.contains_key(key)
    }

    /// Renders `rules` as YAML, and verifies the result with the API server's loader.
    /// Equal arguments give equal bytes.
    pub fn render(&self, name: &str, rules: &[Rule], comment: &str) -> Result<SecretBytes, Error> {
        let mut yaml = format!(
            "# {comment}\napiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n"
        );
        for rule in rules {
            yaml += &format!("- resources: {}\n  providers:\n", json!(rule.resources));
            self.render_providers(&rule.keys, &mut yaml)?;
        }

        let content = SecretBytes::from(yaml);
        if Self::parse(name, content.expose())?.rules != rules {
            return Err(Error::Rejected(format!("{name}: the new content does not have the intended keys")));
        }
        Ok(content)
    }

    /// Appends the providers of one rule to `yaml`. Consecutive keys of one cipher share a provider block.
    fn render_providers(&self, keys: &[KeyId], yaml: &mut String) -> Result<(), Error> {
        let mut open_block = None;
        for (index, id) in keys.iter().enumerate() {
            let provider = self.providers.get(id);
            let previous = open_block.take();
            if let Some((kind, [key])) = provider.and_then(local_keys) {
                // Two keys of one name go into separate blocks, and the server tries both.
                let repeats_name = || keys[..index].iter().any(|other| other.prefix == id.prefix);
                if previous != Some(kind) || repeats_name() {
                    *yaml += &format!("  - {kind}:\n      keys:\n");
                }
                let secret = json!(String::from_utf8_lossy(key.secret.expose()));
                *yaml += &format!("      - name: {}\n        secret: {secret}\n", json!(key.name));
                open_block = Some(kind);
            } else if let Some(fields) = self.plugin_entry(id) {
                *yaml += &format!("  - kms: {fields}\n");
            } else if id.is_identity() {
                *yaml += "  - identity: {}\n";
            } else {
                return Err(Error::Rejected(format!(
                    "{id} with check value {} is not in a key Secret, the file or its history; copy the file from another node",
                    id.check_value
                )));
            }
        }
        Ok(())
    }

    fn insert(&mut self, provider: ProviderRule) -> KeyId {
        let id = identify(&provider);
        self.providers.entry(id.clone()).or_insert(provider);
        id
    }
}

/// Builds the transformers of a configuration without connecting to its KMS plugins, whose values stay unreadable.
pub(crate) fn offline_transformers(
    name: &str,
    content: &SecretBytes,
    random: Arc<dyn Random>,
) -> Result<Transformers, Error> {
    let parsed = encryption::parse(name, content.expose(), Reload::Never).map_err(Error::rejected)?;
    Transformers::build(name, &parsed, random, &mut Unconnected { allow_v1: true }).map_err(Error::rejected)
}

/// Computes the prefix and the check value of a provider that has at most one key.
fn identify(provider: &ProviderRule) -> KeyId {
    let rule = ResourceRule { resources: Vec::new(), providers: vec![provider.clone()] };
    let shown = EncryptionConfiguration { resources: vec![rule] }.shown();
    let id = shown.iter().flat_map(|rule| &rule.providers).find_map(|shown| {
        let key = shown.keys.first()?;
        Some(KeyId {
            prefix: format!("{}{}:", shown.provider.prefix(), key.name),
            check_value: key.check_value.clone(),
        })
    });
    id.unwrap_or_default()
}

/// Converts an entry of a history or an export into a provider. Returns `None` if the entry is malformed.
fn entry_provider(entry: &Json) -> Option<ProviderRule> {
    let kinds = [Provider::AesGcm, Provider::AesCbc, Provider::Secretbox];
    let kind = kinds.into_iter().find(|kind| entry["type"] == kind.name())?;
    let secret = entry["secretBase64"].as_str()?.to_owned().into();
    Some(single_key_provider(kind, Key { name: entry["keyName"].as_str()?.to_owned(), secret }))
}

fn local_keys(provider: &ProviderRule) -> Option<(Provider, &[Key])> {
    match provider {
        ProviderRule { aes_gcm: Some(list), .. } => Some((Provider::AesGcm, &list.keys)),
        ProviderRule { aes_cbc: Some(list), .. } => Some((Provider::AesCbc, &list.keys)),
        ProviderRule { secretbox: Some(list), .. } => Some((Provider::Secretbox, &list.keys)),
        _ => None,
    }
}

fn single_key_provider(kind: Provider, key: Key) -> ProviderRule {
    let keys = Some(Keys { keys: vec![key] });
    match kind {
        Provider::AesCbc => ProviderRule { aes_cbc: keys, ..ProviderRule::default() },
        Provider::Secretbox => ProviderRule { secretbox: keys, ..ProviderRule::default() },
        _ => ProviderRule { aes_gcm: keys, ..ProviderRule::default() },
    }
}
