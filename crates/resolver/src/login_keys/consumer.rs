//! What the containers of a workload or pod read, according to its manifest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use coffer_model::annotations::login::{IGNORED_SECRETS, ignores_secret};
use coffer_runtime::api::{CONFIG_MAPS, SECRETS};
use serde::Deserialize;
use serde_json::Value as Json;

use crate::pod_spec::{self, PodSpec, Source, Volume};

/// A pod, or an object with a template for pods. It is displayed as `KIND/NAME`.
pub struct Consumer {
    kind: String,
    name: String,
    annotations: Option<BTreeMap<String, String>>,
    pod: Json,
    has_finished: bool,
    stops_before_restart: bool,
    has_claim_templates: bool,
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
            pod: pod["containers"].is_array().then(|| pod.clone())?,
            has_finished: has_finished(kind, &manifest["status"]),
            stops_before_restart: stops_before_restart(kind, &manifest["spec"]),
            has_claim_templates: manifest["spec"]["volumeClaimTemplates"][0].is_object(),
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

    /// Whether the consumer is a pod, which no workload would create again.
    pub fn is_pod(&self) -> bool {
        self.kind == "Pod"
    }

    /// Whether its pods have a volume that outlasts them.
    pub fn has_lasting_volume(&self) -> bool {
        let mut volumes = self.pod["volumes"].as_array().into_iter().flatten();
        self.has_claim_templates
            || volumes.any(|it| {
                ["persistentVolumeClaim", "hostPath", "nfs"].iter().any(|kind| it[kind].is_object())
            })
    }

    /// Returns the containers of the pod, followed by its init containers.
    pub fn containers(&self) -> impl Iterator<Item = Container<'_>> {
        let PodSpec { containers, init_containers, volumes, .. } = PodSpec::of(&self.pod);
        let volumes = Arc::<[Volume<'_>]>::from(volumes);
        containers
            .into_iter()
            .chain(init_containers)
            .map(move |spec| Container { spec, volumes: volumes.clone() })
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
pub struct Container<'a> {
    spec: pod_spec::Container<'a>,
    volumes: Arc<[Volume<'a>]>,
}

impl<'a> Container<'a> {
    /// Returns the container's name, which is unique within its pod.
    pub fn name(&self) -> &'a str {
        self.spec.name
    }

    /// Returns the container's image, or "" if the manifest names none.
    pub fn image(&self) -> &'a str {
        self.spec.image
    }

    /// Returns the number and the name of each port that the container declares.
    pub fn ports(&self) -> impl Iterator<Item = (u16, Option<&'a str>)> + use<'a> {
        self.spec
            .ports
            .iter()
            .filter_map(|it| Some((it["containerPort"].as_u64()?.try_into().ok()?, it["name"].as_str())))
    }

    /// Returns the variables in the container's `env` by name. Of two with the same name, the later one counts.
    pub fn variables(&self) -> BTreeMap<&'a str, Variable<'a>> {
        let source = |it: &pod_spec::Variable<'a>| match it.source.name {
            _ if it.is_literal => Variable::Literal(it.value),
            Some(name) if *it.source.resource == SECRETS => Variable::Secret(name, it.key),
            Some(name) => Variable::ConfigMap(name, it.key),
            None => Variable::Pod,
        };
        self.spec.env.iter().map(|it| (it.name, source(it))).collect()
    }

    /// Returns the name of each ConfigMap in the container's `envFrom`, with the prefix of its variables.
    pub fn imported_config_maps(&self) -> Vec<(&'a str, &'a str)> {
        self.spec
            .env_from
            .iter()
            .filter_map(|it| Some((it.source.name_in(&CONFIG_MAPS)?, it.prefix)))
            .collect()
    }

    /// Returns the keys of `secret` that the container reads through variables or files. Where it imports or mounts
    /// the whole Secret, that is assumed to have `keys`.
    pub fn keys_read(&self, secret: &str, keys: &[&str]) -> BTreeSet<String> {
        let is_secret = |source: Source<'_>| source.name_in(&SECRETS) == Some(secret);
        let variables = self.variables();
        let mut read = BTreeSet::new();

        for variable in variables.values() {
            if let Variable::Secret(name, key) = variable
                && *name == secret
            {
                read.insert(*key);
            }
        }

        for import in self.spec.env_from.iter().filter(|it| is_secret(it.source)) {
            let is_overridden =
                |key: &str| variables.contains_key(format!("{}{key}", import.prefix).as_str());
            read.extend(keys.iter().filter(|key| !is_overridden(key)));
        }

        for mount in &self.spec.volume_mounts {
            let volumes = self.volumes.iter().filter(|it| it.name == mount.name);
            let is_mounted = |path: &str| Path::new(path).starts_with(mount.sub_path);
            for files in volumes.flat_map(|it| &it.projections).filter(|it| is_secret(it.source)) {
                match files.key {
                    // Whoever lists a key in `items` wants that file.
                    Some(key) => read.extend(is_mounted(files.path).then_some(key)),
                    None if mount.sub_path.is_empty() => read.extend(self.files_read(mount.mount_path, keys)),
                    None => read.extend(keys.iter().filter(|key| is_mounted(key))),
                }
            }
        }
        read.into_iter().map(str::to_owned).collect()
    }

    /// Returns the files that the container reads of a whole Secret with these `keys`, which is mounted at `directory`.
    ///
    /// Many charts mount a whole Secret, and set a variable such as `DB_PASSWORD_FILE` for each file that the program
    /// reads. If a variable names the file of one of the `keys`, only the files that are named count.
    fn files_read(&self, directory: &str, keys: &[&'a str]) -> Vec<&'a str> {
        let directory = format!("{}/", directory.trim_end_matches('/'));
        let named = Vec::from_iter(self.spec.env.iter().filter_map(|it| it.value.strip_prefix(&directory)));
        if named.iter().any(|path| keys.contains(path)) { named } else { keys.to_vec() }
    }
}
