//! The report on a cluster that a stub serves.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use coffer_inventory::text::time;
use coffer_runtime::clock::SystemClock;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::place::Replacement;
use super::*;

const DAY: i64 = 86_400;
/// The stub's time, 1000 days after the epoch.
const DATE: &str = "Wed, 27 Sep 1972 00:00:00 GMT";
const NOW: i64 = 1000 * DAY;

fn ago(days: i64) -> String {
    time(NOW - days * DAY)
}

/// Lists the credentials among `objects`, and counts the requests. A list of the resource `denied` is forbidden.
async fn list_denying(denied: &'static str, reads_stores: bool, objects: Vec<Json>) -> (Credentials, usize) {
    let requests = Arc::new(Mutex::new(0));
    let counter = requests.clone();
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        *counter.lock() += 1;
        let resource = request.uri().path().rsplit('/').next().unwrap();
        let is_selective = request.uri().query().is_some_and(|it| it.contains("fieldSelector"));
        let is_listed =
            |it: &&Json| it["kind"].as_str().unwrap().to_lowercase() + "s" == resource && !is_selective;
        let (code, body) = match resource == denied {
            true => (403, json!({"status": "Failure", "code": 403, "reason": "Forbidden", "message": "no"})),
            false => {
                (200, json!({"metadata": {}, "items": Vec::from_iter(objects.iter().filter(is_listed))}))
            }
        };
        let body = kube::client::Body::from(body.to_string().into_bytes());
        std::future::ready(http::Response::builder().status(code).header("date", DATE).body(body))
    });
    let options = Options::new(Arc::new(SystemClock::new()));
    let report = credentials(&Client::new(service, "ns"), "", reads_stores, &options).await.unwrap();
    let requests = *requests.lock();
    (report, requests)
}

async fn list(objects: Vec<Json>) -> Vec<Credential> {
    list_denying("", false, objects).await.0.credentials
}

/// A Secret that was created and last written so many days ago.
fn secret(name: &str, (created, written): (i64, i64), data: &[(&str, &str)]) -> Json {
    let fields = Json::from_iter(data.iter().map(|(key, _)| (format!("f:{key}"), json!({}))));
    let entry = json!({"manager": "m", "operation": "Update", "time": ago(written), "fieldsV1": {"f:data": fields, "f:type": {}}});
    json!({"kind": "Secret", "data": Json::from_iter(data.iter().map(|(key, text)| (*key, STANDARD.encode(text)))),
        "metadata": {"namespace": "ns", "name": name, "creationTimestamp": ago(created), "managedFields": [entry]}})
}

fn annotated(mut object: Json, name: &str, value: &str) -> Json {
    object["metadata"]["annotations"][name] = value.into();
    object
}

/// The ExternalSecret that has written the Secret `a` an hour ago.
fn external(spec: Json) -> Json {
    json!({"kind": "ExternalSecret", "metadata": {"namespace": "ns", "name": "a", "uid": "u"}, "spec": spec,
        "status": {"refreshTime": time(NOW - 3600), "conditions": [{"type": "Ready", "status": "True"}]}})
}

fn from_store(interval: &str) -> Json {
    let data = json!([{"secretKey": "token", "remoteRef": {"key": "k"}}]);
    external(json!({"refreshInterval": interval, "secretStoreRef": {"name": "vault"}, "data": data}))
}

fn generated(interval: &str) -> Json {
    let generator = json!({"generatorRef": {"kind": "Password", "name": "p"}});
    external(json!({"refreshInterval": interval, "dataFrom": [{"sourceRef": generator}]}))
}

/// A JWT that was issued so many days ago, and expires in so many.
fn jwt(issued: i64, expires: i64) -> String {
    let claims = json!({"iat": NOW - issued * DAY, "exp": NOW + expires * DAY});
    format!("eyJhIjoxfQ.{}.c2ln", URL_SAFE_NO_PAD.encode(claims.to_string()))
}

