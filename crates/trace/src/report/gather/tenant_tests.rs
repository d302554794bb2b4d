//! What the objects of the namespace `far` mean for a rotation of `ns/db`, and what a report on it says.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_runtime::clock::SystemClock;
use serde_json::{Value as Json, json};

use super::*;
use crate::search::copies::isolation::Isolation;
use crate::search::copies::locate::locate;
use crate::search::copies::values::whole::CopiedValue;
use crate::search::copies::values::{Value, ValueSearch};

const OLD: &str = "old-value-001";
const NEW: &str = "new-value-002";
const OTHER: &str = "other-value-003";
const CHANGE: i64 = 1000;
const REFLECTS: &str = "reflector.v1.k8s.emberstack.com/reflects";
const ALLOWED: &str = "reflector.v1.k8s.emberstack.com/reflection-allowed";
const NAMESPACES: &str = "reflector.v1.k8s.emberstack.com/reflection-allowed-namespaces";

/// An object with the plural of its kind.
type Stored = (&'static str, Json);

fn secret(namespace: &str, value: &str, written: i64, annotations: Json) -> Stored {
    let fields = json!([{"time": text::time(written), "fieldsV1": {"f:data": {"f:token": {}}}}]);
    let metadata = json!({"namespace": namespace, "name": "db", "resourceVersion": "1",
        "annotations": annotations, "managedFields": fields});
    ("secrets", json!({"metadata": metadata, "data": {"token": BASE64_STANDARD.encode(value)}}))
}

fn store(namespace: &str, remote: &str) -> Stored {
    let spec = json!({"provider": {"kubernetes": {"remoteNamespace": remote}}});
    ("secretstores", json!({"metadata": {"namespace": namespace, "name": "s"}, "spec": spec}))
}

/// An ExternalSecret of generation 2 that reads the key `db`. Its last sync, before the change, was of the generation
/// `synced`.
fn reader(namespace: &str, synced: u8) -> Stored {
    let object = json!({"metadata": {"namespace": namespace, "name": "db", "generation": 2},
        "spec": {"secretStoreRef": {"name": "s"}, "dataFrom": [{"extract": {"key": "db"}}]},
        "status": {"refreshTime": text::time(1), "syncedResourceVersion": format!("{synced}-hash")}});
    ("externalsecrets", object)
}

fn pusher() -> Stored {
    let entry =
        json!({"match": {"secretKey": "token", "remoteRef": {"remoteKey": "db", "property": "token"}}});
    let object = json!({"metadata": {"namespace": "ns", "name": "p"},
        "spec": {"secretStoreRefs": [{"name": "s"}], "selector": {"secret": {"name": "db"}}, "data": [entry]},
        "status": {"syncedPushSecrets": {"SecretStore/s": {"db/token": entry}}}});
    ("pushsecrets", object)
}

fn respond(objects: &[Stored], path: &str) -> Option<Json> {
    let of = |plural: &str, namespace: &str| {
        let is_in = |it: &Json| namespace.is_empty() || it["metadata"]["namespace"] == namespace;
        Vec::from_iter(objects.iter().filter(|it| it.0 == plural && is_in(&it.1)).map(|it| it.1.clone()))
    };
    match Vec::from_iter(path.split('/'))[..] {
        [.., "namespaces", namespace, plural, name] => {
            of(plural, namespace).into_iter().find(|it| it["metadata"]["name"] == name)
        }
        [.., "namespaces", namespace, plural] => {
            Some(json!({"metadata": {}, "items": of(plural, namespace)}))
        }
        [.., "v1" | "v1alpha1", plural] => Some(json!({"metadata": {}, "items": of(plural, "")})),
        _ => None,
    }
}

fn client(objects: Vec<Stored>) -> Client {
    let service = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let absent = (404, json!({"status": "Failure", "code": 404, "reason": "NotFound"}));
        let (code, body) = respond(&objects, request.uri().path()).map_or(absent, |it| (200, it));
        let body = kube::client::Body::from(body.to_string().into_bytes());
        std::future::ready(http::Response::builder().status(code).body(body))
    });
    Client::new(service, "ns")
}

