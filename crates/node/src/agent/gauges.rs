//! The gauges of stale consumers and token ages.

use std::collections::BTreeMap;
use std::time::Duration;

use coffer_runtime::metrics::Counted;
use kube::ResourceExt;
use serde_json::json;

use super::Agent;
use super::handle::TokenTimes;

/// How often the gauges of stale consumers and token ages are recomputed.
const PERIOD: Duration = Duration::from_secs(1);

impl Agent {
    /// Keeps the gauges current until the future is dropped.
    pub(super) async fn count(&self) {
        loop {
            self.config.clock.sleep(PERIOD).await;
            self.count_once();
        }
    }

    /// Recomputes the gauges of stale consumers and token ages from the result of each pod's last update.
    fn count_once(&self) {
        let now = self.config.clock.now().as_second();
        let mut stale = Counted::default();
        let mut ages = Counted::default();
        let mut remaining = Counted::default();
        let mut counts: BTreeMap<[String; 3], f64> = BTreeMap::new();

        // A pod that is gone from the API is skipped, because a new one may have the same name and thus the
        // same labels.
        for handle in self.pods.lock().values().filter(|handle| !handle.removed.is_cancelled()) {
            let shared = handle.shared.lock();
            let namespace = shared.pod.namespace().unwrap_or_default();
            let name = shared.pod.name_any();
            for consumer in &shared.stale {
                let kind = json!(consumer.kind).as_str().unwrap_or_default().to_owned();
                *counts.entry([namespace.clone(), consumer.secret.clone(), kind]).or_default() += 1.0;
            }
            if let Some(TokenTimes { issued, expires }) = shared.tokens {
                ages.number(&[&namespace, &name], (now - issued.as_second()) as f64);
                remaining.number(&[&namespace, &name], (expires.as_second() - now) as f64);
            }
        }

        for (labels, count) in &counts {
            stale.number(&labels.each_ref().map(String::as_str), *count);
        }
        self.metrics.stale_consumers.replace(stale);
        self.metrics.token_age.replace(ages);
        self.metrics.token_remaining.replace(remaining);
    }
}
