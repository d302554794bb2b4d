//! Classifies one stored value: is it encrypted with the write key, readable, and under its own etcd key?

use coffer_config::encryption::Transformers;
use coffer_crypto::{Provider, StoredUnder, TransformError};
use coffer_store::key::{KeyError, clean_prefix};
use coffer_store::stored_resource::{StoredResource, stored_resource};
use coffer_types::Value;

use crate::inspect::{decode_object, envelope, identify, stored_under};
use crate::objects::{ENCRYPTION_PROBE, NAMESPACE};
use crate::place::misplaced_object;

/// The ConfigMaps that the control plane publishes by itself, before any rule can encrypt them.
const PUBLIC_CONFIG_MAPS: [&str; 3] = [
    "kube-root-ca.crt",
    "extension-apiserver-authentication",
    "kube-apiserver-legacy-service-account-token-tracking",
];

/// The result of auditing one stored value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The value is stored as a write would store it now, or the audit has no keys and finds nothing wrong.
    Good,
    /// The configuration decrypts the value, but not with the write key.
    OldKey,
    /// The value is not encrypted, although it should be.
    Plaintext,
    /// No key of the configuration decrypts the value. The string gives the reason.
    Undecryptable(TransformError),
    /// The value is not an object in any known encoding.
    Undecodable,
    /// The value belongs under another etcd key. The string is the object's own `NAMESPACE/NAME`, preceded by its
    /// kind if only the kind is wrong.
    Misplaced(String),
}

/// What the etcd key and the prefix of a stored value reveal without decryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ValueInfo<'k> {
    /// The resource; `None` if the etcd key does not belong to an API object.
    pub(super) resource: Option<StoredResource<'k>>,
    /// The object's `NAMESPACE/NAME`, or the whole etcd key if it does not belong to an object.
    pub(super) name: &'k str,
    /// The provider and the name of its key; `None` for an unrecognized prefix.
    pub(super) under: Option<StoredUnder>,
    /// The key ID of a KMS v2 plugin; empty for other providers.
    pub(super) key_id: String,
}

/// Classifies the stored values below one etcd prefix.
#[derive(Debug, Clone)]
pub struct Auditor {
    root: String,
    /// One configuration for each API server that shares the store; empty for an audit without keys.
    configs: Vec<Transformers>,
}

impl Auditor {
    /// Creates an auditor that decrypts every value with `transformers`. With `None`, it inspects only the prefixes
    /// of encrypted values.
    ///
    /// # Errors
    /// `etcd_prefix` is invalid.
    pub fn new(etcd_prefix: &str, transformers: Option<Transformers>) -> Result<Self, KeyError> {
        Self::with_configs(etcd_prefix, Vec::from_iter(transformers))
    }

    /// Creates an auditor for a store that several API servers share, as in OpenShift. Each resource is decrypted
    /// with the first configuration that has a rule for it.
    ///
    /// # Errors
    /// `etcd_prefix` is invalid.
    pub fn with_configs(etcd_prefix: &str, configs: Vec<Transformers>) -> Result<Self, KeyError> {
        Ok(Self { root: clean_prefix(etcd_prefix)?, configs })
    }

    /// Returns the first configuration that has a rule for the resource, or else the last one.
    fn config(&self, resource: StoredResource<'_>) -> Option<&Transformers> {
        let (last, others) = self.configs.split_last()?;
        others.iter().find(|config| config.has_rule_for(resource.group, resource.resource)).or(Some(last))
    }

    /// Returns the audited prefix with a final slash, such as `/registry/`.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Whether the auditor has a configuration, and therefore decrypts values.
    pub(crate) fn has_keys(&self) -> bool {
        !self.configs.is_empty()
    }

    /// Whether a former plaintext value of the object `NAMESPACE/NAME` is a finding: it is a Secret, or a rule encrypts
    /// its resource. The exceptions are the objects that are known to hold nothing secret.
    pub(super) fn is_confidential(&self, resource: StoredResource<'_>, name: &str) -> bool {
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        if resource == StoredResource::SECRETS {
            return !(namespace == NAMESPACE && name.starts_with(ENCRYPTION_PROBE));
        }

        // In kine's free pages, the end of a name cannot be told from the number after it.
        let is_public = resource.is("configmaps") && PUBLIC_CONFIG_MAPS.iter().any(|it| name.starts_with(it));
        let encrypts = |config: &Transformers| {
            !config.transformer_for(resource.group, resource.resource).writes_under().is_empty()
        };
        !is_public && resource.has_api() && self.config(resource).is_some_and(encrypts)
    }

    /// Whether a value is plaintext that must not stay in the store once it is replaced or deleted.
    pub(super) fn is_exposed(&self, info: &ValueInfo<'_>) -> bool {
        info.under.as_ref().is_some_and(|under| under.provider == Provider::Identity)
            && info.resource.is_some_and(|resource| self.is_confidential(resource, info.name))
    }

