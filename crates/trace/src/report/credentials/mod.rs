//! Lists the credentials of a cluster, with their ages, expiries, holders and rotations.
//!
//! `place` describes a credential in one Secret, `credential` joins its copies and evaluates them, and `next_step` says
//! what to do. Only this file sends requests: one paged list for each kind, and none for a single Secret unless the
//! dates of its store are wanted.

pub(crate) mod credential;
mod next_step;
pub(crate) mod place;
#[cfg(test)]
mod tests;

use std::hash::RandomState;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Search};
use coffer_inventory::secret::contents::Contents;
use coffer_inventory::secret::lifetimes::Basis;
use coffer_inventory::secret::{Outline, Secret};
use coffer_runtime::api::{EVENTS, ObjectKey};
use coffer_types::terminal::count;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use kube::{Client, Error};
use serde::Serialize;

use self::credential::{Credential, State};
use self::place::Place;
use super::age::KeyDates;
use super::overview::{self, OwnSecrets};
use super::row::Records;
use crate::output::summary::Summary;
use crate::search::comparison;
use crate::search::options::Options;
use crate::search::replacement::{KnownSecret, Origin};

/// The most Secrets whose stores are read at once.
const CONCURRENT: usize = 8;

/// Every credential of a cluster or namespace.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// The result in one line.
    pub summary: String,
    /// The start of `summary`, without the parts that were not checked.
    #[serde(skip)]
    pub result: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The list requests that the report is based on, with their results.
    pub searched: Vec<Search>,
    /// The credentials, the most urgent first.
    pub credentials: Vec<Credential>,
    /// The API server's time, in Unix seconds.
    #[serde(skip)]
    pub now: i64,
    /// The number of Secrets that were read.
    #[serde(skip)]
    pub secrets: usize,
}

/// A Secret with credentials, without its values.
struct Examined {
    key: ObjectKey,
    outline: Outline,
    contents: Contents,
    records: Records,
}

/// Lists the credentials in `namespace`, or in all namespaces if it is empty. With `reads_stores`, it also requests the
/// dates of their versions in external stores.
///
/// # Errors
/// If Secrets cannot be listed, or the namespace does not exist. All other failures are part of the report.
pub fn credentials<'a>(
    client: &'a Client,
    namespace: &'a str,
    reads_stores: bool,
    options: &'a Options,
) -> BoxFuture<'a, Result<Credentials, Error>> {
    Box::pin(async move {
        let mut resources = kinds::for_secrets();
        resources.retain(|it| ![kinds::NODES, EVENTS].contains(it));
        let inventory = Inventory::read(client, &*options.clock, namespace, &resources).await;
        let mut own = OwnSecrets::read(client, namespace, &inventory, options).await?;

        // Each Secret is reduced as it arrives. Those whose stores will date them wait in `synced`.
        let hasher = RandomState::new();
        let mut secrets = 0;
        let mut places = Vec::new();
        let mut synced = Vec::new();
        let mut visit = |secret: Secret| {
            secrets += 1;
            let contents = Contents::of(&secret, &hasher);
            if contents.credentials.is_empty() {
                return;
            }
            let key = secret.key();
            let mut outline = secret.outline();
            own.date(&secret, &mut outline);
            let examined = Examined { records: own.take_records(&secret), key, outline, contents };
            if reads_stores && examined.has_store(&inventory) {
                synced.push(examined);
            } else {
                places.extend(examined.known(&inventory).places(&examined.records, &examined.dates()));
            }
        };
        list::each(client, &overview::selected_secrets(namespace, options), &mut visit).await?;
        if secrets == 0 {
            overview::require_namespace(client, namespace).await?;
        }

        let total = synced.len() as u64;
        let dated = stream::iter(synced).map(|it| it.dated_by_stores(client, &inventory, options).boxed());
        let mut dated = dated.buffer_unordered(CONCURRENT).zip(stream::iter(1..));
        while let Some((of_secret, done)) = dated.next().await {
            places.extend(of_secret);
            options.on_progress.iter().for_each(|listener| listener(done, total));
        }
        Ok(Credentials { secrets, ..Credentials::new(places, &inventory, options) })
    })
}

