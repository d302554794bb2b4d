//! Follows `docs/syncing/examples.md` from top to bottom, on kube-apiserver and under the chart's role.

use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, Process, Release, install_crds, path_with_peers, run,
};

use crate::quiet;

#[test]
fn each_command_prints_what_the_page_shows() {
    let etcd = Etcd::start();
    let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
    install_crds(&server.kubectl());
    let account = server.install(&Release::of(Controller::Operator));
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path();
    let mut operator = quiet();
    operator.args(["operator", "--metrics-addr=0", "--live-addr=0"]).env("KUBECONFIG", &account.kubeconfig);
    // The chart's role allows only this Lease, by which `coffer check` finds the operator.
    operator.args(["--enable-leader-election", "--leader-election-id=coffer-0-controller"]);
    let _operator = Process::start("operator", &mut operator, home);

    std::os::unix::fs::symlink(quiet().get_program(), home.join("coffer")).expect("linked");
    let shell = |script: String| {
        let mut bash = Command::new("bash");
        bash.args(["-o", "pipefail", "-c", &script]).current_dir(home).env_clear().env("HOME", home);
        bash.env("PATH", format!("{}:{}", home.display(), path_with_peers()));
        run(bash.env("KUBECONFIG", server.kubeconfig()))
    };

    let page = std::fs::read_to_string(pages::path("docs/syncing/examples.md")).expect("the page");
    let mut functions = String::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a language") {
            ("sh", definition) => functions += definition,
            ("yaml", manifest) => {
                let name = manifest.lines().next().and_then(|line| line.strip_prefix("# "));
                std::fs::write(home.join(name.expect("a file's name")), manifest).expect("written");
            }
            ("console", transcript) => {
                for step in format!("\n{transcript}").split("\n$ ").skip(1) {
                    let (command, shown) = step.split_once('\n').unwrap_or((step, ""));
                    let output = shell(format!("{functions}{command}"));
                    assert_eq!(
                        (output.code, output.stdout.trim()),
                        (0, shown.trim()),
                        "{command}: {output:?}"
                    );
                }
            }
            (language, _) => panic!("nothing runs a block of {language}"),
        }
    }

    let checked = shell("coffer check --strict -f *.yaml && coffer check".to_owned());
    assert!(checked.code == 0 && checked.stdout.contains("10 of 10 ready"), "{checked:?}");
}
