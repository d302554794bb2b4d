//! Proves that the Standby can read what it stores, by reading through its API server.
//!
//! Equal bytes in both stores prove nothing about keys that Coffer cannot compare, such as those in a KMS. So the
//! newest value under each key is read as a client would read it. `pair`, `check` and `failover` all use [`prove`].
//!
//! A server caches the data keys of a KMS, and so still reads while its plugin is down, but only until it restarts.
//! The proof therefore includes the server's own check of its plugins.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_crypto::kms::EncryptedObject;
use coffer_crypto::{ENCRYPTED_PREFIX, Provider, describe};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, Resource, SECRETS};
use coffer_runtime::pages::Pages;
use coffer_store::kv::{KeyValue, Revision};
use coffer_types::time::Clock;
use serde::Serialize;
use serde::de::IgnoredAny;

use super::diff::Cursor;
use super::{Error, Link, Rules, Side, printable};
use crate::kms_health::KmsHealth;
use crate::pair::key_label;
use crate::rotation::{KMS_HEALTHY, report};

/// How often the objects for a test read on the Standby are chosen, if one changes before its API server has read it.
const ATTEMPTS: usize = 3;
/// How long a promotion without the Active waits for the list of Secrets.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

const KMS_FAILURE: &str = "The Standby's KMS does not work, so its API server can read Secrets only until it \
    restarts. For the cause, run on each of its servers: kubectl get --raw /readyz/kms-providers";

/// Whether the Standby's API server decrypts what the Standby stores.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase", tag = "result")]
pub(super) enum Readability {
    /// There was no API server to query, or nothing to read.
    #[default]
    NotTested,
    /// The server has returned a value under each encryption key.
    Proven,
    /// The caller's role may not read the values, or the health of their KMS is unknown.
    NotChecked { cause: String },
    /// The server has failed to return these values.
    Failed { values: Vec<Unreadable> },
    /// The Standby has values under a KMS, and the server's check of its plugins fails.
    KmsUnavailable,
}

/// A Secret or ConfigMap that the Standby's API server has failed to read in a test of its encryption keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Unreadable {
    /// The value's key in etcd.
    pub(super) key: String,
    /// A sentence that names the object, the encryption key and the API server's error.
    message: String,
}

impl Readability {
    /// Returns the reason why the Standby must not be promoted, if the test has found one.
    pub(super) fn failure(&self) -> Option<String> {
        match self {
            Self::Failed { values } => {
                Some(Vec::from_iter(values.iter().map(|value| value.message.as_str())).join("\n"))
            }
            Self::KmsUnavailable => Some(KMS_FAILURE.to_owned()),
            Self::NotTested | Self::Proven | Self::NotChecked { .. } => None,
        }
    }

    /// What to do about a failure that stops a planned failover.
    pub(super) fn advice(&self) -> &'static str {
        if *self == Self::KmsUnavailable {
            "start the Standby's plugin or unseal the KMS, and repeat the command; if the failover cannot wait for \
             that, shut the Active down and add --active-lost"
        } else {
            "give the Standby the Active's provider name and every version of its key, check that its KMS plugin \
             runs if it has one, and repeat the command"
        }
    }

    /// Returns a note for the user if the test was not possible.
    pub(super) fn caveat(&self) -> Option<String> {
        let Self::NotChecked { cause } = self else { return None };
        Some(format!("Whether the Standby can read its Secrets was not checked: {cause}"))
    }
}

/// An object that is read through the Standby's API server, as a test for all others of its resource under the same
/// encryption key.
struct Sample {
    resource: &'static Resource,
    /// The object, as `NAMESPACE/NAME`.
    name: String,
    key: Vec<u8>,
    revision: Revision,
    encryption_key: String,
    is_under_kms: bool,
}

/// Tests whether the Standby can decrypt what it stores, by reading the newest Secret and the newest encrypted
/// ConfigMap under each encryption key through its API server.
pub(super) async fn prove(link: &Link, rules: &Rules, standby: &Api) -> Result<Readability, Error> {
    for _ in 0..ATTEMPTS {
        let samples = samples(link, rules).await?;
        let needs_kms = samples.iter().any(|sample| sample.is_under_kms);
        let Some(reads) = read_samples(link, standby, samples).await? else { continue };
        if !needs_kms || reads.failure().is_some() {
            return Ok(reads);
        }

        let kms = check_kms(standby, &*link.clock).await?;
        return Ok(if reads == Readability::Proven || kms.failure().is_some() { kms } else { reads });
    }
    Err(ApiError::unreachable("the Standby's newest Secrets were deleted before they could be read").into())
}

/// Whether the Standby stores a Secret or ConfigMap under a KMS.
pub(super) async fn needs_kms(link: &Link, rules: &Rules) -> Result<bool, Error> {
    Ok(samples(link, rules).await?.iter().any(|sample| sample.is_under_kms))
}

