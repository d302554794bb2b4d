//! Completes the receipts of ESO, of earlier releases and of backups. No generated value changes through an import.

use std::sync::Arc;

use coffer_model::hash::{json_hash, metadata_hash, text_hash};
use coffer_resolver::spec::calls_random_function;
use coffer_types::time::Timestamp;
use serde::Deserialize;
use serde_json::json;

use crate::api::object::FORCE_SYNC;
use crate::context::view::View;
use crate::push_record::generation::GenerationStamp;
use crate::push_record::ledger::{Ownership, Receipt};
use crate::push_record::object::PushSecret;

/// Stands for a request that has yet to be served. As the name of a generator, it matches none.
const OUTDATED: &str = "outdated";

/// What earlier releases record about a generated value.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Origin {
    /// A digest of the force-sync annotations, or [`OUTDATED`].
    forced: String,
    once: bool,
    due: Option<i64>,
    expires: Option<i64>,
}

/// `object` with receipts of the present form. They have to be saved, so that the next edit can be told from its spec.
pub(super) async fn import(view: &View, object: Arc<PushSecret>) -> Arc<PushSecret> {
    let is_restored = object.is_restored();
    let is_ours = |it: &Receipt| view.store(&object.store_key(&it.store)).is_none_or(|it| view.is_ours(&it));
    let old =
        Vec::from_iter(object.ledger.receipts().filter(|it| is_ours(it) && (is_restored || is_earlier(it))));
    let (Ok(spec), false) = (&object.spec, old.is_empty()) else { return object };
    let is_generated = object.has_generator()
        || match &spec.template {
            Some(template) if calls_random_function(template, None) => true,
            Some(template) if template.sources().next().is_some() => {
                Box::pin(view.resolver.reads_random_text(&object.meta.namespace, template)).await
                    != Some(false)
            }
            _ => false,
        };
    let generation = generation(&object, view.clock.now());
    let mut imported = PushSecret::clone(&object);
    for mut receipt in old.into_iter().cloned() {
        if is_earlier(&receipt) {
            let origin = origin(&receipt);
            if is_generated && !receipt.stale || origin.is_some() {
                let Origin { due, expires, .. } = origin.unwrap_or_default();
                let id = if receipt.stale { 0 } else { generation.id };
                receipt.generation = Some(GenerationStamp { id, due, expires, ..generation.clone() });
            }
            if object.is_synced() && !receipt.stale {
                receipt.request.clone_from(&object.request);
            }
            // Its entry was removed under deletionPolicy None.
            if receipt.earlier.contains_key("exempt") {
                receipt.ownership = Ownership::Skipped;
            }
            receipt.read_back |= receipt.earlier.contains_key("readBackUnknown");
            receipt.earlier.clear();
        }
        // The store may have newer values than the backup.
        receipt.input.iter_mut().filter(|_| is_restored).for_each(|input| input.version.clear());
        imported.ledger.put(receipt);
    }
    Arc::new(imported)
}

fn is_earlier(receipt: &Receipt) -> bool {
    let is_bare =
        receipt.generation.is_none() && receipt.store_version.is_none() && receipt.request.is_none();
    !receipt.earlier.is_empty()
        || is_bare && matches!(receipt.ownership, Ownership::Legacy | Ownership::Uncertain)
}

fn origin(receipt: &Receipt) -> Option<Origin> {
    Origin::deserialize(receipt.earlier.get("origin")?).ok()
}

/// The values in the stores count as made by the present manifest at the last push, unless a force-sync is newer.
fn generation(object: &PushSecret, now: Timestamp) -> GenerationStamp {
    let mut generation = object.fresh_generation(object.pushed().unwrap_or(now));
    let (meta, origins) = (&object.meta, Vec::from_iter(object.ledger.current().filter_map(origin)));
    let forced = FORCE_SYNC.map(|name| meta.annotations.get(name));
    let digest =
        forced.iter().any(Option::is_some).then(|| text_hash(&json!(forced).to_string())[..12].to_owned());
    let is_unserved =
        |it: &Origin| it.forced == OUTDATED || digest.as_ref().is_some_and(|now| *now != it.forced);
    // ESO's status shows a force-sync only if it is all that was added.
    let was_added = |name: &&str| {
        let mut earlier = meta.annotations.clone();
        earlier.remove(*name).is_some()
            && object.status.synced_resource_version.ends_with(&metadata_hash(&meta.labels, &earlier))
    };
    // The receipt of a periodic random template has no origin, but a digest of each such annotation.
    let digests = Vec::from_iter(
        FORCE_SYNC.iter().filter_map(|it| Some(json_hash(&json!(meta.annotations.get_key_value(*it)?)))),
    );
    let mut recipes = object.ledger.current().filter_map(|it| it.earlier.get("recipe")?.as_str());
    let is_new = recipes.any(|recipe| digests.iter().any(|it| !recipe.contains(&it[..8])));
    if origins.iter().any(is_unserved) || origins.is_empty() && (is_new || FORCE_SYNC.iter().any(was_added)) {
        OUTDATED.clone_into(&mut generation.generator);
    }
    if origins.iter().any(|it| it.once) {
        (generation.interval, generation.replaces) = (0, false);
    }
    generation
}
