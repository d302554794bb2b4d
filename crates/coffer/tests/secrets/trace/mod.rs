//! `coffer trace` and `coffer restart` on kube-apiserver. The tests write the pods' status themselves;
//! `cargo xtask conformance trace` uses a real kubelet.
//!
//! The methods of [`Namespace`] are the scenarios' vocabulary. `expect` and `json` take a command line and its expected
//! exit code: 0 if all is current, 1 if something is stale, 2 for a usage error, 3 if the target cannot be read, 4 if
//! something is unknown, and 124 for a timeout.

mod alarms;
mod consumers;
mod copies;
mod drift;
mod health;
mod holders;
mod monitor;
mod projects;
mod references;
mod sources;

use std::path::PathBuf;
use std::time::Duration;

use coffer_sim::marks::Mark;
use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, Output, Process, Release, install_crds, run, until,
};
use serde_json::{Value, json};

const OLD: &str = "first0marked0value";
const NEW: &str = "second0marked0value";

type Scenario = fn(&Namespace<'_>);

/// The scenarios share one server and run at once, each in its own namespace.
#[test]
fn trace_and_restart_give_true_verdicts_on_kube_apiserver() {
    let etcd = Etcd::start();
    // Compaction would remove the history in the middle of a slow run.
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let server = KubeApiserver::start_with_roles(
        &etcd,
        &ApiserverOptions { more: &more, ..ApiserverOptions::default() },
    );
    let shared = Namespace {
        server: &server,
        etcd: &etcd,
        name: "default",
        shares_values: true,
        kubeconfig: server.kubeconfig().into(),
    };
    shared.apply(&json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}));
    install_crds(&server.kubectl());

    let scenarios: [(&str, Scenario); 23] = [
        ("rotation", consumers::a_rotation_is_traced_per_key),
        ("mounted", consumers::a_wait_assumes_that_files_are_read_once_unless_they_are_declared_reread),
        ("projected", consumers::a_key_that_a_later_source_overrides_is_unused),
        ("brief", consumers::a_workload_has_one_row_for_each_current_secret),
        ("hostile", consumers::cluster_text_injects_nothing),
        ("crashing", health::crashing_pods_are_not_current_and_are_not_restarted),
        ("starting", health::waiting_lasts_until_the_pods_are_ready),
        ("override", health::the_removal_of_an_override_lasts_until_the_earlier_pods_are_gone),
        ("remount", health::a_switch_of_a_mount_lasts_until_the_earlier_pods_are_gone),
        ("switch", health::a_switch_of_the_template_lasts_until_the_earlier_pods_are_gone),
        ("optional", health::an_optional_secret_is_neutral_unless_it_existed),
        ("waited", health::a_sub_path_that_waited_for_its_secret_is_presumed_current),
        ("unverified", health::a_failed_exec_leaves_a_pod_created_after_the_change_current),
        ("owner", health::the_conditions_of_the_owner_are_shown),
        ("queued-job", references::a_job_that_waits_keeps_the_template_that_its_cron_job_had),
        ("ingress", references::an_ingress_in_another_namespace_is_found),
        ("csi", references::the_versions_of_csi_mounts_are_compared),
        ("references", references::every_kind_of_reference_is_found),
        ("copies", references::old_copies_and_the_stored_copy_are_reported),
        ("values", sources::values_are_compared_whatever_the_versions_say),
        ("operator", sources::a_stopped_operator_and_other_owners_are_reported),
        ("record", sources::the_operator_records_when_each_key_changed),
        ("siblings", sources::waiting_covers_secrets_with_the_same_remote_key),
    ];

    std::thread::scope(|scope| {
        for (name, scenario) in scenarios {
            let namespace = Namespace { name, ..shared.clone() };
            namespace.create();
            let thread = std::thread::Builder::new().name(name.to_owned());
            thread.spawn_scoped(scope, move || scenario(&namespace)).expect("a thread");
        }
    });

    let all = rows(&shared.json("trace -A", 1)["secrets"], &["namespace", "name", "verdict"]);
    assert!(
        ["rotation db stale", "references db current"].iter().all(|row| all.iter().any(|it| it == row)),
        "{all:?}"
    );

    shared.kubectl("label secret db -n references team=a");
    let selected = shared.json("trace -A -l team=a,!other", 0);
    assert_eq!(rows(&selected["secrets"], &["namespace", "name"]), ["references db"]);
    let none = shared.run("trace -A -l team=b --wait -o wide");
    assert!(none.code == 1 && none.stderr.contains("no Secret has these labels"), "{}", none.stderr);

    // This runs last, because it makes lists of Secrets fail.
    sources::an_undecryptable_secret_is_not_reported_as_missing(&Namespace { name: "record", ..shared });
}

