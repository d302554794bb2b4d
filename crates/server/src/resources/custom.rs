//! Serves the custom resources of established CRDs, without a restart.
//!
//! The controller in `controllers/custom_resources.rs` decides whether a CRD is established.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_auth::ports::{Change, GroupResource, Interest, Objects};
use coffer_crd::columns::Columns;
use coffer_crd::definition::{self, FINALIZER};
use coffer_crd::names::is_established;
use coffer_crd::resource;
use coffer_crd::scale::ScalePaths;
use coffer_store::Storage;
use coffer_types::fields::scale::ReplicasPaths;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, FieldErrors};
use coffer_types::validation::meta::{self, MetaRules};
use coffer_types::{Value, names};
use futures::StreamExt as _;

use super::custom_store::CustomStore;
use super::info::{Behaviour, ResourceInfo, SubresourceInfo};
use super::printer::Printer;
use super::scale::Scale;
use super::strategy::Strategy;
use super::{Group, Resource, Unserved, builtin};
use crate::negotiate::Offers;
use crate::state::Server;
use crate::wire::{CustomWire, Wire};

/// Verbs of a custom resource, in upstream's order.
const VERBS: &[&str] = &["delete", "deletecollection", "get", "list", "patch", "create", "update", "watch"];

/// The verbs of the `status` and `scale` subresources.
const STATUS_VERBS: &[&str] = &["get", "patch", "update"];

fn definitions() -> GroupResource {
    GroupResource::new("apiextensions.k8s.io", "customresourcedefinitions")
}

/// Whether a CRD gets a store. One with the name of a built-in resource does not: it would share that resource's
/// store, and its deletion would delete the built-in objects.
pub(crate) fn has_store(definition: &Value) -> bool {
    let group = definition.str_at(&["spec", "group"]);
    is_established(definition) && !builtin::contains(group, definition.str_at(&["spec", "names", "plural"]))
}

/// Watches the CRDs, and keeps the served custom resources in step with them.
pub(crate) struct CustomResources {
    server: Arc<Server>,
    storage: Arc<Storage>,
    objects: Arc<dyn Objects>,
    /// The CRDs that changed or could not be served. The others are not kept, because their schemas are large.
    pending: BTreeMap<String, Value>,
    served: BTreeMap<String, Vec<Arc<Resource>>>,
    opened: BTreeMap<String, Opened>,
    /// The stores that were opened for earlier specs of changed CRDs. They are dropped, which ends their watches, only
    /// once the new ones are served. A client that resumes its watch then finds the new store.
    replaced: Vec<CustomStore>,
}

/// An open store of custom resources.
struct Opened {
    store: CustomStore,
    /// The resource in its storage version, if the CRD serves no version. Its objects still have to be deleted with the
    /// CRD.
    unserved: Option<Arc<Resource>>,
}

impl CustomResources {
    /// Spawns the task that watches the CRDs until the server stops.
    pub(crate) fn start(server: Arc<Server>, storage: Arc<Storage>, objects: Arc<dyn Objects>) {
        let mut watcher = Self {
            server,
            storage,
            objects,
            pending: BTreeMap::new(),
            served: BTreeMap::new(),
            opened: BTreeMap::new(),
            replaced: Vec::new(),
        };
        tokio::spawn(async move { watcher.run().await });
    }

    async fn run(&mut self) {
        let mut changes = self.objects.watch(&definitions(), Interest::Whole);
        loop {
            let change = tokio::select! {
                () = self.server.stop.cancelled() => return,
                change = changes.next() => change,
            };
            let Some(change) = change else { return };
            match change {
                Change::Reset(objects) => {
                    self.pending =
                        objects.into_iter().map(|object| (object.name().to_owned(), object)).collect();
                    self.served.retain(|name, _| self.pending.contains_key(name));
                }
                Change::Applied(object) => {
                    self.pending.insert(object.name().to_owned(), *object);
                }
                Change::Deleted(object) => {
                    self.pending.remove(object.name());
                    self.served.remove(object.name());
                }
            }
            self.publish();
        }
    }

