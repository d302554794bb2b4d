//! Caches that differ from the store. These follow upstream's TestConsistencyCheckerDigest and
//! TestMarkConsistent.

use std::sync::atomic::Ordering;
use std::time::Duration;

use coffer_store::cache::CHECK_PERIOD;
use coffer_store::kv::KvError;
use coffer_store::statistics::Consistency;

use super::world::*;

/// Runs `change` while the cache's watch loses all events.
async fn with_lost_events(world: &World, change: impl Future) {
    world.cached(world.current().await).await;
    world.probe.loses_events.store(true, Ordering::SeqCst);
    change.await;
    world.cached(world.current().await).await;
    world.probe.loses_events.store(false, Ordering::SeqCst);
}

pub(crate) async fn a_cache_that_differs_is_filled_anew(world: World) {
    let object = pod("ns", "a");
    for label in [Some("created"), Some("changed"), None] {
        let mut expected = Vec::new();
        with_lost_events(&world, async {
            match label {
                Some(label) => expected
                    .push(show_stored(&*world.put(&with(object.clone(), &["spec", "a"], label)).await)),
                None => drop(world.delete(&object).await.expect("deleted")),
            }
        })
        .await;

        assert_ne!(show_list(&world.list("").await), expected);
        let mut watching = world.watch(watch("", Some(world.current().await))).await;
        assert_eq!(world.store.check_cache().await, Consistency::Failure, "{label:?}");
        assert_eq!(show_list(&world.list("").await), expected);
        watching.ended().await;
        assert_eq!(world.store.check_cache().await, Consistency::Success);
    }

    world.probe.unavailable.store(true, Ordering::SeqCst);
    assert_eq!(world.store.check_cache().await, Consistency::Error);
    assert_eq!(world.store.statistics().consistency_checks.map(|(_, count)| count), [3, 3, 1]);
}

pub(crate) async fn a_cache_is_checked_when_its_watch_broke_and_by_the_clock(world: World) {
    with_lost_events(&world, world.create(&pod("ns", "a"))).await;
    let mut watching = world.watch(watch("", Some(world.current().await))).await;
    world.probe.break_watches(KvError::Unavailable("as the test wants it".to_owned())).await;
    world.in_time(watching.ended()).await;
    assert_eq!(world.list("").await.items.len(), 1);

    with_lost_events(&world, world.create(&pod("ns", "b"))).await;
    let mut watching = world.watch(watch("", Some(world.current().await))).await;
    let mut maintaining = Box::pin(world.storage.clone().maintain(Duration::ZERO, Default::default()));
    assert!(futures::poll!(&mut maintaining).is_pending());
    world.clock.advance(CHECK_PERIOD);
    tokio::spawn(maintaining);
    watching.ended().await;
    assert_eq!(world.list("").await.items.len(), 2);
}
