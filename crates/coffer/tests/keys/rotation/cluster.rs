//! API servers on one etcd, with agents and a manager that have only the documented permissions.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_sim::marks::{Mark, position};
use coffer_sim::peers::{
    ApiserverOptions, Coffer, Etcd, KubeApiserver, Kubectl, Output, Pki, Process, Roles, request, run, until,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::quiet;

pub(super) const GROUP_PATH: &str = "/apis/cluster.alauda.io/v1alpha1";
pub(super) const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub(super) const SYSTEM_SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const RBAC: &str = include_str!("../../../../../deploy/keys/rbac.yaml");
const BOOTSTRAP: &str = "apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources:
- resources: [secrets]
  providers: [{aescbc: {keys: [{name: key1, secret: q83vEjRWeJq8Hd7wESIzRFVmd4iZqrvM3e7/ABEiM0Q=}]}}]
";

/// The servers are numbered from 0. Server `i` runs on the node `n{i}`, whose encryption file is `n{i}.conf`.
///
/// Fields are dropped in this order, so clients end before their servers.
pub(super) struct Cluster {
    pub(super) managers: Vec<Process>,
    pub(super) agents: Vec<Process>,
    clients: Vec<kube::Client>,
    runtime: tokio::runtime::Runtime,
    pub(super) servers: Vec<Coffer>,
    upstream: Vec<KubeApiserver>,
    pub(super) etcd: Etcd,
    directory: TempDir,
    /// Fails the test if an agent or a manager has been denied a request.
    pub(super) roles: Roles,
    /// More flags for the agents that start from now on.
    pub(super) agent_flags: String,
    /// Everything that commands and the API have shown, which is searched for keys at the end.
    shown: Mutex<String>,
}

impl Cluster {
    /// Starts `count` servers, of which the first is kube-apiserver if `upstream` is set.
    pub(super) fn start(count: usize, upstream: bool) -> Self {
        Self::start_with(count, usize::from(upstream))
    }

    /// Starts `count` servers, of which the first `upstream` are kube-apiservers.
    pub(super) fn start_with(count: usize, upstream: usize) -> Self {
        Self::with_files(&vec![BOOTSTRAP.to_owned(); count], upstream)
    }

    /// Starts a server for each encryption file. The first `upstream` are kube-apiservers.
    pub(super) fn with_files(files: &[String], upstream: usize) -> Self {
        let count = files.len();
        let mut cluster = Self {
            managers: Vec::new(),
            agents: Vec::new(),
            clients: Vec::new(),
            runtime: tokio::runtime::Runtime::new().expect("a runtime"),
            servers: Vec::new(),
            upstream: Vec::new(),
            etcd: Etcd::start(),
            directory: tempfile::tempdir().expect("a directory"),
            roles: Roles::default(),
            agent_flags: String::new(),
            shown: Mutex::default(),
        };

        (0..count).for_each(|index| cluster.start_server(index, index < upstream, &files[index]));
        cluster.kubectl().apply(RBAC);
        cluster.agents = (0..count).map(|index| cluster.agent(index)).collect();
        cluster.managers.push(cluster.manager(""));
        cluster
    }

    /// Starts a server whose encryption file has this content, and writes a kubeconfig `{account}{index}` for it for
    /// the administrator and for each service account.
    pub(super) fn start_server(&mut self, index: usize, upstream: bool, content: &str) {
        let file = self.path(&format!("n{index}.conf"));
        std::fs::write(&file, content).expect("written");
        let more = &self.roles.server_flags();
        let options =
            ApiserverOptions { encryption: Some(&file), reload: true, more, ..ApiserverOptions::default() };

        let own = Pki::create(&self.path(&format!("pki{index}")));
        let (pki, admin) = if upstream {
            self.upstream.push(KubeApiserver::start(&self.etcd, &options));
            (self.upstream[index].pki(), self.upstream[index].kubeconfig())
        } else {
            self.servers.push(Coffer::apiserver(quiet, &self.etcd, &own, &options));
            (&own, self.servers.last().expect("a server").kubeconfig())
        };

        let kubeconfig = std::fs::read_to_string(admin).expect("a kubeconfig");
        std::fs::write(self.path(&format!("admin{index}")), &kubeconfig).expect("written");
        for account in ["coffer-keys", "coffer-keys-agent", "coffer-keys-escrow", "coffer-sync"] {
            pki.certificate(
                account,
                &format!("system:serviceaccount:kube-system:{account}"),
                &[Roles::GROUP],
                &[],
            );
            let restricted = kubeconfig.replace("/admin.", &format!("/{account}."));
            assert_ne!(restricted, kubeconfig);
            std::fs::write(self.path(&format!("{account}{index}")), restricted).expect("written");
        }

        self.clients.push(self.runtime.block_on(coffer_sim::peers::client(admin)));
    }

    /// Restarts all servers. The manager and the agents are stopped meanwhile, because a starting kube-apiserver denies
    /// their requests.
    pub(super) fn restart_servers(&mut self) {
        let count = self.agents.len();
        self.agents.drain(..).for_each(|mut agent| agent.kill());
        self.kill_managers();

        self.upstream.iter_mut().for_each(KubeApiserver::restart);
        self.servers.iter_mut().for_each(Coffer::restart);

        self.agents = (0..count).map(|index| self.agent(index)).collect();
        self.managers.push(self.manager(""));
    }

    /// Starts a server without an agent, with a copy of the first node's file.
    pub(super) fn join(&mut self) {
        let content = std::fs::read_to_string(self.path("n0.conf")).expect("a file");
        self.start_server(self.clients.len(), false, &content);
    }

    /// Ends every process but etcd, and deletes the only node's file. Then `start_server(0, …)` replaces it.
    pub(super) fn lose_unrotated_node(&mut self) {
        self.managers.drain(..).chain(self.agents.drain(..)).for_each(|mut process| process.kill());
        self.servers.clear();
        self.upstream.clear();
        self.clients.clear();
        std::fs::remove_file(self.path("n0.conf")).expect("a file");
        std::fs::remove_dir_all(self.path("pki0")).expect("a directory");
    }

    /// Ends every process but etcd, and deletes the nodes' files.
    pub(super) fn lose_nodes(&mut self) {
        self.managers.drain(..).chain(self.agents.drain(..)).for_each(|mut process| process.kill());
        self.servers.clear();
        self.upstream.clear();
        for index in 0..self.clients.drain(..).count() {
            std::fs::remove_file(self.path(&format!("n{index}.conf"))).expect("a file");
            std::fs::remove_file(self.path(&format!("n{index}-history.bak"))).expect("a history");
            for directory in [format!("n{index}-bak"), format!("pki{index}")] {
                std::fs::remove_dir_all(self.path(&directory)).expect("a directory");
            }
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn kubectl(&self) -> Kubectl {
        Kubectl::new(&self.path("admin0"))
    }

    fn command(&self, line: &str) -> std::process::Command {
        let mut command = quiet();
        command.args(line.split_whitespace()).current_dir(&self.directory).env("KUBECONFIG", "admin0");
        command
    }

    /// Starts `coffer keys LINE` in the background, as a manager or an agent. `name` names its log.
    pub(super) fn spawn(&self, name: &str, line: &str) -> Process {
        self.start_command(name, &format!("keys {line} --poll-interval=1s --listen=127.0.0.1:0 -vvv"))
    }

    /// Starts `coffer LINE` in the background.
    pub(super) fn start_command(&self, name: &str, line: &str) -> Process {
        Process::start(name, &mut self.command(line), self.directory.path())
    }

    /// Starts the agent of a node.
    pub(super) fn agent(&self, index: usize) -> Process {
        let line = format!(
            "agent --node-name=n{index} --config=n{index}.conf --kubeconfig=coffer-keys-agent{index} {}",
            self.agent_flags
        );
        self.spawn(&format!("agent{index}"), &line)
    }

    /// Starts a manager with `more` flags.
    pub(super) fn manager(&self, more: &str) -> Process {
        let line = format!(
            "run --kubeconfig=coffer-keys0 --role-flip-delay=1s --etcd-servers={} {more}",
            self.etcd.url()
        );
        self.spawn(&format!("manager{}", self.managers.len()), &line)
    }

    /// Kills the managers, and frees their Lease so that the next one need not wait.
    pub(super) fn kill_managers(&mut self) {
        self.managers.drain(..).for_each(|mut manager| manager.kill());
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/etcd-encryption-manager";
        assert!(matches!(self.send(0, "DELETE", lease, &json!({})), Ok(_) | Err((404, _))));
    }

    /// Runs `coffer LINE` as the administrator of the first server.
    pub(super) fn coffer(&self, line: &str) -> Output {
        let output = run(&mut self.command(line));
        *self.shown.lock() += &format!("{}{}", output.stdout, output.stderr);
        output
    }

    /// Runs `coffer keys LINE`, checks its exit code, and returns all of its output.
    #[track_caller]
    pub(super) fn keys(&self, line: &str, code: i32) -> String {
        let output = self.coffer(&format!("keys {line}"));
        let log = self.managers.first().map(Process::log).unwrap_or_default();
        assert_eq!(output.code, code, "keys {line}: {}{}\n{log}", output.stdout, output.stderr);
        output.stdout + &output.stderr
    }

    /// Waits until the manager is idle. Returns the keys in the order of the file.
    pub(super) fn settle(&self) -> String {
        // kube-apiserver reloads once a minute, so a rotation can outlast the limit of one command.
        let mut attempts = (0..5).map(|_| self.coffer("keys status --wait --timeout=150s -o name"));
        let output = attempts.find(|output| output.code != 124).expect("an idle manager");
        assert_eq!(output.code, 0, "{}{}", output.stderr, self.coffer("keys status").stdout);
        output.stdout.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// Sends a JSON request to one server, and retries while that server starts. An error is the status code and
    /// message.
    pub(super) fn send(
        &self,
        server: usize,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, (u16, String)> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        until(path, || {
            let request = http::Request::builder().method(method).uri(path).header("content-type", kind);
            let bytes = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
            match self.runtime.block_on(self.clients[server].request(request.body(bytes).expect("a request")))
            {
                Ok(object) => Some(Ok(object)),
                Err(kube::Error::Api(status)) if status.code != 429 => {
                    Some(Err((status.code, status.message)))
                }
                // The server or its cache is starting.
                Err(_) => None,
            }
        })
    }

    pub(super) fn get(&self, path: &str) -> Value {
        self.send(0, "GET", path, &Value::Null).expect(path)
    }

    /// Sends a GET request to one server, and returns the response as text.
    pub(super) fn text(&self, server: usize, path: &str) -> String {
        until(path, || {
            let request = http::Request::get(path).body(Vec::new()).expect("a request");
            self.runtime.block_on(self.clients[server].request_text(request)).ok()
        })
    }

    pub(super) fn delete(&self, path: &str) {
        self.send(0, "DELETE", path, &json!({})).expect(path);
    }

    /// Creates a Secret or ConfigMap whose key `value` has its name in base64. The name `old` becomes `b2xk`.
    pub(super) fn create(&self, collection: &str, name: &str) {
        self.create_through(0, collection, name);
    }

    pub(super) fn create_through(&self, server: usize, collection: &str, name: &str) {
        let body = json!({"metadata": {"name": name}, "data": {"value": STANDARD.encode(name)}});
        self.send(server, "POST", collection, &body).expect(name);
    }

    /// Waits until the status of the EtcdEncryptionConfig is `wanted`, and returns it.
    pub(super) fn status(&self, what: &str, wanted: impl Fn(&Value) -> bool) -> Value {
        let path = format!("{GROUP_PATH}/etcdencryptionconfigs/default");
        let status = until(what, || Some(self.get(&path)["status"].take()).filter(&wanted));
        *self.shown.lock() += &status.to_string();
        status
    }

    /// Waits until the status has a condition with this reason, and returns the whole status.
    pub(super) fn condition(&self, reason: &str) -> Value {
        self.status(reason, |status| {
            status["conditions"].as_array().into_iter().flatten().any(|one| one["reason"] == reason)
        })
    }

    /// Searches all output, logs, metrics, events and custom resources for `root` and for every key in the history.
    /// Also asserts that the managers and agents cannot dump core.
    pub(super) fn assert_no_key_was_shown(&self, root: Option<&[u8]>) {
        for line in ["status -o yaml", "plan", "history"] {
            self.coffer(&format!("keys {line}"));
        }
        let mut shown = self.shown.lock().clone() + &self.get("/api/v1/events").to_string();
        for plural in ["etcdencryptionconfigs", "etcdkeyseedbundles", "etcdkeyseedbundlestates"] {
            shown += &self.get(&format!("{GROUP_PATH}/{plural}")).to_string();
        }

        for log in self.managers.iter().chain(&self.agents).map(Process::log) {
            let url =
                log.rsplit("metrics at ").next().and_then(|rest| rest.lines().next()).expect("an address");
            until("readiness", || {
                request(url, "GET", "/readyz", &[], "").filter(|response| response.status == 200)
            });
            shown += &(request(url, "GET", "/metrics", &[], "").expect("metrics").body + &log);
        }

        for process in self.managers.iter().chain(&self.agents) {
            let limits = std::fs::read_to_string(format!("/proc/{}/limits", process.id())).expect("limits");
            let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size"));
            assert_eq!(Vec::from_iter(core.expect("a limit").split_whitespace()), ["0", "0", "bytes"]);
        }

        shown.extend(self.servers.iter().map(Coffer::log));
        assert!(
            ["coffer_keys_revision ", "coffer_keys_agent_loaded ", "key rotation: Promoted"]
                .iter()
                .all(|part| shown.contains(part))
        );

        let history = std::fs::read_to_string(self.path("n0-history.bak")).expect("the history");
        let entries = history.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let keys = entries
            .map(|entry| STANDARD.decode(entry["secretBase64"].as_str().expect("a key")).expect("base64"));
        for key in keys.chain(root.map(<[u8]>::to_vec)) {
            Mark::new(&STANDARD.encode(&key)).assert_absent("the output", &shown);
            let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
            for form in
                [hex.to_uppercase(), hex, format!("{key:?}"), String::from_utf8_lossy(&key).into_owned()]
            {
                assert!(position(shown.as_bytes(), form.as_bytes()).is_none(), "the output contains a key");
            }
        }
    }
}
