//! The fields of a pod spec that say what its containers read. Pure.
//!
//! Reading cannot fail: a field that is absent or has another type counts as unset, so one odd object fails no list.

#![expect(missing_docs, reason = "the types and fields are those of a pod spec, under the same names")]

use std::collections::BTreeSet;

use coffer_model::json::{filled, items, members, string};
use coffer_runtime::api::{CONFIG_MAPS, Resource, SECRETS};
use serde_json::Value as Json;

/// The spec of a pod, or of the pods of a workload.
pub struct PodSpec<'a> {
    pub node_name: &'a str,
    pub restart_policy: Option<&'a str>,
    pub containers: Vec<Container<'a>>,
    pub init_containers: Vec<Container<'a>>,
    pub ephemeral_containers: Vec<Container<'a>>,
    pub volumes: Vec<Volume<'a>>,
    pub image_pull_secrets: Vec<Source<'a>>,
}

impl<'a> PodSpec<'a> {
    pub fn of(spec: &'a Json) -> Self {
        let containers = |list: &str| items(&spec[list]).iter().map(Container::of).collect();
        Self {
            node_name: string(&spec["nodeName"]),
            restart_policy: filled(&spec["restartPolicy"]),
            containers: containers("containers"),
            init_containers: containers("initContainers"),
            ephemeral_containers: containers("ephemeralContainers"),
            volumes: items(&spec["volumes"]).iter().map(Volume::of).collect(),
            image_pull_secrets: items(&spec["imagePullSecrets"]).iter().map(Source::secret).collect(),
        }
    }

    /// The Secrets from which variables or files come.
    pub fn secrets(&self) -> BTreeSet<&'a str> {
        let containers =
            self.containers.iter().chain(&self.init_containers).chain(&self.ephemeral_containers);
        let variables = containers.flat_map(|container| {
            container.env_from.iter().map(|it| it.source).chain(container.env.iter().map(|it| it.source))
        });
        let files = self.volumes.iter().flat_map(|it| &it.projections).map(|it| it.source);
        variables.chain(files).filter_map(|it| it.name_in(&SECRETS)).collect()
    }
}

pub struct Container<'a> {
    pub name: &'a str,
    pub image: &'a str,
    pub ports: &'a [Json],
    pub restart_policy: Option<&'a str>,
    pub has_readiness_probe: bool,
    pub env_from: Vec<Import<'a>>,
    pub env: Vec<Variable<'a>>,
    pub volume_mounts: Vec<VolumeMount<'a>>,
}

impl<'a> Container<'a> {
    fn of(container: &'a Json) -> Self {
        Self {
            name: string(&container["name"]),
            image: string(&container["image"]),
            ports: items(&container["ports"]),
            restart_policy: filled(&container["restartPolicy"]),
            has_readiness_probe: container["readinessProbe"].is_object(),
            env_from: items(&container["envFrom"]).iter().map(Import::of).collect(),
            env: items(&container["env"]).iter().map(Variable::of).collect(),
            volume_mounts: items(&container["volumeMounts"]).iter().map(VolumeMount::of).collect(),
        }
    }
}

/// The Secret or ConfigMap from which variables or files come.
#[derive(Clone, Copy)]
pub struct Source<'a> {
    pub resource: &'static Resource,
    /// The object's name, or `None` for a value that comes from neither kind, such as a literal or a token.
    pub name: Option<&'a str>,
    pub is_optional: bool,
}

impl<'a> Source<'a> {
    fn of(resource: &'static Resource, reference: &'a Json) -> Self {
        let name = filled(&reference["name"]).or(filled(&reference["secretName"]));
        Self { resource, name, is_optional: reference["optional"] == true }
    }

    /// The name of the object, if it is of this `resource`.
    pub fn name_in(self, resource: &Resource) -> Option<&'a str> {
        self.name.filter(|_| self.resource == resource)
    }

    fn secret(reference: &'a Json) -> Self {
        Self::of(&SECRETS, reference)
    }
}

/// An item of `envFrom`.
pub struct Import<'a> {
    pub source: Source<'a>,
    pub prefix: &'a str,
}

impl<'a> Import<'a> {
    fn of(import: &'a Json) -> Self {
        let source = match import.get("secretRef") {
            Some(reference) => Source::secret(reference),
            None => Source::of(&CONFIG_MAPS, &import["configMapRef"]),
        };
        Self { source, prefix: string(&import["prefix"]) }
    }
}

