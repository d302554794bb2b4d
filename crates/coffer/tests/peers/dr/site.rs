//! One site: an etcd and an API server that starts with an AES-CBC key of its own.

use std::any::Any;
use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::pages;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Pki};

use crate::quiet;

pub(super) struct Site {
    _server: Box<dyn Any>,
    pub(super) etcd: Etcd,
    pub(super) kubeconfig: PathBuf,
    /// Has only the permissions of `deploy/sync/rbac.yaml`.
    pub(super) sync_kubeconfig: PathBuf,
    pub(super) file: PathBuf,
    pub(super) kubectl: Kubectl,
}

impl Site {
    /// `COFFER_DR_SERVER=kube-apiserver` selects upstream's server.
    pub(super) fn start(key_byte: u8) -> Self {
        let etcd = Etcd::start();
        let file = etcd.directory().join("encryption-provider.conf");
        let config = format!(
            "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
             - resources: [secrets]\n  providers: [{{aescbc: {{keys: [{{name: key1, secret: {}}}]}}}}]\n",
            STANDARD.encode([key_byte; 32])
        );
        std::fs::write(&file, config).expect("written");
        let options =
            ApiserverOptions { encryption: Some(&file), reload: true, ..ApiserverOptions::default() };
        let account =
            |pki: &Pki| pki.certificate("sync", "system:serviceaccount:kube-system:coffer-sync", &[], &[]);
        let (kubeconfig, server): (_, Box<dyn Any>) =
            if std::env::var("COFFER_DR_SERVER").is_ok_and(|name| name == "kube-apiserver") {
                let server = KubeApiserver::start(&etcd, &options);
                account(server.pki());
                (server.kubeconfig().to_owned(), Box::new(server))
            } else {
                let pki = Pki::create(&etcd.directory().join("pki"));
                account(&pki);
                let server = Coffer::apiserver(quiet, &etcd, &pki, &options);
                (server.kubeconfig().to_owned(), Box::new(server))
            };
        let sync_kubeconfig = etcd.directory().join("sync.kubeconfig");
        let admin = std::fs::read_to_string(&kubeconfig).expect("a kubeconfig");
        std::fs::write(&sync_kubeconfig, admin.replace("/admin.", "/sync.")).expect("written");
        let kubectl = Kubectl::new(&kubeconfig);
        kubectl.ok(&[
            "create",
            "--validate=false",
            "-f",
            &pages::path("deploy/sync/rbac.yaml").to_string_lossy(),
        ]);
        Self { _server: server, etcd, kubeconfig, sync_kubeconfig, file, kubectl }
    }

    /// A data field of a Secret in `kube-system`.
    pub(super) fn secret(&self, name: &str, field: &str) -> Vec<u8> {
        let path = format!("-ojsonpath={{.data.{field}}}");
        STANDARD.decode(self.kubectl.ok(&["-nkube-system", "get", "secret", name, &path])).expect("base64")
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
