//! Reads every Secret, ConfigMap, pod spec and kind with settings, one object at a time, and keeps the names of those
//! that contain a value.
//!
//! All values are searched for in the data of Secrets and ConfigMaps, in the literal variables, arguments, probes,
//! hooks and annotations of pods and their templates, and in the annotations of Ingresses, Services, Namespaces,
//! service accounts, persistent volumes and storage classes. Old values are searched for in the whole spec, the labels
//! and the annotations of these objects.
//!
//! Coffer's own Secrets, which have the label `coffer.dev/internal`, are searched only with `--value-file`, and the
//! companion of a rotation does not count as a copy. An old value in an object's status or in the annotation of
//! `kubectl apply` usually gives only a warning, because no controller acts on it.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_inventory::input::InputKind;
use coffer_inventory::kinds;
use coffer_inventory::list::{self, Scope, Search, SearchResult};
use coffer_inventory::object::Object;
use coffer_inventory::pod::Pod;
use coffer_inventory::secret::{Secret, Subject};
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use coffer_model::annotations::login::IGNORED_SECRETS;
use coffer_model::json::{items, members, string};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{CONFIG_MAPS, ObjectKey, PODS, SECRETS};
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde_json::{Value as Json, json};

use super::OtherCopy;
use super::containers::LastWrite;
use super::manifests::unpack_release;
use super::readers::Readers;
use super::values::sieve::Sieve;
use super::values::whole::CopiedValue;
use super::values::{Contained, Needles};
use super::views::{self, Views};
use crate::search::holders::literals::{self, Parts};
use crate::search::holders::{Holds, Match};
use crate::search::mode::Mode;
use crate::search::options::Options;

const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const HELM_RELEASE: &str = "helm.sh/release.v1";

/// Which objects are searched.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Objects {
    /// Only those that give values to running or future pods: Secrets, ConfigMaps and [`kinds::PROGRAMS`].
    Inputs,
    /// Also the other built-in kinds that can have a value.
    Active,
    /// Also finished pods and Jobs, the earlier revisions that want no pods, and Coffer's internal Secrets. Others can
    /// read their values, but nothing runs with them and nobody can edit them.
    All,
}

/// Lazily returns the parts of an object outside its data, such as its labels and status. They are searched only for
/// old values, because a current one can equal a name or address there by chance.
pub(super) type Rest<'a> = &'a dyn Fn() -> Parts;

