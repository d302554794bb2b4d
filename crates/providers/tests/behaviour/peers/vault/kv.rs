//! Paths, searches and writes.

use coffer_providers::contract::{Clients, Find, Found, ProviderError};
use coffer_sim::mocks::Response;
use serde_json::json;

use super::Server;
use crate::world::{Entry, World, push, push_ref, read, remote_ref, shown, strings};

async fn engine(world: &World, server: &Server, mount: &str, keys: &[&str]) -> Clients {
    server.mount(mount, 2);
    for key in keys {
        server.put(&format!("{mount}/data/{key}"), json!({"data": {"at": key}}));
    }
    world.open("vault", &server.spec(world, mount, 2)).await.unwrap()
}

#[tokio::test]
async fn paths_are_cleaned_and_escaped_once() {
    let (world, server) = (World::default(), Server::shared());
    engine(&world, &server, "paths", &["dev/config", "aA", "a%2541"]).await;
    for provider in ["vault", "openBao"] {
        for mount in ["paths", "paths/", "/paths"] {
            let clients = world.open(provider, &server.spec(&world, mount, 2)).await.unwrap();
            for key in ["/dev/config", "dev//config", "dev/config/", "./dev/x/../config"] {
                assert_eq!(read(&clients, key, "at").await.unwrap(), "dev/config", "{mount} {key}");
            }
            assert_eq!(read(&clients, "a%41", "at").await.unwrap(), "a%2541");
        }
    }
}

#[tokio::test]
async fn only_a_missing_or_deleted_secret_is_absent() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "absent", &["kept", "deleted"]).await;
    server.call("DELETE", "absent/data/deleted", &json!({})).unwrap();
    assert_eq!(read(&clients, "deleted", "").await, Err(ProviderError::not_found()));
    for (provider, mount, version, key) in [
        ("vault", "unmounted", 2, "kept"),
        ("vault", "absent", 1, "kept"),
        ("openBao", "unmounted", 2, "kept"),
    ] {
        let clients = world.open(provider, &server.spec(&world, mount, version)).await.unwrap();
        let error = clients.reader.get_secret_map(&remote_ref(key, "")).await.unwrap_err();
        assert!(error.to_string().contains("404"), "{provider} {mount}: {error}");
    }
    for (status, body) in [(200, "{}"), (200, r#"{"data":null}"#), (204, ""), (404, r#"{"data":{}}"#)] {
        world.network.inject(0..usize::MAX, Ok(Response::new(status, body)));
        assert_ne!(read(&clients, "kept", "").await.unwrap_err(), ProviderError::not_found(), "{body}");
        assert_ne!(
            clients.reader.get_all_secrets(&Find::default()).await.unwrap_err(),
            ProviderError::not_found()
        );
    }
}

#[tokio::test]
async fn find_keeps_the_spelling_of_its_path_and_matches_tags() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "find", &["tree/one", "tree/sub/two", "other"]).await;
    server.put("find/metadata/tree/one", json!({"custom_metadata": {"team": "a&b"}}));
    let keys = async |find| Vec::from_iter(clients.reader.get_all_secrets(&find).await.unwrap().into_keys());
    let below =
        |path: &str| Find { path: Some(path.to_owned()), name: Some(".".to_owned()), ..Find::default() };
    assert_eq!(keys(below("tree")).await, ["tree/one", "tree/sub/two"]);
    assert_eq!(keys(below("tree/")).await, ["tree//one", "tree//sub/two"]);
    assert_eq!(keys(Find { tags: strings(&[("team", "a&b")]), ..Find::default() }).await, ["tree/one"]);
    let mut metadata = remote_ref("tree/one", "");
    metadata.remote.metadata = true;
    assert_eq!(shown(&clients.reader.get_secret_map(&metadata).await.unwrap())["team"], "a&b");
}

