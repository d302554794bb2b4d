//! Runs Coffer in a namespace, and checks that it prints no value.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;

use coffer_sim::peers::{Controller, Output, Process, Release, free_port, program, request, run, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::{items, text};
use super::namespace::{Namespace, SENTINEL, assert_no_value, next_second};

/// The flags for which the chart extends the role, and their values.
const FLAGS_WITH_PERMISSIONS: [(&str, &str); 3] = [
    ("--restart-config-maps", "restarts.configMaps=true"),
    ("--restart-csi", "restarts.csi=true"),
    ("--restart-evict", "restarts.evict=true"),
];

impl Namespace<'_> {
    /// Runs `coffer restart`, checks its exit code, and returns its JSON.
    #[track_caller]
    pub(super) fn restart(&self, arguments: &str, code: i32) -> Value {
        let mut command = crate::quiet();
        command.args(["restart", "-o", "json", "-vvv"]).args(arguments.split(' '));
        if !arguments.contains("--probation") {
            command.arg("--probation=0s");
        }
        if !arguments.contains("-A") {
            command.arg(format!("--namespace={}", self.name));
        }

        let output = self.run(&mut command);
        let last_log_lines = Vec::from_iter(output.stderr.lines().rev().take(5));
        assert_eq!(output.code, code, "restart {arguments}: {}{last_log_lines:#?}", output.stdout);
        serde_json::from_str(&output.stdout).expect("JSON")
    }

    /// Runs [`Self::restart`], and returns `KIND/NAME ACTION` for each workload in its report.
    #[track_caller]
    pub(super) fn actions(&self, arguments: &str, code: i32) -> Vec<String> {
        actions(&self.restart(arguments, code))
    }

    /// Runs `coffer restart --status`, and returns `NAME PHASE` for each workload but the sentinel.
    pub(super) fn phases(&self) -> Vec<String> {
        let output = self.run(crate::quiet().args(["restart", "--status", "-o", "json", "-n", self.name]));
        let status: Value = serde_json::from_str(&output.stdout).expect(&output.stderr);
        let workloads = items(&status["items"]).flat_map(|it| items(&it["workloads"]));
        let phase =
            |it: &Value| Some(format!("{} {}", text(&it["name"]).split_once('/')?.1, text(&it["phase"])));
        workloads.filter_map(phase).filter(|it| !it.starts_with(SENTINEL)).collect()
    }

    pub(super) fn wait_for_phases(&self, expected: &[&str]) {
        until(&format!("the phases {expected:?}"), || {
            next_second();
            (self.phases() == expected).then_some(())
        });
    }

    /// Runs a printed command in a shell that has `coffer` and `kubectl`.
    pub(super) fn paste(&self, line: &str) -> Output {
        let home = tempfile::tempdir().expect("a directory");
        for (name, target) in
            [("coffer", crate::quiet().get_program().into()), ("kubectl", program("kubectl"))]
        {
            std::os::unix::fs::symlink(target, home.path().join(name)).expect("a link");
        }
        self.run(Command::new("/bin/sh").args(["-c", line]).env("PATH", home.path()).env("HOME", home.path()))
    }

    fn run(&self, command: &mut Command) -> Output {
        let output = run(command.env("KUBECONFIG", &self.kubeconfig));
        assert_no_value("the output", &format!("{}{}", output.stdout, output.stderr));
        output
    }

    /// Returns this namespace with the kubeconfig of a user who has only these permissions, and the one that is needed
    /// to recognize a Standby. Each permission is a list of verbs and a list of resources, separated by spaces.
    /// `RESOURCE:NAME` limits it to one object.
    pub(super) fn restricted(&self, permissions: &[(&str, &str)]) -> Self {
        let rule = |(verbs, resources): &(&str, &str)| {
            let (resources, name) =
                resources.split_once(':').map_or((*resources, None), |it| (it.0, Some(it.1)));
            let [verbs, resources] = [*verbs, resources].map(|it| Vec::from_iter(it.split(' ')));
            json!({"apiGroups": ["*"], "verbs": verbs, "resources": resources, "resourceNames": name.map(|it| [it])})
        };

        let standby = rule(&("get", "configmaps:etcd-sync"));
        let user = self.name;
        let server = &self.cluster.server;
        let own: Value = permissions.iter().map(rule).collect();
        for (name, rules) in [(self.name, own), ("kube-public", json!([standby]))] {
            let namespace = Self { name, ..self.clone() };
            namespace.add(&format!("roles/{user}"), json!({"rules": rules}));
            let binding = json!({"roleRef": {"kind": "Role", "name": user}, "subjects": [{"kind": "User", "name": user}]});
            namespace.add(&format!("rolebindings/{user}"), binding);
            let question = ["auth", "can-i", "get", "configmaps/etcd-sync", "-n", name, "--as", user];
            until("the role", || (server.kubectl().run(&question).code == 0).then_some(()));
        }

        server.pki().certificate(user, user, &[], &[]);
        Self { kubeconfig: server.pki().kubeconfig(user, server.url()), ..self.clone() }
    }

    /// Creates the Deployment and the Secret for [`Operator::catch_up`].
    pub(super) fn sentinel(&self) {
        self.input(&format!("secrets/{SENTINEL}"));
        self.workload(&format!("deployments/{SENTINEL}"), &[&format!("secrets/{SENTINEL}/a")], auto());
    }

    /// Starts an operator that restarts without pauses, for this namespace unless `flags` select namespaces.
    /// It has the chart's roles for these flags, and needs the [`Self::sentinel`].
    pub(super) fn operator(&self, flags: &str) -> Operator<'_> {
        let mut release = Release::of(Controller::Operator).set("restarts.enabled=true");
        for (flag, value) in FLAGS_WITH_PERMISSIONS {
            if flags.contains(flag) {
                release = release.set(value);
            }
        }
        self.operator_as(&self.cluster.server.install(&release).kubeconfig, flags)
    }

    /// Like [`Self::operator`], for a test of the permissions of a [`Self::restricted`] user.
    pub(super) fn operator_as(&self, kubeconfig: &Path, flags: &str) -> Operator<'_> {
        let mut command = crate::quiet();
        let port = free_port();
        command.args(["operator", "-v", "--live-addr=0", &format!("--metrics-addr=127.0.0.1:{port}")]);
        command.args(["--enable-restarts", "--restart-interval=0s", "--restart-cooldown=0s"]);
        command.arg("--trusted-namespaces=*");
        if !flags.contains("--restart-probation") {
            command.arg("--restart-probation=0s");
        }
        if !flags.contains("--restart-delay") {
            command.arg("--restart-delay=1s");
        }
        if !flags.contains("--restart-namespace-selector") {
            command.arg(format!("--namespace={}", self.name));
        }
        command.args(flags.split_whitespace()).env("KUBECONFIG", kubeconfig);

        let directory = tempfile::tempdir().expect("a directory");
        let process = Process::start("operator", &mut command, directory.path());
        let operator =
            Operator { namespace: self, process, port, changes: Cell::new(0), _directory: directory };

        // Until the operator's watch runs, it can see the sentinel's change only in the history.
        let _history = self.cluster.history.read();
        operator.catch_up();
        operator
    }
}

