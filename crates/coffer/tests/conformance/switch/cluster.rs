//! A cluster with ESO's CRDs and roles, the stores that it uses, and the two operators.

use std::path::PathBuf;
use std::process::Command;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_sim::peers::{
    ApiserverOptions, Eso, Etcd, KubeApiserver, Kubectl, Moto, OpenBao, Output, Process, Roles, program, run,
};
use coffer_types::codec::{json as json_codec, yaml};
use serde_json::{Value as Json, json};

/// The stores are on loopback, and some use the identity of the process.
const TRUST: &str = "--trusted-namespaces=*";
const ACCOUNT: &str = "system:serviceaccount:default:external-secrets";
/// The refresh interval of objects that must refresh in every turn.
const INTERVAL: &str = "30s";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Operator {
    Eso,
    Coffer,
}

pub(super) struct Cluster {
    pub(super) kubectl: Kubectl,
    pub(super) vault: OpenBao,
    pub(super) aws: Moto,
    server: KubeApiserver,
    _etcd: Etcd,
    /// Authenticates as the chart's ServiceAccount.
    kubeconfig: PathBuf,
    /// The arguments of the chart's Deployment.
    arguments: Vec<String>,
    pub(super) directory: tempfile::TempDir,
}

impl Cluster {
    pub(super) fn start() -> Self {
        let etcd = Etcd::start();
        let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
        server.pki().certificate("operator", ACCOUNT, &[], &[]);
        // Only requests from this group are checked against the roles, so those of ESO are not.
        server.pki().certificate("coffer", ACCOUNT, &[Roles::GROUP], &[]);

        let mut cluster = Self {
            kubectl: server.kubectl(),
            vault: OpenBao::start(),
            aws: Moto::start(),
            kubeconfig: server.pki().kubeconfig("operator", server.url()),
            server,
            _etcd: etcd,
            arguments: Vec::new(),
            directory: tempfile::tempdir().expect("a directory"),
        };
        let link = cluster.directory.path().join("external-secrets");
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_coffer"), link).expect("a link");
        cluster.install_chart();
        cluster.fill_stores();
        cluster
    }

    fn install_chart(&mut self) {
        self.kubectl.ok(&["create", "-f", &program("external-secrets-crds").to_string_lossy()]);
        self.kubectl.ok(&["wait", "crd", "--all", "--for=condition=Established", "--timeout=120s"]);

        let mut helm = self.command(program("helm"));
        helm.args(["template", "external-secrets", "-s=templates/deployment.yaml", "-s=templates/rbac.yaml"]);
        let rendered = run(helm.arg(program("external-secrets-chart")));
        assert_eq!(rendered.code, 0, "{}", rendered.stderr);
        self.kubectl.apply(&rendered.stdout);
        // The migration guide asks for this in addition to ESO's roles.
        self.kubectl.ok(&["create", "clusterrole", "holders", "--verb=list", "--resource=pods,leases"]);
        let user = format!("--user={ACCOUNT}");
        self.kubectl.ok(&["create", "clusterrolebinding", "holders", "--clusterrole=holders", &user]);

        let deployments = self.list("/apis/apps/v1/deployments");
        let arguments = items(&deployments[0]["spec"]["template"]["spec"]["containers"][0]["args"]);
        self.arguments =
            arguments.iter().map(|argument| text(argument).replace("=:8080", "=127.0.0.1:0")).collect();
        assert!(
            self.arguments.iter().any(|argument| argument == "--metrics-addr=127.0.0.1:0"),
            "{arguments:?}"
        );
    }

    /// Lets ESO's role update namespaces. The charts of ESO 2 allow that, for the finalizers of ClusterExternalSecrets.
    pub(super) fn allow_namespace_updates(&self) {
        let rule = json!({"apiGroups": [""], "resources": ["namespaces"], "verbs": ["update", "patch"]});
        let patch = json!([{"op": "add", "path": "/rules/-", "value": rule}]).to_string();
        self.kubectl.ok(&[
            "patch",
            "clusterrole",
            "external-secrets-controller",
            "--type=json",
            "-p",
            &patch,
        ]);
    }

