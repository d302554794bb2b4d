//! Jobs are replicated only to a Standby that is shown to hold them back.

use std::convert::Infallible;

use coffer_keys::sync::load_rules;
use coffer_runtime::api::Api;
use serde_json::json;

use super::*;

const DENIED: &str = "configmaps \"coffer-standby-probe\" is forbidden: ValidatingAdmissionPolicy 'coffer-standby' \
    with binding 'coffer-standby' denied request: the fence is in effect";

/// An API server without rule ConfigMaps, which responds to the dry run with `code` and `message`.
fn api(code: u16, message: &'static str) -> Api {
    let respond = move |request: http::Request<kube::client::Body>| async move {
        let is_probe = request.method() == http::Method::POST;
        assert!(!is_probe || request.uri().query() == Some("dryRun=All"));
        let code = if is_probe { code } else { 200 };
        let body =
            json!({"items": [], "status": "Failure", "code": code, "reason": "Test", "message": message});
        let body = kube::client::Body::from(body.to_string().into_bytes());
        Ok::<_, Infallible>(http::Response::builder().status(code).body(body).expect("a response"))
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
        coffer_keys::sync::check(&pair.link(), rules, Duration::ZERO).await.expect("compared").to_string()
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
