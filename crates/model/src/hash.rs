//! The hashes and names that External Secrets writes into objects.
//!
//! The hashes are SHA3-224 over what Go's `%+v` prints. A Secret's data is fed to the hash in chunks, so that no second
//! copy of it is created.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use coffer_types::SecretBytes;
use coffer_types::go::float::go_float;
use serde_json::Value as Json;
use sha3::{Digest, Sha3_224};

use crate::secret::SecretMap;

/// The longest field manager name, in bytes, that is used without hashing.
const MANAGER_LIMIT: usize = 63;
/// The start of the field manager name under which each ExternalSecret writes its target.
pub(crate) const MANAGER_PREFIX: &str = "externalsecrets.external-secrets.io/";

/// Computes the value of the data-hash annotation from all the data of a Secret.
pub fn data_hash(data: &SecretMap) -> String {
    // Go prints a map of byte slices as `map[a:[1 2] b:[3]]`.
    let mut hash = Sha3_224::new();
    hash.update(b"map[");
    for (index, (key, value)) in data.iter().enumerate() {
        if 0 < index {
            hash.update(b" ");
        }
        hash.update(key.as_bytes());
        hash.update(b":[");
        for (index, byte) in value.expose().iter().enumerate() {
            if 0 < index {
                hash.update(b" ");
            }
            hash.update(DECIMAL[usize::from(*byte)].as_bytes());
        }
        hash.update(b"]");
    }
    hash.update(b"]");
    hex(&hash.finalize())
}

/// Hashes an object's labels and annotations as the External Secrets Operator does.
pub fn metadata_hash(labels: &BTreeMap<String, String>, annotations: &BTreeMap<String, String>) -> String {
    text_hash(&format!("{{annotations:{} labels:{}}}", go_map(annotations), go_map(labels)))
}

/// Computes `status.syncedResourceVersion`, which is `GENERATION-HASH` with the [`metadata_hash`].
pub fn synced_version(
    generation: i64,
    labels: &BTreeMap<String, String>,
    annotations: &BTreeMap<String, String>,
) -> String {
    format!("{generation}-{}", metadata_hash(labels, annotations))
}

/// Computes the value of the label that marks a Secret as owned by the ExternalSecret `namespace/name`.
pub fn owner_label(namespace: &str, name: &str) -> String {
    text_hash(&format!("{namespace}/{name}"))
}

/// Returns the field manager under which the ExternalSecret `name` writes. A name that is too long is hashed.
pub fn field_manager(name: &str) -> String {
    let plain = unhashed_field_manager(name);
    if plain.len() <= MANAGER_LIMIT { plain } else { format!("{MANAGER_PREFIX}sha3/{}", text_hash(name)) }
}

/// Returns the field manager that ESO 0.16 uses for the ExternalSecret `name`, however long that is.
pub fn unhashed_field_manager(name: &str) -> String {
    format!("{MANAGER_PREFIX}{name}")
}

/// Computes the data-hash annotation for a target of another kind than Secret, from its `spec` or `data`.
pub fn json_hash(content: &Json) -> String {
    text_hash(&go_value(content))
}

/// Computes a cheap digest for indexes and for detecting changes. It is neither stable nor cryptographic, so it must
/// not leave the process.
pub fn digest(value: &impl Hash) -> u64 {
    fingerprint(value, [])
}

/// Computes a cheap digest of `context` and of the keys and secret values in `data`, to detect changes. It is neither
/// stable nor cryptographic, so it must not leave the process.
pub fn fingerprint<'a>(
    context: &impl Hash,
    data: impl IntoIterator<Item = (&'a String, &'a SecretBytes)>,
) -> u64 {
    let mut hasher = DefaultHasher::new();
    context.hash(&mut hasher);
    for (key, value) in data {
        (key, value.expose()).hash(&mut hasher);
    }
    hasher.finish()
}

