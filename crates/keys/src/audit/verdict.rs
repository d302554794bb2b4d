//! One stored copy, judged.

use coffer_config::encryption::Transformers;
use coffer_crypto::{Provider, StoredUnder};
use coffer_store::key::{KeyError, clean_prefix};
use coffer_store::stored_resource::{StoredResource, stored_resource};

use crate::inspect::{envelope, identify, stored_under, whole};
use crate::place::foreign;

/// What is wrong with a stored copy, or that nothing is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// As a write would store it now; or nothing is known against it.
    Good,
    /// A key that is held opens it, but it is not the one that writes.
    OldKey,
    /// Not encrypted although it should be.
    Plaintext,
    /// No key of the configuration opens it; the reason is the transformer's.
    Undecryptable(String),
    /// It is no object.
    Undecodable,
    /// It is the object of another key: `<namespace>/<name>` of what it holds, behind its kind where only
    /// that is wrong.
    Misplaced(String),
}

/// A stored copy with what it says of itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Judged<'k> {
    /// Its resource; `None` for a key of no object.
    pub(super) resource: Option<StoredResource<'k>>,
    /// `<namespace>/<name>`, or the whole key when it is no object's.
    pub(super) name: &'k str,
    /// Provider and key; `None` for a form that nobody knows.
    pub(super) under: Option<StoredUnder>,
    /// The key of a KMS v2 plugin; "" for all others.
    pub(super) key_id: String,
}

/// Judges stored copies.
#[derive(Debug, Clone)]
pub struct Auditor {
    root: String,
    /// One for each API server that shares the store.
    configs: Vec<Transformers>,
}

impl Auditor {
    /// With the transformers of a configuration every copy is opened; without, only what the
    /// copies say of themselves is known.
    ///
    /// # Errors
    /// When `etcd_prefix` cannot be one.
    pub fn new(etcd_prefix: &str, transformers: Option<Transformers>) -> Result<Self, KeyError> {
        Self::with_configs(etcd_prefix, Vec::from_iter(transformers))
    }

    /// For a store that several API servers share, as in OpenShift. Each resource is decrypted with the first
    /// configuration that has a rule for it.
    ///
    /// # Errors
    /// When `etcd_prefix` is invalid.
    pub fn with_configs(etcd_prefix: &str, configs: Vec<Transformers>) -> Result<Self, KeyError> {
        Ok(Self { root: clean_prefix(etcd_prefix)?, configs })
    }

    fn config(&self, resource: StoredResource<'_>) -> Option<&Transformers> {
        let (last, others) = self.configs.split_last()?;
        others.iter().find(|config| config.has_rule_for(resource.group, resource.resource)).or(Some(last))
    }

    /// `/registry/`.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Whether copies are opened.
    pub(super) fn opens(&self) -> bool {
        !self.configs.is_empty()
    }

    /// What is known of a copy without opening it.
    pub(super) fn describe<'k>(&self, key: &'k str, stored: &[u8]) -> Judged<'k> {
        let place = stored_resource(&self.root, key);
        let under = stored_under(stored, place.and_then(|(resource, _)| self.config(resource)));
        let key_id = envelope(stored, under.as_ref()).map(|envelope| envelope.key_id).unwrap_or_default();
        match place {
            Some((resource, name)) => Judged { resource: Some(resource), name, under, key_id },
            None => Judged { resource: None, name: key, under, key_id },
        }
    }

    /// What is wrong with a copy.
    pub(super) fn judge(&self, judged: &Judged<'_>, key: &str, stored: &[u8]) -> Verdict {
        let Some(resource) = judged.resource.filter(StoredResource::has_api) else { return Verdict::Good };
        let provider = judged.under.as_ref().map(|under| under.provider);
        let (plain, secret) = (provider == Some(Provider::Identity), resource == StoredResource::SECRETS);
        let Some(transformers) = self.config(resource) else {
            return match plain {
                true if secret => Verdict::Plaintext,
                true => place(key, resource, stored).unwrap_or(Verdict::Good),
                false if judged.under.is_none() => Verdict::Undecodable,
                false => Verdict::Good,
            };
        };
        match transformers
            .transformer_for(resource.group, resource.resource)
            .from_storage(stored, key.as_bytes())
        {
            Err(_) if !transformers.has_rule_for(resource.group, resource.resource) => {
                Verdict::Undecryptable(
                    "it is encrypted, but the configuration has no rule for its resource".into(),
                )
            }
            Err(_) if plain && identify(stored).is_some() => Verdict::Undecryptable(
                "it is plaintext, and its rule has no identity provider: add one last, then migrate".into(),
            ),
            Err(error) => Verdict::Undecryptable(error.0),
            Ok(opened) => match place(key, resource, opened.bytes.expose()) {
                Some(wrong) => wrong,
                None if secret && plain => Verdict::Plaintext,
                // aescbc authenticates nothing, so damage can show only when the whole object is decoded.
                None if secret
                    && provider == Some(Provider::AesCbc)
                    && whole(opened.bytes.expose()).is_none() =>
                {
                    Verdict::Undecodable
                }
                None if !opened.stale => Verdict::Good,
                None if plain => Verdict::Plaintext,
                None => Verdict::OldKey,
            },
        }
    }

    /// Whether `stored` would open under another key's name: its authentication then says where it
    /// was taken from.
    pub(super) fn opens_as(&self, resource: StoredResource<'_>, stored: &[u8], key: &[u8]) -> bool {
        self.config(resource).is_some_and(|transformers| {
            transformers.transformer_for(resource.group, resource.resource).from_storage(stored, key).is_ok()
        })
    }

    /// What of a key names the object; the whole key when it is no object's.
    pub(super) fn name_of<'k>(&self, key: &'k str) -> &'k str {
        stored_resource(&self.root, key).map_or(key, |(_, name)| name)
    }
}

/// What is wrong with a plaintext at this key, if anything: it is no object, or one of another key.
fn place(key: &str, resource: StoredResource<'_>, plain: &[u8]) -> Option<Verdict> {
    let Some(object) = identify(plain) else { return Some(Verdict::Undecodable) };
    foreign(key, Some(resource), &object).map(Verdict::Misplaced)
}
