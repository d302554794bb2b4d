//! The AccessKey generator against prepared responses. `conformance rotate access-keys` has the real servers.

use std::collections::VecDeque;

use coffer_providers::contract::{OpenSessions, SecretMap};
use coffer_providers::registry;
use coffer_sim::mocks::{Mock, MockServer, Request, Response};
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};

use crate::world::{WithSpec as _, World};

struct Script(VecDeque<Response>);

impl Mock for Script {
    fn respond(&mut self, _: &Request) -> Option<Response> {
        self.0.pop_front()
    }
}

fn store(world: &World, responses: Vec<Response>) -> (MockServer<Script>, Json) {
    let server = MockServer::http(Script(responses.into()));
    let key = json!({
        "accessKeyIDSecretRef": world.secret("id", "value", "ADMIN-KEY"),
        "secretAccessKeySecretRef": world.secret("secret", "value", "canary"),
    });
    let spec =
        json!({"user": "shop", "endpoint": server.url(), "auth": {"secretRef": key}, "retireOriginal": true});
    (server, spec)
}

fn result(action: &str, content: &str) -> Response {
    Response::new(200, format!("<Response><{action}Result>{content}</{action}Result></Response>"))
}

fn error(code: &str) -> Response {
    Response::new(403, format!("<Error><Code>{code}</Code></Error>"))
}

/// Keys that have just been created, each with its status.
fn list(keys: &[(&str, &str)]) -> Response {
    let now = World::default().clock.now();
    let members = keys.iter().map(|(id, status)| {
        format!("<member><AccessKeyId>{id}</AccessKeyId><Status>{status}</Status><CreateDate>{now}</CreateDate></member>")
    });
    result(
        "ListAccessKeys",
        &format!("<AccessKeyMetadata>{}</AccessKeyMetadata>", String::from_iter(members)),
    )
}

#[tokio::test]
async fn an_issue_deletes_only_an_inactive_key_whose_place_it_needs() {
    let world = World::default();
    let key =
        "<AccessKey><AccessKeyId>new</AccessKeyId><SecretAccessKey>canary</SecretAccessKey></AccessKey>";
    for (keys, expected) in [
        (&[("a", "Inactive")][..], &[][..]),
        (&[("a", "Active"), ("b", "Active")], &[]),
        (&[("a", "Active"), ("b", "Inactive")], &["b"]),
        (&[("a", "Inactive"), ("b", "Inactive")], &["a"]),
    ] {
        let (server, spec) =
            store(&world, vec![list(keys), result("CreateAccessKey", key), result("CreateAccessKey", key)]);
        let issued = registry::generator("AccessKey").unwrap().issue(&spec, &world.context()).await.unwrap();
        assert_eq!(issued.state, Some(json!({"id": "new"})));

        let bodies = Vec::from_iter(
            server.requests().iter().map(|it| String::from_utf8_lossy(&it.request.body).into_owned()),
        );
        let deleted = bodies.iter().filter(|it| it.contains("Delete")).filter_map(|it| it.rsplit('=').next());
        assert_eq!(Vec::from_iter(deleted), expected);
    }
}

#[tokio::test]
async fn only_a_key_that_is_listed_as_inactive_is_revoked() {
    let world = World::default();
    for (listed, is_revoked) in [
        (list(&[("a", "Inactive")]), true),
        (list(&[("a", "Active")]), false),
        (list(&[]), false),
        (error("NoSuchEntity"), false),
    ] {
        let (_server, spec) = store(&world, vec![result("UpdateAccessKey", ""), listed]);
        let generator = registry::generator("AccessKey").unwrap();
        assert_eq!(
            generator
                .parse(&spec)
                .unwrap()
                .capabilities()
                .revoke
                .unwrap()
                .revoke(&json!({"id": "a"}), OpenSessions::Keep, &world.context())
                .await
                .is_ok(),
            is_revoked
        );
    }
}

#[tokio::test]
async fn a_check_needs_a_clear_response_and_waits_for_a_new_key() {
    let world = World::default();
    let values = SecretMap::from(
        ["access_key_id", "secret_access_key"].map(|key| (key.to_owned(), "a".to_owned().into())),
    );
    for (responses, expected) in [
        (vec![Response::new(200, "<html>")], "Unreachable"),
        (vec![error("AccessDenied"), error("AccessDenied")], "Unreachable"),
        (vec![error("AccessDenied"), error("SignatureDoesNotMatch")], "Accepted"),
        (vec![error("InvalidAccessKeyId"), list(&[("a", "Inactive")])], "Rejected"),
        (
            vec![error("InvalidAccessKeyId"), list(&[("a", "Active")]), result("ListAllMyBuckets", "")],
            "Accepted",
        ),
    ] {
        let (_server, spec) = store(&world, responses);
        let outcome = registry::generator("AccessKey")
            .unwrap()
            .parse(&spec)
            .unwrap()
            .capabilities()
            .check_login
            .unwrap()
            .check_login(&values, &world.context())
            .await;
        let outcome = format!("{:?}", outcome.unwrap());
        assert!(outcome.starts_with(expected), "{outcome}");
    }
}

#[tokio::test]
async fn the_original_is_in_the_target_and_is_not_the_administrators() {
    let world = World::default();
    for (text, expected) in
        [("id = TEAM-KEY", Some(json!({"id": "TEAM-KEY"}))), ("ADMIN-KEY", None), ("", None)]
    {
        let (_server, spec) = store(&world, vec![list(&[("ADMIN-KEY", "Active"), ("TEAM-KEY", "Active")])]);
        let target = SecretMap::from([("credentials".to_owned(), text.to_owned().into())]);
        let original = registry::generator("AccessKey")
            .unwrap()
            .parse(&spec)
            .unwrap()
            .capabilities()
            .find_original
            .unwrap()
            .original(&target, &world.context())
            .await;
        assert_eq!(original.unwrap().and_then(|it| it.state), expected);
    }
}

#[tokio::test]
async fn a_truncated_list_is_read_for_up_to_twenty_pages() {
    let world = World::default();
    for (truncated, is_revoked) in [(19, true), (20, false)] {
        let page = |number| {
            result("ListAccessKeys", &format!("<IsTruncated>true</IsTruncated><Marker>m{number}</Marker>"))
        };
        let mut responses = vec![result("UpdateAccessKey", "")];
        responses.extend((0..truncated).map(page));
        responses.push(list(&[("a", "Inactive")]));
        let (server, spec) = store(&world, responses);

        let generator = registry::generator("AccessKey").unwrap();
        assert_eq!(
            generator
                .parse(&spec)
                .unwrap()
                .capabilities()
                .revoke
                .unwrap()
                .revoke(&json!({"id": "a"}), OpenSessions::Keep, &world.context())
                .await
                .is_ok(),
            is_revoked
        );
        assert!(String::from_utf8_lossy(&server.requests()[2].request.body).ends_with("Marker=m0"));
    }
}
