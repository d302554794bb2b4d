//! The servers that the scenarios share, and an administrator's requests.

use std::sync::Arc;

use coffer_sim::peers::{
    ApiserverOptions, Denial, Etcd, KubeApiserver, KubeControllerManager, install_crds, until,
};
use http::Method;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use parking_lot::RecursiveRwLock;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::kubelet::{self, Kubelet};

const CONTROLLERS: &str = "--controllers=deployment,replicaset,statefulset,daemonset,job,disruption,garbagecollector,serviceaccount";

pub(super) const CSI: &str = "secrets-store.csi.x-k8s.io/v1";

pub(super) struct Cluster {
    client: Client,
    runtime: Runtime,
    pub(super) kubelet: Arc<Kubelet>,
    /// A scenario holds a read lock on this while it needs the earlier versions of Secrets, which blocks `compact`.
    pub(super) history: RecursiveRwLock<()>,
    _controllers: KubeControllerManager,
    pub(super) server: KubeApiserver,
    etcd: Etcd,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let etcd = Etcd::start();
        // Only `compact` removes history, and the watch cache must not keep it.
        let more = ["--etcd-compaction-interval=0", "--watch-cache-sizes=secrets#0"].map(str::to_owned);
        let server = KubeApiserver::start_with_roles(
            &etcd,
            &ApiserverOptions { more: &more, ..ApiserverOptions::default() },
        );
        server.roles().expect_denied(Denial::is_dry_run_of_pod);

        let runtime = Runtime::new().expect("a runtime");
        let client = runtime.block_on(async {
            let kubeconfig = Kubeconfig::read_from(server.kubeconfig()).expect("a kubeconfig");
            let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await;
            Client::try_from(config.expect("a configuration")).expect("a client")
        });

        let kubelet = Arc::new(Kubelet::new(client.clone()));
        runtime.spawn(kubelet.clone().run());
        let flags = [CONTROLLERS, "--kube-api-qps=1000", "--kube-api-burst=1000"];
        let controllers = KubeControllerManager::start_with(&server, &flags);
        let cluster = Self {
            client,
            runtime,
            kubelet,
            history: RecursiveRwLock::default(),
            _controllers: controllers,
            server,
            etcd,
        };

        cluster.send(Method::POST, "/api/v1/nodes", &json!({"metadata": {"name": kubelet::NODE}}));
        let node = format!("/api/v1/nodes/{}", kubelet::NODE);
        cluster.send(Method::PATCH, &node, &json!({"spec": {"taints": null}}));
        cluster.install("argoproj.io/v1alpha1", "rollouts", "Rollout", &json!({"status": {}}));
        cluster.install(CSI, "secretproviderclasses", "SecretProviderClass", &Value::Null);
        cluster.install(CSI, "secretproviderclasspodstatuses", "SecretProviderClassPodStatus", &Value::Null);
        install_crds(&cluster.server.kubectl());
        cluster
    }

    /// Installs a CRD for another project's kind, without its schema or its controller.
    pub(super) fn install(&self, api_version: &str, plural: &str, kind: &str, subresources: &Value) {
        let (group, version) = api_version.split_once('/').expect("GROUP/VERSION");
        let schema =
            json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let definition = json!({"metadata": {"name": format!("{plural}.{group}")},
            "spec": {"group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
                "versions": [{"name": version, "served": true, "storage": true, "schema": schema,
                    "subresources": subresources}]}});
        self.send(Method::POST, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition);
        until(plural, || self.try_get(&format!("/apis/{api_version}/{plural}")).ok());
    }

    fn try_get(&self, path: &str) -> kube::Result<Value> {
        self.runtime.block_on(request(&self.client, Method::GET, path, &Value::Null))
    }

    #[track_caller]
    pub(super) fn send(&self, method: Method, path: &str, body: &Value) -> Value {
        match self.runtime.block_on(request(&self.client, method, path, body)) {
            Ok(response) => response,
            Err(error) => panic!("{path}: {error}"),
        }
    }

    /// Removes the earlier versions of all Secrets.
    pub(super) fn compact(&self) {
        let _history = self.history.write();
        let written =
            self.send(Method::POST, "/api/v1/namespaces", &json!({"metadata": {"generateName": "tick-"}}));
        let revision = written["metadata"]["resourceVersion"].as_str().expect("a version");
        self.etcd.ctl(&["compact", revision]);

        let earlier = revision.parse::<u64>().expect("a number") - 1;
        let path = format!(
            "/api/v1/namespaces/default/secrets?resourceVersionMatch=Exact&resourceVersion={earlier}"
        );
        assert!(matches!(self.try_get(&path), Err(kube::Error::Api(status)) if status.code == 410));
    }
}

/// Sends a JSON request. A `PATCH` is sent as a merge patch, and a `body` of null as none.
pub(super) async fn request(
    client: &Client,
    method: Method,
    path: &str,
    body: &Value,
) -> kube::Result<Value> {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = http::Request::builder().method(method).uri(path).header("content-type", kind).body(body);
    client.request(request.expect("a request")).await
}

/// The members of a JSON array, or none.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A JSON string, or "".
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
