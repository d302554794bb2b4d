//! Either API server with the files of a scenario, and a blocking client for it.

use std::fmt::Display;
use std::sync::{Arc, LazyLock};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_http::{Https, Proxies, SystemNetwork, Tls};
use coffer_runtime::clock::SystemClock;
use coffer_sim::mocks::{Mock, MockServer};
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, KubeApiserver, Pki, until};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{Side, merged};

pub(super) const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

/// The users with static tokens. Each token is the user's name.
const USERS: [&str; 7] =
    ["ann", "bob", "impersonator", "strict-reader", "lenient-reader", "lenient-stranger", "conditional"];
const MORE_USERS: &str =
    "admin,admin,0,system:masters\nn1,system:node:n1,1,system:nodes\nn2,system:node:n2,2,system:nodes\n";

/// A temporary directory for the files that a server's flags refer to.
pub(super) struct Files(pub(super) TempDir);

impl Files {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// Replaces a file atomically and returns its path.
    pub(super) fn write(&self, name: &str, content: impl Display) -> String {
        let staged = self.0.path().join("staged");
        let path = self.0.path().join(name);
        std::fs::write(&staged, content.to_string()).expect("written");
        std::fs::rename(staged, &path).expect("renamed");
        path.display().to_string()
    }

    /// Writes the file of a flag and returns the flag.
    pub(super) fn flag(&self, name: &str, content: impl Display) -> String {
        format!("--{name}={}", self.write(name, content))
    }

    /// An entry of `authorizers` that calls `hook` at the path `/NAME`.
    pub(super) fn webhook<M: Mock>(&self, name: &str, hook: &MockServer<M>, changes: &Value) -> Value {
        let webhook = json!({
            "timeout": "8s", "failurePolicy": "Deny",
            "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": self.write(name, kubeconfig(hook, name))},
        });
        json!({"type": "Webhook", "name": name, "webhook": merged(webhook, changes)})
    }
}

/// A kubeconfig with which the server calls `hook` at `path`.
pub(super) fn kubeconfig<M: Mock>(hook: &MockServer<M>, path: &str) -> Value {
    let cluster = json!({"server": format!("{}/{path}", hook.url()), "certificate-authority-data": BASE64_STANDARD.encode(hook.ca_pem())});
    json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "k", "cluster": cluster}],
        "users": [{"name": "u", "user": {"token": "token-of-the-server"}}],
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
    })
}

#[derive(Clone)]
pub(super) struct Client {
    https: Arc<Https>,
    url: String,
    headers: Vec<(&'static str, String)>,
}

impl Client {
    pub(super) fn new(url: &str, tls: Tls) -> Self {
        let https = SystemNetwork::new(Proxies::default(), Arc::new(SystemClock::new()))
            .client(tls.into())
            .expect("a client");
        Self { https: Arc::new(https), url: url.to_owned(), headers: Vec::new() }
    }

    pub(super) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Returns the status code and the body, as a string if it is not JSON.
    pub(super) fn send(&self, method: &str, path: &str, body: &Value) -> (u16, Value) {
        static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("a runtime"));
        let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("content-type", media);
        let request = self
            .headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let response = RUNTIME.block_on(self.https.send(request.body(body).expect("a request"))).expect(path);
        let text = String::from_utf8_lossy(response.body.expose());
        (response.status, serde_json::from_str(&text).unwrap_or_else(|_| text.trim().into()))
    }

    pub(super) fn get(&self, path: &str) -> (u16, Value) {
        self.send("GET", path, &Value::Null)
    }

    /// The status code, and the message of a failure.
    pub(super) fn outcome(&self, method: &str, path: &str, body: &Value) -> Value {
        let (code, body) = self.send(method, path, body);
        let message = body["message"].as_str().or(body.as_str()).filter(|_| 400 <= code);
        json!([code, message])
    }

    pub(super) fn create(&self, path: &str, body: &Value) -> Value {
        let (code, created) = self.send("POST", path, body);
        assert!(code < 300, "{path}: {created}");
        created
    }

