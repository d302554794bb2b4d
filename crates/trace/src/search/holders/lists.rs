//! The requests of the search: discovery, one list for each kind, and the schemas of the kinds with a candidate.
//!
//! The search leaves out kinds that are computed for their caller, such as metrics and OpenShift's `projectrequests`,
//! and Calico's tiered policies.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search};
use coffer_inventory::object::{Object, second};
use coffer_model::ObjectRef;
use coffer_model::json::{items, string};
use coffer_runtime::api::{ObjectKey, PODS, Resource};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroup, APIResource, APIResourceList};
use kube::Client;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value as Json;

use super::literals::{OldValues, Parts};
use super::mentions::Texts;
use super::rbac::Grants;
use super::table::ReferenceTable;
use super::{Holds, Match, Matches, Wanted, arguments, fields};
use crate::search::copies::values::sieve::Sieve;
use crate::search::options::Options;

/// The most requests that run at once.
const CONCURRENT: usize = 8;
const RBAC: &str = "rbac.authorization.k8s.io";
const GRANTS: [Resource; 4] = [
    Resource::namespaced(RBAC, "v1", "roles", "Role"),
    Resource::namespaced(RBAC, "v1", "rolebindings", "RoleBinding"),
    Resource::cluster(RBAC, "v1", "clusterroles", "ClusterRole"),
    Resource::cluster(RBAC, "v1", "clusterrolebindings", "ClusterRoleBinding"),
];
/// A label selector that leaves out the pods of the built-in controllers, whose templates have the same arguments.
const OTHER_PODS: &str = "&labelSelector=%21pod-template-hash%2C%21controller-revision-hash%2C%21job-name";
const DEFINITIONS: Resource =
    Resource::cluster("apiextensions.k8s.io", "v1", "customresourcedefinitions", "CustomResourceDefinition");

/// Searches custom resources, container arguments and RBAC rules for references to the `wanted` Secrets, and custom
/// resources for the old `values` of each Secret.
pub(crate) fn search<'a>(
    client: &'a Client,
    scope: &'a Scope<'a>,
    options: &'a Options,
    wanted: &'a Wanted,
    values: &'a [OldValues<'a>],
) -> BoxFuture<'a, Matches> {
    Box::pin(async move {
        let table = &*options.reference_table;
        // The searcher collects the results of all lists. Its `sieve` cheaply rules out the objects that have none of
        // the values, and `revokes` says that a person gave an old value, which widens the search.
        let searcher = Searcher {
            client,
            scope,
            table,
            wanted,
            values,
            matches: Mutex::default(),
            sieve: Sieve::new(values.iter().map(|it| it.needles).collect()),
            grants: Mutex::default(),
            revokes: !values.is_empty() && options.mode().has_given_value(),
            mentions: Mutex::default(),
        };

        // Discover the custom kinds. If that fails for some API groups, `outages` says which ones are unavailable.
        let (mut custom, undiscovered) = discover(client, table).await;
        let outages = if undiscovered.is_empty() { BTreeMap::new() } else { outages(client).await };
        // A kind whose references are known already is listed again only to search it for old values.
        let knows_old_value = values.iter().any(|it| it.needles.knows_old_value());
        custom.retain(|it| knows_old_value || !has_known_references(it));

        // Prepare the lists in groups. Each has a name for the report, its failures so far, and the lists to run.
        let annotated = kinds::ANNOTATED.into_iter().filter(|_| searcher.revokes);
        let groups = [
            (
                "custom resources",
                undiscovered,
                Vec::from_iter(custom.into_iter().map(|it| searcher.custom(it).boxed())),
            ),
            (
                "container arguments",
                Vec::new(),
                kinds::PROGRAMS.map(|it| searcher.programs(it).boxed()).into(),
            ),
            ("annotations", Vec::new(), annotated.map(|it| searcher.annotations(it).boxed()).collect()),
            ("RBAC rules", Vec::new(), GRANTS.map(|it| searcher.grants(it).boxed()).into()),
        ];

        // Run the lists. A group with an incomplete list, or with a CRD that could not be read, becomes a gap: an item
        // in the report of what was not checked.
        let mut searched = Vec::new();
        let mut gaps = Vec::new();
        for (group, mut results, lists) in groups {
            results.extend(futures::stream::iter(lists).buffered(CONCURRENT).concat().await);
            let (schemas, lists): (Vec<_>, Vec<_>) =
                results.iter().partition(|it| it.resource == DEFINITIONS.plural);
            if lists.iter().any(|it| it.is_incomplete()) {
                let some = if lists.iter().all(|it| it.is_incomplete()) { "" } else { "some " };
                gaps.push(format!("{some}{group}"));
            }
            if !schemas.is_empty() {
                gaps.push(format!("the schemas of {group}"));
            }
            searched.extend(results);
        }
        if !options.searched_namespaces.is_empty() {
            gaps.push("other namespaces".to_owned());
        }

        // Add the weaker evidence: RBAC rules that name a Secret (`grants`), and objects that only mention one.
        let mut matches = Matches { searched, gaps, outages, ..searcher.matches.into_inner() };
        let grants = searcher.grants.into_inner();
        grants.resolve(wanted, &mut matches);
        matches.add_mentions(searcher.mentions.into_inner());
        matches
    })
}