/// A scenario's namespace, with the user who runs Coffer in it.
#[derive(Clone)]
struct Namespace<'a> {
    server: &'a KubeApiserver,
    etcd: &'a Etcd,
    name: &'static str,
    /// Whether unrelated Secrets of the server have the same values, so that trace must not search for copies.
    shares_values: bool,
    /// The kubeconfig with which the scenario runs Coffer.
    kubeconfig: PathBuf,
}

impl Namespace<'_> {
    /// Runs kubectl as the administrator. `line` is split at each space.
    fn kubectl(&self, line: &str) -> String {
        self.server.kubectl().ok(&["-n", self.name].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    }

    /// Applies a manifest with kubectl's server-side apply, and returns the result.
    fn send(&self, manifest: &str) -> Value {
        let arguments = ["apply", "--server-side", "--validate=false", "-ojson", "-f-", "-n", self.name];
        let output = self.server.kubectl().run_with_input(&arguments, manifest);
        assert_eq!(output.code, 0, "{}", output.stderr);
        serde_json::from_str(&output.stdout).expect("JSON")
    }

    /// Returns the collection's path for a kind in lower case, if the scenarios use that kind often.
    fn collection(&self, kind: &str) -> Option<String> {
        let root = match kind {
            "namespace" | "node" => return Some(format!("/api/v1/{kind}s")),
            "clustersecretstore" => return Some(format!("/apis/external-secrets.io/v1/{kind}s")),
            "configmap" | "pod" | "secret" => "api/v1",
            "deployment" | "replicaset" | "statefulset" => "apis/apps/v1",
            "cronjob" | "job" => "apis/batch/v1",
            "externalsecret" | "secretstore" => "apis/external-secrets.io/v1",
            "pushsecret" => "apis/external-secrets.io/v1alpha1",
            _ => return None,
        };
        Some(format!("/{root}/namespaces/{}/{kind}s", self.name))
    }

    fn create(&self) {
        self.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.name}}));
    }

    /// Applies an object. The frequent kinds are sent without kubectl, whose starts would take a quarter of these
    /// tests' CPU time.
    fn apply(&self, object: &Value) -> Value {
        let kind = object["kind"].as_str().expect("a kind").to_lowercase();
        let version = format!("/{}/", object["apiVersion"].as_str().expect("a version"));
        let Some(collection) = self.collection(&kind).filter(|path| path.contains(&version)) else {
            return self.send(&object.to_string());
        };

        let name = object["metadata"]["name"].as_str().expect("a name");
        let path = format!("{collection}/{name}?fieldManager=kubectl");
        self.server.kubectl().api().patch(&path, "apply-patch+yaml", object)
    }

    /// Creates a Secret with the keys `a` and `b`.
    fn secret(&self, name: &str) {
        self.kubectl(&format!("create secret generic {name} --from-literal=a={OLD} --from-literal=b={OLD}"));
    }

    /// Sets the key `a` of a Secret to [`NEW`].
    fn rotate(&self, name: &str) {
        let path = format!("/api/v1/namespaces/{}/secrets/{name}?fieldManager=kubectl-patch", self.name);
        self.server.kubectl().api().patch(&path, "merge-patch+json", &json!({"stringData": {"a": NEW}}));
    }

    /// Creates a running pod whose container started at its creation.
    fn pod(&self, metadata: Value, spec: &Value) {
        let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        // A revocation waits for the grace period of a pod that is deleted by force, so the default is short.
        pod["spec"]["terminationGracePeriodSeconds"] =
            spec["terminationGracePeriodSeconds"].as_u64().unwrap_or(1).into();

        let pod = self.apply(&pod);
        let state = json!({"running": {"startedAt": pod["metadata"]["creationTimestamp"]}});
        let status = json!({"phase": "Running", "containerStatuses": [{"name": "c", "state": state}]});
        self.status(&format!("pod/{}", metadata["name"].as_str().expect("a name")), status);
    }

    /// Patches the status of `KIND/NAME`.
    fn status(&self, object: &str, status: Value) {
        let patch = json!({"status": status});
        if let Some((kind, name)) = object.split_once('/')
            && let Some(collection) = self.collection(kind)
        {
            let path = format!("{collection}/{name}/status?fieldManager=kubectl-patch");
            self.server.kubectl().api().patch(&path, "merge-patch+json", &patch);
            return;
        }
        self.server.kubectl().ok(&[
            "-n",
            self.name,
            "patch",
            object,
            "--subresource=status",
            "--type=merge",
            "-p",
            &patch.to_string(),
        ]);
    }

    /// Creates a Deployment and its pod.
    fn deployment(&self, name: &str, annotations: Value, spec: &Value) {
        self.apply(&json!({"apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": name, "annotations": annotations},
            "spec": {"selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": spec}}}));
        let owners = owned_by("apps/v1", "ReplicaSet", &format!("{name}-h"));
        self.pod(
            json!({"name": name, "labels": {"pod-template-hash": "h"}, "ownerReferences": owners}),
            spec,
        );
    }

    /// Starts an operator for this namespace, with the chart's roles.
    fn operator(&self, flags: &str) -> (Process, tempfile::TempDir) {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = crate::quiet();
        command
            .args(["operator", "--live-addr=0", "--metrics-addr=0", "-n", self.name])
            .args(flags.split_whitespace());

        let account = self.server.install(&Release::of(Controller::Operator));
        let process =
            Process::start("operator", command.env("KUBECONFIG", account.kubeconfig), directory.path());
        until("the operator", || process.log().contains("until Ctrl-C").then_some(()));
        (process, directory)
    }

    /// Returns this namespace with the kubeconfig of a user who may only get Secrets and list `resources` in it.
    fn restricted(&self, resources: &str) -> Self {
        let user = self.name;
        for (verb, resources) in [("get", "secrets"), ("list", resources)] {
            self.kubectl(&format!("create role {verb} --verb={verb} --resource={resources}"));
            self.kubectl(&format!("create rolebinding {verb} --role={verb} --user={user}"));
        }

        let question = ["auth", "can-i", "list", resources, "-n", self.name, "--as", user];
        until("the role", || (self.server.kubectl().run(&question).code == 0).then_some(()));
        self.server.pki().certificate(user, user, &[], &[]);
        Self { kubeconfig: self.server.pki().kubeconfig(user, self.server.url()), ..self.clone() }
    }

    /// Splits a command line, and adds `--skip-copies` to a trace by name if unrelated Secrets share its values.
    fn arguments<'a>(&self, line: &'a str) -> Vec<&'a str> {
        let mut words = Vec::from_iter(line.split(' '));
        let is_named_trace = words[0] == "trace" && !words.iter().any(|it| ["-A", "--all"].contains(it));
        if self.shares_values && is_named_trace {
            words.push("--skip-copies");
        }
        words
    }

    /// Runs Coffer, and checks that it prints no value, digest or control character.
    fn run(&self, line: &str) -> Output {
        let output = run(crate::quiet()
            .env("KUBECONFIG", &self.kubeconfig)
            .args(["-n", self.name, "-vvv"])
            .args(self.arguments(line)));

        let text = format!("{}{}", output.stdout, output.stderr);
        [OLD, NEW].iter().for_each(|value| Mark::new(value).assert_absent(line, &text));
        assert!(
            text.split(|it: char| !it.is_ascii_hexdigit()).all(|digits| digits.len() < 16),
            "{line}: {text}"
        );
        assert!(
            !text.contains(|it: char| it == '\u{202e}' || (it.is_control() && it != '\n')),
            "{line}: {text:?}"
        );
        output
    }

    /// Starts `trace --wait`, and returns when it has reported an obstacle with `part`.
    fn wait(&self, arguments: &str, part: &str) -> Waiting {
        let directory = tempfile::tempdir().expect("a directory");
        let mut command = crate::quiet();
        command
            .env("KUBECONFIG", &self.kubeconfig)
            .args(["-n", self.name])
            .args(self.arguments(&format!("trace --wait {arguments}")));
        let process = Process::start("trace", &mut command, directory.path());
        let waiting = Waiting { process, _directory: directory };
        waiting.shows(part);
        waiting
    }

    /// Runs Coffer, checks the exit code and that standard output has all `parts`, and returns that output.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let Output { code: actual, stdout, stderr } = self.run(line);
        let complete = parts.iter().all(|part| stdout.contains(part));
        assert!(
            actual == code && complete,
            "{line}: expected {code} and {parts:?}, got {actual}:\n{stdout}{stderr}"
        );
        stdout
    }

    /// Runs Coffer with `-o json`, checks the exit code, and returns the report.
    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        serde_json::from_str(&self.expect(&format!("{line} -o json"), code, &[])).expect("JSON")
    }
}

