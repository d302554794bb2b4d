//! Collects the [`Facts`] about one Secret or ConfigMap, and has them evaluated.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_inventory::{kinds, list};
use coffer_model::ObjectRef;
use coffer_restart::advice::Planner;
use coffer_restart::record::Record;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use kube::Client;

use super::at_rest;
use crate::evaluate::facts::{Facts, Trace};
use crate::evaluate::judge::Judge;
use crate::evaluate::under_way::{self, UnderWay};
use crate::output::SecretFacts;
use crate::search::checks::{self, Context, CopyEvaluation, EvaluateCopy};
use crate::search::holders::unchecked::Acknowledged;
use crate::search::mode::Mode;
use crate::search::options::Options;
use crate::search::owner::OwnerStatus;
use crate::search::pass::{Case, Pass};
use crate::search::pods::PodSearch;
use crate::search::{comparison, losses, vacancy};

/// Searches the cluster once for all `cases`, the Secrets to trace, and returns one report for each.
pub(super) async fn trace_all(client: &Client, cases: Vec<Case<'_>>) -> Vec<Trace> {
    let Some(pass) = Pass::run(client, cases).boxed().await else { return Vec::new() };

    let mut gathered = Vec::new();
    for (index, case) in pass.cases.iter().enumerate() {
        let tracer = Tracer { client, options: case.options, inventory: pass.inventory(case) };
        gathered.push(tracer.gather(&pass, index).boxed().await);
    }

    let mut traces = Vec::new();
    for (case @ Case { subject, options, .. }, mut facts) in pass.cases.iter().zip(gathered) {
        // A container of any of the Secrets can have a given value, so this is known only now.
        facts.has_unfound_value = options.value_search.as_ref().is_some_and(|it| it.has_unfound_value());

        let conclusion = Judge { subject, inventory: pass.inventory(case), options }.conclude(&facts);
        traces.push(Trace::new(subject, facts, conclusion).concealed(options.value_search.as_deref()));
    }
    traces
}

#[derive(Clone, Copy)]
pub(super) struct Tracer<'a> {
    pub(super) client: &'a Client,
    pub(super) options: &'a Options,
    /// The objects that were listed for the traced Secret. They include the ExternalSecrets and stores of all
    /// namespaces.
    pub(super) inventory: &'a Inventory,
}

impl<'a> Tracer<'a> {
    /// Gathers all facts about the Secret `pass.cases[index]`, after `pass` has searched the cluster.
    async fn gather(&self, pass: &Pass<'_>, index: usize) -> Facts<'a> {
        let Self { client, options, inventory } = *self;
        let case = &pass.cases[index];
        let subject = &case.subject;

        let mut facts = self.delivery(subject, inventory).await;
        facts.at_rest = at_rest::find(client, options, subject).await;
        facts.origin = self.origin(subject, &mut facts.not_checked).await;
        facts.matches = pass.references_to(case, subject);
        facts.acknowledged = Acknowledged::new(options, &subject.key.namespace, subject.secret.as_ref());

        let context = Context {
            client,
            pass,
            index,
            acknowledged: &facts.acknowledged,
            sources: &facts.sources,
            uses: &facts.holders,
            referrers: &facts.referrers,
            evaluator: self,
        };
        let outcome = checks::run(&context).await;

        facts.unchecked = outcome.unchecked;
        facts.records = outcome.records;
        facts.is_rendered = outcome.is_rendered;
        facts.copies = outcome.copies;
        facts.hidden_copies.clone_from(&case.hidden_copies);
        facts.searched.extend(outcome.lists);
        facts.searched_widely = outcome.wide_lists;
        facts.not_checked.extend(outcome.gaps);
        facts.not_checked.extend(list::unsearched(&case.unread));
        facts
    }

    /// Gathers the facts about the way of `subject`, a Secret or ConfigMap, from its source to the pods and other
    /// objects that use it, among the listed objects in `local`. Copies are not searched for.
    pub(super) async fn delivery<'l>(&self, subject: &Subject, local: &'l Inventory) -> Facts<'l>
    where
        'a: 'l,
    {
        let Self { client, options, inventory } = *self;
        let Subject { kind, key, .. } = subject;
        let secret = subject.secret.as_ref();

        // Build the timeline, which says when each key has changed. The namespace's record of restarts helps to date
        // the changes, and shows the pending restarts.
        let mut record = None;
        if secret.is_some() && !local.searched.is_empty() {
            record = Record::read(client, &key.namespace).boxed().await;
        }
        let timeline = self.timeline(subject, record.as_ref());
        let timeline = timeline.as_ref();

        // Describe the object itself, and compare a Secret with its stores. `referrers` are the objects other than pods
        // that name it, and `broken` the workloads that were failing before a rotation began.
        let mut facts = Facts {
            secret: secret.zip(timeline).map(|(secret, timeline)| SecretFacts::of(secret, timeline)),
            owner: secret.and_then(Secret::owner),
            referrers: local.references_to(*kind, key, timeline),
            broken: self.broken_workloads(secret, record.as_ref()),
            searched: local.searched.clone(),
            verify: options.verify,
            ..Facts::default()
        };
        if *kind == InputKind::Secret {
            facts.sources = comparison::check(client, options, inventory, subject).await;
        }
        // If the object could not be read, nothing shows that it lacks a key.
        if subject.unreadable {
            facts.referrers.iter_mut().for_each(|referrer| referrer.missing = None);
        }
        self.add_owner_status(&mut facts).await;

        // Decide which value each pod has. The object is `dispensable` if it does not exist, nothing requires it, and
        // no ExternalSecret should write it.
        let search =
            PodSearch { client, options, inventory: local, subject, timeline, broken: &facts.broken };
        let pods = search.run(&facts.referrers).await;
        facts.holders = pods.uses;
        facts.dispensable = pods.is_dispensable && facts.sources.is_empty();
        facts.not_checked.extend(pods.gaps);

        // Find the keys that the last change has damaged, and the workloads that lack pods.
        facts.losses = losses::worth_reporting(subject, options, local, &facts.referrers);
        facts.vacancies = vacancy::find(*kind, &key.name, timeline, local, &facts.referrers);

        // Decide which workloads a restart would help, and note the rotations and restarts that are under way.
        let restarts = options.for_restarts();
        let planner = Planner { inventory: local, options: &restarts, referrers: &facts.referrers };
        facts.decisions = planner.decide(&facts.holders);

        let companions = secret.iter().flat_map(|it| &it.lifetimes.companions);
        facts.under_way.extend(companions.filter_map(|it| UnderWay::rotation(it, options)));
        if let Some(record) = &record {
            self.add_restart(subject, record, &mut facts).await;
        }
        facts
    }

