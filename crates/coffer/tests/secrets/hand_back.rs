//! `coffer operator hand-back`, on the example of the migration guide.

use coffer_model::annotations::HASH_ANNOTATION;
use coffer_model::hash::data_hash;
use coffer_model::secret::Secret;
use coffer_sim::mocks::{MockServer, Request, Response};
use coffer_sim::peers::Coffer;
use serde_json::json;

const GUIDE: &str = include_str!("../../../../docs/start/migration.md");
const HOLD: &str = r#"[{"op": "add", "path": "/metadata/finalizers", "value": ["example.com/hold"]}]"#;
const GENERATOR: &str = "apiVersion: generators.external-secrets.io/v1alpha1
kind: Password
metadata: {name: password}
spec: {length: 24, noUpper: false, allowRepeat: true}";

fn external_secret(name: &str, target: &str) -> String {
    format!(
        "apiVersion: external-secrets.io/v1
kind: ExternalSecret
metadata: {{name: {name}}}
spec:
  refreshInterval: 0s
  target: {target}
  dataFrom: [{{sourceRef: {{generatorRef: {{kind: Password, name: password}}}}}}]
"
    )
}

#[test]
fn a_password_beside_an_edited_key_gets_a_hash_that_eso_accepts() {
    let coffer = Coffer::up(crate::loud, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "secret", "generic", "db", "--from-literal=host=a"]);
    kubectl.apply(GENERATOR);
    for (name, target) in [("api", "{}"), ("db", "{creationPolicy: Merge}"), ("untouched", "{}")] {
        kubectl.apply(&external_secret(name, target));
    }
    kubectl.ok(&["wait", "--timeout=10m", "--for=condition=Ready", "externalsecrets", "--all"]);
    let hand_back = |flags: &[&str]| {
        let output = coffer.ask(&[&["operator", "hand-back"], flags].concat());
        (output.code, output.stdout)
    };
    assert_eq!(hand_back(&[]), (0, "No object needs preparation.\n".to_owned()));
    assert_eq!(hand_back(&["-n", "typo"]), (1, "No ExternalSecrets or PushSecrets found.\n".to_owned()));

    let secrets = || {
        ["api", "db"].map(|name| {
            let secret: Secret =
                serde_json::from_str(&kubectl.ok(&["get", "secret", name, "-o", "json"])).expect("JSON");
            let hash = data_hash(&secret.data);
            (secret.annotation(HASH_ANNOTATION) == Some(&hash), hash)
        })
    };

    for name in ["api", "db"] {
        kubectl.ok(&["patch", "secret", name, "-p", r#"{"stringData": {"host": "b"}}"#]);
    }
    let edited = secrets();
    assert!(edited.iter().all(|(is_valid, _)| !is_valid));
    let (code, rehearsal) = hand_back(&["--dry-run"]);
    assert_eq!((code, rehearsal.matches("would prepare").count(), secrets()), (0, 2, edited.clone()));

    kubectl.ok(&["create", "secret", "generic", "legacy", "--from-literal=password=typed"]);
    kubectl.apply(&external_secret("legacy", "{}"));
    kubectl.ok(&["wait", "--timeout=10m", "--for=condition=Ready=False", "externalsecret/legacy"]);
    let example = GUIDE.split("```").find_map(|it| it.strip_prefix("console\n$ coffer operator hand-back\n"));
    assert_eq!(hand_back(&[]), (1, example.expect("an example").to_owned()));
    assert_eq!(secrets(), edited.map(|(_, hash)| (true, hash)));

    kubectl.ok(&["patch", "externalsecret/untouched", "--type=json", "-p", HOLD]);
    kubectl.ok(&["delete", "externalsecret/untouched", "--wait=false"]);
    kubectl.apply(
        "apiVersion: external-secrets.io/v1alpha1\nkind: PushSecret\nmetadata: {name: push}\n\
         spec: {secretStoreRefs: [{name: absent}], selector: {secret: {name: db}}}",
    );
    let at_risk =
        "default:ExternalSecret/legacy\ndefault:ExternalSecret/untouched\ndefault:PushSecret/push\n";
    assert_eq!(hand_back(&["-o", "name"]), (1, at_risk.to_owned()));
}

#[test]
fn a_new_hash_does_not_hide_the_damage_of_a_neighbour() {
    let coffer = Coffer::up(crate::loud, &[]);
    let kubectl = coffer.kubectl();
    kubectl.ok(&["create", "secret", "generic", "db", "--from-literal=host=a"]);
    kubectl.apply(
        "apiVersion: external-secrets.io/v1\nkind: SecretStore\nmetadata: {name: store}\n\
         spec: {provider: {fake: {data: [{key: k, value: v}]}}}",
    );
    for name in ["a", "b"] {
        kubectl.apply(&format!(
            "apiVersion: external-secrets.io/v1\nkind: ExternalSecret\nmetadata: {{name: {name}}}\n\
             spec: {{refreshPolicy: CreatedOnce, secretStoreRef: {{name: store}}, \
             target: {{name: db, creationPolicy: Merge}}, data: [{{secretKey: {name}, remoteRef: {{key: k}}}}]}}"
        ));
    }
    kubectl.ok(&["wait", "--timeout=10m", "--for=condition=Ready", "externalsecrets", "--all"]);
    // The operator ignores the objects of another class, as if it had been stopped.
    kubectl.ok(&[
        "patch",
        "secretstore",
        "store",
        "--type=merge",
        "-p",
        r#"{"spec": {"controller": "other"}}"#,
    ]);

    let edit =
        |data: &str| kubectl.ok(&["patch", "secret", "db", "-p", &format!(r#"{{"stringData": {data}}}"#)]);
    let hand_back = || coffer.ask(&["operator", "hand-back"]);
    edit(r#"{"host": "b"}"#);
    let shared = hand_back();
    assert_eq!((shared.code, shared.stdout.matches("prepared").count()), (0, 2), "{}", shared.stdout);
    edit(r#"{"b": "edited"}"#);
    for output in [hand_back(), hand_back()] {
        assert_eq!((output.code, output.stdout.matches("at risk").count()), (1, 2), "{}", output.stdout);
    }
}

#[test]
fn objects_with_a_generator_that_eso_lacks_are_at_risk() {
    let token = json!({"id": 1, "token": "canary"});
    let service = MockServer::http(move |_: &Request| Some(Response::json(200, &token)));
    let request = |path: &str| json!({"url": format!("{}/{path}", service.url())});
    let spec = json!({
        "issue": request(""), "result": {"keys": {"token": "$.token"}, "id": "$.id"},
        "check": request("{{ .credential.token }}"), "revoke": request("{{ .credential.id }}"),
    });

    let coffer = Coffer::up(crate::loud, &[]);
    let kubectl = coffer.kubectl();
    let apply = |group: &str, kind: &str, spec: serde_json::Value| {
        let version = format!("{group}/v1alpha1");
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": "password"}, "spec": spec});
        kubectl.apply(&object.to_string());
    };

    let wrapped = json!({"kind": "HttpCredential", "generator": {"httpCredentialSpec": spec}});
    apply("generators.external-secrets.io", "ClusterGenerator", wrapped);
    apply("generators.coffer.dev", "HttpCredential", spec);
    let selector = json!({"generatorRef": {"kind": "HttpCredential", "name": "password"}});
    apply(
        "external-secrets.io",
        "PushSecret",
        json!({"secretStoreRefs": [{"name": "none"}], "selector": selector}),
    );
    for (name, kind) in [("direct", "HttpCredential"), ("wrapped", "ClusterGenerator")] {
        kubectl.apply(&external_secret(name, "{}").replace("Password", kind));
    }
    kubectl.ok(&["wait", "--timeout=10m", "--for=condition=Ready", "externalsecrets", "--all"]);

    let output = coffer.ask(&["operator", "hand-back"]);
    let listed = output.stdout.matches("ESO has no generator HttpCredential").count();
    assert_eq!((output.code, listed), (1, 3), "{}", output.stdout);
}
