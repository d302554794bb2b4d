//! The processes and copies of a scenario. It places each of them, and so knows who has which value.

use std::collections::BTreeMap;

use serde_json::json;

use crate::copies::{MIRRORS, put_config_map, put_copy, start_pod_with};
use crate::processes::{PODS, Usage, start_container, start_pod};
use crate::world::{SECRETS, World, data};

/// How a value gets from its Secret to a workload.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Way {
    Direct(Usage),
    /// Through a mirror in another namespace.
    Mirror(Usage),
    /// Through a Secret into which a person has copied it.
    Secret(Usage),
    /// Inside a URL in a ConfigMap.
    ConfigMap,
    /// As a variable in the pod's own spec.
    PodSpec,
    /// As an argument in a CronJob that is between two runs.
    CronJob,
}

pub(super) struct Holder {
    /// The target that it has its value from, which is also the key.
    pub(super) secret: &'static str,
    pub(super) way: Way,
    /// The value with which its container has started, or will.
    pub(super) value: String,
    /// The value in its hand-made copy.
    pub(super) copy: Option<String>,
}

/// The holders by their names, which their pods and copies have too.
#[derive(Default)]
pub(super) struct Holders(pub(super) BTreeMap<String, Holder>);

fn value_in(world: &World, namespace: &str, secret: &str) -> Option<String> {
    data(&world.api.get(SECRETS, namespace, secret)?).remove(secret)
}

fn namespace_of(way: Way) -> &'static str {
    if matches!(way, Way::Mirror(_)) { MIRRORS } else { "ns" }
}

impl Holders {
    /// Gives a new workload the present value of `secret`, if that exists.
    pub(super) fn start(&mut self, world: &World, name: String, secret: &'static str, way: Way) {
        let Some(value) = value_in(world, namespace_of(way), secret) else { return };
        let mut holder = Holder { secret, way, value, copy: None };
        holder.write_copy(world, &name, holder.value.clone());
        match way {
            Way::Direct(usage) | Way::Mirror(usage) => {
                start_pod(world, (namespace_of(way), &name), secret, usage)
            }
            Way::Secret(usage) => start_pod(world, ("ns", &name), &name, usage),
            Way::ConfigMap => {
                start_pod_with(world, &name, json!({"envFrom": [{"configMapRef": {"name": name}}]}))
            }
            Way::PodSpec => {
                start_pod_with(world, &name, json!({"env": [{"name": "TOKEN", "value": holder.value}]}))
            }
            Way::CronJob => {
                let pod =
                    json!({"spec": {"containers": [{"name": "app", "args": ["--token", holder.value]}]}});
                world.api.put(
                    "cronjobs",
                    "ns",
                    &name,
                    json!({"spec": {"jobTemplate": {"spec": {"template": pod}}}}),
                );
            }
        }
        self.0.insert(name, holder);
    }

    /// Starts the container of `name` again, with what its Secret or its copy has now.
    pub(super) fn restart(&mut self, world: &World, name: &str) {
        let holder = self.0.get_mut(name).unwrap();
        let value = match holder.way {
            Way::Direct(_) | Way::Mirror(_) => value_in(world, namespace_of(holder.way), holder.secret),
            _ => holder.copy.clone(),
        };
        if let Some(value) = value {
            start_container(world, (namespace_of(holder.way), name));
            holder.value = value;
        }
    }

    /// Writes the present value into the copy of `name`, whose process keeps the one that it has.
    pub(super) fn update_copy(&mut self, world: &World, name: &str) {
        let holder = self.0.get_mut(name).unwrap();
        if let Some(value) = value_in(world, "ns", holder.secret) {
            holder.write_copy(world, name, value);
        }
    }

    pub(super) fn delete(&mut self, world: &World, name: &str) {
        let namespace = namespace_of(self.0.remove(name).unwrap().way);
        for plural in [PODS, SECRETS, "configmaps", "cronjobs"] {
            world.api.delete_object(plural, namespace, name);
        }
    }

    /// Each value that is held, with its Secret and a description of the holder.
    pub(super) fn values(&self) -> impl Iterator<Item = (&str, &str, String)> {
        self.0.iter().flat_map(|(name, Holder { secret, way, value, copy })| {
            [value].into_iter().chain(copy).map(move |it| (*secret, it.as_str(), format!("{name} ({way:?})")))
        })
    }
}

impl Holder {
    fn write_copy(&mut self, world: &World, name: &str, value: String) {
        match self.way {
            Way::Secret(_) => put_copy(world, name, &value),
            Way::ConfigMap => put_config_map(world, name, &format!("https://app:{value}@api.example.com")),
            _ => return,
        }
        self.copy = Some(value);
    }
}
