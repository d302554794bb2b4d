//! A stock kube-apiserver on an etcd.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use super::{Account, Api, Etcd, Kubectl, Pki, Process, Release, Roles, free_port, kubernetes_program};

/// How it is started.
#[derive(Default)]
pub struct ApiserverOptions<'a> {
    /// `--encryption-provider-config`.
    pub encryption: Option<&'a Path>,
    /// `--feature-gates`.
    pub feature_gates: Option<&'a str>,
    /// `--encryption-provider-config-automatic-reload`.
    pub reload: bool,
    /// `--etcd-prefix`; `/registry` unless given.
    pub prefix: Option<&'a str>,
    /// Other flags.
    pub more: &'a [String],
}

impl ApiserverOptions<'_> {
    /// The flags that coffer's server has too.
    pub(super) fn flags(&self, etcd: &Etcd, pki: &Pki, port: u16) -> Vec<String> {
        let mut flags = vec![
            format!("--etcd-servers={}", etcd.url()),
            format!("--etcd-prefix={}", self.prefix.unwrap_or("/registry")),
            format!("--secure-port={port}"),
            "--bind-address=127.0.0.1".to_owned(),
        ];
        if !self.more.iter().any(|flag| flag.starts_with("--authorization-")) {
            flags.push("--authorization-mode=Node,RBAC".to_owned());
        }
        flags.extend(etcd.tls_flags("etcd-"));
        flags.extend(pki.server_flags());
        flags.extend(self.feature_gates.map(|gates| format!("--feature-gates={gates}")));
        flags.extend(self.encryption.map(|path| format!("--encryption-provider-config={}", path.display())));
        if self.reload {
            flags.push("--encryption-provider-config-automatic-reload=true".to_owned());
        }
        flags.extend_from_slice(self.more);
        flags
    }
}

/// A running kube-apiserver with certificates of its own.
pub struct KubeApiserver {
    process: Process,
    command: Command,
    pki: Pki,
    directory: TempDir,
    url: String,
    kubeconfig: PathBuf,
    roles: Option<Roles>,
}

impl KubeApiserver {
    /// Starts the version that `COFFER_KUBERNETES` names, or else the newest, and waits until it is ready.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start(etcd: &Etcd, options: &ApiserverOptions<'_>) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::create(&directory.path().join("pki"));
        let port = free_port();
        let url = format!("https://127.0.0.1:{port}");
        let mut command = Command::new(kubernetes_program("kube-apiserver"));
        command.args([
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.96.0.0/16",
            // No controller-manager runs: pods would wait for their service account for ever.
            "--disable-admission-plugins=ServiceAccount",
        ]);
        command.args(options.flags(etcd, &pki, port));
        // A copy of its own: whoever uses the same certificates for another server writes over the file.
        let kubeconfig = directory.path().join("kubeconfig");
        std::fs::copy(pki.kubeconfig("admin", &url), &kubeconfig).expect("copied");
        let process = launch(&mut command, directory.path(), &kubeconfig);
        Self { process, command, pki, directory, url, kubeconfig, roles: None }
    }

    /// Like [`Self::start`], for a test that runs one of Coffer's controllers. Dropping the server fails the test if
    /// it has denied a service account a request that the test did not expect.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start_with_roles(etcd: &Etcd, options: &ApiserverOptions<'_>) -> Self {
        let roles = Roles::default();
        let more = [options.more, &roles.server_flags()].concat();
        let mut server = Self::start(etcd, &ApiserverOptions { more: &more, ..*options });
        server.roles = Some(roles);
        server
    }

    /// Its controllers' accounts and audit log.
    ///
    /// # Panics
    /// When it was not started with [`Self::start_with_roles`].
    pub fn roles(&self) -> &Roles {
        self.roles.as_ref().expect("a server from start_with_roles")
    }

    /// The account of a controller, with the roles that the chart renders. See [`Roles::install`].
    pub fn install(&self, release: &Release) -> Account {
        self.roles().install(&self.kubectl(), release)
    }

    /// Ends it and keeps its files.
    pub fn end(&mut self) {
        self.process.terminate();
    }

    /// Starts it again as before, after [`KubeApiserver::end`], and waits until it is ready.
    ///
    /// # Panics
    /// When it does not start.
    pub fn restart(&mut self) {
        self.process.terminate();
        self.process = launch(&mut self.command, self.directory.path(), &self.kubeconfig);
    }

    /// Its address.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// A kubeconfig of a member of system:masters.
    pub fn kubeconfig(&self) -> &Path {
        &self.kubeconfig
    }

    /// kubectl for it.
    pub fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.kubeconfig)
    }

    /// Its certificates.
    pub fn pki(&self) -> &Pki {
        &self.pki
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }
}

impl Drop for KubeApiserver {
    /// Skips the graceful shutdown, which waits for open watches.
    fn drop(&mut self) {
        self.process.kill();
    }
}

fn launch(command: &mut Command, directory: &Path, kubeconfig: &Path) -> Process {
    let mut process = Process::start("kube-apiserver", command, directory);
    let api = Api::new(kubeconfig);
    process.wait_until(|| api.text("/readyz").is_some());
    process
}
