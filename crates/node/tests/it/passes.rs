//! The periodic pass over every pod: what it repairs, when it runs, and what it leaves alone.

use coffer_model::annotations::report::ConsumerState;
use serde_json::json;

use crate::pods::with_volume;
use crate::world::{World, in_order};

/// The shortest and the longest time between two passes, in seconds.
const EARLIEST: u64 = 60;
const LATEST: u64 = 90;

/// The request with which a pass checks the version of the Secret `db`.
const VERSION_REQUEST: &str = "GET /api/v1/namespaces/ns/secrets/db";

/// Each kind of event is lost once: a Secret's change, its deletion and its creation.
#[test]
fn a_lost_event_is_repaired_within_one_period() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        let holds = |value: &str| world.file("web", "v", "password").as_deref() == Some(value);
        let state = || world.consumers("web").first().map(|consumer| consumer.state);
        world.until("the file", || holds("one") && state() == Some(ConsumerState::Current)).await;

        world.secret_without_event("db", &[("password", "two")]);
        world.settle().await;
        world.pass(EARLIEST - 1).await;
        assert!(holds("one"), "the event was delivered, so the pass is not tested");
        assert_eq!(world.api.requests(VERSION_REQUEST), Vec::<String>::new());
        world.pass(LATEST - EARLIEST + 1).await;
        world.until("the new file", || holds("two")).await;
        // The pass has requested only the version. The value came with the list of the restarted watch.
        assert_eq!(world.api.requests(VERSION_REQUEST).len(), 1);

        // The restarted watch delivers events again.
        world.secret("db", &[("password", "three")]);
        world.until("the next file", || holds("three")).await;

        world.api.without_events(|api| api.delete_object("secrets", "ns", "db"));
        world.settle().await;
        assert_eq!(state(), Some(ConsumerState::Current));
        world.pass(LATEST).await;
        world.until("the deletion is reported", || state() == Some(ConsumerState::Stale)).await;
        assert!(holds("three"), "files of a Secret that is gone stay");

        world.secret_without_event("db", &[("password", "four")]);
        world.pass(LATEST).await;
        world.until("the file of the new one", || holds("four")).await;
        node.end().await;
    });
}

#[test]
fn a_lost_event_of_a_config_map_is_repaired() {
    in_order(async {
        let world = World::new();
        let map = |value: &str| json!({"metadata": {"namespace": "ns", "name": "m", "uid": "u"}, "data": {"k": value}});
        world.api.put_verbatim("configmaps", map("one"));
        let sources = json!([{"configMap": {"name": "m"}}]);
        world.pod(
            "web",
            json!({
                "containers": [{"name": "c", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}],
                "volumes": [{"name": "v", "projected": {"defaultMode": 420, "sources": sources}}],
            }),
        );

        let node = world.start();
        let file = world.pod_directory("web").join("volumes/kubernetes.io~projected/v/k");
        let holds = |value: &str| std::fs::read_to_string(&file).is_ok_and(|text| text == value);
        world.until("the file", || holds("one")).await;

        world.api.without_events(|api| drop(api.put_verbatim("configmaps", map("two"))));
        world.pass(LATEST).await;
        world.until("the new file", || holds("two")).await;
        node.end().await;
    });
}

