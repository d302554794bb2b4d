//! Builds the transformer of each resource from a configuration.

use std::collections::HashMap;
use std::sync::Arc;

use coffer_crypto::{
    BatchedRandom, Entry, Identity, NamedKey, PrefixList, Provider, StoredUnder, TransformObserver,
    Transformer, Watched, WatchedList, describe, keyed,
};
use coffer_types::random::Random;
use coffer_types::time::Clock;

use super::resource::GroupResource;
use super::validate::decoded;
use super::{EncryptionConfiguration, Keys, Kms, KmsPlugins, ProviderRule, Unconnected};
use crate::{ConfigError, Problem};

const NO_MATCH: &str = "no matching prefix found";

/// Says for each API resource how its values are encrypted and decrypted in storage, which is the job of its
/// [`Transformer`].
///
/// A lookup tries the resource itself, then `*.<group>`, then `*.*`. A resource that no rule names is stored as
/// plaintext, and reading an encrypted value of it fails.
#[derive(Clone)]
pub struct Transformers {
    by_resource: HashMap<GroupResource, Arc<PrefixList>>,
    fallback: Arc<dyn Transformer>,
    key_names: Arc<[String]>,
    observed: Option<(Arc<dyn Clock>, Arc<dyn TransformObserver>)>,
}

impl Transformers {
    /// Returns transformers that encrypt nothing, for a server without an encryption configuration.
    pub fn identity() -> Self {
        Self {
            by_resource: HashMap::new(),
            fallback: Arc::new(Identity),
            key_names: Arc::new([]),
            observed: None,
        }
    }

    /// Builds the transformers of a validated configuration. Errors name `file`.
    ///
    /// No KMS plugin is connected, so values that a plugin encrypted cannot be read.
    pub fn build_unconnected(
        file: &str,
        config: &EncryptionConfiguration,
        random: Arc<dyn Random>,
    ) -> Result<Self, ConfigError> {
        Self::build(file, config, random, &mut Unconnected::default())
    }

    /// Builds the transformers that encrypt and decrypt each resource, from a validated configuration. KMS providers
    /// are connected through `plugins`, and errors name `file`.
    pub fn build(
        file: &str,
        config: &EncryptionConfiguration,
        random: Arc<dyn Random>,
        plugins: &mut dyn KmsPlugins,
    ) -> Result<Self, ConfigError> {
        let build_error = |message| ConfigError { file: file.to_owned(), problem: Problem::Build(message) };
        let random: Arc<dyn Random> = Arc::new(BatchedRandom::new(random));

        let mut entries: HashMap<GroupResource, Vec<Entry>> = HashMap::new();
        for rule in &config.resources {
            let providers = rule.providers.iter().map(|provider| entry(provider, &random, plugins));
            let providers: Vec<Entry> = providers.collect::<Result<_, _>>().map_err(build_error)?;
            for name in &rule.resources {
                let resource = GroupResource::parse(name);
                for earlier in [resource.any_in_group(), GroupResource::any()] {
                    if entries.contains_key(&earlier) {
                        let resource = resource.to_string();
                        let earlier = earlier.to_string();
                        return Err(build_error(format!(
                            "resource {resource:?} is masked by earlier rule {earlier:?}"
                        )));
                    }
                }
                entries.entry(resource).or_default().extend(providers.iter().cloned());
            }
        }

        let by_resource = entries.into_iter().filter_map(|(resource, entries)| {
            let mut entries = entries.into_iter();
            let list = PrefixList::new(entries.next()?, entries.collect(), NO_MATCH);
            Some((resource, Arc::new(list)))
        });
        Ok(Self { by_resource: by_resource.collect(), key_names: key_names(config), ..Self::identity() })
    }

