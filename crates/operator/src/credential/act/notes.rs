//! Records who holds a credential, just before a deletion removes the only evidence of that.
//!
//! The pods of a deleted or corrected copy count only if a search has seen that copy, and after a change of leader only
//! if it was among the first 20 holders. If an ExternalSecret is deleted in the foreground, or with its namespace, a
//! mirror can vanish before that search.

use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ApiError, ObjectKey};

use crate::api::cascade::Propagation;
use crate::context::shared::Shared;
use crate::context::view::View;
use crate::credential::ledger::record::{Destination, GENERATOR_STATES, Note, Record};
use crate::credential::ledger::{self, Edit};
use crate::credential::observe::pushed::{PushedCopies, is_copy, may_have, places_of};
use crate::credential::observe::readers::Readers;
use crate::credential::observe::search::Search;
use crate::credential::plan;
use crate::push_record::ledger::Receipt;
use crate::push_record::object::PushSecret;

/// Records in the GeneratorStates of `owner`, which is being deleted, which objects have copies of its target. A
/// mirrored Secret is deleted with its source, and no later search would find its pods.
pub(crate) async fn note_copies(shared: &Shared, owner: &ExternalSecret) -> Result<(), ApiError> {
    let target = owner.target();
    let now = shared.clock.now();

    note_mirrors(shared, owner).await?;

    // Find the owner's GeneratorStates whose revocation will wait for a search of the cluster.
    let states = shared.caches.generator_states.select(&target.namespace, |key, record| {
        let awaits_search = record.reach.is_cluster() && plan::depends_on_holders(record, now);
        (awaits_search && record.owner_uid() == owner.uid).then(|| key.clone())
    });

    // Mark the leaked ones. Only an annotation of the ExternalSecret says which they are, and that is about to go.
    for key in states.iter().filter(|key| ledger::leaked(owner).any(|name| name == key.name)) {
        ledger::write(&shared.api, key, &[Edit::Leaked]).await?;
    }

    // A search for copies needs such a state, the target, and a namespace in which the operator rotates.
    let needs_search = !states.is_empty() && shared.caches.secrets.get(&target).is_some();
    let Some(rotations) = shared.rotations_in(&target.namespace).filter(|_| needs_search) else {
        return Ok(());
    };

    // Find the copies, and write their names into each state.
    let holders = rotations.holders.clone();
    let api = shared.api.clone();
    let find_and_note_copies = async move {
        let copies = Vec::from_iter(holders.copies(&target).await?.into_iter().map(String::from));
        for key in states.iter().filter(|_| !copies.is_empty()) {
            ledger::write(&api, key, &[Edit::Copies(copies.clone())]).await?;
        }
        Ok::<_, ApiError>(())
    };
    if Propagation::shown(&owner.finalizers) != Some(Propagation::Foreground) {
        return find_and_note_copies.await;
    }

    // In a foreground deletion, do that in a separate task. The target then does not wait for the owner's finalizer, so
    // holding the finalizer for the search would only block whoever deletes the owner, such as a deployment tool.
    let key = owner.key.clone();
    tokio::spawn(coffer_runtime::lease::within_term(async move {
        if let Err(error) = find_and_note_copies.await {
            tracing::warn!(external_secret = %key, %error, "cannot note the copies of a deleted target");
        }
    }));
    Ok(())
}

/// Records the mirrors of the target of `owner` in those of its GeneratorStates that have no rotation.
async fn note_mirrors(view: &View, owner: &ExternalSecret) -> Result<(), ApiError> {
    let states = view.caches.generator_states.select(&owner.key.namespace, |key, record| {
        let is_searched =
            record.reach.is_pods() && record.deadline.is_none() && record.owner_uid() == owner.uid;
        is_searched.then(|| (key.clone(), record.clone()))
    });
    for (state, record) in &states {
        let search = Search { view, state, record, destination: record.destination.as_ref(), lost: None };
        let copies = search.mirrors().await.map_err(|error| ApiError::unreachable(error.to_string()))?;
        if copies != record.copy_names {
            ledger::write(&view.api, state, &[Edit::Copies(copies)]).await?;
        }
    }
    Ok(())
}

/// Marks the credentials that the stores may have at `receipts` as left there, because `object` is about to drop those
/// receipts. Nothing else would show these copies afterwards. A rotation has its own search for copies.
///
/// The API server must already show `receipts` as stale or `object` as being deleted. Otherwise two PushSecrets that
/// give up one address could each rely on the other.
pub(crate) async fn leave(view: &View, object: &PushSecret, receipts: &[&Receipt]) -> Result<(), ApiError> {
    if !view.settings.generator_state || !receipts.iter().any(|receipt| is_copy(receipt)) {
        return Ok(());
    }

    let namespace = &object.meta.namespace;
    let copies = PushedCopies::read(view, namespace).await?;
    for found in view.list(GENERATOR_STATES.path(namespace, "", "")).await? {
        let state = Record::of(&found);
        let name = found.metadata.name.as_deref().unwrap_or_default();
        let (Some(Destination::Secret(secret)), Some(note)) = (&state.destination, Note::of(&found)) else {
            continue;
        };
        let holds = |receipt: &&Receipt| {
            receipt.source() == Some(secret)
                && may_have(object, receipt, name, &state)
                && !copies.has_heir(object, receipt, name)
        };
        if state.reach.is_pods() && receipts.iter().any(holds) {
            let edits = [Edit::Note(Note { destination: Destination::Stores, ..note }), Edit::LeftInStore];
            let version = found.metadata.resource_version.as_deref();
            ledger::write_unchanged(&view.api, &ObjectKey::new(namespace, name), version, &edits).await?;
        }
    }
    Ok(())
}

/// Records who has read credentials from the addresses of `receipts`, whose values `object` is about to delete.
/// Nothing else would show those readers afterwards.
pub(crate) async fn note_readers(
    view: &View,
    object: &PushSecret,
    receipts: &[&Receipt],
) -> Result<(), ApiError> {
    let is_generated = |receipt: &Receipt| object.has_generator() || receipt.generation.is_some();
    if !view.settings.generator_state
        || view.caches.generator_states.is_empty()
        || !receipts.iter().any(|receipt| is_generated(receipt) || is_copy(receipt))
    {
        return Ok(());
    }

    let namespace = &object.meta.namespace;
    for found in view.list(GENERATOR_STATES.path(namespace, "", "")).await? {
        let state = Record::of(&found);
        let name = found.metadata.name.as_deref().unwrap_or_default();
        let holds = |receipt: &&Receipt| match &state.destination {
            Some(Destination::Secret(secret)) => {
                receipt.source() == Some(secret) && may_have(object, receipt, name, &state)
            }
            _ => state.owner_uid() == object.meta.uid,
        };
        let places = places_of(view, object, receipts.iter().copied().filter(holds));
        if places.is_empty() || state.reach.is_cluster() || state.deadline.is_some() {
            continue;
        }

        let key = ObjectKey::new(namespace, name);
        let readers = Readers::of(view, &places, (namespace, state.owner_uid()), &state.readers);
        let ids = &readers.ids(Some(&state)) | &state.readers;
        if ids != state.readers {
            let version = found.metadata.resource_version.as_deref();
            ledger::write_unchanged(&view.api, &key, version, &[Edit::Readers(ids)]).await?;
        }
    }
    Ok(())
}
