//! Finds who may still have the credential of a deleted GeneratorState.

use std::collections::BTreeSet;

use coffer_model::eso::external_secret::Manifest;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ApiError, SECRETS};
use serde::de::IgnoredAny;
use serde_json::json;

use super::case::Case;
use super::decide::Hold;
use crate::context::shared::{FIELD_MANAGER, Shared};
use crate::generator::readers::{self, Lag, Readers};
use crate::generator_state::{self, GENERATOR_STATES, Holder};
use crate::holders::{Inquiry, MAX_HOLDERS, Sighting};
use crate::push_record::copies::Copies;
use crate::push_record::object::PUSH_SECRETS;
use crate::saved::Saved;

/// The copies that the target had when its ExternalSecret was deleted, with commas between them.
const COPIES: &str = "coffer.dev/copies";

/// Notes the copies of the target of `owner`, which is being deleted. A mirror goes with its source, and no later
/// search would find its pods.
pub(crate) async fn note_copies(shared: &Shared, owner: &ExternalSecret) -> Result<(), ApiError> {
    let target = owner.target();
    let states = shared.caches.generator_states.select(&target.namespace, |key, state| {
        (state.is_traced && state.issuer() == owner.uid).then(|| key.clone())
    });
    let has_target = shared.caches.secrets.get(&target).is_some();
    let Some(rotations) = shared.rotations_in(&target.namespace).filter(|_| has_target && !states.is_empty())
    else {
        return Ok(());
    };
    let copies = rotations.holders.copies(&target).await?;
    if copies.is_empty() {
        return Ok(());
    }

    let patch = json!({"metadata": {"annotations": {COPIES: copies.join(",")}}});
    for key in &states {
        shared.api.merge_patch::<IgnoredAny>(&GENERATOR_STATES, key, "", &patch, FIELD_MANAGER).await?;
    }
    Ok(())
}

pub(super) enum Look {
    /// `None` if nobody has the credential.
    Done(Option<Hold>),
    /// There are readers. The state was changed to record them, and its event continues the work.
    Noted,
}

/// `known` has the holders that the last search has named, and gets those of this one.
pub(super) async fn find(
    case: &Case<'_>,
    saved: Option<&Saved>,
    known: &mut Vec<String>,
) -> Result<Look, ApiError> {
    // It has no owner, so a person has deleted it.
    let Some(holder) = &case.holder else { return Ok(Look::Done(None)) };
    if let Some(hold) = of_destination(case, holder).await? {
        return Ok(Look::Done(Some(hold)));
    }
    let Holder::Secret(name) = holder else { return of_readers(case, None).await };
    if case.state.is_traced {
        let hold = match search(case, name, saved, known).await {
            // The search takes time, in which the Secret can have been restored.
            None => of_destination(case, holder).await?,
            hold => hold,
        };
        if hold.is_some() {
            return Ok(Look::Done(hold));
        }
    }
    of_readers(case, Some(name)).await
}

/// Whether the credential is retired when unused, and a pod still uses its Secret. That does not depend on the
/// namespaces of rotations, because a namespace can lose its label while its pods run. `None` if that is unknown.
pub(super) async fn has_pods(case: &Case<'_>) -> Option<bool> {
    match (&case.shared.settings.rotations, &case.holder) {
        (Some(rotations), Some(Holder::Secret(name))) if case.state.is_traced => {
            rotations.holders.is_consumed(&case.beside(name)).await
        }
        _ => Some(false),
    }
}

async fn of_destination(case: &Case<'_>, holder: &Holder) -> Result<Option<Hold>, ApiError> {
    let api = &case.shared.api;
    if let Err(stale) = case.shared.caches.require_current() {
        return Ok(Some(Hold::Stale(stale)));
    }
    if case.writers().await.iter().any(|it| creates(it, holder)) {
        return Ok(Some(Hold::Successor));
    }
    match holder {
        Holder::Stores if case.state.withdrawn.is_some() && !case.state.left => Ok(None),
        Holder::Stores => Ok(Some(Hold::Stores { is_for_good: is_left_in_stores(case).await? })),
        Holder::Secret(name) => {
            if api.get::<IgnoredAny>(&SECRETS, &case.beside(name)).await?.is_some() {
                return Ok(Some(Hold::Target { kind: SECRETS.kind.to_owned(), name: name.clone() }));
            }
            match has_pods(case).await {
                Some(true) => return Ok(Some(Hold::Pod(name.clone()))),
                None => return Ok(Some(Hold::UnknownPods)),
                Some(false) => {}
            }
            let copies = Copies::read(case.shared, &case.key.namespace).await?;
            Ok(copies.holder(name, &case.key.name, &case.state).map(|it| Hold::Pushed(it.to_owned())))
        }
        Holder::Object { api_version, kind, name } => {
            let found =
                case.shared.kinds.get(api, &Manifest::new(api_version, kind), &case.beside(name)).await;
            match found {
                Err(error) if error.is_not_found() => Ok(None),
                found => Ok(found?.1.map(|_| Hold::Target { kind: kind.clone(), name: name.clone() })),
            }
        }
    }
}

