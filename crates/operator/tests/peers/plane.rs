//! Starts a real kube-apiserver, etcd and OpenBao, which the tests that run at the same time share.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use coffer_sim::peers::{Controller, Kubectl, Release, Roles, free_port, program};
use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use serde_json::json;

/// The bearer token of the cluster's administrator.
pub(crate) const TOKEN: &str = "peer-test-admin";
pub(crate) const BAO_TOKEN: &str = "root";
/// The chart's values for generic targets that are Services.
const SERVICE_TARGETS: &str = "genericTargets.resources[0].apiGroup=,\
    genericTargets.resources[0].resources={services},\
    genericTargets.resources[0].verbs={get,list,watch,create,update,delete}";

/// The running servers. Dropping it kills them.
pub(crate) struct Plane {
    /// The URL of kube-apiserver.
    pub(crate) server: String,
    pub(crate) authority_der: Vec<u8>,
    pub(crate) authority_pem: String,
    /// The URL of OpenBao.
    pub(crate) bao: String,
    /// Fails the last test that uses these servers, if the operator of any test was denied a request.
    roles: Roles,
    /// Set once the CRDs are installed.
    pub(crate) prepared: tokio::sync::OnceCell<()>,
    processes: Mutex<Vec<Child>>,
    folder: tempfile::TempDir,
}

