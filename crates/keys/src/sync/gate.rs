//! Decides whether the Standby can read a value.

use std::sync::Arc;

use coffer_config::encryption::Transformers;
use coffer_crypto::{ENCRYPTED_PREFIX, describe};
use coffer_store::kv::{Compare, RangeRequest, Revision, prefix_end};
use coffer_store::stored_resource::{StoredResource, stored_resource};
use coffer_types::SecretBytes;
use serde::Deserialize as _;
use serde_json::Value as Json;

use super::batch::Change;
use super::owners::Lineage;
use super::rules::{BUNDLES, CONFIG};
use super::{Error, Link, Side};
use crate::pair::{self, Keyring, Problem, Reason, key_label};

/// The evidence that the Standby can decrypt a value.
#[derive(Clone)]
pub enum KeyProof {
    /// The key managers of both sites publish digests of their keys, which are compared.
    Published,
    /// A trial decryption with the Standby's configuration, which the function loads.
    Decryption(Arc<dyn Fn() -> Result<Transformers, String> + Send + Sync>),
    /// No evidence: the user asserts that the sites have the same keys, and every value is copied.
    Assumed,
}

/// A snapshot of both sites' encryption keys, which decides whether a value may be written to the Standby.
pub(super) struct Gate {
    pub(super) active: Option<Keyring>,
    pub(super) standby: Option<Keyring>,
    /// The revision of the Standby's EtcdEncryptionConfig, from which `standby` was read; 0 if there is none.
    revision: Revision,
    /// The Standby's configuration or its error, if the proof is a trial decryption.
    transformers: Option<Result<Transformers, String>>,
}

impl Gate {
    pub(super) async fn read(link: &Link) -> Result<Self, Error> {
        let ((active, _), (standby, revision)) =
            futures::try_join!(keyring(link, Side::Source), keyring(link, Side::Target))?;
        let transformers = match &link.proof {
            KeyProof::Decryption(load) => Some(load()),
            KeyProof::Published | KeyProof::Assumed => None,
        };
        Ok(Self { active, standby, revision, transformers })
    }

    /// Returns the condition that fails a transaction if the Standby's keys may have changed since this snapshot.
    pub(super) fn unchanged(&self, link: &Link) -> Compare {
        Compare::ModRevision(link.key(CONFIG), self.revision)
    }

    /// Returns the index of the first change whose value the Standby is not proven to decrypt, and the reason.
    pub(super) fn first_held(&self, link: &Link, changes: &[Change]) -> Option<(usize, Problem)> {
        let held =
            |change: &Change| self.admit(link, Side::Source, &change.key, change.value.as_ref()?).err();
        changes.iter().enumerate().find_map(|(index, change)| Some((index, held(change)?)))
    }

    /// Checks that the Standby can read a value that an API server of the site `writer` stored.
    pub(super) fn admit(&self, link: &Link, writer: Side, key: &[u8], value: &[u8]) -> Result<(), Problem> {
        let Some(resource) = resource(link, key) else { return Ok(()) };
        match &self.transformers {
            None if matches!(link.proof, KeyProof::Assumed) => Ok(()),
            None if value.starts_with(ENCRYPTED_PREFIX) => self.admit_ciphertext(writer, resource, value),
            None => self.admit_plaintext(resource),
            Some(Err(error)) => Err(key_unknown(error.clone())),
            Some(Ok(_)) if self.decrypt(link, key, value).is_some() => Ok(()),
            Some(Ok(_)) => {
                let label = key_label(value);
                Err(key_unknown(format!("the Standby's configuration cannot read {resource} under {label}")))
            }
        }
    }

    /// Checks, from the keys that the Standby publishes, that its API servers can read an unencrypted value of this
    /// resource.
    fn admit_plaintext(&self, resource: StoredResource<'_>) -> Result<(), Problem> {
        let lacks_identity = |standby: &Keyring| encrypts(standby, resource) && !standby.holds("", "");
        if self.standby.as_ref().is_some_and(lacks_identity) {
            let message = format!("the Standby has no identity provider to read plaintext {resource}");
            return Err(Problem { reason: Reason::KeyNotLoaded, message });
        }
        if self.awaits_standby(resource) {
            return Err(key_unknown(format!(
                "the Standby has not published whether it can read plaintext {resource}; \
                 run `coffer keys run` and its agents there, or use --encryption-provider-config"
            )));
        }
        Ok(())
    }

    /// Checks by the published keys that the Standby has the key with which the site `writer` encrypted a value.
    fn admit_ciphertext(
        &self,
        writer: Side,
        resource: StoredResource<'_>,
        value: &[u8],
    ) -> Result<(), Problem> {
        let writer = match writer {
            Side::Source => &self.active,
            Side::Target => &self.standby,
        };
        match (writer, &self.standby) {
            (Some(writer), Some(standby)) if encrypts(standby, resource) => {
                pair::admit(value, writer, standby)
            }
            (Some(_), Some(_)) => Err(self.mismatch().unwrap_or_else(|| Problem {
                reason: Reason::KeyNotLoaded,
                message: format!("the Standby's API servers do not decrypt {resource}"),
            })),
            (_, standby) => Err(key_unknown(format!(
                "the {} publishes no keys; run `coffer keys run` on both sites, or use --encryption-provider-config",
                if standby.is_none() { "Standby" } else { "Active" }
            ))),
        }
    }

    /// Whether the resource is probably encrypted, and the Standby has not yet published how it reads that resource.
    fn awaits_standby(&self, resource: StoredResource<'_>) -> bool {
        let managed = self.active.is_some() || self.standby.is_some();
        let likely_encrypted = (managed && resource == StoredResource::SECRETS)
            || self.active.as_ref().is_some_and(|active| encrypts(active, resource));
        likely_encrypted && self.standby.as_ref().is_none_or(|standby| standby.resources.is_empty())
    }

