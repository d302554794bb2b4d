//! What a request would do, and who holds the values that it replaces.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::verdict::Verdict;
use coffer_model::annotations::rotation::{self, Rotation};
use coffer_operator::presence;
use coffer_operator::rotation_requests::request::{self, Coverage};
use coffer_trace::{Waived, gather};
use coffer_types::time::Clock as _;
use serde::Serialize;

use super::advice;
use super::consumers::Consumers;
use super::subject::Subject;
use super::untested::{self, Untested};
use crate::cmd::trace;
use crate::exit::Failure;
use crate::flags::Global;

/// What a rotation or an undo would do, and who holds the values that it replaces. A dry run prints it.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Plan {
    #[serde(flatten)]
    pub(crate) coverage: Coverage,
    /// Whether this is an emergency in a namespace where the operator does not rotate.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) only_revokes: bool,
    /// The objects that hold a present value. They are searched only for a dry run or an emergency.
    pub(crate) holders: Vec<String>,
    pub(crate) not_checked: Vec<String>,
    /// Why each resource could not be listed in the search for holders. The key has the form `List/RESOURCE`. An
    /// administrator can add it to the operator's `--rotation-acknowledged-holders`, so that rotations proceed without
    /// searching that resource.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unsearched: BTreeMap<String, String>,
    /// The holders that the operator cannot see because the namespace is isolated. They are found only in a dry run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) not_awaited: Vec<String>,
    /// The warnings about consumers, which are collected only in the dry run of a rotation.
    #[serde(flatten)]
    pub(crate) consumers: Consumers,
    /// Set if no login check covers the new values. In a dry run, it lists the workloads without a readiness probe.
    pub(crate) untested: Option<Untested>,
}

impl Plan {
    pub(super) async fn for_rotation(
        subject: &Subject,
        record: Option<&Rotation>,
        is_emergency: bool,
    ) -> Result<Self, Failure> {
        let object = &subject.object;
        let refused = |refusal| advice::refusal(subject, &refusal);

        // Each refusal comes before the reads that it does not need, because the user may not be allowed those.
        let spec = request::rotatable(object).map_err(refused)?;
        let target = subject.secret(&object.target()).await?;

        let mut consumers = Consumers::default();
        if let Some(target) = target.as_ref().filter(|_| subject.is_dry_run) {
            consumers = Consumers::find(subject, target).await;
            if !is_emergency {
                consumers.require_no_hold(subject, target)?;
                consumers.require_cut_over(subject, target).await?;
            }
        }

        let mut coverage = Coverage::of_rotation(object, target.as_ref(), record, None).map_err(refused)?;
        if is_emergency {
            let states = subject.states().await?;
            coverage =
                Coverage::of_rotation(object, target.as_ref(), record, Some(&states)).map_err(refused)?;
        }

        let has_check = target.is_some_and(|target| untested::has_check(object, spec, &target));
        let only_revokes = subject.only_revokes().await;
        coverage.adds_annotation &= !only_revokes;
        Ok(Self {
            coverage,
            only_revokes,
            consumers,
            untested: (!has_check).then(Untested::default),
            ..Self::default()
        })
    }

    pub(super) fn for_undo(
        subject: &Subject,
        record: &Rotation,
        wanted: Option<u64>,
    ) -> Result<Self, Failure> {
        let coverage = Coverage::of_undo(&subject.object, record, wanted, subject.clock.now());
        let coverage = coverage.map_err(|refusal| advice::refusal(subject, &refusal))?;
        Ok(Self { coverage, ..Self::default() })
    }

    /// Searches the cluster for the holders of the present values, as the operator will, and adds them to the plan.
    pub(super) async fn find_holders(&mut self, global: &Global, subject: &Subject) -> Result<(), Failure> {
        if let Some(untested) = self.untested.as_mut().filter(|_| subject.is_dry_run) {
            *untested = Untested::find(global, subject).await;
        }

        let rereads_files = rotation::rereads_files(&subject.object.annotations);
        let options = coffer_holders::searching(global.trace_options(), &self.coverage.target, rereads_files);
        let names = std::slice::from_ref(&self.coverage.target);
        let traces =
            gather::report(&subject.server.client, &subject.object.key.namespace, names, &options).await;
        for trace in traces.map_err(|error| trace::failed(&subject.server, &error))?.items {
            self.holders.extend(coffer_holders::holders(&trace, |_| true));

            let unchecked = coffer_holders::holders(&trace, |_| false);
            let behind = coffer_holders::holders(&trace, |verdict| verdict != Verdict::Current);
            self.coverage.add_stale_holders(behind.into_iter().filter(|it| !unchecked.contains(it)));

            // A list that this user may not read says nothing about what the operator can search.
            let unsearched =
                coffer_holders::failed_lists(&trace).filter(|(it, _)| it.subject != Waived::ForbiddenLists);
            self.unsearched.extend(unsearched.map(|(waiver, cause)| (waiver.name.clone(), cause.to_owned())));
            let incomplete = trace.searched.iter().filter(|it| it.is_incomplete());
            self.not_checked.extend(BTreeSet::from_iter(incomplete.map(|it| it.resource.to_owned())));
        }

        if subject.is_dry_run {
            self.find_hidden_holders(global, subject, rereads_files).await?;
        }
        Ok(())
    }

    /// If the operator isolates the namespace, repeats the search under that isolation to find the holders that
    /// it misses.
    async fn find_hidden_holders(
        &mut self,
        global: &Global,
        subject: &Subject,
        rereads_files: bool,
    ) -> Result<(), Failure> {
        let namespace = &subject.object.key.namespace;
        match presence::is_isolated(&subject.api, namespace, &subject.clock).await {
            Ok(true) => {}
            Ok(false) => return Ok(()),
            Err(_) => {
                self.not_checked.push("whether the namespace is isolated".to_owned());
                return Ok(());
            }
        }

        let mut options =
            coffer_holders::searching(global.trace_options(), &self.coverage.target, rereads_files);
        options.isolation = Some(coffer_trace::Isolation::new(namespace));
        let names = std::slice::from_ref(&self.coverage.target);
        let traces = gather::report(&subject.server.client, namespace, names, &options).await;
        let traces = traces.map_err(|error| trace::failed(&subject.server, &error))?.items;
        let named = traces.iter().flat_map(|it| coffer_holders::holders(it, |_| true));
        let seen = BTreeSet::from_iter(named.chain(traces.iter().flat_map(coffer_holders::hidden_holders)));
        self.not_awaited = self.holders.iter().filter(|it| !seen.contains(*it)).cloned().collect();
        Ok(())
    }
}
