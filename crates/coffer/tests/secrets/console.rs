//! `coffer ui` in headless Chromium. This starts the servers; the scenarios are in `peers/console`.

use std::io::Write as _;
use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{
    ApiserverOptions, Etcd, KubeApiserver, OpenBao, Process, path_with_peers, program, until,
};
use serde_json::json;

const ENCRYPTION: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aesgcm: {keys: [{name: key_3, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
";

#[test]
fn the_console_follows_a_rotation_from_stale_to_current_in_chromium() {
    run(&OpenBao::start(), ENCRYPTION, &[]);
}

/// Runs the scenarios that `flags` select, on a kube-apiserver with this encryption `configuration`.
fn run(bao: &OpenBao, configuration: &str, flags: &[&str]) {
    let etcd = Etcd::start();
    let directory = tempfile::tempdir().expect("a directory");
    let encryption = directory.path().join("encryption.yaml");
    std::fs::write(&encryption, configuration).expect("written");
    // Compaction would remove the history in the middle of a slow run.
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let options = ApiserverOptions {
        encryption: Some(&encryption),
        reload: true,
        more: &more,
        ..ApiserverOptions::default()
    };
    let server = KubeApiserver::start_with_roles(&etcd, &options);
    server.pki().certificate("developer", "developer", &[], &[]);

    let python = std::fs::read_link(program("playwright")).expect("a link into the virtual environment");
    let status = Command::new(python)
        .arg("-B")
        .arg(pages::path("peers/console/main.py"))
        .arg("--coffer")
        .arg(crate::quiet().get_program())
        .arg("--chromium")
        .arg(program("chromium"))
        .args(["--server", server.url(), "--etcd", etcd.url(), "--openbao", bao.url()])
        .arg("--pki")
        .arg(server.pki().path(""))
        .arg("--encryption")
        .arg(&encryption)
        .args(flags)
        .env("PATH", path_with_peers())
        .env("KUBECONFIG", server.kubeconfig())
        .status();
    assert!(status.expect("Python starts").success(), "a scenario failed; its traceback is above");
}

/// CI follows a rotation and an outage in the console. The unit tests of ui and of the commands have the verdicts.
mod long {
    use super::*;

    #[test]
    fn the_command_the_console_and_the_metric_agree_in_each_state() {
        let bao = OpenBao::start();
        bao.call("POST", "/v1/sys/mounts/transit", &json!({"type": "transit"}));
        bao.call("POST", "/v1/transit/keys/kubernetes", &json!({}));
        let mut token = tempfile::NamedTempFile::new().expect("a private file");
        token.write_all(b"root").expect("written");

        // kube-apiserver 1.30 can call the plugin only on an abstract socket.
        let endpoint = format!("unix:///@{}", token.path().display().to_string().replace(['/', '.'], ""));
        let mut command = crate::quiet();
        command.args([
            "kms-plugin",
            "--transit-key=kubernetes",
            "--transit-address",
            bao.url(),
            "--listen",
            &endpoint,
        ]);
        let logs = tempfile::tempdir().expect("a directory");
        let plugin =
            Process::start("plugin", command.arg("--transit-token-file").arg(token.path()), logs.path());
        until("the plugin", || plugin.log().contains("plugin serves").then_some(()));

        let kms =
            json!({"kms": {"apiVersion": "v2", "name": "transit", "timeout": "20s", "endpoint": endpoint}});
        let encryption = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [kms]}]});
        run(&bao, &encryption.to_string(), &["--states"]);
    }
}
