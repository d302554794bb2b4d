//! A change of a Secret reaches its volume, and the old version is removed.

use coffer_node::volume::tmpfs::Place;

use super::with_volume;
use crate::world::{World, in_order};

/// The clock stands still, so only the watch event can have updated the file.
#[tokio::test]
async fn a_change_reaches_the_file_by_its_event_and_the_delay_is_counted() {
    let world = World::new();
    world.secret("db", &[("password", "one")]);
    world.pod("web", with_volume("db"));
    let mut node = world.start();
    assert!(matches!(node.place().await, Place::Existing(_)));
    world.until("the file", || world.file("web", "v", "password").as_deref() == Some("one")).await;

    for value in ["two", "three"] {
        world.secret("db", &[("password", value)]);
        world.until("the new file", || world.file("web", "v", "password").as_deref() == Some(value)).await;
    }
    // The metric is updated a moment after the file.
    let counted = || world.metrics.render().contains("coffer_node_secret_propagation_seconds_count 3");
    world.until("three counted delays", counted).await;
    node.end().await;
}

/// The old version stays for readers that have just resolved `..data`, but no longer than two seconds.
#[test]
fn an_old_version_of_a_volume_stays_for_two_seconds() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        world.until("the file", || world.file("web", "v", "password").as_deref() == Some("one")).await;

        let volume = world.pod_directory("web").join("volumes/kubernetes.io~secret/v");
        let versions = || {
            let names =
                std::fs::read_dir(&volume).expect("there").map(|entry| entry.expect("there").file_name());
            names.filter(|name| name.to_string_lossy().starts_with("..") && name != "..data").count()
        };
        let old = volume.join(std::fs::read_link(volume.join("..data")).expect("there"));

        world.secret("db", &[("password", "two")]);
        world.until("the new file", || world.file("web", "v", "password").as_deref() == Some("two")).await;
        world.settle().await;
        world.clock.advance(std::time::Duration::from_millis(1999));
        world.settle().await;
        assert_eq!(
            (versions(), std::fs::read_to_string(old.join("password")).ok().as_deref()),
            (2, Some("one"))
        );

        world.clock.advance(std::time::Duration::from_millis(1));
        world.until("the old version goes", || versions() == 1 && !old.exists()).await;
        node.end().await;
    });
}