    /// Starts serving the CRDs that have changed, replaces the server's set of custom resources, and closes the stores
    /// that are no longer needed.
    fn publish(&mut self) {
        let mut has_changed = !self.server.resources.load().has_definitions;
        for (name, definition) in std::mem::take(&mut self.pending) {
            if self.is_current(&definition) {
                continue;
            }
            has_changed = true;
            self.served.remove(&name);
            if !has_store(&definition) {
                continue;
            }
            match self.resources(&definition) {
                Ok(resources) => drop(self.served.insert(name, resources)),
                Err(error) => {
                    tracing::warn!(name, %error, "custom resource cannot be served");
                    self.pending.insert(name, definition);
                }
            }
        }
        if !has_changed && self.opened.len() == self.served.len() {
            return;
        }
        let gone: Vec<_> = self.opened.extract_if(.., |name, _| !self.served.contains_key(name)).collect();

        let all = self.served.values().flatten().cloned().collect();
        let unserved = self.opened.values().filter_map(|opened| opened.unserved.clone());
        let unserved: Unserved = unserved.map(|resource| (resource.info.name(), resource)).collect();
        self.server.resources.set_custom(all, self.groups(), unserved);

        self.replaced.clear();
        for (_, Opened { store, .. }) in gone {
            self.storage.close(&store.group, &store.plural);
            self.server.metrics.remove_resource(&store.group, &store.plural);
        }
    }

    /// Whether what is served for a CRD stays the same, as it does when only the labels change.
    fn is_current(&self, definition: &Value) -> bool {
        let name = definition.name();
        let Some((resources, opened)) = self.served.get(name).zip(self.opened.get(name)) else {
            return !has_store(definition);
        };
        let terminating = definition.deletion_timestamp().is_some();
        has_store(definition)
            && resources.iter().chain(&opened.unserved).all(|resource| resource.terminating == terminating)
            && opened.store.is_for(definition)
    }

    fn groups(&self) -> Vec<Group> {
        let mut groups: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for resource in self.served.values().flatten() {
            groups.entry(resource.info.group.clone()).or_default().insert(resource.info.version.clone());
        }
        groups
            .into_iter()
            .map(|(name, versions)| {
                let mut versions: Vec<String> = versions.into_iter().collect();
                versions.sort_by_key(|version| std::cmp::Reverse(version_rank(version)));
                Group { name, versions }
            })
            .collect()
    }

    /// Opens a store for a CRD, unless the open one is for its present spec.
    fn open(&mut self, definition: &Value) -> Result<(), String> {
        let name = definition.name();
        if self.opened.get(name).is_some_and(|opened| opened.store.is_for(definition)) {
            return Ok(());
        }

        let store = CustomStore::open(definition, &self.server, &self.storage, &self.objects)?;
        let replaced = self.opened.insert(name.to_owned(), Opened { store, unserved: None });
        self.replaced.extend(replaced.map(|opened| opened.store));
        Ok(())
    }

