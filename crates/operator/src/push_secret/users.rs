//! Finds the other PushSecrets and the ExternalSecrets that use an address. It writes nothing.
//!
//! Anybody can name an address, so a PushSecret of another namespace counts only with a receipt: it has pushed there,
//! has found its own value, or relies on the one that it found, as under `IfNotExists`. Until its first push has a
//! result, a deleted PushSecret tries again for at most five minutes, but the removal of an entry does not wait. While
//! it works on the address, a push or a deletion of another namespace waits for at most a minute. If it is held because
//! it has a different value, it does not stop the deletion, and pushes its own value afterwards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::eso::push_secret::{DataTo, store_id};
use coffer_providers::budget::Budget;
use coffer_providers::contract::Find;
use coffer_providers::pattern::NamePattern;
use coffer_resolver::spec::{ExternalSecret, Source};
use coffer_runtime::api::ObjectKey;
use coffer_runtime::informer::Informer;
use coffer_template::Limit;
use futures::future::join_all;

use super::observed::{Target, User, Want};
use super::source;
use super::stores::Stores;
use crate::api::conditions::DELETED;
use crate::push_record::error::{Error, OtherPushSecret};
use crate::push_record::ledger::{Ownership, Receipt};
use crate::push_record::object::PushSecret;

/// How long a deletion waits for the stores of another namespace to resolve addresses. They may have been made to hang.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long after its deletion a PushSecret tries again, while one of another namespace may be about to get a receipt
/// for its addresses.
const CLAIM_PERIOD: Duration = Duration::from_secs(300);

/// Another PushSecret that has written to the address of `target`, preferably one of the same namespace.
pub(super) fn rival(
    cache: &Informer<PushSecret>,
    object: &PushSecret,
    target: &Target,
) -> Option<OtherPushSecret> {
    let rivals = cache.select("", |_, other| {
        // A generator also waits for the receipts that are about to be handed over, so that a rename replaces nothing.
        let hands_over = target.next.generation.is_some() && other.meta.is_deleting() && other.deletes();
        let has_written = |receipt: &Receipt| {
            (hands_over || !receipt.stale)
                && receipt.ownership.is_written()
                && receipt.overlaps(&target.location)
        };
        ((hands_over || object.lives_beside(other)) && other.ledger.near(&target.location).any(has_written))
            .then(|| object.name_of(other))
    });
    rivals.into_iter().max_by_key(|it| it.0.is_some())
}

/// The addresses of other PushSecrets that may be the same as those of `unwanted`, which this one is about to delete.
/// One that has not pushed its spec yet, as during a rename, has no receipts to show that, so its entries are resolved
/// here.
///
/// Anybody can name an address, so a PushSecret of another namespace counts only with a receipt.
pub(super) async fn wants(
    stores: &Stores<'_>,
    cache: &Informer<PushSecret>,
    unwanted: &[Receipt],
) -> Result<Vec<Want>, Error> {
    let object = &stores.object;
    let unwanted_keys = BTreeSet::from_iter(unwanted.iter().map(Receipt::remote_key));
    let mut wants = Vec::new();
    let mut claims = Vec::new();
    for owner in cache.select("", |_, other| object.lives_beside(other).then(|| other.clone())) {
        // Start with those receipts of the other PushSecret, `owner`, that resemble an unwanted one.
        let mut receipts = Vec::from_iter(
            owner.ledger.current().filter(|it| unwanted.iter().any(|own| resembles(own, it))).cloned(),
        );
        let has_complete_receipts = owner.is_synced()
            && !owner.ledger.is_empty()
            && owner.ledger.receipts().all(|it| it.location.is_some());
        let mut entries = owner.spec.iter().flat_map(|spec| &spec.data);
        let names_unwanted_key =
            entries.any(|entry| unwanted_keys.contains(entry.route.remote_ref.remote_key.as_str()));

        // If the receipts do not cover its spec, add the addresses that it intends to write. In this namespace, they
        // are resolved at once, under a budget that limits the work.
        if !has_complete_receipts && owner.meta.namespace == object.meta.namespace {
            let mut theirs = Stores::select(stores.view, owner.clone(), stores.stop);
            let budget = Budget::current().for_rehearsal();
            receipts.extend(budget.clone().scope(Box::pin(intentions(&mut theirs, unwanted))).await);
            // Fail only if that work has timed out waiting for memory, which may pass. Any other limit would stop the
            // push of `owner` too.
            if budget.exceeded() == Some(Limit::Wait) {
                return Err(Limit::Wait.into());
            }
        } else if !has_complete_receipts && (names_unwanted_key || !receipts.is_empty()) {
            claims.push(claims_of(stores, owner.clone(), unwanted));
        }
        wants.extend(receipts.into_iter().map(|receipt| Want { owner: owner.clone(), receipt }));
    }

    // Check all claims at once.
    let claims = join_all(claims).await;
    if stores.stop.is_cancelled() {
        return Err(Error::Stopping);
    }
    // An undecided claim holds up a deleted PushSecret for `CLAIM_PERIOD`. That counts from its own deletion, so no
    // claimant can extend it.
    let claims_deadline = object.meta.deleted_at().and_then(|it| it.checked_add(CLAIM_PERIOD).ok());
    if claims.iter().any(|it| it.is_undecided)
        && claims_deadline.is_some_and(|end| stores.view.clock.now() < end)
    {
        return Err(Error::ClaimPending);
    }
    wants.extend(claims.into_iter().flat_map(|it| it.listed));
    Ok(wants)
}