    fn fill_stores(&self) {
        let app = json!({
            "user": "app", "password": "p<ä>&\"s s", "port": 5432, "ratio": 0.5, "tls": true,
            "nested": {"hosts": ["a", "b"], "zone": "<eu>"},
        });
        let encoded = json!({"binary": "AP8K", "url safe": "Zm9vJV8_YmFy", "a/b": "plain!"});
        for (path, body) in [
            ("sys/mounts/kv1", json!({"type": "kv"})),
            ("sys/policies/acl/reader", json!({"policy": r#"path "*" { capabilities = ["read", "list"] }"#})),
            ("sys/auth/approle", json!({"type": "approle"})),
            ("auth/approle/role/reader", json!({"role_id": "approle-id", "token_policies": "reader"})),
            ("auth/approle/role/reader/custom-secret-id", json!({"secret_id": "approle-secret"})),
            ("sys/auth/userpass", json!({"type": "userpass"})),
            ("auth/userpass/users/reader", json!({"password": "reader", "token_policies": "reader"})),
            ("kv1/app", app.clone()),
            ("secret/data/app", json!({"data": app})),
            ("secret/data/encoded", json!({"data": encoded})),
            ("secret/data/tree/one", json!({"data": {"n": 1}})),
            ("secret/data/tree/deep/two", json!({"data": {"n": 2}})),
            ("secret/metadata/tree/one", json!({"custom_metadata": {"team": "a"}})),
        ] {
            let response = self.vault.call("POST", &format!("/v1/{path}"), &body);
            assert!(response.status < 300, "{path}: {}", response.body);
        }
        self.aws.write_secret("app", &app.to_string());
        self.aws.write_parameter("/tree/app", &app.to_string());
    }

    pub(super) fn rotate(&self, value: &str) {
        self.vault.write("rotating", json!({"value": value}));
        self.aws.write_secret("rotating", &json!({"value": value}).to_string());
        self.aws.write_parameter("/rotating", value);
    }

    /// Applies `team.yaml` to a new namespace.
    pub(super) fn add_team(&self, team: &str) {
        let authority = std::fs::read(self.server.pki().path("ca.crt")).expect("the CA");
        let table = std::fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/conformance/switch/team.yaml"
        ))
        .expect("the table")
        .replace("$TEAM", team)
        .replace("$INTERVAL", INTERVAL)
        .replace("$VAULT", &format!("{:?}", self.vault.url()))
        .replace("$APISERVER", &format!("{:?}", self.server.url()))
        .replace("$CA", &BASE64_STANDARD.encode(authority));

        let mut encoded = Vec::new();
        json_codec::encode_untyped(
            &yaml::decode_untyped(table.as_bytes()).expect("YAML").object,
            &mut encoded,
        );
        let table: serde_json::Map<String, Json> = serde_json::from_slice(&encoded).expect("a map");

        let mut objects = vec![json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": team}})];
        for (heading, entries) in &table {
            objects.extend(
                entries
                    .as_object()
                    .expect("a map")
                    .iter()
                    .map(|(name, body)| manifest(heading, team, name, body)),
            );
        }

        // A client-side apply leaves an annotation that only ESO copies to a Secret.
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects}).to_string();
        let output =
            self.kubectl.run_with_input(&["apply", "--server-side", "--force-conflicts", "-f", "-"], &list);
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    fn command(&self, program: impl Into<PathBuf>) -> Command {
        let mut command = Command::new(program.into());
        self.isolate(&mut command);
        command
    }

    fn isolate(&self, command: &mut Command) {
        command.env_clear().envs(self.aws.environment());
        command.env("HOME", self.directory.path()).env("KUBECONFIG", &self.kubeconfig);
    }

    pub(super) fn start_operator(&self, operator: Operator, log: &str) -> Process {
        let mut command = match operator {
            Operator::Eso => Eso::find().command(),
            Operator::Coffer => Command::new(self.directory.path().join("external-secrets")),
        };
        self.isolate(&mut command);
        if operator == Operator::Coffer {
            command.env("KUBECONFIG", self.server.pki().kubeconfig("coffer", self.server.url()));
        }
        command.args(&self.arguments);
        if operator == Operator::Coffer {
            command.args(["--live-addr=127.0.0.1:0", TRUST]);
        }
        Process::start(log, &mut command, self.directory.path())
    }

    /// Runs `coffer operator COMMAND` with JSON output.
    pub(super) fn report(&self, command: &str) -> Output {
        run(self.command(env!("CARGO_BIN_EXE_coffer")).args(["operator", TRUST, command, "-o", "json"]))
    }

    /// Runs the last command of the migration guide.
    pub(super) fn remove_finalizers(&self) -> Output {
        let mut command = self.command(env!("CARGO_BIN_EXE_coffer"));
        command.args(["operator", "hand-back", "--remove-finalizers"]);
        run(command.env("KUBECONFIG", self.server.kubeconfig()))
    }

    pub(super) fn list(&self, path: &str) -> Vec<Json> {
        let list: Json = serde_json::from_str(&self.kubectl.ok(&["get", "--raw", path])).expect("JSON");
        items(&list["items"]).to_vec()
    }
}

/// Expands an entry of `team.yaml`, which is listed under the heading `API_VERSION KIND`, into a whole object.
fn manifest(heading: &str, namespace: &str, name: &str, body: &Json) -> Json {
    let (api_version, kind) = heading.split_once(' ').expect("an apiVersion and a kind");
    let mut object = body.clone();
    if api_version.contains("external-secrets.io") {
        let store = json!({"name": "vault"});
        let source = json!({"secret": {"name": "source"}});
        let mut spec = match kind {
            "ExternalSecret" => json!({"refreshInterval": INTERVAL, "secretStoreRef": store}),
            "PushSecret" => {
                json!({"refreshInterval": INTERVAL, "secretStoreRefs": [store], "selector": source})
            }
            _ => json!({}),
        };
        spec.as_object_mut().expect("a map").append(object.as_object_mut().expect("a map"));
        object = json!({"metadata": {"labels": {"app": "shop"}}, "spec": spec});
    }
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    object["metadata"]["name"] = name.into();
    object["metadata"]["namespace"] = namespace.into();
    object
}

pub(super) fn items(list: &Json) -> &[Json] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}