impl Drop for Plane {
    fn drop(&mut self) {
        for child in self.processes.lock().iter_mut().rev() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Returns the servers that other tests still use, or starts new ones.
pub(crate) fn plane() -> Arc<Plane> {
    static RUNNING: Mutex<Weak<Plane>> = Mutex::new(Weak::new());
    let mut running = RUNNING.lock();
    if let Some(plane) = running.upgrade() {
        return plane;
    }
    let plane = Arc::new(start());
    *running = Arc::downgrade(&plane);
    plane
}

fn start() -> Plane {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let (authority_pem, authority_der) = certificates(path);
    let etcd = free_port();
    let peer = free_port();
    let bao = free_port();
    let etcd_url = format!("http://127.0.0.1:{etcd}");
    let peer_url = format!("http://127.0.0.1:{peer}");
    let mut plane = Plane {
        server: String::new(),
        authority_der,
        authority_pem,
        bao: format!("http://127.0.0.1:{bao}"),
        roles: Roles::default(),
        prepared: tokio::sync::OnceCell::new(),
        processes: Mutex::default(),
        folder,
    };

    plane.spawn(
        "etcd",
        &[
            "--name=e",
            &format!("--data-dir={}", plane.path("etcd")),
            &format!("--listen-client-urls={etcd_url}"),
            &format!("--advertise-client-urls={etcd_url}"),
            &format!("--listen-peer-urls={peer_url}"),
            &format!("--initial-advertise-peer-urls={peer_url}"),
            &format!("--initial-cluster=e={peer_url}"),
            "--unsafe-no-fsync",
            "--log-level=error",
        ],
    );
    plane.wait(etcd, "etcd");

    // OpenBao's audit log counts the requests independently of the operator's metrics.
    let audit =
        format!("audit \"file\" \"count\" {{\n  options {{ file_path = {:?} }}\n}}\n", plane.path("audit"));
    std::fs::write(plane.path("bao.hcl"), audit).unwrap();
    plane.spawn(
        "bao",
        &[
            "server",
            "-dev",
            &format!("-config={}", plane.path("bao.hcl")),
            &format!("-dev-root-token-id={BAO_TOKEN}"),
            &format!("-dev-listen-address=127.0.0.1:{bao}"),
        ],
    );
    plane.wait(bao, "bao");

    // OpenBao listens on the next port too, so the API server's port is chosen only now.
    let api = free_port();
    plane.server = format!("https://127.0.0.1:{api}");
    std::fs::write(plane.path("tokens.csv"), format!("{TOKEN},admin,admin,\"system:masters\"\n")).unwrap();
    let flags: &[&str] = &[
        &format!("--etcd-servers={etcd_url}"),
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        &format!("--secure-port={api}"),
        &format!("--tls-cert-file={}", plane.path("server.crt")),
        &format!("--tls-private-key-file={}", plane.path("server.key")),
        &format!("--token-auth-file={}", plane.path("tokens.csv")),
        "--authorization-mode=RBAC",
        "--service-cluster-ip-range=10.96.0.0/16",
        "--service-account-issuer=https://kubernetes.default.svc",
        &format!("--service-account-key-file={}", plane.path("sa.pub")),
        &format!("--service-account-signing-key-file={}", plane.path("sa.key")),
    ];

    let audit_flags = plane.roles.server_flags();
    let audit_flags = Vec::from_iter(audit_flags.iter().map(String::as_str));
    plane.spawn("kube-apiserver", &[flags, &audit_flags].concat());
    plane.wait(api, "kube-apiserver");
    plane.write_kubeconfig();
    plane
}

impl Plane {
    /// Returns the token of a ServiceAccount that has the chart's roles for the operator.
    pub(crate) fn operator_token(&self) -> String {
        let release =
            Release::of(Controller::Operator).set("genericTargets.enabled=true").set(SERVICE_TARGETS);
        self.roles.install(&Kubectl::new(Path::new(&self.path("kubeconfig"))), &release).token
    }

    fn write_kubeconfig(&self) {
        let authority = self.path("authority.crt");
        std::fs::write(&authority, &self.authority_pem).unwrap();
        let kubeconfig = json!({
            "clusters": [{"name": "k", "cluster": {"server": self.server, "certificate-authority": authority}}],
            "users": [{"name": "u", "user": {"token": TOKEN}}],
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "current-context": "c",
        });
        std::fs::write(self.path("kubeconfig"), kubeconfig.to_string()).unwrap();
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Starts the program `name`, with its output in a log file.
    fn spawn(&mut self, name: &str, arguments: &[&str]) {
        let log = std::fs::File::create(self.path(&log_name(name))).unwrap();
        let child = Command::new(program(name))
            .args(arguments)
            // OpenBao's dev server leaves a token there.
            .env("HOME", self.folder.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.processes.lock().push(child);
    }

    /// Returns `OPERATION PATH` for each request in OpenBao's audit log from `user`, who logs in with a
    /// password.
    pub(crate) fn audited(&self, user: &str) -> Vec<String> {
        let text = std::fs::read_to_string(self.path("audit")).unwrap();
        // The last line may be unfinished.
        let lines = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let login = format!("auth/userpass/login/{user}");
        let display_name = format!("userpass-{user}");
        lines
            .filter(|line| line["type"] == "request")
            .filter(|line| line["auth"]["display_name"] == display_name || line["request"]["path"] == login)
            .map(|line| {
                let text = |field: &str| line["request"][field].as_str().unwrap_or_default().to_owned();
                format!("{} {}", text("operation"), text("path"))
            })
            .collect()
    }

    /// Returns the last eight lines of a program's log, last line first.
    pub(crate) fn log(&self, name: &str) -> String {
        let log = std::fs::read_to_string(self.path(&log_name(name))).unwrap_or_default();
        log.lines().rev().take(8).collect::<Vec<_>>().join("\n")
    }

    /// Waits until the program `name` listens on `port`, or panics with the end of its log.
    fn wait(&self, port: u16, name: &str) {
        let start = Instant::now();
        while !listens(port) {
            let ended =
                self.processes.lock().last_mut().and_then(|child| child.try_wait().ok().flatten()).is_some();
            if ended || Duration::from_secs(120) < start.elapsed() {
                panic!(
                    "{name} does not listen on {port}; the end of its log, last line first:\n{}",
                    self.log(name)
                );
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Returns whether a server accepts connections on `port`. A client that is assigned the same port can connect
/// to itself, which does not count.
fn listens(port: u16) -> bool {
    std::net::TcpStream::connect(("127.0.0.1", port))
        .is_ok_and(|stream| stream.local_addr().ok() != stream.peer_addr().ok())
}

fn log_name(name: &str) -> String {
    format!("{name}.log")
}

/// Writes the serving certificate and the ServiceAccount keys to `folder`. Returns the CA's certificate as PEM
/// and DER.
fn certificates(folder: &Path) -> (String, Vec<u8>) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&key).unwrap();
    let issuer = Issuer::new(params, key);

    let server_key = KeyPair::generate().unwrap();
    let names = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let server = CertificateParams::new(names).unwrap().signed_by(&server_key, &issuer).unwrap();
    std::fs::write(folder.join("server.crt"), server.pem()).unwrap();
    std::fs::write(folder.join("server.key"), server_key.serialize_pem()).unwrap();

    let accounts = KeyPair::generate().unwrap();
    std::fs::write(folder.join("sa.key"), accounts.serialize_pem()).unwrap();
    std::fs::write(folder.join("sa.pub"), accounts.public_key_pem()).unwrap();
    (authority.pem(), authority.der().to_vec())
}
