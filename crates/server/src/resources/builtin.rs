//! The table of built-in resources.
//!
//! Names, short names, categories and verbs are upstream's. What Coffer does not serve, such as `pods/proxy` and
//! `nodes/proxy`, is not listed.

use super::info::Behaviour;
use super::row::{BuiltInResource, PLAIN, Subresource, core, status};

const REVIEW: &[&str] = &["create"];

const fn stream(name: &'static str, kind: &'static str) -> Subresource {
    Subresource { name, body: None, kind, verbs: &["create", "get"] }
}

const fn rbac(
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    namespaced: bool,
    go_type: &'static str,
) -> BuiltInResource {
    BuiltInResource {
        group: "rbac.authorization.k8s.io",
        namespaced,
        stored: Some(("rbac.authorization.k8s.io", "v1", kind)),
        behaviour: Behaviour { create_on_update: true, go_type, ..PLAIN },
        ..core(kind, plural, singular, &[], go_type)
    }
}

const fn review(
    group: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    namespaced: bool,
) -> BuiltInResource {
    BuiltInResource {
        group,
        namespaced,
        verbs: REVIEW,
        stored: None,
        ..core(kind, plural, singular, &[], "")
    }
}

/// Every built-in resource.
pub(crate) fn all() -> impl Iterator<Item = &'static BuiltInResource> {
    BUILT_IN.iter().chain(super::stored::STORED)
}

/// Whether a built-in resource has this name. A CRD can have it too, for example one from before its API was built in.
pub(crate) fn contains(group: &str, plural: &str) -> bool {
    all().any(|resource| resource.group == group && resource.plural == plural)
}

