//! Upstream's controllers for a kube-apiserver.

use std::process::Command;

use tempfile::TempDir;

use super::{KubeApiserver, Process, kubernetes_program};

/// A running kube-controller-manager. As with kubeadm, each controller has its own service account.
pub struct KubeControllerManager {
    process: Process,
    _directory: TempDir,
}

impl KubeControllerManager {
    /// Starts one in the server's version, and waits until its controllers work.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start(server: &KubeApiserver) -> Self {
        Self::start_with(server, &[])
    }

    /// Like [`Self::start`], with more flags. They must leave the controller of service accounts enabled.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start_with(server: &KubeApiserver, flags: &[&str]) -> Self {
        let (directory, pki) = (tempfile::tempdir().expect("a directory"), server.pki());
        pki.certificate("controllers", "system:kube-controller-manager", &[], &[]);
        let mut command = Command::new(kubernetes_program("kube-controller-manager"));
        command.args(["--secure-port=0", "--leader-elect=false", "--use-service-account-credentials"]);
        command.arg("--kubeconfig").arg(pki.kubeconfig("controllers", server.url()));
        command.arg("--service-account-private-key-file").arg(pki.path("sa.key"));
        command.arg("--root-ca-file").arg(pki.path("ca.crt"));
        // The default is a system directory, which it would create.
        command.arg("--flex-volume-plugin-dir").arg(directory.path().join("plugins")).args(flags);
        let mut process = Process::start("kube-controller-manager", &mut command, directory.path());
        let api = server.kubectl().api();
        process.wait_until(|| api.text("/api/v1/namespaces/default/serviceaccounts/default").is_some());
        Self { process, _directory: directory }
    }

    /// Whether it has not exited.
    pub fn is_running(&mut self) -> bool {
        self.process.ended().is_none()
    }
}

impl Drop for KubeControllerManager {
    fn drop(&mut self) {
        self.process.kill();
    }
}
