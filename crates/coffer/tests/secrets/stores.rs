//! `coffer store check` and refresh on notification, with OpenBao as the store.

use std::path::Path;

use coffer_sim::marks::Mark;
use coffer_sim::peers::{
    ApiserverOptions, Coffer, Controller, Etcd, OpenBao, Pki, Process, Release, Roles, free_port,
    install_crds, request, run, until,
};
use serde_json::{Value, json};

const STORE_TOKEN: &str = "marked0store0token";
const SENDER_TOKEN: &str = "marked0sender0token0of0enough0length";
const VALUE: &str = "marked0rotated0value";

#[test]
fn a_store_is_checked_step_by_step_and_refreshed_on_notification() {
    let directory = tempfile::tempdir().expect("a directory");
    let etcd = Etcd::start();
    let pki = Pki::create(&directory.path().join("pki"));
    let roles = Roles::default();
    let options = ApiserverOptions { more: &roles.server_flags(), ..ApiserverOptions::default() };
    let coffer = Coffer::apiserver(crate::quiet, &etcd, &pki, &options);

    let bao = OpenBao::start();
    bao.token(STORE_TOKEN);
    bao.write("db", json!({"password": "old"}));
    let kubectl = coffer.kubectl();
    install_crds(&kubectl);
    let account = roles.install(&kubectl, &Release::of(Controller::Operator));
    let (operator, url) = operator(&account.kubeconfig, directory.path(), &[]);

    let literals =
        [format!("--from-literal=good={STORE_TOKEN}"), format!("--from-literal=bad={STORE_TOKEN}0")];
    kubectl.ok(&["create", "secret", "generic", "tokens", &literals[0], &literals[1]]);

    steps_fail_where_the_store_is_wrong(&coffer, &bao);
    a_notification_refreshes_the_secret(&coffer, &bao, &url);
    for secret in [STORE_TOKEN, SENDER_TOKEN, VALUE] {
        Mark::new(secret).assert_absent("the operator's log", operator.log());
    }
    notifications_are_served_over_tls(&coffer, &account.kubeconfig, &pki, directory.path());
}

/// Starts an operator, and returns the URL of its notification endpoint.
fn operator(kubeconfig: &Path, directory: &Path, flags: &[&str]) -> (Process, String) {
    std::fs::create_dir_all(directory).expect("a directory");
    let tokens = directory.join("tokens");
    std::fs::write(&tokens, format!("{SENDER_TOKEN}\n")).expect("written");
    let mut command = crate::loud();
    command.env("KUBECONFIG", kubeconfig).args(["operator", "--live-addr=0", "--metrics-addr=0"]);
    command.args(["--notification-addr=127.0.0.1:0", "--notification-delay=0s", "--notification-token-file"]);
    let process = Process::start("operator", command.arg(tokens).args(flags), directory);
    let url = until("the operator", || {
        Some(process.log().split_once(", notifications ")?.1.split_once("/notify\n")?.0.to_owned())
    });
    (process, url)
}

fn store(kind: &str, name: &str, server: &str, secret: &str, key: &str) -> Value {
    let auth = json!({"tokenSecretRef": {"name": secret, "key": key}});
    json!({"apiVersion": "external-secrets.io/v1", "kind": kind, "metadata": {"name": name},
        "spec": {"provider": {"vault": {"server": server, "path": "secret", "auth": auth}}}})
}

fn steps_fail_where_the_store_is_wrong(coffer: &Coffer, bao: &OpenBao) {
    let kubectl = coffer.kubectl();
    let untrusted = kubectl.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let closed = format!("http://127.0.0.1:{}", free_port());
    let plain = untrusted.replace("https:", "http:");
    let wrong_scheme = bao.url().replace("http:", "https:");

    // Each case has the store's name, its server, its Secret and key, the step that fails, and a part of the fix.
    let cases = [
        ("good", bao.url(), "tokens", "good", Value::Null, ""),
        ("no-scheme", "127.0.0.1", "tokens", "good", json!("spec"), "spec"),
        ("no-secret", bao.url(), "absent", "good", json!("credentials"), "create Secret default/absent"),
        ("no-key", bao.url(), "tokens", "absent", json!("credentials"), "keys"),
        ("closed", closed.as_str(), "tokens", "good", json!("connection"), "that the server runs"),
        ("untrusted", untrusted.as_str(), "tokens", "good", json!("tls"), "caBundle"),
        ("wrong-scheme", wrong_scheme.as_str(), "tokens", "good", json!("tls"), "does not serve TLS"),
        ("plain", plain.as_str(), "tokens", "good", json!("connection"), "address"),
        ("revoked", bao.url(), "tokens", "bad", json!("login"), "renew"),
    ];

    let mut items: Vec<Value> = cases
        .iter()
        .map(|(name, server, secret, key, ..)| store("SecretStore", name, server, secret, key))
        .collect();
    items.push(store("ClusterSecretStore", "shared", bao.url(), "tokens", "good"));
    kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());

    let check = |arguments: &[&str], code: i32| {
        let output = run(crate::loud()
            .env("KUBECONFIG", coffer.kubeconfig())
            .args(["store", "check"])
            .args(arguments));
        Mark::new(STORE_TOKEN).assert_absent("the check", format!("{}{}", output.stdout, output.stderr));
        assert_eq!(output.code, code, "{arguments:?}: {}", output.stdout);
        output.stdout
    };

    for (name, _, _, _, step, fix) in &cases {
        let report = check(&[name, "-o", "json"], i32::from(!step.is_null()));
        let report: Value = serde_json::from_str(&report).expect("JSON");
        let fixes: String =
            report["steps"].as_array().expect("steps").iter().filter_map(|it| it["fix"].as_str()).collect();
        assert!(report["step"] == *step && fixes.contains(fix), "{report:#}");
    }

    let table = check(&["shared"], 0);
    assert!(
        table.contains("only for namespace default")
            && table.contains("passes these steps from this machine.\n  its paths and keys were not checked"),
        "{table}"
    );
    let table = check(&["css", "shared", "-n", "kube-system"], 1);
    assert!(table.contains("ClusterSecretStore shared fails at the credentials step."), "{table}");
    check(&["secretstore/shared"], 3);
}