impl Examined {
    fn known<'a>(&'a self, inventory: &'a Inventory) -> KnownSecret<'a> {
        KnownSecret { key: &self.key, outline: &self.outline, contents: &self.contents, inventory }
    }

    fn dates(&self) -> KeyDates {
        KeyDates::new(&self.outline.timeline, self.records.rotated)
    }

    fn has_store(&self, inventory: &Inventory) -> bool {
        let known = self.known(inventory);
        let mut origins = self.contents.credentials.iter().map(|it| known.origin(&it.key));
        known.has_unlisted_writer() || origins.any(|it| matches!(it, Origin::Store(_)))
    }

    /// Describes the credentials with the dates of their versions in the stores.
    async fn dated_by_stores(self, client: &Client, inventory: &Inventory, options: &Options) -> Vec<Place> {
        let mut dates = self.dates();
        let mut is_unread = self.known(inventory).has_unlisted_writer();
        for external in inventory.writers(&self.key) {
            // The Secret has other values than the spec describes, so the store's dates do not apply.
            if external.source.outdated || external.was_edited(Some(&self.outline)) {
                continue;
            }
            let Some(versions) = comparison::version_dates(client, options, external).await else {
                is_unread = true;
                continue;
            };
            let has_arrived = |created: &i64| Some(*created) <= external.refreshed();
            dates.add_versions(|key| versions.of(key).map(|it| it.as_second()).filter(has_arrived));
        }

        let mut places = self.known(inventory).places(&self.records, &dates);
        places.iter_mut().for_each(|it| it.is_unread = is_unread && it.found.validity.issued.is_none());
        places
    }
}

impl Credentials {
    fn new(places: Vec<Place>, inventory: &Inventory, options: &Options) -> Self {
        let now = inventory.now.as_second();
        let unread = places.iter().filter(|it| it.is_unread).count();
        let mut credentials = Credential::all(places, now, options);
        fn urgency(it: &Credential) -> impl Ord {
            let expiry = it.expiry.map_or(i64::MAX, |it| it.time);
            (it.state, expiry, it.age.map(|it| it.time), &it.location)
        }
        credentials.sort_by(|one, other| urgency(one).cmp(&urgency(other)));

        let states =
            State::ALL.map(|state| (credentials.iter().filter(|it| it.state == state).count(), state));
        let states =
            states.iter().filter(|it| 0 < it.0).map(|(number, state)| format!("{number} {}", state.label()));
        let result = match credentials.len() {
            0 => "No credential was found".to_owned(),
            number => format!("{}: {}", count(number, "credential"), Vec::from_iter(states).join(", ")),
        };

        let with_basis =
            |basis| credentials.iter().filter(|it| it.age.is_some_and(|it| it.basis == basis)).count();
        let mut not_checked = list::unsearched(&inventory.searched);
        let gaps = [
            (unread, "the stores of", "key"),
            (with_basis(Basis::AtLeast), "the exact age of", "credential"),
            (with_basis(Basis::Store), "which fields have changed in", "store version"),
        ];
        let gaps = gaps.into_iter().filter(|it| 0 < it.0);
        not_checked.extend(gaps.map(|(number, what, noun)| format!("{what} {}", count(number, noun))));
        not_checked.extend(
            [
                "values outside Secrets",
                "compressed values and unrecognized formats",
                "uses by custom resources",
            ]
            .map(str::to_owned),
        );

        let summary = Summary::new(&result, &not_checked).to_string();
        Self {
            summary,
            result,
            not_checked,
            searched: inventory.searched.clone(),
            credentials,
            now,
            secrets: 0,
        }
    }
}
