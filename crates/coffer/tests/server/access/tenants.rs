//! Every kind of caller × every verb × Secrets, pods and tokens × own and foreign namespaces.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_auth::tokens::jws::{Jws, SigningKey};
use coffer_sim::peers::until;
use serde_json::{Value, json};

use super::server::{Client, Files, Server, read};
use super::{Results, Side, compare, merged};

/// Each tenant has a namespace, a user and a node.
const TENANTS: [(&str, &str, &str); 2] = [("a", "ann", "n1"), ("b", "bob", "n2")];
const HOME: &str = "/api/v1/namespaces/a";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

#[test]
fn every_decision_equals_kube_apiservers() {
    let results = compare("access-tenants", matrix);
    for (caller, own, foreign) in [
        ("anonymous", 403, 403),
        ("ann", 200, 403),
        ("n1", 200, 403),
        ("n2", 403, 200),
        ("valid token", 200, 403),
        ("legacy token", 200, 403),
        ("expired token", 401, 401),
        ("revoked token", 401, 401),
        ("invalidated legacy token", 401, 401),
        ("token for another audience", 401, 401),
        ("impersonator as ann", 200, 403),
    ] {
        let code =
            |namespace| &results[&format!("{caller}: GET /api/v1/namespaces/{namespace}/secrets/x")][0];
        assert_eq!([code("a"), code("b")], [own, foreign], "{caller}");
    }
}

#[test]
fn unused_generated_tokens_are_invalidated_and_then_deleted() {
    let files = Files::new();
    let mut server = Server::start(
        Side::Coffer,
        &files,
        &["--legacy-service-account-token-clean-up-period=1ms".to_owned()],
    );
    let admin = server.user("admin");
    set_up(&server, TENANTS[0]);
    let [used, unused, manual] =
        ["used", "unused", "manual"].map(|name| legacy_token(&server, name, &json!({})));
    legacy_token(&server, "void", &json!({INVALID_SINCE: "2020-01-01"}));
    let generated = json!({"secrets": [{"name": "used"}, {"name": "unused"}, {"name": "void"}]});
    assert_eq!(admin.send("PATCH", &format!("{HOME}/serviceaccounts/x"), &generated).0, 200);
    assert_ne!(server.user(&used).whoami(), 401);

    let tracking =
        "/api/v1/namespaces/kube-system/configmaps/kube-apiserver-legacy-service-account-token-tracking";
    admin.wait_for(tracking, 200);
    assert_eq!(admin.send("PATCH", tracking, &json!({"data": {"since": "2020-01-01"}})).0, 200);

    server.coffer().expect("Coffer").restart();
    admin.wait_for(&format!("{HOME}/secrets/void"), 404);
    until("the label", || {
        admin.get(&format!("{HOME}/secrets/unused")).1["metadata"]["labels"].get(INVALID_SINCE).cloned()
    });
    assert_eq!([used, unused, manual].map(|token| server.user(&token).whoami() != 401), [true, false, true]);
}

fn matrix(side: Side) -> Results {
    let files = Files::new();
    let server = Server::start(side, &files, &[]);
    let driver =
        json!({"metadata": {"name": "csi.example"}, "spec": {"tokenRequests": [{"audience": "driver"}]}});
    server.user("admin").create("/apis/storage.k8s.io/v1/csidrivers", &driver);
    let mut all: Vec<_> = TENANTS.iter().flat_map(|tenant| requests(&set_up(&server, *tenant))).collect();
    for path in ["secrets", "pods", "pods?fieldSelector=spec.nodeName=n1"] {
        all.push(("GET", format!("/api/v1/{path}"), Value::Null));
    }

    server.grant(
        "",
        &["impersonator"],
        &json!({"verbs": ["impersonate"], "resources": ["users"], "resourceNames": ["ann"]}),
    );
    server.grant(
        "",
        &["system:node:n1"],
        &json!({"verbs": ["request-serviceaccounts-token-audience"], "resources": ["granted"]}),
    );

    let mut results = Results::new();
    for (caller, client) in callers(&server) {
        for (method, path, body) in &all {
            let mut outcome = client.outcome(method, path, body);
            // kube-apiserver's message depends on which mode of impersonation succeeded last.
            if caller.contains(" as ") {
                outcome[1].take();
            }
            results.insert(format!("{caller}: {method} {path}"), outcome);
        }
    }
    results
}

