//! `coffer rotate` with OpenBao's database engine and PostgreSQL. The test logs in for each pod, with the values that
//! the pod was given. `cargo xtask conformance rotate` has real containers and more faults.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use coffer_sim::marks::Mark;
use coffer_sim::pages;
use coffer_sim::peers::{Controller, OpenBao, Output, Process, Release, free_port, program, run, until};
use http::Method;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::{Cluster, items, text};
use super::kubelet::WRONG_IMAGE;
use super::namespace::{Namespace, next_second};

/// The password of the user `postgres`, from `postgres.sh`.
pub(super) const ADMINISTRATOR: &str = "administrator";
/// The lifetime of a lease and of the login that owns it. A renewal can be late by two thirds of it.
const LIFETIME: Duration = Duration::from_secs(45);
/// The lifetime in the tests that are not about renewals, so that only a revocation can drop a user.
pub(super) const LONG_LIFETIME: Duration = Duration::from_secs(1800);
const POLICY: &str = r#"
path "database/creds/app"                     { capabilities = ["read"] }
path "sys/leases/revoke/database/creds/app/*" { capabilities = ["update"] }
path "auth/token/renew-accessor"              { capabilities = ["update"] }"#;
const EXTERNAL_SECRET: &str = "/apis/external-secrets.io/v1/namespaces/shop/externalsecrets";

pub(super) struct Postgres {
    process: Process,
    pub(super) port: String,
    _directory: TempDir,
}

impl Postgres {
    pub(super) fn start() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let port = free_port().to_string();
        let mut command = Command::new(pages::path("peers/rotate/postgres.sh"));
        command.arg(program("postgres")).arg(directory.path()).args(["127.0.0.1", &port]);
        let mut process = Process::start("postgres", &mut command, directory.path());
        process.wait_until(|| psql(&port, "postgres", ADMINISTRATOR, "").code == 0);
        Self { process, port, _directory: directory }
    }

    /// Returns the users that OpenBao has created, the oldest first.
    fn users(&self) -> Vec<String> {
        let query = "SELECT rolname FROM pg_roles WHERE starts_with(rolname, 'v-') ORDER BY oid";
        let output = psql(&self.port, "postgres", ADMINISTRATOR, query);
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.stdout.lines().map(str::to_owned).collect()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.process.terminate();
    }
}

pub(super) fn psql(port: &str, user: &str, password: &str, query: &str) -> Output {
    let mut command = Command::new(program("psql"));
    command.args(["-XAtw", "-h", "127.0.0.1", "-p", port, "-U", user, "-d", "postgres", "-c", query]);
    run(command.env_clear().env("PGPASSWORD", password))
}

/// Sends a POST request to OpenBao, asserts that it succeeds, and returns the response.
fn write(bao: &OpenBao, path: &str, body: &Value) -> Value {
    let response = bao.call("POST", &format!("/v1/{path}"), body);
    assert!(response.status < 300, "{path}: {}", response.body);
    serde_json::from_str(&response.body).unwrap_or_default()
}

