//! One pass over the cluster, which reads what the checks need for Secrets of any namespaces.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::secret::lifetimes::Lifetimes;
use coffer_inventory::secret::{Secret, Subject};
use coffer_runtime::api::ObjectKey;
use futures::FutureExt as _;
use kube::{Client, Error};

use super::copies::follow::{Followed, Follower};
use super::copies::isolation::{self, HiddenCopies};
use super::copies::readers::Readers;
use super::copies::scan::{Objects, Scan};
use super::copies::values::Needles;
use super::holders::literals::OldValues;
use super::holders::{self, Match, Matches};
use super::mode::Mode;
use super::options::Options;

/// The most namespaces for which the pods and other objects are listed separately. Each such listing also reads some
/// kinds in the whole cluster, so more namespaces share a single one.
const MAX_INVENTORIES: usize = 4;

/// One Secret to trace, with the options of its trace. Those remember what earlier searches have found for it.
pub(crate) struct Case<'a> {
    pub(crate) subject: Subject,
    pub(crate) options: &'a Options,
    /// The copies of the Secret, once the pass has found them.
    pub(crate) copies: Vec<Followed>,
    pub(crate) hidden_copies: HiddenCopies,
    /// The failed requests for earlier versions of the Secret or of its copies.
    pub(crate) unread: Vec<Search>,
}

impl<'a> Case<'a> {
    /// Reads the Secret with its history and its companions, which together give the old values.
    pub(crate) async fn read(client: &Client, key: ObjectKey, options: &'a Options) -> Result<Self, Error> {
        let mut subject = Subject::read_again(client, key, options.recent_reads.as_deref()).await?;
        if let Some(secret) = &mut subject.secret {
            secret.lifetimes = Lifetimes::read(client, secret).await?;
        }

        let mut unread = Vec::new();
        if options.value_search.is_some() {
            unread.extend(options.copies.predecessors.fill(client, &mut subject).boxed().await);
        }
        options.copies.date_all([&mut subject]);
        Ok(Self { subject, options, copies: Vec::new(), hidden_copies: HiddenCopies::new(), unread })
    }
}

/// What one search of the cluster has read, for all the Secrets that are traced together.
pub(crate) struct Pass<'a> {
    pub(crate) cases: Vec<Case<'a>>,
    /// The inventory of each namespace, or one for all namespaces under "".
    inventories: BTreeMap<String, Inventory>,
    /// The values that were searched for: one item for each traced Secret, or none without a search by value.
    pub(crate) needles: Vec<Needles>,
    /// The built-in objects that contain one of those values.
    pub(crate) scan: Scan,
    /// The objects that name one of the Secrets or copies, and the custom resources with an old value.
    pub(crate) matches: Matches,
}

impl<'a> Pass<'a> {
    /// Searches the cluster for the users, copies and references of the Secrets in `cases`. The first one's options
    /// decide what is searched. Returns `None` if there is no Secret.
    pub(crate) async fn run(client: &Client, cases: Vec<Case<'a>>) -> Option<Self> {
        let options = cases.first()?.options;
        let homes = BTreeSet::from_iter(cases.iter().map(|it| it.subject.key.namespace.clone()));
        let scope = Scope::new(homes.iter().map(String::as_str), &options.searched_namespaces);

        let mut pass = Self {
            inventories: read_inventories(client, options, &cases, &homes).await,
            needles: needles(&cases),
            cases,
            scan: Scan::default(),
            matches: Matches::default(),
        };
        pass.search_values(client, &scope, options).await;
        pass.follow_copies(client, options.mode()).await;
        if options.mode() == Mode::Revoke {
            pass.read_deleted_pods(client, options).await;
        }
        pass.matches = pass.search_names(client, &scope, options).await;
        Some(pass)
    }

    /// The objects of the namespace of `case`.
    pub(crate) fn inventory(&self, case: &Case<'_>) -> &Inventory {
        inventory_of(&self.inventories, &case.subject)
    }

    /// The objects that seem to name `subject`, which is the Secret of `case` or one of its copies.
    pub(crate) fn references_to(&self, case: &Case<'_>, subject: &Subject) -> Vec<Match> {
        let implied = subject.secret.as_ref().map(|it| holders::implied(it, &case.options.reference_table));
        let is_used = self.inventory(case).has_consumer(&subject.key);
        self.matches.of(&subject.key, implied.unwrap_or_default(), is_used)
    }

