//! An edit that ESO would apply is applied here too, and replaces no more values than it has to.

use serde_json::{Value as Json, json};

use crate::generators::Tokens;
use crate::world::{ES, World, external_secret, generated, remote_key, seconds, with};

fn templated(object: Json, data: Json) -> Json {
    with(object, "target", json!({"deletionPolicy": "Merge", "template": {"data": data}}))
}

async fn edit_template(world: &World, data: Json) {
    world.api.edit(ES, "ns", "app", |it| it["spec"]["target"]["template"]["data"] = data);
    world.pass(seconds(10)).await;
}

#[tokio::test]
async fn only_an_edited_generator_issues_again_at_the_next_refresh() {
    let mut world = World::new();
    Tokens::install(&mut world);
    world.api.put("tokens", "ns", "g", json!({"spec": {}}));
    world.api.put(ES, "ns", "app", templated(generated("Token", "g", "24h"), json!({"a": "{{ .token }}"})));
    let _operator = world.start("operator", |_| {}).await;
    let first = world.secret("app").unwrap()["a"].clone();

    edit_template(&world, json!({"b": "{{ .token }}"})).await;
    assert_eq!(world.secret("app").unwrap()["b"], first);

    world.api.put("tokens", "ns", "g", json!({"spec": {"server": "other"}}));
    edit_template(&world, json!({"c": "{{ .token }}"})).await;
    assert_ne!(world.secret("app").unwrap()["c"], first);
}

#[tokio::test]
async fn a_password_gains_a_key_and_keeps_the_other() {
    let world = World::new();
    world.api.put("passwords", "ns", "p", json!({"spec": {"secretKeys": ["db"]}}));
    world.api.put(ES, "ns", "app", templated(generated("Password", "p", "24h"), json!({"db": "{{ .db }}"})));
    let _operator = world.start("operator", |_| {}).await;
    let before = world.secret("app").unwrap();

    world.api.put("passwords", "ns", "p", json!({"spec": {"secretKeys": ["db", "cache"]}}));
    edit_template(&world, json!({"db": "{{ .db }}", "cache": "{{ .cache }}"})).await;
    let after = world.secret("app").unwrap();
    assert!(after["db"] == before["db"] && after["cache"] != after["db"]);
}

#[tokio::test]
async fn a_source_that_never_existed_holds_no_edit_of_the_template() {
    let world = World::new();
    world.store("store", json!({}));
    world.remote.set("key", "one");
    let object = external_secret(
        "store",
        "1h",
        &[remote_key("key").as_key("password"), remote_key("absent").as_key("optional")],
    );
    world.api.put(ES, "ns", "app", templated(object, json!({"url": "{{ .password }}@postgres", "old": "x"})));
    let _operator = world.start("operator", |_| {}).await;

    edit_template(&world, json!({"url": "{{ .password }}@db"})).await;
    assert_eq!(world.secret("app").unwrap(), [("url".to_owned(), "one@db".to_owned())].into());
}

#[tokio::test]
async fn a_salted_hash_stays_while_its_password_does() {
    let world = World::new();
    world.store("store", json!({}));
    world.remote.set("key", "one");
    let data = json!({"auth": r#"{{ htpasswd "admin" .password }}"#, "hash": "{{ bcrypt .password }}"});
    world.api.put(
        ES,
        "ns",
        "app",
        templated(external_secret("store", "1m", &[remote_key("key").as_key("password")]), data),
    );
    let _operator = world.start("operator", |_| {}).await;
    // The hashes are computed on another thread.
    let refreshed_after = async |earlier: Json| loop {
        let time = world.api.get(ES, "ns", "app").unwrap()["status"]["refreshTime"].take();
        if time != earlier {
            return (time, world.secret("app").unwrap());
        }
        world.settle().await;
    };
    let (time, first) = refreshed_after(Json::Null).await;

    world.pass(seconds(61)).await;
    let (time, second) = refreshed_after(time).await;
    assert_eq!(second, first);

    world.remote.set("key", "two");
    world.pass(seconds(61)).await;
    let (_, third) = refreshed_after(time).await;
    assert!(third["auth"] != first["auth"] && third["hash"] != first["hash"]);
}
