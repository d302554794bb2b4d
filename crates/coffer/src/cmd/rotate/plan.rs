//! What a request would do, and who holds the values that it replaces.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::verdict::Verdict;
use coffer_model::annotations::rotation::{self, Rotation};
use coffer_operator::presence;
use coffer_operator::rotation_requests::request::{self, Coverage};
use coffer_trace::Waived;
use coffer_trace::holders::forecast::Forecast;
use coffer_trace::holders::{failed_lists, names, searching};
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

        let mut is_isolated = false;
        if subject.is_dry_run {
            match presence::is_isolated(&subject.api, &subject.object.key.namespace, &subject.clock).await {
                Ok(found) => is_isolated = found,
                Err(_) => self.not_checked.push("whether the namespace is isolated".to_owned()),
            }
        }

        let target = subject.object.target();
        let rereads_files = rotation::rereads_files(&subject.object.annotations);
        let options = searching(global.trace_options(), &target.name, rereads_files);
        let forecast = Forecast::find(&subject.server.client, &target, options, is_isolated).await;
        let Forecast { trace, holders, not_awaited } =
            forecast.map_err(|error| trace::failed(&subject.server, &error))?;
        self.holders = holders;
        self.not_awaited = not_awaited;

        let unchecked = names::holders(&trace, |_| false);
        let behind = names::holders(&trace, |verdict| verdict != Verdict::Current);
        self.coverage.add_stale_holders(behind.difference(&unchecked).map(ToString::to_string));

        // A list that this user may not read says nothing about what the operator can search.
        let unsearched = failed_lists(&trace).filter(|(it, _)| it.subject != Waived::ForbiddenLists);
        self.unsearched.extend(unsearched.map(|(waiver, cause)| (waiver.name.clone(), cause.to_owned())));
        let incomplete = trace.searched.iter().filter(|it| it.is_incomplete());
        self.not_checked.extend(BTreeSet::from_iter(incomplete.map(|it| it.resource.to_owned())));
        Ok(())
    }

    /// Fails if the rotation would end a credential under a holder that the operator cannot see.
    pub(super) fn require_no_loss(&self) -> Result<(), Failure> {
        let ends_credential = !self.coverage.revokes.is_empty() || self.consumers.in_place.is_some();
        if self.not_awaited.is_empty() || !ends_credential {
            return Ok(());
        }
        Err(Failure::problem(format!("these would lose their credential: {}", self.not_awaited.join(", ")))
            .next("make each a declared copy, or give it a credential of its own"))
    }
}
