//! Mounts by subPath, with missing keys and with links that another process puts into the volume.

use coffer_model::annotations::report::{ConsumerKind, ConsumerState};
use serde_json::json;

use super::{only_consumer, version, with_volume};
use crate::world::World;

/// A subPath that names a missing key creates nothing in the volume, so the key can later appear as a file.
#[tokio::test]
async fn a_sub_path_is_never_resolved_in_the_file_system() {
    let world = World::new();
    world.secret("db", &[("other", "x")]);
    let mount = |sub_path: &str| json!({"name": "v", "mountPath": "/f", "subPath": sub_path});
    let mut pod = with_volume("db");
    pod["containers"][0]["volumeMounts"] = json!([mount("password"), mount("../../../other")]);
    world.pod("web", pod);

    let node = world.start();
    world.until("the report", || world.consumers("web").len() == 2).await;
    let directory = world.pod_directory("web").join("volumes/kubernetes.io~secret/v");
    let mut names: Vec<String> = std::fs::read_dir(&directory)
        .expect("the volume")
        .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
        .filter(|name| !name.starts_with(".."))
        .collect();
    names.sort();
    assert_eq!(names, ["other"]);

    let reported = |world: &World, sub_path: &str| {
        let consumers = world.consumers("web");
        let entry = consumers.into_iter().find(|entry| entry.sub_path == sub_path).expect("an entry");
        assert_eq!(
            (entry.kind, entry.path.as_str()),
            (ConsumerKind::SubPath, directory.to_str().expect("text"))
        );
        (entry.state, entry.message)
    };
    for sub_path in ["password", "../../../other"] {
        let missing = format!("subPath {sub_path:?} is not in the volume");
        assert_eq!(reported(&world, sub_path), (ConsumerState::Missing, missing));
    }
    // The subPath mounts also cause a warning, which is emitted as an event and counted.
    let events = world.events();
    assert!(events.iter().any(|event| event.starts_with("SubPathNeverUpdates: ")), "{events:?}");
    let text = world.metrics.render();
    assert!(text.contains("coffer_node_pod_warnings_total{reason=\"SubPathNeverUpdates\"} 2"), "{text}");

    // A link that another process puts into the volume is neither followed nor changed.
    let outside = world.pod_directory("web").join("outside");
    std::fs::write(&outside, "mine").expect("written");
    std::os::unix::fs::symlink(&outside, directory.join("swapped")).expect("linked");
    world.secret("db", &[("other", "x"), ("password", "one"), ("swapped", "two")]);
    world.until("the key", || world.file("web", "v", "password").as_deref() == Some("one")).await;
    world.until("the report", || reported(&world, "password").0 == ConsumerState::Current).await;
    assert!(std::fs::symlink_metadata(directory.join("password")).expect("there").is_symlink());
    assert_eq!(std::fs::read_to_string(&outside).expect("there"), "mine");
    node.end().await;
}

mod slow {
    use super::*;

    /// This is the race of CVE-2021-25741. While the Secret changes under a running node, the directory that a subPath
    /// names is replaced 100,000 times with a link that leads outside. The node reports only on its own files, and nothing
    /// outside is created, changed or removed.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_sub_path_that_is_swapped_for_a_link_leads_to_nothing_outside() {
        const SWAPS: usize = 100_000;
        let world = World::new();
        world.secret("db", &[("password", "0")]);
        let mut pod = with_volume("db");
        pod["containers"][0]["volumeMounts"][0]["subPath"] = json!("sub/password");
        pod["volumes"][0]["secret"]["items"] = json!([{"key": "password", "path": "sub/password"}]);
        world.pod("web", pod);

        let outside = world.root().with_file_name("outside");
        std::fs::create_dir(&outside).expect("made");
        std::fs::write(outside.join("password"), "theirs").expect("written");

        let mut node = world.start();
        node.place().await;
        world.until("the file", || world.file("web", "v", "sub/password").as_deref() == Some("0")).await;
        let held = version(&world, "db");

        let volume = world.pod_directory("web").join("volumes/kubernetes.io~secret/v");
        let entry = volume.join("sub");
        let spare = world.root().with_file_name("spare");
        let swapped = tokio::task::spawn_blocking({
            let outside = outside.clone();
            move || {
                for swap in 0..SWAPS {
                    let target = if swap % 2 == 0 { outside.as_path() } else { "..data/sub".as_ref() };
                    std::os::unix::fs::symlink(target, &spare).expect("linked");
                    std::fs::rename(&spare, &entry).expect("swapped");
                }
            }
        });
        let mut number = 0;
        while !swapped.is_finished() {
            number += 1;
            world.secret("db", &[("password", &number.to_string())]);
            world
                .until("the change is reported", || {
                    only_consumer(&world, "web") == Some((ConsumerState::Stale, held.clone()))
                })
                .await;
        }
        swapped.await.expect("no panic");

        assert!(1 < number, "the Secret changed in the race");
        let last = number.to_string();
        let newest = || std::fs::read_to_string(volume.join("..data/sub/password")).ok();
        world.until("the newest version", || newest().as_deref() == Some(&last)).await;
        let consumer = world.consumers("web").remove(0);
        assert_eq!((consumer.kind, consumer.sub_path.as_str()), (ConsumerKind::SubPath, "sub/password"));
        let names: Vec<_> =
            std::fs::read_dir(&outside).expect("there").map(|entry| entry.expect("there")).collect();
        assert_eq!(names.len(), 1, "{names:?}");
        assert_eq!(std::fs::read_to_string(outside.join("password")).expect("there"), "theirs");

        // The volume is removed with its pod, and the target of a link in it stays.
        std::os::unix::fs::symlink(&outside, volume.join("more")).expect("linked");
        world.delete_pod("web");
        world.until("the volume is gone", || !world.pod_directory("web").exists()).await;
        assert_eq!(std::fs::read_to_string(outside.join("password")).expect("there"), "theirs");
        node.end().await;
    }
}
