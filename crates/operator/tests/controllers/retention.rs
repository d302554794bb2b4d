//! Nothing irreplaceable is dropped, and the number of its copies is bounded.

use std::collections::BTreeSet;

use coffer_types::time::{Clock as _, rfc3339};
use serde_json::{Value as Json, json};

use crate::target_world::{SYNCED, apply, fixture, hand_made, reading, rotating, state};
use crate::world::{ES, SECRETS, World, contents, data, encode, external_secret, remote_key, seconds, with};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

fn current(world: &World) -> String {
    world.secret("es").unwrap()["password"].clone()
}

/// The values in all copies.
fn copied(world: &World) -> BTreeSet<String> {
    let copies = world
        .api
        .all(SECRETS)
        .into_iter()
        .filter(|it| it["metadata"]["labels"]["coffer.dev/internal"] == "replaced");
    copies.flat_map(|it| data(&it).into_values()).collect()
}

/// Requests `count` new passwords, ten minutes apart, and returns the replaced ones.
async fn replace(world: &World, count: usize) -> Vec<String> {
    let mut replaced = Vec::new();
    for _ in 0..count {
        world.pass(seconds(600)).await;
        replaced.push(current(world));
        let now = rfc3339(world.clock.now());
        world.api.edit(ES, "ns", "es", |it| it["metadata"]["annotations"]["force-sync"] = now.into());
        world.pass(seconds(1)).await;
    }
    replaced
}

/// Starts a pod that reads the target into variables.
fn start_pod(world: &World, name: &str) {
    let container = json!({"name": "app", "envFrom": [{"secretRef": {"name": "es"}}]});
    world.api.put("pods", "ns", name, json!({"spec": {"nodeName": "node", "containers": [container]}}));
    let status = json!({"name": "app", "state": {"running": {"startedAt": rfc3339(world.clock.now())}}});
    world.api.edit("pods", "ns", name, |it| {
        it["status"] = json!({"phase": "Running", "containerStatuses": [status]})
    });
}

fn on_request() -> Json {
    with(rotating(json!({})), "refreshInterval", json!("8760h"))
}

#[tokio::test]
async fn a_password_is_copied_when_it_is_due_is_requested_or_its_target_is_deleted() {
    for trigger in ["due", "requested", "deleted"] {
        let world = fixture();
        let operator = world.start("operator", |_| {}).await;
        apply(&world, "es", &rotating(json!({}))).await;
        let before = current(&world);

        match trigger {
            "due" => world.pass(seconds(HOUR)).await,
            "requested" => drop(replace(&world, 1).await),
            _ => world.api.delete_object(SECRETS, "ns", "es"),
        }
        world.pass(seconds(5)).await;
        assert!(current(&world) != before && copied(&world) == [before].into(), "{trigger}");
        assert!(world.events("es").contains("Secret es.replaced has the earlier values"), "{trigger}");
        operator.end().await;
    }
}

#[tokio::test]
async fn a_week_of_hourly_passwords_leaves_the_first_the_latest_four_and_those_of_running_containers() {
    let world = fixture();
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &rotating(json!({}))).await;

    let mut all = vec![current(&world)];
    let mut needed = BTreeSet::from([current(&world)]);
    for step in 1..=7 * 24 * 2 {
        world.pass(seconds(HOUR / 2)).await;
        all.push(current(&world));
        if [20, 100, 200].contains(&step) {
            start_pod(&world, &format!("web-{step}"));
            needed.insert(current(&world));
        }
    }

    all.dedup();
    needed.extend(all.iter().rev().skip(1).take(4).cloned());
    assert!(167 < all.len() && state(&world, "es") == SYNCED, "no refresh is withheld");
    assert!(
        copied(&world) == needed,
        "{} values are copied, and {} needed",
        copied(&world).len(),
        needed.len()
    );
    assert_eq!(world.api.count(SECRETS, "ns"), 2 + 8);
    operator.end().await;
}

#[tokio::test]
async fn a_copy_lasts_seven_days_beyond_its_container_or_its_target() {
    let world = fixture();
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &on_request()).await;
    let first = replace(&world, 1).await.remove(0);
    world.pass(seconds(300)).await;
    start_pod(&world, "web");
    let held = replace(&world, 8).await.remove(0);

    world.pass(seconds(30 * DAY)).await;
    assert_eq!(copied(&world).len(), 6);
    world.api.delete_object("pods", "ns", "web");
    world.pass(seconds(7 * DAY)).await;
    assert!(copied(&world).contains(&held));
    world.pass(seconds(DAY + 60)).await;
    assert!(!copied(&world).contains(&held) && copied(&world).contains(&first));

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(7 * DAY - 60)).await;
    assert_eq!(copied(&world).len(), 5);
    world.pass(seconds(120)).await;
    assert_eq!(world.api.count(SECRETS, "ns"), 0);
    operator.end().await;
}

#[tokio::test]
async fn a_copy_without_its_date_stays_and_one_of_0_1_2_keeps_its_date() {
    let world = fixture();
    let end = rfc3339(world.clock.now() + seconds(DAY));
    let metadata = json!({"labels": {"coffer.dev/internal": "replaced"}, "annotations": {"coffer.dev/delete-after": end}});
    world.api.put(
        SECRETS,
        "ns",
        "es.replaced",
        json!({"metadata": metadata, "data": {"k": encode("of 0.1.2")}}),
    );
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &on_request()).await;

    let pinned = replace(&world, 2).await.remove(1);
    world.api.edit(SECRETS, "ns", "es.replaced", |it| {
        it["metadata"]["annotations"].as_object_mut().unwrap().remove("coffer.dev/delete-after");
    });
    replace(&world, 8).await;
    assert!(copied(&world).contains("of 0.1.2"));

    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(9 * DAY)).await;
    assert!(copied(&world) == [pinned].into());
    operator.end().await;
}

