//! What the containers of a workload or pod read, according to its manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_model::annotations::login::{IGNORED_SECRETS, ignores_secret};
use serde::Deserialize;
use serde_json::Value as Json;

/// A pod, or an object with a template for pods. It is displayed as `KIND/NAME`.
pub struct Consumer {
    kind: String,
    name: String,
    annotations: Option<BTreeMap<String, String>>,
    pod: PodSpec,
    has_finished: bool,
    stops_before_restart: bool,
}

impl Consumer {
    /// `None` if `manifest` has no `kind`, or describes no pod.
    pub fn of(manifest: &Json) -> Option<Self> {
        let kind = manifest["kind"].as_str()?;
        let pod = match kind {
            "Pod" => &manifest["spec"],
            "CronJob" => &manifest["spec"]["jobTemplate"]["spec"]["template"]["spec"],
            _ => &manifest["spec"]["template"]["spec"],
        };

        let metadata = &manifest["metadata"];
        Some(Self {
            kind: kind.to_owned(),
            name: metadata["name"].as_str().or(metadata["generateName"].as_str())?.to_owned(),
            annotations: Deserialize::deserialize(&metadata["annotations"]).unwrap_or_default(),
            pod: PodSpec::deserialize(pod).ok()?,
            has_finished: has_finished(kind, &manifest["status"]),
            stops_before_restart: stops_before_restart(kind, &manifest["spec"]),
        })
    }

    /// Whether the consumer is a Job or a pod that has completed or failed.
    pub fn has_finished(&self) -> bool {
        self.has_finished
    }

    /// Whether the workload has a single pod, which a restart stops before it starts the replacement.
    pub fn stops_before_restart(&self) -> bool {
        self.stops_before_restart
    }

    /// Returns the containers of the pod, followed by its init containers.
    pub fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        let volumes = self.pod.volumes.as_deref().unwrap_or_default();
        let specs = self.pod.containers.iter().chain(self.pod.init_containers.iter().flatten());
        specs.map(move |spec| Container { spec, volumes })
    }

    /// Whether the consumer's [`IGNORED_SECRETS`] annotation says that it does not need the values of `secret`.
    pub fn ignores(&self, secret: &str) -> bool {
        self.annotations.as_ref().is_some_and(|annotations| ignores_secret(annotations, secret))
    }

    /// Returns the names in the consumer's [`IGNORED_SECRETS`] annotation, if it has one.
    pub fn ignored_secrets(&self) -> Option<Vec<String>> {
        let list = self.annotations.as_ref()?.get(IGNORED_SECRETS)?;
        Some(list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect())
    }
}

fn has_finished(kind: &str, status: &Json) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    match kind {
        "Job" => conditions
            .any(|it| (it["type"] == "Complete" || it["type"] == "Failed") && it["status"] == "True"),
        "Pod" => status["phase"] == "Succeeded" || status["phase"] == "Failed",
        _ => false,
    }
}

fn stops_before_restart(kind: &str, spec: &Json) -> bool {
    let has_one_pod = spec["replicas"].as_u64().unwrap_or(1) == 1;
    let update = &spec["strategy"]["rollingUpdate"];
    let has_no_surge = update["maxSurge"] == 0 || update["maxSurge"] == "0%";
    // A percentage is rounded down, so with a single pod only 100% lets it be unavailable.
    let may_be_unavailable =
        Some(0) < update["maxUnavailable"].as_u64() || update["maxUnavailable"] == "100%";

    let stops_first = spec["strategy"]["type"] == "Recreate" || has_no_surge || may_be_unavailable;
    has_one_pod && (kind == "StatefulSet" || kind == "Deployment" && stops_first)
}

impl fmt::Display for Consumer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.kind, self.name)
    }
}

/// Where a variable of a container gets its value.
#[derive(Clone, Copy)]
pub enum Variable<'a> {
    /// The value is written in the manifest.
    Literal(&'a str),
    /// The name of a ConfigMap, and a key.
    ConfigMap(&'a str, &'a str),
    /// The name of a Secret, and a key.
    Secret(&'a str, &'a str),
    /// A field or a resource of the pod.
    Pod,
}

/// One container of a [`Consumer`].
#[derive(Clone, Copy)]
pub struct Container<'a> {
    spec: &'a ContainerSpec,
    volumes: &'a [Volume],
}