/// A pass that finds nothing wrong writes nothing. Files that were changed or removed are restored, and that is not
/// counted as the propagation of a change.
#[test]
fn a_pass_repairs_files_and_is_silent_when_nothing_is_wrong() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one"), ("user", "me")]);
        world.pod("web", with_volume("db"));
        let node = world.start();
        world.until("the file", || world.file("web", "v", "password").is_some()).await;
        world.until("the report", || !world.consumers("web").is_empty()).await;
        let count = "coffer_node_secret_propagation_seconds_count 1";
        assert!(world.metrics.render().contains(count));
        let writes = || world.api.requests("PATCH /api/v1/namespaces/ns/pods/web/status").len();
        let before = writes();

        world.pass(2 * LATEST).await;
        world.until("two passes", || world.api.requests(VERSION_REQUEST).len() >= 2).await;
        assert_eq!((writes(), world.events()), (before, Vec::<String>::new()));
        // The watch has missed nothing, so it was not restarted: the requests are its first list and the watch itself.
        let lists = world.api.requests("GET /api/v1/namespaces/ns/secrets?");
        assert_eq!(lists.len(), 2, "{lists:?}");

        let volume = world.pod_directory("web").join("volumes/kubernetes.io~secret/v");
        std::fs::remove_file(volume.join("..data/password")).expect("removed");
        std::fs::write(volume.join("..data/user"), "you").expect("changed");
        world.pass(LATEST).await;
        let repaired = || {
            let file = |name: &str| world.file("web", "v", name).unwrap_or_default();
            (file("password"), file("user")) == ("one".to_owned(), "me".to_owned())
        };
        world.until("the files are repaired", repaired).await;
        assert!(world.metrics.render().contains(count), "{}", world.metrics.render());
        node.end().await;
    });
}

/// An immutable Secret is checked too, since it can be deleted and created again.
#[test]
fn an_immutable_secret_is_checked_in_every_tenth_pass() {
    in_order(async {
        let world = World::new();
        let put = |uid: &str, encoded: &str| {
            let metadata = json!({"namespace": "ns", "name": "db", "uid": uid});
            world.api.put_verbatim(
                "secrets",
                json!({"metadata": metadata, "immutable": true, "data": {"k": encoded}}),
            );
        };
        put("first", "b25l");
        world.secret("mutable", &[("k", "one")]);
        world.pod("fixed", with_volume("db"));
        world.pod("web", with_volume("mutable"));
        let node = world.start();
        world
            .until("the reports", || ["fixed", "web"].iter().all(|pod| !world.consumers(pod).is_empty()))
            .await;
        world.settle().await;

        put("second", "dHdv");
        let passes = || world.api.requests("GET /api/v1/namespaces/ns/secrets/mutable").len();
        let (first_pass, at_start) = (passes(), world.api.requests(VERSION_REQUEST).len());
        while passes() < first_pass + 10 {
            assert_eq!(world.api.requests(VERSION_REQUEST).len(), at_start);
            world.pass(EARLIEST / 2).await;
            world.settle().await;
        }
        world.until("the new file", || world.file("fixed", "v", "k").as_deref() == Some("two")).await;
        node.end().await;
    });
}

#[test]
fn a_hanging_check_delays_no_update() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.secret("slow", &[("password", "one")]);
        world.pod("fixed", with_volume("db"));
        world.pod("web", with_volume("slow"));

        let node = world.start();
        for pod in ["fixed", "web"] {
            world.until("the file", || world.file(pod, "v", "password").is_some()).await;
        }

        let slow_request = "GET /api/v1/namespaces/ns/secrets/slow";
        world.api.fail(slow_request, crate::world::HANG);
        world.pass(LATEST).await;
        world.until("the check", || world.api.requests(slow_request).len() == 1).await;
        world.secret("slow", &[("password", "two")]);
        world.until("the file", || world.file("web", "v", "password").as_deref() == Some("two")).await;
        // The check times out, and a later pass repeats it.
        world.pass(2 * LATEST).await;
        world.until("the next check", || world.api.requests(slow_request).len() >= 2).await;
        assert!(!world.api.requests(VERSION_REQUEST).is_empty());
        node.end().await;
    });
}

#[test]
fn pods_that_share_a_secret_share_one_request_per_period() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        let pods = ["a", "b", "c", "d", "e"];
        for pod in pods {
            world.pod(pod, with_volume("db"));
        }
        let node = world.start();
        world.until("the reports", || pods.iter().all(|pod| !world.consumers(pod).is_empty())).await;
        let at_start = world.api.requests(VERSION_REQUEST).len();

        world.pass(LATEST).await;
        world.settle().await;
        assert_eq!(world.api.requests(VERSION_REQUEST).len(), at_start + 1);
        node.end().await;
    });
}