async fn trace_with(objects: Vec<Stored>, options: &Options) -> Trace {
    report(&client(objects), "ns", &["db".to_owned()], options).await.unwrap().items.remove(0)
}

async fn trace(objects: Vec<Stored>, isolation: Option<Isolation>) -> Trace {
    trace_after(&[OLD], objects, isolation).await
}

/// Traces a rotation that has replaced a credential with the `old` values, of which the first was in the key `token`.
async fn trace_after(old: &[&str], objects: Vec<Stored>, isolation: Option<Isolation>) -> Trace {
    let key = |index| if index == 0 { "token".to_owned() } else { format!("token-{index}") };
    let issued =
        vec![old.iter().enumerate().map(|(index, it)| (key(index), (*it).to_owned().into())).collect()];
    let options = Options {
        follow_copies: true,
        doubts_claims: true,
        isolation,
        rotation_start: jiff::Timestamp::from_second(CHANGE).ok(),
        value_search: Some(Arc::new(ValueSearch::new(Vec::new()).with_issued(issued))),
        ..Options::new(Arc::new(SystemClock::new()))
    };
    trace_with(objects, &options).await
}

fn is_held(trace: &Trace) -> bool {
    trace.copies.iter().any(|it| it.namespace == "far" && it.verdict != Verdict::Current)
}

#[tokio::test]
async fn an_isolated_rotation_ends_a_short_hand_made_password_only_after_an_acknowledgement() {
    let acknowledged = json!({"coffer.dev/acknowledged-holders": "Key/token"});
    for (password, annotations, holds) in [
        (OLD, json!({}), true),
        (OLD, acknowledged, false),
        ("a-value-of-more-than-20-bytes", json!({}), false),
    ] {
        let isolation = Isolation { hand_made: vec![password.to_owned().into()], ..Isolation::new("ns") };
        let trace = trace(vec![secret("ns", password, CHANGE, annotations)], Some(isolation)).await;
        let is_held = trace.unchecked_holders.iter().any(|it| it.object == "Key/token" && !it.acknowledged);
        assert_eq!(is_held, holds, "{password}");
    }
}

#[tokio::test]
async fn a_claim_counts_only_with_permission_a_read_or_the_value() {
    for isolation in [None, Some(Isolation::new("ns"))] {
        for (source, value, holds) in [
            (json!({}), OTHER, false),
            (json!({}), OLD, true),
            (json!({ALLOWED: "true"}), OTHER, true),
            (json!({ALLOWED: "true"}), NEW, false),
            (json!({ALLOWED: "true", NAMESPACES: "near, fa."}), OTHER, true),
            (json!({ALLOWED: "true", NAMESPACES: "fa"}), OTHER, false),
        ] {
            let objects = vec![
                secret("ns", NEW, CHANGE, source.clone()),
                secret("far", value, 1, json!({REFLECTS: "ns/db"})),
            ];
            assert_eq!(is_held(&trace(objects, isolation.clone()).await), holds, "{source} {value}");
        }
        for (synced, value, holds) in [(1, OTHER, false), (1, OLD, true), (2, OTHER, true)] {
            let mut objects = vec![secret("ns", NEW, CHANGE, json!({})), secret("far", value, 1, json!({}))];
            objects.extend([store("far", "ns"), reader("far", synced)]);
            assert_eq!(is_held(&trace(objects, isolation.clone()).await), holds, "{synced} {value}");
        }
    }
}

#[tokio::test]
async fn an_isolated_search_has_the_same_result_whatever_another_namespace_stores() {
    let siblings = vec![store("ns", "source"), reader("ns", 2), store("far", "source"), reader("far", 2)];
    for (claim, annotations, others, holds) in [
        ("none", json!({}), vec![], false),
        ("mirror", json!({REFLECTS: "far/db"}), vec![], false),
        ("push", json!({}), vec![store("ns", "far"), pusher()], true),
        ("sibling", json!({}), siblings, true),
        ("record", json!({}), vec![], true),
    ] {
        let mut isolation = Isolation::new("ns");
        if claim == "record" {
            isolation.known.push(ObjectKey::new("far", "db"));
        }
        let objects = |value, written| {
            let secrets =
                [secret("ns", NEW, CHANGE, annotations.clone()), secret("far", value, written, json!({}))];
            [&secrets[..], &others].concat()
        };
        let result = |it: &Trace| format!("{:?} {:?}", it.copies, it.findings);
        let miss = trace(objects(OTHER, 1), Some(isolation.clone())).await;
        assert_eq!(is_held(&miss), holds, "{claim}");
        for value in [OLD, NEW] {
            assert_eq!(
                result(&trace(objects(value, 1), Some(isolation.clone())).await),
                result(&miss),
                "{claim}"
            );
        }
        assert_ne!(
            result(&trace(objects(OLD, 1), None).await),
            result(&trace(objects(OTHER, 1), None).await)
        );
    }
}