    /// Builds one resource for each served version of a CRD. If none is served, it keeps the storage version as
    /// `unserved` instead, so that the server can still delete the objects.
    fn resources(&mut self, definition: &Value) -> Result<Vec<Arc<Resource>>, String> {
        // Open the store of the CRD's objects, unless one is open for its present spec.
        self.open(definition)?;
        let Opened { store, unserved } = self.opened.get_mut(definition.name()).ok_or("no store is open")?;

        let group = &store.group;
        let kind = definition.str_at(&["spec", "names", "kind"]).to_owned();
        let namespaced = definition.str_at(&["spec", "scope"]) == "Namespaced";
        let versions = definition::versions(definition);
        let terminating = definition.deletion_timestamp().is_some();
        // The path of the replica count in every version, with which writes to `scale` update `managedFields`.
        let managed = Arc::new(replicas_paths(group, versions));

        let mut resources = Vec::new();
        let has = |version: &Value, flag: &str| version.get(flag).and_then(Value::as_bool) == Some(true);
        let is_served = versions.iter().any(|version| has(version, "served"));
        let flag = if is_served { "served" } else { "storage" };
        for version in versions.iter().filter(|version| has(version, flag)) {
            let name = version.str_at(&["name"]).to_owned();
            let scale = ScalePaths::of_version(version);
            let has_status = version.at(&["subresources", "status"]).is_some_and(|status| !status.is_null());
            let info =
                resource_info(definition, store, &name, subresources(&kind, has_status, scale.is_some()));

            // `wire` is the version's codec, and `registry` its view of the store.
            let (wire, registry) = store.versions.get(&name).cloned().ok_or("no such version")?;
            let strategy =
                CustomStrategy { namespaced, has_status, scale: scale.clone(), wire: Arc::clone(&wire) };
            let scale = scale.and_then(|paths| Scale::new(paths, Arc::clone(&managed), &info)).map(Box::new);
            resources.push(Arc::new(Resource {
                info,
                registry: Some(registry),
                wire: Wire::Custom(wire),
                strategy: Arc::new(strategy),
                create_only: None,
                create_only_subresources: BTreeMap::new(),
                printer: Printer::Custom(Arc::new(Columns::of_version(version))),
                scale,
                terminating,
                deprecation: deprecation(version, versions, group, &kind),
                definition_digest: store.fingerprint.clone(),
                retired: Some(store.retired.clone()),
            }));
        }

        // If no version is served, the one resource built is the storage version's. Move it out of the result.
        *unserved = resources.pop_if(|_| !is_served);
        Ok(resources)
    }
}

/// Collects the path of the replica count in each version of a CRD, for the managed fields of `scale`.
fn replicas_paths(group: &str, versions: &[Value]) -> ReplicasPaths {
    let mut managed = ReplicasPaths::default();
    for version in versions {
        let names = ScalePaths::of_version(version).map(|paths| paths.names());
        let api_version = coffer_types::meta::api_version(group, version.str_at(&["name"]));
        managed.insert(api_version, names.as_deref());
    }
    managed
}

/// Describes one version of a custom resource for discovery and the handlers.
fn resource_info(
    definition: &Value,
    store: &CustomStore,
    version: &str,
    subresources: Vec<SubresourceInfo>,
) -> ResourceInfo {
    let CustomStore { group, plural, storage_version, .. } = store;
    let kind = definition.str_at(&["spec", "names", "kind"]);
    let mut list_kind = definition.str_at(&["spec", "names", "listKind"]).to_owned();
    if list_kind.is_empty() {
        list_kind = format!("{kind}List");
    }
    let strings = |path: &[&str]| -> Vec<String> {
        let items = definition.at(path).and_then(Value::as_array).unwrap_or_default();
        items.iter().filter_map(Value::as_str).map(str::to_owned).collect()
    };

    ResourceInfo {
        group: group.clone(),
        version: version.to_owned(),
        kind: kind.to_owned(),
        list_kind,
        plural: plural.clone(),
        singular: definition.str_at(&["spec", "names", "singular"]).to_owned(),
        short_names: strings(&["spec", "names", "shortNames"]),
        categories: strings(&["spec", "names", "categories"]),
        namespaced: definition.str_at(&["spec", "scope"]) == "Namespaced",
        verbs: VERBS.to_vec(),
        subresources,
        storage_version: format!("{group}/{storage_version}/{kind}"),
        behaviour: Behaviour {
            create_on_update: false,
            unconditional_update: false,
            returns_deleted: false,
            go_type: "",
            offers: Offers::Custom,
        },
    }
}