    /// The user that the server sees, or the status code.
    pub(super) fn whoami(&self) -> Value {
        let (code, review) =
            self.send("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &json!({}));
        if code == 201 { review["status"]["userInfo"].clone() } else { code.into() }
    }

    pub(super) fn wait_for(&self, path: &str, code: u16) -> Value {
        until(path, || Some(self.get(path)).filter(|found| found.0 == code)).1
    }
}

enum Running {
    Upstream(Box<KubeApiserver>),
    Coffer(Box<(Coffer, Pki)>),
}

pub(super) struct Server {
    pub(super) anonymous: Client,
    running: Running,
    _etcd: Etcd,
}

impl Running {
    fn parts(&self) -> (&std::path::Path, &Pki) {
        match self {
            Self::Upstream(server) => (server.kubeconfig(), server.pki()),
            Self::Coffer(both) => (both.0.kubeconfig(), &both.1),
        }
    }
}

impl Server {
    pub(super) fn start(side: Side, files: &Files, flags: &[String]) -> Self {
        let tokens = USERS.map(|name| format!("{name},{name},{name}-uid,people\n")).concat() + MORE_USERS;
        let common =
            [files.flag("token-auth-file", tokens), "--enable-admission-plugins=NodeRestriction".to_owned()];
        let etcd = Etcd::start();
        let more = [flags, &common].concat();
        let options = ApiserverOptions { more: &more, ..Default::default() };
        let running = match side {
            Side::Upstream => Running::Upstream(Box::new(KubeApiserver::start(&etcd, &options))),
            Side::Coffer => {
                let pki = Pki::create(&files.0.path().join("pki"));
                Running::Coffer(Box::new((Coffer::apiserver(verbose, &etcd, &pki, &options), pki)))
            }
        };

        let (kubeconfig, pki) = running.parts();
        let kubeconfig = std::fs::read_to_string(kubeconfig).expect("a kubeconfig");
        let url = kubeconfig.split('"').find(|part| part.starts_with("https://")).expect("a server");
        let anonymous = Client::new(url, Tls { authority: Some(read(pki, "ca.crt").into()), identity: None });
        let server = Self { anonymous, running, _etcd: etcd };
        server.user("admin").wait_for("/api/v1/namespaces/default", 200);
        server
    }

    pub(super) fn pki(&self) -> &Pki {
        self.running.parts().1
    }

    pub(super) fn coffer(&mut self) -> Option<&mut Coffer> {
        if let Running::Coffer(both) = &mut self.running { Some(&mut both.0) } else { None }
    }

    pub(super) fn user(&self, token: &str) -> Client {
        self.anonymous.clone().header("authorization", &format!("Bearer {token}"))
    }

    /// A client that authenticates as `name` with a new certificate from `pki`.
    pub(super) fn holder(&self, pki: &Pki, name: &str) -> Client {
        pki.certificate("holder", name, &[], &[]);
        let identity = Some((read(pki, "holder.crt").into(), read(pki, "holder.key").into()));
        Client::new(&self.anonymous.url, Tls { authority: Some(read(self.pki(), "ca.crt").into()), identity })
    }

    /// Gives users one rule of the core group, in a namespace or, for "", in the cluster.
    pub(super) fn grant(&self, namespace: &str, users: &[&str], rule: &Value) {
        let admin = self.user("admin");
        let metadata = json!({"name": format!("{}-{namespace}", users[0])});
        let rules = [merged(json!({"apiGroups": [""]}), rule)];
        admin.create(&format!("{RBAC}/clusterroles"), &json!({"metadata": metadata, "rules": rules}));
        let subjects: Vec<_> = users.iter().map(|name| json!({"kind": "User", "name": name})).collect();
        let binding = json!({"metadata": metadata, "subjects": subjects, "roleRef": {"kind": "ClusterRole", "name": metadata["name"]}});
        match namespace {
            "" => admin.create(&format!("{RBAC}/clusterrolebindings"), &binding),
            _ => admin.create(&format!("{RBAC}/namespaces/{namespace}/rolebindings"), &binding),
        };

        let granted = json!({"namespace": namespace, "verb": rule["verbs"][0], "resource": rule["resources"][0], "name": rule["resourceNames"][0]});
        let spec = json!({"user": users[0], "resourceAttributes": granted});
        until("the binding", || (self.access_review(&spec)["allowed"] == true).then_some(()));
    }

    pub(super) fn access_review(&self, spec: &Value) -> Value {
        let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
        self.user("admin").create(path, &json!({"spec": spec}))["status"].take()
    }

    pub(super) fn token_review(&self, token: &str, audiences: &[&str]) -> Value {
        let review = json!({"spec": {"token": token, "audiences": audiences}});
        self.user("admin").create("/apis/authentication.k8s.io/v1/tokenreviews", &review)["status"].take()
    }

    /// The series of `/metrics` that start with `prefix`, with their values.
    pub(super) fn metrics(&self, prefix: &str) -> Vec<String> {
        let (_, text) = self.user("admin").get("/metrics");
        text.as_str()
            .expect("text")
            .lines()
            .filter(|line| line.starts_with(prefix))
            .map(str::to_owned)
            .collect()
    }
}

pub(super) fn read(pki: &Pki, name: &str) -> String {
    std::fs::read_to_string(pki.path(name)).expect("a PEM file")
}

fn verbose() -> std::process::Command {
    let mut command = crate::quiet();
    command.env("COFFER_LOG", "info,coffer_auth=trace,coffer_server::serve=debug").env("NO_COLOR", "1");
    command
}
