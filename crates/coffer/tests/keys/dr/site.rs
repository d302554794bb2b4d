//! One site: an etcd and an API server that starts with an AES-CBC key of its own.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::pages;
use coffer_sim::peers::{
    ApiserverOptions, Coffer, Etcd, KubeApiserver, KubeControllerManager, Kubectl, Pki, Roles,
};

use crate::quiet;

/// The service accounts of `deploy/keys` and `deploy/sync`.
const ACCOUNTS: [&str; 3] = ["coffer-keys", "coffer-keys-agent", "coffer-sync"];
/// Audit rules that log each attempt to create a Job or a Job's Pod.
const AUDIT_RULES: &str = "\
- {level: Metadata, verbs: [create], resources: [{group: batch, resources: [jobs]}]}
- level: Metadata
  verbs: [create]
  resources: [{group: '', resources: [pods]}]
  users: ['system:serviceaccount:kube-system:job-controller']
";

pub(super) struct Site {
    controllers: Option<KubeControllerManager>,
    server: Server,
    pub(super) etcd: Etcd,
    pub(super) kubeconfig: PathBuf,
    /// A kubeconfig with only the permissions of `deploy/sync/rbac.yaml`.
    pub(super) sync_kubeconfig: PathBuf,
    /// The server's EncryptionConfiguration.
    pub(super) file: PathBuf,
    pub(super) kubectl: Kubectl,
    /// Fails the test if one of [`ACCOUNTS`] has been denied a request.
    pub(super) roles: Roles,
}

pub(super) enum Server {
    Coffer(Box<Coffer>),
    Upstream(Box<KubeApiserver>),
}

/// Whether `COFFER_DR_SERVER` selects upstream's server.
pub(super) fn is_upstream() -> bool {
    std::env::var("COFFER_DR_SERVER").is_ok_and(|name| name == "kube-apiserver")
}

impl Server {
    /// Creates the encryption file, and a kubeconfig `KUBECONFIG.ACCOUNT` for each service account.
    pub(super) fn start(etcd: &Etcd, file: &Path, key_byte: u8) -> Self {
        Self::with_provider(etcd, file, &aescbc(key_byte), &[])
    }

    fn with_provider(etcd: &Etcd, file: &Path, provider: &str, more: &[String]) -> Self {
        let config = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
             - resources: [secrets]\n  providers: [{{{provider}}}]\n"
        );
        std::fs::write(file, config).expect("written");
        let options =
            ApiserverOptions { encryption: Some(file), reload: true, more, ..ApiserverOptions::default() };
        if is_upstream() {
            let server = KubeApiserver::start(etcd, &options);
            write_accounts(server.pki(), server.kubeconfig());
            return Self::Upstream(Box::new(server));
        }
        let pki = Pki::create(&file.with_extension("pki"));
        let server = Coffer::apiserver(quiet, etcd, &pki, &options);
        write_accounts(&pki, server.kubeconfig());
        Self::Coffer(Box::new(server))
    }

    pub(super) fn kubeconfig(&self) -> &Path {
        match self {
            Self::Coffer(server) => server.kubeconfig(),
            Self::Upstream(server) => server.kubeconfig(),
        }
    }
}

fn aescbc(key_byte: u8) -> String {
    format!("aescbc: {{keys: [{{name: key1, secret: {}}}]}}", STANDARD.encode([key_byte; 32]))
}

fn write_accounts(pki: &Pki, kubeconfig: &Path) {
    let admin = std::fs::read_to_string(kubeconfig).expect("a kubeconfig");
    for account in ACCOUNTS {
        pki.certificate(
            account,
            &format!("system:serviceaccount:kube-system:{account}"),
            &[Roles::GROUP],
            &[],
        );
        let restricted = admin.replace("/admin.", &format!("/{account}."));
        std::fs::write(kubeconfig.with_extension(account), restricted).expect("written");
    }
}

impl Site {
    pub(super) fn start(key_byte: u8) -> Self {
        Self::on(Etcd::start(), key_byte)
    }

    pub(super) fn on(etcd: Etcd, key_byte: u8) -> Self {
        Self::with_provider(etcd, &aescbc(key_byte))
    }