    /// Decrypts and decodes a stored value, if `key` is that of a Secret and the auditor has its encryption key.
    pub(crate) fn secret(&self, key: &[u8], stored: &[u8]) -> Option<Value> {
        let (resource, _) = stored_resource(&self.root, str::from_utf8(key).ok()?)?;
        let config = self.config(resource).filter(|_| resource == StoredResource::SECRETS)?;
        let plain =
            config.transformer_for(resource.group, resource.resource).from_storage(stored, key).ok()?;
        decode_object(plain.bytes.expose())
    }

    /// Describes a value without decrypting it.
    pub(super) fn describe<'k>(&self, key: &'k str, stored: &[u8]) -> ValueInfo<'k> {
        let place = stored_resource(&self.root, key);
        let under = stored_under(stored, place.and_then(|(resource, _)| self.config(resource)));
        let key_id = envelope(stored, under.as_ref()).map(|envelope| envelope.key_id).unwrap_or_default();
        match place {
            Some((resource, name)) => ValueInfo { resource: Some(resource), name, under, key_id },
            None => ValueInfo { resource: None, name: key, under, key_id },
        }
    }

    /// Classifies a value that [`Self::describe`] has described, and decrypts it if the auditor has keys.
    pub(super) fn classify(&self, info: &ValueInfo<'_>, key: &str, stored: &[u8]) -> Verdict {
        // The API server's own bookkeeping, such as its allocated IP ranges, is not judged.
        let Some(resource) = info.resource.filter(StoredResource::has_api) else { return Verdict::Good };
        let provider = info.under.as_ref().map(|under| under.provider);
        let is_plaintext = provider == Some(Provider::Identity);
        let is_secret = resource == StoredResource::SECRETS;

        // Without an EncryptionConfiguration, only plaintext and the prefix (`info.under`) can be judged.
        let Some(transformers) = self.config(resource) else {
            return match is_plaintext {
                true if is_secret => Verdict::Plaintext,
                true => content_problem(key, resource, stored).unwrap_or(Verdict::Good),
                false if info.under.is_none() => Verdict::Undecodable,
                false => Verdict::Good,
            };
        };

        // Decrypt the value as an API server would, and explain the failures that the configuration causes.
        let transformer = transformers.transformer_for(resource.group, resource.resource);
        let plain = match transformer.from_storage(stored, key.as_bytes()) {
            Ok(plain) => plain,
            Err(_) if !transformers.has_rule_for(resource.group, resource.resource) => {
                let reason = "it is encrypted, but the configuration has no rule for its resource";
                return Verdict::Undecryptable(TransformError::new(reason));
            }
            Err(_) if is_plaintext && identify(stored).is_some() => {
                let reason =
                    "it is plaintext, and its rule has no identity provider: add one last, then migrate";
                return Verdict::Undecryptable(TransformError::new(reason));
            }
            Err(error) => return Verdict::Undecryptable(error),
        };

        // Judge the plaintext. `plain.stale` means that a write would now store the value differently. aescbc
        // authenticates nothing, so damage can show only when the whole object is decoded.
        let is_damaged =
            || provider == Some(Provider::AesCbc) && decode_object(plain.bytes.expose()).is_none();
        match content_problem(key, resource, plain.bytes.expose()) {
            Some(problem) => problem,
            None if is_secret && is_plaintext => Verdict::Plaintext,
            None if is_secret && is_damaged() => Verdict::Undecodable,
            None if !plain.stale => Verdict::Good,
            None if is_plaintext => Verdict::Plaintext,
            None => Verdict::OldKey,
        }
    }

    /// Whether `stored` decrypts under the etcd key `key`, which shows that it was written there.
    pub(super) fn decrypts_as(&self, resource: StoredResource<'_>, stored: &[u8], key: &[u8]) -> bool {
        self.config(resource).is_some_and(|transformers| {
            transformers.transformer_for(resource.group, resource.resource).from_storage(stored, key).is_ok()
        })
    }

    /// Returns the `NAMESPACE/NAME` in an etcd key, or the whole key if it does not belong to an object.
    pub(super) fn name_of<'k>(&self, key: &'k str) -> &'k str {
        stored_resource(&self.root, key).map_or(key, |(_, name)| name)
    }
}

/// Returns a verdict if the plaintext is not an object, or is an object that belongs under another etcd key.
fn content_problem(key: &str, resource: StoredResource<'_>, plain: &[u8]) -> Option<Verdict> {
    let Some(object) = identify(plain) else { return Some(Verdict::Undecodable) };
    misplaced_object(key, Some(resource), &object).map(Verdict::Misplaced)
}
