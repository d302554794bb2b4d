//! `coffer run` against a running server.

use std::path::PathBuf;
use std::process::Command;

use coffer_sim::peers::{Process, run, until};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{Patch, PatchParams};
use rustix::process::Signal;
use serde_json::json;

use super::fixture::{Fixture, coffer};

/// Prints its value and directory, reports SIGUSR1, and exits with 7 on SIGTERM or soon after its parent.
const SERVICE: &str = r#"trap 'echo usr1' USR1; trap 'exit 7' TERM; echo "started $K in $COFFER_SECRETS_DIR"
    while kill -0 $PPID; do sleep 0.2; done"#;

fn command(fixture: &Fixture, flags: &str, script: &str) -> Command {
    let mut command = coffer(fixture.path());
    command
        .args(["run", "--kubeconfig=data/kubeconfig"])
        .args(flags.split(' '))
        .args(["--", "/bin/sh", "-c", script]);
    command
}

/// Waits until the process has logged `text`, and returns the rest of that line.
fn wait_for(process: &Process, text: &str) -> String {
    until(text, || Some(process.log().split_once(text)?.1.split_once('\n')?.0.to_owned()))
}

#[test]
fn a_command_gets_values_signals_and_restarts_and_leaves_no_files() {
    let fixture = Fixture::new();
    let mut up = Process::start(
        "up",
        coffer(fixture.path()).args(["up", "--data-dir=data", "--listen=127.0.0.1:0"]),
        fixture.path(),
    );
    wait_for(&up, "is up");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let secrets: Api<Secret> =
        Api::default_namespaced(runtime.block_on(super::running::client(&fixture, false)));
    let set = |name: &str, value: &str| {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {"K": value}});
        runtime
            .block_on(secrets.patch(name, &PatchParams::apply("test"), &Patch::Apply(secret)))
            .expect("applied");
    };
    for (name, value) in [("db", "one"), ("other", "a $b\n"), ("nul", "hidden\0")] {
        set(name, value);
    }

    for (flags, script, code, expected) in [
        ("--env-from secret/db --env-from Secret/other", r#"echo "[$K]"; exit 42"#, 42, "[a $b\n]"),
        ("--mount secret/db", "cd $COFFER_SECRETS_DIR; stat -Lc %a . db/K; cat db/K", 0, "700\n400\none"),
        ("--env A=secret/db/K", r#"echo "[$A|$K]""#, 0, "[one|]"),
        ("--env secret/db/K --env-from other", r#"echo "[$K]""#, 0, "[one]"),
        ("--env secret/db/L", "true", 3, "\"db\" has no key \"L\""),
        (
            "--env secret/db/K --env secret/other/K",
            "true",
            2,
            "secret/db/K and secret/other/K would both set K",
        ),
        ("--env A=secret/db/K --env A=secret/db/L", "true", 2, "would both set A"),
        ("--env secret/db/K --env cm/db/K", "true", 2, "and configmap/db/K would both set K"),
        ("--env COFFER_SECRETS_DIR=secret/db/K --mount db", "true", 2, "--mount and secret/db/K would both"),
        ("--env secret/db/K --env K=Secret/db/K", r#"echo "[$K]""#, 0, "[one]"),
        ("--env A=db/K", "true", 2, "expected [VARIABLE=]secret/NAME/KEY"),
        ("--env PATH=secret/db/K", "true", 0, "warning: setting PATH"),
        ("--env LD_LIBRARY_PATH=secret/db/K", "true", 0, "warning: setting LD_LIBRARY_PATH"),
        ("--env-from db --as nobody", "true", 3, "User \"nobody\" cannot get"),
        ("--env-from db --as nobody --as-group system:masters --request-timeout 60", "echo [$K]", 0, "[one]"),
        ("--env-from db", "kill -9 $$", 137, ""),
        ("--env-from secret/none", "true", 3, "secret \"none\" not found in namespace default"),
        ("--env-from secret/nul", "true", 1, "variable K contains a NUL byte"),
        ("--env-from pod/db", "true", 2, "expected secret/NAME"),
    ] {
        let output = run(&mut command(&fixture, flags, script));
        let text = output.stdout + &output.stderr;
        assert!(
            output.code == code && text.contains(expected) && !text.contains("hidden"),
            "{flags}: {text}"
        );
    }

    let start = |name, flags| Process::start(name, &mut command(&fixture, flags, SERVICE), fixture.path());
    let mut killed = start("killed", "--env-from db --mount db");
    let left = PathBuf::from(wait_for(&killed, "started one in "));
    let mut service = start("service", "--env secret/db/K --mount db --mount other --restart-on-change");
    let directory = PathBuf::from(wait_for(&service, "started one in "));

    set("db", "two");
    wait_for(&service, "started two");
    until("the new file", || (std::fs::read(left.join("db/K")).ok()? == b"two").then_some(()));
    assert!(!killed.log().contains("started two"));

    killed.kill();
    run(&mut command(&fixture, "--mount db", "true"));
    assert!(!left.exists(), "the next run removes the files of a killed one");

    runtime.block_on(secrets.delete("db", &Default::default())).expect("deleted");
    wait_for(&service, "keeps its current values");
    assert_eq!(std::fs::read(directory.join("db/K")).expect("kept"), b"two");
    // A deleted Secret does not hold up the others.
    set("other", "new");
    until("another restart", || (service.log().matches("started two").count() == 2).then_some(()));
    assert_eq!(std::fs::read(directory.join("other/K")).expect("written"), b"new");

    service.signal(Signal::USR1);
    wait_for(&service, "usr1");
    service.signal(Signal::TERM);
    assert_eq!((service.wait(), directory.exists(), service.log().matches("started").count()), (7, false, 3));
    assert_eq!(service.log().matches("keeps its current values").count(), 1);
    up.terminate();
}

#[test]
fn an_object_keeps_all_its_values_while_a_chosen_key_is_missing() {
    const SCRIPT: &str = r#"echo "started $U $P $user $(cat $COFFER_SECRETS_DIR/db/user) $K"
        while kill -0 $PPID; do sleep 0.2; done"#;
    let fixture = Fixture::new();
    let mut up = Process::start(
        "up",
        coffer(fixture.path()).args(["up", "--data-dir=data", "--listen=127.0.0.1:0"]),
        fixture.path(),
    );
    wait_for(&up, "is up");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let secrets: Api<Secret> =
        Api::default_namespaced(runtime.block_on(super::running::client(&fixture, false)));
    let set = |name: &str, data: &[(&str, &str)]| {
        let mut secret = Secret::default();
        secret.metadata.name = Some(name.to_owned());
        secret.string_data = Some(data.iter().map(|&(key, value)| (key.into(), value.into())).collect());
        if runtime.block_on(secrets.create(&Default::default(), &secret)).is_err() {
            runtime.block_on(secrets.replace(name, &Default::default(), &secret)).expect("replaced");
        }
    };
    set("db", &[("user", "u1"), ("password", "p1")]);
    set("other", &[("K", "k1")]);

    let flags = "--env U=secret/db/user --env P=secret/db/password --env-from db --mount db \
                 --env secret/other/K --restart-on-change";
    let mut service = Process::start("service", &mut command(&fixture, flags, SCRIPT), fixture.path());
    wait_for(&service, "k1");

    set("db", &[("user", "u2")]);
    wait_for(&service, "has no key \"password\"");
    set("other", &[("K", "k2")]);
    wait_for(&service, "k2");
    set("db", &[("user", "u2"), ("password", "p2")]);
    wait_for(&service, "p2");

    let log = service.log();
    let starts = Vec::from_iter(log.lines().filter_map(|line| line.strip_prefix("started ")));
    assert_eq!(starts, ["u1 p1 u1 u1 k1", "u1 p1 u1 u1 k2", "u2 p2 u2 u2 k2"]);
    service.signal(Signal::TERM);
    service.wait();
    up.terminate();
}

#[test]
fn a_command_is_a_holder_until_it_ends_or_is_restarted() {
    let fixture = Fixture::new();
    let mut up = Process::start(
        "up",
        coffer(fixture.path()).args(["up", "--data-dir=data", "--listen=127.0.0.1:0"]),
        fixture.path(),
    );
    wait_for(&up, "is up");

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let client = runtime.block_on(super::running::client(&fixture, false));
    let secrets: Api<Secret> = Api::default_namespaced(client.clone());
    let set = |data: serde_json::Value| {
        let secret =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}, "stringData": data});
        runtime
            .block_on(secrets.patch("db", &PatchParams::apply("test"), &Patch::Apply(secret)))
            .expect("applied");
    };
    // Returns the exit code, and the sorted verdicts on the commands.
    let trace = || {
        let output = run(coffer(fixture.path()).args([
            "trace",
            "--kubeconfig=data/kubeconfig",
            "secret/db",
            "-ojson",
        ]));
        let report: serde_json::Value = serde_json::from_str(&output.stdout).expect("a report");
        let consumers = report["consumers"].as_array().expect("consumers").iter();
        let mut verdicts = Vec::from_iter(consumers.map(|it| {
            assert!(it["workload"].as_str().is_some_and(|it| it.starts_with("Lease/coffer-run-")), "{it}");
            it["verdict"].as_str().expect("a verdict").to_owned()
        }));
        verdicts.sort();
        (output.code, verdicts.join(" "))
    };

    set(json!({"K": "one", "OTHER": "one"}));
    let start = |name, flags| Process::start(name, &mut command(&fixture, flags, SERVICE), fixture.path());
    let mut fixed = start("fixed", "--env secret/db/K");
    let mut restarted = start("restarted", "--env-from db --restart-on-change");
    wait_for(&fixed, "started one");
    wait_for(&restarted, "started one");
    assert_eq!(trace(), (0, "current current".to_owned()));

    set(json!({"K": "one", "OTHER": "two"}));
    until("the restart", || (restarted.log().matches("started one").count() == 2).then_some(()));
    assert_eq!(trace(), (0, "current current".to_owned()));

    set(json!({"K": "two", "OTHER": "two"}));
    wait_for(&restarted, "started two");
    assert_eq!(trace(), (1, "current stale".to_owned()));

    for (process, left) in [(&mut fixed, "current"), (&mut restarted, "")] {
        process.signal(Signal::TERM);
        assert_eq!((process.wait(), trace()), (7, (0, left.to_owned())));
    }

    // A user who may only read the Secret is warned, and still gets its values.
    let rules = json!([{"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]}]);
    let role_ref = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"});
    for (plural, mut object) in [
        ("roles", json!({"rules": rules})),
        ("rolebindings", json!({"roleRef": role_ref, "subjects": [{"kind": "User", "name": "reader"}]})),
    ] {
        object["metadata"] = json!({"name": "reader"});
        let request =
            http::Request::post(format!("/apis/rbac.authorization.k8s.io/v1/namespaces/default/{plural}"))
                .header("content-type", "application/json")
                .body(object.to_string().into_bytes());
        runtime.block_on(client.request_text(request.expect("a request"))).expect("created");
    }
    let output = until("the role", || {
        Some(run(&mut command(&fixture, "--env-from db --as reader", "echo $K"))).filter(|it| it.code == 0)
    });
    assert!(
        output.stdout == "two\n" && output.stderr.contains("create, patch and delete on Leases"),
        "{}",
        output.stderr
    );
    up.terminate();
}
