//! Gives the entries of upstream and of earlier releases what a receipt says about its settings, so that only a later
//! request replaces their values.
//!
//! Their status shows whether the object was edited since its last push, but not how. Such an edit asks for nothing,
//! because it may be of a label or the deletion policy.

use coffer_model::eso::push_secret::{Spec, UpdatePolicy};
use coffer_model::hash::metadata_hash;

use super::PushSecret;
use super::ledger::{Ledger, Record};
use super::once::{UNKNOWN_SETTINGS, without_settings};
use super::ownership::Standing;
use crate::object::FORCE_SYNC;
use crate::view::View;

/// Whether it has nothing but its entry. One that was handed over with a proof has a version.
fn is_bare(record: &Record) -> bool {
    matches!(record.standing, Standing::Legacy | Standing::Uncertain)
        && (record.origin.is_none() && record.recipe.is_none())
        && (record.input.is_none() && record.version.is_none())
}

impl PushSecret {
    /// The ledger with those settings, if the status lacks them. A push that was never complete protects nothing.
    pub(super) fn inherited(&self, view: &View) -> Option<Ledger> {
        let spec = self.spec.as_ref().ok().filter(|_| self.origin.is_some() || self.writes_once())?;
        let (generation, metadata) = self.status.synced_resource_version.split_once('-')?;
        let is_ours = |it: &Record| view.store(&self.store_key(&it.store)).is_none_or(|it| view.is_ours(&it));
        let bare = Vec::from_iter(self.ledger.records().filter(|it| is_bare(it) && is_ours(it)));
        if bare.is_empty() {
            return None;
        }
        let (has_spec, is_forced) =
            (generation == self.meta.generation.to_string(), self.is_forced_since(metadata));
        let origin = self.origin.clone().map(|mut origin| {
            if is_forced {
                origin.unforce();
            }
            if is_forced || !has_spec && !self.has_recorded_entries(spec) {
                origin.unsettle();
            }
            origin
        });
        let recipe = self.recipe().map(|now| match (is_forced, has_spec) {
            (true, _) => UNKNOWN_SETTINGS.to_owned(),
            (false, true) => now.clone(),
            (false, false) => without_settings(now),
        });
        let mut ledger = self.ledger.clone();
        for (index, record) in bare.into_iter().enumerate() {
            let origin = origin.clone().map(|it| it.in_run(self.inherited_run(spec, index)));
            ledger.put(Record { origin, recipe: recipe.clone(), ..record.clone() });
        }
        // The standing of an entry under IfNotExists has to be saved too, because an edit would hide it.
        let is_new =
            ledger.records().ne(self.ledger.records()) || ledger.encode() != self.status.synced_push_secrets;
        is_new.then_some(ledger)
    }

    /// A copy with another `ledger`.
    pub(super) fn with_ledger(&self, ledger: Ledger) -> Self {
        Self { ledger, ..self.clone() }
    }

    /// Whether force-sync is all that was added to the labels and annotations with the hash `metadata`.
    fn is_forced_since(&self, metadata: &str) -> bool {
        FORCE_SYNC.iter().any(|name| {
            let mut earlier = self.meta.annotations.clone();
            earlier.remove(*name).is_some() && metadata_hash(&self.meta.labels, &earlier) == metadata
        })
    }

    /// Whether `spec.data` has gained and lost no entry, as far as the records show.
    fn has_recorded_entries(&self, spec: &Spec) -> bool {
        let recorded = || self.ledger.records().map(|record| &record.entry.route);
        let listed = || spec.data.iter().map(|entry| &entry.route);
        listed().all(|route| recorded().any(|it| it == route))
            && (!spec.data_to.is_empty() || recorded().all(|route| listed().any(|it| it == route)))
    }

    /// The generator's run that made the value with this `index`, or "" if that is unknown.
    fn inherited_run(&self, spec: &Spec, index: usize) -> String {
        let is_unfinished = self.has_failed() && self.status.synced_resource_version != self.version();
        match self.pushed() {
            // A push that has failed may have replaced only some of the values, so none is known to match another.
            _ if is_unfinished && spec.update_policy == UpdatePolicy::Replace => {
                format!("unfinished-{index}")
            }
            Some(time) if !self.has_failed() && !self.seeds() => time.to_string(),
            _ => String::new(),
        }
    }
}
