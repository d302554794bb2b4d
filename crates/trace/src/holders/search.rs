//! The repeated search for the holders of the earlier values of one Secret.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_inventory::consumers::settings::FileReads;
use coffer_inventory::verdict::Verdict;
use coffer_model::annotations::rotation::Rotation;
use coffer_model::{HolderName, ObjectRef};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_types::terminal::printable;
use coffer_types::time::{SignedDuration, Timestamp};

use super::trouble::Trouble;
use super::{Held, Holder, HolderSearch, Inquiry, Sighting, StaleCopy, findings, names, searching};
use crate::evaluate::facts::Trace;
use crate::output::finding::{Finding, Part, Severity};
use crate::output::standing::Outlook;
use crate::report::gather;
use crate::search::copies::isolation::HiddenCopies;
use crate::search::copies::values::ValueSearch;
use crate::search::copies::values::whole::CopiedValue;
use crate::search::holders::unchecked::Acknowledgement;
use crate::search::options::Options;

/// How long a deployment tool may take to write a new value into the objects that it generates, before the rotation
/// counts as stuck.
const RENDERING: SignedDuration = SignedDuration::from_hours(1);

/// The search for one rotation's holders, with what its earlier runs have found.
pub(super) struct Search {
    holders: HolderSearch,
    secret: ObjectKey,
    since: Timestamp,
    /// The options of each trace. They cache the copies that earlier traces have found.
    options: Options,
    /// Further copies of the Secret whose pods have to be checked: a renamed target, and those that an earlier operator
    /// process has found.
    known: Vec<ObjectRef>,
    /// The stale copies that the last successful trace has found.
    pub(super) stale_copies: Vec<StaleCopy>,
    pub(super) trouble: Trouble,
}

impl Search {
    pub(super) fn new(holders: HolderSearch, inquiry: Inquiry) -> Self {
        let mut options = searching(
            holders.options_in(&inquiry.secret.namespace),
            &inquiry.secret.name,
            inquiry.rereads_files,
        );
        options.rotation_start = Some(inquiry.since);
        options.value_search = Some(Arc::new(
            ValueSearch::new(Vec::new()).with_issued(inquiry.issued).ignoring(inquiry.ignored),
        ));
        if inquiry.is_deleted {
            options.deleted = Some(inquiry.secret.clone());
            // An acknowledged holder takes a new value by itself, but here it gets none.
            options.acknowledged.retain(Acknowledgement::is_of_list);
        }

        let known = inquiry.known.iter().filter_map(|it| names::locate(it, &inquiry.secret.namespace));
        if let Some(isolation) = &mut options.isolation {
            isolation.hand_made = inquiry.hand_made;
            let secrets = known.clone().filter(|it| it.kind == SECRETS.kind);
            isolation.known = secrets.filter_map(|it| Some(ObjectKey::new(it.namespace?, it.name))).collect();
        }
        Self {
            holders,
            known: known.filter(|it| names::input(it).is_some()).collect(),
            secret: inquiry.secret,
            since: inquiry.since,
            options,
            stale_copies: Vec::new(),
            trouble: Trouble::default(),
        }
    }

    /// Traces the Secret once, and reports who may still hold its earlier values.
    pub(super) async fn run(&mut self) -> Sighting {
        let trace = match self.holders.passes.trace(self.secret.clone(), self.options.clone()).await {
            Ok(trace) => trace,
            Err(error) => {
                return Sighting::Held(self.held(
                    Holder::Unknown(error.message),
                    Outlook::Open,
                    &Trace::default(),
                ));
            }
        };
        // The trace evaluates the copies that it lists, and knows their acknowledgements.
        self.known.retain(|known| trace.copies.iter().all(|it| it.traced.object != *known));
        self.stale_copies = findings::stale_copies(&trace);
        let hidden = self.holders.hidden.note(&trace);

        // The deployment tool's time counts from the start of the rotation, so a further generation does not extend
        // it.
        let start = trace.rotations.iter().filter_map(Rotation::started).min().unwrap_or(self.since);
        let may_render = trace.is_rendered && self.holders.clock.now().duration_since(start) < RENDERING;
        if let Some((holder, outlook)) = findings::obstacle(&trace, may_render) {
            let mut reads = findings::stale_reads(&trace);
            if reads.is_some() && self.unlisted_copy(&hidden).await.is_some() {
                reads = None;
            }
            return Sighting::Held(Held { reads, ..self.held(holder, outlook, &trace) });
        }
        if let Some(holder) = self.unlisted_copy(&hidden).await {
            return Sighting::Held(self.held(holder, Outlook::Open, &Trace::default()));
        }

        self.trouble = Trouble::default();
        if trace.is_untried { Sighting::Untried } else { Sighting::Nobody { is_in_use: trace.is_in_use } }
    }

