//! Reads every Secret, ConfigMap and pod spec, one page at a time, and keeps the names of those that contain a value.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::{CONFIG_MAPS, ObjectKey, SECRETS};
use coffer_types::SecretBytes;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde_json::Value as Json;

use super::values::{Contained, Needles};
use super::views::{self, Views};
use crate::cluster::object::{Object, items, members, string};
use crate::cluster::{Inventory, kinds, list};
use crate::consumers::pod::{Pod, Run};
use crate::consumers::uses::Use;
use crate::holders::{Confidence, Match};
use crate::secret::Secret;
use crate::{ReferenceTable, Search, SearchResult, UseKind};

const REVISION: &str = "deployment.kubernetes.io/revision";
pub(super) const HELM_RELEASE: &str = "helm.sh/release.v1";

/// Whether the ReplicaSets without pods are searched. A rollback brings their templates back, but nobody can edit them.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Revisions {
    Active,
    All,
}

/// Passes each object to `visit`, with its kind. Every object has the form of a Secret. A pod is passed
/// under the name of its workload, which can therefore occur more than once.
pub(super) async fn each(
    client: &Client,
    namespace: &str,
    revisions: Revisions,
    visit: &mut (dyn FnMut(&str, &Secret) + Send),
) -> Vec<Search> {
    let mut secret = |secret: Secret| visit(SECRETS.kind, &secret);
    let mut searched = list::everywhere(client, SECRETS.plural, &SECRETS, namespace, "", &mut secret).await;
    let mut config_map = |object: ConfigMap| {
        let texts = object.data.into_iter().flatten().map(|(key, text)| (key, SecretBytes::from(text)));
        let bytes = object.binary_data.into_iter().flatten().map(|(key, bytes)| (key, bytes.0.into()));
        let data: SecretMap = texts.chain(bytes).collect();
        visit(CONFIG_MAPS.kind, &Secret::of(object.metadata, data));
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
            let ObjectRef { kind, namespace, name, .. } = workload;
            let data = literals(spec, annotations);
            visit(
                &kind,
                &Secret::of(ObjectMeta { namespace, name: Some(name), ..ObjectMeta::default() }, data),
            );
        };
        searched
            .extend(list::everywhere(client, resource.plural, &resource, namespace, "", &mut program).await);
    }
    searched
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
    /// The names of the Secrets in the traced namespace.
    secrets: BTreeSet<String>,
    pub(crate) searched: Vec<Search>,
}

impl Scan {
    pub(crate) async fn read(
        client: &Client,
        namespace: &str,
        table: &ReferenceTable,
        needles: &[Needles],
    ) -> Self {
        let mut scan =
            Self { contained: needles.iter().map(|_| BTreeMap::new()).collect(), ..Self::default() };
        let mut visit = |kind: &str, object: &Secret| {
            if kind == SECRETS.kind && object.metadata.namespace.as_deref() == Some(namespace) {
                scan.secrets.extend(object.metadata.name.clone());
            }
            if object.secret_type == HELM_RELEASE {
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
        let searched = each(client, namespace, Revisions::Active, &mut visit).await;
        Self { searched, ..scan }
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

    /// The workloads of the traced namespace that still run with the values of a Secret that has been deleted, unless
    /// that one `is_known`. It may have been a copy, as after a rotation to a new name.
    pub(crate) fn orphans(
        &self,
        inventory: &Inventory,
        is_known: impl Fn(&ObjectKey) -> bool,
    ) -> BTreeSet<Match> {
        let mut lists = self.searched.iter().filter(|it| it.resource == SECRETS.plural);
        let is_complete = lists.any(|it| it.result == SearchResult::Searched);
        let runs =
            |pod: &&Pod| is_complete && pod.containers.iter().any(|(_, run)| matches!(run, Run::Running(_)));
        let uses =
            inventory.pods.iter().filter(runs).flat_map(|pod| pod.uses.iter().map(move |it| (pod, it)));
        let lost = uses.filter(|(pod, it)| {
            it.kind != UseKind::PullCredential
                && it.required().is_some()
                && !self.secrets.contains(&it.secret)
                && !is_known(&ObjectKey::new(&pod.namespace, &it.secret))
        });
        let holder = |(pod, usage): (&Pod, &Use)| Match {
            object: pod.workload.clone(),
            usage: format!(
                "it has the values of the deleted Secret {}, which may have been a copy",
                usage.secret
            ),
            confidence: Confidence::Possible,
            holds: true,
        };
        lost.map(holder).collect()
    }

    /// Whether the Secrets of all namespaces were read.
    pub(super) fn has_all_secrets(&self) -> bool {
        self.searched.first().is_some_and(|it| it.result == SearchResult::Searched)
    }
}
