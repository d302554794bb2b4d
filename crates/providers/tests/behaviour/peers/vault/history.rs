//! Which deletions destroy the versions of a KV v2 secret.

use coffer_providers::contract::{Leftover, Receipt};
use coffer_sim::mocks::Response;
use serde_json::{Value as Json, json};

use self::Step::{Delete, Person, PersonDeletes, PersonDestroys, Property, Whole};
use super::Server;
use crate::world::{Entry, World, push, push_ref, source};

/// One change of a secret. Each letter is a key.
#[derive(Debug, Clone, Copy)]
enum Step {
    Property(&'static str),
    Whole(&'static str),
    Delete(&'static str),
    Person(&'static str),
    PersonDeletes(u64),
    PersonDestroys(u64),
}

fn data(keys: &str, value: usize) -> Json {
    keys.chars().map(|key| (key.to_string(), value.to_string())).collect()
}

#[tokio::test]
async fn versions_are_destroyed_only_if_pushes_explain_their_keys() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("history", 2);
    let clients = world.open("vault", &server.spec(&world, "history", 2)).await.unwrap();
    let (gone, kept) = (None, Some(Leftover::History));
    let cases: [(&[Step], &str, Option<Leftover>); 12] = [
        (&[Property("a"), Property("a")], "a", gone),
        (&[Property("a"), Property("b"), Property("c"), Delete("a"), Property("b"), Delete("c")], "b", gone),
        (&[Property("a"), Person("ax"), Person("a")], "a", kept),
        (&[Property("a"), Property("b"), Person("abx"), Delete("a"), Person("b")], "b", kept),
        (&[Property("a"), Property("b"), Person("abx"), Person("ab"), Delete("a")], "b", kept),
        (&[Property("a"), Person("ax"), PersonDeletes(2), Property("a")], "a", kept),
        (&[Property("a"), Person("ax"), Person("a"), PersonDestroys(2)], "a", gone),
        (&[Whole("a"), Whole("ab"), Whole("ab"), Whole("c")], "", gone),
        (&[Whole("a"), Person("ax")], "", kept),
        (&[Whole("a"), Person("ax"), Whole("a")], "", kept),
        (&[Whole("a"), Whole("ab"), Person("abx"), Whole("c")], "", kept),
        (&[Whole("a"), Person("ax"), Property("b"), Delete("b")], "", kept),
    ];
    for (index, (steps, last, expected)) in cases.into_iter().enumerate() {
        let key = &format!("case{index}");
        let path = |kind: &str| format!("history/{kind}/{key}");
        let delete = async |property: &str| {
            let entry = Entry::new(&clients, key, property);
            entry.writer.delete_at(&entry.destination).await
        };
        for (value, step) in steps.iter().enumerate() {
            match *step {
                Property(name) => {
                    push(&clients, &push_ref(key, name), value.to_string().as_bytes()).await.unwrap();
                }
                Whole(keys) => {
                    push(&clients, &push_ref(key, ""), data(keys, value).to_string().as_bytes())
                        .await
                        .unwrap();
                }
                Delete(name) => assert_eq!(delete(name).await, Ok(None)),
                Person(keys) => drop(server.put(&path("data"), json!({"data": data(keys, value)}))),
                PersonDeletes(version) => drop(server.put(&path("delete"), json!({"versions": [version]}))),
                PersonDestroys(version) => drop(server.put(&path("destroy"), json!({"versions": [version]}))),
            }
        }
        // A crash can repeat a deletion.
        for _ in 0..2 {
            assert_eq!(delete(last).await, Ok(expected), "{steps:?}");
        }
        assert_eq!(server.get(&path("data")), Json::Null, "{steps:?}");
        assert_eq!(server.get(&path("metadata")).is_object(), expected.is_some(), "{steps:?}");
        assert_eq!(server.get(&(path("data") + "?version=1")).is_object(), expected.is_some(), "{steps:?}");
        // Coffer's own deletion never blocks a later push.
        push(&clients, &push_ref(key, "z"), b"again").await.unwrap();
        assert_eq!(server.get(&path("data"))["data"], json!({"z": "again"}), "{steps:?}");
    }
}

#[tokio::test]
async fn a_property_push_does_not_hide_the_keys_behind_a_deleted_version() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("hidden", 2);
    let clients = world.open("vault", &server.spec(&world, "hidden", 2)).await.unwrap();
    let entry = Entry::new(&clients, "app", "a");
    entry.deliver(b"first").await.unwrap();
    for value in [2, 3, 4] {
        server.put("hidden/data/app", json!({"data": data("ax", value)}));
    }
    server.put("hidden/delete/app", json!({"versions": [3, 4]}));
    let before = server.get("hidden/metadata/app");
    let error = entry.deliver(b"second").await.unwrap_err().to_string();
    assert!(error.contains("vault kv rollback -version=2"), "{error}");
    assert_eq!(server.get("hidden/metadata/app"), before);

    server.put("hidden/undelete/app", json!({"versions": [4]}));
    entry.deliver(b"second").await.unwrap();
    assert_eq!(server.get("hidden/data/app")["data"], json!({"a": "second", "x": "4"}));
}

#[tokio::test]
async fn an_interrupted_deletion_keeps_its_proof() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("interrupted", 2);
    let clients = world.open("vault", &server.spec(&world, "interrupted", 2)).await.unwrap();
    // Each deletion sends at most five requests.
    for position in 0..5 {
        let key = &format!("at{position}");
        let entries = ["a", "b"].map(|property| Entry::new(&clients, key, property));
        for entry in &entries {
            entry.deliver(b"v").await.unwrap();
        }
        for entry in &entries {
            world.network.inject(position..usize::MAX, Ok(Response::new(503, "")));
            assert_ne!(entry.writer.delete_at(&entry.destination).await, Ok(Some(Leftover::History)));
            world.network.reset();
            assert_eq!(entry.writer.delete_at(&entry.destination).await, Ok(None));
        }
        assert_eq!(server.get(&format!("interrupted/metadata/{key}")), Json::Null);
    }
}

#[tokio::test]
async fn a_push_with_version_two_to_a_mount_without_versions_fails() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("unversioned", 1);
    let clients = world.open("vault", &server.spec(&world, "unversioned", 2)).await.unwrap();
    // The retry finds its own value at the wrong path.
    for _ in 0..2 {
        let error = push(&clients, &push_ref("k", "a"), b"1").await.unwrap_err().to_string();
        assert!(error.contains("set version: v1") && error.contains("unversioned/data/k"), "{error}");
    }
    assert!(Entry::new(&clients, "k", "a").inspect(b"1").await.is_err());
}