/// A running `coffer trace --wait`. Dropping it ends the process.
struct Waiting {
    process: Process,
    _directory: tempfile::TempDir,
}

impl Waiting {
    /// Blocks until the latest obstacle contains `part`. Fails if the command prints its report, because it has then
    /// ended too early.
    fn shows(&self, part: &str) {
        until(part, || {
            let log = self.process.log();
            assert!(!log.contains("Consumers"), "expected {part}: {log}");
            log.lines().rfind(|line| line.contains("waiting: "))?.contains(part).then_some(())
        });
    }

    /// Blocks until the command ends, and asserts that it has succeeded.
    fn passes(mut self) {
        assert_eq!(until("the end of the wait", || self.process.ended()), 0, "{}", self.process.log());
    }
}

/// Separates two events by more than the resolution of the API's times.
fn next_second() {
    std::thread::sleep(Duration::from_millis(1100));
}

/// The `ownerReferences` that name this controller.
fn owned_by(api_version: &str, kind: &str, name: &str) -> Value {
    json!([{"apiVersion": api_version, "kind": kind, "name": name, "uid": "1", "controller": true}])
}

/// A pod spec with a variable for `key` of each Secret.
fn variable(secrets: &[&str], key: &str) -> Value {
    let env: Value = secrets
        .iter()
        .map(|name| json!({"name": name, "valueFrom": {"secretKeyRef": {"name": name, "key": key}}}))
        .collect();
    json!({"nodeName": "n", "containers": [{"name": "c", "image": "app", "env": env}]})
}

/// A pod spec that mounts the Secret `db`.
fn mount() -> Value {
    json!({"nodeName": "n", "volumes": [{"name": "v", "secret": {"secretName": "db"}}],
        "containers": [{"name": "c", "image": "app", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]})
}

/// Returns one row for each item of `list`, with the values of `fields` separated by spaces.
fn rows(list: &Value, fields: &[&str]) -> Vec<String> {
    let cell = |value: &Value| value.as_str().map_or(value.to_string(), str::to_owned);
    let row = |item: &Value| fields.iter().map(|field| cell(&item[field])).collect::<Vec<_>>().join(" ");
    list.as_array().expect("a list").iter().map(row).collect()
}