/// Returns the warning for a deprecated version: the CRD's own, or one that recommends the best newer version.
fn deprecation(version: &Value, versions: &[Value], group: &str, kind: &str) -> Option<String> {
    let flag = |version: &Value, name: &str| version.get(name).and_then(Value::as_bool) == Some(true);
    if !flag(version, "deprecated") {
        return None;
    }
    if let Some(warning) = version.get("deprecationWarning").and_then(Value::as_str) {
        return Some(warning.to_owned());
    }

    let name = |version: &Value| version.str_at(&["name"]).to_owned();
    let own = name(version);
    let better = versions
        .iter()
        .filter(|other| flag(other, "served") && !flag(other, "deprecated"))
        .map(name)
        .filter(|other| version_rank(&own) < version_rank(other))
        .max_by_key(|other| version_rank(other));
    let advice = better.map(|better| format!("; use {group}/{better} {kind}")).unwrap_or_default();
    Some(format!("{group}/{own} {kind} is deprecated{advice}"))
}

fn subresources(kind: &str, has_status: bool, has_scale: bool) -> Vec<SubresourceInfo> {
    let mut subresources = Vec::new();
    if has_status {
        subresources.push(SubresourceInfo {
            name: "status".to_owned(),
            group: String::new(),
            version: String::new(),
            kind: kind.to_owned(),
            verbs: STATUS_VERBS.to_vec(),
        });
    }
    if has_scale {
        subresources.push(SubresourceInfo {
            name: "scale".to_owned(),
            group: "autoscaling".to_owned(),
            version: "v1".to_owned(),
            kind: "Scale".to_owned(),
            verbs: STATUS_VERBS.to_vec(),
        });
    }
    subresources
}

/// Returns a key that is greater for a more preferred version: stable, then beta, then alpha, each by number. Other
/// names come last, alphabetically.
fn version_rank(version: &str) -> (u8, u64, u64, std::cmp::Reverse<String>) {
    let parse = || -> Option<(u8, u64, u64)> {
        let rest = version.strip_prefix('v')?;
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let major = rest[..digits].parse().ok()?;
        let tail = &rest[digits..];
        if tail.is_empty() {
            return Some((3, major, 0));
        }
        let (rank, number) = match (tail.strip_prefix("beta"), tail.strip_prefix("alpha")) {
            (Some(number), _) => (2, number),
            (_, Some(number)) => (1, number),
            _ => return None,
        };
        Some((rank, major, number.parse().ok()?))
    };
    let (rank, major, minor) = parse().unwrap_or_default();
    let name = if rank == 0 { version.to_owned() } else { String::new() };
    (rank, major, minor, std::cmp::Reverse(name))
}

/// The defaults and validation of CustomResourceDefinitions.
pub(crate) struct DefinitionStrategy;

const DEFINITION_RULES: MetaRules =
    MetaRules { namespaced: false, name: names::dns_subdomain, qualified_finalizers: false };

impl Strategy for DefinitionStrategy {
    fn default(&self, object: &mut Value) {
        definition::apply_defaults(object);
    }

    fn prepare_create(&self, object: &mut Value) {
        definition::prepare_create(object);
    }

    fn validate_create(&self, object: &Value) -> FieldErrors {
        let mut errors = meta::validate(object, DEFINITION_RULES);
        let is_name =
            |error: &FieldError| matches!(error.field.as_str(), "metadata.name" | "metadata.generateName");
        let names = errors.iter().take_while(|error| is_name(error)).count();
        errors.splice(names..names, definition::validate_name(object));
        errors.extend(definition::validate(object));
        errors
    }