/// Creates the tenant's objects, all named `x`, and returns its pod.
fn set_up(server: &Server, (namespace, user, node): (&str, &str, &str)) -> Value {
    let admin = server.user("admin");
    let base = format!("/api/v1/namespaces/{namespace}");
    admin.create("/api/v1/namespaces", &named(namespace));
    admin.create("/api/v1/nodes", &named(node));
    admin.create(&format!("{base}/serviceaccounts"), &named("x"));
    admin.create(&format!("{base}/secrets"), &named("x"));
    admin.create(&format!("{base}/secrets"), &named("unmounted"));

    let volumes = json!([
        {"name": "secret", "secret": {"secretName": "x"}},
        {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t", "audience": "projected"}}]}},
        {"name": "csi", "csi": {"driver": "csi.example"}},
    ]);
    let spec = json!({
        "nodeName": node, "serviceAccountName": "x", "automountServiceAccountToken": false,
        "containers": [{"name": "c", "image": "i"}], "volumes": volumes,
    });
    let pod = admin.create(&format!("{base}/pods"), &merged(named("x"), &json!({"spec": spec})));

    let rule = json!({"verbs": ["*"], "resources": ["secrets", "pods", "serviceaccounts/token"]});
    server.grant(namespace, &[user, &format!("system:serviceaccount:{namespace}:x")], &rule);
    server.user(node).wait_for(&format!("{base}/secrets/x"), 200);
    pod
}

/// The method, path and body of each request in the namespace of `pod`. Writes are dry runs, so that every caller sees
/// the same objects.
fn requests(pod: &Value) -> Vec<(&'static str, String, Value)> {
    let base = format!("/api/v1/namespaces/{}", pod["metadata"]["namespace"].as_str().expect("a namespace"));
    let mut all = Vec::new();
    let mut add =
        |method, path: String, body: &Value| all.push((method, format!("{base}/{path}"), body.clone()));
    for (resource, content) in [("secrets", json!({})), ("pods", json!({"spec": pod["spec"]}))] {
        for rest in [
            "/x",
            "/unmounted",
            "",
            "?fieldSelector=metadata.name=x",
            "?watch=1&timeoutSeconds=1&fieldSelector=metadata.name=x",
        ] {
            add("GET", format!("{resource}{rest}"), &Value::Null);
        }
        add("POST", format!("{resource}?dryRun=All"), &merged(named("new"), &content));
        add("PUT", format!("{resource}/x?dryRun=All"), &merged(named("x"), &content));
        add("PATCH", format!("{resource}/x?dryRun=All"), &json!({}));
        add("DELETE", format!("{resource}/x?dryRun=All"), &Value::Null);
        add("DELETE", format!("{resource}?dryRun=All"), &Value::Null);
    }

    add("PATCH", "pods/x/status?dryRun=All".to_owned(), &json!({}));
    for method in ["GET", "PUT", "PATCH", "DELETE"] {
        add(method, "serviceaccounts/x/token".to_owned(), &Value::Null);
    }
    add("POST", "serviceaccounts/x/token".to_owned(), &json!({}));
    let bound = json!({"apiVersion": "v1", "kind": "Pod", "name": "x", "uid": pod["metadata"]["uid"]});
    for audiences in ["", "projected", "driver", "granted", "other", "projected,driver"] {
        let spec =
            json!({"boundObjectRef": bound, "audiences": Vec::from_iter(audiences.split_terminator(','))});
        add("POST", format!("serviceaccounts/x/token?case={audiences}"), &json!({"spec": spec}));
    }
    all
}

fn callers(server: &Server) -> Vec<(&'static str, Client)> {
    let admin = server.user("admin");
    let issue = |spec: Value| {
        let issued = admin.create(&format!("{HOME}/serviceaccounts/x/token"), &json!({"spec": spec}));
        issued["status"]["token"].as_str().expect("a token").to_owned()
    };
    admin.create(&format!("{HOME}/secrets"), &named("anchor"));
    let revoked = issue(json!({"boundObjectRef": {"apiVersion": "v1", "kind": "Secret", "name": "anchor"}}));
    assert_eq!(admin.send("DELETE", &format!("{HOME}/secrets/anchor"), &Value::Null).0, 200);
    let valid = issue(json!({}));
    let claims = Jws::parse(&valid).expect("a JWT").claims.into();
    let expired = sign(server, &merged(claims, &json!({"iat": 1, "nbf": 1, "exp": 2})));

    let acting = |caller, user| server.user(caller).header("impersonate-user", user);
    let mut all = vec![
        ("anonymous", server.anonymous.clone()),
        ("valid token", server.user(&valid)),
        ("expired token", server.user(&expired)),
        ("revoked token", server.user(&revoked)),
        ("token for another audience", server.user(&issue(json!({"audiences": ["other"]})))),
        ("legacy token", server.user(&legacy_token(server, "legacy", &json!({})))),
        (
            "invalidated legacy token",
            server.user(&legacy_token(server, "void", &json!({INVALID_SINCE: "2020-01-01"}))),
        ),
        ("impersonator as ann", acting("impersonator", "ann")),
        ("impersonator as bob", acting("impersonator", "bob")),
        (
            "impersonator as ann in system:masters",
            acting("impersonator", "ann").header("impersonate-group", "system:masters"),
        ),
        ("bob as ann", acting("bob", "ann")),
    ];
    all.extend(["ann", "bob", "n1", "n2", "impersonator"].map(|name| (name, server.user(name))));
    server.user(&revoked).wait_for("/version", 401);
    all
}

/// Stores a token as kube-controller-manager would.
fn legacy_token(server: &Server, name: &str, labels: &Value) -> String {
    let admin = server.user("admin");
    let uid = admin.get(&format!("{HOME}/serviceaccounts/x")).1["metadata"]["uid"].take();
    let claims = json!({
        "iss": "kubernetes/serviceaccount", "sub": "system:serviceaccount:a:x",
        "kubernetes.io/serviceaccount/namespace": "a", "kubernetes.io/serviceaccount/secret.name": name,
        "kubernetes.io/serviceaccount/service-account.name": "x", "kubernetes.io/serviceaccount/service-account.uid": uid,
    });
    let token = sign(server, &claims);
    let secret = json!({
        "metadata": {"name": name, "labels": labels, "annotations": {"kubernetes.io/service-account.name": "x"}},
        "type": "kubernetes.io/service-account-token", "data": {"token": BASE64_STANDARD.encode(&token)},
    });
    admin.create(&format!("{HOME}/secrets"), &secret);
    token
}

fn sign(server: &Server, claims: &Value) -> String {
    let key = SigningKey::from_pem(read(server.pki(), "sa.key").as_bytes()).expect("a key");
    key.sign(claims.as_object().expect("claims")).expect("signed").to_string()
}

fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}
