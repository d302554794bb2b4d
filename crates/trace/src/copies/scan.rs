//! Reads every Secret, ConfigMap, pod spec, Ingress and Service, one page at a time, and keeps the names of those that
//! contain a value.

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
use serde_json::Value as Json;

use super::drift::Drift;
use super::manifests::unpack_release;
use super::values::{Contained, Needles};
use super::views::{self, Views};
use crate::cluster::object::{Object, items, members, string};
use crate::cluster::references::{Referrer, Usage};
use crate::cluster::{Inventory, kinds, list};
use crate::consumers::pod::Pod;
use crate::holders::{Confidence, Match};
use crate::secret::{Outline, Secret};
use crate::{InputKind, Options, Search, SearchResult};

const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const HELM_RELEASE: &str = "helm.sh/release.v1";

/// Whether the ReplicaSets without pods are searched. A rollback brings their templates back, but nobody can edit them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Revisions {
    Active,
    All,
}

/// Passes each object to `visit`, with its kind. Every object has the form of a Secret. A pod is passed
/// under the name of its workload, which can therefore occur more than once. `visit_pod` then gets the pod itself.
pub(super) async fn each(
    client: &Client,
    namespace: &str,
    revisions: Revisions,
    visit: &mut (dyn FnMut(&str, &Secret) + Send),
    visit_pod: &mut (dyn FnMut(&Object, &ObjectRef) + Send),
) -> Vec<Search> {
    let mut secret = |secret: Secret| visit(SECRETS.kind, &secret);
    let mut searched = list::everywhere(client, SECRETS.plural, &SECRETS, namespace, "", &mut secret).await;
    let mut config_map = |object: ConfigMap| {
        let texts = object.data.into_iter().flatten().map(|(key, text)| (key, SecretBytes::from(text)));
        let bytes = object.binary_data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0.into()));
        let data: SecretMap = texts.chain(bytes).collect();
        visit(CONFIG_MAPS.kind, &Secret { immutable: object.immutable, ..Secret::of(object.metadata, data) });
    };
    searched.extend(
        list::everywhere(client, CONFIG_MAPS.plural, &CONFIG_MAPS, namespace, "", &mut config_map).await,
    );
    // Deployments are listed before their ReplicaSets, and Jobs before their pods.
    let (mut cron_jobs, mut paused) = (HashMap::new(), HashMap::new());
    for resource in kinds::PROGRAMS.into_iter().chain([kinds::REPLICA_SETS]) {
        if resource == kinds::REPLICA_SETS && paused.is_empty() && revisions == Revisions::Active {
            break;
        }
        let mut program = |object: Object| {
            let (own, revision) = (object.reference(resource.kind), &object.metadata.annotations[REVISION]);
            let template = object.template();
            let (mut spec, mut annotations) = (&template["spec"], &template["metadata"]["annotations"]);
            let workload = match (resource.kind, object.controller()) {
                _ if object.has_finished()
                    || matches!(string(&object.status["phase"]), "Succeeded" | "Failed") =>
                {
                    return;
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
                ("ReplicaSet", _) if revisions == Revisions::All && object.spec["replicas"] == 0 => own,
                ("ReplicaSet", _) => return,
                _ => {
                    paused.extend((object.spec["paused"] == true).then(|| (own.clone(), revision.clone())));
                    own
                }
            };
            visit(&workload.kind, &named(&workload, literals(spec, annotations)));
            if resource == kinds::PODS {
                visit_pod(&object, &workload);
            }
        };
        searched
            .extend(list::everywhere(client, resource.plural, &resource, namespace, "", &mut program).await);
    }
    for resource in kinds::ANNOTATED {
        let mut annotated = |object: Object| {
            let data = literals(&Json::Null, &object.metadata.annotations);
            visit(resource.kind, &named(&object.reference(resource.kind), data));
        };
        searched.extend(
            list::everywhere(client, resource.plural, &resource, namespace, "", &mut annotated).await,
        );
    }
    searched
}

fn named(ObjectRef { namespace, name, .. }: &ObjectRef, data: SecretMap) -> Secret {
    Secret::of(
        ObjectMeta { namespace: namespace.clone(), name: Some(name.clone()), ..ObjectMeta::default() },
        data,
    )
}