    /// The result of a search that has found the holder `first`. It also names the known copies, and whatever is not
    /// current in `trace`.
    fn held(&mut self, first: Holder, outlook: Outlook, trace: &Trace) -> Held {
        let is_behind = |verdict| verdict != Verdict::Current;
        let copies = names::copies(trace, is_behind).chain(&self.known);
        let copies = BTreeSet::from_iter(copies.map(|it| HolderName::new(it, &self.secret.namespace)));
        let others = names::holders(trace, is_behind).into_iter().filter(|it| !copies.contains(it));

        // The copies come first: the record keeps only the first names, and no later search would find a deleted
        // copy again.
        let names = copies.iter().cloned().chain(others).collect();
        let needs_person = self.trouble.is_stuck(outlook, self.holders.clock.monotonic());
        Held { first, names, needs_person, reads: None }
    }

    /// Finds a copy that holds the rotation although the trace does not list it: a former one, or a `hidden` one.
    async fn unlisted_copy(&mut self, hidden: &HiddenCopies) -> Option<Holder> {
        if let Some(holder) = self.former_copy().await {
            return Some(holder);
        }
        if hidden.values().any(|it| *it == CopiedValue::Old) {
            return Some(Holder::HiddenCopy(self.secret.clone()));
        }
        for copy in hidden.keys() {
            if self.holder_of(copy).await.is_some() {
                return Some(Holder::OfHiddenCopy(self.secret.clone()));
            }
            self.holders.hidden.forget(&self.secret, copy);
        }
        None
    }

    /// Finds a `known` copy with a pod that may still have its earlier values, and forgets those without one.
    async fn former_copy(&mut self) -> Option<Holder> {
        while let Some(copy) = self.known.last() {
            if let Some(holder) = self.holder_of(copy).await {
                return Some(holder);
            }
            self.known.pop();
        }
        None
    }

    async fn holder_of(&self, copy: &ObjectRef) -> Option<Holder> {
        self.holders.pod_of_former_copy(&self.secret, copy, self.options.file_reads).await
    }
}

impl HolderSearch {
    /// A pod or workload that may still have what `copy` had of the earlier values of `secret`. A failure counts as one.
    pub(super) async fn pod_of_former_copy(
        &self,
        secret: &ObjectKey,
        copy: &ObjectRef,
        file_reads: FileReads,
    ) -> Option<Holder> {
        let mut options = self.options_in(&secret.namespace);
        options.file_reads = file_reads;
        options.follow_copies = true;
        options.awaited = vec![copy.name.clone()];

        let is_of_pods =
            |it: &Finding| it.severity != Severity::Warning && matches!(it.part, Part::Workload | Part::Pod);
        let namespace = copy.namespace.as_deref()?;
        let finding = match gather::report_on(&self.client, namespace, &[names::input(copy)?], &options).await
        {
            Ok(traces) => traces.items.into_iter().flat_map(|it| it.findings).find(is_of_pods)?.message,
            Err(error) => ApiError::from(error).message,
        };

        // The namespace can edit its record, and so name any object of another.
        let copy = HolderName::new(copy, &secret.namespace);
        Some(match options.isolation.is_some() && copy.namespace.is_some() {
            true => Holder::OfHiddenCopy(secret.clone()),
            false => Holder::OfFormerCopy { copy, finding: printable(&finding) },
        })
    }
}