const LONG: &str = "Zq7madeUp4Lx9-b81f02c6d5e34a77";

/// The report on an isolated rotation that has replaced the `guesses`, while the namespace `far` has `stored`.
async fn guess(guesses: &[&str], stored: &str) -> Trace {
    let objects = vec![secret("ns", NEW, CHANGE, json!({})), secret("far", stored, 1, json!({}))];
    trace_after(guesses, objects, Some(Isolation::new("ns"))).await
}

#[tokio::test]
async fn an_isolated_search_finds_a_whole_long_value_and_names_it_nowhere() {
    let url = format!("postgres://app:{LONG}@db/shop");
    let symbols = "q7Rw:0-b81f02c6d5e34a77c19e@Ok2I";
    for (old, stored) in [
        (LONG, LONG),
        (&LONG[..20], &LONG[..20]),
        (LONG, &format!("{LONG}\n")),
        (LONG, &url),
        (&url, LONG),
        (&url, &format!("jdbc:postgresql://pool/shop?user=app&password={LONG}")),
        (LONG, &format!("Server=db;Pwd={LONG};")),
        (LONG, &format!("[api]\nurl = https://api.example.test\ntoken = {LONG}\ntimeout = 30\n")),
        (LONG, &format!(r#"{{"db": {{"password": "{LONG}"}}, "smtp": {{"password": "short"}}}}"#)),
        (symbols, symbols),
        (symbols, &format!("mysql://app:{}@db", symbols.replace('@', "%40"))),
    ] {
        let mut found = guess(&[old], stored).await;
        let copies = std::mem::take(&mut found.hidden_copies);
        assert_eq!(Vec::from_iter(copies.into_values()), [CopiedValue::Old], "{old} in {stored}");
        assert!(!format!("{found:?}").contains("far"), "{old} in {stored}");
    }

    let objects = ["ns", "far"].map(|namespace| secret(namespace, LONG, CHANGE, json!({})));
    let updated = trace(objects.into(), Some(Isolation::new("ns"))).await;
    assert_eq!(Vec::from_iter(updated.hidden_copies.into_values()), [CopiedValue::Current]);
}

#[tokio::test]
async fn a_password_that_is_about_to_end_is_old_in_an_isolated_search() {
    let options = Options {
        follow_copies: true,
        isolation: Some(Isolation::new("ns")),
        value_search: Some(Arc::new(ValueSearch::new(Vec::new()).ending(vec![LONG.to_owned().into()]))),
        ..Options::new(Arc::new(SystemClock::new()))
    };
    let objects = ["ns", "far"].map(|namespace| secret(namespace, LONG, 1, json!({})));
    let copies = trace_with(objects.into(), &options).await.hidden_copies;
    assert_eq!(Vec::from_iter(copies.into_values()), [CopiedValue::Old]);
}

#[tokio::test]
async fn a_leaked_value_is_used_by_a_cron_job_between_its_runs() {
    let pod = json!({"spec": {"containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "db"}}]}]}});
    let cron_job = json!({"metadata": {"namespace": "ns", "name": "export"},
        "spec": {"jobTemplate": {"spec": {"template": pod}}}});
    let client = client(vec![secret("ns", LONG, 1, json!({})), ("cronjobs", cron_job)]);
    let values = Value::from_file(LONG.as_bytes()).unwrap();
    let found = locate(&client, "ns", &values, &Options::new(Arc::new(SystemClock::new()))).await;
    assert_eq!(found.locations[0].workloads, ["CronJob/export"]);
}

#[tokio::test]
async fn a_pod_that_reads_only_the_host_holds_no_rotation() {
    for (key, holds) in [("host", false), ("token", true)] {
        let mut rotated = secret("ns", NEW, CHANGE, json!({}));
        rotated.1["data"]["host"] = BASE64_STANDARD.encode("db").into();
        let host = json!({"manager": "first", "time": text::time(1), "fieldsV1": {"f:data": {"f:host": {}}}});
        rotated.1["metadata"]["managedFields"].as_array_mut().unwrap().push(host);

        // The pod has started after the change, and is not ready.
        let variable = json!({"name": "A", "valueFrom": {"secretKeyRef": {"name": "db", "key": key}}});
        let started = text::time(CHANGE + 10);
        let pod = json!({"metadata": {"namespace": "ns", "name": "p", "creationTimestamp": started},
            "spec": {"containers": [{"name": "c", "env": [variable]}]},
            "status": {"conditions": [{"type": "Ready", "status": "False"}],
                "containerStatuses": [{"name": "c", "state": {"running": {"startedAt": started}}}]}});
        let found = trace(vec![rotated, ("pods", pod)], None).await;
        assert_eq!(found.consumers[0].verdict != Verdict::Current, holds, "{key}");
    }
}

#[tokio::test]
async fn a_prefix_a_part_or_a_short_value_looks_like_a_wrong_guess() {
    let url = format!("postgres://app:{LONG}@db/shop");
    let weak = "postgres://app:hunter-22@db/shop";
    let fillers = ["1", "2", "3", "4"].map(|it| it.repeat(20));
    let among_many = Vec::from_iter(fillers.iter().map(String::as_str).chain([LONG]));
    let file = format!("[api]\ntoken = {LONG}&more\n");
    let weak_file = "[api]\nurl = https://api.example.test\ntoken = hunter-22";
    let cases: [(&[&str], &str); 15] = [
        (&[LONG], &file),
        (&[&LONG[1..]], &file),
        (&["hunter-22"], weak_file),
        (&[weak_file], weak_file),
        (&["--requirepass=hunter2"], "--requirepass=hunter2"),
        (&[&LONG[..LONG.len() - 1]], LONG),
        (&[&LONG[1..]], LONG),
        (&[&LONG[..19]], &LONG[..19]),
        (&[&url[..url.len() - 9]], &url),
        (&[&LONG[2..26]], &url),
        (&[&url.replace(LONG, &LONG[..24])], &url),
        (&[&format!("{LONG} and other guesses")], LONG),
        (&["hunter-22"], weak),
        (&[weak], weak),
        (&among_many, LONG),
    ];
    for (guesses, stored) in cases {
        let wrong = guess(guesses, "Another-value-0c19b7d2e6f4").await;
        assert_eq!(guess(guesses, stored).await, wrong, "{guesses:?} against {stored}");
    }
}

#[tokio::test]
async fn a_reader_with_values_from_elsewhere_is_not_searched() {
    let mut mixed = reader("far", 2);
    let own = json!({"extract": {"key": "own"}, "sourceRef": {"storeRef": {"name": "other"}}});
    mixed.1["spec"]["dataFrom"].as_array_mut().unwrap().push(own);
    let mut merging = reader("far", 2);
    merging.1["spec"]["target"] = json!({"creationPolicy": "Merge"});

    for (reader, is_searched) in [(reader("far", 2), true), (mixed, false), (merging, false)] {
        let result = async |stored: &str| {
            let secrets = [secret("ns", NEW, CHANGE, json!({})), secret("far", stored, 1, json!({}))];
            let objects = [secrets, [store("far", "ns"), reader.clone()]].concat();
            trace(objects, Some(Isolation::new("ns"))).await
        };
        let hit = result(&format!("{OLD}-and-more")).await;
        assert!(is_held(&hit));
        assert_eq!(hit != result(OTHER).await, is_searched, "{}", reader.1["spec"]);
    }
}

#[tokio::test]
async fn a_hidden_mirror_holds_until_the_rotated_key_has_changed() {
    for (namespaces, written, holds) in [("far", 1, true), ("far", CHANGE, false), ("near", 1, false)] {
        let source = secret("ns", NEW, CHANGE, json!({"replicator.v1.mittwald.de/replicate-to": namespaces}));
        let mut copy =
            secret("far", OTHER, written, json!({"replicator.v1.mittwald.de/replicated-from-version": "1"}));
        copy.1["data"]["other"] = BASE64_STANDARD.encode(OTHER).into();
        let later = json!({"manager": "other", "time": text::time(CHANGE + 9), "fieldsV1": {"f:data": {"f:other": {}}}});
        copy.1["metadata"]["managedFields"].as_array_mut().unwrap().push(later);
        assert_eq!(
            is_held(&trace(vec![source, copy], Some(Isolation::new("ns"))).await),
            holds,
            "{namespaces} {written}"
        );
    }
}

#[tokio::test]
async fn a_hidden_reader_holds_until_it_has_synced_after_the_push() {
    let ready = |(plural, mut object): Stored, time: i64| {
        object["status"]["refreshTime"] = text::time(time).into();
        object["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
        (plural, object)
    };
    for (synced, written, version, holds) in
        [(CHANGE + 10, CHANGE + 10, "", true), (CHANGE + 30, 1, "", false), (CHANGE + 30, 1, "1", true)]
    {
        let mut reader = ready(reader("far", 2), synced);
        reader.1["spec"]["dataFrom"][0]["extract"]["version"] = version.into();
        let mut objects =
            vec![secret("ns", NEW, CHANGE, json!({})), secret("far", OTHER, written, json!({}))];
        objects.extend([store("ns", "vault"), store("far", "vault"), ready(pusher(), CHANGE + 20), reader]);
        let copies = trace(objects, Some(Isolation::new("ns"))).await.copies;
        let copy = copies.iter().find(|it| it.namespace == "far").unwrap();
        assert_eq!(copy.traced.lacks_value, holds, "{synced} {version}");
    }
}

#[tokio::test]
async fn a_report_calls_no_absent_secret_stale_and_a_wait_still_holds_for_it() {
    for (exists, has_synced, expected) in [
        (false, false, None),
        (false, true, Some(Verdict::Unknown)),
        (true, false, Some(Verdict::Stale)),
        (true, true, Some(Verdict::Stale)),
    ] {
        let mut neighbour = reader("ns", 2);
        neighbour.1["metadata"]["name"] = "neighbour".into();
        if !has_synced {
            neighbour.1["status"] = json!({});
        }
        let mut target = secret("ns", OTHER, 1, json!({}));
        target.1["metadata"]["name"] = "neighbour".into();
        let mut objects =
            vec![secret("ns", NEW, CHANGE, json!({})), store("ns", "source"), reader("ns", 2), neighbour];
        if exists {
            objects.push(target);
        }

        let verdict = |trace: Trace| {
            trace.copies.iter().find(|it| it.object == "Secret/neighbour").map(|it| it.verdict)
        };
        let options = Options::new(Arc::new(SystemClock::new()));
        assert_eq!(verdict(trace_with(objects.clone(), &options).await), expected, "{exists} {has_synced}");

        let waited = verdict(trace_with(objects, &Options { follow_copies: true, ..options }).await);
        assert!(waited.is_some_and(|it| it != Verdict::Current), "{exists} {has_synced}: {waited:?}");
    }
}

#[tokio::test]
async fn a_report_names_the_absent_optional_entries() {
    for (message, addition) in [
        ("secret synced", ""),
        (
            "secret synced; absent optional entries: shop/eu, shop/tls#ca",
            "; the last sync reported absent optional entries: shop/eu, shop/tls#ca",
        ),
    ] {
        let mut writer = reader("ns", 2);
        writer.1["status"]["conditions"] = json!([{"type": "Ready", "status": "True", "message": message}]);
        let objects = vec![secret("ns", NEW, CHANGE, json!({})), store("ns", "source"), writer];

        let trace = trace_with(objects, &Options::new(Arc::new(SystemClock::new()))).await;
        let source = trace.source.unwrap();
        assert_eq!(source.evidence, format!("the store was not read: not requested{addition}"));
    }
}
