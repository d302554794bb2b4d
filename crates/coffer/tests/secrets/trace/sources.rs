//! The comparison with external stores.

use coffer_sim::peers::OpenBao;

use super::*;

/// An ExternalSecret that reads the properties `a` and `b` of one remote key.
pub(super) fn external(name: &str, store: &str, remote: &str) -> Value {
    let data = ["a", "b"].map(|key| json!({"secretKey": key, "remoteRef": {"key": remote, "property": key}}));
    json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": name},
        "spec": {"refreshInterval": "1h", "secretStoreRef": {"name": store}, "data": data}})
}

fn store(ns: &Namespace<'_>, name: &str, provider: Value) {
    ns.apply(
        &json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": name},
        "spec": {"provider": provider}}),
    );
}

/// Applies the store `fake` with this value for the property `a`. Its remote key is the namespace's name.
fn fake(ns: &Namespace<'_>, a: &str) {
    store(
        ns,
        "fake",
        json!({"fake": {"data": [{"key": ns.name, "value": json!({"a": a, "b": OLD}).to_string()}]}}),
    );
}

/// Applies the ExternalSecrets, and waits until all in the namespace are ready.
fn sync(ns: &Namespace<'_>, externals: &[Value]) {
    ns.apply(&json!({"apiVersion": "v1", "kind": "List", "items": externals}));
    ns.kubectl("wait --for=condition=Ready externalsecrets --all --timeout=170s");
}

/// Forces a sync, and waits until it has reached the Secret.
fn refresh(ns: &Namespace<'_>, name: &str, mark: &str) {
    ns.kubectl(&format!("annotate es {name} force-sync={mark} --overwrite"));
    ns.kubectl(&format!(
        "wait secret/{name} --for=jsonpath={{.metadata.annotations.force-sync}}={mark} --timeout=170s"
    ));
}

pub(super) fn values_are_compared_whatever_the_versions_say(ns: &Namespace<'_>) {
    let bao = OpenBao::start();
    let call = |method, path, body: Value| assert!(bao.call(method, path, &body).status < 300, "{path}");
    call("POST", "/v1/sys/mounts/plain", json!({"type": "kv"}));
    call("POST", "/v1/plain/one", json!({"a": OLD, "b": OLD}));
    bao.write("two", json!({"a": OLD, "b": OLD}));
    ns.kubectl(&format!("create secret generic token --from-literal=token={}", OpenBao::TOKEN));
    for (version, path) in [("v1", "plain"), ("v2", "secret")] {
        let auth = json!({"tokenSecretRef": {"name": "token", "key": "token"}});
        store(
            ns,
            version,
            json!({"vault": {"server": bao.url(), "path": path, "version": version, "auth": auth}}),
        );
    }

    // Like ESO, this operator does not record the source's versions.
    let operator = ns.operator("--record-source-versions=false");
    sync(ns, &[external("one", "v1", "one"), external("two", "v2", "two")]);
    drop(operator);
    next_second();
    next_second();

    let old = ns.json("trace --all --older-than 1s", 1)["secrets"].take();
    let age = |name: &str| {
        &old.as_array().expect("a list").iter().find(|it| it["name"] == name).expect(name)["age"]
    };
    // The first store has no versions, but its value is a copy of the other's.
    assert!(age("one")["basis"] == "store" && age("two")["basis"] == "store", "{old}");
    ns.expect("trace --all --older-than 90d", 0, &["0 older"]);
    ns.expect("credentials", 0, &["SecretStore/v", "elsewhere"]);
    ns.expect("credentials --older-than 90d --skip-source", 4, &["the stores of"]);

    bao.write("two", json!({"a": OLD, "b": OLD, "unused": NEW}));
    ns.expect("trace es one two", 0, &["the Secret has the store's values"]);

    let differs = ["is not refreshed yet: the Secret differs from the store in key a;"];
    call("POST", "/v1/plain/one", json!({"a": NEW, "b": OLD}));
    ns.expect("trace one", 1, &differs);
    call("DELETE", "/v1/secret/metadata/two", json!({}));
    ns.expect("trace two", 1, &["the store does not have two#a"]);
    bao.write("two", json!({"a": NEW, "b": OLD}));
    ns.expect("trace es/two", 1, &differs);

    ns.secret("merged");
    let mut merged = external("merged", "v2", "deleted");
    merged["spec"]["target"] = json!({"creationPolicy": "Merge", "deletionPolicy": "Merge"});
    ns.apply(&merged);
    assert_eq!(ns.json("trace merged", 1)["source"]["differingKeys"], json!(["a", "b"]));

    call("POST", "/v1/sys/seal", json!({}));
    ns.expect("trace two", 4, &["the store was not read"]);
    ns.expect("trace two --skip-source", 0, &["Not checked: the source's value"]);
}