/// Creates the ExternalSecret `db` and what it needs.
pub(super) fn configure(ns: &Namespace<'_>, bao: &OpenBao, postgres: &Postgres, lifetime: Duration) {
    let write = |path, body| write(bao, path, &body);
    let url = format!("postgresql://postgres:{ADMINISTRATOR}@127.0.0.1");
    let seconds = lifetime.as_secs();
    let create = r#"CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"#;

    write("sys/mounts/database", json!({"type": "database"}));
    write(
        "database/config/postgres",
        json!({"plugin_name": "postgresql-database-plugin", "allowed_roles": "app",
            "connection_url": format!("{url}:{}/postgres", postgres.port)}),
    );
    write(
        "database/roles/app",
        json!({"db_name": "postgres", "creation_statements": [create], "default_ttl": seconds, "max_ttl": "1h"}),
    );

    write("sys/policies/acl/coffer", json!({"policy": POLICY}));
    write("sys/auth/approle", json!({"type": "approle"}));
    write(
        "auth/approle/role/coffer",
        json!({"role_id": "coffer", "token_policies": "coffer", "token_ttl": seconds}),
    );
    let id = &write("auth/approle/role/coffer/secret-id", json!({}))["data"]["secret_id"];
    ns.add("secrets/approle", json!({"stringData": {"id": id}}));

    let login = json!({"path": "approle", "roleId": "coffer", "secretRef": {"name": "approle", "key": "id"}});
    let group = "generators.external-secrets.io/v1alpha1";
    let generator = json!({"apiVersion": group, "kind": "VaultDynamicSecret", "metadata": {"name": "db"},
        "spec": {"path": "database/creds/app", "provider": {"server": bao.url(), "auth": {"appRole": login}}}});
    ns.cluster.send(Method::POST, &format!("/apis/{group}/namespaces/shop/vaultdynamicsecrets"), &generator);

    let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"name": "db", "annotations": {"coffer.dev/retire": "when-unused"}},
        "spec": {"dataFrom": [{"sourceRef": {"generatorRef": {"kind": "VaultDynamicSecret", "name": "db"}}}]}});
    ns.cluster.send(Method::POST, EXTERNAL_SECRET, &object);
}

/// Starts an operator with the chart's roles for rotations in the namespace `shop`. Its log continues that of the
/// earlier operators in `home`.
pub(super) fn operator_of(ns: &Namespace<'_>, home: &TempDir) -> Process {
    operator_for(ns.cluster, "shop", home)
}

/// Starts an operator with the chart's roles for rotations in the comma-separated `namespaces`.
fn operator_for(cluster: &Cluster, namespaces: &str, home: &TempDir) -> Process {
    let values = format!("rotations.namespaces={{{namespaces}}},leaderElect=false");
    let account = cluster.server.install(&Release::of(Controller::Operator).set(&values));
    let mut command = crate::quiet();
    command.args(["operator", "-vv", "--live-addr=0", "--metrics-addr=0", "--restart-probation=0s"]);
    command.arg(format!("--rotation-namespaces={namespaces}")).arg("--rotation-settling-time=1s");
    // The servers are on loopback.
    command.arg("--trusted-namespaces=*");
    Process::start("operator", command.env("KUBECONFIG", account.kubeconfig), home.path())
}

/// The namespace `shop`, whose pods log in to the database.
struct Shop<'a> {
    ns: Namespace<'a>,
    postgres: &'a Postgres,
    home: TempDir,
}

impl Shop<'_> {
    /// Returns the UID and the variables (password and user) of each pod that has started and still exists.
    fn credentials(&self) -> Vec<(String, Vec<String>)> {
        let pods = self.ns.get("pods");
        let given = self.ns.cluster.kubelet.given.lock();
        let uids = items(&pods["items"]).map(|pod| text(&pod["metadata"]["uid"]));
        uids.filter_map(|uid| Some((uid.to_owned(), given.get(uid)?.clone()))).collect()
    }

    /// Logs in once for each pod, and returns the users.
    fn log_in(&self) -> BTreeSet<String> {
        let log_in = |pod: (String, Vec<String>)| {
            let [password, user] = &pod.1[..] else { panic!("a pod has no credential") };
            let output = psql(&self.postgres.port, user, password, "");
            assert!(output.code == 0 || !self.credentials().contains(&pod), "{}", output.stderr);
            user.clone()
        };
        self.credentials().into_iter().map(log_in).collect()
    }

    /// Runs `work`, and keeps logging in for every pod until it returns.
    fn logging_in<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let work = scope.spawn(work);
            while !work.is_finished() {
                self.log_in();
                std::thread::sleep(Duration::from_millis(300));
            }
            work.join().expect("the work succeeds")
        })
    }

    /// Runs `coffer rotate` while the pods log in, checks its exit code, and returns its report.
    #[track_caller]
    fn rotate(&self, flags: &[&str], code: i32) -> Value {
        let mut command = crate::quiet();
        command.args(["rotate", "es/db", "-n", "shop", "-o", "json", "--timeout=500s"]).args(flags);
        let output = self.logging_in(|| run(command.env("KUBECONFIG", &self.ns.kubeconfig)));
        self.assert_no_password("the output", &format!("{}{}", output.stdout, output.stderr));
        assert_eq!(output.code, code, "rotate {flags:?}: {}", output.stderr);
        serde_json::from_str(&output.stdout).expect("JSON")
    }

    /// Asserts that the database has only one user and that every pod has it. Returns that user.
    #[track_caller]
    fn only_user(&self) -> String {
        let mut users = self.postgres.users();
        assert_eq!((users.len(), &users), (1, &Vec::from_iter(self.log_in())));
        users.remove(0)
    }

    fn assert_no_password(&self, place: &str, text: &str) {
        let given = self.ns.cluster.kubelet.given.lock();
        given.values().for_each(|values| Mark::new(&values[0]).assert_absent(place, text));
    }
}

