//! Waiting for a change of one object.

use std::time::Duration;

use coffer_runtime::api::{Api, Resource};
use coffer_runtime::list_watch::{Config, Event, ListWatch, Update};
use coffer_types::time::Clock;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use kube::core::DynamicObject;

use super::kinds::{CONFIG_CRD, CONFIG_NAME, CONFIGS, DEFINITIONS};

/// The first pause after a failed list. It is short, because a new CRD is served a moment after its creation.
const FIRST_RETRY: Duration = Duration::from_millis(25);

/// Watches one object to end the pauses of a polling loop early. The loop still polls, so errors are ignored.
pub(super) struct Changes<'a> {
    events: BoxStream<'a, Event<DynamicObject>>,
    clock: &'a dyn Clock,
}

impl<'a> Changes<'a> {
    pub(super) fn of_config(api: &Api, clock: &'a dyn Clock) -> Self {
        Self::of(api, &CONFIGS, CONFIG_NAME, clock)
    }

    fn of(api: &Api, resource: &Resource, name: &str, clock: &'a dyn Clock) -> Self {
        let config = Config::default().fields(&format!("metadata.name={name}"));
        let source = ListWatch::new(api.client().clone(), resource, "", config);
        let updates = source.without_streaming().first_pause(FIRST_RETRY).updates(clock);
        let events = updates.filter_map(|update| {
            std::future::ready(match update {
                Update::Event(Event::Init) => None,
                Update::Event(event) => Some(event),
                _ => None,
            })
        });
        Self { events: events.boxed(), clock }
    }

    /// Returns after the object has changed, or after `limit`. Changes that are already queued count as one.
    pub(super) async fn wait(&mut self, limit: Duration) {
        tokio::select! {
            _ = self.events.next() => while self.events.next().now_or_never().flatten().is_some() {},
            () = self.clock.sleep(limit) => {}
        }
    }
}

/// Completes once the CRDs of key rotation exist. Until then it costs one idle watch.
pub async fn crds_installed(api: &Api, clock: &dyn Clock) {
    let changes = Changes::of(api, &DEFINITIONS, CONFIG_CRD, clock);
    changes
        .events
        .any(|event| std::future::ready(matches!(event, Event::Apply(_) | Event::InitApply(_))))
        .await;
}