/// Queries the server's readiness check of its KMS plugins. The key manager, if there is one, knows the other servers'.
async fn check_kms(standby: &Api, clock: &dyn Clock) -> Result<Readability, ApiError> {
    match KmsHealth::read(standby.client(), clock).await {
        Ok(KmsHealth::Works) if has_failing_node(standby, clock).await => Ok(Readability::KmsUnavailable),
        Ok(KmsHealth::Works) => Ok(Readability::Proven),
        Ok(KmsHealth::Fails) => Ok(Readability::KmsUnavailable),
        Ok(KmsHealth::Absent) => {
            Ok(Readability::NotChecked { cause: "its /readyz checks no KMS".to_owned() })
        }
        Err(error) if matches!(error.code, 403 | 404) => {
            Ok(Readability::NotChecked { cause: error.to_string() })
        }
        Err(error) => Err(ApiError::unreachable(format!("cannot check the Standby's KMS: {error}"))),
    }
}

async fn has_failing_node(standby: &Api, clock: &dyn Clock) -> bool {
    let Ok(Some(status)) = report::status(standby).await else { return false };
    status.is_current(clock.now())
        && status
            .conditions
            .iter()
            .any(|condition| condition.kind == KMS_HEALTHY && condition.status == "False")
}

/// Reads each sample through the Standby's API server.
///
/// Returns `None` if a sample has changed or disappeared meanwhile, so that the store must be sampled again.
async fn read_samples(
    link: &Link,
    standby: &Api,
    samples: Vec<Sample>,
) -> Result<Option<Readability>, Error> {
    let mut readability = if samples.is_empty() { Readability::NotTested } else { Readability::Proven };
    let mut values = Vec::new();
    for Sample { resource, name, key, revision, encryption_key, .. } in samples {
        let (namespace, object) = name.split_once('/').unwrap_or_default();
        let cause = match standby.get::<IgnoredAny>(resource, &ObjectKey::new(namespace, object)).await {
            Ok(Some(_)) => continue,
            Ok(None) => match link.get(Side::Target, key.clone().into()).await? {
                Some(stored) if stored.mod_revision == revision => {
                    "its API server does not find it".to_owned()
                }
                _ => return Ok(None),
            },
            Err(error) if error.code == 403 => {
                readability = Readability::NotChecked { cause: error.to_string() };
                continue;
            }
            Err(error) if error.code == 500 => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        let kind = resource.kind;
        let message =
            format!("The Standby cannot read the {kind} {name}, which is under {encryption_key}: {cause}");
        values.push(Unreadable { key: printable(&key), message });
    }
    Ok(Some(if values.is_empty() { readability } else { Readability::Failed { values } }))
}

/// Finds the newest Secret and the newest encrypted ConfigMap under each encryption key in the target.
async fn samples(link: &Link, rules: &Rules) -> Result<Vec<Sample>, Error> {
    let mut newest = BTreeMap::<_, Sample>::new();
    for (path, resource) in [("secrets/", &SECRETS), ("configmaps/", &CONFIG_MAPS)] {
        let mut cursor = Cursor::new(Side::Target, rules.span(path), link.target_revision().await?);
        while let Some(KeyValue { key, value, mod_revision: revision, .. }) = cursor.next(link).await? {
            if path != "secrets/" && !value.starts_with(ENCRYPTED_PREFIX) {
                continue;
            }
            let encryption_key = match kms_key_id(&value) {
                Some(id) => format!("{} with the key ID {id:?}", key_label(&value)),
                None => key_label(&value),
            };

            // The sites can have different keys of one name, so the Standby's own values prove nothing for copies.
            let group = (path, rules.copies(&key), encryption_key.clone());
            if newest.get(&group).is_none_or(|sample| sample.revision < revision) {
                let name = printable(&key[link.root.len() + path.len()..]);
                let is_under_kms = value.starts_with(b"k8s:enc:kms:");
                let key = key.to_vec();
                newest.insert(group, Sample { resource, name, key, revision, encryption_key, is_under_kms });
            }
        }
    }
    Ok(newest.into_values().collect())
}

/// The key ID of a value that a KMS v2 plugin has encrypted.
pub(super) fn kms_key_id(value: &[u8]) -> Option<String> {
    let stored_under = describe(value, &[]).filter(|under| under.provider == Provider::KmsV2)?;
    let prefix_length = Provider::KmsV2.prefix().len() + stored_under.key_name.len() + 1;
    Some(EncryptedObject::decode(value.get(prefix_length..)?).ok()?.source.key_id)
}

/// Returns a warning unless the Standby lists all its Secrets. This test needs no access to etcd.
pub(super) async fn list_warning(standby: &Api, clock: &dyn Clock) -> Option<String> {
    let list = async {
        let path = SECRETS.path("", "", "") + "?limit=500";
        let mut pages = Pages::new(standby.client(), path).metadata_only(true);
        while pages.next::<IgnoredAny>().await?.is_some() {}
        Ok::<_, ApiError>(())
    };
    let cause = tokio::select! {
        result = list => match result.err()? {
            error if error.code == 403 => return Readability::NotChecked { cause: error.to_string() }.caveat(),
            error => error.to_string(),
        },
        () = clock.sleep(LIST_TIMEOUT) => format!("the list took more than {} s", LIST_TIMEOUT.as_secs()),
    };
    Some(format!("The Standby does not list its Secrets, so it may lack one of their keys: {cause}"))
}

/// Returns a warning if the Standby's KMS does not work. It never fails, so it cannot stop an unplanned promotion.
pub(super) async fn kms_warning(standby: &Api, clock: &dyn Clock) -> Option<String> {
    check_kms(standby, clock).await.map_or_else(|error| Some(error.to_string()), |kms| kms.failure())
}
