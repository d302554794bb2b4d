//! One Secret, with the objects of its namespace that write or read it. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_model::Labels;
use coffer_model::annotations::rotation::RETIRE;
use coffer_model::json::{items, string};
use coffer_model::secret::Secret;
use coffer_resolver::login_keys::{Consumer, Container, Variable};
use coffer_resolver::managed::LAST_APPLIED;
use serde_json::Value as Json;

use crate::engine::Engine;
use crate::names::{ACCESS_KEY, DATABASE_LOGIN};
use crate::owner::Owner;
use crate::server::server_port;
use crate::workload::pod_template;

/// A Secret, and the objects in its namespace that write or read it.
pub struct Application {
    pub(super) secret: Secret,
    pub(super) owner: Owner,
    /// The DatabaseLogins whose administrator is in the Secret.
    pub(super) administered: Vec<Json>,
    /// The manifest of the ExternalSecret that writes the Secret.
    pub(super) external_secret: Option<Json>,
    /// The names of the ExternalSecrets and DatabaseLogins that start with the Secret's.
    pub(super) taken_names: BTreeSet<String>,
    /// The workloads and pods that read the Secret.
    pub consumers: Vec<Consumer>,
    /// The error message, if the workloads could not be listed and so the consumers are unknown.
    pub unlisted: Option<String>,
    /// The data of the ConfigMaps from which the consumers take variables.
    pub(super) config_maps: BTreeMap<String, Labels>,
    /// The specs of the namespace's Services, by name.
    pub(super) services: Arc<BTreeMap<String, Json>>,
    /// The manifests of the consumers, by `KIND/NAME`.
    pub(super) manifests: BTreeMap<String, Json>,
}

impl Application {
    /// Creates an application that consists only of `secret`, without an ExternalSecret or consumers.
    pub(super) fn of(secret: Secret) -> Self {
        Self {
            owner: Owner::of(&secret, &[], &[]),
            administered: Vec::new(),
            manifests: BTreeMap::new(),
            secret,
            external_secret: None,
            taken_names: BTreeSet::new(),
            consumers: Vec::new(),
            unlisted: None,
            config_maps: BTreeMap::new(),
            services: Arc::default(),
        }
    }