/// What a PushSecret of another namespace wants besides the addresses in its receipts.
struct Claims {
    /// The entries that ESO has listed, with their addresses.
    listed: Vec<Want>,
    /// Whether its first push has no result yet, or its store was too slow.
    is_undecided: bool,
}

/// Resolves those entries of `owner`, a PushSecret of another namespace, that ESO has listed and that lead to an
/// address of `unwanted`.
async fn claims_of(stores: &Stores<'_>, owner: Arc<PushSecret>, unwanted: &[Receipt]) -> Claims {
    let mut listed = Vec::new();
    let locate = async {
        let mut theirs = Stores::select(stores.view, owner.clone(), stores.stop);
        for receipt in owner.ledger.current().filter(|it| it.location.is_none()) {
            let location = theirs.locate(&receipt.store, &receipt.entry).await.ok();
            if location.as_ref().is_some_and(|at| unwanted.iter().any(|own| own.overlaps(at))) {
                listed.push(Want { owner: owner.clone(), receipt: Receipt { location, ..receipt.clone() } });
            }
        }
    };

    let budget = stores.view.resolver.pool.budget(&owner.meta.namespace);
    let has_timed_out = tokio::select! {
        biased;
        () = budget.scope(Box::pin(locate)) => false,
        () = stores.view.clock.sleep(LOOKUP_TIMEOUT) => true,
    };
    let is_new = owner.ledger.is_empty() && owner.status.conditions.is_empty();
    Claims { listed, is_undecided: has_timed_out || is_new }
}

/// Whether `want` may be for the value of `receipt`. Equal names in other backends are ordinary between namespaces.
pub(super) fn concerns(object: &PushSecret, receipt: &Receipt, want: &Want) -> bool {
    receipt.location.as_ref().is_some_and(|at| want.receipt.overlaps(at))
        || want.owner.meta.namespace == object.meta.namespace && resembles(receipt, &want.receipt)
}

/// Whether two receipts have the same remote key, or addresses that may be aliases.
fn resembles(one: &Receipt, other: &Receipt) -> bool {
    one.remote_key() == other.remote_key()
        || one.location.as_ref().zip(other.location.as_ref()).is_some_and(|(a, b)| a.may_alias(b))
}

/// The receipts that another PushSecret would get if its source had the keys of `unwanted`.
async fn intentions(theirs: &mut Stores<'_>, unwanted: &[Receipt]) -> Vec<Receipt> {
    let owner = theirs.object.clone();
    let source = Arc::new(source::placeholder(unwanted.iter().map(Receipt::source_key)));
    let mut receipts = Vec::from_iter(owner.ledger.current().filter(|it| it.location.is_none()).cloned());
    let named =
        Vec::from_iter(owner.spec.iter().flat_map(|spec| {
            spec.data.iter().cloned().chain(spec.data_to.iter().filter_map(DataTo::bundle))
        }));

    for store in &theirs.selected {
        let entries = theirs.likely_entries(store, &source).await;
        let entries =
            entries.map_or_else(|_| named.clone(), |all| all.into_iter().map(|(entry, _)| entry).collect());
        receipts.extend(
            entries.iter().map(|it| Receipt::new(&store_id(&store.key), it, None, Ownership::Intended)),
        );
    }

    for receipt in &mut receipts {
        receipt.location = theirs.locate(&receipt.store, &receipt.entry).await.ok();
    }
    if !theirs.errors.is_empty() {
        // A store that does not exist yet may lead anywhere.
        receipts.extend(named.iter().map(|it| Receipt::new("", it, None, Ownership::Intended)));
    }
    receipts
}

