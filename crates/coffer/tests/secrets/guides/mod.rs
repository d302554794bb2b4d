//! Runs the examples with which the guides in `docs/syncing` begin, on kube-apiserver and under the chart's role.

mod central_login;
mod optional;
mod tokens;

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{
    Account, ApiserverOptions, Controller, Etcd, KubeApiserver, Kubectl, Output, Process, Release,
    install_crds, path_with_peers, run,
};
use tempfile::TempDir;

/// An audience that the API server accepts besides its issuer, and that no validator can know.
const SECOND_AUDIENCE: &str = "cluster.test";

/// The text of a guide.
struct Guide(String);

impl Guide {
    fn read(name: &str) -> Self {
        Self(std::fs::read_to_string(pages::path(&format!("docs/syncing/{name}.md"))).expect("the guide"))
    }

    /// Fills in a placeholder or an example value, as a reader would.
    fn with(self, example: &str, actual: &str) -> Self {
        assert!(self.0.contains(example), "the guide lacks {example}");
        Self(self.0.replace(example, actual))
    }

    fn first_block(&self, language: &str) -> &str {
        let (_, rest) = self.0.split_once(&format!("```{language}\n")).expect("a block");
        rest.split_once("```").expect("the end of the block").0
    }
}

struct Cluster {
    server: KubeApiserver,
    _etcd: Etcd,
    kubectl: Kubectl,
    account: Account,
    home: TempDir,
    /// The only extra variables of the operator and the reader's shell, so that they inherit no cloud identity.
    environment: Vec<(&'static str, String)>,
}

impl Cluster {
    fn start(environment: Vec<(&'static str, String)>) -> Self {
        let etcd = Etcd::start();
        let flags =
            [format!("--api-audiences=https://kubernetes.default.svc.cluster.local,{SECOND_AUDIENCE}")];
        let server = KubeApiserver::start_with_roles(
            &etcd,
            &ApiserverOptions { more: &flags, ..ApiserverOptions::default() },
        );
        let kubectl = server.kubectl();
        install_crds(&kubectl);
        let account = server.install(&Release::of(Controller::Operator));
        let home = tempfile::tempdir().expect("a directory");
        Self { server, _etcd: etcd, kubectl, account, home, environment }
    }

    fn prepared(&self, mut command: Command) -> Command {
        command.env_clear().env("HOME", self.home.path()).env("PATH", path_with_peers());
        command.env("KUBECONFIG", self.server.kubeconfig()).env("COFFER_METADATA_DISABLED", "true");
        command.envs(self.environment.clone()).current_dir(self.home.path());
        command
    }

    fn start_operator(&self, flags: &[&str]) -> Process {
        let mut command = self.prepared(crate::quiet());
        command.env("KUBECONFIG", &self.account.kubeconfig);
        command.args(["operator", "--metrics-addr=0", "--live-addr=0"]).args(flags);
        Process::start("operator", &mut command, self.home.path())
    }

    /// Runs a command of Coffer as the administrator.
    fn coffer(&self, arguments: &[&str]) -> Output {
        run(self.prepared(crate::quiet()).args(arguments))
    }

    fn shell(&self, script: &str) -> String {
        let output = run(self.prepared(Command::new("bash")).args(["-e", "-o", "pipefail", "-c", script]));
        assert_eq!(output.code, 0, "{script}: {}{}", output.stdout, output.stderr);
        output.stdout
    }

    /// Saves the first manifest of `guide` as `file`, runs the first transcript, and compares its output.
    fn follow(&self, guide: &Guide, file: &str) {
        std::fs::write(self.home.path().join(file), guide.first_block("yaml")).expect("written");
        let checked = self.coffer(&["check", "--strict", "-f", file]);
        assert_eq!(checked.code, 0, "{checked:?}");

        for step in format!("\n{}", guide.first_block("console")).split("\n$ ").skip(1) {
            let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
            assert_eq!(self.shell(command).trim(), shown.trim(), "{command}");
        }
    }

    /// Checks that the plan and the hand-back both name the ExternalSecret `name` for its `annotation`.
    fn assert_needs_coffer(&self, name: &str, annotation: &str) {
        let object = format!("ExternalSecret/{name} ");
        for arguments in [&["operator", "plan"][..], &["operator", "hand-back", "--dry-run"]] {
            let output = self.coffer(arguments);
            let is_named =
                output.stdout.lines().any(|line| line.contains(&object) && line.contains(annotation));
            assert!(is_named, "{output:?}");
        }
    }

    /// The message of an ExternalSecret that is not ready.
    fn failure(&self, namespace: &str, name: &str) -> Option<String> {
        let path = format!("/apis/external-secrets.io/v1/namespaces/{namespace}/externalsecrets/{name}");
        let object = self.kubectl.api().object(&path)?;
        let ready = &object["status"]["conditions"][0];
        ready["message"].as_str().filter(|_| ready["status"] == "False").map(str::to_owned)
    }
}