#[test]
fn a_database_user_is_dropped_only_when_no_pod_has_it() {
    let cluster = Cluster::start();
    let postgres = Postgres::start();
    let bao = OpenBao::start();
    let home = tempfile::tempdir().expect("a directory");
    let shop = Shop { ns: Namespace::create(&cluster, "shop"), postgres: &postgres, home };
    let ns = &shop.ns;
    let mut operator = operator_of(&shop.ns, &shop.home);
    configure(ns, &bao, &postgres, LIFETIME);
    wait_for_secret(ns, "db");
    next_second();

    let variables = ["secrets/db/password", "secrets/db/username"];
    let web = ns.workload("deployments/web", &variables, json!({"spec": {"replicas": 2}}));
    ns.workload("statefulsets/worker", &variables, json!({}));
    ns.settle();

    ns.add("pods/bare", json!({"spec": web["spec"]["template"]["spec"]}));
    until("the bare pod", || (shop.credentials().len() == 4).then_some(()));
    let first = shop.only_user();

    // Nothing restarts the bare pod, so both leases and their logins have to be renewed, by two operators.
    shop.rotate(&[], 0);
    operator.kill();
    operator = operator_of(&shop.ns, &shop.home);
    shop.logging_in(|| std::thread::sleep(LIFETIME + Duration::from_secs(1)));
    until("the restarts", || (shop.rotate(&["--status"], 1)["holders"] == json!(["Pod/bare"])).then_some(()));
    assert_eq!((postgres.users().len(), shop.log_in().len()), (2, 2));

    ns.delete("pods/bare");
    shop.rotate(&["--status", "--wait"], 0);
    let second = shop.only_user();
    shop.rotate(&["--wait"], 0);
    let third = shop.only_user();

    // A renamed target gets a new user, and the old Secret is deleted under its pods.
    ns.patch("externalsecrets/db", &json!({"spec": {"target": {"name": "renamed"}}}));
    wait_for_secret(ns, "renamed");
    until("the pods of the old Secret", || {
        text(&shop.rotate(&["--status"], 1)["obstacle"]).starts_with("Secret/db ").then_some(())
    });

    let template = web["spec"]["template"]["spec"].to_string().replace(r#""db""#, r#""renamed""#);
    let moved = json!({"spec": {"template": {"spec": serde_json::from_str::<Value>(&template).unwrap()}}});
    ["deployments/web", "statefulsets/worker"].into_iter().for_each(|it| ns.patch(it, &moved));
    shop.logging_in(|| until("the revocation", || (postgres.users().len() == 1).then_some(())));
    ns.settle();
    assert_eq!(BTreeSet::from([first, second, third, shop.only_user()]).len(), 4);

    let states = "/apis/generators.external-secrets.io/v1alpha1/generatorstates";
    for path in [states, EXTERNAL_SECRET, "/api/v1/events", "/api/v1/pods", "/apis/apps/v1/deployments"] {
        shop.assert_no_password(path, &cluster.send(Method::GET, path, &Value::Null).to_string());
    }
    shop.assert_no_password("the operator's log", &operator.log());

    // Once nothing uses the last user, deleting the ExternalSecret drops it too.
    ns.remove("web");
    ns.delete("statefulsets/worker");
    until("the end of the pods", || shop.credentials().is_empty().then_some(()));
    delete_external_secret(ns);
    until("the last revocation", || postgres.users().is_empty().then_some(()));
}

/// Deletes the ExternalSecret `db`, and waits until the operator has removed its finalizer.
fn delete_external_secret(ns: &Namespace<'_>) {
    ns.delete("externalsecrets/db");
    until("the end of the ExternalSecret", || {
        ns.cluster.server.roles().assert_none_denied();
        (ns.get("externalsecrets")["items"] == json!([])).then_some(())
    });
}

pub(super) fn wait_for_secret(ns: &Namespace<'_>, name: &str) {
    until(name, || items(&ns.get("secrets")["items"]).any(|it| it["metadata"]["name"] == name).then_some(()));
}

/// The scenarios share their servers and the operator, each in its own namespace.
#[test]
fn a_rotation_claims_only_what_it_has_proven() {
    let cluster = Cluster::start();
    let home = tempfile::tempdir().expect("a directory");
    let bao = OpenBao::start();
    let names = ["plain", "hashed", "partial"];
    let [plain, hashed, partial] = names.map(|name| Namespace::create(&cluster, name));
    let _operator = operator_for(&cluster, &names.join(","), &home);

    neither_a_plain_password_nor_a_running_job_is_taken_for_proof(&plain);
    a_rotation_waits_for_a_secret_with_a_hash_of_the_same_remote_value(&hashed, &bao);
    a_rotation_names_what_it_has_not_revoked_or_replaced(&partial, &bao);
}

fn neither_a_plain_password_nor_a_running_job_is_taken_for_proof(ns: &Namespace<'_>) {
    for (name, value) in [("old", "supersecret"), ("new", "Longer-and-0dder")] {
        let store = json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": name},
            "spec": {"provider": {"fake": {"data": [{"key": "db", "value": value}]}}}});
        ns.add(&format!("secretstores/{name}"), store);
    }

    let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"name": "db", "annotations": {"coffer.dev/retire": "when-unused"}},
        "spec": {"secretStoreRef": {"name": "old"}, "data": [{"secretKey": "password", "remoteRef": {"key": "db"}}]}});
    ns.add("externalsecrets/db", object);

    let wait_for_status = |what: &str, field: &str| {
        until(what, || {
            let mut command = crate::quiet();
            command.args(["rotate", "es/db", "-n", ns.name, "-o", "json", "--status"]);
            let report: Value =
                serde_json::from_str(&run(command.env("KUBECONFIG", &ns.kubeconfig)).stdout).ok()?;
            report[field].as_str()?.contains(what).then_some(())
        });
    };
    wait_for_status("finished", "stage");

    let change = json!({"spec": {"secretStoreRef": {"name": "new"}}});
    ns.patch("externalsecrets/db", &change);
    wait_for_status("add Key/password to the annotation", "obstacle");

    next_second();
    let variable =
        json!({"name": "PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}});
    let spec =
        json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "app", "env": [variable]}]});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "report"},
        "spec": {"template": {"spec": spec}}});
    ns.add("jobs/report", job);
    until("the Job's pod", || (ns.cluster.kubelet.given.lock().len() == 1).then_some(()));

    ns.patch(
        "secrets/db",
        &json!({"metadata": {"annotations": {"coffer.dev/acknowledged-holders": "Key/password"}}}),
    );
    wait_for_status("no pod has worked with the new value yet", "obstacle");

    ns.workload("deployments/web", &["secrets/db/password"], json!({}));
    wait_for_status("finished", "stage");
}