/// The ExternalSecret that syncs the source Secret of `receipt` from the address to which that is pushed.
pub(super) async fn source_writer(stores: &mut Stores<'_>, receipt: &Receipt) -> Option<Arc<ExternalSecret>> {
    let source = ObjectKey::new(&stores.object.meta.namespace, receipt.source()?);
    let writes =
        |it: &ExternalSecret| it.status.binding == source.name && !it.deleting && it.targets_secret(&source);
    let cache = &stores.view.caches.external_secrets;
    for writer in cache.select(&source.namespace, |_, it| writes(it).then(|| it.clone())) {
        if reads(stores, &writer, receipt).await {
            return Some(writer);
        }
    }
    None
}

/// Finds an ExternalSecret for which the value of `receipt` has to stay. If one syncs the source from this address,
/// the remote value is the original. While the source is missing, any reader counts, and so does the writer of the
/// source.
pub(super) async fn external_secret(
    stores: &mut Stores<'_>,
    receipt: &Receipt,
    lacks_source: bool,
) -> Option<User> {
    let object = stores.object.clone();
    let caches = &stores.view.caches;
    let source =
        ObjectKey::new(&object.meta.namespace, receipt.source().or(object.source_name()).unwrap_or_default());
    let is_missing = lacks_source && caches.secrets.get(&source).is_none();

    for other in caches.external_secrets.select(&source.namespace, |_, it| (!it.deleting).then(|| it.clone()))
    {
        let has_written = !source.name.is_empty() && other.status.binding == source.name;
        let has_deleted = other.status.conditions.iter().any(|it| it.reason == DELETED);
        // A selector's receipt from ESO names no source.
        let may_write = receipt.read_back
            || has_written
            || other.targets_secret(&source)
            || receipt.input.is_none() && object.selects_by_label();
        if is_missing && has_written && !has_deleted
            || (may_write || lacks_source) && reads(stores, &other, receipt).await
        {
            return Some(User::ExternalSecret(other.key.name.clone()));
        }
    }
    None
}

/// Whether `reader` may read the value of `receipt`. An invalid spec or a failing store does not rule that out.
async fn reads(stores: &mut Stores<'_>, reader: &ExternalSecret, receipt: &Receipt) -> bool {
    // With an invalid spec, it counts as a reader if it has ever synced.
    let Ok(spec) = &reader.spec else { return reader.status.refresh_time.is_some() };
    let view = stores.view;
    let pushed = &receipt.entry.route.remote_ref;

    // Collect the store, the remote key and the property of everything that the spec reads.
    let mut reads = Vec::from_iter(
        spec.data
            .iter()
            .map(|it| (it.store.as_deref(), it.remote.remote.key.as_str(), it.remote.property.as_str())),
    );
    let budget = Budget::current().for_rehearsal();
    for from in &spec.data_from {
        match &from.source {
            Source::Extract(read) => reads.push((from.store.as_ref(), &read.remote.key, &read.property)),
            // A `find` counts if its name pattern may match. Its path and tags are ignored: each provider has its own
            // meaning of a path, and only the store knows the tags.
            Source::Find(find) if budget.clone().scope(may_find(find, &pushed.remote_key)).await => {
                reads.push((from.store.as_ref(), &pushed.remote_key, ""));
            }
            _ => {}
        }
    }

    // Keep the reads whose key and property may be the pushed ones. The keys need not be equal, because one of the
    // stores may add a prefix.
    reads.retain(|(_, key, property)| {
        (key.ends_with(&pushed.remote_key) || pushed.remote_key.ends_with(key))
            && (property.is_empty() || pushed.property.is_empty() || *property == pushed.property)
    });

    // Resolve each of those through the reader's store, and compare the address with the receipt's. A store of another
    // provider cannot lead there.
    for (store, key, _) in reads {
        let Some(store) = store.or(spec.store.as_ref()).map(|it| it.key(&reader.key.namespace)) else {
            continue;
        };
        let provider = view.store(&store).and_then(|it| view.resolver.connections.provider(&it).ok());
        if provider.zip(receipt.location.as_ref()).is_some_and(|((it, _), at)| it.key() != at.provider) {
            continue;
        }
        let mut entry = receipt.entry.with_metadata(None);
        key.clone_into(&mut entry.route.remote_ref.remote_key);
        if stores.locate(&store_id(&store), &entry).await.map_or(true, |at| receipt.overlaps(&at)) {
            return true;
        }
    }
    false
}

/// Whether `find` may match `key`. A pattern that is invalid or too expensive does not rule that out.
async fn may_find(find: &Find, key: &str) -> bool {
    let Ok(pattern) = NamePattern::of(find).await else { return true };
    pattern.matches(key).await.unwrap_or(true)
}
