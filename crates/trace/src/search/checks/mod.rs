//! The checks of a search, apart from that of the Secret's own pods.
//!
//! Each check returns what it has [`Found`]. None of them decides on a revocation: `holds` does that for all of them.

mod copies;
mod gaps;
mod references;
mod values;
mod workloads;

use std::collections::BTreeSet;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::Holder;
use coffer_inventory::external::{External, Source};
use coffer_inventory::list::Search;
use coffer_inventory::references::Referrer;
use coffer_inventory::secret::Subject;
use coffer_model::ObjectRef;
use futures::future::BoxFuture;
use kube::Client;

use self::Modes::{All, Revoke, Waits, WithGivenValue};
use self::Run::{Pure, Requests};
pub(crate) use self::copies::{CopyEvaluation, EvaluateCopy};
use super::copies::OtherCopy;
use super::copies::follow::Followed;
use super::copies::values::Needles;
use super::holders::unchecked::{Acknowledged, UncheckedHolder};
use super::holders::{Holds, Match};
use super::mode::Mode;
use super::options::Options;
use super::pass::{Case, Pass};

/// The checks for holders other than the Secret's own pods. Reports list their results in this order. The checks that
/// look for old values find nothing if no old value is known.
#[rustfmt::skip]
const CHECKS: &[Check] = &[
    // These find objects that may have an old value.
    check("references in known fields",       All,            Pure(references::in_known_fields)),
    check("references found by the search",   All,            Pure(references::found_by_search)),
    check("objects too large to search",      All,            Pure(values::too_large_to_search)),
    check("Helm revisions that can return",   WithGivenValue, Pure(values::helm_revisions_in_use)),
    check("direct readers of the store",      Revoke,         Pure(workloads::direct_readers_of_store)),
    check("references to copies",             Waits,          Pure(references::to_copies)),
    check("old values in containers",         Waits,          Requests(workloads::old_values_in_containers)),
    check("credentials too weak to search",   Waits,          Pure(values::too_weak_to_search)),
    check("passwords that isolation hides",   Waits,          Pure(values::hidden_by_isolation)),
    check("troubled or force-deleted pods",   Revoke,         Pure(workloads::troubled_or_force_deleted)),
    check("paused Deployments without pods",  Revoke,         Pure(workloads::paused_without_pods)),
    check("a given file with several fields", Revoke,         Pure(values::file_with_several_fields)),
    check("copies and their pods",            All,            Requests(copies::with_their_pods)),

    // These find old values that no program reads, which are only warnings.
    check("old values in records",            All,            Pure(values::in_records)),
    check("manifests that tools have kept",   All,            Requests(values::in_kept_manifests)),

    // These say what was not checked, which holds nothing.
    check("limits of a wait",                 Waits,          Pure(gaps::limits_of_a_wait)),
    check("ignored copies",                   All,            Pure(gaps::ignored_copies)),
    check("other readers of the store",       All,            Pure(gaps::other_readers_of_store)),
    check("no earlier version to compare",    WithGivenValue, Pure(gaps::no_earlier_version)),
    check("limits of the search by value",    All,            Pure(gaps::limits_of_search_by_value)),
    check("limits of the search by name",     All,            Pure(gaps::limits_of_search_by_name)),
    check("unrecognized forms",               WithGivenValue, Pure(gaps::unrecognized_forms)),
];

struct Check {
    /// Appears in the debug log whenever the check finds something.
    name: &'static str,
    modes: Modes,
    run: Run,
}

const fn check(name: &'static str, modes: Modes, run: Run) -> Check {
    Check { name, modes, run }
}

/// The modes in which a check runs. The operator's rotations run those of `All` and `Waits`.
#[derive(Clone, Copy)]
enum Modes {
    All,
    /// A rotation, and `coffer trace --wait` with or without an old value.
    Waits,
    /// `coffer trace --old-value-file`, with or without `--wait`.
    WithGivenValue,
    /// Only `coffer trace --wait --old-value-file`.
    Revoke,
}