#[tokio::test]
async fn copies_are_one_credential_with_the_oldest_date_and_the_workloads_of_its_keys() {
    let deployment = |name: &str, secret: &str, key: &str| {
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": secret, "key": key}}});
        json!({"kind": "Deployment", "metadata": {"namespace": "ns", "name": name},
            "spec": {"template": {"spec": {"containers": [{"name": "c", "env": [variable]}]}}}})
    };
    let found = list(vec![
        secret("copy", (5, 5), &[("url", "postgres://app:p%40ss@db/app")]),
        secret("db", (50, 50), &[("password", "p@ss"), ("username", "app")]),
        deployment("web", "db", "password"),
        deployment("reports", "copy", "url"),
        deployment("greeter", "db", "username"),
    ])
    .await;

    let [credential] = &found[..] else { panic!("{found:?}") };
    assert_eq!((&*credential.location.secret, &*credential.copies[0].secret), ("db", "copy"));
    assert_eq!(credential.age.unwrap().time, NOW - 50 * DAY);
    assert_eq!(credential.workloads, ["Deployment/reports", "Deployment/web"]);
    assert_eq!(credential.next, "coffer -n ns setup secret/db --password-key password");
}

#[tokio::test]
async fn the_source_decides_the_rotation() {
    let mut failing = generated("720h");
    failing["status"]["conditions"][0]["status"] = "False".into();
    let paused = annotated(generated("720h"), "coffer.dev/paused", "true");
    for (writer, source, rotation, state, next) in [
        (None, "", Replacement::Never, State::NeverRotated, "kubectl -n ns annotate secret/a "),
        (Some(generated("720h")), "Password/p", Replacement::Scheduled, State::Ok, ""),
        (Some(failing), "Password/p", Replacement::Scheduled, State::Stalled, "coffer -n ns trace secret/a"),
        (
            Some(paused),
            "Password/p",
            Replacement::Paused,
            State::Paused,
            "kubectl -n ns annotate externalsecret/a ",
        ),
        (Some(generated("0s")), "Password/p", Replacement::Never, State::NeverRotated, "kubectl"),
        (Some(from_store("2h")), "SecretStore/vault", Replacement::Elsewhere, State::Ok, ""),
        (Some(from_store("0s")), "SecretStore/vault", Replacement::Never, State::NeverRotated, "kubectl"),
    ] {
        let found = list([secret("a", (9, 9), &[("token", "x")])].into_iter().chain(writer).collect()).await;
        assert_eq!((&*found[0].source, found[0].rotation, found[0].state), (source, rotation, state));
        assert!(found[0].next.starts_with(next) && found[0].next.is_empty() == next.is_empty(), "{found:?}");
        let expected = (rotation == Replacement::Scheduled).then_some(NOW - 3600 + 30 * DAY);
        assert_eq!(found[0].next_rotation, expected);
    }
}

