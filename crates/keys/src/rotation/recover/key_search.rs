//! Finds the key of each stored value by trying every key of its name.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_crypto::{ENCRYPTED_PREFIX, Provider, Transformer};
use coffer_store::stored_resource::StoredResource;
use coffer_types::codec::proto;
use coffer_types::codec::stored::decode_untyped;
use coffer_types::meta::split_api_version;
use coffer_types::random::Random;
use coffer_types::schema;

use crate::rotation::file::KeyFile;
use crate::rotation::layout::KeyId;

/// Records which keys decrypt the values of each resource.
pub(super) struct KeySearch {
    /// The keys whose names occur in the backup. A KMS plugin has no transformer.
    candidates: Vec<(KeyId, Option<Arc<dyn Transformer>>)>,
    /// The keys in use, for each resource that has encrypted values.
    pub(super) usage: BTreeMap<String, Usage>,
}

/// The keys of one resource's values.
#[derive(Default)]
pub(super) struct Usage {
    pub(super) keys: BTreeSet<KeyId>,
    /// For a wrong key and the right key: the number of values that the wrong one turns into garbage with valid padding.
    /// A server takes the first result without an error, so the order of these keys matters.
    pub(super) garbled: BTreeMap<(KeyId, KeyId), u64>,
}

impl KeySearch {
    pub(super) fn new(keys: &KeyFile, prefixes: &BTreeSet<String>, random: &Arc<dyn Random>) -> Self {
        let is_named = |key: &&KeyId| prefixes.iter().any(|prefix| prefix.starts_with(&key.prefix));
        let candidates = keys.keys().filter(|key| !key.is_identity()).filter(is_named).map(|key| {
            (key.clone(), if key.is_kms() { None } else { keys.transformer(key, random.clone()) })
        });
        Self { candidates: candidates.collect(), usage: BTreeMap::new() }
    }

    /// Tries each key that has the value's name, and records which one decrypts it.
    pub(super) fn add(&mut self, resource: StoredResource<'_>, etcd_key: &[u8], value: &[u8]) {
        if !value.starts_with(ENCRYPTED_PREFIX) {
            return;
        }

        let mut right = None;
        let mut wrong = Vec::new();
        for (key, transformer) in &self.candidates {
            if !value.starts_with(key.prefix.as_bytes()) {
                continue;
            }
            // AES-CBC does not authenticate, so a wrong key can succeed. Its result must also decode as an object.
            let authenticates = !key.prefix.starts_with(Provider::AesCbc.prefix());
            match transformer.as_ref().map(|transformer| transformer.from_storage(value, etcd_key)) {
                None if key.is_kms() => right = Some(key),
                Some(Ok(plain)) if authenticates || is_object(plain.bytes.expose()) => right = Some(key),
                Some(Ok(_)) => wrong.push(key),
                None | Some(Err(_)) => {}
            }
        }

        let usage = self.usage.entry(resource.to_string()).or_default();
        let Some(right) = right else { return };
        usage.keys.insert(right.clone());
        for key in wrong {
            *usage.garbled.entry((key.clone(), right.clone())).or_default() += 1;
        }
    }

    /// Whether one of the keys reads the value when it is tried alone.
    pub(super) fn can_read(&self, etcd_key: &[u8], value: &[u8]) -> bool {
        let transformers = self.candidates.iter().filter_map(|(_, transformer)| transformer.as_ref());
        transformers
            .filter_map(|transformer| transformer.from_storage(value, etcd_key).ok())
            .any(|plain| is_object(plain.bytes.expose()))
    }
}

/// Whether decrypted bytes are an object. For a protobuf kind whose schema is unknown, a valid envelope is enough.
pub(super) fn is_object(plain: &[u8]) -> bool {
    decode_untyped(plain).is_ok()
        || proto::open(plain).is_ok_and(|envelope| {
            let (group, version) = split_api_version(&envelope.api_version);
            !envelope.kind.is_empty() && schema::lookup(group, version, &envelope.kind).is_none()
        })
}
