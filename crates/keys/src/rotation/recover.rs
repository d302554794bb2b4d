//! Rebuilds the EncryptionConfiguration of a backup from roots and surviving key files.
//!
//! The backup is read three times: for its bundles and state, to find the key of each value, and to read each
//! value with the finished file as an API server would.

mod key_search;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_crypto::ENCRYPTED_PREFIX;
use coffer_store::key::clean_prefix;
use coffer_store::stored_resource::{StoredResource, stored_resource};
use coffer_types::SecretBytes;
use coffer_types::codec::stored::decode_untyped;
use coffer_types::random::Random;
use serde::Serialize;
use serde_json::Value as Json;

use super::Error;
use super::file::KeyFile;
use super::kinds::{BUNDLES, CONFIGS, GROUP, to_json};
use super::layout::{KeyId, distinct, names, prefix_of};
use super::machine::State;
use super::material::derive_bundle;
use crate::key_file::offline_transformers;
use key_search::{KeySearch, is_object};

const CONFIGURATION_NAME: &str = "the recovered configuration";
/// The number of unreadable values whose etcd keys are listed.
const MOST_LISTED_VALUES: usize = 100;

/// Calls its argument with the key and value of every live record of a backup.
pub type Scan<'a> = &'a mut dyn FnMut(&mut dyn FnMut(&[u8], &[u8])) -> Result<(), String>;

/// The key material with which a backup's EncryptionConfiguration is rebuilt.
pub struct Sources {
    /// The root secrets from which to try to derive the key of each seed bundle in the backup.
    pub roots: Vec<SecretBytes>,
    /// The keys of old configurations and history files.
    pub keys: KeyFile,
    /// The prefix of the API server's keys in etcd.
    pub prefix: String,
}

/// The EncryptionConfiguration that was rebuilt for a backup, and what it can decrypt.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovered {
    /// The recovered EncryptionConfiguration, as YAML.
    #[serde(skip)]
    pub content: SecretBytes,
    /// The names of the configuration's keys, beginning with the write key of the first rule.
    pub keys: Vec<String>,
    /// The resources that the configuration's rules name.
    pub resources: Vec<String>,
    /// The number of values that the configuration decrypts to an object, by key name.
    pub decrypted: BTreeMap<String, u64>,
    /// The number of encrypted values that it does not decrypt, by key name.
    pub undecryptable: BTreeMap<String, u64>,
    /// Why no key could be derived from some of the backup's seed bundles.
    pub skipped_bundles: Vec<String>,
    /// The etcd keys of the first 100 undecryptable values, without those of [`Self::plugins`].
    pub unreadable: Vec<String>,
    /// The number of undecryptable values whose key is available. An earlier aescbc key of the same name hides it,
    /// by decrypting them to garbage with valid padding.
    pub shadowed: u64,
    /// The write key that was generated because no known key was safe to write with.
    pub generated_key: Option<String>,
    /// The KMS plugins of the configuration. A recovery calls none, so their values count as undecryptable.
    pub plugins: Vec<Plugin>,
    /// The KMS plugins that a value or a rule names, and whose settings are in none of the given files.
    pub missing_plugins: Vec<String>,
}

/// A KMS plugin that has to run before an API server can use the configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Plugin {
    /// The plugin's name, in the form `kms/NAME`.
    pub name: String,
    /// The socket at which the API server expects it.
    pub endpoint: String,
}

impl Recovered {
    /// The names of the keys that some value needs and that neither the configuration nor a plugin has.
    pub fn missing_keys(&self) -> Vec<&str> {
        self.undecryptable.keys().map(String::as_str).filter(|name| !self.has_plugin(name)).collect()
    }

    /// Whether `name` is one of [`Self::plugins`].
    pub fn has_plugin(&self, name: &str) -> bool {
        self.plugins.iter().any(|plugin| plugin.name == name)
    }
}

/// The content of a backup that matters for its configuration.
#[derive(Default)]
struct Inventory {
    bundles: Vec<Json>,
    state: State,
    /// The prefixes of the encrypted values.
    prefixes: BTreeSet<String>,
}

