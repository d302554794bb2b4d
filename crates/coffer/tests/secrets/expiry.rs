//! Credentials from OpenBao that expire, without a rotation: the operator, `trace` and `refresh`.

use coffer_sim::peers::{Coffer, OpenBao, until};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::loud;

fn write(bao: &OpenBao, path: &str, body: Value) {
    let response = bao.call("POST", &format!("/v1/{path}"), &body);
    assert!(response.status < 300, "{path}: {}", response.body);
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> String {
    format!(
        "---\n{}\n",
        json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
    )
}

fn external_secret(name: &str, spec: Value) -> String {
    object("external-secrets.io/v1", "ExternalSecret", name, spec)
}

/// A generator that writes to `path`, and an ExternalSecret that never refreshes.
fn generated(name: &str, provider: &Value, path: &str, parameters: Value, result: &str) -> String {
    let spec = json!({"provider": provider, "path": path, "method": "POST", "parameters": parameters, "resultType": result});
    let source = json!({"sourceRef": {"generatorRef": {"kind": "VaultDynamicSecret", "name": name}}});
    object("generators.external-secrets.io/v1alpha1", "VaultDynamicSecret", name, spec)
        + &external_secret(name, json!({"refreshPolicy": "CreatedOnce", "dataFrom": [source]}))
}

#[test]
fn an_expiry_is_recorded_causes_a_refresh_and_is_a_failure_once_it_has_passed() {
    let bao = OpenBao::start();
    write(&bao, "sys/mounts/pki", json!({"type": "pki"}));
    write(&bao, "pki/root/generate/internal", json!({"common_name": "root", "ttl": "24h", "key_type": "ec"}));
    write(&bao, "pki/roles/web", json!({"allow_any_name": true, "key_type": "ec"}));
    write(&bao, "sys/mounts/leased", json!({"type": "kv", "options": {"leased_passthrough": "true"}}));
    write(&bao, "sys/mounts/plain", json!({"type": "kv"}));
    write(&bao, "leased/db", json!({"password": "leased-password", "ttl": "6s"}));
    write(&bao, "plain/db", json!({"password": "plain-password", "ttl": "6s"}));

    let coffer = Coffer::up(loud, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&[
        "create",
        "secret",
        "generic",
        "login",
        &format!("--from-literal=token={}", OpenBao::TOKEN),
    ]);

    let login = json!({"tokenSecretRef": {"name": "login", "key": "token"}});
    let provider = json!({"server": bao.url(), "version": "v1", "auth": login});
    let stored = |name: &str| {
        let entry = json!({"extract": {"key": format!("{name}/db")}});
        external_secret(
            name,
            json!({"refreshInterval": "1h", "secretStoreRef": {"name": "bao"}, "dataFrom": [entry]}),
        )
    };
    let manifests = [
        object("external-secrets.io/v1", "SecretStore", "bao", json!({"provider": {"vault": provider}})),
        stored("leased"),
        stored("plain"),
        generated(
            "certificate",
            &provider,
            "pki/issue/web",
            json!({"common_name": "web", "ttl": "2h"}),
            "Data",
        ),
        generated(
            "token",
            &provider,
            "auth/token/create",
            json!({"ttl": "4s", "policies": ["default"]}),
            "Auth",
        ),
    ];
    kubectl.apply(&manifests.concat());

    let expiry = |name: &str| coffer.trace(name)["credentialExpires"].as_str()?.parse::<Timestamp>().ok();
    let status = |name: &str, field: &str| {
        kubectl.ok(&["get", "es", name, "-o", &format!("jsonpath={{.status.{field}}}")])
    };

    // The certificate's expiry is recorded. It lasts two hours.
    let left = until("the certificate", || expiry("certificate")).as_second() - Timestamp::now().as_second();
    assert!((6600..=7200).contains(&left), "{left}");

    // The lease lasts six seconds, so it is replaced long before the refresh interval of an hour.
    let first = until("the lease", || expiry("leased"));
    until("an early refresh", || expiry("leased").filter(|next| first < *next));
    let leased = coffer.ask(&["trace", "secret/leased"]).stdout;
    assert!(leased.contains("each read can issue a new credential"), "{leased}");

    // An expired token is a failure of its ExternalSecret and of a trace.
    until("the token to expire", || {
        (status("token", "conditions[0].reason") == "CredentialExpired").then_some(())
    });
    for arguments in [["trace", "secret/token"], ["trace", "--all"]] {
        let trace = coffer.ask(&arguments);
        assert!(trace.code == 1 && trace.stdout.contains("the credential expired"), "{}", trace.stdout);
    }
    assert_eq!(kubectl.ok(&["get", "generatorstates", "-o", "name"]), "");

    // A `ttl` in an ordinary KV secret is no expiry.
    assert_eq!((expiry("plain"), status("plain", "conditions[0].status").as_str()), (None, "True"));
    write(&bao, "plain/db", json!({"password": "newer-password"}));
    assert_eq!(coffer.ask(&["refresh", "es/plain"]).code, 0);
    let value =
        kubectl.ok(&["get", "secret", "plain", "-o", "go-template={{.data.password | base64decode}}"]);
    assert_eq!(value, "newer-password");

    // A refresh fails if it cannot write anything, as when the target of a merge does not exist.
    let mut merging =
        json!({"secretStoreRef": {"name": "bao"}, "dataFrom": [{"extract": {"key": "plain/db"}}]});
    merging["target"] = json!({"name": "absent", "creationPolicy": "Merge"});
    kubectl.apply(&external_secret("merging", merging));
    let absent = coffer.ask(&["refresh", "es/merging"]);
    assert!(absent.code == 1 && absent.stderr.contains("has written nothing"), "{}", absent.stderr);

    let never = coffer.ask(&["refresh", "es/certificate"]);
    assert!(never.code == 1 && never.stderr.contains("never refreshes"), "{}", never.stderr);
    assert_eq!(coffer.ask(&["rotate", "deployment/plain"]).code, 2);
    let emergency = coffer.ask(&["rotate", "es/plain", "--emergency"]);
    assert!(
        emergency.code == 1 && emergency.stderr.contains("can revoke none of these values"),
        "{}",
        emergency.stderr
    );
}