/// Formats decoded JSON as Go's `%+v` does.
fn go_value(value: &Json) -> String {
    match value {
        Json::Null => "<nil>".to_owned(),
        Json::String(text) => text.clone(),
        Json::Number(number) if !number.is_i64() => go_float(number.as_f64().unwrap_or_default()),
        Json::Number(_) | Json::Bool(_) => value.to_string(),
        Json::Array(items) => format!("[{}]", items.iter().map(go_value).collect::<Vec<_>>().join(" ")),
        Json::Object(map) => go_map(&map.iter().map(|(key, value)| (key.clone(), go_value(value))).collect()),
    }
}

/// Returns the SHA3-224 hash of `text` in hexadecimal.
pub fn text_hash(text: &str) -> String {
    hex(&Sha3_224::digest(text.as_bytes()))
}

fn go_map(map: &BTreeMap<String, String>) -> String {
    let entries: Vec<String> = map.iter().map(|(key, value)| format!("{key}:{value}")).collect();
    format!("map[{}]", entries.join(" "))
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// The decimal form of every byte, so that hashing a value allocates nothing.
static DECIMAL: std::sync::LazyLock<[String; 256]> =
    std::sync::LazyLock::new(|| std::array::from_fn(|byte| byte.to_string()));

#[cfg(test)]
mod tests {
    use super::*;

    fn data(entries: &[(&str, &[u8])]) -> SecretMap {
        entries.iter().map(|(key, value)| ((*key).to_owned(), SecretBytes::new(value.to_vec()))).collect()
    }

    fn texts(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn data_hashes_are_upstreams() {
        let cases: [(SecretMap, &str); 4] = [
            (
                data(&[("foo", b"value1"), ("bar", b"value2")]),
                "1bed8bcbcb4547ffe19a19cd47d9078e84aa6598266d86b99f992d64",
            ),
            (data(&[]), "74a974446e359fb3e6baff9bd0058950e6edd0f040888d9989b0a11b"),
            (data(&[("a", b"")]), "b4267d3031c382774d3148a47147cc308a0e534ac8381b5d58565df8"),
            (data(&[("key", &[0, 255, 10])]), "d2049faa18e7604b3a729fdfefbb296f0680f22f0b3ed942e36e9488"),
        ];
        for (data, expected) in cases {
            assert_eq!(data_hash(&data), expected);
        }
        assert_eq!(text_hash("<nil>"), "c461202a18e99215f121936fb2452e03843828e448a00a53f285a6fc");
        assert_eq!(text_hash("hello there"), "f78681ec611ebaeea0689bff6c7812a83ff98a7faba986d9af76c999");
    }

    #[test]
    fn metadata_hashes_are_upstreams() {
        let cases = [
            (texts(&[]), texts(&[]), "f47fe3c0b255b6dd8047cdffa772587bb829efe7a1cb70febeda2eb2"),
            (
                texts(&[]),
                texts(&[("foo", "bar")]),
                "69a7d6c99695c5308a8074c7eff995659652f98af7b21de0719c1446",
            ),
            (
                texts(&[("app", "x")]),
                texts(&[("a", "1"), ("b", "2")]),
                "7a9d14fc4c98c8b2363ada4bb72d815002f918edc3da4746679c79ee",
            ),
        ];
        for (labels, annotations, expected) in cases {
            assert_eq!(metadata_hash(&labels, &annotations), expected);
        }
        let synced = synced_version(3, &texts(&[]), &texts(&[]));
        assert_eq!(synced, "3-f47fe3c0b255b6dd8047cdffa772587bb829efe7a1cb70febeda2eb2");
    }

    #[test]
    fn names_are_upstreams() {
        assert_eq!(
            owner_label("default", "test-es"),
            "a8e09351ea392b727f69f63683b28619fbed1174f572e728706a9ea8"
        );
        let fits = "a".repeat(27);
        let long = "a".repeat(28);
        assert_eq!(field_manager(&fits), format!("externalsecrets.external-secrets.io/{fits}"));
        assert_eq!(
            field_manager(&long),
            "externalsecrets.external-secrets.io/sha3/52a6f48b37cd3535ef771a530c08d9cc4b78350ccdd33f2405e22ebb"
        );
    }
}
