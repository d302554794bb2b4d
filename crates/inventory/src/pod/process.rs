//! A command of `coffer run`, which counts as a pod with one container for as long as its Lease is renewed. Pure.

use coffer_model::annotations::process::{HOLDS, Held};
use coffer_model::annotations::report::{Consumer, ConsumerKind, ConsumerState, Report};
use coffer_model::json::filled;
use coffer_resolver::pod_spec::PodSpec;
use coffer_runtime::api::LEASES;
use coffer_types::time::Timestamp;
use serde_json::{Value as Json, json};

use super::health::Health;
use super::{Pod, Run, uses};
use crate::input::InputKind;
use crate::object::{Object, second};

/// The name of the container that stands for the command.
const CONTAINER: &str = "command";

/// The Unix time at which `lease` expires unless it is renewed.
pub fn expiry(lease: &Object) -> Option<i64> {
    second(&lease.spec["renewTime"])?.checked_add(lease.spec["leaseDurationSeconds"].as_i64()?)
}

impl Pod {
    /// The command that holds `lease`. `None` if that has expired, or is not a Lease of `coffer run`.
    pub(crate) fn of_process(lease: &Object, now: Timestamp) -> Option<Self> {
        let metadata = &lease.metadata;
        let held: Vec<Held> = serde_json::from_str(filled(&metadata.annotations[HOLDS])?).ok()?;
        if expiry(lease)? < now.as_second() {
            return None;
        }

        // Both times are by the server's clock. A Lease is created late after an outage, or again after its deletion.
        let started = [&metadata.creation_timestamp, &lease.spec["acquireTime"]]
            .into_iter()
            .filter_map(second)
            .min()?;
        let run = Run::Running(started);
        Some(Self {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            uid: metadata.uid.clone(),
            revision: metadata.resource_version.parse().ok(),
            birth: None,
            node: String::new(),
            workload: lease.reference(LEASES.kind),
            deployment: None,
            created: started,
            first_started: Some(started),
            readiness_changed: None,
            finished: false,
            succeeded: false,
            terminating: false,
            deadline: None,
            restarted_at: None,
            silence: None,
            health: Health::default(),
            containers: vec![(CONTAINER.to_owned(), run)],
            uses: uses::of_kinds(&PodSpec::of(&pod_spec(&held)), &[InputKind::Secret], &|_| Some(run)),
            ignored_secrets: Vec::new(),
            rereads_files: false,
            has_restarter: false,
            report: Some(Report { consumers: held.iter().map(consumer).collect() }),
        })
    }

    /// Whether it stands for a command of `coffer run`.
    pub fn is_process(&self) -> bool {
        self.workload.kind == LEASES.kind
    }
}

/// The spec of a pod that would have the same keys, and keep or follow them in the same way.
fn pod_spec(held: &[Held]) -> Json {
    let (mut env, mut env_from, mut mounts, mut volumes) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for Held { secret, keys, follows, .. } in held {
        // No two Secrets may share a variable, or one would seem to override the other.
        if *follows {
            mounts.push(json!({"name": secret, "mountPath": format!("/{secret}")}));
            volumes.push(json!({"name": secret, "secret": {"secretName": secret}}));
        } else if keys.is_empty() {
            env_from.push(json!({"prefix": format!("{secret}/"), "secretRef": {"name": secret}}));
        } else {
            env.extend(keys.iter().map(|key| {
                json!({"name": format!("{secret}/{key}"), "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}})
            }));
        }
    }
    let container = json!({"name": CONTAINER, "env": env, "envFrom": env_from, "volumeMounts": mounts});
    json!({"containers": [container], "volumes": volumes})
}

fn consumer(Held { secret, resource_version, follows, .. }: &Held) -> Consumer {
    Consumer {
        secret: secret.clone(),
        kind: if *follows { ConsumerKind::Volume } else { ConsumerKind::Environment },
        place: if *follows { secret.clone() } else { CONTAINER.to_owned() },
        volume: String::new(),
        sub_path: String::new(),
        path: String::new(),
        resource_version: resource_version.clone(),
        state: ConsumerState::Current,
        message: format!("coffer run has read resourceVersion {resource_version}"),
    }
}
