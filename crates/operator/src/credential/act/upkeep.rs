//! Keeps what is [`Saved`] for a credential complete and current.

use std::time::Duration;

use coffer_model::annotations::rotation;
use coffer_model::secret::Secret;
use coffer_resolver::stores::SavedLogin;
use coffer_runtime::api::{ApiError, CONFIG_MAPS, SECRETS};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value as Json;

use crate::context::schedule;
use crate::credential::ledger;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;
use crate::credential::ledger::record::{Destination, Note};
use crate::credential::ledger::saved::{self, Saved};
use crate::credential::ledger::stored::StoredState;
use crate::generated::Record;
use crate::generated::provenance::Provenance;
use crate::internal;

/// How often the saved copy of a generator's administrator login is brought up to date. A revocation uses that copy if
/// the original is deleted.
const LOGIN_REFRESH: Duration = Duration::from_secs(300);

/// Saves what a later revocation needs: the credential's values, and a current copy of the administrator's login with
/// which its generator connects. Returns what is saved, or `None` if this credential saves nothing or its values are
/// not known.
pub(crate) async fn save(stored: &StoredState<'_>) -> Result<Option<Saved>, ApiError> {
    let Some(note) = Note::of(stored.object) else { return Ok(None) };
    // Cache the administrator's Secrets in memory. A generator that saves nothing has no other copy.
    for name in &note.logins {
        stored.shared.resolver.connections.remember_credential(&stored.sibling_key(name)).await;
    }
    if !is_wanted(stored) && !lacks_values(stored) {
        return Ok(None);
    }

    let (mut saved, secret) = match Saved::read(&stored.shared.api, stored.key).await? {
        Some((saved, secret)) => (saved, Some(secret)),
        None => match recover(stored).await? {
            Some(saved) => (saved, None),
            None => return Ok(None),
        },
    };
    if is_wanted(stored) {
        copy_login(stored, &note, &mut saved.login).await?;
    }

    let owner = stored.record.owner.as_ref();
    let owner =
        owner.and_then(|(name, _)| stored.shared.caches.external_secrets.get(&stored.sibling_key(name)));
    let labels = owner.map(|it| stored.shared.own_labels_for(&it)).unwrap_or_default();
    saved.write(&stored.shared.api, stored.key, &stored.record.uid, secret.as_ref(), &labels).await;
    Ok(Some(saved))
}

/// Saves the values of a credential that was issued before its owner had `coffer.dev/retire`. Without them, a Grafana
/// token would be revoked when a store delivers it instead of its generator.
pub(crate) async fn save_missing_values(owner: Owner<'_>, name: &str) -> Result<(), ApiError> {
    let shared = owner.shared;
    let key = owner.sibling_key(name);
    if owner.saved(name).await?.is_none()
        && let Some(object) = ledger::get(shared, &key).await?
        && let stored = StoredState::new(shared, &key, &object)
        && let Some(saved) = recover(&stored).await?
    {
        saved.write(&shared.api, &key, &stored.record.uid, None, &shared.own_labels_for(owner.object)).await;
    }
    Ok(())
}

/// The time until [`save`] has to run again, to save missing values or to update the copy of the administrator's login.
pub(crate) fn next(stored: &StoredState<'_>, note: &Note, is_saved: bool) -> Option<Duration> {
    let is_recent = |issued| schedule::span(issued, stored.shared.clock.now()) < LOGIN_REFRESH;
    if !is_saved && is_wanted(stored) || lacks_values(stored) && stored.record.issued.is_some_and(is_recent) {
        // The state gets no watch event when the companion receives its values, so this polls with a growing pause.
        let created = stored.object.metadata.creation_timestamp.as_ref()?.0;
        return Some(
            schedule::span(created, stored.shared.clock.now()).clamp(Duration::from_secs(1), LOGIN_REFRESH),
        );
    }
    (!note.logins.is_empty()).then_some(LOGIN_REFRESH)
}

/// Whether this operator keeps what is saved for the credential current. Any other has only the values of its issue.
fn is_wanted(stored: &StoredState<'_>) -> bool {
    !stored.record.is_copy
        && stored
            .issuer()
            .is_some_and(|it| it.is_ours(stored.shared) && stored.record.reach.saves_login_of(&it))
}