const BUILT_IN: &[BuiltInResource] = &[
    core("ConfigMap", "configmaps", "configmap", &["cm"], "core.ConfigMap"),
    BuiltInResource {
        behaviour: Behaviour { create_on_update: true, go_type: "core.Endpoints", ..PLAIN },
        ..core("Endpoints", "endpoints", "endpoints", &["ep"], "core.Endpoints")
    },
    BuiltInResource {
        behaviour: Behaviour { create_on_update: true, go_type: "core.Event", ..PLAIN },
        ..core("Event", "events", "event", &["ev"], "core.Event")
    },
    BuiltInResource {
        namespaced: false,
        verbs: &["create", "delete", "get", "list", "patch", "update", "watch"],
        subresources: &[
            Subresource { name: "finalize", body: None, kind: "Namespace", verbs: &["update"] },
            status("Namespace"),
        ],
        behaviour: Behaviour { returns_deleted: true, go_type: "core.Namespace", ..PLAIN },
        ..core("Namespace", "namespaces", "namespace", &["ns"], "core.Namespace")
    },
    BuiltInResource {
        namespaced: false,
        subresources: &[status("Node")],
        ..core("Node", "nodes", "node", &["no"], "core.Node")
    },
    BuiltInResource {
        categories: &["all"],
        subresources: &[
            stream("attach", "PodAttachOptions"),
            Subresource { name: "binding", body: None, kind: "Binding", verbs: REVIEW },
            Subresource { name: "eviction", body: Some(("policy", "v1")), kind: "Eviction", verbs: REVIEW },
            stream("exec", "PodExecOptions"),
            Subresource { name: "log", body: None, kind: "Pod", verbs: &["get"] },
            stream("portforward", "PodPortForwardOptions"),
            status("Pod"),
        ],
        behaviour: Behaviour { returns_deleted: true, go_type: "core.Pod", ..PLAIN },
        ..core("Pod", "pods", "pod", &["po"], "core.Pod")
    },
    core("Secret", "secrets", "secret", &[], "core.Secret"),
    BuiltInResource {
        subresources: &[Subresource {
            name: "token",
            body: Some(("authentication.k8s.io", "v1")),
            kind: "TokenRequest",
            verbs: REVIEW,
        }],
        behaviour: Behaviour { returns_deleted: true, go_type: "core.ServiceAccount", ..PLAIN },
        ..core("ServiceAccount", "serviceaccounts", "serviceaccount", &["sa"], "core.ServiceAccount")
    },
    BuiltInResource {
        categories: &["all"],
        subresources: &[status("Service")],
        behaviour: Behaviour {
            create_on_update: true,
            returns_deleted: true,
            go_type: "core.Service",
            ..PLAIN
        },
        ..core("Service", "services", "service", &["svc"], "core.Service")
    },
    BuiltInResource {
        group: "events.k8s.io",
        behaviour: Behaviour { create_on_update: true, go_type: "core.Event", ..PLAIN },
        ..core("Event", "events", "event", &["ev"], "core.Event")
    },
    review("authentication.k8s.io", "SelfSubjectReview", "selfsubjectreviews", "selfsubjectreview", false),
    review("authentication.k8s.io", "TokenReview", "tokenreviews", "tokenreview", false),
    review(
        "authorization.k8s.io",
        "LocalSubjectAccessReview",
        "localsubjectaccessreviews",
        "localsubjectaccessreview",
        true,
    ),
    review(
        "authorization.k8s.io",
        "SelfSubjectAccessReview",
        "selfsubjectaccessreviews",
        "selfsubjectaccessreview",
        false,
    ),
    review(
        "authorization.k8s.io",
        "SelfSubjectRulesReview",
        "selfsubjectrulesreviews",
        "selfsubjectrulesreview",
        false,
    ),
    review(
        "authorization.k8s.io",
        "SubjectAccessReview",
        "subjectaccessreviews",
        "subjectaccessreview",
        false,
    ),
    BuiltInResource {
        group: "coordination.k8s.io",
        stored: Some(("coordination.k8s.io", "v1", "Lease")),
        behaviour: Behaviour {
            create_on_update: true,
            unconditional_update: false,
            go_type: "coordination.Lease",
            ..PLAIN
        },
        ..core("Lease", "leases", "lease", &[], "coordination.Lease")
    },
    rbac("ClusterRoleBinding", "clusterrolebindings", "clusterrolebinding", false, "rbac.ClusterRoleBinding"),
    rbac("ClusterRole", "clusterroles", "clusterrole", false, "rbac.ClusterRole"),
    rbac("RoleBinding", "rolebindings", "rolebinding", true, "rbac.RoleBinding"),
    rbac("Role", "roles", "role", true, "rbac.Role"),
    BuiltInResource {
        group: "apiextensions.k8s.io",
        categories: &["api-extensions"],
        namespaced: false,
        subresources: &[status("CustomResourceDefinition")],
        // Upstream hashes (and stores) the oldest version.
        stored: Some(("apiextensions.k8s.io", "v1beta1", "CustomResourceDefinition")),
        behaviour: Behaviour {
            unconditional_update: false,
            go_type: "apiextensions.CustomResourceDefinition",
            ..PLAIN
        },
        ..core(
            "CustomResourceDefinition",
            "customresourcedefinitions",
            "customresourcedefinition",
            &["crd", "crds"],
            "",
        )
    },
];

/// The built-in groups and their versions, in the order in which discovery lists them.
pub(crate) fn groups_in_order() -> &'static [(&'static str, &'static [&'static str])] {
    &[
        ("", &["v1"]),
        ("apiregistration.k8s.io", &["v1"]),
        ("apps", &["v1"]),
        ("events.k8s.io", &["v1"]),
        ("authentication.k8s.io", &["v1"]),
        ("authorization.k8s.io", &["v1"]),
        ("autoscaling", &["v2", "v1"]),
        ("batch", &["v1"]),
        ("certificates.k8s.io", &["v1"]),
        ("networking.k8s.io", &["v1"]),
        ("policy", &["v1"]),
        ("rbac.authorization.k8s.io", &["v1"]),
        ("storage.k8s.io", &["v1"]),
        ("admissionregistration.k8s.io", &["v1"]),
        ("apiextensions.k8s.io", &["v1"]),
        ("scheduling.k8s.io", &["v1"]),
        ("coordination.k8s.io", &["v1"]),
        ("node.k8s.io", &["v1"]),
        ("discovery.k8s.io", &["v1"]),
        ("resource.k8s.io", &["v1"]),
        ("flowcontrol.apiserver.k8s.io", &["v1"]),
        ("storagemigration.k8s.io", &["v1"]),
    ]
}