/// Passes every custom resource to `visit`.
pub(crate) async fn each_custom(
    client: &Client,
    scope: &Scope<'_>,
    table: &ReferenceTable,
    visit: &mut (dyn FnMut(ObjectRef, &Json) + Send),
) -> Vec<Search> {
    let (resources, mut searched) = discover(client, table).await;
    for resource in resources {
        let mut visit = |object: Json| visit(fields::reference(&resource, &object), &object);
        searched
            .extend(list::everywhere(client, full_name(&resource), &resource, scope, "", &mut visit).await);
    }
    searched
}

/// Whether the references to Secrets in this kind, or in the objects that it creates, are understood without a search.
/// Of a Rollout, only the pod template is.
fn has_known_references(resource: &Resource) -> bool {
    resource.group == kinds::ESO
        || kinds::all()
            .iter()
            .filter(|it| **it != kinds::ROLLOUTS)
            .any(|it| (it.group, it.plural) == (resource.group, resource.plural))
}

fn full_name(resource: &Resource) -> &'static str {
    intern(&format!("{}.{}", resource.plural, resource.group))
}

/// Leaks `name`, once, because [`Resource`] and [`Search`] need static names. A cluster has a bounded number of them.
fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock();
    names.get(name).copied().unwrap_or_else(|| {
        let kept = &*name.to_owned().leak();
        names.insert(kept);
        kept
    })
}

#[derive(Deserialize)]
struct Groups {
    groups: Vec<APIGroup>,
}

/// The custom kinds that `table` does not skip, each in its preferred version, and the failures of discovery.
async fn discover(client: &Client, table: &ReferenceTable) -> (Vec<Resource>, Vec<Search>) {
    let groups = match list::get::<Groups>(client, "/apis").await {
        Ok(list) => list.groups,
        Err(error) => return (Vec::new(), vec![Search::new("API groups", "", Err(error))]),
    };

    let mut requests = Vec::new();
    // A server lists the preferred version first. A kind can exist in another version alone.
    for group in groups.iter().filter(|it| it.name.contains('.') && !table.skips(&it.name, None)) {
        requests.extend(
            group.versions.iter().map(|version| {
                kinds_of(client, table, intern(&group.name), intern(&version.version)).boxed()
            }),
        );
    }

    let mut known = BTreeSet::new();
    let mut resources = Vec::new();
    let mut failures = Vec::new();
    for result in futures::stream::iter(requests).buffered(CONCURRENT).collect::<Vec<_>>().await {
        match result {
            Ok(found) => resources.extend(found.into_iter().filter(|it| known.insert((it.group, it.plural)))),
            Err(search) => failures.push(search),
        }
    }
    (resources, failures)
}

/// Reads [`Matches::outages`] from the APIServices. If that list fails, no group counts as unavailable.
async fn outages(client: &Client) -> BTreeMap<String, i64> {
    let path = format!("/apis/apiregistration.k8s.io/v1/apiservices?{}", list::PAGED);
    let mut all = BTreeMap::<String, i64>::new();
    let mut visit = |service: Object| {
        let available = service.condition("Available");
        let since = second(&available["lastTransitionTime"]).filter(|_| available["status"] == "False");
        let latest = all.entry(string(&service.spec["group"]).to_owned()).or_default();
        *latest = since.unwrap_or(i64::MAX).max(*latest);
    };
    let is_complete = list::each(client, &path, &mut visit).await.is_ok();
    all.retain(|_, since| is_complete && *since < i64::MAX);
    all
}

async fn kinds_of(
    client: &Client,
    table: &ReferenceTable,
    group: &'static str,
    version: &'static str,
) -> Result<Vec<Resource>, Search> {
    let listed = list::get::<APIResourceList>(client, &format!("/apis/{group}/{version}")).await;
    let resources = listed.map_err(|error| Search::new(group, "", Err(error)))?.resources.into_iter();
    let searched = resources.filter(|it| is_stored(it) && !table.skips(group, Some(&it.kind)));
    Ok(searched
        .map(|it| Resource {
            group,
            version,
            plural: intern(&it.name),
            kind: intern(&it.kind),
            namespaced: it.namespaced,
        })
        .collect())
}

/// Whether a kind has stored objects. A list whose items can be neither watched nor changed is computed for its caller,
/// like OpenShift's `projectrequests`, and may have no items or deny what RBAC allows.
fn is_stored(resource: &APIResource) -> bool {
    let has = |verb: &str| resource.verbs.iter().any(|it| it == verb);
    !resource.name.contains('/') && has("list") && ["watch", "update", "patch", "delete"].into_iter().any(has)
}