impl Modes {
    fn include(self, mode: Mode) -> bool {
        match self {
            All => true,
            Waits => mode.waits(),
            WithGivenValue => mode.has_given_value(),
            Revoke => mode == Mode::Revoke,
        }
    }
}

enum Run {
    /// The check only interprets the objects that the search of the cluster has already read.
    Pure(fn(&Context<'_>) -> Found),
    /// The check sends further requests.
    Requests(for<'a> fn(&'a Context<'a>) -> BoxFuture<'a, Found>),
}

/// What the checks know about one traced Secret.
pub(crate) struct Context<'a> {
    pub(crate) client: &'a Client,
    pub(crate) pass: &'a Pass<'a>,
    /// The position of the Secret in `pass.cases`, the Secrets that share this search of the cluster.
    pub(crate) index: usize,
    pub(crate) acknowledged: &'a Acknowledged,
    /// The ExternalSecrets that write the Secret.
    pub(crate) sources: &'a [(&'a External, Source)],
    /// The uses of the Secret by pods.
    pub(crate) uses: &'a [Holder<'a>],
    /// The other objects that name the Secret in a field whose meaning is known.
    pub(crate) referrers: &'a [Referrer<'a>],
    pub(crate) evaluator: &'a dyn EvaluateCopy,
}

impl<'a> Context<'a> {
    fn case(&self) -> &'a Case<'a> {
        &self.pass.cases[self.index]
    }

    fn subject(&self) -> &'a Subject {
        &self.case().subject
    }

    fn object(&self) -> ObjectRef {
        let Subject { kind, key, .. } = self.subject();
        ObjectRef::new(kind.resource().kind, &key.namespace, &key.name)
    }

    fn options(&self) -> &'a Options {
        self.case().options
    }

    fn inventory(&self) -> &'a Inventory {
        self.pass.inventory(self.case())
    }

    /// The Secret's present and old values, which are searched for in other objects. `None` if no such search runs.
    fn needles(&self) -> Option<&'a Needles> {
        self.pass.needles.get(self.index)
    }

    /// Returns the copies that the caller has not chosen to ignore.
    fn heeded_copies(&self) -> impl Iterator<Item = &'a Followed> {
        self.case().copies.iter().filter(|it| !self.acknowledged.ignores(&it.copy.object))
    }

    /// Returns the Secrets among [`Self::heeded_copies`] that still exist.
    fn existing_copies(&self) -> impl Iterator<Item = &'a Subject> {
        self.heeded_copies().filter_map(|it| it.subject.as_ref()).filter(|it| !it.is_absent())
    }
}

/// The result of one check.
#[derive(Default)]
struct Found {
    /// The objects whose value trace cannot evaluate, each with whether and why it blocks a revocation ([`Holds`]).
    holders: Vec<Match>,
    /// Other locations of the values, each with a verdict.
    copies: Vec<OtherCopy>,
    /// The workloads that have an old value, or for which the check cannot rule one out. One that is also a copy gets a
    /// single entry in the report.
    workloads: Vec<OtherCopy>,
    /// The Secret's values in manifests that kubectl and Helm have kept: last-applied annotations and release
    /// revisions.
    manifests: Vec<OtherCopy>,
    /// What was not checked.
    gaps: Vec<String>,
    /// The lists that the check has requested.
    lists: Vec<Search>,
}

impl Found {
    fn holders(holders: impl IntoIterator<Item = Match>) -> Self {
        Self { holders: holders.into_iter().collect(), ..Self::default() }
    }

    fn gap_if(applies: bool, gap: &str) -> Self {
        Self { gaps: if applies { vec![gap.to_owned()] } else { Vec::new() }, ..Self::default() }
    }

    fn add(&mut self, other: Self) {
        self.holders.extend(other.holders);
        self.copies.extend(other.copies);
        self.workloads.extend(other.workloads);
        self.manifests.extend(other.manifests);
        self.gaps.extend(other.gaps);
        self.lists.extend(other.lists);
    }
}

