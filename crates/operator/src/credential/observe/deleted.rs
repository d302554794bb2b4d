//! Finds who may still have the credential of a deleted GeneratorState.
//!
//! A rotated credential is revoked once its Secret is gone, no ExternalSecret will create it, no pod uses it, and a
//! search for its saved values has just found no holder. A new Secret of that name with other values does not keep it.

use std::collections::BTreeSet;

use coffer_model::HolderName;
use coffer_model::annotations::MANAGED_LABEL;
use coffer_model::eso::external_secret::Manifest;
use coffer_model::secret::Secret;
use coffer_providers::contract::Relation;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_trace::holders::{Held, Inquiry, Inspection, Sighting, Unlisted};

use super::pushed::PushedCopies;
use super::readers::{self, Lag, Readers};
use super::search::Search;
use crate::credential::holders::MAX_HOLDERS;
use crate::credential::ledger;
use crate::credential::ledger::record::Destination;
use crate::credential::ledger::saved::{Saved, contains};
use crate::credential::ledger::stored::StoredState;
use crate::credential::plan::{Hold, Seen};
use crate::generator::Resolved;
use crate::push_record::object::PUSH_SECRETS;

/// Finds the first holder of a deleted GeneratorState's credential. It checks the destination and its pods, the whole
/// cluster, and the objects that have read the credential from there. `known` has the holders that the last search has
/// named, and is replaced by those that this search finds.
pub(crate) async fn holders(
    stored: &StoredState<'_>,
    saved: Option<&Saved>,
    known: &mut Vec<HolderName>,
) -> Result<Seen, ApiError> {
    // A state without a destination has no owner, so a person has deleted it.
    let Some(destination) = &stored.destination else { return Ok(Seen::default()) };

    if stored.record.awaits_processes() {
        return of_processes(stored).await;
    }

    let mut holder = of_destination(stored, destination, saved).await?;
    if let Some(name) = destination.secret()
        && holder.is_none()
        && stored.record.reach.is_cluster()
    {
        holder = match search(stored, name, saved, known).await {
            // The search takes time, in which the Secret can have been restored.
            None => of_destination(stored, destination, saved).await?,
            found => found,
        };
    }
    match holder {
        Some(_) => Ok(Seen { holder, ..Seen::default() }),
        None => of_readers(stored, destination.secret()).await,
    }
}

/// Finds a running process or a copy that holds a credential which no destination or reader has any more.
pub(crate) async fn of_processes(stored: &StoredState<'_>) -> Result<Seen, ApiError> {
    let readers = readers_of(stored, stored.destination.as_ref().and_then(Destination::secret)).await?;
    Ok(search_of(stored).run(&readers).await)
}

/// The search for the holders of the credential of `stored`, if it has no rotation.
pub(crate) fn search_of<'a>(stored: &'a StoredState<'_>) -> Search<'a> {
    // Unless it has outlasted the state and so was reported as its holder, a target is deleted with its owner. All
    // credentials of a deleted release can then share one search.
    let deleted = stored.object.metadata.deletion_timestamp.as_ref();
    let lost = deleted.filter(|_| stored.progress().reported.is_none()).map(|it| it.0.as_second());
    let destination = stored.destination.as_ref();
    Search { view: stored.shared, state: stored.key, record: &stored.record, destination, lost }
}

/// Whether a pod still uses the credential's Secret. `None` if the pods cannot be listed.
///
/// This ignores whether the operator rotates in the namespace, which can lose its label while its pods run.
pub(crate) async fn has_pods(stored: &StoredState<'_>) -> Option<bool> {
    let Some(Destination::Secret(name)) = &stored.destination else { return Some(false) };
    let secret = stored.sibling_key(name);
    match &stored.shared.settings.rotations {
        Some(rotations) if stored.record.reach.is_cluster() => rotations.holders.is_consumed(&secret).await,
        _ => stored.shared.nearby.was_read(&secret, i64::MIN..=i64::MAX).await.ok(),
    }
}

