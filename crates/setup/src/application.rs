//! What the cluster has about one Secret. It is read once, and every decision is a pure function of it.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::target::Target;
use coffer_model::Labels;
use coffer_model::eso::generator::OWN_GROUP;
use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::login_keys::{Consumer, Container, Variable};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, Resource, SECRETS};
use coffer_runtime::pages::Pages;
use coffer_types::user_error::UserError;
use kube::Client;
use serde_json::Value as Json;

use crate::engine::Engine;
use crate::owner::Owner;
use crate::server::server_port;

const SERVICES: Resource = Resource::namespaced("", "v1", "services", "Service");
const CLUSTERS: Resource = Resource::namespaced("postgresql.cnpg.io", "v1", "clusters", "Cluster");
const ROLES: Resource = Resource::namespaced("postgresql.cnpg.io", "v1", "databaseroles", "DatabaseRole");
const DATABASE_LOGINS: Resource =
    Resource::namespaced(OWN_GROUP, "v1alpha1", "databaselogins", "DatabaseLogin");

/// A Secret, and the objects in its namespace that write or read it.
pub struct Application {
    pub(super) secret: Secret,
    pub(super) owner: Owner,
    /// The DatabaseLogins whose administrator is in the Secret.
    pub(super) administered: Vec<Json>,
    /// The manifest of the ExternalSecret that writes the Secret.
    pub(super) external_secret: Option<Json>,
    /// The names of all ExternalSecrets and DatabaseLogins of the namespace.
    pub(super) taken_names: BTreeSet<String>,
    /// The workloads and pods that read the Secret.
    pub consumers: Vec<Consumer>,
    /// The error message, if the workloads could not be listed and so the consumers are unknown.
    pub unlisted: Option<String>,
    /// The data of the ConfigMaps from which the consumers take variables.
    pub(super) config_maps: BTreeMap<String, Labels>,
    /// The specs of the namespace's Services, by name.
    pub(super) services: BTreeMap<String, Json>,
    /// The labels of the pods of each workload, by `KIND/NAME`.
    pod_labels: BTreeMap<String, Json>,
}

/// Why an [`Application`] cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The list of ExternalSecrets has failed.
    #[error(transparent)]
    ExternalSecrets(kube::Error),
    /// The request for the Secret has failed.
    #[error(transparent)]
    Secret(ApiError),
    /// The target does not name one existing Secret.
    #[error(transparent)]
    Target(#[from] UserError),
}

impl Application {
    /// Reads the Secret of `target` and what uses it, in the client's default namespace.
    pub async fn read(client: &Client, target: &Target) -> Result<Self, ReadError> {
        let api = Api::new(client.clone());
        let namespace = client.default_namespace();

        // Without the CRD, there is no ExternalSecret.
        let all = match list(client, &EXTERNAL_SECRETS).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Vec::new(),
            result => result.map_err(ReadError::ExternalSecrets)?,
        };
        let (name, external_secret) = select(&all, target, namespace)?;

        let key = ObjectKey::new(namespace, name);
        let secret = api.get::<Secret>(&SECRETS, &key).await.map_err(ReadError::Secret)?;
        let secret = secret.ok_or_else(|| {
            UserError::unreachable(format!("Secret {key} does not exist"))
                .next("select another namespace with -n")
        })?;

        let mut application = Self::of(secret);
        application.external_secret = external_secret.cloned();
        application.taken_names = all.iter().filter_map(name_of).collect();
        match coffer_inventory::workload::listing::workloads(client, namespace).await {
            Ok(workloads) => application.select_consumers(&workloads),
            Err(error) => application.unlisted = Some(error.message),
        }