/// Lists the built-in objects that can contain a value, and returns the list requests.
///
/// `visit` gets each object in the form of a Secret, with its kind and a function that returns its other parts, such as
/// labels. For a pod or controller (a *program*), the data is the literal text in its pod spec. A pod is passed under
/// the name of its workload, which can therefore occur more than once. `visit_program` then gets each pod or controller
/// itself, with its kind and its workload.
pub(super) async fn each(
    client: &Client,
    scope: &Scope<'_>,
    wanted: Objects,
    visit: &mut (dyn FnMut(&str, &Secret, Rest<'_>) + Send),
    visit_program: &mut (dyn FnMut(&str, &Object, &ObjectRef) + Send),
) -> Vec<Search> {
    let mut secret = |secret: Secret| {
        if wanted == Objects::All || !secret.is_internal() {
            visit(SECRETS.kind, &secret, &|| metadata(&secret));
        }
    };
    let mut searched = list::everywhere(client, SECRETS.plural, &SECRETS, scope, "", &mut secret).await;

    let mut config_map = |object: ConfigMap| {
        let texts = object.data.into_iter().flatten().map(|(key, text)| (key, SecretBytes::from(text)));
        let bytes = object.binary_data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0.into()));
        let data: SecretMap = texts.chain(bytes).collect();
        let object = Secret { immutable: object.immutable, ..Secret::of(object.metadata, data) };
        visit(CONFIG_MAPS.kind, &object, &|| metadata(&object));
    };
    searched
        .extend(list::everywhere(client, CONFIG_MAPS.plural, &CONFIG_MAPS, scope, "", &mut config_map).await);

    // Visit the pods and controllers. Deployments are listed before their ReplicaSets, and Jobs before their pods, so
    // these maps are filled in time: the CronJob of each Job, and the revision of each paused Deployment.
    let mut cron_jobs = HashMap::new();
    let mut paused = HashMap::new();
    let is_wide = wanted != Objects::Inputs;
    let revisions = [kinds::REPLICA_SETS, kinds::REPLICATION_CONTROLLERS].into_iter().filter(|_| is_wide);
    for resource in kinds::PROGRAMS.into_iter().chain(revisions) {
        let mut program = |object: Object| {
            let own = object.reference(resource.kind);
            let revision = &object.metadata.annotations[REVISION];
            let template = object.template();
            let mut spec = &template["spec"];
            let mut annotations = &template["metadata"]["annotations"];
            let has_finished =
                object.has_finished() || matches!(string(&object.status["phase"]), "Succeeded" | "Failed");

            // Decide under which workload the object is reported, or skip it.
            let workload = match (resource.kind, object.controller()) {
                _ if has_finished && wanted != Objects::All => return,
                // A finished pod or Job is reported itself, because its owner's template may no longer have the
                // value.
                ("Pod" | "Job", _) if has_finished => {
                    if resource == PODS {
                        (spec, annotations) = (&object.spec, &object.metadata.annotations);
                    }
                    own
                }
                ("Pod", _) => {
                    (spec, annotations) = (&object.spec, &object.metadata.annotations);
                    let Pod { deployment, workload: controller, .. } = Pod::new(&object, &[]);
                    deployment.or_else(|| cron_jobs.get(&controller).cloned()).unwrap_or(controller)
                }
                ("Job", Some(owner)) if owner.kind == kinds::CRON_JOBS.kind => {
                    cron_jobs.entry(own).or_insert(owner).clone()
                }
                // A paused Deployment starts pods from the template of its last revision.
                ("ReplicaSet", Some(owner)) if paused.get(&owner) == Some(revision) => owner,
                // An earlier revision still wants pods while a rollout is stuck.
                ("ReplicaSet", owner) if object.spec["replicas"] != 0 => owner.unwrap_or(own),
                ("ReplicaSet" | "ReplicationController", Some(_))
                    if object.spec["replicas"] == 0 && wanted != Objects::All =>
                {
                    return;
                }
                _ => {
                    if object.spec["paused"] == true {
                        paused.insert(own.clone(), revision.clone());
                    }
                    own
                }
            };

            visit(&workload.kind, &named(&workload, literals(spec, annotations)), &|| whole(&object));
            visit_program(kinds::owner_kind(&resource), &object, &workload);
        };
        searched.extend(list::everywhere(client, resource.plural, &resource, scope, "", &mut program).await);
    }

    // These kinds have neither data nor pods, but a value can be in their annotations or settings.
    for resource in
        kinds::ANNOTATED.into_iter().chain(kinds::SCOPES).chain(kinds::STORAGE).filter(|_| is_wide)
    {
        let mut annotated = |object: Object| {
            let data = literals(&Json::Null, &object.metadata.annotations);
            visit(resource.kind, &named(&object.reference(resource.kind), data), &|| whole(&object));
        };
        searched
            .extend(list::everywhere(client, resource.plural, &resource, scope, "", &mut annotated).await);
    }
    searched
}

/// Reports `object` as a possible holder of any value, because its gzipped values are too large to search.
pub(crate) fn unsearched(object: ObjectRef) -> Match {
    let usage = format!("its gzipped values exceed {}", views::limits());
    Match { object, usage, confidence: Confidence::Possible, holds: Holds::Possibly }
}

fn metadata(Secret { metadata, .. }: &Secret) -> Parts {
    Parts::new(&json!(metadata.labels), &json!(metadata.annotations), [])
}

fn whole(Object { metadata, spec, status, parameters, mount_options, .. }: &Object) -> Parts {
    let fields =
        [("spec", spec), ("status", status), ("parameters", parameters), ("mountOptions", mount_options)];
    Parts::new(&metadata.labels, &metadata.annotations, fields.into_iter().filter(|it| !it.1.is_null()))
}

fn named(ObjectRef { namespace, name, .. }: &ObjectRef, data: SecretMap) -> Secret {
    Secret::of(
        ObjectMeta { namespace: namespace.clone(), name: Some(name.clone()), ..ObjectMeta::default() },
        data,
    )
}