    async fn search_values(&mut self, client: &Client, scope: &Scope<'_>, options: &Options) {
        if self.needles.is_empty() {
            return;
        }
        let readers = match options.mode() {
            Mode::Revoke => Readers::new(self.inventory(&self.cases[0])),
            Mode::Report { .. } | Mode::Wait => Readers::default(),
        };
        self.scan = Scan::read(client, (scope, Objects::Active), options, &self.needles, readers).await;
    }

    async fn follow_copies(&mut self, client: &Client, mode: Mode) {
        for (index, Case { subject, options, copies, hidden_copies, unread }) in
            self.cases.iter_mut().enumerate()
        {
            let inventory = inventory_of(&self.inventories, subject);
            *hidden_copies = isolation::restrict(&mut self.scan, index, &subject.key, inventory, options);

            let follower = Follower { client, options, inventory, scan: &self.scan };
            *copies = follower.copies(subject, index).boxed().await;

            for copy in copies.iter_mut().filter_map(|it| it.subject.as_mut()) {
                options.copies.date_all([&mut *copy]);
                if mode.has_given_value() {
                    unread.extend(options.copies.predecessors.fill(client, copy).boxed().await);
                }
            }
        }
    }

    /// Looks for the pods that were deleted by force. They have left the API, but their containers may still run.
    async fn read_deleted_pods(&mut self, client: &Client, options: &Options) {
        let subjects = Vec::from_iter(self.cases.iter().map(|it| &it.subject));
        let now = self.inventory(&self.cases[0]).now.as_second();
        self.scan.read_deletions(client, &subjects[0].key.namespace, options, &subjects, now).boxed().await;
    }

    /// Searches for references to the traced Secrets and, in a wait, to their copies.
    async fn search_names(&self, client: &Client, scope: &Scope<'_>, options: &Options) -> Matches {
        let mut subjects = Vec::from_iter(self.cases.iter().map(|it| &it.subject));
        if options.mode().waits() {
            subjects.extend(self.cases.iter().flat_map(|it| &it.copies).filter_map(|it| it.subject.as_ref()));
        }
        let wanted = subjects.into_iter().map(|it| it.key.clone()).collect();

        let values = Vec::from_iter(self.cases.iter().zip(&self.needles).map(|(case, needles)| OldValues {
            key: &case.subject.key,
            needles,
            writers: self.inventory(case).writers(&case.subject.key),
            is_isolated: case.options.isolation.is_some(),
        }));
        holders::search(client, scope, options, &wanted, &values).await
    }
}

async fn read_inventories(
    client: &Client,
    options: &Options,
    cases: &[Case<'_>],
    homes: &BTreeSet<String>,
) -> BTreeMap<String, Inventory> {
    // A limited search has a list for each namespace, and an inventory knows only the failure of the last.
    let is_shared = MAX_INVENTORIES < homes.len() && options.searched_namespaces.is_empty();
    let namespaces = if is_shared { BTreeSet::from([String::new()]) } else { homes.clone() };

    let mut inventories = BTreeMap::new();
    for namespace in namespaces {
        let empty = Inventory::within(&options.searched_namespaces);
        let mut inventory = empty.fill(client, &*options.clock, &namespace, &kinds::for_secrets()).await;
        for Case { subject, .. } in cases {
            if is_shared || subject.key.namespace == namespace {
                add_owner(client, subject, &mut inventory).await;
            }
        }
        inventories.insert(namespace, inventory);
    }
    inventories
}

fn inventory_of<'a>(inventories: &'a BTreeMap<String, Inventory>, subject: &Subject) -> &'a Inventory {
    inventories.get(&subject.key.namespace).unwrap_or_else(|| &inventories[""])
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

/// Returns the values to search for: one item for each case, or none without a search by value.
fn needles(cases: &[Case<'_>]) -> Vec<Needles> {
    let own = cases.iter().map(|Case { subject, options, .. }| {
        Some(options.value_search.as_ref()?.needles(subject, &options.reference_table))
    });
    let Some(mut needles) = own.collect::<Option<Vec<_>>>() else { return Vec::new() };

    // The values that a deleted Secret has passed unchanged to its successors are not old.
    for (index, case) in cases.iter().enumerate().filter(|(_, it)| it.subject.is_absent()) {
        let names = case.options.departed.get(&case.subject.key);
        let successors = cases.iter().zip(&needles).filter_map(|(Case { subject, .. }, needles)| {
            names?.contains(&subject.key.name).then_some((&subject.secret.as_ref()?.data, needles))
        });
        needles[index] = needles[index].inherited_by(&Vec::from_iter(successors));
    }
    needles
}