/// Rebuilds the EncryptionConfiguration of an etcd backup from the given keys and root secrets, and verifies it by
/// decrypting and decoding every encrypted value. `scan` reads the backup once for each call.
pub fn recover(scan: Scan<'_>, mut sources: Sources, random: Arc<dyn Random>) -> Result<Recovered, Error> {
    let root = clean_prefix(&sources.prefix).map_err(Error::rejected)?;
    let known: Vec<KeyId> = sources.keys.keys().cloned().collect();

    // The first pass collects the key names that the values use, and the seed bundles: the public inputs from which
    // keys are derived with a root secret.
    let mut inventory = Inventory::default();
    each_object(scan, &root, &mut |resource, _, value| inventory.add(resource, value, &known))?;
    if inventory.prefixes.is_empty() {
        return Err(Error::Rejected(format!("the backup has no encrypted value under {root}")));
    }

    // Derive the bundles' keys, and fail if no known key is one that the backup uses.
    let skipped_bundles = sources.derive(&inventory.bundles);
    if !sources.keys.keys().any(|key| inventory.prefixes.contains(&key.prefix)) {
        let cause = skipped_bundles
            .last()
            .map_or("random and adopted keys need --export, --history or --config", String::as_str);
        let needed = names(&inventory.keys());
        return Err(Error::Rejected(format!(
            "none of the backup's keys was recovered: it needs {needed}; {cause}"
        )));
    }

    // The second pass finds out which keys decrypt the values of each resource.
    let mut search = KeySearch::new(&sources.keys, &inventory.prefixes, &random);
    each_object(scan, &root, &mut |resource, key, value| search.add(resource, key, value))?;

    // Write the configuration. `generated` is a new write key, for a rule in which no known key is safe to write with.
    let (rules, generated) = rules::choose(&mut sources.keys, &inventory, &search.usage, &*random)?;
    let content = sources.keys.render(CONFIGURATION_NAME, &rules, "Recovered by coffer keys recover.")?;
    let transformers = offline_transformers(CONFIGURATION_NAME, &content, random)?;

    // Start the result. The pass below fills in the counts and the unreadable values.
    let keys = distinct(rules.iter().flat_map(|rule| &rule.keys));
    let plugin = |key: &KeyId| {
        Some(Plugin { name: key.to_string(), endpoint: sources.keys.plugin(key)?.endpoint.clone() })
    };
    let mut recovered = Recovered {
        content,
        keys: keys.iter().map(KeyId::to_string).collect(),
        resources: rules.into_iter().flat_map(|rule| rule.resources).collect(),
        decrypted: BTreeMap::new(),
        undecryptable: BTreeMap::new(),
        skipped_bundles,
        unreadable: Vec::new(),
        shadowed: 0,
        generated_key: generated.map(|key| key.to_string()),
        plugins: keys.iter().filter_map(plugin).collect(),
        missing_plugins: missing_plugins(&sources.keys, &inventory),
    };

    // The third pass verifies the new configuration by reading every encrypted value as a server would.
    each_object(scan, &root, &mut |resource, key, value| {
        if !value.starts_with(ENCRYPTED_PREFIX) {
            return;
        }

        let name = KeyId { prefix: prefix_of(value, &known), ..KeyId::default() }.to_string();
        let plain = transformers.transformer_for(resource.group, resource.resource).from_storage(value, key);
        if plain.is_ok_and(|plain| is_object(plain.bytes.expose())) {
            *recovered.decrypted.entry(name).or_default() += 1;
            return;
        }

        // Count the failure, and list the value unless it merely needs a KMS plugin.
        let needs_plugin = recovered.has_plugin(&name);
        *recovered.undecryptable.entry(name).or_default() += 1;
        // A value is shadowed if its key is there, but an earlier aescbc key of the same name yields garbage first.
        recovered.shadowed += u64::from(search.can_read(key, value));
        if !needs_plugin && recovered.unreadable.len() < MOST_LISTED_VALUES {
            recovered.unreadable.push(String::from_utf8_lossy(key).into_owned());
        }
    })?;
    Ok(recovered)
}

/// Names the KMS plugins that a stored value or a known rule uses, and that no source defines.
fn missing_plugins(keys: &KeyFile, inventory: &Inventory) -> Vec<String> {
    let used = inventory.keys();
    let named = used.iter().chain(keys.layouts().flatten().flat_map(|rule| &rule.keys));
    distinct(named.filter(|key| key.is_kms() && !keys.has(key))).iter().map(KeyId::to_string).collect()
}

type Visit<'a> = &'a mut dyn FnMut(StoredResource<'_>, &[u8], &[u8]);

/// Reads the backup once, and calls `visit` with the resource, etcd key and value of each object below `root`.
fn each_object(scan: Scan<'_>, root: &str, visit: Visit<'_>) -> Result<(), Error> {
    let mut record = |key: &[u8], value: &[u8]| {
        if let Some((resource, _)) = stored_resource(root, &String::from_utf8_lossy(key)) {
            visit(resource, key, value);
        }
    };
    scan(&mut record).map_err(Error::Rejected)
}

impl Sources {
    /// Derives each seed bundle's key with every root secret that fits. Returns a message for each bundle that none
    /// fits.
    fn derive(&mut self, bundles: &[Json]) -> Vec<String> {
        let mut skipped = Vec::new();
        for bundle in bundles {
            let results: Vec<_> = self.roots.iter().map(|root| derive_bundle(bundle, root)).collect();
            for key in results.iter().flatten() {
                self.keys.add_revision(key.revision, &key.secret);
            }
            if results.iter().all(Result::is_err) {
                skipped.extend(results.into_iter().find_map(Result::err).map(|problem| problem.message));
            }
        }
        skipped
    }
}

impl Inventory {
    /// The keys that the backup's values name. They have no digests, because a value shows only its key's name.
    fn keys(&self) -> Vec<KeyId> {
        self.prefixes.iter().map(|prefix| KeyId { prefix: prefix.clone(), ..KeyId::default() }).collect()
    }

    fn add(&mut self, stored: StoredResource<'_>, value: &[u8], known: &[KeyId]) {
        if value.starts_with(ENCRYPTED_PREFIX) {
            self.prefixes.insert(prefix_of(value, known));
        }

        let object = || decode_untyped(value).ok().map(|object| to_json(&object));
        if stored.group == GROUP && stored.resource == BUNDLES.plural {
            self.bundles.extend(object());
        } else if stored.group == GROUP && stored.resource == CONFIGS.plural {
            let config = object().unwrap_or_default();
            self.state = serde::Deserialize::deserialize(&config["status"]["rotation"]).unwrap_or_default();
        }
    }
}