fn a_rotation_names_what_it_has_not_revoked_or_replaced(ns: &Namespace<'_>, bao: &OpenBao) {
    write(bao, "sys/mounts/pki", &json!({"type": "pki"}));
    write(bao, "pki/root/generate/internal", &json!({"common_name": "root", "ttl": "24h", "key_type": "ec"}));
    write(bao, "pki/roles/web", &json!({"allow_any_name": true, "key_type": "ec", "generate_lease": true}));

    ns.add("secrets/login", json!({"stringData": {"token": OpenBao::TOKEN}}));
    let provider =
        json!({"server": bao.url(), "auth": {"tokenSecretRef": {"name": "login", "key": "token"}}});
    let sources = [
        ("leased", "pki/issue/web", json!({"common_name": "web", "ttl": "2h"}), "Data"),
        ("token", "auth/token/create", json!({"ttl": "2h", "policies": ["default"]}), "Auth"),
    ]
    .map(|(name, path, parameters, result)| {
        let group = "generators.external-secrets.io/v1alpha1";
        let generator = json!({"apiVersion": group, "kind": "VaultDynamicSecret", "metadata": {"name": name},
            "spec": {"provider": provider, "path": path, "method": "POST", "parameters": parameters, "resultType": result}});
        let path = format!("/apis/{group}/namespaces/{}/vaultdynamicsecrets", ns.name);
        ns.cluster.send(Method::POST, &path, &generator);
        json!({"sourceRef": {"generatorRef": {"kind": "VaultDynamicSecret", "name": name}}})
    });

    let data =
        json!({"key": "{{ .private_key }}", "token": "{{ .client_token }}", "host": "db", "salt": "db"});
    let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": "db"},
        "spec": {"dataFrom": sources, "target": {"template": {"data": data}}}});
    ns.add("externalsecrets/db", object);
    wait_for_secret(ns, "db");

    let rotate = |flag| {
        run(crate::quiet().args(["rotate", "es/db", "-n", ns.name, flag]).env("KUBECONFIG", &ns.kubeconfig))
    };

    let rotation = rotate("--wait");
    let result = "of generation 1, but nothing from: VaultDynamicSecret/token.\n\
        The values or credentials of these keys were not replaced, and are still in use: salt\n";
    assert!(
        rotation.code == 0 && rotation.stdout.ends_with(result),
        "{}{}",
        rotation.stdout,
        rotation.stderr
    );

    let emergency = rotate("--emergency");
    let refusal = "cannot revoke those from: VaultDynamicSecret/token\n";
    assert!(emergency.code == 1 && emergency.stderr.contains(refusal), "{}", emergency.stderr);
}