/// Whether a Secret may have the credential now, and its values were not saved at its issue.
fn lacks_values(stored: &StoredState<'_>) -> bool {
    let StoredState { shared, key, record, destination, .. } = stored;
    let is_current = record.replacement.is_none() && record.deadline.is_none() && !record.deleting;
    is_current
        && !record.is_copy
        && matches!(destination, Some(Destination::Secret(_)))
        && shared.caches.secrets.get(&saved::key(key)).is_none()
        && stored.issuer().is_some_and(|it| it.is_ours(shared))
}

/// Updates `login` from the administrator's Secrets and the CA ConfigMaps. The copy of a deleted object is kept.
async fn copy_login(stored: &StoredState<'_>, note: &Note, login: &mut SavedLogin) -> Result<(), ApiError> {
    let api = &stored.shared.api;
    for name in &note.logins {
        if let Some(secret) = api.get::<Secret>(&SECRETS, &stored.sibling_key(name)).await? {
            let mut copy = Secret::new(&stored.key.namespace, name);
            copy.data = secret.data;
            copy.metadata.labels = secret.metadata.labels;
            login.secrets.insert(name.clone(), copy);
        }
    }
    for name in authorities(&stored.spec.resource) {
        if let Some(map) = api.get::<ConfigMap>(&CONFIG_MAPS, &stored.sibling_key(name)).await? {
            login.config_maps.insert(name.to_owned(), map.data.unwrap_or_default());
        }
    }
    Ok(())
}

/// The names of the ConfigMaps that a generator takes a CA from.
fn authorities(generator: &Json) -> Vec<&str> {
    let provider = &generator["caProvider"];
    let own = provider["name"].as_str().filter(|_| provider["type"] == CONFIG_MAPS.kind);
    generator.as_object().into_iter().flat_map(|it| it.values()).flat_map(authorities).chain(own).collect()
}

/// Recovers the values that were not saved at their issue, such as those of an earlier release or an adopted lease.
async fn recover(stored: &StoredState<'_>) -> Result<Option<Saved>, ApiError> {
    let Some(Destination::Secret(target)) = &stored.destination else { return Ok(None) };
    let sections = match Record::read(&stored.shared.api, &stored.sibling_key(target)).await {
        Err(internal::Error::Api(_, error)) => return Err(error),
        record => record.map(|it| it.sections).unwrap_or_default(),
    };
    let own = sections.into_values().filter_map(|it| it.current).flat_map(|it| it.entries).find(|entry| {
        !entry.opaque && entry.credential.as_ref().is_some_and(|it| it.state == stored.key.name)
    });
    match own {
        Some(entry) => Ok(Some(Saved { values: entry.values, ..Saved::default() })),
        None => from_companion(stored).await,
    }
}

/// Recovers the values from the owner's companion, which also has earlier generations. If the generator's output cannot
/// be extracted, this returns the rendered values of the generation.
async fn from_companion(stored: &StoredState<'_>) -> Result<Option<Saved>, ApiError> {
    let Some((owner, _)) = &stored.record.owner else { return Ok(None) };
    let companion =
        stored.shared.api.get::<Secret>(&SECRETS, &stored.sibling_key(&rotation::companion(owner))).await?;
    let Some(companion) = companion.and_then(|it| Companion::read(&it).ok()) else { return Ok(None) };
    let generations = &companion.record.generations;
    let Some(generation) = generations.iter().rfind(|it| it.states.contains(&stored.key.name)) else {
        return Ok(None);
    };

    let mut target = Secret::new(&stored.key.namespace, owner);
    target.data = companion.values(generation).cloned().unwrap_or_default();
    target.metadata.annotations = Some(generation.annotations.clone());
    let issued = || {
        let owner = stored.shared.caches.external_secrets.get(&stored.sibling_key(owner))?;
        let (index, _) =
            generation.credentials()?.entries.into_iter().find(|(_, it)| it.state == stored.key.name)?;
        let (values, keys) = Provenance::of(&target, &owner)?.recover_at(&index, &target)?;
        let issued = Saved { values, ..Saved::default() };
        // Another key may have an issued value in another form, which a search must not miss. A credential without
        // a rotation only has to be recognized.
        let is_recognized = stored.record.reach.is_pods() && issued.recognized_secrets().next().is_some();
        (is_recognized || target.data.keys().all(|it| keys.contains(it))).then_some(issued)
    };
    let saved = issued().unwrap_or(Saved { values: target.data, is_rendered: true, ..Saved::default() });
    Ok(Some(saved).filter(|it| !it.values.is_empty()))
}
