//! Warns about an ExternalSecret that this operator leaves alone, if no other seems to serve it.

use std::time::Duration;

use coffer_resolver::compare;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::events::Severity;
use coffer_runtime::queue::Outcome;

use super::controller::Controller;

/// The least time between two reconciles of an ignored ExternalSecret.
const MIN_INTERVAL: Duration = Duration::from_secs(60);

impl Controller {
    /// Handles an ExternalSecret that this operator does not manage, and warns if it seems to be unserved. The
    /// status is left alone, because it may be another operator's.
    pub(super) fn ignore(&self, object: &ExternalSecret) -> Outcome {
        let why = if self.shared.settings.namespace_hides_cluster_stores
            && object.stores().iter().any(|key| key.cluster)
        {
            Some(
                "an operator with --namespace uses no ClusterSecretStore, so it does not refresh this ExternalSecret. \
                 If another operator does, set --enable-cluster-store-reconciler=false on this one",
            )
        } else {
            (object.status.ready() == "True" && compare::is_overdue(object, self.shared.clock.now())).then_some(
                "the refresh is overdue, and this operator does not serve its store. Check spec.controller of the \
                 store and --enable-cluster-store-reconciler, and that an operator for it runs",
            )
        };
        if let Some(why) = why {
            self.failed(object, why);
            self.event(object, Severity::Warning, "Ignored", why);
        }
        match &object.spec {
            Ok(spec) if spec.is_periodic() => Outcome::After(spec.interval.max(MIN_INTERVAL)),
            _ => Outcome::Done,
        }
    }
}