    /// Returns the transformer of a built-in or custom resource.
    pub fn transformer_for(&self, group: &str, resource: &str) -> Arc<dyn Transformer> {
        let exact = GroupResource::new(group, resource);
        match (self.rule_for(&exact), &self.observed) {
            (None, _) => Arc::clone(&self.fallback),
            (Some(list), None) => list.clone(),
            (Some(list), Some((clock, observer))) => {
                let resource = exact.to_string();
                let watched = Watched { resource, clock: Arc::clone(clock), observer: Arc::clone(observer) };
                Arc::new(WatchedList::new(list, watched))
            }
        }
    }

    /// Whether any rule covers the resource, even one that leaves it in plaintext.
    pub fn has_rule_for(&self, group: &str, resource: &str) -> bool {
        self.rule_for(&GroupResource::new(group, resource)).is_some()
    }

    fn rule_for(&self, exact: &GroupResource) -> Option<&Arc<PrefixList>> {
        self.by_resource
            .get(exact)
            .or_else(|| self.by_resource.get(&exact.any_in_group()))
            .or_else(|| self.by_resource.get(&GroupResource::any()))
    }

    /// Reports the operations of every transformer that is looked up from now on to `observer`.
    #[must_use]
    pub fn observed(self, clock: Arc<dyn Clock>, observer: Arc<dyn TransformObserver>) -> Self {
        Self { observed: Some((clock, observer)), ..self }
    }

    /// Returns the provider and key that encrypted a stored value, from its prefix. It knows the configured key names,
    /// and so also recognizes those that contain `:`.
    pub fn describe(&self, stored: &[u8]) -> Option<StoredUnder> {
        let names: Vec<&str> = self.key_names.iter().map(String::as_str).collect();
        describe(stored, &names)
    }
}

impl std::fmt::Debug for Transformers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_list().entries(self.by_resource.keys()).finish()
    }
}

fn entry(
    provider: &ProviderRule,
    random: &Arc<dyn Random>,
    plugins: &mut dyn KmsPlugins,
) -> Result<Entry, String> {
    if let Some(kms) = &provider.kms {
        return Ok(Entry { prefix: kms_prefix(kms).into_bytes(), layer: plugins.connect(kms)? });
    }
    let keys = [
        (Provider::AesGcm, &provider.aes_gcm),
        (Provider::AesCbc, &provider.aes_cbc),
        (Provider::Secretbox, &provider.secretbox),
    ];
    match keys.into_iter().find_map(|(kind, keys)| Some((kind, keys.as_ref()?))) {
        Some((kind, keys)) => keyed(kind, &decode_keys(keys)?, random).map_err(|error| error.to_string()),
        None if provider.identity => Ok(Entry { prefix: Vec::new(), layer: Arc::new(Identity) }),
        None => Err("provider does not contain any of the expected providers".to_owned()),
    }
}

/// Returns the prefix of the values that a KMS provider stores, which includes the provider's name.
fn kms_prefix(kms: &Kms) -> String {
    let kind = if kms.api_version == "v1" { Provider::KmsV1 } else { Provider::KmsV2 };
    format!("{}{}:", kind.prefix(), kms.name)
}

fn decode_keys(keys: &Keys) -> Result<Vec<NamedKey>, String> {
    keys.keys
        .iter()
        .map(|key| {
            let secret = decoded(&key.secret).ok_or_else(|| {
                format!("could not obtain secret for named key {}: secrets must be base64 encoded", key.name)
            })?;
            Ok(NamedKey { name: key.name.clone(), secret })
        })
        .collect()
}

fn key_names(config: &EncryptionConfiguration) -> Arc<[String]> {
    let providers = config.resources.iter().flat_map(|rule| &rule.providers);
    let lists = providers.flat_map(|provider| [&provider.aes_gcm, &provider.aes_cbc, &provider.secretbox]);
    let keys = lists.flatten().flat_map(|keys| &keys.keys).map(|key| key.name.clone());
    let plugins = config.resources.iter().flat_map(|rule| &rule.providers);
    keys.chain(plugins.filter_map(|provider| Some(provider.kms.as_ref()?.name.clone()))).collect()
}
