//! Finds stored values whose key has the name of a managed key, but other bytes.
//!
//! A server's watch cache can hide them from every list, so the manager decrypts what the audit reads.
//!
//! It decrypts only values whose keys have a Secret or a bundle, and counts the others by name.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_crypto::Transformer;
use coffer_types::random::Random;

use crate::rotation::file::KeyFile;
use crate::rotation::layout::KeyId;
use crate::rotation::machine::Problem;
use crate::rotation::material::KeySecret;

/// Tries to decrypt the values that an audit reads, to find those that name a rotated key but were encrypted with
/// another.
pub(super) struct DecryptionCheck {
    /// The transformers of all keys with each prefix.
    /// A prefix is absent, and its values are not checked, if the manager lacks one of the files' keys of that name.
    transformers: BTreeMap<String, Vec<Arc<dyn Transformer>>>,
    /// The number of undecryptable values by prefix.
    failures: BTreeMap<String, u64>,
}

impl DecryptionCheck {
    /// Prepares the trial decryption. `held` are the keys of the nodes' files, and `secret` looks up the bytes of one.
    pub(super) fn new<'a>(
        held: &[KeyId],
        secret: impl Fn(&KeyId) -> Option<&'a KeySecret>,
        random: &Arc<dyn Random>,
    ) -> Self {
        let transformer = |id: &KeyId| {
            let key = secret(id)?;
            let mut file = KeyFile::default();
            let id = file.add_revision(key.revision, &key.secret);
            file.transformer(&id, random.clone())
        };
        let transformers = held.iter().filter_map(|key| {
            let same_name = held.iter().filter(|other| other.prefix == key.prefix);
            Some((key.prefix.clone(), same_name.map(transformer).collect::<Option<_>>()?))
        });
        Self { transformers: transformers.collect(), failures: BTreeMap::new() }
    }

    /// Counts the value as a failure if no key of its name decrypts it.
    pub(super) fn add(&mut self, prefix: &str, etcd_key: &[u8], value: &[u8]) {
        let Some(keys) = self.transformers.get(prefix) else { return };
        if keys.iter().all(|key| key.from_storage(value, etcd_key).is_err()) {
            *self.failures.entry(prefix.to_owned()).or_default() += 1;
        }
    }

    /// Reports the first key name that has undecryptable values.
    pub(super) fn problem(mut self) -> Option<Problem> {
        let (prefix, count) = self.failures.pop_first()?;
        let key = KeyId { prefix, ..KeyId::default() };
        let message = format!(
            "stored values that name {key} but that the nodes' {key} does not decrypt: {count}; coffer audit lists \
             them. Add their key to each node's file as the last provider, or delete them"
        );
        Some(Problem::new("KeyMismatch", message))
    }
}

#[cfg(test)]
mod tests {
    use coffer_sim::SeededRandom;

    use super::*;

    #[test]
    fn a_value_under_another_key_of_the_same_name_is_reported_until_the_files_have_that_key() {
        let random: Arc<dyn Random> = Arc::new(SeededRandom::new(1));
        let keys = [1, 2].map(|digit| KeySecret::new(7, format!("{digit:042}A=").into()));
        let values = keys.each_ref().map(|key| {
            let mut file = KeyFile::default();
            let id = file.add_revision(7, &key.secret);
            let transformer = file.transformer(&id, random.clone()).expect("a transformer");
            transformer.to_storage(b"object", b"/path").expect("encrypted")
        });
        let ids = keys.each_ref().map(|key| key.id.clone());
        for (held, secrets, reported) in [(1, 1, true), (1, 2, true), (2, 1, false), (2, 2, false)] {
            let secret = |id: &KeyId| keys[..secrets].iter().find(|key| key.id == *id);
            let mut check = DecryptionCheck::new(&ids[..held], secret, &random);
            values.iter().for_each(|value| check.add(&ids[0].prefix, b"/path", value));
            let found = check.problem().map(|problem| problem.message.contains("key_7 does not decrypt: 1;"));
            assert_eq!(found, reported.then_some(true), "{held} held, {secrets} with a Secret");
        }
    }
}