#[tokio::test]
async fn pushes_keep_other_properties_and_skip_unchanged_values() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "push", &[]).await;
    server.put("push/config", json!({"cas_required": true}));
    let original = r#"{"id":12345,"nested":{"a":1}}"#;
    for (property, value) in [("", original), ("", original), ("extra", "<x>"), ("extra", "<x>")] {
        push(&clients, &push_ref("app", property), value.as_bytes()).await.unwrap();
    }
    let metadata = server.get("push/metadata/app");
    assert_eq!(metadata["current_version"], 2);
    assert_eq!(metadata["custom_metadata"], json!({"managed-by": "external-secrets"}));
    let error = push(&clients, &push_ref("app", "id"), b"x").await.unwrap_err();
    assert_eq!(error.to_string(), "error converting id to string");
    clients.writer.as_ref().unwrap().delete(&push_ref("app", "extra")).await.unwrap();
    assert_eq!(server.get("push/data/app")["data"], json!({"id": 12345, "nested": {"a": 1}}));

    server.call("DELETE", "push/data/app", &json!({})).unwrap();
    push(&clients, &push_ref("app", ""), br#"{"again":"x"}"#).await.unwrap();
    assert_eq!(read(&clients, "app", "").await.unwrap(), r#"{"again":"x"}"#);
}

#[tokio::test]
async fn one_redirect_is_followed_unless_it_drops_tls() {
    let (world, server) = (World::default(), Server::shared());
    for (host, target) in
        [("standby.test", server.url.clone()), ("far.test", "http://standby.test".to_owned())]
    {
        world.network.route(host, move |request| {
            Response::new(307, "").header("location", &format!("{target}{}", request.uri().path()))
        });
    }
    let through = async |url: &str| {
        let mut spec = server.spec(&world, "login", 1);
        spec["server"] = url.into();
        read(&world.open("vault", &spec).await.unwrap(), "proof", "value")
            .await
            .map_err(|error| error.to_string())
    };
    assert_eq!(through("http://standby.test").await.unwrap(), "logged in");
    assert!(through("https://standby.test").await.unwrap_err().contains("downgrade"));
    assert!(through("http://far.test").await.unwrap_err().contains("307"));
}

#[tokio::test]
async fn a_foreign_secret_stays_foreign_when_its_newest_version_is_deleted() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "soft", &["db", "db"]).await;
    server.call("DELETE", "soft/data/db", &json!({})).unwrap();
    let before = server.get("soft/metadata/db");
    for property in ["", "at"] {
        let entry = Entry::new(&clients, "db", property);
        assert_eq!(entry.inspect(b"{}").await, Ok(Found::Foreign));
        assert_eq!(entry.writer.lacks_value(&entry.destination).await, Ok(true));
        assert_eq!(
            entry.deliver(b"{}").await.unwrap_err().to_string(),
            "secret not managed by external-secrets; to hand \"db\" over, add managed-by=external-secrets to its \
             tags, labels or custom metadata, or else use another remote key"
        );
        entry.writer.delete_at(&entry.destination).await.unwrap();
    }
    assert_eq!(server.get("soft/metadata/db"), before);
}

#[tokio::test]
async fn a_key_that_repeats_the_mount_marks_and_deletes_its_own_secret() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "again", &["again/db", "old"]).await;
    server.put("again/metadata/db", json!({"custom_metadata": {"team": "a"}}));
    let entry = Entry::new(&clients, "again/db", "at");
    let receipt = entry.deliver(b"v").await.unwrap();
    assert_eq!(Entry::new(&clients, "/db/", "at").address().await.unwrap(), receipt.address);
    assert_eq!(
        server.get("again/metadata/db")["custom_metadata"],
        json!({"team": "a", "managed-by": "external-secrets"})
    );
    entry.writer.retract(&receipt).await.unwrap();
    assert_eq!(server.get("again/data/again/db")["data"], json!({"at": "again/db"}));

    // This is where ESO puts the marker for such a key.
    server.put("again/metadata/again/old", json!({"custom_metadata": {"managed-by": "external-secrets"}}));
    let entry = Entry::new(&clients, "again/old", "at");
    assert_eq!(entry.inspect(b"old").await, Ok(Found::Marked { equal: true }));
    entry.writer.retract(&entry.deliver(b"new").await.unwrap()).await.unwrap();
    assert_eq!(read(&clients, "old", "").await, Err(ProviderError::not_found()));
}

