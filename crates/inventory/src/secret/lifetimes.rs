//! When the credentials in a Secret expire, and what is known about their predecessors.
//!
//! A companion is the Secret in which the operator keeps a rotation's record and the earlier generations of its
//! target.

use std::collections::HashMap;

use coffer_model::Object;
use coffer_model::annotations::credentials::{Credential, Credentials, Term};
use coffer_model::annotations::rotation::{COMPANION_TYPE, Fate, Rotation};
use coffer_model::eso::generator::{GROUP, VERSION};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{ObjectKey, Resource};
use coffer_types::time::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Client, Error};
use serde::Serialize;

use super::Secret;
use crate::input::{self, InputKind};
use crate::kinds::EXTERNAL_SECRETS;
use crate::{list, text};

const GENERATOR_STATES: Resource = Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");
/// The most companions that are read for one Secret. In practice, fewer ExternalSecrets write to one target.
const MAX_COMPANIONS: usize = 16;

/// The expiry and the earlier generations of the credentials in one Secret.
#[derive(Default)]
pub struct Lifetimes {
    /// The earliest expiry of any of the credentials, in Unix seconds.
    pub expires: Option<i64>,
    pub companions: Vec<Companion>,
    /// The values of the generations that are not retired yet.
    pub retained: Vec<SecretMap>,
    /// The companions that could not be read.
    pub unread: Vec<String>,
}

impl Lifetimes {
    /// Reads the expiry that `secret` states, and each companion that it names, with one request for each.
    pub async fn read(client: &Client, secret: &Secret) -> Result<Self, Error> {
        let mut found = Self { expires: stated_expiry(&secret.metadata), ..Self::default() };
        if !lease_states(secret).is_empty() {
            let renewed = Renewals::read(client, &secret.key().namespace).await.expiry(secret);
            found.expires = found.expires.into_iter().chain(renewed).min();
        }
        let names = Credentials::all(&secret.metadata).map(|record| record.companion);
        for name in names.filter(|name| input::is_name(name)).take(MAX_COMPANIONS) {
            let key = ObjectKey::new(secret.key().namespace, name);
            let companion = match Secret::get(client, InputKind::Secret, &key).await {
                Err(Error::Api(status)) if status.code == 403 => None,
                other => other?,
            };
            let companion = companion.filter(|it| it.secret_type == COMPANION_TYPE);
            let Some((record, companion)) = companion.and_then(|it| Some((Companion::of(&it)?, it))) else {
                found.unread.push(key.name);
                continue;
            };

            found.expires = found.expires.into_iter().chain(record.expires).min();
            // A generation whose revocation is unconfirmed is marked as unused too, and may still have holders.
            let verified = record.rotation.verified;
            let unretired = record
                .rotation
                .previous()
                .iter()
                .filter(|it| it.fate != Fate::Unused || verified <= it.number);
            found.retained.extend(unretired.map(|it| it.values(&companion.data)));
            found.companions.push(record);
        }
        Ok(found)
    }

    /// The entries of `current` that differ from a retained generation, and so have come from a rotation. If no
    /// earlier values are known, it returns all of them.
    pub fn new_values(&self, current: &SecretMap) -> SecretMap {
        let earlier = Vec::from_iter(self.retained.iter().filter(|it| !it.is_empty()));
        let mut new = current.clone();
        new.retain(|key, value| earlier.is_empty() || earlier.iter().any(|it| it.get(key) != Some(value)));
        new
    }

    /// Whether the current values of each rotation have passed a login check.
    pub fn has_logged_in(&self) -> bool {
        !self.companions.is_empty()
            && self.companions.iter().all(|it| it.rotation.current().is_some_and(|it| it.logged_in))
    }
}

/// What a companion adds to the report on its target.
#[derive(Clone)]
pub struct Companion {
    pub target: ObjectKey,
    /// The name of the ExternalSecret.
    pub owner: String,
    pub rotation: Rotation,
    /// When the current generation was created, in Unix seconds, and the evidence for that.
    pub created: Option<(i64, Basis)>,
    pub expires: Option<i64>,
    /// Whether an undo has delivered the current generation.
    pub is_undone: bool,
}

