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
use super::pair::{self, Keyring, Problem, Reason, key_label};
use super::rules::{BUNDLES, CONFIG};
use super::{Error, Link, Side};

/// The evidence that the Standby can decrypt a value.
#[derive(Clone)]
#[non_exhaustive]
pub enum KeyProof {
    /// The check values that the encryption managers of both sites publish.
    Published,
    /// A trial decryption with the Standby's configuration, which the function loads.
    Decryption(Arc<dyn Fn() -> Result<Transformers, String> + Send + Sync>),
    /// None: every value is copied.
    Assumed,
}

/// A view of both sites' keys.
pub(super) struct Gate {
    pub(super) active: Option<Keyring>,
    pub(super) standby: Option<Keyring>,
    /// The revision of the object that `standby` came from.
    revision: Revision,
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

    /// Fails a transaction if the Standby has withdrawn a key since this view was read.
    pub(super) fn unchanged(&self, link: &Link) -> Compare {
        Compare::ModRevision(link.key(CONFIG), self.revision)
    }

    /// The index of the first change that must be held back, and why.
    pub(super) fn first_held(&self, link: &Link, changes: &[Change]) -> Option<(usize, Problem)> {
        let held =
            |change: &Change| self.admit(link, Side::Source, &change.key, change.value.as_ref()?).err();
        changes.iter().enumerate().find_map(|(index, change)| Some((index, held(change)?)))
    }

    /// Whether the Standby can read a value that an API server of the site `writer` stored.
    pub(super) fn admit(&self, link: &Link, writer: Side, key: &[u8], value: &[u8]) -> Result<(), Problem> {
        let unknown = |message| Err(Problem { reason: Reason::KeyUnknown, message });
        let Some(resource) = resource(link, key) else { return Ok(()) };
        match &self.transformers {
            None if matches!(link.proof, KeyProof::Assumed) => return Ok(()),
            None => {}
            Some(Err(error)) => return unknown(error.clone()),
            Some(Ok(_)) if self.decrypt(link, key, value).is_some() => return Ok(()),
            Some(Ok(_)) => {
                let label = key_label(value);
                return unknown(format!("the Standby's configuration cannot read {resource} under {label}"));
            }
        }
        let writer = match writer {
            Side::Source => &self.active,
            Side::Target => &self.standby,
        };
        let (encrypted, reason) = (value.starts_with(ENCRYPTED_PREFIX), Reason::KeyNotLoaded);
        match (writer, &self.standby) {
            (_, Some(standby)) if !encrypted && encrypts(standby, resource) && !standby.holds("", "") => {
                let message = format!("the Standby has no identity provider to read plaintext {resource}");
                Err(Problem { reason, message })
            }
            _ if !encrypted && self.awaits_standby(resource) => unknown(format!(
                "the Standby has not published whether it can read plaintext {resource}; \
                 run `coffer keys run` and its agents there, or use --encryption-provider-config"
            )),
            _ if !encrypted => Ok(()),
            (Some(writer), Some(standby)) if encrypts(standby, resource) => {
                pair::admit(value, writer, standby)
            }
            (Some(_), Some(_)) => Err(self.mismatch().unwrap_or_else(|| Problem {
                reason,
                message: format!("the Standby's API servers do not decrypt {resource}"),
            })),
            (_, standby) => unknown(format!(
                "the {} publishes no keys; run `coffer keys run` on both sites, or use --encryption-provider-config",
                if standby.is_none() { "Standby" } else { "Active" }
            )),
        }
    }

    /// Whether the Standby's file is still unknown and may lack an identity provider for the resource.
    fn awaits_standby(&self, resource: StoredResource<'_>) -> bool {
        let managed = self.active.is_some() || self.standby.is_some();
        let likely_encrypted = (managed && resource == StoredResource::SECRETS)
            || self.active.as_ref().is_some_and(|active| encrypts(active, resource));
        likely_encrypted && self.standby.as_ref().is_none_or(|standby| standby.resources.is_empty())
    }

    /// The plaintext, if the Standby's configuration is available and yields an object.
    pub(super) fn decrypt(&self, link: &Link, key: &[u8], value: &[u8]) -> Option<SecretBytes> {
        let (of, transformers) = (resource(link, key)?, self.transformers.as_ref()?.as_ref().ok()?);
        let plain = transformers.transformer_for(of.group, of.resource).from_storage(value, key).ok()?.bytes;
        // With a wrong AES-CBC key, one value in 255 has valid padding.
        let unauthenticated = value.starts_with(coffer_crypto::Provider::AesCbc.prefix().as_bytes());
        (!unauthenticated || coffer_types::codec::identity::identity(plain.expose()).is_ok()).then_some(plain)
    }

    /// The UIDs in a value that is not encrypted, or can be decrypted.
    pub(super) fn lineage(&self, link: &Link, key: &[u8], value: &[u8]) -> Option<Lineage> {
        Lineage::of(value).or_else(|| Lineage::of(self.decrypt(link, key, value)?.expose()))
    }

    /// The revision of the Active's write key.
    pub(super) fn write_revision(&self) -> Option<u64> {
        key_revision(self.active.as_ref()?.write_prefix.as_bytes())
    }

    fn mismatch(&self) -> Option<Problem> {
        pair::mismatch(self.active.as_ref()?, self.standby.as_ref()?)
    }

    /// Finds a problem that will hold values back once the Active writes with a key that it has derived.
    pub(super) async fn foresee(&self, link: &Link) -> Result<Option<Problem>, Error> {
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

    /// Distinguishes a key that is still being deployed from one that the Standby cannot derive.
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

/// `None` for keys that no API server decrypts.
fn resource<'k>(link: &Link, key: &'k [u8]) -> Option<StoredResource<'k>> {
    Some(stored_resource(&link.root, std::str::from_utf8(key).ok()?)?.0).filter(StoredResource::has_api)
}

fn encrypts(keyring: &Keyring, resource: StoredResource<'_>) -> bool {
    let wildcard =
        |name: &str| name.strip_prefix("*.").is_some_and(|group| group == "*" || group == resource.group);
    keyring.resources.iter().any(|name| resource.is(name) || wildcard(name))
}

fn key_revision(value: &[u8]) -> Option<u64> {
    describe(value, &[])?.key_name.strip_prefix("key_")?.parse().ok()
}

async fn keyring(link: &Link, side: Side) -> Result<(Option<Keyring>, Revision), Error> {
    let Some(item) = link.get(side, link.key(CONFIG)).await? else { return Ok((None, 0)) };
    let config: Json = serde_json::from_slice(&item.value).unwrap_or_default();
    Ok((Keyring::deserialize(&config["status"]["keyring"]).ok(), item.mod_revision))
}

async fn has_bundle(link: &Link, side: Side, revision: u64) -> Result<bool, Error> {
    let start = link.key(BUNDLES);
    let bundles =
        link.range(side, RangeRequest { end: prefix_end(&start), start, ..RangeRequest::default() }).await?;
    let mut bundles =
        bundles.items.iter().filter_map(|item| serde_json::from_slice::<Json>(&item.value).ok());
    Ok(bundles.any(|bundle| bundle["spec"]["revision"] == revision))
}