/// The text that a pod states literally, under `CONTAINER/VARIABLE`, `CONTAINER/FIELD` and `annotations`.
pub(super) fn literals(pod_spec: &Json, annotations: &Json) -> SecretMap {
    const ACTIONS: [&str; 4] = ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle"];
    let texts = Vec::from_iter(members(annotations).map(|(_, text)| string(text)));
    let mut data = SecretMap::new();
    if !texts.is_empty() {
        data.insert("annotations".to_owned(), texts.join("\n").into());
    }

    let lists = ["initContainers", "containers", "ephemeralContainers"];
    for container in lists.into_iter().flat_map(|list| items(&pod_spec[list])) {
        let variables =
            items(&container["env"]).iter().map(|it| (string(&it["name"]), string(&it["value"]).to_owned()));
        let actions =
            ACTIONS.into_iter().filter_map(|field| Some((field, container.get(field)?.to_string())));
        let words = items(&container["command"]).iter().chain(items(&container["args"])).map(string);
        // All arguments share one key, because the name of one can be a part of a value.
        let filled = variables
            .chain([("args", Vec::from_iter(words).join(" "))])
            .chain(actions)
            .filter(|(_, text)| !text.is_empty());
        data.extend(
            filled.map(|(name, text)| (format!("{}/{name}", string(&container["name"])), text.into())),
        );
    }
    data
}

/// What one search of the built-in objects for the values of the traced Secrets has found.
#[derive(Default)]
pub(crate) struct Scan {
    /// For each traced Secret, the objects that contain one of its values.
    pub(crate) contained: Vec<BTreeMap<ObjectRef, Contained>>,
    /// Those of them in which a value is a whole one, each with the index of the traced Secret.
    pub(super) whole: BTreeMap<(usize, ObjectRef), CopiedValue>,
    /// The objects with an old value in their status or last-applied annotation, each with the index of the traced
    /// Secret.
    records: BTreeSet<(usize, Match)>,
    /// The workloads that may read the store themselves.
    pub(crate) readers: Readers,
    /// The mirrors with their controllers, by source. The namespace of a source is empty if it is not stated.
    pub(super) mirrors: BTreeMap<ObjectKey, BTreeSet<(ObjectKey, String)>>,
    /// The objects whose gzipped values are too large to search in full.
    cut: BTreeSet<ObjectRef>,
    /// The Helm revisions with an old value that are not superseded.
    releases: Vec<Revision>,
    /// The number of the newest revision of each release.
    newest: HashMap<ObjectKey, u64>,
    /// The pods that have not ended. They are kept only before a revocation, and in a wait that reads containers.
    pub(super) pods: Vec<Pod>,
    /// The last write of each Secret and ConfigMap. They are kept only in a wait that reads containers.
    pub(super) writes: HashMap<ObjectRef, LastWrite>,
    pub(super) companions: BTreeSet<ObjectRef>,
    pub(crate) searched: Vec<Search>,
}

/// A Helm revision that has an old value, or cannot be searched.
struct Revision {
    /// The index of the traced Secret whose old value the revision may have.
    index: usize,
    secret: ObjectKey,
    release: ObjectKey,
    number: u64,
    is_deployed: bool,
    holds: Holds,
}

