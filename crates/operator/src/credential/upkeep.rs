//! Keeps what is [`Saved`] for a credential complete and current.

use std::time::Duration;

use coffer_model::annotations::rotation::{self, Rotation};
use coffer_model::secret::Secret;
use coffer_resolver::stores::SavedLogin;
use coffer_runtime::api::{ApiError, CONFIG_MAPS, SECRETS};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value as Json;

use super::case::Case;
use crate::context::schedule;
use crate::generated::provenance::Provenance;
use crate::generated::{Record, writer};
use crate::generator_state::{Holder, Note};
use crate::internal;
use crate::saved::Saved;

/// How often the copy of the administrator's login is brought up to date.
const LOGIN_REFRESH: Duration = Duration::from_secs(300);

/// Returns what is saved, if the values of the credential are known.
pub(super) async fn save(case: &Case<'_>) -> Result<Option<Saved>, ApiError> {
    let Some(note) = Note::of(case.object) else { return Ok(None) };
    // The generators that save nothing have only this copy in memory.
    for name in &note.logins {
        case.shared.resolver.connections.remember_credential(&case.beside(name)).await;
    }
    if !is_wanted(case) {
        return Ok(None);
    }

    let (mut saved, secret) = match Saved::read(&case.shared.api, case.key).await? {
        Some((saved, secret)) => (saved, Some(secret)),
        None => match recover(case).await? {
            Some(saved) => (saved, None),
            None => return Ok(None),
        },
    };
    copy_login(case, &note, &mut saved.login).await?;
    let owner = case
        .state
        .owner
        .as_ref()
        .and_then(|(name, _)| case.shared.caches.external_secrets.get(&case.beside(name)));
    let labels = owner.map(|it| case.shared.own_labels_for(&it)).unwrap_or_default();
    saved.write(&case.shared.api, case.key, &case.state.uid, secret.as_ref(), &labels).await;
    Ok(Some(saved))
}

/// The time until [`save`] has to run again.
pub(super) fn next(case: &Case<'_>, note: &Note, is_saved: bool) -> Option<Duration> {
    if is_wanted(case) && !is_saved {
        // No event of the state tells when the companion has its values.
        let created = case.object.metadata.creation_timestamp.as_ref()?.0;
        return Some(
            schedule::span(created, case.shared.clock.now()).clamp(Duration::from_secs(1), LOGIN_REFRESH),
        );
    }
    (!note.logins.is_empty()).then_some(LOGIN_REFRESH)
}

fn is_wanted(case: &Case<'_>) -> bool {
    !case.state.is_copy
        && case.issuer().is_some_and(|it| it.is_ours(case.shared) && it.is_saved(case.state.is_traced))
}

/// An object that has been deleted keeps its last copy.
async fn copy_login(case: &Case<'_>, note: &Note, login: &mut SavedLogin) -> Result<(), ApiError> {
    let api = &case.shared.api;
    for name in &note.logins {
        if let Some(secret) = api.get::<Secret>(&SECRETS, &case.beside(name)).await? {
            let mut copy = Secret::new(&case.key.namespace, name);
            copy.data = secret.data;
            copy.metadata.labels = secret.metadata.labels;
            login.secrets.insert(name.clone(), copy);
        }
    }
    for name in authorities(&case.spec.resource) {
        if let Some(map) = api.get::<ConfigMap>(&CONFIG_MAPS, &case.beside(name)).await? {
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
async fn recover(case: &Case<'_>) -> Result<Option<Saved>, ApiError> {
    let Some(Holder::Secret(target)) = &case.holder else { return Ok(None) };
    let sections = match Record::read(&case.shared.api, &case.beside(target)).await {
        Err(internal::Error::Api(_, error)) => return Err(error),
        record => record.map(|it| it.sections).unwrap_or_default(),
    };
    let own =
        sections.into_values().filter_map(|it| it.current).flat_map(|it| it.entries).find(|entry| {
            !entry.opaque && entry.credential.as_ref().is_some_and(|it| it.state == case.key.name)
        });
    match own {
        Some(entry) => Ok(Some(Saved { values: entry.values, ..Saved::default() })),
        None => from_companion(case).await,
    }
}

/// The record of a target has only its current values.
async fn from_companion(case: &Case<'_>) -> Result<Option<Saved>, ApiError> {
    let Some((owner, _)) = &case.state.owner else { return Ok(None) };
    let companion =
        case.shared.api.get::<Secret>(&SECRETS, &case.beside(&rotation::companion(owner))).await?;
    let Some(companion) = companion else { return Ok(None) };
    let generations = Rotation::of(&companion.metadata).unwrap_or_default().generations;
    let Some(generation) = generations.iter().rfind(|it| it.states.contains(&case.key.name)) else {
        return Ok(None);
    };

    let mut target = Secret::new(&case.key.namespace, owner);
    target.data = generation.values(&companion.data);
    target.metadata.annotations = Some(generation.annotations.clone());
    let issued = || {
        let owner = case.shared.caches.external_secrets.get(&case.beside(owner))?;
        let (index, _) =
            generation.credentials()?.entries.into_iter().find(|(_, it)| it.state == case.key.name)?;
        let sources = writer::sources(owner.spec.as_deref().ok()?);
        let source = sources.iter().find(|it| it.index.to_string() == index)?;
        Provenance::of(&target, &owner)?.recover(source, &target)
    };
    // A key that has none of the issued values unchanged may have one in another form, which a search must not miss.
    let saved = match issued().filter(|(_, keys)| target.data.keys().all(|it| keys.contains(it))) {
        Some((values, _)) => Saved { values, ..Saved::default() },
        None => Saved { values: target.data, is_rendered: true, ..Saved::default() },
    };
    Ok(Some(saved).filter(|it| !it.values.is_empty()))
}
