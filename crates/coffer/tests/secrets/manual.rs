//! The checks of the manual that need a peer. `command_line/pages.rs` has the others.

use std::collections::BTreeSet;
use std::process::Command;

use coffer_sim::peers::{
    ApiserverOptions, Coffer, Controller, Etcd, KubeApiserver, Process, Release, Roles, free_port, program,
    run, until,
};
use coffer_sim::{pages, readme};
use regex::Regex;

use crate::{loud, quiet};

#[test]
fn the_steps_of_the_readme_run_on_kube_apiserver() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start(&etcd, &ApiserverOptions::default());
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path();
    std::fs::write(home.join("app.yaml"), readme::blocks("yaml")).expect("written");
    std::os::unix::fs::symlink(quiet().get_program(), home.join("coffer")).expect("linked");
    std::os::unix::fs::symlink(program("kubectl"), home.join("kubectl")).expect("linked");
    let shell = |line: &str| {
        let mut command = Command::new("bash");
        command.args(["-o", "pipefail", "-c", line]).current_dir(home).env_clear().env("HOME", home);
        command
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .env("KUBECONFIG", server.kubeconfig());
        command
    };

    let mut background = Vec::new();
    for (line, shown) in readme::steps("console") {
        if let Some(line) = line.strip_suffix(" &") {
            let process = Process::start("background", &mut shell(&format!("exec {line}")), home);
            until("its first line", || process.log().contains('\n').then_some(()));
            background.push(process);
        } else {
            let output = run(&mut shell(&line));
            assert_eq!(output.code, 0, "{line}: {}{}", output.stdout, output.stderr);
            // The README leaves out the lines before an ellipsis.
            let matches = match shown.trim().strip_prefix('…') {
                Some(end) => output.stdout.trim().ends_with(end),
                None => shown.is_empty() || output.stdout.trim() == shown.trim(),
            };
            assert!(matches, "{line}: {}", output.stdout);
        }
    }
    assert_eq!(background.len(), 1, "the steps start the operator");
    drop(background);

    etcd.ctl(&["snapshot", "save", home.join("etcd.db").to_str().expect("text")]);
    let config = "{apiVersion: apiserver.config.k8s.io/v1, kind: EncryptionConfiguration, \
        resources: [{resources: [secrets], providers: [{identity: {}}]}]}";
    std::fs::write(home.join("encryption.yaml"), format!("---\n{config}")).expect("written");
    let audit = run(&mut shell("coffer audit --snapshot etcd.db --config encryption.yaml"));
    assert!(audit.code == 1 && audit.stdout.contains("coffer keys migrate secrets\n"), "{audit:?}");
    let migrate = run(&mut shell("coffer keys migrate"));
    assert!(migrate.code == 0 && migrate.stderr.contains("only Secrets were processed"), "{migrate:?}");

    server.pki().certificate("nobody", "nobody", &[], &[]);
    let nobody = server.pki().kubeconfig("nobody", server.url());
    for (line, hint) in [
        ("coffer keys migrate", "needs list and patch"),
        ("coffer operator --install-crds --metrics-addr=0 --live-addr=0", "ask an administrator"),
    ] {
        let denied = run(shell(line).env("KUBECONFIG", &nobody));
        assert!(denied.code != 0 && denied.stderr.contains(hint), "{denied:?}");
    }
}

#[test]
fn the_metrics_reference_is_current() {
    let roles = Roles::default();
    let audit = roles.server_flags();
    let mut coffer = Coffer::up(loud, &Vec::from_iter(audit.iter().map(String::as_str)));
    // A synced Secret shows that every component has started.
    coffer.kubectl().apply(&readme::blocks("yaml"));
    coffer.kubectl().ok(&["wait", "--for=condition=Ready", "externalsecret/app", "--timeout=2m"]);

    let home = tempfile::tempdir().expect("a directory");
    let account = roles.install(&coffer.kubectl(), &Release::of(Controller::Monitor));
    let mut command = loud();
    command.args(["monitor", "--metrics-addr=0", "--healthz-addr=0", "--kubeconfig"]).arg(account.kubeconfig);
    let monitor = Process::start("monitor", &mut command, home.path());
    until("the monitor", || monitor.log().contains("the monitor watches").then_some(()));

    let url = home.path().join("url");
    std::fs::write(&url, format!("http://127.0.0.1:{}", free_port())).expect("written");
    let release =
        Release::of(Controller::Restarter).set("restarter.extraArgs.leader-election-id=coffer-restarter");
    let account = roles.install(&coffer.kubectl(), &release);
    let mut command = loud();
    command.args(["restarter", "--metrics-addr=0", "--healthz-addr=0", "--restart-alert-url-file"]).arg(url);
    command.arg("--enable-leader-election");
    let restarter = Process::start("restarter", command.env("KUBECONFIG", account.kubeconfig), home.path());
    until("the restarter", || restarter.log().contains("restarts are watching").then_some(()));
    coffer.end();

    let mut command = loud();
    command.args(["webhook", "--bind-address=127.0.0.1", "--port=0", "--metrics-addr=0", "--healthz-addr=0"]);
    let webhook = Process::start("webhook", command.arg("--cert-dir").arg(home.path()), home.path());
    until("the webhook", || webhook.log().contains("the webhook listens").then_some(()));

    let line = r#"registered a metric name="(\w+)" kind=(\w+).* labels="(.*)" help="(.*)""#;
    let rows: BTreeSet<String> = Regex::new(line)
        .expect("a pattern")
        .captures_iter(&(coffer.log() + &webhook.log() + &monitor.log() + &restarter.log()))
        .map(|found| {
            format!("| `{}` | {} | {} | {} |\n", &found[1], found[2].to_lowercase(), &found[3], &found[4])
        })
        .collect();

    let mut page = "# Metrics\n\nGenerated from the metrics that the components register.\n\
        The API server serves `/metrics` on its HTTPS port. The metrics of the operator, the webhook, the restarter and the monitor, such as\n\
        `controller_runtime_*`, `externalsecret_*` and `workqueue_*`, are on `--metrics-addr` of their own commands.\n\
        Names without the prefix `coffer_` are upstream's. A metric with labels appears after its first use.\n\
        The [key manager](keys.md#metrics) and the [replicator](sync.md#probes-and-metrics) list theirs on their own pages.\n\n\
        | Name | Type | Labels | Description |\n|---|---|---|---|\n"
        .to_owned();
    page.extend(rows);
    pages::assert_current("docs/reference/metrics.md", &page);
}