/// The text that a pod states literally, under `CONTAINER/VARIABLE`, `CONTAINER/FIELD` and `annotations`.
fn literals(pod_spec: &Json, annotations: &Json) -> SecretMap {
    const ACTIONS: [&str; 4] = ["livenessProbe", "readinessProbe", "startupProbe", "lifecycle"];
    let texts = Vec::from_iter(members(annotations).map(|(_, text)| string(text)));
    let mut data = SecretMap::from_iter(
        (!texts.is_empty()).then(|| ("annotations".to_owned(), texts.join("\n").into())),
    );
    let lists = ["initContainers", "containers", "ephemeralContainers"];
    for container in lists.into_iter().flat_map(|list| items(&pod_spec[list])) {
        let line =
            Vec::from_iter(items(&container["command"]).iter().chain(items(&container["args"])).map(string))
                .join(" ");
        let variables =
            items(&container["env"]).iter().map(|it| (string(&it["name"]), string(&it["value"]).to_owned()));
        let actions =
            ACTIONS.into_iter().filter_map(|field| Some((field, container.get(field)?.to_string())));
        let filled = variables.chain([("args", line)]).chain(actions).filter(|(_, text)| !text.is_empty());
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
}

impl Scan {
    pub(crate) async fn read(
        client: &Client,
        namespace: &str,
        options: &Options,
        needles: &[Needles],
    ) -> Self {
        let (table, drift) = (&*options.reference_table, Mutex::new(Drift::default()));
        let mut scan =
            Self { contained: needles.iter().map(|_| BTreeMap::new()).collect(), ..Self::default() };
        let revokes = options.follow_copies && needles.iter().any(Needles::has_given_value);
        let mut visit = |kind: &str, object: &Secret| {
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
            for (needles, contained) in needles.iter().zip(&mut scan.contained) {
                let found = needles.search(&entries);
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
        let mut visit_pod = |object: &Object, workload: &ObjectRef| {
            if options.follow_copies {
                let mut pod = Pod::new(object, &InputKind::ALL);
                pod.workload = workload.clone();
                drift.lock().add_pod(pod, object.metadata.written());
            }
        };
        let searched = each(client, namespace, Revisions::Active, &mut visit, &mut visit_pod).await;
        Self { searched, drift: drift.into_inner(), ..scan }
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
        let may_have = |it: &Needles| counts && text.as_ref().is_none_or(|text| it.finds_old(text.expose()));
        for (index, _) in needles.iter().enumerate().filter(|(_, it)| may_have(it)) {
            let (secret, is_deployed) = (stored.key(), label("status") == Some("deployed"));
            self.releases.push(Revision { index, secret, release: release.clone(), number, is_deployed });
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
            holds: true,
        })
    }

    /// The objects beside the `traced` Secret that need an absent Secret or key. That may have had the value, as after
    /// a change of names.
    pub(crate) fn stranded(&self, inventory: &Inventory, traced: &ObjectKey) -> Vec<Match> {
        let mut found = Vec::new();
        for key in inventory.expected().iter().filter(|it| it.namespace == traced.namespace && *it != traced)
        {
            let Some(shape) = self.drift.shape(key) else { continue };
            let name = &key.name;
            for Referrer { object, usage, missing, .. } in inventory.references(key, shape.as_ref()) {
                let counts =
                    matches!(usage, Usage::PodTemplate(..) | Usage::Pushed(_) | Usage::Credential(_));
                found.extend(missing.filter(|_| counts).map(|missing| Match {
                    object: object.clone(),
                    usage: match shape {
                        Some(_) => format!(
                            "it needs the absent {missing} of Secret {name}, which may have had the value"
                        ),
                        None => format!("it needs the absent Secret {name}, which may have had the value"),
                    },
                    confidence: Confidence::Possible,
                    holds: true,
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
                holds: true,
            }));
        }
        found
    }

    /// The objects that may hold any value, because a part of them was not searched.
    pub(crate) fn unsearched(&self) -> impl Iterator<Item = Match> {
        self.cut.iter().map(|object| Match {
            object: object.clone(),
            usage: format!("its gzipped values exceed {}", views::limits()),
            confidence: Confidence::Possible,
            holds: true,
        })
    }

    /// Whether the Secrets of all namespaces were read.
    pub(super) fn has_all_secrets(&self) -> bool {
        self.searched.first().is_some_and(|it| it.result == SearchResult::Searched)
    }
}