#[tokio::test]
async fn properties_that_are_pushed_together_make_one_version() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("together", 2);
    let clients = world.open("vault", &server.spec(&world, "together", 2)).await.unwrap();
    let entries = ["a", "b"].map(|property| Entry::new(&clients, "app", property));
    assert!(entries[0].writer.joins_properties());
    for version in [1, 2] {
        let secret = source(version.to_string().as_bytes());
        entries[0].writer.push_properties(&entries.each_ref().map(|it| it.push(&secret))).await.unwrap();
        let stored = server.get("together/data/app");
        assert_eq!(
            (&stored["data"], &stored["metadata"]["version"]),
            (&data("ab", version), &json!(version))
        );
    }
}

#[tokio::test]
async fn properties_that_are_retracted_together_make_at_most_one_version() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("retracted", 2);
    let clients = world.open("vault", &server.spec(&world, "retracted", 2)).await.unwrap();
    for (key, moved, versions, retracted, rest, version) in [
        ("new", true, 1, 3, Json::Null, Json::Null),
        ("rotated", true, 2, 3, data("abc", 2), json!(2)),
        ("removed", false, 2, 3, Json::Null, Json::Null),
        ("shared", true, 2, 2, data("c", 2), json!(3)),
    ] {
        let entries = ["a", "b", "c"].map(|property| Entry::new(&clients, key, property));
        let writer = &entries[0].writer;
        for value in 1..=versions {
            let secret = source(value.to_string().as_bytes());
            writer.push_properties(&entries.each_ref().map(|it| it.push(&secret))).await.unwrap();
        }
        let mut receipts = Vec::new();
        for entry in &entries[..retracted] {
            let mut receipt = Receipt::new(entry.address().await.unwrap(), entry.destination.clone());
            receipt.moved = moved;
            receipts.push(receipt);
        }
        let left = (key == "rotated").then_some(Leftover::Irrecoverable);
        if moved {
            assert_eq!(
                writer.keeps_last_of(key, &["a", "b", "c"][..retracted]).await,
                Ok(left.is_some()),
                "{key}"
            );
        }
        assert_eq!(writer.retract_properties(&receipts).await, Ok(left), "{key}");
        assert_eq!(server.get(&format!("retracted/data/{key}"))["data"], rest, "{key}");
        assert_eq!(server.get(&format!("retracted/metadata/{key}"))["current_version"], version, "{key}");
    }
}

#[tokio::test]
async fn the_key_of_the_marker_cannot_be_pushed_without_versions() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("marker", 1);
    let clients = world.open("vault", &server.spec(&world, "marker", 1)).await.unwrap();
    let error = push(&clients, &push_ref("k", "custom_metadata"), b"1").await.unwrap_err().to_string();
    assert!(error.contains("KV v1 keeps the marker"), "{error}");
}
