//! A network and mount namespace with only loopback, where vendors' host names lead to the mock.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use coffer_sim::mocks::Certificate;
use coffer_sim::peers::{Eso, program, run};

/// The environment variable that marks the inner process. It holds the mount namespace of the outer one.
const OUTER_MOUNTS: &str = "COFFER_OUTER_MOUNTS";

/// The TLS setup of the mocks. It can only be created inside the namespaces.
pub(super) struct Sandbox {
    /// The certificate for all mocked hosts. Its CA is the only system root.
    pub(super) certificate: Certificate,
    pub(super) ca_file: PathBuf,
}

/// Restarts this program in new namespaces and calls `inside` there. Without them, nothing runs.
pub(super) fn isolate(hosts: &[&str], inside: impl FnOnce(&Sandbox) -> bool) -> ExitCode {
    let mounts = std::fs::read_link("/proc/self/ns/mnt").expect("Linux namespaces");
    let passed = match std::env::var_os(OUTER_MOUNTS) {
        None => restart(&mounts),
        Some(outer) => {
            assert_ne!(mounts, outer, "the mount namespace is not private");
            inside(&prepare(hosts))
        }
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs this program again in new namespaces with a clean environment, and returns whether it has succeeded.
fn restart(mounts: &Path) -> bool {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new("unshare");
    command
        .args(["--map-root-user", "--net", "--mount", "--"])
        .arg(std::env::current_exe().unwrap())
        .args(std::env::args_os().skip(1))
        .env_clear()
        .env(OUTER_MOUNTS, mounts)
        .envs(coffer_sim::golden::updating().then_some(("COFFER_UPDATE", "1")))
        .envs(std::env::var_os(Eso::VARIABLE).map(|path| (Eso::VARIABLE, path)))
        .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
        .env("HOME", home.path())
        .env("SSL_CERT_FILE", home.path().join("ca.pem"))
        .env("COFFER_PEERS", program("etcd").ancestors().nth(2).unwrap());
    command.status().expect("unshare, from util-linux").success()
}

/// Brings up loopback, resolves `hosts` to it, and issues a certificate for them.
fn prepare(hosts: &[&str]) -> Sandbox {
    assert_eq!(system(&["ip", "-oneline", "link", "show", "up"]), "", "the network namespace is not new");
    system(&["ip", "link", "set", "lo", "up"]);

    let ca_file = PathBuf::from(std::env::var_os("SSL_CERT_FILE").unwrap());
    let addresses = format!("127.0.0.1 localhost {}\n", hosts.join(" "));
    for (name, content) in [("hosts", addresses.as_str()), ("nsswitch.conf", "hosts: files\n")] {
        let file = ca_file.with_file_name(name);
        std::fs::write(&file, content).unwrap();
        system(&["mount", "--bind", file.to_str().unwrap(), &format!("/etc/{name}")]);
    }

    let certificate = Certificate::issue(hosts);
    std::fs::write(&ca_file, certificate.ca_pem()).unwrap();
    Sandbox { certificate, ca_file }
}

/// Runs a command that must succeed, and returns its output.
fn system(words: &[&str]) -> String {
    let output = run(Command::new(words[0]).args(&words[1..]));
    assert_eq!(output.code, 0, "{words:?}: {}", output.stderr);
    output.stdout
}
