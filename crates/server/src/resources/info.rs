//! The description of a resource, apart from its store and its codec.

use coffer_auth::ports::{GroupResource, ServedResource};

use crate::negotiate::Offers;

/// Verbs of a stored built-in resource, alphabetical as upstream lists them.
pub(crate) const ALL_VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// A resource's entry in discovery, and the ways in which its handlers behave.
#[derive(Debug, Clone)]
pub(crate) struct ResourceInfo {
    /// API group; "" is core.
    pub(crate) group: String,
    /// Version that is served.
    pub(crate) version: String,
    /// Kind of one object.
    pub(crate) kind: String,
    /// Kind of a list.
    pub(crate) list_kind: String,
    /// The plural name, which appears in paths.
    pub(crate) plural: String,
    pub(crate) singular: String,
    pub(crate) short_names: Vec<String>,
    pub(crate) categories: Vec<String>,
    /// Whether objects live in namespaces.
    pub(crate) namespaced: bool,
    pub(crate) verbs: Vec<&'static str>,
    pub(crate) subresources: Vec<SubresourceInfo>,
    /// The `group/version/kind` in which objects are stored, for `storageVersionHash`. It is "" if nothing is stored.
    pub(crate) storage_version: String,
    pub(crate) behaviour: Behaviour,
}

/// The details in which the handlers treat resources differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Behaviour {
    /// PUT creates a missing object.
    pub(crate) create_on_update: bool,
    /// PUT without a `resourceVersion` overwrites.
    pub(crate) unconditional_update: bool,
    /// DELETE returns the object instead of a Status.
    pub(crate) returns_deleted: bool,
    /// The name of the kind's Go type in kube-apiserver, such as `core.Secret`, which its 406 messages quote.
    pub(crate) go_type: &'static str,
    /// The media types and shapes in which objects can be returned.
    pub(crate) offers: Offers,
}

/// A subresource as discovery lists it.
#[derive(Debug, Clone)]
pub(crate) struct SubresourceInfo {
    /// Name, such as `status`.
    pub(crate) name: String,
    /// Group of the body, when it is not the resource's.
    pub(crate) group: String,
    /// Version of the body, when it is not the resource's.
    pub(crate) version: String,
    /// Kind of the body.
    pub(crate) kind: String,
    pub(crate) verbs: Vec<&'static str>,
}

impl ResourceInfo {
    pub(crate) fn is_job(&self) -> bool {
        self.group == "batch" && self.plural == "jobs"
    }

    /// The resource's group and plural name.
    pub(crate) fn name(&self) -> GroupResource {
        GroupResource::new(&self.group, &self.plural)
    }

    /// Returns the description that controllers and admission plugins use.
    pub(crate) fn served(&self) -> ServedResource {
        let (version, kind) = (self.version.clone(), self.kind.clone());
        ServedResource { name: self.name(), version, kind, namespaced: self.namespaced }
    }

    /// The `apiVersion` of the objects: `v1` in the core group, and otherwise `group/version`.
    pub(crate) fn api_version(&self) -> String {
        coffer_types::meta::api_version(&self.group, &self.version)
    }

    /// Finds a subresource by its name.
    pub(crate) fn subresource(&self, name: &str) -> Option<&SubresourceInfo> {
        self.subresources.iter().find(|subresource| subresource.name == name)
    }
}

/// Whether a resource's keys in the store include its group. That is so for custom resources, CRDs and APIServices.
pub(crate) fn is_extension(info: &ResourceInfo) -> bool {
    info.behaviour.offers == Offers::Custom
        || matches!(info.group.as_str(), "apiextensions.k8s.io" | "apiregistration.k8s.io")
}
