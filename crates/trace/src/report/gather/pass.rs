//! One pass over the cluster, for Secrets of any namespaces.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::secret::lifetimes::Lifetimes;
use coffer_inventory::secret::{Secret, Subject};
use coffer_runtime::api::ObjectKey;
use futures::FutureExt as _;
use kube::{Client, Error};

use super::Tracer;
use crate::evaluate::facts::{Facts, Trace};
use crate::evaluate::judge::Judge;
use crate::search::copies::follow::Follower;
use crate::search::copies::isolation;
use crate::search::copies::readers::Readers;
use crate::search::copies::scan::Scan;
use crate::search::copies::values::Needles;
use crate::search::holders;
use crate::search::holders::literals::OldValues;
use crate::search::mode::Mode;
use crate::search::options::Options;

/// Each inventory lists some kinds in the whole cluster, so more namespaces than this share one of all namespaces.
const MAX_INVENTORIES: usize = 4;

/// A Secret with the options of its trace, which remember what earlier passes have found for it.
pub(super) struct Case<'a> {
    subject: Subject,
    options: &'a Options,
    /// The histories that could not be read.
    unread: Vec<Search>,
}

impl<'a> Case<'a> {
    pub(super) async fn read(client: &Client, key: ObjectKey, options: &'a Options) -> Result<Self, Error> {
        let mut subject = Subject::read_again(client, key, options.recent_reads.as_deref()).await?;
        if let Some(secret) = &mut subject.secret {
            secret.lifetimes = Lifetimes::read(client, secret).await?;
        }
        let mut unread = Vec::new();
        if options.value_search.is_some() {
            unread.extend(options.copies.predecessors.fill(client, &mut subject).boxed().await);
        }
        options.copies.date_all([&mut subject]);
        Ok(Self { subject, options, unread })
    }
}

