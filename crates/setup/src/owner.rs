//! Who writes a Secret besides Coffer, and what follows from that. Pure.

use coffer_model::secret::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value as Json;

/// The labels and annotations by which a deployment tool marks its objects, each with the tool's name.
const CLAIMS: [(&str, &str); 8] = [
    ("argocd.argoproj.io/tracking-id", "Argo CD"),
    ("argocd.argoproj.io/instance", "Argo CD"),
    ("meta.helm.sh/release-name", "Helm"),
    ("helm.sh/hook", "Helm"),
    ("kustomize.toolkit.fluxcd.io/name", "Flux"),
    ("objectset.rio.cattle.io/hash", "Fleet"),
    ("kapp.k14s.io/app", "kapp"),
    ("configmanagement.gke.io/managed", "Config Sync"),
];
/// The start of the name of a tool's field manager, for the tools that may leave no other mark.
const MANAGERS: [(&str, &str); 3] =
    [("argocd-", "Argo CD"), ("Terraform", "Terraform"), ("pulumi-", "Pulumi")];

/// The label without which CloudNativePG does not notice a change of a Secret that it has not created.
pub(super) const RELOAD_LABEL: &str = "cnpg.io/reload";

#[derive(Clone)]
pub(super) enum Owner {
    Person,
    /// Nobody can change the Secret.
    Immutable,
    /// A deployment tool applies the Secret, and removes it once its source no longer has it.
    Tool(String),
    /// A controller writes the Secret, and would create it again after a deletion.
    Controller(String),
    /// CloudNativePG sets the Secret's password on its server, and rejects another user name. If it has created the
    /// Secret, it creates it again with a new password after a deletion.
    CloudNativePg(Cluster),
}

/// A Cluster of CloudNativePG.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) name: String,
    /// The Secret with the CA of the server's certificate.
    pub(super) authority: String,
}

impl Owner {
    /// `clusters` and `roles` are the Clusters and the DatabaseRoles of CloudNativePG in the namespace of `secret`.
    pub(super) fn of(secret: &Secret, clusters: &[Json], roles: &[Json]) -> Self {
        let metadata = &secret.metadata;
        let first_owner =
            || metadata.owner_references.iter().flatten().next().map(|it| format!("{}/{}", it.kind, it.name));
        // Zalando's operator sets no owner by default.
        let is_of_spilo =
            metadata.labels.as_ref().and_then(|it| it.get("application")).is_some_and(|it| it == "spilo");
        if let Some(cluster) = Cluster::of(metadata, clusters, roles) {
            Self::CloudNativePg(cluster)
        } else if let Some(name) = controller(metadata).or_else(first_owner) {
            Self::Controller(name)
        } else if is_of_spilo {
            Self::Controller("the Postgres Operator".to_owned())
        } else if let Some(name) = tool(metadata) {
            Self::Tool(name)
        } else if secret.immutable == Some(true) {
            Self::Immutable
        } else {
            Self::Person
        }
    }

    pub(super) fn cluster(&self) -> Option<&Cluster> {
        if let Self::CloudNativePg(cluster) = self { Some(cluster) } else { None }
    }
}

impl Cluster {
    fn of(secret: &ObjectMeta, clusters: &[Json], roles: &[Json]) -> Option<Self> {
        let mut owners = secret.owner_references.iter().flatten();
        let owner =
            owners.find(|it| it.kind == "Cluster" && it.api_version.starts_with("postgresql.cnpg.io/"));
        let role = roles.iter().map(|it| &it["spec"]).find(|spec| {
            let names = [&spec["passwordSecret"]["name"], &spec["password"]["secret"]];
            names.iter().any(|it| it.as_str().is_some_and(|it| secret.name.as_deref() == Some(it)))
        });
        let named = owner.map(|it| it.name.as_str()).or_else(|| role?["cluster"]["name"].as_str());
        let manifest = clusters.iter().find(|it| match named {
            Some(name) => it["metadata"]["name"] == name,
            None => password_secrets(&it["spec"]).any(|name| secret.name.as_deref() == Some(name)),
        });

        let name = named.or_else(|| manifest?["metadata"]["name"].as_str())?;
        let authority = manifest.and_then(|it| it["spec"]["certificates"]["serverCASecret"].as_str());
        Some(Self {
            name: name.to_owned(),
            authority: authority.map_or_else(|| format!("{name}-ca"), str::to_owned),
        })
    }
}

/// The Secrets whose passwords a Cluster with this `spec` sets on its server.
fn password_secrets(spec: &Json) -> impl Iterator<Item = &str> {
    let of_owner = ["initdb", "recovery", "pg_basebackup"].map(|method| &spec["bootstrap"][method]["secret"]);
    let of_roles = spec["managed"]["roles"].as_array().into_iter().flatten().map(|it| &it["passwordSecret"]);
    of_owner
        .into_iter()
        .chain([&spec["superuserSecret"]])
        .chain(of_roles)
        .filter_map(|it| it["name"].as_str())
}

pub(super) fn controller(metadata: &ObjectMeta) -> Option<String> {
    let owner = metadata.owner_references.iter().flatten().find(|it| it.controller == Some(true))?;
    Some(format!("{}/{}", owner.kind, owner.name))
}

/// The deployment tool that applies an object.
pub(super) fn tool(metadata: &ObjectMeta) -> Option<String> {
    let has_mark =
        |name: &str| metadata.labels.iter().chain(&metadata.annotations).any(|it| it.contains_key(name));
    let has_manager = |start: &str| {
        let mut managers = metadata.managed_fields.iter().flatten().filter_map(|it| it.manager.as_deref());
        managers.any(|it| it.starts_with(start))
    };

    let by_mark = CLAIMS.iter().find(|(name, _)| has_mark(name));
    let found = by_mark.or_else(|| MANAGERS.iter().find(|(start, _)| has_manager(start)));
    found.map(|(_, tool)| (*tool).to_owned())
}
