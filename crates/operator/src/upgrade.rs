//! Reads the forms that earlier releases have stored. A restore can bring one back at any time.

use coffer_model::annotations::names::is_meant_for_coffer;
use coffer_resolver::bookkeeping::is_bookkeeping;
use coffer_runtime::api::{NAMESPACES, SERVICE_ACCOUNTS};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

/// Whether release 0.1.2 took a new value of the annotation `name` as a request for new values. The digests that it has
/// stored include those annotations, so this list never changes.
pub(crate) fn was_request_in_0_1_2(name: &str) -> bool {
    // These requested nothing even without their domain, or under that of ESO.
    const SETTINGS_THEN: [&str; 11] = [
        "adopt",
        "check-interval",
        "check-login",
        "files-reread",
        "keep-for",
        "optional",
        "password-only-consumers",
        "paused",
        "refresh-at",
        "retire",
        "retire-after",
    ];
    if is_meant_for_coffer(name) {
        return matches!(name, "coffer.dev/rotate" | "coffer.dev/rejected-at");
    }
    !is_bookkeeping(name)
        && !SETTINGS_THEN.contains(&name.strip_prefix("external-secrets.io/").unwrap_or(name))
}

/// Whether release 0.1.1 took a new value of the annotation `name` as a request for new values. The digests that it has
/// stored include those annotations, so this list never changes.
pub(crate) fn was_request_in_0_1_1(name: &str) -> bool {
    const SETTINGS_THEN: [&str; 12] = [
        "acknowledged-holders",
        "adopt",
        "check-interval",
        "check-login",
        "files-reread",
        "keep-for",
        "notified-at",
        "paused",
        "refresh-at",
        "retire",
        "retire-after",
        "revoke",
    ];
    let was_setting = name.strip_prefix("coffer.dev/").is_some_and(|name| SETTINGS_THEN.contains(&name));
    !is_bookkeeping(name) && !was_setting
}

/// Whether the annotation `name` belongs to a deployment tool that release 0.1.0 did not know. That release took it for
/// a request for new values, so its stored digests include it.
pub(crate) fn is_of_tool_unknown_in_0_1_0(name: &str) -> bool {
    // That release knew no subdomains. In the two domains of kubectl, it ignored the same three names as now.
    const IGNORED_THEN: [&str; 15] = [
        "argocd.argoproj.io",
        "config.k8s.io",
        "config.kubernetes.io",
        "configmanagement.gke.io",
        "configsync.gke.io",
        "helm.sh",
        "internal.config.kubernetes.io",
        "kapp.k14s.io",
        "kubectl.kubernetes.io",
        "kubernetes.io",
        "kustomize.toolkit.fluxcd.io",
        "meta.helm.sh",
        "objectset.rio.cattle.io",
        "pulumi.com",
        "velero.io",
    ];
    is_bookkeeping(name) && name.split_once('/').is_some_and(|(domain, _)| !IGNORED_THEN.contains(&domain))
}

/// Whether `reference` is the second owner that earlier releases gave to a Secret with generated values.
pub(crate) fn is_anchor(reference: &OwnerReference) -> bool {
    let OwnerReference { api_version, kind, name, controller, block_owner_deletion, .. } = reference;
    (api_version.as_str(), controller, block_owner_deletion) == ("v1", &Some(false), &Some(false))
        && (kind == NAMESPACES.kind || kind == SERVICE_ACCOUNTS.kind && name == "default")
}