impl Scan {
    /// Searches the built-in objects in `scope` for the values of the traced Secrets. `needles` has the current and old
    /// values of each of them, and `readers` collects the pods that read a store themselves.
    pub(crate) async fn read(
        client: &Client,
        (scope, wanted): (&Scope<'_>, Objects),
        options: &Options,
        needles: &[Needles],
        mut readers: Readers,
    ) -> Self {
        // List the CSI driver's SecretProviderClasses for `readers`. `classes` has only the requests, for the report.
        let classes = readers.read_classes(client, scope).await;
        let table = &*options.reference_table;
        let mode = options.mode();
        let reads_containers = mode.waits() && options.verify;

        // `visit` searches one object of any kind, which it gets in the form of a Secret, and adds the results to
        // `scan`. An input is a Secret or ConfigMap, and `rest` returns the parts of the object outside its data.
        let mut scan =
            Self { contained: needles.iter().map(|_| BTreeMap::new()).collect(), ..Self::default() };
        let sieve = Sieve::new(needles.iter().collect());
        let mut visit = |kind: &str, object: &Secret, rest: Rest<'_>| {
            let key = object.key();
            let is_input = InputKind::ALL.iter().any(|it| it.resource().kind == kind);
            let reference = || ObjectRef::new(kind, &key.namespace, &key.name);
            if is_input && reads_containers {
                scan.writes.insert(reference(), LastWrite::of(object));
            }

            // Skip a companion: it has the earlier values on purpose, and so do the programs that accept them.
            if object.is_companion() {
                scan.companions.insert(reference());
                return;
            }
            if object.secret_type == HELM_RELEASE {
                // Helm's releases are large, so they are searched only for a value that a person gave.
                if mode.has_given_value() {
                    scan.note_release(object, needles);
                }
                return;
            }

            // Each value is also searched in its decoded forms. `is_cut` means that it was too large for that.
            let entries = Views::of(&object.data);
            if entries.iter().any(|(_, views)| views.is_cut) {
                scan.cut.insert(reference());
            }
            let rest = LazyCell::new(rest);
            // The sieve rules out most traced Secrets cheaply. Only the others are searched for exactly.
            let candidates = sieve.candidates_with(&entries, || &rest);
            let rest = LazyCell::new(|| (Views::of(&rest.settings), Views::of(&rest.records)));
            for index in candidates {
                let needles = &needles[index];
                let mut found = needles.search(&entries);
                // The name of a key in a Secret or ConfigMap can contain a given value too.
                let mut names = needles.search_names(&object.data);
                names.retain(|it| is_input && !found.old.contains(it));
                found.old.extend(names);

                // The rest of the object is searched only for old values, and only if its data has none. A match in
                // `records`, its status and kubectl's annotation, is kept apart, because normally nothing acts on
                // those.
                if found.old.is_empty() && needles.knows_old_value() {
                    let (settings, records) = &*rest;
                    if settings.iter().any(|(_, views)| views.is_cut) {
                        scan.cut.insert(reference());
                    }
                    found.old = needles.search(settings).old;
                    for part in needles.search(records).old {
                        scan.records.insert((index, literals::find(reference(), &part, Holds::Record)));
                    }
                }

                // Keep the result. A workload is visited for each of its pods too, and a match of an old value stays.
                if !(found.current.is_empty() && found.old.is_empty()) {
                    if let Some(value) = needles.whole.find_in(&object.data) {
                        let known = scan.whole.entry((index, reference())).or_insert(value);
                        *known = value.max(*known);
                    }
                    let known = scan.contained[index].entry(reference()).or_default();
                    if known.old.is_empty() {
                        *known = found;
                    }
                }
            }

            // Note a Secret that declares itself a mirror of another.
            if let Some((controller, source)) = table.mirrored_from(object).filter(|_| kind == SECRETS.kind) {
                scan.mirrors.entry(source).or_default().insert((key, controller.to_owned()));
            }
        };

        // Keep the pods if their containers will be read, or if a person is about to revoke a value.
        let mut pods = Vec::new();
        let mut ignored_secrets = HashMap::new();
        let mut visit_program = |kind: &str, object: &Object, workload: &ObjectRef| {
            if let Some(list) = object.metadata.annotations[IGNORED_SECRETS].as_str() {
                let names = Vec::from_iter(list.split(',').map(|name| name.trim().to_owned()));
                ignored_secrets.insert(object.reference(kind), names);
            }
            if kind == PODS.kind && (reads_containers || mode == Mode::Revoke) {
                let mut pod = Pod::new(object, &InputKind::ALL);
                pod.workload = workload.clone();
                readers.add_pod(&pod, object);
                pods.push(pod);
            }
        };
        let mut searched = each(client, scope, wanted, &mut visit, &mut visit_program).await;
        searched.extend(classes);

        // Give each pod the Secrets that its workload is annotated to ignore. That has to wait until now, because some
        // controllers are listed after their pods.
        for pod in &mut pods {
            pod.ignored_secrets = ignored_secrets.get(&pod.workload).cloned().unwrap_or_default();
        }
        Self { searched, readers, pods, ..scan }
    }

    /// Keeps the results for the traced Secret with this `index` only for the objects that are `wanted`.
    pub(super) fn retain(&mut self, index: usize, wanted: impl Fn(&ObjectRef) -> bool) {
        self.contained[index].retain(|object, _| wanted(object));
        self.records.retain(|(item, found)| *item != index || wanted(&found.object));
        self.releases.retain(|it| it.index != index || wanted(&super::isolation::secret(&it.secret)));
    }

