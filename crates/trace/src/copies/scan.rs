//! Reads every Secret, ConfigMap, pod spec and kind with settings, one page at a time, and keeps the names of those
//! that contain a value.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_model::ObjectRef;
use coffer_model::annotations::rotation::COMPANION_TYPE;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{CONFIG_MAPS, ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::corrections::Original;
use super::drift::Drift;
use super::follow::Followed;
use super::forced::Lingering;
use super::manifests::unpack_release;
use super::readers::Readers;
use super::runs::Runs;
use super::values::{Contained, Needles};
use super::views::{self, Views};
use super::workloads::{LIVE, Workloads};
use super::{CopyKind, OtherCopy, arguments, candidates, revisions};
use crate::cluster::object::{Object, items, members, string};
use crate::cluster::references::{Referrer, Usage};
use crate::cluster::{Inventory, kinds, list};
use crate::consumers::pod::Pod;
use crate::consumers::uses::Use;
use crate::gather::Subject;
use crate::holders::literals::{self, Parts};
use crate::holders::unchecked::Acknowledged;
use crate::holders::{Confidence, Holds, Match, Need};
use crate::secret::{Outline, Secret, Timeline};
use crate::{InputKind, Options, Search, SearchResult, UseKind, Verdict, losses, text};

pub(super) const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const HELM_RELEASE: &str = "helm.sh/release.v1";

/// Whether finished pods and Jobs, and the earlier revisions that want no pods, are searched. Others can read their
/// values, but nothing runs with them and nobody can edit them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Revisions {
    Active,
    All,
}

/// Returns the parts of an object that its data may lack. They have names and addresses, which a current value can
/// equal by chance.
pub(super) type Rest<'a> = &'a dyn Fn() -> Parts;

