//! Finds the changes after which new backups would need a key that nobody has saved.
//!
//! A random key exists only on the nodes unless it is escrowed, so a saved copy of the encryption file decrypts nothing
//! in the next backup. A schedule of random keys that already exists is left alone: its owner has accepted that.

use coffer_runtime::api::Api;
use coffer_types::time::Timestamp;
use serde::Deserialize as _;
use serde_json::Value as Json;

use super::Error;
use super::agent::Metrics;
use super::kinds::{Config, get_request};
use super::machine::{Policy, Strategy};
use super::spec::Spec;
use crate::escrow::lease::{NodeEscrow, STALE_AFTER};

/// What a user is about to do.
#[derive(Debug, Clone, Copy)]
pub enum Change<'a> {
    /// Request a rotation under the present settings.
    Rotate,
    /// Apply this EtcdEncryptionConfig.
    Configure(&'a Json),
}

/// Whether `change` leads to a key that is neither escrowed nor derived from a root.
pub async fn outdates_saved_keys(api: &Api, change: Change<'_>, now: Timestamp) -> Result<bool, Error> {
    let current = match Config::get(api).await {
        Err(Error::NotConfigured) => None,
        config => Some(config?),
    };
    let old = current.as_ref().and_then(|config| random_policy(&config.spec));
    if old.as_ref().is_some_and(|old| old.interval.is_some()) {
        return Ok(false);
    }

    let creates_key = match change {
        Change::Rotate => old.is_some(),
        Change::Configure(wanted) => {
            let spec = Spec::deserialize(&wanted["spec"]).map_err(Error::rejected)?;
            random_policy(&spec)
                .is_some_and(|new| new.interval.is_some() || new.starts_rotation_after(old.as_ref()))
        }
    };
    if !creates_key {
        return Ok(false);
    }

    Ok(!has_escrow(api, now).await?)
}

/// Whether some agent keeps an escrow. A restored backup has the Leases of agents that no longer run, so only a renewal
/// since the API server's start counts, if the caller may read that time.
async fn has_escrow(api: &Api, now: Timestamp) -> Result<bool, Error> {
    let metrics = api.client().request_text(get_request("/metrics")?).await.unwrap_or_default();
    let started = Metrics::parse(&metrics).started_micros;
    Ok(NodeEscrow::list(api).await?.iter().any(|escrow| {
        escrow.is_confirmed_within(STALE_AFTER, now)
            && escrow.confirmed_at.is_some_and(|at| started <= at.as_microsecond())
    }))
}

/// The settings, if they are valid and generate random keys.
fn random_policy(spec: &Spec) -> Option<Policy> {
    spec.policy(false).ok().filter(|policy| policy.strategy == Strategy::Random && !spec.follows_kms())
}
