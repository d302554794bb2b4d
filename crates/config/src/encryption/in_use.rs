//! Describes the keys of a configuration without revealing them.

use coffer_crypto::Provider;
use coffer_crypto::check_value::{KeyIdentity, key_check_value};

use super::validate::decoded;
use super::{EncryptionConfiguration, Keys, ProviderRule};

/// One rule of an encryption configuration, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownRule {
    /// The resources that the rule covers, as the file spells them.
    pub resources: Vec<String>,
    /// The providers in order. The first one encrypts new writes.
    pub providers: Vec<ShownProvider>,
}

/// One provider of a rule, without its secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownProvider {
    /// The type of the provider.
    pub provider: Provider,
    /// The keys in order; the first is the write key. A KMS provider has one entry with its name, and `identity`
    /// has none.
    pub keys: Vec<ShownKey>,
}

/// A key's name and fingerprint, without the key material.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShownKey {
    /// The name that appears in the prefix of values encrypted with this key.
    pub name: String,
    /// A fingerprint that is equal for equal keys, whatever their names. It is "" for a KMS plugin, which does not
    /// reveal its key.
    pub check_value: String,
}

/// The empty context for computing a key's fingerprint. With it, the fingerprint depends on the key alone, so that the
/// files of different servers and clusters can be compared.
const NO_IDENTITY: KeyIdentity<'_> = KeyIdentity { group: "", dimension: "", revision: 0 };

impl EncryptionConfiguration {
    /// Returns the rules in a form that is safe to show: each key is replaced by its name and a fingerprint.
    pub fn shown(&self) -> Vec<ShownRule> {
        let rules = self.resources.iter();
        rules
            .map(|rule| ShownRule {
                resources: rule.resources.clone(),
                providers: rule.providers.iter().map(provider).collect(),
            })
            .collect()
    }
}

fn provider(rule: &ProviderRule) -> ShownProvider {
    if let Some(kms) = &rule.kms {
        let provider = if kms.api_version == "v1" { Provider::KmsV1 } else { Provider::KmsV2 };
        let plugin = ShownKey { name: kms.name.clone(), check_value: String::new() };
        return ShownProvider { provider, keys: vec![plugin] };
    }
    let lists = [
        (Provider::AesGcm, &rule.aes_gcm),
        (Provider::AesCbc, &rule.aes_cbc),
        (Provider::Secretbox, &rule.secretbox),
    ];
    match lists.into_iter().find_map(|(provider, list)| Some((provider, list.as_ref()?))) {
        Some((provider, list)) => ShownProvider { provider, keys: keys(list) },
        None => ShownProvider { provider: Provider::Identity, keys: Vec::new() },
    }
}

fn keys(list: &Keys) -> Vec<ShownKey> {
    let shown = list.keys.iter().map(|key| ShownKey {
        name: key.name.clone(),
        check_value: decoded(&key.secret)
            .and_then(|secret| key_check_value(secret.expose(), NO_IDENTITY))
            .unwrap_or_default(),
    });
    shown.collect()
}