/// The results of all checks, with one entry for each object.
pub(crate) struct Outcome {
    /// The objects that may have an old value, and that trace cannot evaluate.
    pub(crate) unchecked: Vec<UncheckedHolder>,
    /// The objects that have an old value only where normally nothing reads it.
    pub(crate) records: Vec<Match>,
    /// In a rotation, whether a deployment tool writes the values into other objects.
    pub(crate) is_rendered: bool,
    pub(crate) copies: Vec<OtherCopy>,
    pub(crate) gaps: Vec<String>,
    /// The lists that the checks have requested.
    pub(crate) lists: Vec<Search>,
    /// The list requests of the searches for the Secret's name and values. An incomplete one blocks a rotation or
    /// `--wait`.
    pub(crate) wide_lists: Vec<Search>,
}

pub(crate) async fn run(context: &Context<'_>) -> Outcome {
    let mode = context.options().mode();
    let mut all = Found::default();
    for Check { name, modes, run } in CHECKS {
        let found = match run {
            _ if !modes.include(mode) => continue,
            Pure(run) => run(context),
            Requests(run) => run(context).await,
        };

        let objects =
            found.holders.len() + found.copies.len() + found.workloads.len() + found.manifests.len();
        if 0 < objects {
            tracing::debug!(secret = %context.subject().key, check = name, objects, "a check has found objects");
        }
        all.add(found);
    }

    let Found { mut holders, copies, workloads, manifests, gaps, lists } = all;
    let records = records_among(&holders, context);
    let is_rendered = excuse_deployment_tools(&mut holders, context.options());
    let mut copies = with_workloads(copies, workloads);
    copies.extend(manifests);

    let unchecked = context.acknowledged.holders(holders);
    Outcome { unchecked, records, is_rendered, copies, gaps, lists, wide_lists: wide_lists(context) }
}

/// Returns the old values that are where normally nothing reads them, such as in a status, except in objects that the
/// report names for another old value. The Secret itself is left out, because its annotation is listed among its
/// copies.
fn records_among(holders: &[Match], context: &Context<'_>) -> Vec<Match> {
    let own = context.object();
    let with_old_value = holders.iter().filter(|it| it.holds == Holds::OldValue).map(|it| &it.object);
    let reported = BTreeSet::from_iter(with_old_value.cloned().chain([own]));

    let is_new = |object: &ObjectRef| !reported.contains(object) && !context.acknowledged.ignores(object);
    holders.iter().filter(|it| it.holds == Holds::Record && is_new(&it.object)).cloned().collect()
}

/// Removes the deployment tools, such as Flux, from the `holders` of a rotation that searches everywhere, and returns
/// whether there were any. That rotation knows the old values, so it finds the objects into which a tool has written
/// them.
fn excuse_deployment_tools(holders: &mut Vec<Match>, options: &Options) -> bool {
    let searches_everywhere = options.searched_namespaces.is_empty() && options.isolation.is_none();
    if options.rotation_start.is_none() || !searches_everywhere {
        return false;
    }
    let before = holders.len();
    holders.retain(|it| it.holds != Holds::Rendered);
    holders.len() < before
}

fn with_workloads(mut copies: Vec<OtherCopy>, workloads: Vec<OtherCopy>) -> Vec<OtherCopy> {
    for workload in workloads {
        match copies.iter_mut().find(|it| it.object == workload.object) {
            Some(copy) => {
                copy.add(workload.verdict, &workload.message);
                copy.has_new_doubt = true;
            }
            None => copies.push(workload),
        }
    }
    copies
}

/// Returns the list requests of the searches by name and by value. An aggregated API that was already down when a
/// rotation began is left out, so that it does not hold that rotation.
fn wide_lists(context: &Context<'_>) -> Vec<Search> {
    let Pass { matches, scan, .. } = context.pass;
    let mut lists = [matches.searched.as_slice(), &scan.searched].concat();

    if let Some(start) = context.options().rotation_start {
        lists.retain(|list| {
            let was_down = matches.outages.get(list.resource).is_some_and(|since| *since <= start.as_second());
            if was_down {
                let secret = &context.subject().key;
                tracing::warn!(%secret, group = list.resource, "an unavailable API is not searched for holders");
            }
            !was_down
        });
    }
    lists.extend_from_slice(&context.case().unread);
    lists
}
