//! Whether the workloads that a revocation has waited for still work. Pure.
//!
//! A wrong edit of a pod spec removes the old value or the use of its copy, and with that every link to the Secret.

use std::collections::BTreeMap;

use coffer_model::ObjectRef;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use serde_json::Value as Json;

use super::corrections::{self, Original};
use super::drift::Drift;
use super::memory::Versions;
use crate::cluster::object::{Object, items, string};
use crate::consumers::pod::Pod;
use crate::consumers::uses::{self, OtherKeys, Use};
use crate::health::Health;
use crate::{Options, UseKind};

/// The workloads that have had an old value or used a copy, each with its literal variables of that time.
pub(crate) type Awaited = BTreeMap<ObjectRef, SecretMap>;

/// The present state of the workloads.
#[derive(Default)]
pub(crate) struct Workloads {
    awaited: BTreeMap<ObjectRef, State>,
    /// The variables that a workload expands as the password of a URL, by Secret.
    expanded: BTreeMap<ObjectKey, Vec<(ObjectRef, Use, String)>>,
}

struct State {
    earlier: SecretMap,
    variables: SecretMap,
    uses: Vec<Use>,
    pods: Vec<(String, Health)>,
}

impl Workloads {
    /// Adds a template or a pod of `workload`. Its template comes first.
    pub(super) fn add(
        &mut self,
        awaited: &Awaited,
        workload: &ObjectRef,
        object: &Object,
        pod: Option<&Pod>,
    ) {
        let spec = if pod.is_some() { &object.spec } else { &object.template()["spec"] };
        for (container, variable) in expansions(spec) {
            for usage in uses::of(spec)
                .into_iter()
                .filter(|it| it.kind == UseKind::Environment && it.container == container)
            {
                let secret = ObjectKey::new(&object.metadata.namespace, &usage.secret);
                self.expanded.entry(secret).or_default().push((workload.clone(), usage, variable.to_owned()));
            }
        }
        let Some(earlier) = awaited.get(workload) else { return };
        let state = self.awaited.entry(workload.clone()).or_insert_with(|| State {
            earlier: earlier.clone(),
            // A variable that expands another may take the value from there.
            variables: variables(spec)
                .filter(|(.., text)| !text.contains("$("))
                .map(|(container, name, text)| (format!("{container}/{name}"), text.to_owned().into()))
                .collect(),
            uses: uses::of(spec),
            pods: Vec::new(),
        });
        state.pods.extend(pod.map(|it| (it.name.clone(), it.health.clone())));
    }

    /// Describes each awaited workload that is broken at `now`.
    pub(crate) fn flaws(
        &self,
        original: &Original<'_>,
        drift: &Drift,
        options: &Options,
        now: i64,
    ) -> Vec<(ObjectRef, String)> {
        let flaw = |workload: &ObjectRef, state: &State| {
            let namespace = workload.namespace.as_deref().unwrap_or_default();
            let absent =
                state.uses.iter().filter(|it| it.kind != UseKind::PullCredential).find_map(|usage| {
                    let (keys, shape) =
                        (usage.required()?, drift.shape(&ObjectKey::new(namespace, &usage.secret))?);
                    let is_complete = shape.is_some_and(|it| keys.iter().all(|key| it.keys.contains(key)));
                    (!is_complete).then(|| {
                        format!("it requires Secret {}, which is absent or lacks a key", usage.secret)
                    })
                });
            let troubled = state.pods.iter().find_map(|(name, health)| {
                Some(format!("pod {name}: {}", health.trouble(now, options.probation)?.1))
            });
            let versions = Versions { present: &state.variables, earlier: vec![state.earlier.clone()] };
            original.flaw(&versions).or(absent).or(troubled)
        };
        self.awaited
            .iter()
            .filter_map(|(workload, state)| Some((workload.clone(), flaw(workload, state)?)))
            .collect()
    }

    /// Describes each workload that puts a value of `secret` into a URL, which that value breaks.
    pub(crate) fn broken_urls(&self, secret: &ObjectKey, data: &SecretMap) -> Vec<(ObjectRef, String)> {
        let keys = Vec::from_iter(data.keys().map(String::as_str));
        let broken =
            self.expanded.get(secret).into_iter().flatten().filter_map(|(workload, usage, variable)| {
                let key = usage.bindings(&keys, &OtherKeys::new()).remove(variable)?;
                let message = format!(
                    "it puts key {key} of Secret {} into a URL without percent-encoding",
                    secret.name
                );
                corrections::needs_encoding(data.get(&key)?.expose(), data)
                    .then(|| (workload.clone(), message))
            });
        broken.collect()
    }
}

/// The container, name and text of each literal variable, also of an empty one.
fn variables(spec: &Json) -> impl Iterator<Item = (&str, &str, &str)> {
    ["initContainers", "containers"].into_iter().flat_map(|list| items(&spec[list])).flat_map(|container| {
        let literal = items(&container["env"]).iter().filter(|it| it["valueFrom"].is_null());
        literal.map(|it| (string(&container["name"]), string(&it["name"]), string(&it["value"])))
    })
}

/// Each container with the `NAME` of a `SCHEME://USER:$(NAME)@`.
fn expansions(spec: &Json) -> impl Iterator<Item = (&str, &str)> {
    variables(spec).filter_map(|(container, _, text)| {
        Some((container, text.split_once("://")?.1.split_once(")@")?.0.rsplit_once(":$(")?.1))
    })
}
