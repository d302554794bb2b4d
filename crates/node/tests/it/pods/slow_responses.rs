//! What a pod reports while the API server's first response about its Secret is outstanding.

use serde_json::json;

use super::with_volume;
use crate::world::{HANG, World, in_order};
use coffer_sim::api::Fault;

/// The node first waits silently, then names the slow request in the pod's condition, and emits `FailedMount` only at
/// the mount's deadline.
#[test]
fn a_slow_first_response_is_awaited_quietly_and_then_named() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        world.pod("other", json!({"containers": [{"name": "c"}]}));
        world.api.fail("/namespaces/ns/secrets", HANG);

        let node = world.start();
        world.until("another pod is served", || !world.message("other").is_empty()).await;
        world
            .until("the request", || !world.api.requests("GET /api/v1/namespaces/ns/secrets").is_empty())
            .await;
        world.pass(8).await;
        assert_eq!((world.message("web").as_str(), world.events().as_slice()), ("", &[][..]));

        world.pass(4).await;
        let slow = "failed to sync secret cache: timed out waiting for the condition: GET /api/v1/namespaces/ns/secrets?fieldSelector=metadata.name=db has had no successful response since 2026-01-02T03:04:05Z";
        world.until("the slow request is named", || world.message("web").contains(slow)).await;
        let writes = world.api.requests("PATCH /api/v1/namespaces/ns/pods/web/status").len();
        world.pass(100).await;
        assert_eq!(world.events(), Vec::<String>::new());
        // The message does not change, so the status is not written again.
        assert_eq!(world.api.requests("PATCH /api/v1/namespaces/ns/pods/web/status").len(), writes);

        world.pass(20).await;
        let failed = format!("FailedMount: MountVolume.SetUp failed for volume \"v\" : {slow}");
        world.until("the event", || world.events() == [failed.clone()]).await;
        assert_eq!(world.file("web", "v", "password"), None);
        node.kill().await;

        // Once the server responds, a restarted node delivers the file without any time passing.
        world.api.heal();
        let node = world.start();
        world.until("the file", || world.file("web", "v", "password").as_deref() == Some("one")).await;
        world
            .until("the condition", || !world.message("web").contains("has had no successful response"))
            .await;
        node.end().await;
    });
}

/// The pod's condition quotes the server's rejection. The node keeps trying, and delivers after the first success.
#[test]
fn a_rejected_first_request_is_reported_with_the_servers_message() {
    in_order(async {
        let world = World::new();
        world.secret("db", &[("password", "one")]);
        world.pod("web", with_volume("db"));
        world.api.fail("/namespaces/ns/secrets", Fault::Reject(403));

        let node = world.start();
        world
            .until("the request", || !world.api.requests("GET /api/v1/namespaces/ns/secrets").is_empty())
            .await;
        world.settle().await;
        world.pass(11).await;
        world
            .until("the rejection is reported", || {
                world.message("web").contains(
                    "has had no successful response since 2026-01-02T03:04:05Z: the request was rejected",
                )
            })
            .await;

        world.api.heal();
        world.pass(30).await;
        world.until("the file", || world.file("web", "v", "password").as_deref() == Some("one")).await;
        node.end().await;
    });
}
