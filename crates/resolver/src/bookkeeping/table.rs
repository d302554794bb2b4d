//! What each deployment or backup tool writes on the objects that it manages.

use super::argo_cd::{COMPARE_OPTIONS, SYNC_OPTIONS};
use crate::managed::{APPLY_SET, LAST_APPLIED};

pub(super) struct Tool {
    /// The domains of the tool's annotations. Their subdomains count too.
    pub(super) domains: &'static [&'static str],
    /// The tool's annotations in domains that it shares with others, such as `kubernetes.io`.
    pub(super) annotations: &'static [&'static str],
    /// The labels by which the tool finds its objects. Labels that people set, such as
    /// `velero.io/exclude-from-backup`, are not listed.
    pub(super) labels: &'static [&'static str],
    /// The tool's annotations that every target inherits, because they can at most keep the tool from acting on it.
    pub(super) harmless: &'static [&'static str],
    /// The annotations that make the tool update an object by deleting and recreating it. Each is a name and a string
    /// that the value has to contain.
    pub(super) recreates: &'static [(&'static str, &'static str)],
}

const NONE: Tool = Tool { domains: &[], annotations: &[], labels: &[], harmless: &[], recreates: &[] };

pub(super) static TOOLS: [Tool; 9] = [
    // Argo CD. People also select by its label, so that is inherited, and the module `argo_cd` protects the target.
    Tool {
        domains: &["argoproj.io"],
        harmless: &[SYNC_OPTIONS, COMPARE_OPTIONS, "argocd.argoproj.io/skip-reconcile"],
        recreates: &[("argocd.argoproj.io/hook", ""), (SYNC_OPTIONS, "Force=true")],
        ..NONE
    },
    // Flux
    Tool {
        domains: &["fluxcd.io"],
        labels: &[
            "kustomize.toolkit.fluxcd.io/name",
            "kustomize.toolkit.fluxcd.io/namespace",
            "helm.toolkit.fluxcd.io/name",
            "helm.toolkit.fluxcd.io/namespace",
        ],
        harmless: &["kustomize.toolkit.fluxcd.io/prune"],
        ..NONE
    },
    // Helm
    Tool {
        domains: &["helm.sh"],
        harmless: &["helm.sh/resource-policy"],
        recreates: &[("helm.sh/hook", "")],
        ..NONE
    },
    // Fleet
    Tool {
        domains: &["fleet.cattle.io", "objectset.rio.cattle.io"],
        labels: &["objectset.rio.cattle.io/hash"],
        ..NONE
    },
    // kapp
    Tool {
        domains: &["k14s.io"],
        labels: &["kapp.k14s.io/app", "kapp.k14s.io/association"],
        harmless: &["kapp.k14s.io/delete-strategy"],
        recreates: &[("kapp.k14s.io/update-strategy", "always-replace")],
        ..NONE
    },
    // Velero
    Tool { domains: &["velero.io"], labels: &["velero.io/backup-name", "velero.io/restore-name"], ..NONE },
    // kubectl
    Tool {
        annotations: &[LAST_APPLIED, "kubernetes.io/change-cause", "kubernetes.io/description"],
        labels: &[APPLY_SET],
        harmless: &["kubernetes.io/change-cause", "kubernetes.io/description"],
        ..NONE
    },
    // Kustomize, kpt and Config Sync
    Tool {
        domains: &["config.k8s.io", "config.kubernetes.io", "configmanagement.gke.io", "configsync.gke.io"],
        ..NONE
    },
    // Pulumi
    Tool { domains: &["pulumi.com"], ..NONE },
];
