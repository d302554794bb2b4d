//! The processes and copies of a scenario. It places each of them, and so knows who has which value.

use std::collections::BTreeMap;

use coffer_types::time::{Clock as _, SignedDuration, rfc3339};
use serde_json::{Value as Json, json};

use crate::copies::MIRRORS;
use crate::processes::{PODS, Usage, start_container, start_pod};
use crate::world::{SECRETS, World, data, encode};

/// The namespace of the hand-made copies that are not in the target's.
pub(super) const OTHER: &str = "billing";
/// The key of the token's target that has no credential.
pub(super) const HOST: &str = "host";

/// How a value gets from its Secret to a workload.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Way {
    Direct(Usage),
    /// As a variable from this one key.
    Key(&'static str),
    /// As a variable of `coffer run`.
    Command,
    /// To a CronJob that names the Secret, and is between two runs.
    IdleCronJob,
    /// Through a mirror in another namespace.
    Mirror(Usage),
    /// Through a copy that a person has made in this namespace.
    Copy(Form, &'static str),
}

/// Where a person has put a value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Form {
    Secret(Usage),
    /// Inside a URL in a ConfigMap.
    Url,
    /// Inside a configuration file in a Secret.
    File,
    /// In a variable of the pod's own spec.
    PodSpec,
    /// In an argument of a CronJob that is between two runs.
    CronJob,
}

impl Way {
    pub(super) fn namespace(self) -> &'static str {
        match self {
            Self::Mirror(_) => MIRRORS,
            Self::Copy(_, namespace) => namespace,
            _ => "ns",
        }
    }

    /// Whether the workload has a value, and does not only name its Secret.
    pub(super) fn holds(self) -> bool {
        !matches!(self, Self::Key(HOST) | Self::IdleCronJob)
    }
}

pub(super) struct Holder {
    /// The target that it has its value from, which is also the key.
    pub(super) secret: &'static str,
    pub(super) way: Way,
    /// The value with which its container has started, or will.
    pub(super) value: String,
    /// The value in its hand-made copy.
    pub(super) copy: Option<String>,
    /// The UID that the target had at its start.
    pub(super) source: Json,
}

/// The holders by their names, which their pods and copies have too.
#[derive(Default)]
pub(super) struct Holders(pub(super) BTreeMap<String, Holder>);

fn value_in(world: &World, namespace: &str, secret: &str) -> Option<String> {
    data(&world.api.get(SECRETS, namespace, secret)?).remove(secret)
}

/// The present value of `secret` where a workload gets it in this `way`.
fn source_value(world: &World, way: Way, secret: &str) -> Option<String> {
    value_in(world, if matches!(way, Way::Mirror(_)) { MIRRORS } else { "ns" }, secret)
}

