//! The flags that predate the configuration files.

use coffer_sim::peers::{Pki, run};
use serde_json::{Value, json};

use super::authenticators::token_webhook;
use super::authorizers::{SECRETS, hook, observed};
use super::issuers::MockIssuer;
use super::server::{Files, Server, kubeconfig};
use super::{Results, Side, compare, document};

const POLICY: &str = r#"# Comments and empty lines are skipped.

{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"user": "ann", "namespace": "default", "resource": "secrets", "readonly": true}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"user": "*", "nonResourcePath": "/ver*"}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"user": "bob", "group": "others", "namespace": "*", "resource": "*"}}
{"apiVersion": "abac.authorization.kubernetes.io/v1beta1", "kind": "Policy", "spec": {"namespace": "*", "resource": "*"}}
{"user": "impersonator", "readonly": true}
{"group": "system:nodes", "namespace": "default"}
{"resource": "selfsubjectrulesreviews"}
"#;

#[test]
fn flags_have_the_same_effect_as_upstream() {
    compare("access-flags", scenario);
}

#[test]
fn always_allow_turns_anonymous_requests_off() {
    let files = Files::new();
    let server = Server::start(Side::Coffer, &files, &["--authorization-mode=AlwaysAllow".to_owned()]);
    assert_eq!([server.anonymous.get(SECRETS).0, server.user("ann").get(SECRETS).0], [401, 200]);
}

#[test]
fn conflicting_and_incomplete_flags_are_rejected() {
    let files = Files::new();
    let pki = Pki::create(files.0.path());
    files.write("anonymous", document("AuthenticationConfiguration", &json!({"anonymous": {}})));
    files.write("misspelled", r#"{"apiVersion": "abac/v1", "kind": "Policy", "spec": {"user": "ann"}}"#);
    files.write("empty", "");
    for line in include_str!("rejected-flags.txt").lines() {
        let (flags, expected) = line.split_once(" => ").expect("a case");
        let mut command = crate::quiet();
        command.current_dir(&files.0).args([
            "apiserver",
            "--data-dir=data",
            "--bind-address=127.0.0.1",
            "--secure-port=0",
        ]);
        let output = run(command.args(pki.server_flags()).args(flags.split(' ')));
        assert!(output.code != 0 && output.stderr.contains(expected), "{flags}: {}", output.stderr);
    }
}

fn scenario(side: Side) -> Results {
    let files = Files::new();
    let issuer = MockIssuer::start();
    let hook = hook();
    let tokens = token_webhook();
    let mut flags = vec![
        files.flag("authorization-policy-file", POLICY),
        files.flag("authorization-webhook-config-file", kubeconfig(&hook, "")),
        files.flag("authentication-token-webhook-config-file", kubeconfig(&tokens, "tokens")),
        files.flag("oidc-ca-file", issuer.0.ca_pem()),
        format!("--oidc-issuer-url={}", issuer.url("plain")),
    ];
    let more = "--authorization-mode=ABAC,Webhook --authorization-webhook-cache-unauthorized-ttl=0 --anonymous-auth=false
        --oidc-client-id=cluster --oidc-groups-claim=groups --oidc-groups-prefix=oidc: --oidc-required-claim=hd=example.com
        --service-account-max-token-expiration=2h --service-account-jwks-uri=https://keys.invalid/jwks";
    flags.extend(more.split_whitespace().map(str::to_owned));
    let server = Server::start(side, &files, &flags);

    let mut results = Results::new();
    for user in ["ann", "bob", "impersonator", "n1", "known"] {
        let client = server.user(user);
        let allowed = format!("{SECRETS}/allow");
        for (method, path) in [
            ("GET", SECRETS),
            ("DELETE", SECRETS),
            ("DELETE", &allowed),
            ("GET", "/api/v1/secrets"),
            ("GET", "/version"),
            ("GET", "/api"),
        ] {
            let twice = || [0, 1].map(|_| client.outcome(method, path, &Value::Null)).into();
            results.insert(format!("{user}: {method} {path}"), observed(&hook, twice));
        }
        let review = json!({"spec": {"namespace": "default"}});
        let mut rules = client.create("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &review);
        results.insert(format!("{user}: rules"), rules["status"].take());
    }

    for changes in [json!({"groups": ["dev"]}), json!({"hd": "example.org"}), json!({"aud": "other"})] {
        let status = server.token_review(&issuer.token("plain", &changes), &[]);
        results.insert(format!("oidc: {changes}"), issuer.masked(&status));
    }

    let admin = server.user("admin");
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    admin.create(accounts, &json!({"metadata": {"name": "x"}}));
    let issued =
        admin.create(&format!("{accounts}/x/token"), &json!({"spec": {"expirationSeconds": 86_400}}));
    results.insert("shortened token".to_owned(), issued["spec"].clone());

    results.insert("discovery".to_owned(), admin.get("/.well-known/openid-configuration").1);
    results.insert("anonymous".to_owned(), server.anonymous.get("/livez").0.into());
    results.insert("token webhook".to_owned(), observed(&tokens, || server.token_review("locked", &[])));
    results
}
