//! A control plane for conformance runs: coffer's API server, and kube-controller-manager for the controllers that
//! coffer does not have. Processes end, by their ids, with the value.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;

use crate::peers::{cache, cargo, root, run};
use crate::pki::Pki;
use crate::port::free_port;

/// How long a server may take until it is there, on a busy machine.
const START: Duration = Duration::from_secs(120);
/// The variable that names a `coffer` executable to use instead of building one.
pub(crate) const BINARY: &str = "COFFER_BINARY";
/// Name of the node.
pub(crate) const NODE: &str = "n1";
/// Address of the node, in a network namespace of its own.
pub(crate) const NODE_ADDRESS: &str = "10.88.0.1";
/// Address of the Service `kubernetes`.
pub(crate) const SERVICE: &str = "10.96.0.1";
/// Addresses of Services.
const SERVICES: &str = "10.96.0.0/16";
/// The controllers that are coffer's own.
const OURS: [&str; 8] = [
    "validatingadmissionpolicy-status-controller",
    "namespace-controller",
    "garbage-collector-controller",
    "serviceaccount-controller",
    "serviceaccount-token-controller",
    "root-ca-certificate-publisher-controller",
    "node-lifecycle-controller",
    "clusterrole-aggregation-controller",
];

/// What is to run.
#[derive(Default)]
pub(crate) struct Options<'a> {
    /// Whether kube-controller-manager runs, too.
    pub(crate) controllers: bool,
    /// Whether kube-apiserver and etcd replace Coffer's API server.
    pub(crate) upstream: bool,
    /// The process that holds the network and mount namespaces in which everything runs.
    pub(crate) namespace: Option<u32>,
    /// Addresses and names of the server besides loopback.
    pub(crate) names: &'a [&'a str],
    /// Issuer of tokens; that of every cluster when empty.
    pub(crate) issuer: &'a str,
    /// Whether the server logs the requests of service accounts, for [`ControlPlane::check_denials`].
    pub(crate) audit: bool,
    /// More flags of the API server.
    pub(crate) flags: Vec<String>,
}

/// A running control plane.
pub(crate) struct ControlPlane {
    /// The administrator's.
    pub(crate) kubeconfig: PathBuf,
    /// Its certificates.
    pub(crate) pki: Pki,
    /// Port of the API server, on loopback.
    pub(crate) port: u16,
    directory: PathBuf,
    // In the order in which they end.
    processes: Vec<Process>,
}

impl ControlPlane {
    /// Starts one below `directory` and waits until it is ready.
    pub(crate) fn start(directory: &Path, options: &Options<'_>) -> anyhow::Result<Self> {
        let pki = Pki::create(&directory.join("pki"))?;
        let mut names =
            vec!["localhost", "127.0.0.1", "kubernetes", "kubernetes.default", "kubernetes.default.svc"];
        names.extend(options.names);
        pki.certificate("apiserver", "kube-apiserver", "", &names)?;
        pki.certificate("admin", "admin", "system:masters", &[])?;
        pki.certificate("controllers", "system:kube-controller-manager", "", &[])?;
        if options.namespace.is_some() {
            pki.certificate("scheduler", "system:kube-scheduler", "", &[])?;
            pki.certificate("node", &format!("system:node:{NODE}"), "system:nodes", &[NODE, NODE_ADDRESS])?;
            pki.certificate("kubelets", "kubelet-client", "system:masters", &[])?;
        }
        let port = free_port();
        let url = format!("https://127.0.0.1:{port}");
        let kubeconfig = pki.kubeconfig("admin", &url)?;
        if options.namespace.is_some() {
            pki.kubeconfig("scheduler", &url)?;
            pki.kubeconfig("node", &url)?;
        }
        let mut plane =
            Self { kubeconfig, pki, port, directory: directory.to_owned(), processes: Vec::new() };
        let issuer = match options.issuer {
            "" => "https://kubernetes.default.svc.cluster.local",
            issuer => issuer,
        };
        let mut command = plane.server_with_store(options)?;
        let pki = &plane.pki;
        command
            .arg(format!("--secure-port={port}"))
            .arg(format!(
                "--bind-address={}",
                if options.namespace.is_some() { "0.0.0.0" } else { "127.0.0.1" }
            ))
            .arg(format!("--service-cluster-ip-range={SERVICES}"))
            .arg(format!("--service-account-issuer={issuer}"))
            .arg("--authorization-mode=Node,RBAC")
            .args([
                pki.flag("tls-cert-file", "apiserver.crt"),
                pki.flag("tls-private-key-file", "apiserver.key"),
            ])
            .args([pki.flag("client-ca-file", "ca.crt"), pki.flag("service-account-key-file", "sa.pub")])
            .arg(pki.flag("service-account-signing-key-file", "sa.key"));
        if options.namespace.is_some() {
            command
                .args([
                    pki.flag("kubelet-client-certificate", "kubelets.crt"),
                    pki.flag("kubelet-client-key", "kubelets.key"),
                ])
                .arg(pki.flag("kubelet-certificate-authority", "ca.crt"))
                .arg(format!("--advertise-address={NODE_ADDRESS}"))
                .arg("--kubelet-preferred-address-types=InternalIP");
        }
        if options.audit {
            let policy = root().join("peers/roles/audit-policy.yaml");
            command
                .arg(format!("--audit-policy-file={}", policy.display()))
                .arg(format!("--audit-log-path={}", directory.join("audit.log").display()))
                // The log must stay in one file, however long a suite runs.
                .arg("--audit-log-maxsize=100000");
        }
        command.args(&options.flags);
        plane.run("apiserver", command)?;
        plane.until("apiserver", |plane| plane.kubectl(options, &["get", "--raw", "/readyz"]))?;
        if options.controllers {
            plane.start_controllers(options, &url)?;
        }
        Ok(plane)
    }