    pub(super) fn with_provider(etcd: Etcd, provider: &str) -> Self {
        let file = etcd.directory().join("encryption-provider.conf");
        let roles = Roles::with_audit_rules(AUDIT_RULES);

        // `sync check` tries to read Secrets, and passes without that proof under the replicator's role.
        roles.expect_denied(|denial| {
            let is_sample = ["/secrets/", "/configmaps/", "/readyz/kms-providers"]
                .iter()
                .any(|resource| denial.path.contains(resource));
            let is_own =
                ["coffer-kms-probe", "/configmaps/etcd-"].iter().any(|name| denial.path.contains(name));
            denial.user.ends_with(":coffer-sync") && denial.verb == "get" && is_sample && !is_own
        });

        let server = Server::with_provider(&etcd, &file, provider, &roles.server_flags());
        let kubeconfig = server.kubeconfig().to_owned();
        let sync_kubeconfig = kubeconfig.with_extension("coffer-sync");
        let kubectl = Kubectl::new(&kubeconfig);
        let site =
            Self { controllers: None, server, etcd, kubeconfig, sync_kubeconfig, file, kubectl, roles };
        site.manifest("create", "deploy/keys/rbac.yaml");
        site.manifest("create", "deploy/sync/rbac.yaml");
        site
    }

    /// Runs a verb of kubectl on a file in the repository. `create` overwrites what exists, so that the roles of a
    /// release can take the place of today's.
    pub(super) fn manifest(&self, verb: &str, path: &str) {
        let path = format!("--filename={}", pages::path(path).display());
        match verb {
            "create" => {
                self.kubectl.ok(&["apply", "--server-side", "--force-conflicts", "--validate=false", &path])
            }
            "delete" => self.kubectl.ok(&[verb, &path]),
            _ => self.kubectl.ok(&[verb, "--validate=false", &path]),
        };
    }

    /// Starts kube-controller-manager.
    pub(super) fn start_controllers(&mut self) {
        let Server::Upstream(server) = &self.server else { panic!("set COFFER_DR_SERVER=kube-apiserver") };
        self.controllers = Some(KubeControllerManager::start(server));
    }

    pub(super) fn has_controllers(&mut self) -> bool {
        self.controllers.as_mut().is_some_and(KubeControllerManager::is_running)
    }

    /// A data field of a Secret in `kube-system`.
    pub(super) fn secret(&self, name: &str, field: &str) -> Vec<u8> {
        let path = format!("-ojsonpath={{.data.{field}}}");
        STANDARD.decode(self.kubectl.ok(&["-nkube-system", "get", "secret", name, &path])).expect("base64")
    }

    /// Asserts that no file of etcd has these bytes, which includes its history, free pages and write-ahead log.
    pub(super) fn assert_never_stored(&self, bytes: &[u8]) {
        let pattern = String::from_iter(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
        let pattern = regex::bytes::Regex::new(&format!("(?-u){pattern}")).expect("a pattern");
        let mut waiting = vec![self.etcd.directory().to_owned()];
        let mut logs = 0;
        while let Some(path) = waiting.pop() {
            if let Ok(entries) = std::fs::read_dir(&path) {
                waiting.extend(entries.map(|entry| entry.expect("an entry").path()));
            } else if let Ok(content) = std::fs::read(&path) {
                logs += usize::from(path.extension().is_some_and(|extension| extension == "wal"));
                assert!(!pattern.is_match(&content), "{} has the bytes", path.display());
            }
        }
        assert!(0 < logs, "etcd's write-ahead log was not searched");
    }

    /// The revision of the write key.
    pub(super) fn revision(&self) -> u32 {
        self.kubectl.ok(&["get", "eec/default", "-ojsonpath={.status.revision}"]).parse().expect("a number")
    }

    /// The number of stored Secrets in the namespace `shop` that start with `prefix`.
    pub(super) fn stored_under(&self, prefix: &str) -> usize {
        String::from_utf8_lossy(&self.etcd.ctl(&["get", "--prefix", "/registry/secrets/shop/"]))
            .matches(prefix)
            .count()
    }
}