fn a_rotation_waits_for_a_secret_with_a_hash_of_the_same_remote_value(ns: &Namespace<'_>, bao: &OpenBao) {
    write(bao, "sys/mounts/plain", &json!({"type": "kv"}));
    write(bao, "plain/db", &json!({"password": "First-password-1"}));
    ns.add("secrets/login", json!({"stringData": {"token": OpenBao::TOKEN}}));
    let login = json!({"tokenSecretRef": {"name": "login", "key": "token"}});
    let store = json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": "bao"},
        "spec": {"provider": {"vault": {"server": bao.url(), "version": "v1", "auth": login}}}});
    ns.add("secretstores/bao", store);

    for (name, text) in [("db", "{{ .password }}"), ("hashed", "{{ sha256sum .password }}")] {
        let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "metadata": {"name": name},
            "spec": {"secretStoreRef": {"name": "bao"}, "dataFrom": [{"extract": {"key": "plain/db"}}],
                "target": {"template": {"data": {"password": text}}}}});
        ns.add(&format!("externalsecrets/{name}"), object);
        wait_for_secret(ns, name);
    }

    let coffer = |line: &str| {
        run(crate::quiet().args(line.split(' ')).args(["-n", ns.name]).env("KUBECONFIG", &ns.kubeconfig))
    };

    next_second();
    write(bao, "plain/db", &json!({"password": "Second-password-2"}));
    assert_eq!(coffer("rotate es/db").code, 0);
    until("the obstacle", || {
        let status = coffer("rotate es/db --status");
        assert_eq!(status.code, 1, "{}", status.stdout);
        status.stdout.contains("was last refreshed before the change").then_some(())
    });
    assert_eq!(coffer("refresh es/hashed").code, 0);
    assert_eq!(coffer("rotate es/db --status --wait").code, 0);
}

