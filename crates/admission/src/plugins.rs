//! Builds the admission chain from flags and configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use coffer_auth::ports::{AdmissionChain, Admit};
use coffer_config::admission::AdmissionConfiguration;
use coffer_runtime::client::webhook::Users;

use crate::event_rate_limit::EventRateLimit;
use crate::external_ips::DenyExternalIps;
use crate::pod_security::PodSecurity;
use crate::privileged::DenyPrivileged;
use crate::pull_images::AlwaysPullImages;
use crate::selection::Selection;
use crate::webhooks::Phase;
use crate::{
    CertificateSigners, Dependencies, LimitRanges, MutatingPolicies, NamespaceLifecycle, NodeRestriction,
    NodeTaint, OwnerReferences, ParamAccess, PodPriority, PodTolerations, Quotas, RbacEscalation,
    RuntimeClasses, ServiceAccounts, ValidatingPolicies, Webhooks,
};

/// The enabled admission plugins with their configuration, from which the server builds its admission chain.
#[derive(Default)]
pub struct Plugins {
    selection: Selection,
    config: AdmissionConfiguration,
    mutating_users: Option<Arc<Users>>,
    validating_users: Option<Arc<Users>>,
    /// Whether to reject privileged containers, as `--allow-privileged=false` requires.
    pub deny_privileged: bool,
}

impl Plugins {
    /// Loads the webhooks' kubeconfigs. `variables` is the environment of their credential plugins.
    ///
    /// # Errors
    /// When an enabled plugin cannot work as configured.
    pub fn new(
        selection: Selection,
        config: AdmissionConfiguration,
        variables: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        let failed =
            |plugin: &str, error: &str| format!("couldn't init admission plugin \"{plugin}\": {error}");
        if let Some(plugin) = config.static_manifests.first() {
            return Err(failed(
                plugin,
                "staticManifestsDir is not supported; create the objects through the API",
            ));
        }

        if selection.contains("EventRateLimit") && config.event_limits.is_empty() {
            return Err(failed("EventRateLimit", "limits: Invalid value: null: must not be empty"));
        }

        let users = |plugin: &str, file: &Option<PathBuf>| {
            let users = file.as_deref().map(|file| Users::load(file, variables.clone()).map(Arc::new));
            users.transpose().map_err(|error| failed(plugin, &error))
        };
        Ok(Self {
            mutating_users: users("MutatingAdmissionWebhook", &config.mutating_kubeconfig)?,
            validating_users: users("ValidatingAdmissionWebhook", &config.validating_kubeconfig)?,
            selection,
            config,
            deny_privileged: false,
        })
    }

    /// Builds the chain of enabled admission plugins, in upstream's order.
    pub fn chain(self, dependencies: Dependencies) -> AdmissionChain {
        let Dependencies { objects, clock, random, rbac, authorizer } = dependencies;
        // Each plugin gets its own handle to the shared dependencies.
        let objects = || objects.clone();
        let clock = || clock.clone();
        let authorizer = || authorizer.clone();
        let webhooks = |phase, users| {
            Webhooks::with_users(phase, objects(), clock(), random.clone(), authorizer(), users)
        };

        let on = |name| self.selection.contains(name);
        let namespaces = on("NamespaceLifecycle") || on("NamespaceExists");
        let owners = on("OwnerReferencesPermissionEnforcement");
        let AdmissionConfiguration { pod_security, event_limits, limited_resources, .. } = self.config;

        // Each plugin is paired with whether it runs. `ParamAccess` and `RbacEscalation` cannot be disabled, because
        // upstream makes their checks in its storage layer. `CertificateSigners` applies the selection itself.
        let plugins: Vec<(bool, Arc<dyn Admit>)> = vec![
            (self.deny_privileged, Arc::new(DenyPrivileged)),
            (namespaces, Arc::new(NamespaceLifecycle::new(objects(), clock()))),
            (on("LimitRanger"), Arc::new(LimitRanges::new(objects()))),
            (on("ServiceAccount"), Arc::new(ServiceAccounts::new(objects(), clock(), random.clone()))),
            (on("NodeRestriction"), Arc::new(NodeRestriction::new(objects()).with_authorizer(authorizer()))),
            (on("TaintNodesByCondition"), Arc::new(NodeTaint)),
            (on("AlwaysPullImages"), Arc::new(AlwaysPullImages)),
            (on("PodSecurity"), Arc::new(PodSecurity::new(objects(), pod_security))),
            (on("Priority"), Arc::new(PodPriority::new(objects()))),
            (on("DefaultTolerationSeconds"), Arc::new(PodTolerations)),
            (on("EventRateLimit"), Arc::new(EventRateLimit::new(&event_limits, clock()))),
            (owners, Arc::new(OwnerReferences::new(objects(), authorizer()))),
            (on("RuntimeClass"), Arc::new(RuntimeClasses::new(objects()))),
            (true, Arc::new(CertificateSigners::selected(authorizer(), self.selection.clone()))),
            (on("DenyServiceExternalIPs"), Arc::new(DenyExternalIps)),
            (true, Arc::new(ParamAccess::new(objects(), authorizer()))),
            (
                on("MutatingAdmissionPolicy"),
                Arc::new(MutatingPolicies::new(objects(), clock(), authorizer())),
            ),
            (on("MutatingAdmissionWebhook"), Arc::new(webhooks(Phase::Mutating, self.mutating_users))),
            (
                on("ValidatingAdmissionPolicy"),
                Arc::new(ValidatingPolicies::new(objects(), clock(), authorizer())),
            ),
            (on("ValidatingAdmissionWebhook"), Arc::new(webhooks(Phase::Validating, self.validating_users))),
            (true, Arc::new(RbacEscalation::new(rbac, authorizer()))),
            (on("ResourceQuota"), Arc::new(Quotas::new(objects(), clock()).limiting(limited_resources))),
        ];
        plugins.into_iter().filter_map(|(is_enabled, plugin)| is_enabled.then_some(plugin)).collect()
    }
}