/// Why the `destination` of a deleted GeneratorState still needs its credential: it exists or will again, its pods run,
/// or a PushSecret has copied it. `None` if it does not.
async fn of_destination(
    stored: &StoredState<'_>,
    destination: &Destination,
    saved: Option<&Saved>,
) -> Result<Option<Hold>, ApiError> {
    let api = &stored.shared.api;
    // Keep the credential if the caches are out of date, or an ExternalSecret will create the destination again.
    if let Err(stale) = stored.shared.caches.require_current() {
        return Ok(Some(Hold::Stale(stale)));
    }
    if stored.writers().await.iter().any(|it| creates(it, destination)) {
        return Ok(Some(Hold::Successor));
    }

    match destination {
        // A PushSecret's stores have it, unless it was withdrawn from all of them and none was left with it. They have
        // it for good if neither a PushSecret nor a deadline is left to end it.
        Destination::Stores if stored.record.withdrawn.is_some() && !stored.record.left => Ok(None),
        Destination::Stores => Ok(Some(Hold::Stores { is_for_good: is_left_in_stores(stored).await? })),
        // A Secret needs it while it exists, and after that while pods use it or a PushSecret's stores have a copy.
        Destination::Secret(name) => {
            match api.get::<Secret>(&SECRETS, &stored.sibling_key(name)).await? {
                // Somebody has created another Secret of this name. The caller's search finds the older pods.
                Some(secret) if is_unrelated(stored, &secret, saved) => {}
                Some(_) => {
                    return Ok(Some(Hold::Target { kind: SECRETS.kind.to_owned(), name: name.clone() }));
                }
                // The caller finds the pods that have started with this credential.
                None if stored.record.reach.is_pods() => {}
                None => match has_pods(stored).await {
                    Some(true) => return Ok(Some(Hold::Pod(name.clone()))),
                    None => return Ok(Some(Hold::Nearby(Unlisted::PROCESSES.into()))),
                    Some(false) => {}
                },
            }
            let copies = PushedCopies::read(stored.shared, &stored.key.namespace).await?;
            Ok(copies.holder(name, &stored.key.name, &stored.record).map(|it| Hold::Pushed(it.to_owned())))
        }
        // Any other target, such as a ConfigMap, needs it while it exists.
        Destination::Object { api_version, kind, name } => {
            let found = stored
                .shared
                .kinds
                .get(api, &Manifest::new(api_version, kind), &stored.sibling_key(name))
                .await;
            match found {
                Err(error) if error.is_not_found() => Ok(None),
                found => {
                    let (_, target) = found?;
                    Ok(target.map(|_| Hold::Target { kind: kind.clone(), name: name.clone() }))
                }
            }
        }
    }
}

/// Whether somebody has created `secret` in the place of the deleted target, with other values.
fn is_unrelated(stored: &StoredState<'_>, secret: &Secret, saved: Option<&Saved>) -> bool {
    let secrets = saved.filter(|it| !it.is_rendered).map(Saved::secrets).unwrap_or_default();
    // The cache has to know the Secret too, because the search uses the cache to tell whether it exists.
    let key = stored.sibling_key(secret.metadata.name.as_deref().unwrap_or_default());
    let cached = stored.shared.caches.secrets.get(&key);
    stored.record.reach.is_cluster()
        && stored.object.metadata.deletion_timestamp <= secret.metadata.creation_timestamp
        && secret.label(MANAGED_LABEL).is_none()
        && cached.is_some_and(|it| !it.managed)
        && !secrets.is_empty()
        && !secrets.into_iter().any(|it| contains(&secret.data, it))
}

/// The name of the GeneratorState of a kept credential that has the same identifier on the same server. Revoking this
/// credential would end that one too.
pub(crate) async fn twin(stored: &StoredState<'_>) -> Result<Option<String>, ApiError> {
    let StoredState { shared, record, .. } = stored;
    // A state without an identifier revokes nothing. One without a destination is a person's explicit request.
    let applies = !stored.spec.state.is_null() && record.destination.is_some();
    let Some(issuer) = stored.issuer().filter(|_| applies) else { return Ok(None) };

    let candidates = shared.caches.generator_states.select(&stored.key.namespace, |key, other| {
        // If several twins are deleted together, the one that was issued last is revoked.
        let outlives = !other.deleting || record.deadline.is_some() || record.issued < other.issued;
        let is_kept = other.deadline.is_none() && !other.is_copy && outlives;
        (other.mark == record.mark && is_kept && key != stored.key).then(|| key.clone())
    });

    for key in candidates {
        let other =
            ledger::get(shared, &key).await?.and_then(|it| Resolved::recorded(shared, &it.spec["resource"]));
        let is_same_server = |other: Resolved| {
            other.resource == issuer.resource || issuer.relation(&other) != Relation::Unrelated
        };
        if other.is_some_and(is_same_server) {
            return Ok(Some(key.name));
        }
    }
    Ok(None)
}

