//! What the cluster has. It is read once, with one list for each kind, and every decision is a pure function of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_inventory::list;
use coffer_inventory::target::Target;
use coffer_inventory::workload::listing::workloads;
use coffer_model::Labels;
use coffer_model::annotations::INTERNAL_LABEL;
use coffer_model::eso::generator::OWN_GROUP;
use coffer_model::secret::Secret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::pod_spec::PodSpec;
use coffer_resolver::spec::{CreationPolicy, ExternalSecret};
use coffer_runtime::api::{Api, ApiError, CONFIG_MAPS, ObjectKey, Resource, SECRETS};
use coffer_types::user_error::UserError;
use kube::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;

use crate::application::Application;
use crate::owner::Owner;
use crate::workload::pod_spec;

const SERVICES: Resource = Resource::namespaced("", "v1", "services", "Service");
const CLUSTERS: Resource = Resource::namespaced("postgresql.cnpg.io", "v1", "clusters", "Cluster");
const ROLES: Resource = Resource::namespaced("postgresql.cnpg.io", "v1", "databaseroles", "DatabaseRole");
const DATABASE_LOGINS: Resource =
    Resource::namespaced(OWN_GROUP, "v1alpha1", "databaselogins", "DatabaseLogin");
/// The types of Secrets from which no application takes a password.
const SKIPPED_TYPES: [&str; 2] = ["helm.sh/release.v1", "kubernetes.io/service-account-token"];

/// The objects that have, write or read a login, by namespace.
#[derive(Default)]
pub struct Snapshot {
    pub(super) namespaces: BTreeMap<String, Namespace>,
    /// Whether the Secrets, ConfigMaps and workloads of all namespaces were listed.
    pub is_complete: bool,
    /// The error message, if the workloads could not be listed and so the consumers are unknown.
    pub unlisted: Option<String>,
}

#[derive(Default)]
pub(super) struct Namespace {
    pub(super) secrets: BTreeMap<String, Secret>,
    pub(super) config_maps: BTreeMap<String, Labels>,
    pub(super) workloads: Vec<Json>,
    /// The specs of the Services.
    pub(super) services: Arc<BTreeMap<String, Json>>,
    /// The names of the ExternalSecrets and DatabaseLogins.
    pub(super) taken_names: BTreeSet<String>,
    /// For each Secret, the positions of the workloads that read it.
    readers: BTreeMap<String, Vec<usize>>,
    /// For each Secret, the ExternalSecrets that have it as their target, each with whether it writes it.
    writers: BTreeMap<String, Vec<(Json, bool)>>,
    clusters: Vec<Json>,
    roles: Vec<Json>,
    database_logins: Vec<Json>,
}

#[derive(Deserialize)]
struct ConfigMap {
    metadata: ObjectKeyFields,
    data: Option<Labels>,
}

#[derive(Deserialize)]
struct ObjectKeyFields {
    namespace: String,
    name: String,
}

impl Snapshot {
    /// Reads all namespaces. A kind that the caller may not list there is read in the `own` ones instead.
    pub async fn read(client: &Client, own: &[String]) -> Result<Self, kube::Error> {
        // The last four only save the user some flags, so a denied request is no failure.
        let (secrets, external_secrets, workloads, config_maps, services, clusters, roles, logins) = futures::join!(
            list_all::<Secret>(client, &SECRETS, own),
            list_all::<Json>(client, &EXTERNAL_SECRETS, own),
            list_workloads(client, own),
            list_all::<ConfigMap>(client, &CONFIG_MAPS, own),
            list_all::<Json>(client, &SERVICES, own),
            list_all::<Json>(client, &CLUSTERS, own),
            list_all::<Json>(client, &ROLES, own),
            list_all::<Json>(client, &DATABASE_LOGINS, own),
        );
        let (external_secrets, _) = external_secrets?;
        let (secrets, has_all_secrets) = match secrets {
            // The Secret that a command names is then read by itself.
            Err(error) if is_forbidden(&error) && !own.is_empty() => Default::default(),
            result => result?,
        };
        let unlisted = workloads.as_ref().err().map(|error| error.message.clone());
        let (workloads, has_all_workloads) = workloads.unwrap_or_default();
        let (config_maps, has_all_config_maps) = config_maps.unwrap_or_default();

        let is_complete = has_all_secrets && has_all_workloads && has_all_config_maps;
        let mut snapshot = Self { is_complete, unlisted, ..Self::default() };
        secrets.into_iter().for_each(|it| snapshot.add_secret(it));
        for ConfigMap { metadata, data } in config_maps {
            snapshot
                .namespace(&metadata.namespace)
                .config_maps
                .insert(metadata.name, data.unwrap_or_default());
        }
        workloads.into_iter().for_each(|it| snapshot.add_workload(it));
        for (resource, objects) in [
            (EXTERNAL_SECRETS, external_secrets),
            (SERVICES, services.unwrap_or_default().0),
            (CLUSTERS, clusters.unwrap_or_default().0),
            (ROLES, roles.unwrap_or_default().0),
            (DATABASE_LOGINS, logins.unwrap_or_default().0),
        ] {
            objects.into_iter().for_each(|it| snapshot.add(resource.kind, it));
        }
        Ok(snapshot)
    }