    /// The times of the subject's changes, refined by the `record` of restarts.
    ///
    /// The record can lack a value that came and went while no restarter ran, so a person's revocation does without it.
    /// A rotation needs it, or would wait for pods that its restarts know to be current.
    fn timeline(&self, subject: &Subject, record: Option<&Record>) -> Option<Timeline> {
        let mut timeline = subject.timeline.clone()?;
        if let (Some(record), Some(secret)) = (record, &subject.secret)
            && self.options.mode() != Mode::Revoke
        {
            record.date(secret, &mut timeline);
            timeline.merge_earlier_values();
        }
        Some(timeline)
    }

    /// In a rotation, the workloads that were failing before it began.
    fn broken_workloads(&self, secret: Option<&Secret>, record: Option<&Record>) -> BTreeSet<String> {
        match (record, secret) {
            (Some(record), Some(secret)) if self.options.rotation_start.is_some() => {
                record.broken_before(secret)
            }
            _ => BTreeSet::new(),
        }
    }

    /// Reads the conditions of an owner that is a custom resource other than an ExternalSecret.
    async fn add_owner_status(&self, facts: &mut Facts<'_>) {
        let Some(owner) = &facts.owner else { return };
        if owner.custom_api.is_none() || owner.object.kind == kinds::EXTERNAL_SECRETS.kind {
            return;
        }
        facts.owner_status = OwnerStatus::read(self.client, owner).await;
        if facts.owner_status.is_none() {
            facts.not_checked.push("the owner's conditions".to_owned());
        }
    }

    /// Adds the unfinished restarts for `subject` to `facts`. Their status is requested only if `record` has one of its
    /// workloads in a queue.
    async fn add_restart(&self, subject: &Subject, record: &Record, facts: &mut Facts<'_>) {
        let input = Input::new(subject.kind, &subject.key.name);
        let is_queued = |workload: &ObjectRef| record.phase(&input, &workload.to_string()).is_some();
        let has_queued_workload = facts.decisions.iter().any(|it| is_queued(it.workload))
            || facts.referrers.iter().any(|it| is_queued(it.object));
        if !has_queued_workload {
            return;
        }

        match coffer_restart::status(self.client, &subject.key.namespace, &self.options.for_restarts()).await
        {
            Ok(changes) => {
                let own = changes.into_iter().filter(|it| it.input == input);
                facts.under_way.extend(own.map(|it| UnderWay::restart(it, self.options)));
            }
            Err(_) => facts.not_checked.push(under_way::UNREAD.to_owned()),
        }
    }

    /// Traces a copy or the origin of the traced Secret: its own source, and the pods among the objects in `local`.
    pub(super) async fn trace_of_other(
        &self,
        subject: &Subject,
        local: &Inventory,
        acknowledged: Acknowledged,
    ) -> Trace {
        let facts = Facts { acknowledged, is_copy: true, ..self.delivery(subject, local).await };

        // `at_rest` describes the traced Secrets by name, and a copy can have the same name.
        let options = &Options { at_rest: BTreeMap::new(), ..self.options.clone() };
        let conclusion = Judge { subject, inventory: local, options }.conclude(&facts);
        Trace::new(subject, facts, conclusion)
    }
}

impl EvaluateCopy for Tracer<'_> {
    fn evaluate<'a>(
        &'a self,
        copy: &'a Subject,
        local: &'a Inventory,
        options: &'a Options,
        acknowledged: &'a Acknowledged,
    ) -> BoxFuture<'a, CopyEvaluation> {
        Box::pin(async move {
            let trace = Tracer { options, ..*self }.trace_of_other(copy, local, acknowledged.clone()).await;
            CopyEvaluation {
                verdict: trace.verdict,
                differing_keys: trace.sources().flat_map(|source| source.differing_keys.clone()).collect(),
                obstacle: trace.obstacle().map(ToString::to_string),
                comparison: trace.source.map(|source| source.evidence),
            }
        })
    }
}