    /// The API server's command with its storage flags. Starts etcd if the server needs it.
    fn server_with_store(&mut self, options: &Options<'_>) -> anyhow::Result<Command> {
        let data = format!("--data-dir={}", self.directory.join("data").display());
        if !options.upstream {
            // With its defaults, this server encrypts Secrets, and kube-apiserver does not.
            let mut command = inside(options.namespace, &coffer()?);
            command.args(["apiserver", &data]);
            return Ok(command);
        }
        let [clients, peers] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let mut etcd = inside(options.namespace, &program("etcd")?);
        etcd.args([&data, "--listen-client-urls", &clients, "--advertise-client-urls", &clients])
            .args(["--listen-peer-urls", &peers]);
        self.run("etcd", etcd)?;
        let mut command = inside(options.namespace, &program("kube-apiserver")?);
        command
            .args(["--etcd-servers", &clients, "--allow-privileged", "--enable-aggregator-routing"])
            .arg("--enable-admission-plugins=NodeRestriction");
        Ok(command)
    }

    fn start_controllers(&mut self, options: &Options<'_>, url: &str) -> anyhow::Result<()> {
        let pki = &self.pki;
        let kubeconfig = pki.kubeconfig("controllers", url)?;
        let ours: String =
            OURS.iter().filter(|_| !options.upstream).map(|name| format!(",-{name}")).collect();
        let mut command = inside(options.namespace, &program("kube-controller-manager")?);
        command
            .arg(format!("--kubeconfig={}", kubeconfig.display()))
            .args([
                "--bind-address=127.0.0.1",
                "--leader-elect=false",
                "--use-service-account-credentials=true",
            ])
            .arg(format!("--secure-port={}", free_port()))
            .arg(format!("--controllers=*{ours}"))
            // Else one spec takes minutes.
            .arg("--resource-quota-sync-period=20s")
            .args([
                pki.flag("root-ca-file", "ca.crt"),
                pki.flag("service-account-private-key-file", "sa.key"),
            ])
            .args([
                pki.flag("cluster-signing-cert-file", "ca.crt"),
                pki.flag("cluster-signing-key-file", "ca.key"),
            ]);
        self.run("kube-controller-manager", command)?;
        // Its quota controller makes no sense of the world before it has seen it.
        let account = ["get", "serviceaccount", "resourcequota-controller", "--namespace=kube-system"];
        self.until("kube-controller-manager", |plane| plane.kubectl(options, &account))
    }

