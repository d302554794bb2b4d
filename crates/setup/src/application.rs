//! What the cluster has about one Secret. It is read once, and every decision is a pure function of it.

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::target::Target;
use coffer_model::Labels;
use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::login_keys::{Consumer, Container, Variable};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, Resource, SECRETS};
use coffer_runtime::pages::Pages;
use coffer_types::user_error::UserError;
use kube::Client;
use serde_json::Value as Json;

const SERVICES: Resource = Resource::namespaced("", "v1", "services", "Service");

/// A Secret, and the objects in its namespace that write or read it.
pub struct Application {
    pub(super) secret: Secret,
    /// The manifest of the ExternalSecret that writes the Secret.
    pub(super) external_secret: Option<Json>,
    /// The names of all ExternalSecrets of the namespace.
    pub(super) taken_names: BTreeSet<String>,
    /// The workloads and pods that read the Secret.
    pub consumers: Vec<Consumer>,
    /// The error message, if the workloads could not be listed and so the consumers are unknown.
    pub unlisted: Option<String>,
    /// The data of the ConfigMaps from which the consumers take variables.
    pub(super) config_maps: BTreeMap<String, Labels>,
    /// The names of the namespace's Services.
    pub(super) services: BTreeSet<String>,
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
        match coffer_holders::workloads(client, namespace).await {
            Ok(workloads) => application.select_consumers(&workloads),
            Err(error) => application.unlisted = Some(error.message),
        }

        // These only save the user some flags, so a denied request is no failure.
        application.services = list(client, &SERVICES).await.iter().flatten().filter_map(name_of).collect();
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
            secret,
            external_secret: None,
            taken_names: BTreeSet::new(),
            consumers: Vec::new(),
            unlisted: None,
            config_maps: BTreeMap::new(),
            services: BTreeSet::new(),
        }
    }

    /// Keeps the `workloads` that read any key of the Secret.
    pub(super) fn select_consumers(&mut self, workloads: &[Json]) {
        let keys = self.keys();
        let reads = |it: &Consumer| it.containers().any(|it| !it.keys_read(self.name(), &keys).is_empty());
        self.consumers = workloads.iter().filter_map(Consumer::of).filter(reads).collect();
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
        if self.services.contains(&host) { format!("{host}.{}.svc", self.namespace()) } else { host }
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
