//! The set of served resources, each with its store, its codec and its rules.

mod app_armor;
pub(crate) mod builtin;
pub(crate) mod custom;
mod custom_store;
pub(crate) mod info;
pub(crate) mod memo;
pub(crate) mod printer;
pub(crate) mod row;
pub(crate) mod scale;
mod stored;
pub(crate) mod strategy;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use coffer_auth::ports::{CreateOnly, GroupResource, ServedResource};
use coffer_store::registry::Registry;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::builtin::groups_in_order;
use self::info::ResourceInfo;
use self::memo::Memo;
use self::printer::Printer;
use self::strategy::Strategy;
use crate::discovery::document::Document;
use crate::negotiate::Offers;
use crate::openapi::Part;
use crate::wire::Wire;

/// One version of a served resource.
pub(crate) struct Resource {
    pub(crate) info: ResourceInfo,
    /// The resource's store, or `None` if it stores nothing.
    pub(crate) registry: Option<Arc<dyn Registry>>,
    /// Decodes and encodes the resource's objects.
    pub(crate) wire: Wire,
    /// Defaults and validates the resource's objects.
    pub(crate) strategy: Arc<dyn Strategy>,
    /// The handler of a POST, for a resource that stores nothing.
    pub(crate) create_only: Option<Arc<dyn CreateOnly>>,
    /// The handlers of the subresources that store nothing, by name.
    pub(crate) create_only_subresources: BTreeMap<String, Arc<dyn CreateOnly>>,
    /// Renders the resource's objects as the rows of a Table.
    pub(crate) printer: Printer,
    /// The `scale` subresource, if the resource has one.
    pub(crate) scale: Option<Box<scale::Scale>>,
    /// Whether the resource's CRD is being deleted, so that no object may be created.
    pub(crate) terminating: bool,
    /// The warning that every request gets if this version is deprecated.
    pub(crate) deprecation: Option<String>,
    /// A digest of the UID and the spec of a custom resource's CRD. It is empty for a built-in resource.
    pub(crate) definition_digest: Vec<u8>,
    /// Ends the watches of a custom resource. It is cancelled when the CRD is removed, its spec changes or the server
    /// stops.
    pub(crate) retired: Option<CancellationToken>,
}

impl Resource {
    /// Returns the resource's store, or 405 if it stores nothing.
    pub(crate) fn registry(&self) -> Result<&Arc<dyn Registry>, coffer_types::Status> {
        self.registry.as_ref().ok_or_else(crate::respond::no_such_method)
    }

    pub(crate) fn is_custom(&self) -> bool {
        self.info.behaviour.offers == Offers::Custom
    }

    /// Returns the verbs that discovery lists. While the CRD is terminating, they exclude those that write objects.
    pub(crate) fn discovery_verbs(&self) -> Vec<&'static str> {
        let is_available =
            |verb: &&&str| !self.terminating || !matches!(**verb, "create" | "patch" | "update");
        self.info.verbs.iter().filter(is_available).copied().collect()
    }
}

/// A snapshot of all served resources.
#[derive(Default)]
pub(crate) struct Served {
    /// The resources that can be listed and deleted, each in its preferred version.
    collected: Arc<[ServedResource]>,
    /// Every resource in every served version.
    pub(crate) versions: Arc<[ServedResource]>,
    resources: BTreeMap<(String, String, String), Arc<Resource>>,
    /// Whether the CRDs have been read since the start. Until then, a missing resource may still exist.
    pub(crate) has_definitions: bool,
    /// The custom resources without a served version, which only the server itself reaches.
    pub(crate) unserved: Unserved,
    /// Groups of custom resources, sorted by name.
    custom_groups: Vec<Group>,
    /// The documents of discovery and OpenAPI.
    pub(crate) documents: Memo<Document>,
    /// The hashes of the OpenAPI documents.
    pub(crate) openapi_hashes: Memo<String>,
    /// The parts from which OpenAPI v2 is assembled.
    pub(crate) openapi_parts: Memo<Part>,
}

/// The custom resources whose CRDs serve no version, each in its storage version. The server needs them to delete their
/// objects.
pub(crate) type Unserved = BTreeMap<GroupResource, Arc<Resource>>;

/// An API group with its versions, the preferred one first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) name: String,
    pub(crate) versions: Vec<String>,
}

impl Served {
    fn new(resources: BTreeMap<(String, String, String), Arc<Resource>>, custom_groups: Vec<Group>) -> Self {
        let mut served = Self { resources, custom_groups, ..Self::default() };
        served.versions = served.all().map(|resource| resource.info.served()).collect();
        served.collected = served.all().filter_map(|resource| served.as_collected(resource)).collect();
        served
    }

    fn as_collected(&self, resource: &Arc<Resource>) -> Option<ServedResource> {
        let info = &resource.info;
        let name = info.name();
        let preferred = self.preferred(&name).is_some_and(|other| Arc::ptr_eq(other, resource));
        // The Events of both groups share one store, which is listed under the core group.
        let alias = info.group == "events.k8s.io";
        let collected = preferred && !alias && info.verbs.contains(&"list") && info.verbs.contains(&"delete");
        collected.then(|| info.served())
    }

    /// Returns every resource that can be listed and deleted. The allocation stays the same until a resource
    /// changes, so callers can detect a change by its address.
    pub(crate) fn collected(&self) -> Arc<[ServedResource]> {
        Arc::clone(&self.collected)
    }

