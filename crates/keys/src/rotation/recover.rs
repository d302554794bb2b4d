//! Rebuilds the EncryptionConfiguration of a backup from roots and surviving key files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_config::encryption::{self, Reload, Transformers};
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
use super::layout::{KeyId, Plan, Rule, prefix_of};
use super::machine::State;
use super::material::derive_bundle;

const NAME: &str = "the recovered configuration";

/// Calls its argument with the key and value of every live record of a backup.
pub type Scan<'a> = &'a mut dyn FnMut(&mut dyn FnMut(&[u8], &[u8])) -> Result<(), String>;

/// The sources of keys.
pub struct Sources {
    /// The roots to try on each seed bundle.
    pub roots: Vec<SecretBytes>,
    /// The keys of old configurations and history files.
    pub keys: KeyFile,
    /// The prefix of the API server's keys in etcd.
    pub prefix: String,
}

/// The result of a recovery.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Recovered {
    /// The configuration.
    #[serde(skip)]
    pub content: SecretBytes,
    /// Its keys, the write key first.
    pub keys: Vec<String>,
    /// Its resources.
    pub resources: Vec<String>,
    /// The number of values that it decrypts, by key name.
    pub decrypted: BTreeMap<String, u64>,
    /// The number of values that it does not decrypt, by key name.
    pub undecryptable: BTreeMap<String, u64>,
    /// The reasons for which bundles yielded no key.
    pub skipped_bundles: Vec<String>,
}

/// The content of a backup that matters for its configuration.
#[derive(Default)]
struct Inventory {
    bundles: Vec<Json>,
    state: State,
    /// The prefixes of each resource's values.
    prefixes: BTreeMap<String, BTreeSet<String>>,
}

/// Builds a configuration and tries it on every encrypted value.
pub fn recover(scan: Scan<'_>, mut sources: Sources, random: Arc<dyn Random>) -> Result<Recovered, Error> {
    let root = clean_prefix(&sources.prefix).map_err(Error::rejected)?;
    let known: Vec<KeyId> = sources.keys.keys().cloned().collect();
    let mut inventory = Inventory::default();
    each_object(scan, &root, &mut |resource, _, value| inventory.add(resource, value, &known))?;
    inventory.prefixes.retain(|_, prefixes| prefixes.iter().any(|prefix| !prefix.is_empty()));
    if inventory.prefixes.is_empty() {
        return Err(Error::Rejected(format!("the backup has no encrypted value under {root}")));
    }
    let skipped_bundles = sources.derive(&inventory.bundles);
    let (keys, resources) = (inventory.needed_keys(&sources.keys), inventory.resources());
    if keys.iter().all(KeyId::is_identity) {
        let cause = skipped_bundles
            .last()
            .map_or("random and adopted keys need --history or --config", String::as_str);
        return Err(Error::Rejected(format!("none of the backup's keys was recovered: {cause}")));
    }
    let names = keys.iter().map(KeyId::to_string).collect();
    let rules = [Rule { resources: resources.clone(), keys }];
    let content = sources.keys.render(NAME, &rules, "Recovered by coffer keys recover.")?;
    let parsed = encryption::parse(NAME, content.expose(), Reload::Never).map_err(Error::rejected)?;
    let transformers = Transformers::build(NAME, &parsed, random).map_err(Error::rejected)?;
    let (mut decrypted, mut undecryptable) = (BTreeMap::new(), BTreeMap::new());
    each_object(scan, &root, &mut |of, key, value| {
        if value.starts_with(ENCRYPTED_PREFIX) {
            let readable =
                transformers.transformer_for(of.group, of.resource).from_storage(value, key).is_ok();
            let name = KeyId { prefix: prefix_of(value, &known), ..KeyId::default() }.to_string();
            *if readable { &mut decrypted } else { &mut undecryptable }.entry(name).or_default() += 1;
        }
    })?;
    Ok(Recovered { content, keys: names, resources, decrypted, undecryptable, skipped_bundles })
}

type Visit<'a> = &'a mut dyn FnMut(StoredResource<'_>, &[u8], &[u8]);

fn each_object(scan: Scan<'_>, root: &str, visit: Visit<'_>) -> Result<(), Error> {
    let mut record = |key: &[u8], value: &[u8]| {
        if let Some((resource, _)) = stored_resource(root, &String::from_utf8_lossy(key)) {
            visit(resource, key, value);
        }
    };
    scan(&mut record).map_err(Error::Rejected)
}

impl Sources {
    /// Adds the bundles' keys. Returns a message for each bundle that no root fits.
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
    fn add(&mut self, of: StoredResource<'_>, value: &[u8], known: &[KeyId]) {
        self.prefixes.entry(of.to_string()).or_default().insert(prefix_of(value, known));
        let object = || decode_untyped(value).ok().map(|object| to_json(&object));
        if of.group == GROUP && of.resource == BUNDLES.plural {
            self.bundles.extend(object());
        } else if of.group == GROUP && of.resource == CONFIGS.plural {
            let config = object().unwrap_or_default();
            self.state = serde::Deserialize::deserialize(&config["status"]["rotation"]).unwrap_or_default();
        }
    }

    /// The resources with encrypted values, and the managed ones that have no object yet.
    fn resources(&self) -> Vec<String> {
        let named = self.state.loaded_resources.iter().filter(|name| !name.starts_with('*'));
        super::layout::distinct(named.chain(self.prefixes.keys()))
    }

    fn needed_keys(&self, available: &KeyFile) -> Vec<KeyId> {
        let Plan { keys: planned, write, .. } = &self.state.plan;
        let used = |key: &KeyId| self.prefixes.values().any(|prefixes| prefixes.contains(&key.prefix));
        let needed =
            available.keys().filter(|key| !key.is_identity() && (used(key) || planned.contains(key)));
        let mut keys: Vec<KeyId> = needed.cloned().collect();
        keys.sort_by_key(|key| std::cmp::Reverse((write.as_ref() == Some(key), used(key), key.revision())));
        // The backup may date from before the end of the first migration. The manager prunes this if unused.
        keys.push(KeyId::default());
        keys
    }
}