impl Companion {
    /// Reads a companion from the metadata of `secret`. Returns `None` if that has no record of a rotation.
    pub fn of(secret: &Secret) -> Option<Self> {
        let rotation = Rotation::of(&secret.metadata)?;
        let created = rotated(&rotation);
        let is_undone = rotation.previous().last().is_some_and(|replaced| replaced.undone.is_some());
        let rotation = rotation.without_digests();

        let target = ObjectKey::new(secret.key().namespace, &rotation.target);
        let mut owners = secret.metadata.owner_references.iter().flatten();
        let owner =
            owners.find(|it| it.kind == EXTERNAL_SECRETS.kind).map_or(&target.name, |it| &it.name).clone();
        Some(Self { target, owner, rotation, created, is_undone, expires: stated_expiry(&secret.metadata) })
    }
}

/// The present expiries of leases in Unix seconds, by their GeneratorStates.
#[derive(Default)]
pub struct Renewals(HashMap<ObjectKey, i64>);

impl Renewals {
    /// Lists the GeneratorStates of `namespace`, or of all if that is "". A caller who may not do so learns no expiry.
    pub async fn read(client: &Client, namespace: &str) -> Self {
        let mut found = HashMap::new();
        let mut add = |Object { metadata, .. }| {
            let term = Term::of(&metadata);
            let key =
                ObjectKey::new(metadata.namespace.unwrap_or_default(), metadata.name.unwrap_or_default());
            found.extend(term.map(|it| (key, it.expires.as_second())));
        };
        let path = format!("{}?{}", GENERATOR_STATES.path(namespace, "", ""), list::PAGED);
        _ = list::each(client, &path, &mut add).await;
        Self(found)
    }

    /// The earliest expiry of the leases that the operator renews for `secret` without a companion.
    pub fn expiry(&self, secret: &Secret) -> Option<i64> {
        lease_states(secret).iter().filter_map(|it| self.0.get(it)).min().copied()
    }
}

/// The GeneratorStates of the leases that the operator renews for a Secret without a companion.
fn lease_states(secret: &Secret) -> Vec<ObjectKey> {
    let records = Credentials::all(&secret.metadata).filter(|it| it.companion.is_empty());
    let leases = records.flat_map(|it| it.entries.into_values()).filter(Credential::is_renewed);
    leases.map(|it| ObjectKey::new(secret.key().namespace, it.state)).collect()
}

/// The earliest expiry of a credential that the annotations of a Secret or its companion state, in Unix seconds. It
/// leaves out the leases that are renewed, because their companion or their GeneratorState has the present expiry.
pub(crate) fn stated_expiry(metadata: &ObjectMeta) -> Option<i64> {
    let entries = Credentials::all(metadata).flat_map(|record| record.entries.into_values());
    let own = entries.filter(|it| !it.is_renewed()).filter_map(|it| Some(it.term?.expires));
    let renewed = Rotation::of(metadata).and_then(|record| record.current()?.expires);
    own.chain(renewed).min().map(Timestamp::as_second)
}

/// The message for a credential that has expired, or `None` before its `expiry`. To expire soon is normal.
pub fn finding(expiry: i64, now: Timestamp) -> Option<String> {
    let age = now.as_second() - expiry;
    (0 <= age).then(|| format!("the credential expired {} ago", text::span(age)))
}

/// The evidence of a credential's age.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Basis {
    /// The time is that at which the store created the version.
    Store,
    /// The time is that at which Coffer saw the value change.
    Record,
    /// The time is that at which the certificate or token says that it was issued.
    Value,
    /// The time is that of a write which has changed only this key.
    Write,
    /// The time is that of the Secret's last write, so the value is at least that old.
    #[default]
    AtLeast,
}

/// When a rotation created the current values, in Unix seconds, and the evidence for that. An undo can restore
/// values that are older than the record's history, and then the time is only a bound.
pub fn rotated(record: &Rotation) -> Option<(i64, Basis)> {
    let current = record.current()?;
    match current.created() {
        Some(time) => Some((time.as_second(), Basis::Record)),
        None if current.restores.is_some() => {
            Some((record.history.first()?.delivered.as_second(), Basis::AtLeast))
        }
        None => None,
    }
}