#[tokio::test]
async fn a_controller_rotates_elsewhere_unless_it_only_decrypts() {
    for (kind, rotation, next) in [
        ("Cluster", Replacement::Elsewhere, ""),
        ("SealedSecret", Replacement::Never, "coffer -n ns setup secret/db --password-key password"),
    ] {
        let mut object = secret("db", (1, 1), &[("password", "x")]);
        object["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "example.com/v1", "kind": kind, "name": "a", "uid": "u"}]);
        let found = list(vec![object]).await;
        assert_eq!((found[0].rotation, &*found[0].next), (rotation, next));
    }
}

#[tokio::test]
async fn a_value_from_a_store_counts_whatever_its_name() {
    let object = secret("a", (1, 1), &[("stripe", "short"), ("host", "db"), ("run.sh", "exec app")]);
    assert!(list(vec![object.clone()]).await.is_empty());
    let found = list(vec![annotated(object, "reconcile.external-secrets.io/data-hash", "h")]).await;
    assert_eq!(Vec::from_iter(found.iter().map(|it| &it.location.key)), ["stripe"]);
}

#[tokio::test]
async fn a_deadline_is_met_missed_or_unknown() {
    let date = |days: i64| ago(-days)[..10].to_owned();
    for (ages, rule, is_patched, expected) in [
        ((10, 10), "90d".to_owned(), false, State::Ok),
        ((70, 70), "90d".to_owned(), false, State::Expiring),
        ((91, 91), "90d".to_owned(), false, State::Expired),
        // The last write may have changed only a label.
        ((200, 1), "90d".to_owned(), false, State::Unknown),
        ((200, 1), "90d".to_owned(), true, State::Ok),
        ((200, 1), date(31), false, State::Ok),
        ((1, 1), date(30), false, State::Expiring),
        ((1, 1), date(0), false, State::Expired),
        ((1, 1), "3 months".to_owned(), false, State::Unknown),
    ] {
        // Not even the name of the key suggests a credential.
        let mut object = annotated(secret("a", ages, &[("licence", "x")]), "coffer.dev/replace-by", &rule);
        if is_patched {
            object["metadata"]["managedFields"][0]["fieldsV1"] = json!({"f:data": {"f:licence": {}}});
        }
        assert_eq!(list(vec![object]).await[0].state, expected, "{ages:?} {rule}");
    }
}

#[tokio::test]
async fn a_misplaced_deadline_is_unknown() {
    for (field, name, expected) in [
        ("annotations", "coffer.dev/replace_by", State::Unknown),
        ("annotations", "coffer.io/replaceBy", State::Unknown),
        ("labels", "coffer.dev/replace-by", State::Unknown),
        ("annotations", "example.com/replace-by", State::NeverRotated),
    ] {
        let mut object = secret("a", (1, 1), &[("token", "x")]);
        object["metadata"][field][name] = "90d".into();
        assert_eq!(list(vec![object]).await[0].state, expected, "{name}");
    }
}

#[tokio::test]
async fn a_short_lived_token_is_due_only_if_nothing_renews_it_in_time() {
    for (token, writer, expected) in [
        (jwt(1, 31), None, State::Ok),
        (jwt(1, 7), None, State::Expiring),
        (jwt(9, -1), Some(generated("24h")), State::Expired),
        (jwt(1, 7), Some(generated("24h")), State::Ok),
        (jwt(1, 7), Some(generated("720h")), State::Expiring),
        (jwt(1, 7), Some(from_store("2h")), State::Ok),
        (jwt(7, 1), Some(from_store("2h")), State::Expiring),
        // The store has not replaced it since the Secret was created.
        (jwt(11, 7), Some(from_store("2h")), State::Expiring),
    ] {
        let found =
            list([secret("a", (10, 1), &[("token", &token)])].into_iter().chain(writer).collect()).await;
        assert_eq!(found[0].state, expected, "{found:?}");
    }
}

#[tokio::test]
async fn an_age_without_proof_is_unknown() {
    let token = |ages| secret("a", ages, &[("token", "x")]);
    let mut undated = token((1, 1));
    undated["metadata"]["managedFields"] = json!([]);
    let synced = annotated(token((1, 1)), "reconcile.external-secrets.io/data-hash", "h");
    for (objects, denied, expected) in [
        (vec![token((91, 91))], "", Some(true)),
        (vec![token((89, 1))], "", Some(false)),
        (vec![token((91, 1))], "", None),
        (vec![undated], "", None),
        (vec![secret("a", (1, 1), &[("token", &jwt(91, 99))])], "", Some(true)),
        // The options allow no store to be read.
        (vec![token((1, 1)), from_store("2h")], "", None),
        (vec![synced], "externalsecrets", None),
    ] {
        let found = list_denying(denied, true, objects).await.0.credentials;
        assert_eq!(found[0].is_older_than(Duration::from_hours(90 * 24), NOW), expected, "{found:?}");
    }
}

#[tokio::test]
async fn the_number_of_requests_does_not_depend_on_that_of_secrets() {
    let mut requests = Vec::new();
    for size in [1, 300] {
        let objects = (0..size).flat_map(|number| {
            let name = format!("s{number}");
            let mut writer = from_store("2h");
            writer["metadata"]["name"] = name.as_str().into();
            [secret(&name, (1, 1), &[("token", &name)]), writer]
        });
        let (report, sent) = list_denying("", false, objects.collect()).await;
        assert_eq!(report.credentials.len(), size);
        requests.push(sent);
    }
    assert_eq!(requests[0], requests[1]);
}