    /// Starts a process that ends with this.
    pub(crate) fn run(&mut self, name: &str, mut command: Command) -> anyhow::Result<()> {
        let log = std::fs::File::create(self.directory.join(format!("{name}.log")))?;
        let child = command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {name}"))?;
        let id = child.id().to_string();
        self.processes.insert(0, Process { name: name.to_owned(), command, child });
        Ok(std::fs::write(self.directory.join(format!("{name}.pid")), id)?)
    }

    /// Starts each process that has ended again, unless the file `NAME.hold` exists.
    pub(crate) fn revive(&mut self) -> anyhow::Result<()> {
        for Process { name, command, child } in &mut self.processes {
            let file = |extension: &str| self.directory.join(format!("{name}.{extension}"));
            if child.try_wait()?.is_some() && !file("hold").exists() {
                eprintln!("xtask: starting {name} again");
                *child = command.spawn()?;
                std::fs::write(file("pid"), child.id().to_string())?;
            }
        }
        Ok(())
    }

    /// Kills one process.
    pub(crate) fn kill(&mut self, name: &str) {
        for process in self.processes.iter_mut().filter(|process| process.name == name) {
            drop(process.child.kill());
        }
    }

    /// Waits until something holds, and fails with the log's end when the process has ended or time is up.
    pub(crate) fn until(&mut self, name: &str, holds: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let started = Instant::now();
        while !holds(self) {
            let process = self.processes.iter_mut().find(|process| process.name == name);
            let ended = process.map(|process| process.child.try_wait()).transpose()?.flatten();
            if ended.is_some() || START < started.elapsed() {
                let log = std::fs::read(self.directory.join(format!("{name}.log"))).unwrap_or_default();
                let log = String::from_utf8_lossy(&log).into_owned();
                let lines: Vec<&str> = log.lines().collect();
                let end = lines[lines.len().saturating_sub(15)..].join("\n");
                anyhow::bail!("{name} is not ready ({ended:?}):\n{end}");
            }
            std::thread::sleep(Duration::from_millis(200));
        }
        Ok(())
    }

    /// Fails if the server has denied a service account a request that the suite has not declared with
    /// `expect_denied` of `peers/roles/roles.py`. Call it after a failure too, which a denial may explain.
    pub(crate) fn check_denials(&self) -> anyhow::Result<()> {
        run(Command::new("python3").arg("peers/roles/roles.py").arg(&self.directory))
    }

    /// Whether kubectl says yes.
    pub(crate) fn kubectl(&self, options: &Options<'_>, arguments: &[&str]) -> bool {
        let Ok(kubectl) = program("kubectl") else { return false };
        inside(options.namespace, &kubectl)
            .arg("--kubeconfig")
            .arg(&self.kubeconfig)
            .args(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status()
            .is_ok_and(|status| status.success())
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for process in &mut self.processes {
            drop(process.child.kill());
            drop(process.child.wait());
        }
    }
}

struct Process {
    name: String,
    command: Command,
    child: Child,
}

/// An installed peer.
pub(crate) fn program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(cache()?.join("bin").join(name))
}

/// `PATH` with the peers first.
pub(crate) fn path_with_peers() -> anyhow::Result<String> {
    Ok(format!("{}:{}", cache()?.join("bin").display(), std::env::var("PATH").unwrap_or_default()))
}

/// A command, in the network and mount namespaces of a process if one is named.
pub(crate) fn inside(namespace: Option<u32>, program: &Path) -> Command {
    match namespace {
        None => Command::new(program),
        Some(holder) => {
            let mut command = Command::new("nsenter");
            command.args(["--net", "--mount", "--target", &holder.to_string()]).arg(program);
            command
        }
    }
}

/// The executable in [`BINARY`], or else the debug build.
pub(crate) fn coffer() -> anyhow::Result<PathBuf> {
    match std::env::var_os(BINARY) {
        Some(named) => Ok(std::path::absolute(named)?),
        None => Ok(target_directory()?.join("debug/coffer")),
    }
}

/// Where cargo builds.
pub(crate) fn target_directory() -> anyhow::Result<PathBuf> {
    let output = cargo().args(["metadata", "--no-deps", "--format-version=1"]).output()?;
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    Ok(PathBuf::from(metadata["target_directory"].as_str().context("cargo names no target directory")?))
}