    /// Adds what `target` in the client's namespace needs, if the caller may get those objects but not list them.
    pub async fn complete_for(&mut self, client: &Client, target: &Target) -> Result<(), ApiError> {
        let api = Api::new(client.clone());
        let namespace = client.default_namespace();
        let Ok(name) = self.secret_of(namespace, target) else { return Ok(()) };
        if self.is_complete {
            return Ok(());
        }

        if let Some(secret) = api.get::<Secret>(&SECRETS, &ObjectKey::new(namespace, &name)).await? {
            self.add_secret(secret);
        }
        let names = self.application(namespace, &name, None).map(|it| it.config_map_names());
        for name in names.unwrap_or_default() {
            if let Ok(Some(found)) =
                api.get::<ConfigMap>(&CONFIG_MAPS, &ObjectKey::new(namespace, &name)).await
            {
                self.namespace(namespace).config_maps.insert(name, found.data.unwrap_or_default());
            }
        }
        Ok(())
    }

    fn namespace(&mut self, name: &str) -> &mut Namespace {
        self.namespaces.entry(name.to_owned()).or_default()
    }

    pub(super) fn add_secret(&mut self, secret: Secret) {
        let is_skipped = secret.secret_type.as_deref().is_some_and(|it| SKIPPED_TYPES.contains(&it));
        if !is_skipped && secret.label(INTERNAL_LABEL).is_none() {
            let [namespace, name] = [&secret.metadata.namespace, &secret.metadata.name].map(Clone::clone);
            self.namespace(&namespace.unwrap_or_default()).secrets.insert(name.unwrap_or_default(), secret);
        }
    }

    pub(super) fn add_workload(&mut self, mut workload: Json) {
        workload["metadata"]["managedFields"].take();
        let namespace = self.namespace(workload["metadata"]["namespace"].as_str().unwrap_or_default());
        for secret in PodSpec::of(pod_spec(&workload)).secrets() {
            namespace.readers.entry(secret.to_owned()).or_default().push(namespace.workloads.len());
        }
        namespace.workloads.push(workload);
    }

    /// Adds an `object` that is neither a Secret, a ConfigMap nor a workload.
    pub(super) fn add(&mut self, kind: &str, mut object: Json) {
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let namespace = self.namespace(object["metadata"]["namespace"].as_str().unwrap_or_default());
        match kind {
            "Service" => drop(Arc::make_mut(&mut namespace.services).insert(name, object["spec"].take())),
            "Cluster" => namespace.clusters.push(object),
            "DatabaseRole" => namespace.roles.push(object),
            "DatabaseLogin" => {
                namespace.taken_names.insert(name);
                namespace.database_logins.push(object);
            }
            _ => {
                namespace.taken_names.insert(name);
                if let Some(parsed) = ExternalSecret::parse(&object) {
                    let writes = parsed.creation() != Some(CreationPolicy::None);
                    namespace.writers.entry(parsed.target().name).or_default().push((object, writes));
                }
            }
        }
    }

    /// The name of the Secret that `target` means.
    pub(super) fn secret_of(&self, namespace: &str, target: &Target) -> Result<String, UserError> {
        let Some(name) = target.external_secret() else {
            return Ok(target.input().map(|it| it.name).unwrap_or_default());
        };
        let mut writers = self.namespaces.get(namespace).into_iter().flat_map(|it| &it.writers);
        let found = writers.find(|(_, all)| all.iter().any(|(it, _)| it["metadata"]["name"] == *name));
        found.map(|(secret, _)| secret.clone()).ok_or_else(|| {
            UserError::unreachable(format!("ExternalSecret {namespace}/{name} does not exist"))
                .next(format!("for a Secret that was made by hand, write secret/{name}"))
        })
    }

