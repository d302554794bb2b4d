//! `--controllers`: chooses among the loops that upstream runs in kube-controller-manager.
//!
//! The loops that kube-apiserver itself has, such as the one that establishes CRDs, cannot be turned off.

use super::Controller;

/// One of kube-controller-manager's controllers that this server also has, and that `--controllers` can turn off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionalController {
    /// Fills aggregated ClusterRoles.
    RoleAggregation,
    /// Deletes objects whose owners are gone.
    GarbageCollector,
    /// Invalidates, and later deletes, unused auto-generated ServiceAccount token Secrets.
    LegacyTokenCleaner,
    /// Empties and finalizes deleted namespaces.
    Namespace,
    /// Taints the nodes whose heartbeats have stopped, and marks their pods as not ready.
    NodeLifecycle,
    /// Counts the usage of quotas.
    ResourceQuota,
    /// Publishes `kube-root-ca.crt`.
    RootCa,
    /// Creates the ServiceAccount `default`.
    ServiceAccount,
    /// Fills ServiceAccount token Secrets, and deletes them with their account.
    ServiceAccountToken,
    /// Checks the types of admission policies.
    PolicyStatus,
}

/// kube-controller-manager's names of each loop, the current one first.
const NAMES: [(OptionalController, &[&str]); 10] = [
    (OptionalController::RoleAggregation, &["clusterrole-aggregation-controller", "clusterrole-aggregation"]),
    (OptionalController::GarbageCollector, &["garbage-collector-controller", "garbagecollector"]),
    (
        OptionalController::LegacyTokenCleaner,
        &["legacy-serviceaccount-token-cleaner-controller", "legacy-service-account-token-cleaner"],
    ),
    (OptionalController::Namespace, &["namespace-controller", "namespace"]),
    (OptionalController::NodeLifecycle, &["node-lifecycle-controller", "nodelifecycle"]),
    (OptionalController::ResourceQuota, &["resourcequota-controller", "resourcequota"]),
    (OptionalController::RootCa, &["root-ca-certificate-publisher-controller", "root-ca-cert-publisher"]),
    (OptionalController::ServiceAccount, &["serviceaccount-controller", "serviceaccount"]),
    (OptionalController::ServiceAccountToken, &["serviceaccount-token-controller", "serviceaccount-token"]),
    (OptionalController::PolicyStatus, &["validatingadmissionpolicy-status-controller"]),
];

impl OptionalController {
    /// The ServiceAccount in `kube-system` as which this controller's deletions pass admission, as in
    /// kube-controller-manager. Only the controllers that delete objects of every kind have one.
    pub fn deletes_as(self) -> Option<&'static str> {
        match self {
            Self::GarbageCollector => Some("generic-garbage-collector"),
            Self::Namespace => Some("namespace-controller"),
            _ => None,
        }
    }
}

/// The optional controllers that `--controllers` has selected to run. The default is all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection(Vec<OptionalController>);

impl Default for Selection {
    fn default() -> Self {
        Self(NAMES.map(|(optional, _)| optional).into())
    }
}

impl Selection {
    /// Parses the items of `--controllers`: `*`, `NAME` and `-NAME`. The first item that names a loop decides, as
    /// upstream. `none` means the empty list, because tools tend to drop an empty variable.
    ///
    /// # Errors
    /// An unknown name, or `none` among other items.
    pub fn parse(items: &[String]) -> Result<Self, String> {
        let items = Vec::from_iter(items.iter().map(|item| item.trim()).filter(|item| !item.is_empty()));
        if items.iter().all(|item| *item == "none") {
            return Ok(Self(Vec::new()));
        }
        if items.contains(&"none") {
            return Err("none cannot be combined with other items".to_owned());
        }

        let mut choices = Vec::new();
        for item in items.iter().filter(|item| **item != "*") {
            let disabled = item.strip_prefix('-');
            choices.push((find(disabled.unwrap_or(item))?, disabled.is_none()));
        }
        let mut selection = Self::default();
        selection.0.retain(|optional| {
            let choice = choices.iter().find(|(named, _)| named == optional);
            choice.map_or(items.contains(&"*"), |(_, enabled)| *enabled)
        });
        Ok(selection)
    }

    /// Whether the given optional loop is selected to run.
    pub fn contains(&self, optional: OptionalController) -> bool {
        self.0.contains(&optional)
    }

    /// Whether the controller is selected, or cannot be turned off.
    pub fn runs(&self, controller: &dyn Controller) -> bool {
        controller.optional().is_none_or(|optional| self.contains(optional))
    }

    /// Whether no optional loop runs.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

fn find(name: &str) -> Result<OptionalController, String> {
    let found = NAMES.iter().find(|(_, names)| names.contains(&name));
    found.map(|(optional, _)| *optional).ok_or_else(|| {
        let known = NAMES.map(|(_, names)| names[0]).join(", ");
        format!("{name:?} is not a controller of this server; use none, * or any of: {known}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(list: &str) -> Result<Selection, String> {
        Selection::parse(&Vec::from_iter(list.split(',').map(str::to_owned)))
    }

    #[test]
    fn lists_select_as_in_kube_controller_manager() {
        for (list, count, has_namespace) in [
            ("*", 10, true),
            ("", 0, false),
            ("none", 0, false),
            ("namespace-controller", 1, true),
            ("garbagecollector, namespace", 2, true),
            ("*,-namespace", 9, false),
            ("-namespace-controller,*", 9, false),
            ("-nodelifecycle", 0, false),
            ("namespace,-namespace", 1, true),
        ] {
            let selection = parse(list).expect(list);
            assert_eq!(
                (selection.0.len(), selection.contains(OptionalController::Namespace)),
                (count, has_namespace),
                "{list}"
            );
        }
        for list in ["deployment", "*,-namespaces", "-*", "none,*", "-"] {
            assert!(parse(list).is_err(), "{list}");
        }
    }
}
