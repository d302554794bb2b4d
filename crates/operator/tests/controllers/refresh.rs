//! When a refresh runs and what it costs.

use serde_json::json;

use crate::world::{ES, World, contents, external_secret, remote_key, seconds, with};

/// Returns `METHOD RESOURCE` for each request since the last call, except for events.
fn requests(world: &World) -> Vec<String> {
    let requests =
        world.api.take_requests().into_iter().filter(|request| request.location.plural != "events");
    requests.map(|request| format!("{} {}", request.method, request.location.plural)).collect()
}

#[tokio::test]
async fn a_first_sync_takes_three_requests_and_each_interval_one() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    let operator = world.start("operator", |_| {}).await;
    world.api.take_requests();

    let target = json!({"template": {"data": {"k": "{{ .k | upper }}"}}});
    world.api.put(
        ES,
        "ns",
        "es",
        with(external_secret("s", "10s", &[remote_key("k").version("7")]), "target", target),
    );
    world.settle().await;
    assert_eq!(requests(&world), ["POST secrets", "PATCH externalsecrets", "PATCH externalsecrets"]);

    world.pass(seconds(65)).await;
    assert_eq!(requests(&world), ["PATCH externalsecrets"; 6]);
    assert_eq!(world.remote.calls(), 7);
    operator.end().await;
}

#[tokio::test]
async fn a_due_refresh_waits_for_its_sync_window() {
    let world = World::new();
    world.remote.set("k", "old");
    world.store("s", json!({}));
    // The clock starts at 03:04:05.
    let windows = json!({"kind": "allow", "windows": [{"schedule": "10 3 * * *", "duration": "1s"}]});
    world.api.put(
        ES,
        "ns",
        "es",
        with(external_secret("s", "1m", &[remote_key("k")]), "syncWindows", windows),
    );
    let operator = world.start("operator", |_| {}).await;

    world.remote.set("k", "new");
    world.pass(seconds(354)).await;
    assert_eq!(contents(world.secret("es")), "k=old");

    world.pass(seconds(2)).await;
    assert_eq!(contents(world.secret("es")), "k=new");
    operator.end().await;
}

#[tokio::test]
async fn sync_windows_that_never_open_are_an_error() {
    for schedule in ["0 0 31 2 *", "nightly"] {
        let world = World::new();
        world.remote.set("k", "v");
        world.store("s", json!({}));
        let windows = json!({"kind": "allow", "windows": [{"schedule": schedule, "duration": "1h"}]});
        world.api.put(
            ES,
            "ns",
            "es",
            with(external_secret("s", "1m", &[remote_key("k")]), "syncWindows", windows),
        );

        let operator = world.start("operator", |_| {}).await;
        world.pass(seconds(65)).await;
        assert_eq!(contents(world.secret("es")), "k=v", "{schedule}");
        let condition = world.api.get(ES, "ns", "es").unwrap()["status"]["conditions"][0].clone();
        assert_eq!(condition["status"], "False", "{schedule}");
        assert!(condition["message"].as_str().unwrap().contains("allows no refresh"), "{condition}");

        world.api.edit(ES, "ns", "es", |es| es["spec"]["refreshPolicy"] = "OnChange".into());
        world.settle().await;
        assert_eq!(world.api.get(ES, "ns", "es").unwrap()["status"]["conditions"][0]["status"], "True");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_renamed_target_is_deleted_only_after_its_successor_exists() {
    let world = World::new();
    world.remote.set("k", "v");
    world.store("s", json!({}));
    world.api.put(ES, "ns", "es", external_secret("s", "1h", &[remote_key("k")]));
    let operator = world.start("operator", |_| {}).await;

    for (text, expected) in [("{{ .absent }}", ["k=v", "-"]), ("{{ .k }}", ["-", "k=v"])] {
        let target = json!({"name": "new", "template": {"data": {"k": text}}});
        world.api.edit(ES, "ns", "es", |object| object["spec"]["target"] = target);
        world.settle().await;
        assert_eq!(["es", "new"].map(|name| contents(world.secret(name))), expected);
    }
    operator.end().await;
}