struct Searcher<'a> {
    client: &'a Client,
    scope: &'a Scope<'a>,
    table: &'a ReferenceTable,
    wanted: &'a Wanted,
    values: &'a [OldValues<'a>],
    sieve: Sieve<'a>,
    matches: Mutex<Matches>,
    grants: Mutex<Grants>,
    /// Whether a person is about to revoke a value.
    revokes: bool,
    mentions: Mutex<BTreeSet<(ObjectKey, ObjectRef)>>,
}

impl Searcher<'_> {
    /// Searches the objects of one custom kind for references and old values, and returns the requests that it sent.
    async fn custom(&self, resource: Resource) -> Vec<Search> {
        let name = full_name(&resource);
        // `rules` describe the fields of this kind that are known to name Secrets. With `is_known`, trace has found the
        // kind's references already, and only searches it for old values.
        let rules = self.table.fields_of(&resource);
        let is_known = has_known_references(&resource);

        let mut found = Vec::new();
        let mut visit = |object: Json| {
            // Collect the strings that equal a Secret's name. They are rated below, once the schema is known.
            if !is_known {
                found.extend(fields::candidates(&resource, &object, &rules, self.wanted));
                let has_ended = matches!(string(&object["status"]["phase"]), "Succeeded" | "Completed");
                // Before a person revokes a value, even a mention of the Secret's name in a longer text is noted.
                if self.revokes && !has_ended {
                    self.note_mentions(&fields::reference(&resource, &object), &Texts::of_custom(&object));
                }
            }
            // Search the object for old values. The sieve cheaply selects the traced Secrets whose values it may
            // contain.
            let parts = LazyCell::new(|| Parts::of(&object));
            for index in self.sieve.candidates(|| &parts) {
                let values @ OldValues { key, .. } = &self.values[index];
                for holder in values.find(&resource, &object) {
                    self.matches.lock().add(self.wanted, &key.namespace, &key.name, holder);
                }
            }
        };
        let mut searches = list::everywhere(self.client, name, &resource, self.scope, "", &mut visit).await;

        // Read the kind's CRD, if rating one of the strings needs its schema.
        let mut definition = Json::Null;
        if found.iter().any(fields::Candidate::needs_schema) {
            // The server's cache has the CRD of a kind that it serves, and a read from there costs a third of one
            // from etcd.
            let path = DEFINITIONS.path("", name, "") + "?resourceVersion=0";
            let read = list::get(self.client, &path).await.map(|it| definition = it);
            let search = Search::new(DEFINITIONS.plural, "", read);
            // An aggregated API has no CRD.
            if search.is_incomplete() && self.scope.covers(&search) {
                searches.push(search);
            }
        }

        // Rate each string, and keep those that do refer to a Secret.
        let version = items(&definition["spec"]["versions"]).iter().find(|it| it["name"] == resource.version);
        let schema = version.map_or(&Json::Null, |it| &it["schema"]["openAPIV3Schema"]);
        for candidate in found {
            if let Some(rated) = candidate.rate(schema) {
                self.matches.lock().add(self.wanted, &candidate.namespace, &candidate.name, rated);
            }
        }
        searches
    }

    async fn programs(&self, resource: Resource) -> Vec<Search> {
        let mut visit = |object: Object| {
            let Some(spec) = object.live_pod_spec(&resource) else { return };
            let workload = || {
                let controller = object.controller().filter(|_| resource == PODS);
                controller.unwrap_or_else(|| object.reference(resource.kind))
            };
            if self.revokes {
                self.note_mentions(&workload(), &Texts::of_containers(spec));
            }
            for argument in arguments::of(spec, self.wanted) {
                let arguments::Argument { namespace, name, usage, confidence } = argument;
                let found = Match { object: workload(), usage, confidence, holds: Holds::Possibly };
                let namespace = namespace.unwrap_or(&object.metadata.namespace);
                self.matches.lock().add(self.wanted, namespace, name, found);
            }
        };

        let name = intern(&format!("arguments of {}", resource.plural));
        let filter = if resource == PODS { OTHER_PODS } else { "" };
        list::everywhere(self.client, name, &resource, self.scope, filter, &mut visit).await
    }

    async fn annotations(&self, resource: Resource) -> Vec<Search> {
        let mut visit = |object: Object| {
            let texts = Texts::of_annotations(&object.metadata.annotations);
            self.note_mentions(&object.reference(resource.kind), &texts);
        };
        list::everywhere(self.client, resource.plural, &resource, self.scope, "", &mut visit).await
    }

    fn note_mentions(&self, object: &ObjectRef, texts: &Texts<'_>) {
        let keys = texts.mentioned(object.namespace.as_deref().unwrap_or_default(), self.wanted);
        self.mentions.lock().extend(keys.into_iter().map(|key| (key, object.clone())));
    }

    async fn grants(&self, resource: Resource) -> Vec<Search> {
        let mut visit = |object: Json| self.grants.lock().add(resource.kind, &object, self.wanted);
        list::everywhere(self.client, resource.plural, &resource, self.scope, "", &mut visit).await
    }
}