/// CI rotates logins and a lease on PostgreSQL. operator/controllers has the rules.
mod long {
    use super::*;

    #[test]
    fn a_deletion_revokes_no_lease_under_the_pods_of_a_copy() {
        let cluster = Cluster::start();
        let postgres = Postgres::start();
        let bao = OpenBao::start();
        let ns = Namespace::create(&cluster, "shop");
        let home = tempfile::tempdir().expect("a directory");
        let _operator = operator_of(&ns, &home);
        configure(&ns, &bao, &postgres, LONG_LIFETIME);
        wait_for_secret(&ns, "db.previous");

        ns.add("secrets/copy", json!({"data": ns.get("secrets/db")["data"]}));
        next_second();
        ns.workload("deployments/borrower", &["secrets/copy/password"], json!({}));
        ns.settle();

        delete_external_secret(&ns);
        let states = "/apis/generators.external-secrets.io/v1alpha1/generatorstates";
        until("the verdict", || {
            let list = cluster.send(Method::GET, states, &Value::Null);
            (list["items"] == json!([]) || list.to_string().contains("Secret/copy")).then_some(())
        });
        assert_eq!(postgres.users().len(), 1);

        cluster.send(Method::DELETE, "/api/v1/namespaces/shop/secrets/copy", &Value::Null);
        until("the verdict on its pods", || {
            let list = cluster.send(Method::GET, states, &Value::Null);
            (list["items"] == json!([]) || list.to_string().contains("Deployment/borrower")).then_some(())
        });
        assert_eq!(postgres.users().len(), 1);
    }

    #[test]
    fn a_new_pod_without_an_image_holds_no_user_whose_successor_has_logged_in() {
        let cluster = Cluster::start();
        let postgres = Postgres::start();
        let bao = OpenBao::start();
        let home = tempfile::tempdir().expect("a directory");
        let shop = Shop { ns: Namespace::create(&cluster, "shop"), postgres: &postgres, home };
        let ns = &shop.ns;
        let _operator = operator_of(&shop.ns, &shop.home);
        configure(ns, &bao, &postgres, LONG_LIFETIME);

        let url = format!("postgresql://127.0.0.1:{}/postgres?sslmode=disable", postgres.port);
        ns.patch(
            "externalsecrets/db",
            &json!({"metadata": {"annotations": {"coffer.dev/check-login": url}}}),
        );
        wait_for_secret(ns, "db.previous");
        next_second();

        let web = ns.workload("deployments/web", &["secrets/db/password", "secrets/db/username"], json!({}));
        let spec = &web["spec"]["template"]["spec"];
        ns.settle();
        ns.add("pods/bare", json!({"spec": spec}));
        until("the bare pod", || (shop.credentials().len() == 2).then_some(()));

        shop.rotate(&[], 0);
        until("the restart", || {
            (shop.rotate(&["--status"], 1)["holders"] == json!(["Pod/bare"])).then_some(())
        });

        ns.add(
            "pods/typo",
            json!({"metadata": {"labels": {"app": "typo", WRONG_IMAGE: "true"}}, "spec": spec}),
        );
        ns.wait_for_unready("typo", "ImagePullBackOff");
        ns.delete("pods/bare");
        shop.rotate(&["--status", "--wait"], 0);
        shop.only_user();
    }

