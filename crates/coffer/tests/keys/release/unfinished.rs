//! This version continues what a release was doing when `peers/release/unfinished.py` stopped it.

use std::collections::BTreeMap;

use coffer_sim::peers::{Kubectl, OpenBao, until};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Release, unpack};

/// The stages of a rotation. For each, the recording has a namespace of that name with a rotation in that stage.
const STAGES: [&str; 6] = ["issuing", "delivering", "rolling", "verifying", "retiring", "finished"];

#[derive(Deserialize)]
struct Recorded {
    objects: Vec<Value>,
    /// OpenBao's data and metadata, by key.
    pushed: BTreeMap<String, Value>,
}

#[test]
fn passwords_stay_and_pushes_rotations_and_halts_continue() {
    continue_work("9a918bd9-unfinished", |_, _| {});
}

#[test]
fn restart_records_and_replaced_copies_continue_too() {
    continue_work("db8ef8e2-unfinished", assert_records_and_copies_continue);
}

#[test]
fn work_with_saved_credentials_continues_too() {
    continue_work("12a8b946-unfinished", assert_records_and_copies_continue);
}

#[test]
fn the_work_of_the_latest_release_continues() {
    continue_work("ce552992-unfinished", assert_records_and_copies_continue);
}

#[test]
fn the_work_of_0_1_2_continues() {
    continue_work("23e8d210-unfinished", assert_records_and_copies_continue);
}

#[test]
fn the_work_of_0_1_1_continues() {
    continue_work("9e0fa4e8-unfinished", assert_records_and_copies_continue);
}

fn assert_records_and_copies_continue(release: &Release, kubectl: &Kubectl) {
    assert_recorded_failure_halts(release, kubectl);
    assert_replaced_copy_stays(kubectl);
}

/// A recorded failure still halts a restart, although the failed workload and its annotations were deleted.
fn assert_recorded_failure_halts(release: &Release, kubectl: &Kubectl) {
    let restart = release.run("restart -nrecorded secret/db");
    assert!(restart.code == 1 && restart.stdout.contains("Deployment/first"), "{restart:?}");

    let restarted =
        ["-nrecorded", "get", "deployment/second", "-ojsonpath={.spec.template.metadata.annotations}"];
    assert_eq!(kubectl.ok(&restarted), "");
}

/// The next sync must recognize the release's copy of a replaced Secret, and move it aside.
fn assert_replaced_copy_stays(kubectl: &Kubectl) {
    let password = |secret: &str| {
        let template = "-ogo-template={{.data.password | base64decode}}";
        kubectl.ok(&["-nreplaced", "get", "secret", secret, "--ignore-not-found", template])
    };
    assert_eq!(password("db.replaced"), "written-by-hand");

    let edit = json!({"stringData": {"password": "edited-by-hand"}}).to_string();
    kubectl.ok(&["-nreplaced", "patch", "secret/db", "-p", &edit]);
    until("the next sync", || (password("db") == "from-the-store").then_some(()));

    assert_eq!(["db.replaced", "db.replaced.1"].map(password), ["edited-by-hand", "written-by-hand"]);
}

/// Starts the server on `archive`, and checks that its pushes, rotations and halts continue. `check_more` checks what
/// only some archives have.
fn continue_work(archive: &str, check_more: impl Fn(&Release, &Kubectl)) {
    let (directory, recorded) = unpack::<Recorded>(archive);
    let release = Release { directory, key_commands: &[] };
    let bao = store(&recorded);
    let _server = release.start_with(&[("HTTP_PROXY", bao.url())]);
    let client = Kubectl::new(&release.directory.path().join("data/kubeconfig"));
    let kubectl = |line: &str| client.ok(&Vec::from_iter(line.split(' ')));
    let get =
        |line: &str| serde_json::from_str::<Value>(&kubectl(&format!("get -ojson {line}"))).expect("JSON");
    let api = client.api();
    let rotation = |namespace: &str| {
        let companion =
            api.object(&format!("/api/v1/namespaces/{namespace}/secrets/db.previous")).expect("a companion");
        let record = companion["metadata"]["annotations"]["coffer.dev/rotation"].as_str().expect("a record");
        serde_json::from_str::<Value>(record).expect("JSON")
    };

    kubectl(r#"-npasswords patch secret/source -p {"stringData":{"password":"changed"}}"#);
    kubectl("-npasswords annotate pushsecret/copied force-sync=1");
    let pushed = |key: &str| {
        let response = bao.call("GET", &format!("/v1/secret/data/{key}"), &json!({}));
        serde_json::from_str::<Value>(&response.body).expect("JSON")["data"]["data"].take()
    };
    until("the push", || (pushed("copied")["value"] == "changed").then_some(()));

    // This OpenBao does not know the recorded leases, so the operator may also replace the second generation.
    let finishes = |stage: &str| {
        let is_over = |it: &Value| it["stage"] == "finished" && Some(1) < it["verified"].as_u64();
        let finished = until(stage, || Some(rotation(stage)).filter(is_over));
        assert_eq!(finished["generations"][0]["fate"], "revoked", "{stage}");
    };
    ["issuing", "delivering", "retiring", "finished"].into_iter().for_each(finishes);
    for (stage, holders) in [("rolling", "deployments,replicasets,pods"), ("verifying", "configmaps")] {
        assert_eq!(rotation(stage)["verified"], 1, "{stage} has ignored its holder");
        kubectl(&format!("-n{stage} delete {holders} --all --force --wait=false"));
    }
    ["rolling", "verifying"].into_iter().for_each(finishes);

    kubectl("-npasswords wait --for=condition=Ready externalsecrets,pushsecrets --all");
    assert!(pushed("generated") == recorded.pushed["generated"]["data"], "the pushed password has changed");
    let generated = |objects: &[Value]| {
        let secrets =
            objects.iter().filter(|it| it["kind"] == "Secret" && it["metadata"]["namespace"] == "passwords");
        let targets =
            secrets.filter(|it| it["metadata"]["labels"][coffer_model::annotations::OWNER_LABEL].is_string());
        Vec::from_iter(targets.map(|it| it["data"].clone()))
    };
    let now = generated(get("-npasswords secrets")["items"].as_array().expect("items"));
    assert!(now.len() == 10 && now == generated(&recorded.objects), "a generated password has changed");

    // The command has a time limit, so it runs once the server has finished the work of its start.
    let restart = release.run("restart -nhalted secret/db");
    assert!(restart.code == 1 && restart.stdout.contains("CrashLoopBackOff"), "{restart:?}");
    assert_eq!(get("-nhalted deployment/second")["spec"]["template"]["metadata"]["annotations"], Value::Null);

    check_more(&release, &client);
}

/// Starts an OpenBao that has the pushed values, and none of the obstacles that held up the recorded rotations.
fn store(recorded: &Recorded) -> OpenBao {
    let bao = OpenBao::start();
    let post =
        |path: &str, body: Value| assert!(bao.call("POST", &format!("/v1/{path}"), &body).status < 300);
    bao.token("operator");
    for (key, entry) in &recorded.pushed {
        bao.write(key, entry["data"].clone());
        post(
            &format!("secret/metadata/{key}"),
            json!({"custom_metadata": entry["metadata"]["custom_metadata"]}),
        );
    }
    post("sys/mounts/leased", json!({"type": "kv", "options": {"leased_passthrough": "true"}}));
    for stage in STAGES {
        post(&format!("leased/{stage}"), json!({"password": format!("7Qx2-after-{stage}"), "ttl": "24h"}));
    }
    bao
}