pub(super) fn a_stopped_operator_and_other_owners_are_reported(ns: &Namespace<'_>) {
    let operator = ns.operator("");
    fake(ns, OLD);
    ns.apply(&json!({"apiVersion": "generators.external-secrets.io/v1alpha1", "kind": "Password",
        "metadata": {"name": "g"}, "spec": {"length": 20, "noUpper": false, "allowRepeat": true}}));

    let [db, mut salted, mut generated] =
        ["db", "salted", "generated"].map(|name| external(name, "fake", ns.name));
    salted["spec"]["target"]["template"]["data"] = json!({"a": "{{ .a }}{{ randAlpha 20 }}"});
    generated["spec"]["dataFrom"] =
        json!([{"sourceRef": {"generatorRef": {"kind": "Password", "name": "g"}}}]);
    sync(ns, &[db, salted, generated]);
    drop(operator);

    ns.expect("trace generated", 0, &["generated by Password/g", "Not checked: generated values"]);
    ns.expect("trace salted", 4, &["key a may depend on a generator, randomness or the time"]);
    ns.restricted("pods").expect(
        "trace db",
        4,
        &["ExternalSecret/db writes the Secret and cannot be read", "is forbidden"],
    );

    ns.rotate("db");
    ns.expect("trace db", 1, &["the Secret was edited after ExternalSecret/db wrote it"]);
    ns.kubectl(r#"patch secret db -p {"stringData":{"mine":"x"}}"#);
    ns.expect("trace db", 1, &["a refresh can remove key mine,"]);

    fake(ns, NEW);
    ns.expect("trace generated", 1, &["to refresh now, which also replaces its generated values: kubectl"]);
    ns.kubectl("annotate es/generated coffer.dev/paused=true");
    ns.expect("trace generated", 1, &["it is paused; to resume it: kubectl", "generated coffer.dev/paused-"]);
    ns.kubectl("annotate es/generated coffer.dev/paused-");
    ns.status("es/generated", json!({"refreshTime": "2020-01-01T00:00:00Z"}));
    ns.expect("trace generated", 1, &["ExternalSecret/generated is overdue"]);
    assert_eq!(rows(&ns.json("trace --all", 1)["secrets"], &["sync"]), ["edited", "overdue", "synced"]);

    ns.apply(&json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"name": "sealed", "ownerReferences": owned_by("bitnami.com/v1alpha1", "SealedSecret", "s")}}));
    ns.expect("trace sealed", 4, &["SealedSecret/s manages the Secret"]);

    fake(ns, OLD);
    let operator = ns.operator("");
    let mut merged = external("merged", "fake", ns.name);
    merged["spec"]["target"] = json!({"creationPolicy": "CreateOrMerge"});
    merged["spec"]["refreshPolicy"] = "CreatedOnce".into();
    sync(ns, &[merged]);
    drop(operator);

    ns.rotate("merged");
    ns.expect("trace --all", 0, &["merged into it; its values were not checked"]);
    ns.expect("trace merged", 1, &["ExternalSecret/merged never refreshes its Secret: "]);
    ns.kubectl(r#"patch secret merged -p {"data":{"b":null}}"#);
    ns.expect("trace --all", 1, &["ExternalSecret/merged wrote other data"]);
}

pub(super) fn the_operator_records_when_each_key_changed(ns: &Namespace<'_>) {
    let _operator = ns.operator("");
    fake(ns, OLD);
    sync(ns, &[external("db", "fake", ns.name)]);
    for key in ["a", "b"] {
        ns.pod(json!({"name": key}), &variable(&["db"], key));
    }

    fake(ns, NEW);
    next_second();
    refresh(ns, "db", "rotation");
    next_second();
    ns.pod(json!({"name": "later"}), &variable(&["db"], "a"));
    next_second();
    refresh(ns, "db", "metadata");

    // This user cannot read earlier versions, so only the record distinguishes the keys.
    let life = ns.restricted("pods").json("trace db", 1);
    let expected = ["a stale operatorRecord", "b current operatorRecord", "later current operatorRecord"];
    assert_eq!(rows(&life["consumers"], &["pod", "verdict", "evidence"]), expected);
    let record = ns.kubectl(r"get secret db -o jsonpath={.metadata.annotations.coffer\.dev/key-changes}");
    let record: Value = serde_json::from_str(&record).expect("JSON");
    assert_eq!(record, json!({"written": record["written"], "keys": life["secret"]["changed"]}));
}

pub(super) fn waiting_covers_secrets_with_the_same_remote_key(ns: &Namespace<'_>) {
    let _operator = ns.operator("");
    fake(ns, OLD);
    sync(ns, &["db", "twin"].map(|name| external(name, "fake", ns.name)));
    ns.pod(json!({"name": "web"}), &variable(&["twin"], "a"));

    fake(ns, NEW);
    ns.expect("trace db", 1, &["the Secret differs from the store in key a"]);
    next_second();
    refresh(ns, "db", "now");
    assert_eq!(rows(&ns.json("trace db", 1)["copies"], &["object", "verdict"]), ["Secret/twin stale"]);

    refresh(ns, "twin", "now");
    let waiting = ns.wait("db", "pod web (environment c) holds an older value");
    ns.kubectl("delete pod web --force");
    waiting.passes();
}

/// This scenario needs the ExternalSecret `db` and its Secret from an earlier one.
pub(super) fn an_undecryptable_secret_is_not_reported_as_missing(ns: &Namespace<'_>) {
    ns.deployment("locked-out", json!({}), &variable(&["db"], "a"));
    ns.etcd.put(&format!("/registry/secrets/{}/db", ns.name), b"k8s:enc:aesgcm:v1:lost:0123456789");
    let parts = [
        "the API server cannot decrypt or decode it; coffer audit",
        "the store was not read: the Secret is unreadable",
        "the Secret is unreadable: a start or restart would fail",
        "Searched\n  pods",
    ];
    let report = ns.expect("trace db", 1, &parts);
    assert!(!report.contains("missing the Secret") && !report.contains("lacks"), "{report}");
}