/// Returns one report for each case. The options of the first decide what is searched.
pub(super) async fn run(client: &Client, mut cases: Vec<Case<'_>>) -> Vec<Trace> {
    let Some(shared) = cases.first().map(|it| it.options) else { return Vec::new() };
    let homes = BTreeSet::from_iter(cases.iter().map(|it| it.subject.key.namespace.clone()));
    let scope = Scope::new(homes.iter().map(String::as_str), &shared.searched_namespaces);
    let mode = shared.mode();
    // A limited search has a list for each namespace, and an inventory knows only the failure of the last.
    let has_own_inventories = homes.len() <= MAX_INVENTORIES || !shared.searched_namespaces.is_empty();
    let home_of = |case: &Case<'_>| match has_own_inventories {
        true => case.subject.key.namespace.clone(),
        false => String::new(),
    };
    let mut inventories = BTreeMap::new();
    for home in BTreeSet::from_iter(cases.iter().map(home_of)) {
        let mut inventory = Inventory::within(&shared.searched_namespaces)
            .fill(client, &*shared.clock, &home, &kinds::all())
            .await;
        for case in &cases {
            if home_of(case) == home {
                add_owner(client, &case.subject, &mut inventory).await;
            }
        }
        inventories.insert(home, inventory);
    }
    let inventories = Vec::from_iter(cases.iter().map(|it| &inventories[&home_of(it)]));
    let (needles, mut scan, mut copies) = (needles(&cases), Scan::default(), Vec::new());
    if !needles.is_empty() {
        let readers = if mode == Mode::Revoke { Readers::new(inventories[0]) } else { Readers::default() };
        scan = Scan::read(client, &scope, shared, &needles, readers).await;
    }
    for (index, Case { subject, options, unread }) in cases.iter_mut().enumerate() {
        isolation::restrict(&mut scan, index, &subject.key, inventories[index], options);
        let follower = Follower { client, options, inventory: inventories[index], scan: &scan };
        let mut found = follower.copies(subject, index).boxed().await;
        for copy in &mut found {
            options.copies.date_all(&mut copy.subject);
            if let Some(subject) = copy.subject.as_mut().filter(|_| mode.has_given_value()) {
                unread.extend(options.copies.predecessors.fill(client, subject).boxed().await);
            }
        }
        copies.push(found);
    }
    let subjects = Vec::from_iter(cases.iter().map(|it| &it.subject));
    if mode == Mode::Revoke {
        let (home, now) = (&subjects[0].key.namespace, inventories[0].now.as_second());
        scan.read_deletions(client, home, shared, &subjects, now).boxed().await;
    }
    let followed = copies.iter().flatten().filter_map(|it| it.subject.as_ref()).filter(|_| mode.waits());
    let wanted = subjects.iter().copied().chain(followed).map(|it| it.key.clone()).collect();
    let values = Vec::from_iter(needles.iter().enumerate().map(|(index, needles)| {
        let key = &subjects[index].key;
        OldValues {
            key,
            needles,
            writers: inventories[index].writers(key),
            is_isolated: cases[index].options.isolation.is_some(),
        }
    }));
    let (matches, scan, needles) =
        (&holders::search(client, &scope, shared, &wanted, &values).await, &scan, &needles);
    let tracers = cases.iter().zip(inventories);
    let tracers = Vec::from_iter(tracers.map(|(it, inventory)| Tracer {
        client,
        options: it.options,
        inventory,
        matches,
        scan,
        needles,
    }));
    let mut gathered = Vec::new();
    for (index, copies) in copies.into_iter().enumerate() {
        gathered.push(tracers[index].gather(subjects[index], index, copies).boxed().await);
    }
    let traces = gathered.into_iter().enumerate().map(|(index, facts)| {
        let (subject, Tracer { options, inventory, .. }) = (subjects[index], tracers[index]);
        // A container of any of the Secrets can have a given value.
        let has_unfound_value = options.value_search.as_ref().is_some_and(|it| it.has_unfound_value());
        let mut facts = Facts { has_unfound_value, ..facts };
        facts.searched_widely.extend_from_slice(&cases[index].unread);
        facts.not_checked.extend(list::unsearched(&cases[index].unread));
        let conclusion = Judge { subject, inventory, options }.conclude(&facts);
        Trace::new(subject, facts, conclusion).concealed(options.value_search.as_deref())
    });
    traces.collect()
}

/// One item for each case, or none without a search by value.
fn needles(cases: &[Case<'_>]) -> Vec<Needles> {
    let own = cases.iter().map(|Case { subject, options, .. }| {
        Some(options.value_search.as_ref()?.needles(subject, &options.reference_table))
    });
    let Some(mut needles) = own.collect::<Option<Vec<_>>>() else { return Vec::new() };
    for (index, case) in cases.iter().enumerate().filter(|(_, it)| it.subject.is_absent()) {
        let names = case.options.departed.get(&case.subject.key);
        let successors = cases.iter().zip(&needles).filter_map(|(Case { subject, .. }, needles)| {
            names?.contains(&subject.key.name).then_some((&subject.secret.as_ref()?.data, needles))
        });
        needles[index] = needles[index].inherited_by(&Vec::from_iter(successors));
    }
    needles
}

/// Reads the owning ExternalSecret for a caller who may get it but not list it.
async fn add_owner(client: &Client, subject: &Subject, inventory: &mut Inventory) {
    if inventory.writers(&subject.key).is_empty()
        && inventory.failure(&kinds::EXTERNAL_SECRETS).is_some()
        && let Some(owner) = subject.secret.as_ref().and_then(Secret::owner)
        && owner.object.kind == kinds::EXTERNAL_SECRETS.kind
        && let Ok(object) =
            list::get(client, &kinds::EXTERNAL_SECRETS.path(&subject.key.namespace, &owner.object.name, ""))
                .await
    {
        inventory.add(&kinds::EXTERNAL_SECRETS, &object);
    }
}