/// Whether `object` will write `holder` again, so that its readers outlast a gap, as in a rename.
fn creates(object: &ExternalSecret, holder: &Holder) -> bool {
    let policy = object.spec.as_deref().ok().map(|spec| spec.target.creation);
    Holder::target_of(object) == *holder
        && policy.is_some_and(|it| !matches!(it, CreationPolicy::Merge | CreationPolicy::None))
}

/// Whether neither a deadline nor a PushSecret is left that could end the credential.
async fn is_left_in_stores(case: &Case<'_>) -> Result<bool, ApiError> {
    match &case.state.owner {
        _ if case.state.deadline.is_some() => Ok(false),
        Some((name, _)) => Ok(case.shared.look_up(&PUSH_SECRETS, &case.beside(name)).await?.is_none()),
        None => Ok(true),
    }
}

/// Searches the cluster for the values that the deleted Secret `name` had.
async fn search(case: &Case<'_>, name: &str, saved: Option<&Saved>, known: &mut Vec<String>) -> Option<Hold> {
    let Some(saved) = saved else {
        return (case.state.needs_search && !case.state.is_saved_first).then_some(Hold::LostValues);
    };
    let Some(rotations) = case.shared.rotations_in(&case.key.namespace) else {
        return Some(Hold::NotSearched);
    };

    let deleted = case.object.metadata.deletion_timestamp.as_ref();
    let noted = case.object.metadata.annotations.as_ref().and_then(|it| it.get(COPIES));
    let mut earlier = BTreeSet::from_iter(known.iter().cloned());
    earlier.extend(noted.into_iter().flat_map(|names| names.split(',')).map(str::to_owned));
    let inquiry = Inquiry {
        secret: case.beside(name),
        since: deleted.map_or(case.shared.clock.now(), |time| time.0),
        rereads_files: false,
        is_urgent: false,
        is_cut_over: false,
        known: Vec::from_iter(earlier),
        issued: vec![saved.values.clone()],
        is_deleted: true,
    };
    match rotations.holders.inspect(inquiry).search().await {
        Sighting::Nobody { .. } | Sighting::Untried => None,
        Sighting::Holders { obstacle, mut names } | Sighting::Stuck { obstacle, mut names } => {
            names.truncate(MAX_HOLDERS);
            *known = names;
            Some(Hold::Found(obstacle))
        }
    }
}

/// Looks for the ExternalSecrets that have read the credential, which neither `secret` nor any store has now.
async fn of_readers(case: &Case<'_>, secret: Option<&str>) -> Result<Look, ApiError> {
    let Case { shared, key, state, .. } = case;
    let copies = Copies::read(shared, &key.namespace).await?;
    let readers =
        Readers::find(shared, &copies, (&key.namespace, state.issuer()), secret, &[], &state.readers);
    let ids = readers.ids(Some(state));
    let patch = match readers.lag(state) {
        Lag::None => return Ok(Look::Done(None)),
        Lag::Behind(reader) if ids.is_subset(&state.readers) => {
            let who = readers::describe(reader, &key.namespace);
            let outlives_namespace = !shared.is_terminating(&reader.namespace).await;
            return Ok(Look::Done(Some(Hold::Reader { who, outlives_namespace })));
        }
        Lag::Behind(_) => json!({}),
        Lag::Undated => generator_state::withdrawal_patch(shared.clock.now()),
    };
    case.patch(generator_state::with_readers(patch, &(&ids | &state.readers))).await?;
    Ok(Look::Noted)
}