/// Passes each object to `visit`, with its kind. Every object has the form of a Secret. A pod is passed
/// under the name of its workload, which can therefore occur more than once. `visit_program` then gets the pod or
/// template itself, with its kind, and in any case the Jobs that have ended.
pub(super) async fn each(
    client: &Client,
    namespace: &str,
    revisions: Revisions,
    visit: &mut (dyn FnMut(&str, &Secret, Rest<'_>) + Send),
    visit_program: &mut (dyn FnMut(&str, &Object, &ObjectRef) + Send),
) -> Vec<Search> {
    let mut secret = |secret: Secret| visit(SECRETS.kind, &secret, &|| metadata(&secret));
    let mut searched = list::everywhere(client, SECRETS.plural, &SECRETS, namespace, "", &mut secret).await;
    let mut config_map = |object: ConfigMap| {
        let texts = object.data.into_iter().flatten().map(|(key, text)| (key, SecretBytes::from(text)));
        let bytes = object.binary_data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0.into()));
        let data: SecretMap = texts.chain(bytes).collect();
        let object = Secret { immutable: object.immutable, ..Secret::of(object.metadata, data) };
        visit(CONFIG_MAPS.kind, &object, &|| metadata(&object));
    };
    searched.extend(
        list::everywhere(client, CONFIG_MAPS.plural, &CONFIG_MAPS, namespace, "", &mut config_map).await,
    );
    // Deployments are listed before their ReplicaSets, and Jobs before their pods.
    let (mut cron_jobs, mut paused) = (HashMap::new(), HashMap::new());
    for resource in kinds::PROGRAMS.into_iter().chain([kinds::REPLICA_SETS, kinds::REPLICATION_CONTROLLERS]) {
        let mut program = |object: Object| {
            let (own, revision) = (object.reference(resource.kind), &object.metadata.annotations[REVISION]);
            let template = object.template();
            let (mut spec, mut annotations) = (&template["spec"], &template["metadata"]["annotations"]);
            let has_finished =
                object.has_finished() || matches!(string(&object.status["phase"]), "Succeeded" | "Failed");
            let workload = match (resource.kind, object.controller()) {
                ("Job", _) if has_finished && revisions == Revisions::Active => {
                    return visit_program(resource.kind, &object, &own);
                }
                _ if has_finished && revisions == Revisions::Active => return,
                // Its owner's template may no longer have the value.
                ("Pod" | "Job", _) if has_finished => {
                    if resource == kinds::PODS {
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
                    if object.spec["replicas"] == 0 && revisions == Revisions::Active =>
                {
                    return;
                }
                _ => {
                    paused.extend((object.spec["paused"] == true).then(|| (own.clone(), revision.clone())));
                    own
                }
            };
            visit(&workload.kind, &named(&workload, literals(spec, annotations)), &|| whole(&object));
            visit_program(resource.kind, &object, &workload);
        };
        searched
            .extend(list::everywhere(client, resource.plural, &resource, namespace, "", &mut program).await);
    }
    for resource in kinds::ANNOTATED.into_iter().chain(kinds::SCOPES).chain(kinds::STORAGE) {
        let mut annotated = |object: Object| {
            let data = literals(&Json::Null, &object.metadata.annotations);
            visit(resource.kind, &named(&object.reference(resource.kind), data), &|| whole(&object));
        };
        searched.extend(
            list::everywhere(client, resource.plural, &resource, namespace, "", &mut annotated).await,
        );
    }
    searched
}

/// An object that may hold any value, because a part of it was not searched.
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
    let mut data = SecretMap::from_iter(
        (!texts.is_empty()).then(|| ("annotations".to_owned(), texts.join("\n").into())),
    );
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    for container in lists.into_iter().flat_map(|list| items(&pod_spec[list])) {
        let variables =
            items(&container["env"]).iter().map(|it| (string(&it["name"]), string(&it["value"]).to_owned()));
        let actions =
            ACTIONS.into_iter().filter_map(|field| Some((field, container.get(field)?.to_string())));
        let filled = variables
            .chain([(arguments::KEY, arguments::line(container))])
            .chain(actions)
            .filter(|(_, text)| !text.is_empty());
        data.extend(
            filled.map(|(name, text)| (format!("{}/{name}", string(&container["name"])), text.into())),
        );
    }
    data
}

/// What one pass over the cluster found.
#[derive(Default)]
pub(crate) struct Scan {
    /// The objects that contain a value, for each of the searched [`Needles`].
    pub(crate) contained: Vec<BTreeMap<ObjectRef, Contained>>,
    /// The objects with an old value in a record, each with the index of the [`Needles`] that found it.
    records: BTreeSet<(usize, Match)>,
    /// The other readers of the store.
    pub(crate) readers: Readers,
    /// The mirrors with their controllers, by source. The namespace of a source is empty if it is not stated.
    pub(super) mirrors: BTreeMap<ObjectKey, BTreeSet<(ObjectKey, String)>>,
    /// The objects whose gzipped values are too large to search in full.
    cut: BTreeSet<ObjectRef>,
    /// The Helm revisions with an old value that are not superseded.
    releases: Vec<Revision>,
    /// The number of the newest revision of each release.
    newest: HashMap<ObjectKey, u64>,
    /// The Secrets without an operator's hash that matches. Only before a revocation.
    edited: HashMap<ObjectKey, Outline>,
    /// Only before a revocation.
    workloads: Workloads,
    /// Only before a revocation.
    runs: Runs,
    /// The objects with keys that are empty or a placeholder, each with its last write. Only before a revocation.
    emptied: BTreeMap<ObjectRef, (Vec<String>, Option<i64>)>,
    /// The objects with a URL whose password is empty, each with the key and its last write. Only before a revocation.
    blanks: BTreeMap<ObjectRef, (String, Option<i64>)>,
    /// Only for a wait.
    pub(crate) drift: Drift,
    pub(crate) searched: Vec<Search>,
}

struct Revision {
    /// That of the [`Needles`] that found the value.
    index: usize,
    secret: ObjectKey,
    release: ObjectKey,
    number: u64,
    is_deployed: bool,
    holds: Holds,
}

impl Scan {
    pub(crate) async fn read(
        client: &Client,
        namespace: &str,
        options: &Options,
        needles: &[Needles],
        mut readers: Readers,
    ) -> Self {
        let classes = readers.read_classes(client, namespace).await;
        let (table, drift) = (&*options.reference_table, Mutex::new(Drift::default()));
        let mut scan =
            Self { contained: needles.iter().map(|_| BTreeMap::new()).collect(), ..Self::default() };
        let revokes = options.follow_copies && needles.iter().any(Needles::has_given_value);
        // First, because only the specs of awaited workloads are kept.
        let mut earlier = match revokes {
            true => revisions::search(client, namespace, needles, &options.copies.awaited).await,
            false => Vec::new(),
        };
        let mut visit = |kind: &str, object: &Secret, rest: Rest<'_>| {
            // It has the earlier values on purpose, and so do the programs that accept them.
            if object.secret_type == COMPANION_TYPE {
                return;
            }
            if let Some(kind) = InputKind::ALL.into_iter().find(|it| it.resource().kind == kind)
                && options.follow_copies
            {
                drift.lock().add_object(kind, object);
            }
            if revokes && kind == SECRETS.kind && object.is_edited() != Some(false) {
                scan.edited.insert(object.key(), object.outline());
            }
            if object.secret_type == HELM_RELEASE {
                scan.note_release(object, needles);
                return;
            }
            let (key, entries) = (object.key(), Views::of(&object.data));
            if entries.iter().any(|(_, views)| views.is_cut) {
                scan.cut.insert(ObjectRef::new(kind, &key.namespace, &key.name));
            }
            let is_input = InputKind::ALL.iter().any(|it| it.resource().kind == kind);
            let reference = || ObjectRef::new(kind, &key.namespace, &key.name);
            if revokes
                && is_input
                && let Some((name, _)) = object.data.iter().find(|it| losses::has_empty_login(it.1.expose()))
            {
                scan.blanks.insert(reference(), (name.clone(), object.written()));
            }
            if revokes && kind == SECRETS.kind {
                let keys = object.data.iter().filter(|it| losses::is_blank(it.1)).map(|it| it.0.clone());
                let keys = Some(Vec::from_iter(keys)).filter(|it| !it.is_empty());
                scan.emptied.extend(keys.map(|it| (reference(), (it, object.written()))));
            }
            let rest = LazyCell::new(rest);
            for (index, (needles, contained)) in needles.iter().zip(&mut scan.contained).enumerate() {
                let (mut found, mut names) = (needles.search(&entries), needles.search_names(&object.data));
                names.retain(|it| is_input && !found.old.contains(it));
                found.old.extend(names);
                if found.old.is_empty() && needles.knows_old_value() {
                    let settings = Views::of(&rest.settings);
                    if settings.iter().any(|(_, views)| views.is_cut) {
                        scan.cut.insert(ObjectRef::new(kind, &key.namespace, &key.name));
                    }
                    found.old = needles.search(&settings).old;
                    for part in needles.search(&Views::of(&rest.records)).old {
                        let object = ObjectRef::new(kind, &key.namespace, &key.name);
                        scan.records.insert((index, literals::find(object, &part, Holds::Record)));
                    }
                }
                if revokes && !is_input && !found.old.is_empty() {
                    options.copies.awaited.lock().entry(reference()).or_default().note(LIVE, &object.data);
                }
                if !(found.current.is_empty() && found.old.is_empty()) {
                    let known = contained.entry(ObjectRef::new(kind, &key.namespace, &key.name)).or_default();
                    if known.old.is_empty() {
                        *known = found;
                    }
                }
            }
            if let Some((controller, source)) = table.mirrored_from(object).filter(|_| kind == SECRETS.kind) {
                scan.mirrors.entry(source).or_default().insert((key, controller.to_owned()));
            }
        };
        let (mut workloads, mut runs) = (Workloads::default(), Runs::default());
        let mut visit_program = |kind: &str, object: &Object, workload: &ObjectRef| {
            let pod = (options.follow_copies && kind == kinds::PODS.kind)
                .then(|| Pod::new(object, &InputKind::ALL));
            if revokes && object.has_finished() {
                runs.add(workload, object);
            } else if revokes {
                workloads.add(&options.copies.awaited.lock(), workload, (kind, object), pod.as_ref());
            }
            if let Some(mut pod) = pod {
                pod.workload = workload.clone();
                readers.add_pod(&pod, object);
                drift.lock().add_containers(&pod, object);
                drift.lock().add_pod(pod, object.metadata.written());
            }
        };
        let mut searched = each(client, namespace, Revisions::Active, &mut visit, &mut visit_program).await;
        earlier.retain(|it| !searched.contains(it));
        searched.extend(classes.into_iter().chain(earlier));
        Self { searched, readers, workloads, runs, drift: drift.into_inner(), ..scan }
    }

    /// Looks for the pods that were deleted by force, at least since the last write of one of the `subjects`.
    pub(crate) async fn read_deletions(
        &mut self,
        client: &Client,
        namespace: &str,
        options: &Options,
        subjects: &[Subject],
        now: i64,
    ) {
        let written = subjects.iter().filter_map(|it| it.secret.as_ref()?.version().parse().ok()).min();
        let read = options.copies.forced.read(client, namespace, written, now).await;
        let name = if read.as_ref().is_err_and(|it| it.code == 403) { "deleted pods" } else { "deletions" };
        let search = Search::after(name, "", read);
        self.searched.extend(search.is_incomplete().then_some(search));
    }

    /// The objects besides the `copies` of `subject` that a correction has broken. It also notes the workloads that
    /// later attempts await.
    pub(crate) fn flaws(
        &self,
        (subject, original): (&Subject, &Original<'_>),
        copies: &[&Followed],
        acknowledged: &Acknowledged,
        options: &Options,
        now: i64,
    ) -> Vec<OtherCopy> {
        let stale = BTreeSet::from_iter(
            copies.iter().filter(|it| it.copy.verdict == Verdict::Stale).map(|it| &it.copy.object),
        );
        for (pod, _) in
            self.drift.uses().filter(|(pod, usage)| stale.contains(&candidates::object(pod, usage)))
        {
            options.copies.awaited.lock().entry(pod.workload.clone()).or_default();
        }
        let own = OtherCopy::secret(CopyKind::SameValue, &subject.key).object;
        let traced = BTreeSet::from_iter(copies.iter().map(|it| &it.copy.object).chain([&own]));
        let changed = subject.timeline.as_ref().and_then(Timeline::last_change);
        // A copy that was mistyped before the wait has no value that connects it with the Secret.
        for (pod, usage) in self.drift.failures_since(changed) {
            let object = candidates::object(pod, usage);
            if !traced.contains(&object) && !acknowledged.ignores(&object) {
                options.copies.awaited.lock().entry(pod.workload.clone()).or_default().suspect = Some(object);
            }
        }
        // An acknowledgement waives all the reasons of an object, so none may replace another.
        let mut found = BTreeSet::from_iter(self.workloads.flaws(original, &self.drift, options, now));
        found.extend(original.own_flaw().map(|it| (own.clone(), it)));
        found.extend(self.workloads.old_logins(original, &traced));
        let known = options.copies.recall(&subject.key);
        let is_namesake =
            |it: &ObjectRef| (&it.kind, &it.name) == (&own.kind, &own.name) && !traced.contains(it);
        found.extend(self.workloads.stranded(&self.drift, |it, is_parked| {
            let is_near = it.namespace == own.namespace || traced.contains(it) || known.contains_key(it);
            (is_namesake(it) || is_parked && is_near) && !acknowledged.ignores(it)
        }));
        found.extend(self.runs.failures(&traced, changed));
        let mut lingering = BTreeMap::new();
        for Lingering { pod, literals, end } in options.copies.forced.pods() {
            let workload = pod.deployment.clone().or(pod.cron_job()).unwrap_or_else(|| pod.workload.clone());
            let is_near =
                pod.namespace == subject.key.namespace || changed.is_none_or(|it| pod.created <= it);
            let may_be_copy = |usage: &Use| {
                let object = candidates::object(&pod, usage);
                !acknowledged.ignores(&object)
                    && (traced.contains(&object)
                        || (is_near || is_namesake(&object)) && self.drift.is_replaced(&pod, usage))
            };
            if options.copies.awaited.lock().contains_key(&workload)
                || literals.values().any(|it| original.needles.finds_old(it.expose()))
                || pod.uses.iter().any(may_be_copy)
            {
                let message =
                    format!("pod {} was deleted by force, and may run until {}", pod.name, text::time(end));
                lingering.insert(workload, message);
            }
        }
        found.extend(lingering);
        for (object, (keys, written)) in &self.emptied {
            let is_filled =
                |key: &&String| original.versions.present.get(*key).is_some_and(|it| !losses::is_blank(it));
            let is_suspect = is_namesake(object) && changed <= *written && !acknowledged.ignores(object);
            if let Some(key) = keys.iter().find(is_filled).filter(|_| is_suspect) {
                let message = format!(
                    "it may have been written since the change, and key {key} is empty or a placeholder"
                );
                found.insert((object.clone(), message));
            }
        }
        let secrets = copies
            .iter()
            .filter_map(|it| it.subject.as_ref())
            .chain([subject])
            .filter_map(|it| it.secret.as_ref());
        found.extend(secrets.flat_map(|it| self.workloads.broken_urls(original, &it.key(), &it.data)));
        for (object, (key, written)) in &self.blanks {
            if changed <= *written && !traced.contains(object) {
                let message = format!(
                    "it may have been written since the change, and key {key} has a URL with an empty password"
                );
                found.insert((object.clone(), message));
            }
        }
        found.into_iter().filter(|(object, _)| !stale.contains(object)).map(OtherCopy::flawed).collect()
    }

    /// Releases are large, so they are searched only before a revocation.
    fn note_release(&mut self, stored: &Secret, needles: &[Needles]) {
        let label = |name: &str| stored.metadata.labels.as_ref()?.get(name).map(String::as_str);
        if !needles.iter().any(Needles::has_given_value) {
            return;
        }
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
            let (secret, is_deployed) = (stored.key(), label("status") == Some("deployed"));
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

    /// The Helm releases that can bring an old value of item `index` back. An upgrade starts from the deployed
    /// revision, or without one from the newest.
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

    /// The objects that have an old value of item `index` in their status or in kubectl's annotation.
    pub(crate) fn records(&self, index: usize) -> impl Iterator<Item = Match> {
        self.records.iter().filter(move |it| it.0 == index).map(|it| it.1.clone())
    }

    /// The objects beside the `traced` Secret that need an absent Secret or key. That may have had the value, as after
    /// a change of names. `needs` are those of custom resources and RBAC rules.
    pub(crate) fn stranded(&self, inventory: &Inventory, needs: &[Need], traced: &ObjectKey) -> Vec<Match> {
        // Such as a certificate that has yet to be issued.
        let written =
            BTreeSet::from_iter(needs.iter().filter(|it| it.by.holds == Holds::Nothing).map(|it| &it.secret));
        let is_absent = |key: &ObjectKey| {
            key != traced && !written.contains(key) && matches!(self.drift.shape(key), Some(None))
        };
        let lacks_key = |Need { secret, key, .. }: &Need| {
            let shape = self.drift.shape(secret).flatten();
            shape.zip(key.as_ref()).is_some_and(|(shape, key)| !shape.keys.contains(key))
        };
        let unmet =
            needs.iter().filter(|it| is_absent(&it.secret) || it.by.holds != Holds::Nothing && lacks_key(it));
        let mut found = Vec::from_iter(unmet.map(|Need { by, .. }| Match {
            usage: format!("{} names an absent Secret or key, which may have had the value", by.usage),
            confidence: Confidence::Possible,
            ..by.clone()
        }));
        for key in inventory.expected().iter().filter(|it| it.namespace == traced.namespace && *it != traced)
        {
            let Some(shape) = self.drift.shape(key) else { continue };
            let name = &key.name;
            // Admission adds the pull credentials of a ServiceAccount, which no template shows.
            for pod in inventory.users_of(InputKind::Secret, key).into_iter().filter(|it| !it.finished) {
                let pulls =
                    pod.uses_of(InputKind::Secret, name).iter().any(|it| it.kind == UseKind::PullCredential);
                found.extend((pulls && shape.is_none()).then(|| Match {
                    object: inventory.workload(&pod.workload).clone(),
                    usage: format!("it needs the absent Secret {name}, which may have had the value"),
                    confidence: Confidence::Possible,
                    holds: Holds::Possibly,
                }));
            }
            for Referrer { object, usage, missing, .. } in inventory.references(key, shape.as_ref()) {
                let counts =
                    matches!(usage, Usage::PodTemplate(..) | Usage::Pushed(_) | Usage::Credential(_))
                        || matches!(object.kind.as_str(), "Ingress" | "Gateway") && is_absent(key);
                found.extend(missing.filter(|_| counts).map(|missing| Match {
                    object: object.clone(),
                    usage: match shape {
                        Some(_) => format!(
                            "it needs the absent {missing} of Secret {name}, which may have had the value"
                        ),
                        None => format!("it needs the absent Secret {name}, which may have had the value"),
                    },
                    confidence: Confidence::Possible,
                    holds: Holds::Possibly,
                }));
            }
        }
        found
    }

    /// The ExternalSecrets that will undo the edit or deletion of a target that is not `covered`. That may have been
    /// the correction of a copy, whose store still has the value.
    pub(crate) fn restorers(
        &self,
        inventory: &Inventory,
        covered: impl Fn(&ObjectRef) -> bool,
    ) -> Vec<Match> {
        let mut found = Vec::new();
        for (key, writers) in &inventory.externals {
            let (edited, target) =
                (self.edited.get(key), ObjectRef::new(SECRETS.kind, &key.namespace, &key.name));
            if covered(&target) || edited.is_none() && !matches!(self.drift.shape(key), Some(None)) {
                continue;
            }
            let event = if edited.is_some() { "edited" } else { "deleted" };
            found.extend(writers.iter().filter(|it| it.will_restore(edited)).map(|it| Match {
                object: it.object.clone(),
                usage: format!("its next sync restores the {event} {target}, which may have had the value"),
                confidence: Confidence::Possible,
                holds: Holds::Possibly,
            }));
        }
        found
    }

    /// The objects that may hold any value, because a part of them was not searched.
    pub(crate) fn unsearched(&self) -> impl Iterator<Item = Match> {
        self.cut.iter().cloned().map(unsearched)
    }

    /// Whether the Secrets of all namespaces were read.
    pub(super) fn has_all_secrets(&self) -> bool {
        self.searched.first().is_some_and(|it| it.result == SearchResult::Searched)
    }
}
