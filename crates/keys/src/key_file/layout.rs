//! An EncryptionConfiguration without its secrets.

use std::fmt;

use coffer_crypto::{ENCRYPTED_PREFIX, describe};
use serde::{Deserialize, Serialize};

const MANAGED_PREFIX: &str = "k8s:enc:aesgcm:v1:key_";

/// Identifies a key, a KMS plugin or, as the default, the identity provider.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KeyId {
    /// The bytes with which the values that this key has encrypted begin. Empty for the identity provider.
    pub prefix: String,
    /// A digest that shows whether two keys are equal without revealing them. Empty for identity and KMS.
    pub check_value: String,
}

impl KeyId {
    /// Identifies the AES-GCM key `key_<revision>`, as Coffer's rotation names the keys that it creates.
    pub fn managed(revision: u64, check_value: String) -> Self {
        Self { prefix: format!("{MANAGED_PREFIX}{revision}:"), check_value }
    }

    /// Returns the number in the name of a key that Coffer's rotation created, such as 3 for `key_3`. Other keys have
    /// none.
    pub fn revision(&self) -> Option<u64> {
        revision_of(&self.prefix)
    }

    /// Whether this is the identity provider, which stores values in plaintext.
    pub fn is_identity(&self) -> bool {
        self.prefix.is_empty()
    }

    /// Whether this is a key that a file contains, unlike plaintext and a KMS plugin.
    pub(crate) fn is_local(&self) -> bool {
        !self.is_identity() && !self.is_kms()
    }

    pub(crate) fn is_kms(&self) -> bool {
        self.prefix.starts_with("k8s:enc:kms:")
    }
}

impl fmt::Display for KeyId {
    /// Writes the name that users see, such as `key_3`, `aescbc/key1` or `identity`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rest = self.prefix.get(ENCRYPTED_PREFIX.len()..).and_then(|rest| rest.strip_suffix(':'));
        match rest.unwrap_or_default().splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, _, name] if self.revision().is_some() => formatter.write_str(name),
            [provider, _, name] => write!(formatter, "{provider}/{}", name.escape_debug()),
            _ if self.is_identity() => formatter.write_str("identity"),
            _ => formatter.write_str("unknown"),
        }
    }
}

pub(crate) fn revision_of(prefix: &str) -> Option<u64> {
    prefix.strip_prefix(MANAGED_PREFIX)?.strip_suffix(':')?.parse().ok()
}

/// Returns the [`KeyId::prefix`] of the key that a stored value names.
///
/// A key's name can contain a colon, so the longest matching prefix among the `held` keys is preferred to parsing.
pub(crate) fn prefix_of(value: &[u8], held: &[KeyId]) -> String {
    if !value.starts_with(ENCRYPTED_PREFIX) {
        return String::new();
    }

    let matching = held.iter().filter(|key| !key.is_identity() && value.starts_with(key.prefix.as_bytes()));
    match (matching.max_by_key(|key| key.prefix.len()), describe(value, &[])) {
        (Some(key), _) => key.prefix.clone(),
        (None, Some(parsed)) => format!("{}{}:", parsed.provider.prefix(), parsed.key_name),
        (None, None) => String::from_utf8_lossy(ENCRYPTED_PREFIX).into_owned(),
    }
}

/// One entry of a configuration's `resources`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// Resource names and wildcards.
    pub resources: Vec<String>,
    /// The rule's keys. A server decrypts with any of them, and encrypts with the first one.
    pub keys: Vec<KeyId>,
}

/// The keys with which a server decrypts `resource`, the write key first. Without a rule, that is identity.
pub(crate) fn keys_for<'a>(rules: &'a [Rule], resource: &str) -> &'a [KeyId] {
    static PLAINTEXT: [KeyId; 1] = [KeyId { prefix: String::new(), check_value: String::new() }];
    let rule =
        selector(rules, resource).and_then(|name| rules.iter().find(|rule| rule.resources.contains(name)));
    rule.map_or(&PLAINTEXT, |rule| &rule.keys)
}

/// The narrowest name in the rules that covers `resource`, which is the one that an API server uses.
pub(crate) fn selector<'a>(rules: &'a [Rule], resource: &str) -> Option<&'a String> {
    let names = rules.iter().flat_map(|rule| &rule.resources);
    names.filter(|name| covers(name, resource)).min_by_key(|name| breadth(name))
}

/// Whether `pattern`, a resource name or a wildcard such as `*.apps`, includes the resource or wildcard `name`.
pub(crate) fn covers(pattern: &str, name: &str) -> bool {
    let group = || name.split_once('.').map_or("", |(_, group)| group);
    pattern == name
        || pattern.trim_end_matches('.') == name.trim_end_matches('.')
        || pattern.strip_prefix("*.").is_some_and(|wanted| wanted == "*" || wanted == group())
}

/// Ranks a name by how much it covers: 0 for one resource, 1 for a group such as `*.apps`, and 2 for `*.*`.
pub(crate) fn breadth(name: &str) -> usize {
    name.matches('*').count().min(2)
}

/// The items in order, without repeats.
pub(crate) fn distinct<'a, T: Clone + PartialEq + 'a>(items: impl Iterator<Item = &'a T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(item) {
            seen.push(item.clone());
        }
    }
    seen
}

/// The keys' names, for messages.
pub(crate) fn names(keys: &[KeyId]) -> String {
    keys.iter().map(KeyId::to_string).collect::<Vec<_>>().join(", ")
}