    /// Decrypts a stored value with the Standby's configuration. Returns `None` without one, or if it lacks the key.
    pub(super) fn decrypt(&self, link: &Link, key: &[u8], value: &[u8]) -> Option<SecretBytes> {
        let of = resource(link, key)?;
        let transformers = self.transformers.as_ref()?.as_ref().ok()?;
        let plain = transformers.transformer_for(of.group, of.resource).from_storage(value, key).ok()?.bytes;

        // With a wrong AES-CBC key, one value in 255 has valid padding.
        let unauthenticated = value.starts_with(coffer_crypto::Provider::AesCbc.prefix().as_bytes());
        (!unauthenticated || coffer_types::codec::identity::identity(plain.expose()).is_ok()).then_some(plain)
    }

    /// Reads the UIDs of an object and its owners, if the value is not encrypted or can be decrypted.
    pub(super) fn lineage(&self, link: &Link, key: &[u8], value: &[u8]) -> Option<Lineage> {
        Lineage::of(value).or_else(|| Lineage::of(self.decrypt(link, key, value)?.expose()))
    }

    /// Returns the revision in the name of the Active's write key, such as 3 for `key_3`.
    pub(super) fn write_revision(&self) -> Option<u64> {
        key_revision(self.active.as_ref()?.write_prefix.as_bytes())
    }

    fn mismatch(&self) -> Option<Problem> {
        pair::mismatch(self.active.as_ref()?, self.standby.as_ref()?)
    }

    /// Predicts why the Standby will be unable to decrypt values under the Active's current or next derived key, so
    /// that this is reported before replication has to wait.
    pub(super) async fn predict_problem(&self, link: &Link) -> Result<Option<Problem>, Error> {
        let (Some(active), Some(standby), None) = (&self.active, &self.standby, self.mismatch()) else {
            return Ok(self.mismatch());
        };

        // An older key matters only while a stored value uses it, and that value is then held.
        let written = self.write_revision();
        for key in active.keys.iter().filter(|key| written <= key_revision(key.prefix.as_bytes())) {
            let prefix = key.prefix.as_bytes();
            let (Err(problem), Some(revision)) = (pair::admit(prefix, active, standby), key_revision(prefix))
            else {
                continue;
            };
            if has_bundle(link, Side::Source, revision).await? {
                let problem = self.diagnose(link, prefix, problem).await?;
                if problem.reason != Reason::KeyNotLoaded {
                    return Ok(Some(problem));
                }
            }
        }
        Ok(None)
    }

    /// Refines `problem` for a key that the Standby has not loaded. If the Standby lacks the seed bundle from which the
    /// key is derived, waiting for its servers is futile, and the result says so.
    pub(super) async fn diagnose(
        &self,
        link: &Link,
        value: &[u8],
        problem: Problem,
    ) -> Result<Problem, Error> {
        let Some(revision) = key_revision(value).filter(|_| problem.reason == Reason::KeyNotLoaded) else {
            return Ok(problem);
        };
        if has_bundle(link, Side::Target, revision).await? {
            return Ok(problem);
        }

        let cause = if has_bundle(link, Side::Source, revision).await? {
            "check that replication runs and that no rule ignores the bundle"
        } else {
            "the Active has none either, so rotate it to a deterministic key"
        };
        let message = format!("the Standby has no EtcdKeySeedBundle of revision {revision}; {cause}");
        Ok(Problem { reason: Reason::BundleMissing, message })
    }
}

fn key_unknown(message: String) -> Problem {
    Problem { reason: Reason::KeyUnknown, message }
}

/// Returns the resource that an etcd key belongs to, or `None` for keys that no API server decrypts.
fn resource<'k>(link: &Link, key: &'k [u8]) -> Option<StoredResource<'k>> {
    Some(stored_resource(&link.root, std::str::from_utf8(key).ok()?)?.0).filter(StoredResource::has_api)
}

/// Whether a site's configuration names the resource, directly or by a wildcard.
fn encrypts(keyring: &Keyring, resource: StoredResource<'_>) -> bool {
    let wildcard =
        |name: &str| name.strip_prefix("*.").is_some_and(|group| group == "*" || group == resource.group);
    keyring.resources.iter().any(|name| resource.is(name) || wildcard(name))
}

/// Returns the revision in the name of the key that encrypted `value`, such as 3 for `key_3`.
fn key_revision(value: &[u8]) -> Option<u64> {
    describe(value, &[])?.key_name.strip_prefix("key_")?.parse().ok()
}

/// Reads the keys that a site publishes in its EtcdEncryptionConfig, and that object's revision.
async fn keyring(link: &Link, side: Side) -> Result<(Option<Keyring>, Revision), Error> {
    let Some(item) = link.get(side, link.key(CONFIG)).await? else { return Ok((None, 0)) };
    let config: Json = serde_json::from_slice(&item.value).unwrap_or_default();
    Ok((Keyring::deserialize(&config["status"]["keyring"]).ok(), item.mod_revision))
}

/// Whether a site stores the seed bundle from which the key of this revision is derived.
async fn has_bundle(link: &Link, side: Side, revision: u64) -> Result<bool, Error> {
    let start = link.key(BUNDLES);
    let bundles =
        link.range(side, RangeRequest { end: prefix_end(&start), start, ..RangeRequest::default() }).await?;
    let mut bundles =
        bundles.items.iter().filter_map(|item| serde_json::from_slice::<Json>(&item.value).ok());
    Ok(bundles.any(|bundle| bundle["spec"]["revision"] == revision))
}