impl<'a> Container<'a> {
    /// Returns the container's name, which is unique within its pod.
    pub fn name(self) -> &'a str {
        &self.spec.name
    }

    /// Returns the container's image, or "" if the manifest names none.
    pub fn image(self) -> &'a str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// Whether the container declares `port` in its `ports`.
    pub fn has_port(self, port: u16) -> bool {
        self.spec.ports.iter().flatten().any(|it| it.container_port == Some(port))
    }

    /// Returns the variables in the container's `env` by name. Of two with the same name, the later one counts.
    pub fn variables(self) -> BTreeMap<&'a str, Variable<'a>> {
        let source = |variable: &'a EnvVar| match &variable.value_from {
            Some(ValueFrom { secret_key_ref: Some(it), .. }) => Variable::Secret(&it.name, &it.key),
            Some(ValueFrom { config_map_key_ref: Some(it), .. }) => Variable::ConfigMap(&it.name, &it.key),
            Some(_) => Variable::Pod,
            None => Variable::Literal(variable.value.as_str().unwrap_or_default()),
        };
        self.spec.env.iter().flatten().map(|it| (it.name.as_str(), source(it))).collect()
    }

    /// Returns the name of each ConfigMap in the container's `envFrom`, with the prefix of its variables.
    pub fn imported_config_maps(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let imports = self.spec.env_from.iter().flatten();
        imports.filter_map(|it| Some((it.config_map_ref.as_ref()?.name.as_str(), it.prefix())))
    }

    /// Returns the keys of `secret` that the container reads through variables or files. Where it imports or mounts
    /// the whole Secret, that is assumed to have `keys`.
    pub fn keys_read(self, secret: &str, keys: &[&str]) -> BTreeSet<String> {
        let variables = self.variables();
        let mut read = BTreeSet::new();

        for variable in variables.values() {
            if let Variable::Secret(name, key) = variable
                && *name == secret
            {
                read.insert((*key).to_owned());
            }
        }

        let imports = self.spec.env_from.iter().flatten();
        for import in imports.filter(|it| it.secret_ref.as_ref().is_some_and(|it| it.name == secret)) {
            let is_overridden =
                |key: &str| variables.contains_key(format!("{}{key}", import.prefix()).as_str());
            read.extend(keys.iter().filter(|key| !is_overridden(key)).map(|key| (*key).to_owned()));
        }

        for mount in self.spec.volume_mounts.iter().flatten() {
            let volumes = self.volumes.iter().filter(|it| it.name == mount.name);
            for source in volumes.flat_map(Volume::secrets).filter(|it| it.name == secret) {
                read.extend(self.files_read(mount, source, keys));
            }
        }
        read
    }

    /// Returns the keys of `source` whose files the container reads in `mount`.
    ///
    /// Many charts mount a whole Secret, and set a variable such as `DB_PASSWORD_FILE` for each file that the program
    /// reads. If a variable names the file of one of the `keys`, only the files that are named count.
    fn files_read(self, mount: &VolumeMount, source: &SecretSource, keys: &[&str]) -> Vec<String> {
        let files = match source.items.as_deref().unwrap_or_default() {
            [] => Vec::from_iter(keys.iter().map(|key| (*key, *key))),
            items => Vec::from_iter(items.iter().map(|it| (it.key.as_str(), it.path.as_str()))),
        };
        let keys_with_path = |is_read: &dyn Fn(&str) -> bool| {
            Vec::from_iter(files.iter().filter(|(_, path)| is_read(path)).map(|(key, _)| (*key).to_owned()))
        };

        if let Some(sub_path) = mount.sub_path.as_deref().filter(|it| !it.is_empty()) {
            return keys_with_path(&|path| std::path::Path::new(path).starts_with(sub_path));
        }
        // Whoever lists a key in `items` wants that file.
        if source.items.as_ref().is_some_and(|items| !items.is_empty()) {
            return keys_with_path(&|_| true);
        }

        let directory = format!("{}/", mount.mount_path.trim_end_matches('/'));
        let literals = self.spec.env.iter().flatten().filter_map(|it| it.value.as_str());
        let named = Vec::from_iter(literals.filter_map(|value| value.strip_prefix(&directory)));
        if named.iter().any(|path| keys.contains(path)) {
            return named.into_iter().map(str::to_owned).collect();
        }
        keys_with_path(&|_| true)
    }
}

// Helm renders an empty list as null, so each list is optional.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSpec {
    containers: Vec<ContainerSpec>,
    init_containers: Option<Vec<ContainerSpec>>,
    volumes: Option<Vec<Volume>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerSpec {
    name: String,
    image: Option<String>,
    ports: Option<Vec<Port>>,
    env: Option<Vec<EnvVar>>,
    env_from: Option<Vec<EnvFrom>>,
    volume_mounts: Option<Vec<VolumeMount>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    container_port: Option<u16>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EnvVar {
    name: String,
    #[serde(default)]
    value: Json,
    value_from: Option<ValueFrom>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ValueFrom {
    secret_key_ref: Option<KeyReference>,
    config_map_key_ref: Option<KeyReference>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct KeyReference {
    name: String,
    key: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct EnvFrom {
    prefix: Option<String>,
    secret_ref: Option<KeyReference>,
    config_map_ref: Option<KeyReference>,
}

impl EnvFrom {
    fn prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct VolumeMount {
    name: String,
    mount_path: String,
    sub_path: Option<String>,
}

#[derive(Deserialize)]
struct Volume {
    name: String,
    secret: Option<SecretSource>,
    projected: Option<Projected>,
}

impl Volume {
    fn secrets(&self) -> impl Iterator<Item = &SecretSource> {
        let projections = self.projected.iter().flat_map(|it| it.sources.iter().flatten());
        self.secret.iter().chain(projections.filter_map(|it| it.secret.as_ref()))
    }
}

#[derive(Deserialize)]
struct Projected {
    sources: Option<Vec<Projection>>,
}

#[derive(Deserialize)]
struct Projection {
    secret: Option<SecretSource>,
}

#[derive(Deserialize)]
struct SecretSource {
    #[serde(default, alias = "secretName")]
    name: String,
    items: Option<Vec<Item>>,
}

#[derive(Deserialize)]
struct Item {
    key: String,
    path: String,
}
