//! Waiting for a change of one object.

use std::time::Duration;

use coffer_runtime::api::{Api, Resource};
use coffer_types::time::Clock;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use kube::core::DynamicObject;
use kube::runtime::watcher::{self, Event};

use super::kinds::{CONFIG_CRD, CONFIG_NAME, CONFIGS, DEFINITIONS};

/// A new CRD is served a moment after it is created.
const FIRST_RETRY: Duration = Duration::from_millis(25);

/// A watch that only shortens the pauses of a polling loop, so its errors do not matter.
pub(super) struct Changes(BoxStream<'static, watcher::Result<Event<DynamicObject>>>);

impl Changes {
    pub(super) fn of_config(api: &Api) -> Self {
        Self::of(api, &CONFIGS, CONFIG_NAME)
    }

    fn of(api: &Api, resource: &Resource, name: &str) -> Self {
        let objects = kube::Api::all_with(api.client().clone(), &resource.api_resource());
        Self(
            watcher::watcher(objects, watcher::Config::default().fields(&format!("metadata.name={name}")))
                .boxed(),
        )
    }

    /// Returns after a change, or after `limit`.
    pub(super) async fn wait(&mut self, clock: &dyn Clock, limit: Duration) {
        let changed = async {
            let mut pause = FIRST_RETRY;
            while !matches!(self.0.next().await, Some(Ok(event)) if !matches!(event, Event::Init)) {
                clock.sleep(pause).await;
                pause *= 4;
            }
            while let Some(Some(Ok(_))) = self.0.next().now_or_never() {}
        };
        tokio::select! {
            () = changed => {}
            () = clock.sleep(limit) => {}
        }
    }
}

/// Completes once the CRDs of key rotation exist. Until then it costs one idle watch.
pub async fn crds_installed(api: &Api, clock: &dyn Clock) {
    let mut changes = Changes::of(api, &DEFINITIONS, CONFIG_CRD);
    loop {
        match changes.0.next().await {
            Some(Ok(Event::Apply(_) | Event::InitApply(_))) => return,
            Some(Ok(_)) => {}
            _ => clock.sleep(Duration::from_secs(1)).await,
        }
    }
}