        // These only save the user some flags, so a denied request is no failure.
        let services = list(client, &SERVICES).await.unwrap_or_default();
        application.services =
            services.iter().filter_map(|it| Some((name_of(it)?, it["spec"].clone()))).collect();
        let clusters = list(client, &CLUSTERS).await.unwrap_or_default();
        let roles = list(client, &ROLES).await.unwrap_or_default();
        application.owner = Owner::of(&application.secret, &clusters, &roles);
        let mut generators = list(client, &DATABASE_LOGINS).await.unwrap_or_default();
        application.taken_names.extend(generators.iter().filter_map(name_of));
        generators.retain(|it| it["spec"]["adminSecretRef"]["name"] == application.name());
        application.administered = generators;
        for name in application.config_map_names() {
            if let Ok(Some(mut found)) =
                api.get::<Json>(&CONFIG_MAPS, &ObjectKey::new(namespace, &name)).await
            {
                application
                    .config_maps
                    .insert(name, serde_json::from_value(found["data"].take()).unwrap_or_default());
            }
        }
        Ok(application)
    }

    /// Creates an application that consists only of `secret`, without an ExternalSecret or consumers.
    pub(super) fn of(secret: Secret) -> Self {
        Self {
            owner: Owner::of(&secret, &[], &[]),
            administered: Vec::new(),
            pod_labels: BTreeMap::new(),
            secret,
            external_secret: None,
            taken_names: BTreeSet::new(),
            consumers: Vec::new(),
            unlisted: None,
            config_maps: BTreeMap::new(),
            services: BTreeMap::new(),
        }
    }

    /// Keeps the `workloads` that read any key of the Secret.
    pub(super) fn select_consumers(&mut self, workloads: &[Json]) {
        let keys = self.keys();
        let reads = |it: &Consumer| it.containers().any(|it| !it.keys_read(self.name(), &keys).is_empty());
        self.consumers = workloads.iter().filter_map(Consumer::of).filter(reads).collect();
        let labels = |it: &Json| {
            Some((Consumer::of(it)?.to_string(), it["spec"]["template"]["metadata"]["labels"].clone()))
        };
        self.pod_labels = workloads.iter().filter_map(labels).collect();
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
        let port_of = |spec: &Json| {
            let selector = spec["selector"].as_object().filter(|it| !it.is_empty())?;
            let is_selected = |labels: &Json| selector.iter().all(|(name, value)| labels[name] == *value);
            let mut servers = self.servers(engine, key);
            let (_, (number, name)) =
                servers.find(|(it, _)| self.pod_labels.get(&it.to_string()).is_some_and(is_selected))?;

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

    fn config_map_names(&self) -> BTreeSet<String> {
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

/// Returns the name of the Secret that `target` means, and the ExternalSecret among `all` that writes it, if any.
fn select<'a>(
    all: &'a [Json],
    target: &Target,
    namespace: &str,
) -> Result<(String, Option<&'a Json>), UserError> {
    let mut parsed = all.iter().filter_map(|manifest| Some((ExternalSecret::parse(manifest)?, manifest)));

    if let Some(name) = target.external_secret() {
        let (object, manifest) = parsed.find(|(it, _)| it.key.name == name).ok_or_else(|| {
            UserError::unreachable(format!("ExternalSecret {namespace}/{name} does not exist"))
                .next(format!("for a Secret that was made by hand, write secret/{name}"))
        })?;
        return Ok((object.target().name, Some(manifest)));
    }

    let name = target.input().map(|it| it.name).unwrap_or_default();
    let writes =
        |it: &ExternalSecret| it.target().name == name && it.creation() != Some(CreationPolicy::None);
    match Vec::from_iter(parsed.filter(|(it, _)| writes(it)))[..] {
        [] => Ok((name, None)),
        [(_, manifest)] => Ok((name, Some(manifest))),
        _ => Err(UserError::usage(format!("several ExternalSecrets write Secret {name}"))
            .next("name the one that has the login, as es/NAME")),
    }
}

async fn list(client: &Client, resource: &Resource) -> Result<Vec<Json>, kube::Error> {
    let path = resource.path(client.default_namespace(), "", "");
    let mut pages = Pages::new(client, format!("{path}?limit=500"));

    let mut objects = Vec::new();
    while let Some(object) = pages.next().await? {
        objects.push(object);
    }
    Ok(objects)
}

fn name_of(object: &Json) -> Option<String> {
    object["metadata"]["name"].as_str().map(str::to_owned)
}
