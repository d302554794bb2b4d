//! `coffer ui` in headless Chromium. This starts the servers; the scenarios are in `peers/console`.

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver, OpenBao, path_with_peers, program};

const ENCRYPTION: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aesgcm: {keys: [{name: key_3, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}}]
";

#[test]
fn the_console_follows_a_rotation_from_stale_to_current_in_chromium() {
    let etcd = Etcd::start();
    let bao = OpenBao::start();
    let directory = tempfile::tempdir().expect("a directory");
    let encryption = directory.path().join("encryption.yaml");
    std::fs::write(&encryption, ENCRYPTION).expect("written");
    // Compaction would remove the history in the middle of a slow run.
    let more = ["--etcd-compaction-interval=0".to_owned()];
    let options =
        ApiserverOptions { encryption: Some(&encryption), more: &more, ..ApiserverOptions::default() };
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
        .env("PATH", path_with_peers())
        .env("KUBECONFIG", server.kubeconfig())
        .status();
    assert!(status.expect("Python starts").success(), "a scenario failed; its traceback is above");
}