#[tokio::test]
async fn a_key_that_a_sync_removes_is_copied_unless_its_value_stays() {
    for (remote, expected) in [
        (json!({"user": "app"}), "password=old user=app"),
        (json!({"user": "app", "password": ""}), "password=old user=app"),
        (json!({"user": "app", "password": "new"}), "-"),
        (json!({"user": "app", "renamed": "old"}), "-"),
    ] {
        let world = fixture();
        world.remote.set("db", &json!({"user": "app", "password": "old"}).to_string());
        let operator = world.start("operator", |_| {}).await;
        let extracting =
            with(external_secret("s", "1h", &[]), "dataFrom", json!([{"extract": {"key": "db"}}]));
        apply(&world, "es", &extracting).await;

        world.remote.set("db", &remote.to_string());
        world.pass(seconds(HOUR)).await;
        assert_eq!(
            (json!(world.secret("es")), contents(world.secret("es.replaced"))),
            (remote, expected.to_owned())
        );
        operator.end().await;
    }
}

#[tokio::test]
async fn hourly_passwords_do_not_push_out_a_removed_key() {
    let world = fixture();
    world.remote.set("db", r#"{"user": "app", "token": "precious"}"#);
    let mut object = rotating(json!({}));
    object["spec"]["secretStoreRef"] = json!({"name": "s"});
    object["spec"]["dataFrom"].as_array_mut().unwrap().push(json!({"extract": {"key": "db"}}));
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &object).await;

    // The copy of the first password has the token too.
    world.pass(seconds(2 * HOUR)).await;
    world.remote.set("db", r#"{"user": "app", "token": "later"}"#);
    world.pass(seconds(2 * HOUR)).await;
    world.remote.set("db", r#"{"user": "app"}"#);
    world.pass(seconds(2 * DAY)).await;
    assert!(copied(&world).contains("later") && !world.secret("es").unwrap().contains_key("token"));
    operator.end().await;
}

#[tokio::test]
async fn an_entry_that_an_edit_removes_is_copied() {
    let world = fixture();
    world.remote.set("other", "w");
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &external_secret("s", "1h", &[remote_key("k"), remote_key("other")])).await;
    apply(&world, "es", &reading(json!({}))).await;
    assert_eq!(["es", "es.replaced"].map(|it| contents(world.secret(it))), ["k=v", "k=v other=w"]);
    operator.end().await;
}

#[tokio::test]
async fn a_secret_that_its_owner_has_created_goes_without_a_copy() {
    let world = fixture();
    let operator = world.start("operator", |_| {}).await;
    apply(&world, "es", &reading(json!({}))).await;
    world.api.delete_object(ES, "ns", "es");
    world.pass_collecting(seconds(5)).await;
    assert_eq!(world.api.count(SECRETS, "ns"), 0);
    operator.end().await;
}

#[tokio::test]
async fn the_requests_that_0_1_2_has_recorded_cause_no_write() {
    let world = fixture();
    let mut object = on_request();
    object["metadata"]["annotations"] = json!({"example.com/owner": "shop"});
    world.api.put(ES, "ns", "es", object);
    world.start("operator", |_| {}).await.end().await;

    let digest = &coffer_model::hash::text_hash("example.com/owner=shop")[..16];
    let record = world.secret("es.generated").unwrap()["v1.json"]
        .replace(r#""requests":[]"#, &format!(r#""requests":["{digest}"]"#));
    assert!(record.contains(digest));
    world.api.edit(SECRETS, "ns", "es.generated", |it| it["data"]["v1.json"] = encode(&record).into());

    let before = world.api.all(SECRETS);
    let operator = world.start("operator", |_| {}).await;
    world.pass(seconds(60)).await;
    assert!(world.api.all(SECRETS) == before);
    operator.end().await;
}

mod slow {
    use super::*;

    #[tokio::test]
    async fn an_adopted_secret_is_copied_before_it_can_go_with_its_owner() {
        // An earlier release, or ESO, has adopted a Secret without a copy.
        for was_adopted_earlier in [false, true] {
            let world = fixture();
            hand_made(&world, "es", &["k"]);
            let operator = world.start("operator", |_| {}).await;
            apply(&world, "es", &reading(json!({"immutable": true}))).await;
            world.pass(seconds(30 * DAY)).await;

            let doomed = if was_adopted_earlier { "es.replaced" } else { "es" };
            if was_adopted_earlier {
                world.api.delete_object(SECRETS, "ns", doomed);
            }
            world.api.delete_object(ES, "ns", "es");
            // A foreground deletion takes the target before the operator sees anything.
            if !was_adopted_earlier {
                world.api.delete_object(SECRETS, "ns", doomed);
            }
            world.pass_collecting(seconds(6 * DAY)).await;
            assert_eq!(["es", "es.replaced"].map(|it| contents(world.secret(it))), ["-", "k=by hand"]);
            operator.end().await;
        }
    }
}
