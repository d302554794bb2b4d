//! Gives the search without a rotation what the operator has recorded about a credential.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use async_trait::async_trait;
use coffer_model::ObjectRef;
use coffer_model::annotations::rotation;
use coffer_model::secret::SecretMap;
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_trace::holders::Unlisted;
use coffer_trace::holders::nearby::{Records, Replaced};

use super::readers::Readers;
use crate::context::view::View;
use crate::credential::ledger::record::{Destination, Record, encode_copies};
use crate::credential::ledger::saved::Saved;
use crate::credential::plan::{Hold, Seen};

/// The search for the holders of one replaced credential.
pub(crate) struct Search<'a> {
    pub(crate) view: &'a View,
    pub(crate) state: &'a ObjectKey,
    pub(crate) record: &'a Record,
    pub(crate) destination: Option<&'a Destination>,
    /// The Unix time by which the destination has lost the credential, if that is known but not recorded yet.
    pub(crate) lost: Option<i64>,
}

impl Search<'_> {
    /// Finds a holder, and the copies to record.
    pub(crate) async fn run(&self, readers: &Readers) -> Seen {
        let Self { view, state, record, .. } = *self;
        if let Err(stale) = view.caches.require_current() {
            return Seen { holder: Some(Hold::Stale(stale)), ..Seen::default() };
        }

        let mut credential = self.credential();
        let since = record.replacement.and_then(|it| it.readers_since);
        let secrets = readers.secrets(record);
        credential
            .origins
            .extend(secrets.map(|it| (ObjectRef::new(SECRETS.kind, &it.namespace, &it.name), since)));

        let (holder, copies) = view.nearby.search(&credential, self).await;
        let copies = copies.map(|it| encode_copies(&it, &state.namespace));
        Seen { holder: holder.map(Hold::Nearby), copies, ..Seen::default() }
    }

    /// The recorded copies with the mirrors of the destination, which may still have the credential.
    pub(crate) async fn mirrors(&self) -> Result<Vec<String>, Unlisted> {
        let copies = self.view.nearby.mirrors(&self.credential(), self).await?;
        Ok(encode_copies(&copies, &self.state.namespace))
    }

    /// The credential with its target as the only origin.
    fn credential(&self) -> Replaced {
        let Self { state, record, destination, lost, .. } = *self;
        let target = match destination {
            Some(Destination::Secret(name)) => Some(ObjectRef::new(SECRETS.kind, &state.namespace, name)),
            Some(Destination::Object { kind, name, .. }) => {
                Some(ObjectRef::new(kind, &state.namespace, name))
            }
            Some(Destination::Stores) | None => None,
        };
        Replaced {
            state: state.clone(),
            issued: record.issued_second(),
            origins: Vec::from_iter(target.map(|it| (it, record.replacement.map(|it| it.since)))),
            lost,
            copies: record.copies(&state.namespace),
            was_held: record.awaits_processes(),
            is_deleted: record.deleting,
        }
    }
}

#[async_trait]
impl Records for Search<'_> {
    async fn has_values(&self) -> Result<bool, ApiError> {
        Ok(Saved::read(&self.view.api, self.state).await?.is_some_and(|(it, _)| !it.searchable().is_empty()))
    }

    async fn values(&self) -> Result<BTreeMap<String, SecretMap>, ApiError> {
        Ok(distinct(&Saved::all(&self.view.api, &self.state.namespace).await?))
    }

    fn successors(&self) -> Vec<String> {
        let Self { view, state, record, .. } = *self;
        view.caches.generator_states.select(&state.namespace, |key, it| {
            (it.destination == record.destination && record.issued < it.issued).then(|| key.name.clone())
        })
    }

    fn mirror_sources(&self) -> BTreeMap<ObjectKey, ObjectKey> {
        let secrets = &self.view.caches.secrets;
        BTreeMap::from_iter(
            secrets.select("", |key, it| Some((key.clone(), it.mirror_source.as_deref()?.clone()))),
        )
    }

    fn rereads_files(&self, secret: &ObjectKey) -> bool {
        let writers = self.view.caches.external_secrets.select(&secret.namespace, |_, it| {
            it.targets_secret(secret).then(|| rotation::rereads_files(&it.annotations))
        });
        !writers.is_empty() && !writers.contains(&false)
    }
}

/// The values that identify each credential. What a service returns with several, such as its account's key, does not.
fn distinct(saved: &BTreeMap<String, Saved>) -> BTreeMap<String, SecretMap> {
    let mut credentials =
        BTreeMap::from_iter(saved.iter().map(|(state, it)| (state.clone(), it.searchable())));
    let mut owners = HashMap::<&[u8], BTreeSet<&String>>::new();
    for (state, value) in saved.iter().flat_map(|(state, it)| it.values.values().map(move |it| (state, it))) {
        owners.entry(value.expose()).or_default().insert(state);
    }
    for values in credentials.values_mut() {
        values.retain(|_, value| owners[value.expose()].len() == 1);
    }
    credentials
}