/// An item of `env`.
pub struct Variable<'a> {
    pub name: &'a str,
    /// Whether the value is written in the manifest.
    pub is_literal: bool,
    /// The literal value, or "".
    pub value: &'a str,
    pub source: Source<'a>,
    /// The key in `source`, or "".
    pub key: &'a str,
}

impl<'a> Variable<'a> {
    fn of(variable: &'a Json) -> Self {
        let from = &variable["valueFrom"];
        let (resource, reference): (&'static Resource, _) = match from.get("secretKeyRef") {
            Some(reference) => (&SECRETS, reference),
            None => (&CONFIG_MAPS, &from["configMapKeyRef"]),
        };
        Self {
            name: string(&variable["name"]),
            is_literal: from.is_null(),
            value: string(&variable["value"]),
            source: Source::of(resource, reference),
            key: string(&reference["key"]),
        }
    }
}

pub struct VolumeMount<'a> {
    pub name: &'a str,
    pub mount_path: &'a str,
    pub sub_path: &'a str,
    pub sub_path_expression: Option<&'a str>,
}

impl<'a> VolumeMount<'a> {
    fn of(mount: &'a Json) -> Self {
        Self {
            name: string(&mount["name"]),
            mount_path: string(&mount["mountPath"]),
            sub_path: string(&mount["subPath"]),
            sub_path_expression: filled(&mount["subPathExpr"]),
        }
    }
}

pub struct Volume<'a> {
    pub name: &'a str,
    /// The PersistentVolumeClaim that it mounts.
    pub claim: Option<&'a str>,
    /// The SecretProviderClass that it mounts. See [`csi_class`].
    pub csi_class: Option<&'a str>,
    /// The Secrets with which its storage driver logs in.
    pub credentials: Vec<Source<'a>>,
    /// The sources of its files. A later one overrides an earlier one with the same path.
    pub projections: Vec<Projection<'a>>,
}

impl<'a> Volume<'a> {
    fn of(volume: &'a Json) -> Self {
        let drivers =
            members(volume).flat_map(|(_, driver)| [&driver["secretRef"], &driver["nodePublishSecretRef"]]);
        let credentials = drivers.chain([&volume["azureFile"]]).filter(|reference| reference.is_object());

        let mut projections = Vec::new();
        for (kind, source) in
            [volume].into_iter().chain(items(&volume["projected"]["sources"])).flat_map(members)
        {
            Projection::add_all(kind, source, &mut projections);
        }

        Self {
            name: string(&volume["name"]),
            claim: filled(&volume["persistentVolumeClaim"]["claimName"]),
            csi_class: csi_class(volume),
            credentials: credentials.map(Source::secret).collect(),
            projections,
        }
    }
}

/// One file of a volume, or one for each key of an object.
pub struct Projection<'a> {
    pub source: Source<'a>,
    /// The key that becomes the file, or `None` if every key becomes one.
    pub key: Option<&'a str>,
    pub path: &'a str,
}

impl<'a> Projection<'a> {
    /// Adds to `all` the files that one `member` of a volume or of a projected source defines. `kind` is the
    /// member's name, such as `secret`.
    fn add_all(kind: &str, member: &'a Json, all: &mut Vec<Self>) {
        let source = if kind == "secret" { Source::secret(member) } else { Source::of(&CONFIG_MAPS, member) };
        let file =
            |item: &'a Json| Self { source, key: Some(string(&item["key"])), path: string(&item["path"]) };

        match (kind, items(&member["items"])) {
            ("secret" | "configMap", []) => all.push(Self { source, key: None, path: "" }),
            ("secret" | "configMap" | "downwardAPI", listed) => all.extend(listed.iter().map(file)),
            ("serviceAccountToken" | "clusterTrustBundle" | "podCertificate", _) => all.push(file(member)),
            _ => {}
        }
    }
}

/// The SecretProviderClass that a pod's volume mounts through the Secrets Store CSI driver.
pub fn csi_class(volume: &Json) -> Option<&str> {
    filled(&volume["csi"]["volumeAttributes"]["secretProviderClass"])
        .filter(|_| volume["csi"]["driver"] == "secrets-store.csi.k8s.io")
}