/// A running operator. Dropping it kills the process, as a crash would.
pub(super) struct Operator<'a> {
    namespace: &'a Namespace<'a>,
    process: Process,
    port: u16,
    /// How often the sentinel's Secret has been changed, so that each change has a new value.
    changes: Cell<u32>,
    _directory: TempDir,
}

impl Operator<'_> {
    /// Changes the sentinel's Secret and waits for its new pod, so that the operator has had a chance to do harm.
    ///
    /// By then, a round of the operator has read the unfinished changes and their pods after all earlier writes. That
    /// round may not have ended, and a new change may still be in the watch or in its delay. So this only supports
    /// assertions that something has not happened. A test must wait separately for anything that has to happen.
    pub(super) fn catch_up(&self) {
        let word = format!("{}-{}", self.process.id(), self.changes.replace(self.changes.get() + 1));
        self.namespace.change(&format!("secrets/{SENTINEL}"), &[("a", &word)]);
        self.namespace.wait_for(&[SENTINEL], &word);
    }

    /// The samples of a metric, without its name.
    pub(super) fn metric(&self, name: &str) -> Vec<String> {
        let page = request(&format!("http://127.0.0.1:{}", self.port), "GET", "/metrics", &[], "");
        let page = page.expect("metrics").body;
        assert_no_value("the metrics", &page);
        page.lines().filter_map(|line| line.strip_prefix(name)).map(str::to_owned).collect()
    }

    pub(super) fn log(&self) -> String {
        self.process.log()
    }
}

impl Drop for Operator<'_> {
    #[expect(clippy::print_stderr, reason = "a failed scenario shows what its operator did")]
    fn drop(&mut self) {
        self.process.kill();
        let log = self.log();
        if !std::thread::panicking() {
            return assert_no_value("the operator's log", &log);
        }
        eprintln!("The operator of {}:\n{log}", self.namespace.name);
    }
}

/// Returns `KIND/NAME ACTION` for each workload in a report of `coffer restart`.
pub(super) fn actions(report: &Value) -> Vec<String> {
    items(&report["workloads"]).map(|it| format!("{} {}", text(&it["name"]), text(&it["action"]))).collect()
}

/// The body of a workload that opts in to automatic restarts.
pub(super) fn auto() -> Value {
    json!({"metadata": {"annotations": {"reloader.stakater.com/auto": "true"}}})
}