impl Holders {
    /// Gives a new workload the present value of `secret`, if that exists. Its node's clock is ahead by `skew`.
    pub(super) fn start(
        &mut self,
        world: &World,
        name: String,
        (secret, way): (&'static str, Way),
        skew: i64,
    ) {
        let Some(value) = source_value(world, way, secret) else { return };
        let source = world.api.get(SECRETS, "ns", secret).unwrap_or_default()["metadata"]["uid"].take();
        let mut holder = Holder { secret, way, value, copy: None, source };
        holder.write_copy(world, &name, holder.value.clone());

        let place = (way.namespace(), name.as_str());
        let pod_spec = |mut container: Json| {
            container["name"] = "app".into();
            json!({"spec": {"nodeName": "node", "containers": [container]}})
        };
        let pod = |container| {
            world.api.put(PODS, place.0, &name, pod_spec(container));
            start_container(world, place);
        };
        let cron_job = |container| {
            let job = json!({"spec": {"template": pod_spec(container)}});
            world.api.put("cronjobs", place.0, &name, json!({"spec": {"jobTemplate": job}}));
        };
        match way {
            Way::Direct(usage) | Way::Mirror(usage) => start_pod(world, place, secret, usage),
            Way::Key(key) => {
                pod(
                    json!({"env": [{"name": "VALUE", "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}}]}),
                );
            }
            Way::Command => start_command(world, &name, secret),
            Way::IdleCronJob => cron_job(json!({"envFrom": [{"secretRef": {"name": secret}}]})),
            Way::Copy(Form::Secret(usage), _) => start_pod(world, place, &name, usage),
            Way::Copy(Form::File, _) => start_pod(world, place, &name, Usage::File),
            Way::Copy(Form::Url, _) => pod(json!({"envFrom": [{"configMapRef": {"name": name}}]})),
            Way::Copy(Form::PodSpec, _) => pod(json!({"env": [{"name": "TOKEN", "value": holder.value}]})),
            Way::Copy(Form::CronJob, _) => cron_job(json!({"args": ["--token", holder.value]})),
        }
        if world.api.get(PODS, place.0, &name).is_some() {
            let start = rfc3339(world.clock.now() + SignedDuration::from_secs(skew));
            world.api.edit(PODS, place.0, &name, |pod| {
                pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] = start.into();
            });
        }
        self.0.insert(name, holder);
    }

    /// Starts the process of `name` again, with what its Secret or its copy has now.
    pub(super) fn restart(&mut self, world: &World, name: &str) {
        let holder = self.0.get_mut(name).unwrap();
        let value = match holder.way {
            Way::IdleCronJob => None,
            Way::Copy(..) => holder.copy.clone(),
            way => source_value(world, way, holder.secret),
        };
        let Some(value) = value else { return };
        match holder.way {
            Way::Command => start_command(world, name, holder.secret),
            way => start_container(world, (way.namespace(), name)),
        }
        holder.value = value;
    }

    /// Writes the present value into the copy of `name`, whose process keeps the one that it has.
    pub(super) fn update_copy(&mut self, world: &World, name: &str) {
        let holder = self.0.get_mut(name).unwrap();
        if let Some(value) = value_in(world, "ns", holder.secret) {
            holder.write_copy(world, name, value);
        }
    }

    pub(super) fn delete(&mut self, world: &World, name: &str) {
        let namespace = self.0.remove(name).unwrap().way.namespace();
        for plural in [PODS, SECRETS, "configmaps", "cronjobs", "leases"] {
            world.api.delete_object(plural, namespace, name);
        }
    }

    /// Each value that is held, with its Secret and a description of the holder.
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, &str, String)> {
        self.0.iter().filter(|(_, it)| it.way.holds()).flat_map(
            |(name, Holder { secret, way, value, copy, .. })| {
                [value]
                    .into_iter()
                    .chain(copy)
                    .map(move |it| (*secret, it.as_str(), format!("{name} ({way:?})")))
            },
        )
    }
}

impl Holder {
    fn write_copy(&mut self, world: &World, name: &str, value: String) {
        let Way::Copy(form, namespace) = self.way else { return };
        let (plural, data) = match form {
            Form::Secret(_) => (SECRETS, json!({"token": encode(&value)})),
            Form::File => {
                (SECRETS, json!({"app.ini": encode(&format!("[api]\ntoken = {value}\ntimeout = 30\n"))}))
            }
            Form::Url => ("configmaps", json!({"ENDPOINT": format!("https://app:{value}@api.example.com")})),
            Form::PodSpec | Form::CronJob => return,
        };
        world.api.put(plural, namespace, name, json!({"data": data}));
        self.copy = Some(value);
    }
}

/// Writes the Lease of a command that starts now with `secret`. It lasts for the whole scenario.
fn start_command(world: &World, name: &str, secret: &str) {
    let version = world.api.get(SECRETS, "ns", secret).unwrap()["metadata"]["resourceVersion"].take();
    let held = json!([{"secret": secret, "resourceVersion": version}]).to_string();
    let metadata = json!({"labels": {"coffer.dev/holds": "true"}, "annotations": {"coffer.dev/holds": held}});
    let now = rfc3339(world.clock.now());
    let spec = json!({"acquireTime": now, "renewTime": now, "leaseDurationSeconds": 100_000_000});
    world.api.delete_object("leases", "ns", name);
    world.api.put("leases", "ns", name, json!({"metadata": metadata, "spec": spec}));
}