    pub(crate) fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Resource>> {
        self.resources.get(&(group.to_owned(), version.to_owned(), plural.to_owned()))
    }

    /// Finds a resource in the most preferred version that serves it.
    pub(crate) fn preferred(&self, name: &GroupResource) -> Option<&Arc<Resource>> {
        let find = |version: &str| self.find(&name.group, version, &name.resource);
        let built_in = groups_in_order().iter().filter(|(group, _)| *group == name.group);
        built_in
            .flat_map(|(_, versions)| *versions)
            .find_map(|version| find(version))
            .or_else(|| self.custom_group(&name.group)?.versions.iter().find_map(|version| find(version)))
    }

    pub(crate) fn of_version<'a>(
        &'a self,
        group: &'a str,
        version: &'a str,
    ) -> impl Iterator<Item = &'a Arc<Resource>> + 'a {
        let from = self.resources.range((group.to_owned(), version.to_owned(), String::new())..);
        from.take_while(move |((g, v, _), _)| g == group && v == version).map(|(_, resource)| resource)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.resources.values()
    }

    /// Groups in the order of discovery: core first, then upstream's order, then custom ones by name.
    pub(crate) fn groups(&self) -> Vec<Group> {
        let built_in = groups_in_order().iter().filter_map(|(name, _)| self.built_in_group(name));
        built_in.chain(self.custom_groups.iter().cloned()).collect()
    }

    pub(crate) fn group(&self, name: &str) -> Option<Group> {
        self.built_in_group(name).or_else(|| self.custom_group(name).cloned())
    }

    fn built_in_group(&self, name: &str) -> Option<Group> {
        let (_, versions) = groups_in_order().iter().find(|(group, _)| *group == name)?;
        let ((first, ..), _) =
            self.resources.range((name.to_owned(), String::new(), String::new())..).next()?;
        let versions = versions.iter().map(|version| (*version).to_owned()).collect();
        (first == name).then(|| Group { name: name.to_owned(), versions })
    }

    fn custom_group(&self, name: &str) -> Option<&Group> {
        let index = self.custom_groups.binary_search_by(|group| group.name.as_str().cmp(name));
        self.custom_groups.get(index.ok()?)
    }

    pub(crate) fn is_custom_group(&self, group: &str) -> bool {
        self.custom_group(group).is_some()
    }

    /// Returns the resources that `other` lacks, or describes differently.
    fn missing_in(&self, other: &Self) -> Vec<GroupResource> {
        let missing = self.resources.iter().filter(|(key, own)| {
            other.resources.get(*key).is_none_or(|other| {
                other.definition_digest != own.definition_digest || other.terminating != own.terminating
            })
        });
        missing.map(|(_, own)| own.info.name()).collect()
    }

    /// Takes over what was derived from `before` and is still valid.
    fn inherit(&mut self, before: &Self) {
        let changed = BTreeSet::from_iter(self.missing_in(before).into_iter().chain(before.missing_in(self)));
        self.documents = before.documents.without(&changed);
        self.openapi_hashes = before.openapi_hashes.without(&changed);
        self.openapi_parts = before.openapi_parts.without(&changed);
        if changed.is_empty() {
            self.collected = Arc::clone(&before.collected);
            self.versions = Arc::clone(&before.versions);
        }
    }
}

/// The current [`Served`] snapshot, which is replaced as a whole when a CRD changes.
#[derive(Default)]
pub(crate) struct Resources {
    served: ArcSwap<Served>,
    /// Serializes the replacements of the snapshot.
    writing: Mutex<()>,
}

impl Resources {
    pub(crate) fn new(built_in: Vec<Arc<Resource>>) -> Self {
        let resources = built_in.into_iter().map(|resource| (key(&resource.info), resource)).collect();
        Self { served: ArcSwap::from_pointee(Served::new(resources, Vec::new())), writing: Mutex::new(()) }
    }

    pub(crate) fn load(&self) -> Arc<Served> {
        self.served.load_full()
    }

    /// Whether only custom resources are in the group.
    pub(crate) fn is_custom_group(&self, group: &str) -> bool {
        self.served.load().is_custom_group(group)
    }

    pub(crate) fn preferred(&self, name: &GroupResource) -> Option<Arc<Resource>> {
        self.served.load().preferred(name).cloned()
    }

    /// Replaces all custom resources. A built-in resource cannot be replaced.
    pub(crate) fn set_custom(&self, custom: Vec<Arc<Resource>>, groups: Vec<Group>, unserved: Unserved) {
        let _writing = self.writing.lock();
        let current = self.served.load();
        let mut resources: BTreeMap<_, _> = current
            .resources
            .iter()
            .filter(|(_, resource)| !resource.is_custom())
            .map(|(key, resource)| (key.clone(), Arc::clone(resource)))
            .collect();
        for resource in custom {
            resources.entry(key(&resource.info)).or_insert(resource);
        }
        let mut served = Served { has_definitions: true, unserved, ..Served::new(resources, groups) };
        served.inherit(&current);
        self.served.store(Arc::new(served));
    }
}

fn key(info: &ResourceInfo) -> (String, String, String) {
    (info.group.clone(), info.version.clone(), info.plural.clone())
}