    /// Keeps the `workloads` that read any key of the Secret.
    pub(super) fn select_consumers<'a>(&mut self, workloads: impl IntoIterator<Item = &'a Json>) {
        for (consumer, manifest) in workloads.into_iter().filter_map(|it| Some((Consumer::of(it)?, it))) {
            if consumer.containers().any(|it| !it.keys_read(self.name(), &self.keys()).is_empty()) {
                self.manifests.insert(consumer.to_string(), manifest.clone());
                self.consumers.push(consumer);
            }
        }
    }

    /// Notes those of the `names` that a new ExternalSecret for this Secret could otherwise get.
    pub(super) fn take_names(&mut self, names: &BTreeSet<String>) {
        let own = self.name().to_owned();
        self.taken_names.extend(names.range(own.clone()..).take_while(|it| it.starts_with(&own)).cloned());
    }

    /// Whether its ExternalSecret replaces a credential by itself.
    pub(super) fn rotates(&self) -> bool {
        self.external_secret.iter().any(|manifest| {
            let retires = manifest["metadata"]["annotations"][RETIRE].is_string();
            let entries = items(&manifest["spec"]["dataFrom"]).iter();
            let mut kinds = entries.map(|it| string(&it["sourceRef"]["generatorRef"]["kind"]));
            kinds.any(|it| [DATABASE_LOGIN, ACCESS_KEY].contains(&it) || retires && !it.is_empty())
        })
    }

    /// Whether somebody applies the Secret itself with kubectl.
    pub(super) fn is_applied_from_manifest(&self) -> bool {
        self.external_secret.is_none() && self.secret.annotation(LAST_APPLIED).is_some()
    }

    pub fn name(&self) -> &str {
        self.secret.metadata.name.as_deref().unwrap_or_default()
    }

    pub fn namespace(&self) -> &str {
        self.secret.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(super) fn keys(&self) -> Vec<&str> {
        self.secret.data.keys().map(String::as_str).collect()
    }

    pub(super) fn list_keys(&self) -> String {
        format!("its keys are: {}", self.keys().join(", "))
    }

    /// Returns the Secret's non-empty UTF-8 values by key, without the line break that `echo` adds.
    pub(super) fn texts(&self) -> BTreeMap<&str, &str> {
        let texts = self.secret.data.iter().filter_map(|(key, value)| {
            Some((key.as_str(), str::from_utf8(value.expose()).ok()?.trim_end_matches(['\r', '\n'])))
        });
        texts.filter(|(_, text)| !text.is_empty()).collect()
    }

    /// Returns all names under which the value of `key` appears: the key itself, and the variables that get it.
    pub(super) fn names_of(&self, key: &str) -> BTreeSet<String> {
        let variables = self.containers().flat_map(|it| it.variables());
        let gets_key = |it: &Variable<'_>| matches!(*it, Variable::Secret(name, own) if name == self.name() && own == key);

        let names = variables.filter(|(_, variable)| gets_key(variable)).map(|(name, _)| name);
        names.chain([key]).map(str::to_owned).collect()
    }

    pub(super) fn containers_reading(&self, key: &str) -> Vec<Container<'_>> {
        let keys = self.keys();
        self.containers().filter(|it| it.keys_read(self.name(), &keys).contains(key)).collect()
    }

    /// Qualifies `host` with the namespace if it is the name of a Service, because the operator runs in another one.
    pub(super) fn qualified(&self, host: String) -> String {
        let name = host.strip_suffix(&format!(".{}", self.namespace())).unwrap_or(&host);
        if self.services.contains_key(name) { format!("{name}.{}.svc", self.namespace()) } else { host }
    }

    /// The consumers that run a server of `engine` with the value of `key`, each with the number and name of its port.
    pub(super) fn servers(
        &self,
        engine: Engine,
        key: &str,
    ) -> impl Iterator<Item = (&Consumer, (u16, Option<&str>))> {
        let keys = self.keys();
        self.consumers.iter().filter_map(move |consumer| {
            let mut readers =
                consumer.containers().filter(|it| it.keys_read(self.name(), &keys).contains(key));
            Some((consumer, readers.find_map(|it| server_port(&it, engine))?))
        })
    }

    /// The name and port of the Service of the primary among those servers. One with an address is preferred to a
    /// headless one.
    pub(super) fn service_of(&self, engine: Engine, key: &str) -> Option<(&str, u16)> {
        self.servers(engine, key).next()?;
        let port_of = |spec: &Json| {
            let selector = spec["selector"].as_object().filter(|it| !it.is_empty())?;
            let is_selected = |workload: &Json| {
                selector
                    .iter()
                    .all(|(name, value)| pod_template(workload)["metadata"]["labels"][name] == *value)
            };
            let mut servers = self.servers(engine, key);
            let (_, (number, name)) =
                servers.find(|(it, _)| self.manifests.get(&it.to_string()).is_some_and(is_selected))?;

            let leads_to_server = |port: &&Json| {
                let target = port.get("targetPort").unwrap_or(&port["port"]);
                *target == number || name.is_some_and(|it| *target == it)
            };
            let port = spec["ports"].as_array()?.iter().find(leads_to_server)?["port"].as_u64()?;
            // The name of a headless Service leads to the pod itself.
            if spec["clusterIP"] == "None" { Some(number) } else { port.try_into().ok() }
        };
        let rank = |(name, _): &(&str, u16)| {
            let is_replica = ["-replica", "-replicas", "-read", "-secondary", "-slave"]
                .iter()
                .any(|it| name.ends_with(it));
            (is_replica, self.services[*name]["clusterIP"] == "None")
        };
        self.services.iter().filter_map(|(name, spec)| Some((name.as_str(), port_of(spec)?))).min_by_key(rank)
    }

    /// The variables that `container` gets from its manifest and from ConfigMaps.
    pub(super) fn plain_variables<'a>(&'a self, container: Container<'a>) -> BTreeMap<String, &'a str> {
        let mut variables = BTreeMap::new();
        for (name, prefix) in container.imported_config_maps() {
            let data = self.config_maps.get(name).into_iter().flatten();
            variables.extend(data.map(|(key, value)| (format!("{prefix}{key}"), value.as_str())));
        }

        for (name, variable) in container.variables() {
            let value = match variable {
                Variable::Literal(text) => Some(text),
                Variable::ConfigMap(map, key) => {
                    self.config_maps.get(map).and_then(|data| data.get(key)).map(String::as_str)
                }
                _ => None,
            };
            match value {
                Some(value) => variables.insert(name.to_owned(), value),
                None => variables.remove(name),
            };
        }
        variables
    }

    fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        self.consumers.iter().flat_map(Consumer::containers)
    }

    pub(super) fn config_map_names(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for container in self.containers() {
            names.extend(container.imported_config_maps().into_iter().map(|(name, _)| name));
            for variable in container.variables().into_values() {
                if let Variable::ConfigMap(name, _) = variable {
                    names.insert(name);
                }
            }
        }
        names.into_iter().filter(|it| coffer_inventory::input::is_name(it)).map(str::to_owned).collect()
    }
}