    /// Looks for the pods that were deleted by force, at least since the last write of one of the `subjects`.
    pub(crate) async fn read_deletions(
        &mut self,
        client: &Client,
        namespace: &str,
        options: &Options,
        subjects: &[&Subject],
        now: i64,
    ) {
        let written = subjects.iter().filter_map(|it| it.secret.as_ref()?.version().parse().ok()).min();
        let read = options.copies.forced.read(client, namespace, written, now).await;
        let name = if read.as_ref().is_err_and(|it| it.code == 403) { "deleted pods" } else { "deletions" };
        let search = Search::after(name, "", read);
        if search.is_incomplete() {
            self.searched.push(search);
        }
    }

    /// The workloads that are copies and have an unhealthy pod, and those with a consumer that was deleted by force.
    pub(crate) fn troubled_workloads(
        &self,
        needles: &Needles,
        is_tracked: impl Fn(&ObjectRef) -> bool,
        options: &Options,
        now: i64,
    ) -> Vec<OtherCopy> {
        let unhealthy = self.pods.iter().filter(|pod| is_tracked(&pod.workload)).filter_map(|pod| {
            let (_, symptom) = pod.health.trouble(now, options.probation)?;
            Some((pod.workload.clone(), format!("pod {}: {symptom}", pod.name)))
        });
        let forced = options.copies.forced.holders(needles, &is_tracked);
        let all = BTreeMap::from_iter(unhealthy).into_iter().chain(BTreeMap::from_iter(forced));
        all.map(OtherCopy::with_new_doubt).collect()
    }

    /// Records a Helm revision that is still in use, for each of the `needles` whose old value it may have.
    fn note_release(&mut self, stored: &Secret, needles: &[Needles]) {
        let label = |name: &str| stored.metadata.labels.as_ref()?.get(name).map(String::as_str);
        let release = ObjectKey::new(stored.key().namespace, label("name").unwrap_or_default());
        let number: u64 = label("version").and_then(|it| it.parse().ok()).unwrap_or_default();
        let newest = self.newest.entry(release.clone()).or_default();
        *newest = number.max(*newest);

        let counts = !matches!(label("status"), Some("superseded" | "uninstalled"));
        let text = LazyCell::new(|| stored.data.get("release").and_then(unpack_release));
        let may_have = |it: &Needles| {
            counts && text.as_ref().is_none_or(|text| it.has_old(text.expose()) != Some(false))
        };
        for (index, _) in needles.iter().enumerate().filter(|(_, it)| may_have(it)) {
            let secret = stored.key();
            let is_deployed = label("status") == Some("deployed");
            let holds = if text.is_some() { Holds::OldValue } else { Holds::Possibly };
            self.releases.push(Revision {
                index,
                secret,
                release: release.clone(),
                number,
                is_deployed,
                holds,
            });
        }
    }

    /// The Helm releases that can bring back an old value of the traced Secret with this `index`. An upgrade starts
    /// from the deployed revision, or without one from the newest.
    pub(crate) fn releases(&self, index: usize) -> impl Iterator<Item = Match> {
        let is_base = |it: &&Revision| it.is_deployed || self.newest.get(&it.release) == Some(&it.number);
        self.releases.iter().filter(move |it| it.index == index).filter(is_base).map(|it| Match {
            object: ObjectRef::new(SECRETS.kind, &it.secret.namespace, &it.secret.name),
            usage: "this Helm revision has one or is unreadable, and an upgrade can bring it back; change the release's values"
                .to_owned(),
            confidence: Confidence::Certain,
            holds: it.holds,
        })
    }

    /// The objects whose status or last-applied annotation has an old value of the traced Secret with this `index`.
    pub(crate) fn records(&self, index: usize) -> impl Iterator<Item = Match> {
        self.records.iter().filter(move |it| it.0 == index).map(|it| it.1.clone())
    }

    /// The objects that may hold any value, because a part of them was not searched.
    pub(crate) fn unsearched(&self) -> impl Iterator<Item = Match> {
        self.cut.iter().cloned().map(unsearched)
    }

    /// Whether the Secrets of all namespaces were read.
    pub(super) fn has_all_secrets(&self) -> bool {
        self.searched.first().is_some_and(|it| it.result == SearchResult::Searched && it.namespace.is_empty())
    }
}
