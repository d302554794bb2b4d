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

    /// Whether it is a Job or a pod that has run to its end.
    pub fn has_finished(&self) -> bool {
        self.has_finished
    }

    /// Whether it has one pod, which a restart stops before it starts the next.
    pub fn stops_before_restart(&self) -> bool {
        self.stops_before_restart
    }

    /// Its containers, and then its init containers.
    pub fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        let volumes = self.pod.volumes.as_deref().unwrap_or_default();
        let specs = self.pod.containers.iter().chain(self.pod.init_containers.iter().flatten());
        specs.map(move |spec| Container { spec, volumes })
    }

    /// Whether its annotation says that it does not need the values of `secret`.
    pub fn ignores(&self, secret: &str) -> bool {
        self.annotations.as_ref().is_some_and(|annotations| ignores_secret(annotations, secret))
    }

    /// The names in that annotation, if it has one.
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
    // A percentage is rounded down, so only all of the pods is one of them.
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
#[non_exhaustive]
pub enum Variable<'a> {
    /// The manifest has it.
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
    /// Unique within its pod.
    pub fn name(self) -> &'a str {
        &self.spec.name
    }

    /// The reference of its image, or "".
    pub fn image(self) -> &'a str {
        self.spec.image.as_deref().unwrap_or_default()
    }

    /// Whether it declares that it listens on `port`.
    pub fn has_port(self, port: u16) -> bool {
        self.spec.ports.iter().flatten().any(|it| it.container_port == Some(port))
    }

    /// The variables in its `env`, by their names. Of two with one name, the later one counts.
    pub fn variables(self) -> BTreeMap<&'a str, Variable<'a>> {
        let source = |variable: &'a EnvVar| match &variable.value_from {
            Some(ValueFrom { secret_key_ref: Some(it), .. }) => Variable::Secret(&it.name, &it.key),
            Some(ValueFrom { config_map_key_ref: Some(it), .. }) => Variable::ConfigMap(&it.name, &it.key),
            Some(_) => Variable::Pod,
            None => Variable::Literal(variable.value.as_str().unwrap_or_default()),
        };
        self.spec.env.iter().flatten().map(|it| (it.name.as_str(), source(it))).collect()
    }

    /// The ConfigMaps in its `envFrom`, each with the prefix of its variables.
    pub fn imported_config_maps(self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let imports = self.spec.env_from.iter().flatten();
        imports.filter_map(|it| Some((it.config_map_ref.as_ref()?.name.as_str(), it.prefix())))
    }

    /// The keys of `secret` that it reads. Where it takes the whole Secret, those are among the given `keys`.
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

    /// The keys whose files it reads in `mount`.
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