/// Whether `object` will create `destination` again. Its consumers then outlast the gap, as in a rename.
fn creates(object: &ExternalSecret, destination: &Destination) -> bool {
    let policy = object.spec.as_deref().ok().map(|spec| spec.target.creation);
    Destination::target_of(object) == *destination
        && policy.is_some_and(|it| !matches!(it, CreationPolicy::Merge | CreationPolicy::None))
}

/// Whether the ExternalSecret or PushSecret that has issued the credential is gone, and none has taken its place.
pub(crate) async fn is_orphaned(stored: &StoredState<'_>) -> Result<bool, ApiError> {
    match (&stored.destination, &stored.record.owner) {
        (None, _) => Ok(false),
        (Some(Destination::Stores), Some((name, _))) => {
            Ok(stored.shared.look_up(&PUSH_SECRETS, &stored.sibling_key(name)).await?.is_none())
        }
        _ => Ok(stored.writers().await.is_empty()),
    }
}

/// Whether neither a deadline nor a PushSecret is left that could end the credential.
async fn is_left_in_stores(stored: &StoredState<'_>) -> Result<bool, ApiError> {
    match &stored.record.owner {
        _ if stored.record.deadline.is_some() => Ok(false),
        Some((name, _)) => {
            Ok(stored.shared.look_up(&PUSH_SECRETS, &stored.sibling_key(name)).await?.is_none())
        }
        None => Ok(true),
    }
}

/// Searches the cluster for the values that the deleted Secret `name` had.
async fn search(
    stored: &StoredState<'_>,
    name: &str,
    saved: Option<&Saved>,
    known: &mut Vec<HolderName>,
) -> Option<Hold> {
    let Some(saved) = saved else {
        return (stored.record.needs_search && !stored.record.is_saved_first).then_some(Hold::LostValues);
    };
    let Some(rotations) = stored.shared.rotations_in(&stored.key.namespace) else {
        return Some(Hold::NotSearched);
    };

    let deleted = stored.object.metadata.deletion_timestamp.as_ref();
    let mut earlier = BTreeSet::from_iter(known.iter().cloned());
    earlier.extend(stored.record.copy_names.iter().cloned().map(HolderName::from));
    let inquiry = Inquiry {
        secret: stored.sibling_key(name),
        since: deleted.map_or(stored.shared.clock.now(), |time| time.0),
        rereads_files: false,
        is_urgent: false,
        is_cut_over: false,
        awaited_server: None,
        known: Vec::from_iter(earlier),
        issued: vec![saved.values.clone()],
        hand_made: Vec::new(),
        ignored: Vec::new(),
        is_deleted: stored.shared.caches.secrets.get(&stored.sibling_key(name)).is_none_or(|it| it.managed),
    };
    match Inspection::new(&rotations.holders, inquiry).search().await {
        Sighting::Nobody { .. } | Sighting::Untried => None,
        Sighting::Held(Held { first, mut names, .. }) => {
            names.truncate(MAX_HOLDERS);
            *known = names;
            Some(Hold::Found(first))
        }
    }
}

async fn readers_of(stored: &StoredState<'_>, secret: Option<&str>) -> Result<Readers, ApiError> {
    let StoredState { shared, key, record, .. } = stored;
    let copies = PushedCopies::read(shared, &key.namespace).await?;
    Ok(Readers::find(shared, &copies, (&key.namespace, record.owner_uid()), secret, &[], &record.readers))
}

/// Looks for the ExternalSecrets and the processes that have read the credential, which neither `secret` nor any store
/// has now.
async fn of_readers(stored: &StoredState<'_>, secret: Option<&str>) -> Result<Seen, ApiError> {
    let StoredState { shared, key, record, .. } = stored;
    let readers = readers_of(stored, secret).await?;
    let held = |hold| Seen { holder: Some(hold), ..Seen::default() };
    let seen = match readers.lag(record) {
        // The search of the cluster has covered the processes.
        Lag::None if record.reach.is_cluster() => Seen::default(),
        Lag::None => search_of(stored).run(&readers).await,
        Lag::Undated => held(Hold::Readers),
        Lag::Behind(reader) => held(Hold::Reader {
            target: reader.clone(),
            who: readers::describe(reader, &key.namespace),
            outlives_namespace: !shared.is_terminating(&reader.namespace).await,
        }),
    };
    Ok(Seen { readers: Some(&readers.ids(Some(record)) | &record.readers), ..seen })
}
