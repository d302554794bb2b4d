//! Jobs are replicated only to a Standby that is shown to hold them back.

use std::convert::Infallible;

use coffer_keys::sync::load_rules;
use coffer_runtime::api::Api;
use serde_json::json;

use super::*;

const DENIED: &str = "configmaps \"coffer-standby-probe\" is forbidden: ValidatingAdmissionPolicy 'coffer-standby' \
    with binding 'coffer-standby' denied request: the fence is in effect";
const NOT_SYNCED: &str = "ValidatingAdmissionPolicy 'coffer-standby' with binding 'coffer-standby' denied request: \
    failed to configure binding: paramKind kind `/v1, Kind=ConfigMap` not yet synced to use for admission";

/// An API server that responds to every dry run with this code and message.
fn api(code: u16, message: &'static str) -> Api {
    api_in_turn(vec![(code, message)])
}

/// An API server without rule ConfigMaps, which responds to dry runs with each code and message in turn.
fn api_in_turn(responses: Vec<(u16, &'static str)>) -> Api {
    let mut responses = responses.into_iter().cycle();
    let respond = move |request: http::Request<kube::client::Body>| {
        let is_probe = request.method() == http::Method::POST;
        assert!(!is_probe || request.uri().query() == Some("dryRun=All"));
        let (code, message) = if is_probe { responses.next().expect("a response") } else { (200, "") };
        let body =
            json!({"items": [], "status": "Failure", "code": code, "reason": "Test", "message": message});
        let body = kube::client::Body::from(body.to_string().into_bytes());
        let response = http::Response::builder().status(code).body(body).expect("a response");
        std::future::ready(Ok::<_, Infallible>(response))
    };
    Api::new(kube::Client::new(tower::service_fn(respond), "default"))
}

#[tokio::test]
async fn only_the_fences_own_denial_lets_jobs_be_copied() {
    for (code, message, expected) in [
        (403, DENIED, Some(true)),
        (201, "", Some(false)),
        (403, "configmaps is forbidden: User \"reader\" cannot create resource", Some(false)),
        (403, "configmaps \"coffer-standby-probe\" is forbidden: not yet ready to handle request", None),
        (422, NOT_SYNCED, None),
        (503, "etcd is down", None),
    ] {
        let rules = load_rules(&api(code, message), Rules::builtin(ROOT)).await.ok();
        for path in ["cronjobs/shop/bill", "jobs/shop/bill-1"] {
            assert_eq!(rules.as_ref().map(|rules| rules.copies(&key(path))), expected, "{message}");
        }
    }
}

#[tokio::test]
async fn a_check_names_what_is_left_out_and_what_earlier_copies_do() {
    let pair = Pair::new().await;
    let object = |uid: &str| json!({"metadata": {"uid": uid}}).to_string();
    for path in [
        "cronjobs/shop/bill",
        "jobs/shop/one",
        "jobs/default/own",
        "persistentvolumes/a",
        "persistentvolumes/b",
    ] {
        pair.source.put(path, object(path)).await;
    }
    for path in ["cronjobs/shop/bill", "jobs/default/own", "persistentvolumes/a"] {
        pair.target.put(path, object(path)).await;
    }
    pair.target.put("persistentvolumes/b", object("the Standby's own")).await;

    let report = async |rules: &Rules| {
        coffer_keys::sync::check(&pair.link(), rules, None, Duration::ZERO)
            .await
            .expect("compared")
            .to_string()
    };
    let text = report(&pair.rules).await;
    for part in
        ["has no fence: 2.", "by an earlier version: 1.", "names them: 2.", "can delete: 1.", "\nConsistent"]
    {
        assert!(text.contains(part), "{part} in {text}");
    }

    let fenced = load_rules(&api(403, DENIED), Rules::builtin(ROOT)).await.expect("loaded");
    let text = report(&fenced).await;
    assert!(
        text.contains("missed keys: 1\n  /registry/jobs/shop/one\n") && !text.contains("fence"),
        "{text}"
    );

    let text = report(&pair.rules.clone().with("test", SYNC, "/registry/roles/").expect("valid")).await;
    assert!(
        text.contains("Only keys with a sync rule are replicated, because of /registry/roles/ at test/"),
        "{text}"
    );
}

#[tokio::test]
async fn one_denial_by_something_else_does_not_change_the_rules() {
    let fenced = load_rules(&api(403, DENIED), Rules::builtin(ROOT)).await.expect("loaded");
    for other in [(403, "User cannot create resource"), (400, "admission webhook denied the request")] {
        let api = api_in_turn(vec![other, (403, DENIED)]);
        assert_eq!(load_rules(&api, Rules::builtin(ROOT)).await.expect("loaded"), fenced);
    }
}

#[tokio::test]
async fn a_check_names_each_kind_of_a_persons_objects_that_the_first_release_copied() {
    let pair = Pair::new().await;
    let kinds = [
        "devicetaintrules/",
        "persistentvolumeclaims/",
        "resourceclaims/",
        "snapshot.storage.k8s.io/volumesnapshots/",
    ];
    for kind in kinds {
        pair.source.put(&format!("{kind}shop/a"), json!({"metadata": {}}).to_string()).await;
    }
    let generated = json!({"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Pod"}]}});
    pair.source.put("resourceclaims/shop/generated", generated.to_string()).await;
    let found =
        coffer_keys::sync::check(&pair.link(), &pair.rules, None, Duration::ZERO).await.expect("compared");
    let expected = kinds.map(|kind| {
        format!("Keys below {ROOT}{kind} that are not replicated, because no sync prefix names them: 1.")
    });
    assert_eq!(found.left_out, expected);
}

#[tokio::test]
async fn a_check_warns_that_ignored_jobs_are_fenced_too() {
    let pair = Pair::new().await;
    for (line, code, warns) in
        [("jobs/shop/", 403, true), ("jobs/default/", 403, false), ("jobs/shop/", 201, false)]
    {
        let rules = pair.rules.clone().with("test", IGNORE, &format!("{ROOT}{line}")).expect("valid");
        let rules = load_rules(&api(code, DENIED), rules).await.expect("loaded");
        let found =
            coffer_keys::sync::check(&pair.link(), &rules, None, Duration::ZERO).await.expect("compared");
        assert_eq!(found.to_string().contains("The fence also holds"), warns, "{found}");
    }
}