    fn prepare_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        if subresource.is_empty() {
            return definition::prepare_update(new, old);
        }
        let finalizers = new.at(&["metadata", "finalizers"]).cloned();
        resource::prepare_status_update(new, old);
        // Unlike other metadata, a CRD's finalizers may be changed through its status.
        match finalizers {
            Some(finalizers) => new.set(&["metadata", "finalizers"], finalizers),
            None => {
                new.remove(&["metadata", "finalizers"]);
            }
        }
    }

    fn validate_update(&self, subresource: &str, new: &Value, old: &Value) -> FieldErrors {
        let mut errors = meta::validate(new, DEFINITION_RULES);
        // Upstream validates the update twice, generically and for this kind.
        errors.extend(meta::validate_update(new, old, DEFINITION_RULES));
        errors.extend(meta::validate_update(new, old, DEFINITION_RULES));
        if subresource.is_empty() {
            errors.extend(definition::validate_update(new, old));
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        definition::warnings(new, old)
    }

    fn reset_fields(&self, subresource: &str) -> &'static [&'static [&'static str]] {
        if subresource.is_empty() { &[&["status"]] } else { &[&["spec"]] }
    }

    fn marks_time_only(&self) -> bool {
        true
    }

    fn prepare_deletion(&self, object: &mut Value) {
        let held = object.finalizers().contains(&FINALIZER);
        if is_established(object) && object.deletion_timestamp().is_none() && !held {
            let mut finalizers: Vec<Value> = object.finalizers().into_iter().map(Value::from).collect();
            finalizers.push(FINALIZER.into());
            object.set(&["metadata", "finalizers"], finalizers);
        }
    }
}

/// The validation of one version of a custom resource.
struct CustomStrategy {
    namespaced: bool,
    has_status: bool,
    scale: Option<ScalePaths>,
    wire: Arc<CustomWire>,
}

impl CustomStrategy {
    fn rules(&self) -> MetaRules {
        MetaRules { namespaced: self.namespaced, name: names::dns_subdomain, qualified_finalizers: false }
    }

    fn validate_scale(&self, object: &Value, status_only: bool) -> FieldErrors {
        self.scale.as_ref().map(|scale| scale.validate(object, status_only)).unwrap_or_default()
    }
}

impl Strategy for CustomStrategy {
    fn default(&self, _object: &mut Value) {}

    fn prepare_create(&self, object: &mut Value) {
        resource::prepare_create(object, self.has_status);
    }

    fn validate_create(&self, object: &Value) -> FieldErrors {
        let mut errors = meta::validate(object, self.rules());
        errors.extend(self.wire.validate(object, None, false));
        errors.extend(self.validate_scale(object, false));
        let findings = self.wire.validate_rules(object, None, &errors);
        errors.extend(findings.errors);
        errors
    }

    fn prepare_update(&self, subresource: &str, new: &mut Value, old: &Value) {
        if subresource.is_empty() {
            resource::prepare_update(new, old, self.has_status);
        } else {
            resource::prepare_status_update(new, old);
        }
    }

    fn validate_update(&self, subresource: &str, new: &Value, old: &Value) -> FieldErrors {
        self.validate_update_warning(subresource, new, old, &mut Vec::new())
    }

    fn validate_update_warning(
        &self,
        subresource: &str,
        new: &Value,
        old: &Value,
        warnings: &mut Vec<String>,
    ) -> FieldErrors {
        let mut errors = meta::validate(new, self.rules());
        // Upstream validates the update twice, generically and for this kind.
        errors.extend(meta::validate_update(new, old, self.rules()));
        errors.extend(meta::validate_update(new, old, self.rules()));
        errors.extend(self.wire.validate(new, Some(old), !subresource.is_empty()));
        errors.extend(self.validate_scale(new, !subresource.is_empty()));
        let findings = self.wire.validate_rules(new, Some(old), &errors);
        errors.extend(findings.errors);
        warnings.extend(findings.warnings);
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        meta::finalizer_warnings(new, old)
    }

    fn reset_fields(&self, subresource: &str) -> &'static [&'static [&'static str]] {
        match (self.has_status, subresource) {
            (true, "") => &[&["status"]],
            (true, _) => &[&["metadata"], &["spec"]],
            (false, _) => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_preferred_as_upstream() {
        let mut versions =
            ["foo10", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v2", "foo1", "v11alpha2", "v10"];
        versions.sort_by_key(|version| std::cmp::Reverse(version_rank(version)));
        // The example in upstream's documentation of version priority.
        assert_eq!(
            versions,
            ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "foo10"]
        );
    }
}