    /// The Secret that `target` means, with the ExternalSecret that writes `key`, or any key if that is unknown.
    pub(super) fn target(
        &self,
        namespace: &str,
        target: &Target,
        key: Option<&str>,
    ) -> Result<Application, UserError> {
        let secret = self.secret_of(namespace, target)?;
        match target.external_secret() {
            Some(name) => self.with_writer(namespace, &secret, |it, _| it["metadata"]["name"] == *name),
            None => self.application(namespace, &secret, key),
        }
    }

    /// The Secret `name`, with the ExternalSecret that writes `key`, or any key if that is unknown.
    pub(super) fn application(
        &self,
        namespace: &str,
        name: &str,
        key: Option<&str>,
    ) -> Result<Application, UserError> {
        self.with_writer(namespace, name, |it, writes| writes && key.is_none_or(|key| may_write(it, key)))
    }

    fn with_writer(
        &self,
        namespace: &str,
        name: &str,
        is_writer: impl Fn(&Json, bool) -> bool,
    ) -> Result<Application, UserError> {
        let found = self.namespaces.get(namespace).and_then(|it| Some((it, it.secrets.get(name)?)));
        let (home, secret) = found.ok_or_else(|| {
            UserError::unreachable(format!("Secret {namespace}/{name} does not exist"))
                .next("select another namespace with -n")
        })?;

        let mut application = Application::of(secret.clone());
        let writers = home.writers.get(name).into_iter().flatten();
        application.external_secret = match Vec::from_iter(writers.filter(|it| is_writer(&it.0, it.1)))[..] {
            [] => None,
            [(manifest, _)] => Some(manifest.clone()),
            _ => {
                return Err(UserError::usage(format!("several ExternalSecrets write Secret {name}"))
                    .next("name the one that has the login, as es/NAME"));
            }
        };
        application
            .select_consumers(home.readers.get(name).into_iter().flatten().map(|it| &home.workloads[*it]));
        application.unlisted.clone_from(&self.unlisted);
        application.services = home.services.clone();
        application.owner = Owner::of(secret, &home.clusters, &home.roles);
        application.take_names(&home.taken_names);
        let administered =
            home.database_logins.iter().filter(|it| it["spec"]["adminSecretRef"]["name"] == name);
        application.administered = administered.cloned().collect();
        let with_data = |name: String| home.config_maps.get(&name).map(|data| (name, data.clone()));
        application.config_maps = application.config_map_names().into_iter().filter_map(with_data).collect();
        Ok(application)
    }

    pub fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.contains_key(name)
    }

    /// The user name in the Secret `name`. The outer `None` says that the Secret is unknown.
    pub(super) fn user_in(&self, namespace: &str, name: &str) -> Option<Option<&str>> {
        let secret = self.namespaces.get(namespace)?.secrets.get(name)?;
        Some(secret.data.get("username").and_then(|it| str::from_utf8(it.expose()).ok()))
    }
}

/// False if `external_secret` only merges the keys of its template into its target, and `key` is none of them.
fn may_write(external_secret: &Json, key: &str) -> bool {
    let target = &external_secret["spec"]["target"];
    let template = &target["template"];
    let merges = target["creationPolicy"] == "Merge" || target["creationPolicy"] == "CreateOrMerge";
    let has_more_keys = template["mergePolicy"] == "Merge" || !template["templateFrom"][0].is_null();
    !merges || has_more_keys || template["data"].as_object().is_none_or(|it| it.contains_key(key))
}

fn is_forbidden(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status) if status.code == 403)
}

/// The objects of `resource`, and whether they are those of all namespaces.
async fn list_all<T: DeserializeOwned + Send>(
    client: &Client,
    resource: &Resource,
    own: &[String],
) -> Result<(Vec<T>, bool), kube::Error> {
    let list = async |namespace: &str| {
        let mut objects = Vec::new();
        let path = format!("{}?{}", resource.path(namespace, "", ""), list::PAGED);
        match list::each(client, &path, &mut |it: T| objects.push(it)).await {
            // Without its CRD, a kind has no objects.
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Vec::new()),
            result => result.map(|()| objects),
        }
    };
    match list("").await {
        Err(error) if is_forbidden(&error) && !own.is_empty() => {
            let mut objects = Vec::new();
            for namespace in own {
                objects.extend(list(namespace).await?);
            }
            Ok((objects, false))
        }
        result => Ok((result?, true)),
    }
}

async fn list_workloads(client: &Client, own: &[String]) -> Result<(Vec<Json>, bool), ApiError> {
    match workloads(client, "").await {
        Err(error) if error.code == 403 && !own.is_empty() => {
            let mut objects = Vec::new();
            for namespace in own {
                objects.extend(workloads(client, namespace).await?);
            }
            Ok((objects, false))
        }
        result => Ok((result?, true)),
    }
}
