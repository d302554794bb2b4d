//! Updates the copies of a rotated Secret. It refreshes the copies that this operator syncs, and chooses the copies
//! whose consumers are restarted.
//!
//! After the target's own workloads, a copy is refreshed if its ExternalSecret is periodic, has no generator and is
//! within its sync windows. Once a copy has the new value, whoever wrote it, its workloads are restarted, unless
//! rotation is off in that namespace, or the copy's ExternalSecret is paused or rotates itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use coffer_model::annotations::rotation;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ObjectKey;
use coffer_trace::holders::{Inquiry, Inspection, StaleCopy};

use crate::api::refresh;
use crate::context::shared::Shared;
use crate::credential::ledger::owner::is_annotated;

/// The shortest pause between two searches of [`CopyRefresher::catch_up`].
const PAUSE: Duration = Duration::from_secs(2);

/// Tracks the other Secrets that hold a value of one rotated Secret, and has their ExternalSecrets refreshed.
#[derive(Clone)]
pub(crate) struct CopyRefresher {
    shared: Arc<Shared>,
    /// For each copy, the number of searches that have found it without the new value.
    lags: HashMap<ObjectKey, u64>,
}

impl CopyRefresher {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, lags: HashMap::new() }
    }

    /// The copies whose consumers may be restarted: they have the new value, and are in a namespace with rotations. A
    /// copy whose ExternalSecret has `coffer.dev/retire` or `coffer.dev/paused` is left out.
    pub(crate) fn restartable(&self, copies: &[StaleCopy]) -> Vec<ObjectKey> {
        let has_own_rule =
            |it: &Arc<ExternalSecret>| is_annotated(it) || rotation::is_paused(&it.annotations);
        let current = copies.iter().filter(|it| !it.lacks_value).map(|it| &it.secret);
        current
            .filter(|it| self.shared.rotations_in(&it.namespace).is_some())
            .filter(|it| !self.writers(it).iter().any(has_own_rule))
            .cloned()
            .collect()
    }

    /// Requests a refresh of the copies that lack the new value, and returns whether any request was due.
    ///
    /// A store can get the value late or never, so a request is repeated after the second search, the fourth, the
    /// eighth and so on.
    pub(crate) async fn refresh(&mut self, copies: &[StaleCopy]) -> bool {
        let mut due = Vec::new();
        for copy in copies.iter().filter(|it| it.lacks_value) {
            let searches = self.lags.entry(copy.secret.clone()).or_default();
            *searches += 1;
            if searches.is_power_of_two() {
                due.extend(self.writers(&copy.secret));
            }
        }

        let now = self.shared.clock.now();
        due.retain(|it| {
            self.shared.manages(it) && it.spec.as_ref().is_ok_and(|it| refresh::may_refresh(it, now))
        });
        for writer in &due {
            if let Err(error) = refresh::request_refresh(&self.shared, writer).await {
                tracing::warn!(external_secret = %writer.key, %error, "cannot request the refresh of a copy");
            }
        }
        !due.is_empty()
    }

    /// Searches, refreshes copies and restarts their consumers until no copy is stale. This runs alongside the target's
    /// restarts when the earlier credential has ended or is about to.
    pub(crate) async fn catch_up(mut self, inquiry: &Inquiry) {
        let Some(rotations) = &self.shared.settings.rotations else { return };
        let mut inspection = Inspection::new(&rotations.holders, inquiry.clone());
        let begun = self.shared.clock.monotonic();
        loop {
            inspection.search().await;
            let copies = inspection.stale_copies();
            if copies.is_empty() {
                return;
            }
            self.refresh(copies).await;
            let restartable = self.restartable(copies);
            inspection.restart_copies(restartable).await;

            let clock = &self.shared.clock;
            clock.sleep(PAUSE.max(clock.monotonic().saturating_sub(begun) / 10)).await;
        }
    }

    /// The ExternalSecrets that write `secret` and are not being deleted.
    fn writers(&self, secret: &ObjectKey) -> Vec<Arc<ExternalSecret>> {
        let cache = &self.shared.caches.external_secrets;
        cache.select(&secret.namespace, |_, it| {
            (it.targets_secret(secret) && !it.deleting).then(|| it.clone())
        })
    }
}