    #[test]
    fn a_password_is_delivered_when_the_server_has_it() {
        let cluster = Cluster::start();
        let postgres = Postgres::start();
        let home = tempfile::tempdir().expect("a directory");
        let shop = Shop { ns: Namespace::create(&cluster, "shop"), postgres: &postgres, home };
        let ns = &shop.ns;
        let operator = operator_of(&shop.ns, &shop.home);

        let sql =
            |statement: &str| assert_eq!(psql(&postgres.port, "postgres", ADMINISTRATOR, statement).code, 0);
        let old = "First-password-1";
        let new = "Second 'p@ss/wörd' 2";
        sql(&format!("CREATE ROLE app LOGIN PASSWORD '{old}'"));
        for (name, password) in [("old", old), ("new", new)] {
            let value = json!({"username": "app", "password": password}).to_string();
            let store = json!({"apiVersion": "external-secrets.io/v1", "kind": "SecretStore", "metadata": {"name": name},
            "spec": {"provider": {"fake": {"data": [{"key": "db", "value": value}]}}}});
            cluster.send(Method::POST, "/apis/external-secrets.io/v1/namespaces/shop/secretstores", &store);
        }

        let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret",
        "metadata": {"name": "db", "annotations": {"coffer.dev/retire": "when-unused"}},
        "spec": {"secretStoreRef": {"name": "old"}, "dataFrom": [{"extract": {"key": "db"}}]}});
        cluster.send(Method::POST, EXTERNAL_SECRET, &object);
        wait_for_secret(ns, "db.previous");

        next_second();
        ns.workload("deployments/web", &["secrets/db/password", "secrets/db/username"], json!({}));
        ns.settle();

        assert!(shop.rotate(&["--dry-run"], 0)["untested"]["withoutProbe"].is_array());

        let before = ns.get("secrets/db");
        let url = format!("postgresql://127.0.0.1:{}/postgres?sslmode=disable", postgres.port);
        let change = json!({"metadata": {"annotations": {"coffer.dev/check-login": url}}, "spec": {"secretStoreRef": {"name": "new"}}});
        cluster.send(Method::PATCH, &format!("{EXTERNAL_SECRET}/db"), &change);
        until("the rejection", || {
            ns.get("externalsecrets/db").to_string().contains("has rejected the new values").then_some(())
        });
        assert!(ns.get("secrets/db")["data"] == before["data"]);

        // The old store's spec has the old password, so it would count as a holder and block the rotation.
        let store = "/apis/external-secrets.io/v1/namespaces/shop/secretstores/old";
        cluster.send(Method::DELETE, store, &Value::Null);
        sql(&format!("ALTER ROLE app PASSWORD $${new}$$"));
        until("the restart", || {
            matches!(&shop.credentials()[..], [(_, values)] if values[0] == new).then_some(())
        });

        let report = shop.rotate(&["--status", "--wait"], 0);
        assert_eq!((&report["generations"][1]["cutOver"], &report["untested"]), (&json!(true), &Value::Null));
        shop.assert_no_password("the events", &ns.get("events").to_string());
        shop.assert_no_password("the operator's log", &operator.log());
    }

    #[test]
    fn a_rotation_outside_the_operators_namespaces_changes_nothing() {
        let cluster = Cluster::start();
        let home = tempfile::tempdir().expect("a directory");
        let [_, ns] = ["shop", "other"].map(|name| Namespace::create(&cluster, name));
        let _operator = operator_of(&ns, &home);

        let group = "generators.external-secrets.io/v1alpha1";
        let generator = json!({"apiVersion": group, "kind": "Password", "metadata": {"name": "db"}, "spec": {"length": 24}});
        cluster.send(Method::POST, &format!("/apis/{group}/namespaces/other/passwords"), &generator);
        let source = json!({"sourceRef": {"generatorRef": {"kind": "Password", "name": "db"}}});
        let object = json!({"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret", "spec": {"dataFrom": [source]}});
        ns.add("externalsecrets/db", object.clone());
        until("the sync", || ns.get("externalsecrets/db")["status"]["refreshTime"].as_str().map(drop));

        let state = || {
            let object = ns.get("externalsecrets/db");
            json!([object["metadata"]["annotations"], object["status"], ns.get("secrets/db")["data"]])
        };
        let before = state();

        let mut command = crate::quiet();
        command.args(["rotate", "es/db", "-n", "other", "--timeout=500s"]);
        let output = run(command.env("KUBECONFIG", &ns.kubeconfig));
        assert!(output.code == 1 && output.stderr.contains("--rotation-namespaces"), "{}", output.stderr);

        // If the command had requested a refresh, that would precede the sync of this ExternalSecret.
        ns.add("externalsecrets/sentinel", object);
        wait_for_secret(&ns, "sentinel");
        assert!(state() == before, "it was refreshed or edited");
    }
}