#[tokio::test]
async fn addresses_have_the_namespace_and_no_user_information() {
    let world = World::default();
    let address = async |server: &str, namespace: &str, path: &str| {
        let spec = json!({"server": server, "namespace": namespace, "path": path});
        let clients = world.open("vault", &spec).await.unwrap();
        Entry::new(&clients, "db", "").address().await.unwrap().to_string()
    };
    for (server, namespace, path) in
        [("https://ada:word@Vault.test:443/", "/team/", "kv/"), ("https://vault.test", "", "team/kv")]
    {
        assert_eq!(address(server, namespace, path).await, "team/kv/data/db at vault https://vault.test");
    }
}

#[tokio::test]
async fn vaults_412_is_retried_on_every_request_of_a_push() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "lagging", &[]).await;
    let remote = push_ref("db", "at");
    push(&clients, &remote, b"created").await.unwrap();
    world.network.reset();
    push(&clients, &remote, b"updated").await.unwrap();
    for position in 0..world.network.reset().len() {
        let value = format!("value-{position}");
        world.network.inject(position..position + 1, Ok(Response::new(412, "")));
        assert_eq!(push(&clients, &remote, value.as_bytes()).await, Ok(()), "{position}");
        assert_eq!(server.get("lagging/data/db")["data"]["at"], value);
    }
}

#[tokio::test]
async fn a_number_that_the_server_spells_differently_makes_no_further_version() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "numbers", &[]).await;
    let value = br#"{"ratio":1.0,"nested":[0.10,1e2],"id":1234567890}"#;
    let rounded = push(&clients, &push_ref("app", ""), br#"{"id":1234567890123456789}"#).await;
    assert!(rounded.unwrap_err().to_string().contains("would round"));
    for _ in 0..2 {
        push(&clients, &push_ref("app", ""), value).await.unwrap();
    }
    assert_eq!(server.get("numbers/metadata/app")["current_version"], 1);
    let entry = Entry::new(&clients, "app", "");
    assert_eq!(entry.inspect(value).await, Ok(Found::Marked { equal: true }));
    assert_eq!(entry.inspect(br#"{"ratio":1.5}"#).await, Ok(Found::Marked { equal: false }));
}

#[tokio::test]
async fn a_dotted_property_hides_no_nested_value() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "dotted", &[]).await;
    push(&clients, &push_ref("app", ""), br#"{"db":{"password":"real"}}"#).await.unwrap();
    let error = push(&clients, &push_ref("app", "db.password"), b"other").await.unwrap_err();
    assert!(error.to_string().contains("would hide"), "{error}");
    push(&clients, &push_ref("app", "db.user"), b"app").await.unwrap();
    assert_eq!(read(&clients, "app", "db.password").await.unwrap(), "real");
}

#[tokio::test]
async fn a_mount_of_the_other_version_has_no_absent_secrets() {
    let (world, server) = (World::default(), Server::shared());
    server.mount("rebuilt", 1);
    server.put("rebuilt/db", json!({"k": "v"}));
    let clients = world.open("vault", &server.spec(&world, "rebuilt", 2)).await.unwrap();
    let error = read(&clients, "db", "k").await.unwrap_err();
    assert!(error.to_string().contains("the mount is KV v1"), "{error}");
    let find = coffer_providers::contract::Find { name: Some(".*".to_owned()), ..Default::default() };
    let error = clients.reader.get_all_secrets(&find).await.err().unwrap();
    assert!(error.to_string().contains("the mount is KV v1"), "{error}");
    for (status, is_absent) in [(404, true), (503, false)] {
        world.network.inject(1..usize::MAX, Ok(Response::new(status, "proxy")));
        assert_eq!(read(&clients, "db", "k").await == Err(ProviderError::not_found()), is_absent, "{status}");
    }
}

#[tokio::test]
async fn the_metadata_of_a_missing_key_is_absent_unless_the_mount_has_another_version() {
    let (world, server) = (World::default(), Server::shared());
    for (mount, version) in [("tagged", 2), ("untagged", 1)] {
        server.mount(mount, version);
        let clients = world.open("vault", &server.spec(&world, mount, 2)).await.unwrap();
        let mut reference = remote_ref("missing", "");
        reference.remote.metadata = true;
        let error = clients.reader.get_secret(&reference).await.map(drop).unwrap_err();
        assert!(!error.is_not_found());
        assert_eq!(error.for_optional_read().is_not_found(), version == 2);
    }
}

#[tokio::test]
async fn metadata_and_searches_follow_a_key_that_repeats_the_mount() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "twice", &["app/db", "twice/app/db"]).await;
    server.put("twice/metadata/app/db", json!({"custom_metadata": {"team": "a"}}));
    let mut metadata = remote_ref("twice/app/db", "");
    metadata.remote.metadata = true;
    assert_eq!(shown(&clients.reader.get_secret_map(&metadata).await.unwrap())["team"], "a");

    let found = async |find| shown(&clients.reader.get_all_secrets(&find).await.unwrap());
    let (outer, inner) = (r#"{"at":"app/db"}"#, r#"{"at":"twice/app/db"}"#);
    let below =
        Find { path: Some("twice/app".to_owned()), tags: strings(&[("team", "a")]), ..Find::default() };
    assert_eq!(found(below).await, json!({"twice/app/db": outer}));
    // A folder with the name of the mount has secrets of its own.
    assert_eq!(found(Find::default()).await, json!({"app/db": outer, "twice/app/db": inner}));
}