fn a_notification_refreshes_the_secret(coffer: &Coffer, bao: &OpenBao, url: &str) {
    let kubectl = coffer.kubectl();
    // The ExternalSecret is the child of a ClusterExternalSecret, which must not remove the notification's annotation.
    let spec = json!({"secretStoreRef": {"name": "good"}, "dataFrom": [{"extract": {"key": "db"}}]});
    let parent = json!({"apiVersion": "external-secrets.io/v1", "kind": "ClusterExternalSecret",
        "metadata": {"name": "db"}, "spec": {"namespaces": ["default"], "externalSecretSpec": spec}});
    kubectl.apply(&parent.to_string());

    let template = "go-template={{.data.password | base64decode}}";
    let wait_for = |value: &str| {
        until("the Secret", || {
            (kubectl.run(&["get", "secret", "db", "-o", template]).stdout == value).then_some(())
        });
    };
    wait_for("old");

    bao.write("db", json!({"password": VALUE}));
    let bearer = format!("Bearer {SENDER_TOKEN}");
    let validation = json!([{"eventType": "Microsoft.EventGrid.SubscriptionValidationEvent", "data": {"validationCode": "c"}}]);
    for (authorization, body, status, text) in [
        ("Bearer wrong", json!({"key": "db"}), 401, "Unauthorized"),
        (bearer.as_str(), json!({"key": "db", "value": VALUE}), 400, "never carries a value"),
        (bearer.as_str(), validation, 200, r#"{"validationResponse":"c"}"#),
        (bearer.as_str(), json!({"key": "other"}), 202, r#""matched":0"#),
    ] {
        let headers = [("Authorization", authorization)];
        let response = request(url, "POST", "/notify", &headers, &body.to_string()).expect("a response");
        assert!(
            response.status == status && response.body.contains(text),
            "{} {}",
            response.status,
            response.body
        );
    }

    let response = request(url, "POST", &format!("/notify?token={SENDER_TOKEN}"), &[], r#"{"key": "db"}"#);
    assert_eq!(response.expect("a response").body, "{\"keys\":1,\"matched\":1,\"skipped\":0}\n");
    wait_for(VALUE);

    let is_annotated = |kind| {
        kubectl.ok(&["get", kind, "db", "-o", "jsonpath={.metadata.annotations}"]).contains("notified-at")
    };
    assert_eq!(["externalsecret", "secret"].map(is_annotated), [true, false]);
}

fn notifications_are_served_over_tls(coffer: &Coffer, kubeconfig: &Path, pki: &Pki, directory: &Path) {
    let file = |flag: &str, name: &str| format!("--{flag}={}", pki.path(name).display());
    let flags = [
        file("notification-tls-cert-file", "apiserver.crt"),
        file("notification-tls-key-file", "apiserver.key"),
    ];
    let (_operator, url) =
        operator(kubeconfig, &directory.join("tls"), &[&flags[0], &flags[1], "--namespace=kube-system"]);

    let authority = file("certificate-authority", "ca.crt");
    let path = format!("/notify?token={SENDER_TOKEN}");
    let arguments = ["create", "--raw", &path, "-f", "-", "--server", &url, &authority];
    let output = coffer.kubectl().run_with_input(&arguments, r#"{"key": "db"}"#);
    assert!(
        url.starts_with("https://") && output.stdout.contains(r#""matched":0"#),
        "{url}: {}",
        output.stderr
    );
}
