//! kube-apiserver's admission plugins by name, and the flags that select them.

use std::collections::BTreeSet;

use coffer_types::go::quote::go_quote;

/// Plugins that run unless they are disabled. Upstream's defaults do not include NodeRestriction.
pub const DEFAULT: &[&str] = &[
    "NamespaceLifecycle",
    "LimitRanger",
    "ServiceAccount",
    "NodeRestriction",
    "TaintNodesByCondition",
    "PodSecurity",
    "Priority",
    "DefaultTolerationSeconds",
    "RuntimeClass",
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
    "ResourceQuota",
];

/// Plugins that run if they are enabled. AlwaysAdmit does nothing, and NamespaceExists selects NamespaceLifecycle.
pub const OPTIONAL: &[&str] = &[
    "AlwaysAdmit",
    "AlwaysPullImages",
    "DenyServiceExternalIPs",
    "EventRateLimit",
    "NamespaceExists",
    "OwnerReferencesPermissionEnforcement",
];

/// The plugins that kube-apiserver enables by default and that Coffer does not implement.
pub const MISSING_DEFAULT: &[&str] = &[
    "ClusterTrustBundleAttest",
    "DefaultIngressClass",
    "DefaultStorageClass",
    "NodeDeclaredFeatureValidator",
    "PersistentVolumeClaimResize",
    "PodGroupProtection",
    "PodResizeValidator",
    "PodTopologyLabels",
    "StorageObjectInUseProtection",
];

/// Optional plugins that are not implemented and reject no request.
pub(crate) const MISSING_HARMLESS: &[&str] = &["ExtendedResourceToleration", "NamespaceAutoProvision"];

/// Optional plugins that are not implemented and would reject requests. Enabling one is an error.
pub(crate) const MISSING_RESTRICTIVE: &[&str] = &[
    "AlwaysDeny",
    "ImagePolicyWebhook",
    "LimitPodHardAntiAffinityTopology",
    "PodNodeSelector",
    "PodTolerationRestriction",
];

/// The names of the admission plugins that are enabled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection(BTreeSet<&'static str>);

impl Default for Selection {
    fn default() -> Self {
        Self(DEFAULT.iter().chain(MISSING_DEFAULT).copied().collect())
    }
}

impl Selection {
    /// Applies `--enable-admission-plugins` and `--disable-admission-plugins` to the defaults.
    ///
    /// # Errors
    /// Every name that is unknown, in both lists, or cannot be enabled.
    pub fn parse(enable: &[String], disable: &[String]) -> Result<Self, Vec<String>> {
        let mut errors = Vec::new();
        let enable = resolve("enable", enable, &mut errors);
        let disable = resolve("disable", disable, &mut errors);

        let overlap = Vec::from_iter(&enable & &disable).join(" ");
        if !overlap.is_empty() {
            errors.push(format!(
                "[{overlap}] in enable-admission-plugins and disable-admission-plugins overlapped"
            ));
        }
        for name in enable.iter().filter(|name| MISSING_RESTRICTIVE.contains(name)) {
            errors.push(format!("enable-admission-plugins plugin \"{name}\" is not implemented"));
        }
        if !errors.is_empty() {
            return Err(errors);
        }

        let remaining_defaults = &Self::default().0 - &disable;
        Ok(Self(&remaining_defaults | &enable))
    }

    /// Whether a plugin is enabled.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// Returns the plugins that are enabled but do not run, because Coffer does not implement them.
    pub fn missing(&self) -> Vec<&'static str> {
        MISSING_DEFAULT.iter().chain(MISSING_HARMLESS).copied().filter(|name| self.contains(name)).collect()
    }
}

/// Returns the names of all of kube-apiserver's plugins.
pub fn all() -> BTreeSet<&'static str> {
    BTreeSet::from_iter([DEFAULT, OPTIONAL, MISSING_DEFAULT, MISSING_HARMLESS, MISSING_RESTRICTIVE].concat())
}

/// Returns the known plugins among the `names` of one flag, and adds an error for each unknown name.
fn resolve(verb: &str, names: &[String], errors: &mut Vec<String>) -> BTreeSet<&'static str> {
    let known = all();
    let mut found = BTreeSet::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        match known.get(name.as_str()) {
            Some(name) => _ = found.insert(*name),
            None => errors.push(format!("{verb}-admission-plugins plugin {} is unknown", go_quote(name))),
        }
    }
    found
}