#[tokio::test]
async fn open_bao_reads_paths_and_metadata_and_searches_subfolders_by_tags() {
    let (world, server) = (World::default(), Server::shared());
    engine(&world, &server, "bao-tags", &["app/one", "app/two", "app/sub/three"]).await;
    let clients = world.open("openBao", &server.spec(&world, "bao-tags", 2)).await.unwrap();
    push(&clients, &push_ref("app/pushed", ""), br#"{"db":{"user":"ada"}}"#).await.unwrap();
    assert_eq!(read(&clients, "app/pushed", "db.user").await.unwrap(), "ada");
    let mut metadata = remote_ref("app/pushed", "");
    metadata.remote.metadata = true;
    assert_eq!(
        shown(&clients.reader.get_secret_map(&metadata).await.unwrap())["managed-by"],
        "external-secrets"
    );

    let keys = async |tags| {
        let find = Find { path: Some("app".to_owned()), tags: strings(tags), ..Find::default() };
        Vec::from_iter(clients.reader.get_all_secrets(&find).await.unwrap().into_keys())
    };
    assert_eq!(keys(&[]).await, ["one", "pushed", "sub/three", "two"]);
    assert_eq!(keys(&[("managed-by", "external-secrets")]).await, ["pushed"]);
}

#[tokio::test]
async fn a_push_fails_before_kv_v2_rounds_a_number() {
    let (world, server) = (World::default(), Server::shared());
    let clients = engine(&world, &server, "digits", &[]).await;
    for (value, is_kept) in [
        (r#"{"a":[{"id":12345678901234567891}]}"#, false),
        (r#"{"a":0.12345678901234567891}"#, false),
        (r#"{"a":"12345678901234567891","b":-1.50,"c":1e30}"#, true),
    ] {
        assert_eq!(push(&clients, &push_ref("app", ""), value.as_bytes()).await.is_ok(), is_kept, "{value}");
        assert_eq!(read(&clients, "app", "").await.is_ok(), is_kept, "{value}");
    }
}
